//! `POST /v1/certificates`. Each test starts from a request that succeeds and changes one thing.

mod binding;
mod body;
mod certificate;
pub(super) mod keys;
mod login_token;
mod names;
mod proof;
mod revoked;
mod success;
mod token;
mod workload;

use super::*;
