//! The client for the Secrets, ConfigMaps and pods in the issuer's own namespace.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use gatepass_transport::api_server::ApiServer;
use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use tower::retry::Retry;
use tower::service_fn;

/// Longer than the API server's own timeout. Without it, one write to a frozen server would stop
/// the task that sent it for good.
const READ_TIMEOUT: Duration = Duration::from_secs(90);
/// For a request that is repeated every few seconds.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn polling_client(mut config: Config) -> Result<Client, kube::Error> {
    config.read_timeout = Some(POLL_TIMEOUT);
    config.connect_timeout = Some(POLL_TIMEOUT);
    client(config)
}

/// Like kube's `Client::try_from`, which would keep using a connection to a failed API server.
pub(crate) fn client(mut config: Config) -> Result<Client, kube::Error> {
    config.read_timeout.get_or_insert(READ_TIMEOUT);
    let api_server = ApiServer::new(&config)?;

    let service = service_fn(move |request: Request<kube::client::Body>| {
        let api_server = api_server.clone();
        async move { api_server.send(request.map(Body::new)).await }
    });
    let service = Retry::new(RetryPolicy::server_retry(), service);
    Ok(Client::new(service, config.default_namespace))
}
