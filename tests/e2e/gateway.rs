//! Requests, credentials and watches through the impersonating gateway. Tests that need a node are
//! in `pods/`.

mod access_reviews;
mod audit;
mod audit_rotation;
mod audit_stalls;
mod credentials;
mod cuts;
mod diagnosis;
mod differential;
mod failover;
mod flow_schema;
mod last_cut;
mod lines;
pub(crate) mod proxies;
pub(crate) mod renewal;
mod requests;
mod watches;

use std::str::FromStr;

/// The value of a metric without labels.
pub(crate) fn metric<T: FromStr>(metrics: &str, name: &str) -> T {
    let mut values = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    values
        .next()
        .and_then(|value| value.parse().ok())
        .expect(name)
}

/// The number of in-flight requests in a gateway's metrics.
pub(crate) fn open_requests(metrics: &str) -> usize {
    metric(metrics, "gatepass_gateway_open_requests")
}
