//! The Helm chart, direct mode, release packages and the demo programs.

mod algorithms;
mod chart;
mod config_values;
mod day;
mod demo;
mod direct_mode;
mod drain;
mod eks;
mod gke;
pub(crate) mod helm;
pub(crate) mod manual;
mod migration;
mod offboarding;
mod packages;
mod playground;
mod recording;
mod release;
mod reload;
mod rotation;
mod routes;
mod trial;
mod tutorial;
mod userlands;
pub(crate) mod values;
