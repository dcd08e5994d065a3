//! Features that need running pods, such as exec, logs and pod certificates.

mod drain;
mod mutual_tls;
mod notifications;
mod proxies;
mod recording;
mod renewal;
mod scoped_access;
mod spdy;
mod streams;
