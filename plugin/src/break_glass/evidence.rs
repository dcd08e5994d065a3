//! The requests that `open` makes with a new certificate. It sends a gateway the proof of who
//! signed and why, for its audit log, and checks that the certificate grants access. Access does
//! not depend on either request.

use std::future::ready;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use gatepass_api::{Problem, path};
use gatepass_break_glass::event::Event;
use gatepass_client::http::{Connector, HttpError, Request, RequestBuilder};
use gatepass_client::text::escape::Escaped;
use reqwest::StatusCode;
use reqwest::header::CONTENT_TYPE;
use serde::Serialize;
use serde_json::{Value, json};

use super::hints::BIND_GROUP;
use super::permissions;
use super::probe::PROBE_TIMEOUT;
use super::route::{Obstacle, ProbedRoute};

const RULES_REVIEW_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
const ACCESS_REVIEW_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
/// The API server responds from its cache, without etcd. No object can have this name, so the list
/// is empty.
const WEBHOOKS_PATH: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations\
    ?resourceVersion=0&fieldSelector=metadata.name%3D-";
const MAX_CONCURRENT_REVIEWS: usize = 8;

/// The timeout for a server whose probe timed out. The user is waiting to use the other servers.
const SILENT_SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The log event of a grant, and the certificate and key (both PEM) to send it with.
pub struct Evidence<'a> {
    pub event: Event,
    pub certificate: &'a str,
    pub key: &'a str,
}

/// How a session has shown that it has access.
#[derive(Debug)]
pub enum Access {
    Reviewed,
    /// The session may read the admission webhooks, but an access review failed with this error.
    WithoutReview(RequestError),
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the server cannot be reached: {0}")]
    Unreachable(#[from] HttpError),
    #[error("the server did not respond in time")]
    Timeout,
    #[error("{} ({status})", Escaped(message))]
    Refused { status: StatusCode, message: String },
    #[error(
        "the session has no permissions for the whole cluster, in the context's namespace or in \
         the namespace default, except those of every user"
    )]
    NoPermissions,
    #[error("the session is not an administrator's, and its permissions cannot be checked: {0}")]
    UnknownPermissions(Box<Self>),
}

impl RequestError {
    fn is_forbidden(&self) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == StatusCode::FORBIDDEN)
    }
}

impl From<RequestError> for Obstacle {
    fn from(error: RequestError) -> Self {
        let remedy = match error {
            RequestError::NoPermissions => BIND_GROUP,
            RequestError::UnknownPermissions(_) => {
                "try your command anyway. If it is forbidden, use an administrator's kubeconfig: \
                 docs/troubleshooting.md#the-cluster-is-sick"
            }
            _ => {
                "check the API server and any gateway in front of it; the session works once they \
                 recover"
            }
        };
        Self::new(error.to_string(), remedy)
    }
}

impl Evidence<'_> {
    /// Succeeds only if the gateway has written the record.
    pub async fn send(&self, gateway: &ProbedRoute) -> Result<(), RequestError> {
        let connection = self.connect(gateway)?;
        connection
            .post(path::BREAK_GLASS_EVIDENCE, &self.event)
            .await
            .map(drop)
    }

    /// Succeeds only if a request with the certificate reaches the API server, and the session has
    /// more permissions than every user has.
    pub async fn check_access(
        &self,
        route: &ProbedRoute,
        namespace: Option<&str>,
    ) -> Result<Access, RequestError> {
        let connection = self.connect(route)?;
        for namespace in namespace
            .into_iter()
            .chain([permissions::DEFAULT_NAMESPACE])
        {
            match connection.has_permissions(namespace).await {
                Ok(true) => return Ok(Access::Reviewed),
                Ok(false) => {}
                Err(RequestError::Unreachable(error)) if error.was_not_sent() => {
                    return Err(error.into());
                }
                // The server did not respond to its probe either, so a third request is pointless.
                Err(error @ RequestError::Timeout) if route.time.is_none() => return Err(error),
                Err(error) => return connection.check_without_review(error).await,
            }
        }
        Err(RequestError::NoPermissions)
    }

    fn connect(&self, route: &ProbedRoute) -> Result<Connection, RequestError> {
        Connection::new(route, Some((self.certificate, self.key)))
    }
}

/// A client that presents the session's certificate by one route.
struct Connection {
    client: Connector,
    timeout: Duration,
}

impl Connection {
    fn new(route: &ProbedRoute, identity: Option<(&str, &str)>) -> Result<Self, RequestError> {
        let client = route.endpoint.client(identity)?;
        let timeout = if route.is_silent {
            SILENT_SERVER_TIMEOUT
        } else {
            PROBE_TIMEOUT
        };
        Ok(Self { client, timeout })
    }

    async fn has_permissions(&self, namespace: &str) -> Result<bool, RequestError> {
        let review = self.review(permissions::everything(namespace)).await?;
        if review["status"]["allowed"] == true {
            return Ok(true);
        }

        let review = json!({"spec": {"namespace": namespace}});
        let rules = self.post(RULES_REVIEW_PATH, &review).await?;
        stream::iter(permissions::listed_in(&rules, namespace))
            .map(|action| self.review(action))
            .buffer_unordered(MAX_CONCURRENT_REVIEWS)
            .try_any(|review| ready(permissions::is_granted_to_session(&review)))
            .await
    }

    /// Access reviews pass through admission, so a broken webhook fails them. Reads do not, and only
    /// a privileged role may read the webhooks' configurations.
    async fn check_without_review(
        &self,
        review_error: RequestError,
    ) -> Result<Access, RequestError> {
        // A revoked session gets a 403 for both requests, and the error then says why.
        let is_review_forbidden = review_error.is_forbidden();

        match self.send(Request::get(WEBHOOKS_PATH), &[]).await {
            Ok(list) if list["kind"] == "ValidatingWebhookConfigurationList" => {
                Ok(Access::WithoutReview(review_error))
            }
            Err(error) if error.is_forbidden() && !is_review_forbidden => {
                Err(RequestError::UnknownPermissions(Box::new(review_error)))
            }
            Ok(_) | Err(_) => Err(review_error),
        }
    }

    async fn review(&self, action: Value) -> Result<Value, RequestError> {
        let review = json!({"spec": {"resourceAttributes": action}});
        self.post(ACCESS_REVIEW_PATH, &review).await
    }

    async fn post(&self, path: &str, body: &impl Serialize) -> Result<Value, RequestError> {
        let body = serde_json::to_vec(body).expect("a request serializes to JSON");
        let request = Request::post(path).header(CONTENT_TYPE, "application/json");
        self.send(request, &body).await
    }

    async fn send(&self, request: RequestBuilder, body: &[u8]) -> Result<Value, RequestError> {
        let response = tokio::time::timeout(self.timeout, self.client.send(request, body))
            .await
            .map_err(|_| RequestError::Timeout)?
            .map_err(HttpError::from)?;

        let status = response.status();
        let body = response.into_body();
        if status.is_success() {
            return Ok(serde_json::from_slice(&body).unwrap_or_default());
        }

        let message = match serde_json::from_slice::<Problem>(&body) {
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

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::slice;

    use futures_util::FutureExt as _;
    use gatepass_client::testing::fake_issuer::{
        FakeServer, NO_RESPONSE, fake_server, time_out_requests,
    };

    use super::*;
    use crate::break_glass::health::tests::fleet_kit;
    use crate::kubernetes::endpoint::Endpoint;

    /// The duration of a lookup if the first two name servers are silent.
    const SLOW_LOOKUP: Duration = Duration::from_millis(10_100);

    async fn probe_for_fleet(server: &FakeServer) -> ProbedRoute {
        let endpoint = Endpoint::new(&server.url, Some(&server.ca));
        ProbedRoute::probe(&endpoint, Some(&server.url), &fleet_kit(), "KIT").await
    }

    /// Returns the result of `work` if it ends once `server` has held its request for `delay`.
    async fn result_after<T>(
        delay: Duration,
        server: &FakeServer,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        tokio::select! {
            result = &mut work => return Some(result),
            () = time_out_requests(slice::from_ref(server), delay) => {}
        }
        work.now_or_never()
    }

    #[tokio::test]
    async fn probe_of_a_fleets_gateway_outlasts_a_slow_lookup() {
        let server = fake_server(vec![NO_RESPONSE]);

        let route = result_after(SLOW_LOOKUP, &server, probe_for_fleet(&server)).await;

        assert!(route.is_none(), "{route:?}");
    }

    #[tokio::test]
    async fn request_outlasts_a_slow_lookup_even_if_the_probe_failed() {
        let server = fake_server(vec![NO_RESPONSE]);
        let invalid = Endpoint::new("not a URL", None);
        let route = ProbedRoute {
            endpoint: Endpoint::new(&server.url, Some(&server.ca)),
            ..ProbedRoute::probe(&invalid, None, &fleet_kit(), "KIT").await
        };
        let connection = Connection::new(&route, None).unwrap();

        let request = connection.send(Request::get("/"), &[]);
        let result = result_after(SLOW_LOOKUP, &server, request).await;

        assert!(result.is_none(), "{result:?}");
    }

    #[tokio::test]
    async fn silent_server_is_not_waited_for_twice() {
        let server = fake_server(vec![NO_RESPONSE, NO_RESPONSE]);
        let (route, ()) = tokio::join!(
            probe_for_fleet(&server),
            time_out_requests(slice::from_ref(&server), PROBE_TIMEOUT)
        );
        let connection = Connection::new(&route, None).unwrap();

        let request = connection.send(Request::get("/"), &[]);
        let result = result_after(SLOW_LOOKUP, &server, request).await;

        assert!(matches!(result, Some(Err(RequestError::Timeout))));
    }
}
