//! Networking: HTTP and TLS clients, test CAs, and proxies that count, route or block traffic.

pub mod addresses;
pub mod http;
pub mod http2;
pub mod ingress;
pub mod lan;
pub mod line;
pub mod load_balancer;
pub mod pki;
pub mod proxy;
pub mod receiver;
pub(crate) mod server;
pub mod tls;
