//! The API server's time, by which old objects are deleted and blocks end.

use std::time::Duration;

use gatepass_core::timestamp::Timestamp;
use hyper::{Request, header};
use kube::Client;
use kube::client::Body;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::failure::error_message;
use crate::clock::Clock;

/// The maximum skew between the local clock and the API server's. With a larger skew, nothing is
/// deleted.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum SweepError {
    #[error("{}", error_message(.0))]
    Api(#[from] kube::Error),
    #[error("the API server's response has no valid `Date` header")]
    MissingDate,
    /// The local time minus the API server's time, in seconds.
    #[error(
        "this machine's clock is {} s {} the API server's clock; check time synchronization on \
         both machines",
        .0.abs(),
        if .0.is_positive() { "ahead of" } else { "behind" }
    )]
    ClockSkew(i64),
}

/// Returns the API server's time, or an error if the local clock differs too much. If a sweep
/// relied on one clock and that clock ran ahead, it would delete revocations for all replicas before
/// they expire.
pub async fn verified_server_time(client: &Client, clock: &Clock) -> Result<Timestamp, SweepError> {
    let time = server_time(client).await?;

    let now = clock();
    if now.abs_diff(time) > MAX_CLOCK_SKEW {
        return Err(SweepError::ClockSkew(now.to_unix() - time.to_unix()));
    }
    Ok(time)
}

pub async fn server_time(client: &Client) -> Result<Timestamp, SweepError> {
    let request = Request::get("/version").body(Body::empty());
    let response = client.send(request.expect("the request is valid")).await?;

    let date = response.headers().get(header::DATE);
    let date = date.and_then(|date| OffsetDateTime::parse(date.to_str().ok()?, &Rfc2822).ok());
    let date = date.ok_or(SweepError::MissingDate)?;
    Ok(Timestamp::from_unix(date.unix_timestamp()))
}
