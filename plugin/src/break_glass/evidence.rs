//! The requests that `open` makes with a new certificate. It sends a gateway the proof of who signed and why, for its audit log, and checks
//! that the certificate grants access. Access does not depend on either request.

use std::time::Duration;

use gatepass_api::{Code, Problem, path};
use gatepass_break_glass::log::Event;
use reqwest::{StatusCode, header::CONTENT_TYPE};
use serde::Serialize;
use serde_json::{Value, json};

use super::route::{self, Route};
use crate::{
    http::{self, HttpError, Trust},
    text::escape::Escaped,
};

const RULES_REVIEW_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";

/// The session is already usable, but the user is waiting for the prompt.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a server that did not respond to its probe.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The ceremony's `Granted` event, and the certificate and key (both PEM) to send it with.
pub struct Evidence<'a> {
    pub event: Event,
    pub certificate: &'a str,
    pub key: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the server cannot be reached: {0}")]
    Unreachable(#[from] HttpError),
    #[error("the server did not respond in time")]
    Timeout,
    #[error("the issuer is too old to keep this record")]
    Unsupported,
    #[error("{} ({status})", Escaped(message))]
    Refused { status: StatusCode, message: String },
    #[error("the session has no permissions for the whole cluster or in the namespace default")]
    NoPermissions,
}

impl From<RequestError> for route::Problem {
    fn from(error: RequestError) -> Self {
        let remedy = match error {
            RequestError::NoPermissions => route::BIND_REMEDY,
            _ => "check the gateway and its API server; the session works there once they recover",
        };
        Self::new(error.to_string(), remedy)
    }
}

impl Evidence<'_> {
    /// Succeeds only if the gateway has written the record.
    pub async fn send(&self, gateway: &Route) -> Result<(), RequestError> {
        self.post(gateway, path::BREAK_GLASS_EVIDENCE, &self.event)
            .await
            .map(drop)
    }

    /// Succeeds only if a request with the certificate reaches the API server, and the session has more permissions than every user has.
    pub async fn check_access(&self, route: &Route) -> Result<(), RequestError> {
        let review = json!({"spec": {"namespace": "default"}});
        let review = self.post(route, RULES_REVIEW_PATH, &review).await?;
        let review: Value = serde_json::from_slice(&review).unwrap_or_default();
        let rules = review["status"]["resourceRules"].as_array().into_iter().flatten();
        rules
            .flat_map(|rule| rule["resources"].as_array().into_iter().flatten())
            .filter_map(Value::as_str)
            // Every user may create SelfSubjectReviews and the like.
            .any(|resource| !resource.starts_with("selfsubject"))
            .then_some(())
            .ok_or(RequestError::NoPermissions)
    }

    async fn post(&self, route: &Route, path: &str, body: &impl Serialize) -> Result<Vec<u8>, RequestError> {
        let endpoint = &route.endpoint;
        let trust = Trust::only(endpoint.ca.as_deref());
        let identity = Some((self.certificate, self.key));
        let (client, base) =
            http::client_with_identity(&endpoint.url, endpoint.route.as_ref(), trust, identity)?;
        let exchange = async {
            let body = serde_json::to_vec(body).expect("a request serializes to JSON");
            let request = client.post(format!("{base}{path}")).body(body);
            let response = request.header(CONTENT_TYPE, "application/json").send().await?;
            Ok::<_, HttpError>((response.status(), http::read(response).await?))
        };
        let timeout = if route.time.is_some() {
            TIMEOUT
        } else {
            RETRY_TIMEOUT
        };
        let (status, body) = tokio::time::timeout(timeout, exchange)
            .await
            .map_err(|_| RequestError::Timeout)??;
        if status.is_success() {
            return Ok(body);
        }
        let message = match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if problem.code == Code::NotFound => return Err(RequestError::Unsupported),
            Ok(problem) => problem.detail,
            Err(_) => {
                let kubernetes_status: Value = serde_json::from_slice(&body).unwrap_or_default();
                kubernetes_status["message"]
                    .as_str()
                    .unwrap_or("the request failed")
                    .to_owned()
            }
        };
        Err(RequestError::Refused { status, message })
    }
}
