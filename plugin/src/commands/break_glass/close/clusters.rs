//! Makes a closed session's last requests, with the key that is now only in memory.

use std::rc::Rc;

use futures_util::future::select_ok;
use gatepass_break_glass::kit::pinned_ca;
use gatepass_client::exec_credential::{ClientIdentity, ExecCredential};
use gatepass_client::os::runtime::RuntimeError;
use gatepass_client::text::escape::Escaped;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde_json::Value;
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::break_glass::probe::PROBE_TIMEOUT;
use crate::break_glass::session::{EmergencySession, EmergencySessionError};
use crate::kubernetes::api::{Api, ApiError, ApiSettings};
use crate::kubernetes::endpoint::Endpoint;
use crate::parallel::for_each_cluster;
use crate::readiness::selection::{Selection, has_server, issuer_of, matches};

#[derive(Debug, thiserror::Error)]
pub(super) enum NotStored {
    #[error("the session's key could not be read: {0}")]
    Key(EmergencySessionError),
    #[error("no request could be made ({0})")]
    Runtime(#[from] RuntimeError),
    #[error("the kubeconfig has no context for {}", Escaped(.0))]
    NoContext(String),
    #[error("{} did not respond in time", Escaped(.0))]
    Timeout(String),
    #[error("the request to {} failed: {}", Escaped(.0), Escaped(.1.to_string()))]
    Failed(String, ApiError),
}

/// The clusters in which a session's certificate is valid.
pub(super) struct Clusters {
    credential: Rc<ExecCredential>,
    clusters: Vec<Cluster>,
}

/// One cluster, and the ways to reach it.
struct Cluster {
    url: String,
    routes: Vec<Endpoint>,
}

impl Clusters {
    pub(super) fn new(
        session: &EmergencySession,
        key: Zeroizing<String>,
        selection: &Selection,
    ) -> Self {
        let credential = ExecCredential {
            identity: Some(ClientIdentity {
                certificate: session.certificate.clone(),
                key,
            }),
            token: None,
            expires: session.not_after,
        };
        Self {
            credential: credential.into(),
            clusters: clusters_of(session, selection),
        }
    }

    /// Selects the servers with these URLs.
    pub(super) fn only_at(&self, urls: &[String]) -> Self {
        let server = |url: &String| {
            let routes = self.clusters.iter().flat_map(|cluster| &cluster.routes);
            Cluster::new(url, routes.filter(|route| route.url == *url).cloned())
        };
        Self {
            credential: Rc::clone(&self.credential),
            clusters: urls.iter().map(server).collect(),
        }
    }

    /// Tries all clusters, and fails if any of them does. `is_harmless` selects the errors that
    /// count as a success.
    pub(super) async fn post(
        &self,
        path: &str,
        body: &Value,
        is_harmless: fn(&ApiError) -> bool,
    ) -> Result<(), NotStored> {
        let post = async |route: &Endpoint| {
            let settings = ApiSettings {
                endpoint: route.clone(),
                headers: HeaderMap::new(),
            };
            let api = Api::new(&settings, &self.credential, false)?;

            match api.send(Method::POST, path, Some(body)).await {
                Err(error) if is_harmless(&error) => Ok(()),
                result => result.map(drop),
            }
        };

        let in_cluster = async |cluster: &Cluster| cluster.by_any_route(&post).await;
        let outcomes = for_each_cluster(&self.clusters, in_cluster).await;
        outcomes.into_iter().collect()
    }
}

fn clusters_of(session: &EmergencySession, selection: &Selection) -> Vec<Cluster> {
    let contexts = || selection.contexts.iter();

    let Some(server) = session.kit_server() else {
        let gateway = |issuer: &String| {
            let own = contexts().filter(|context| issuer_of(context) == Some(issuer));
            Cluster::new(issuer, own.flat_map(|context| context.endpoint()))
        };
        return session.issuers.to_vec().iter().map(gateway).collect();
    };

    let own = contexts().filter(|it| matches(it, &server) || has_server(it, &server));
    let recorded = Endpoint::new(&server.url, pinned_ca(&server.ca));
    let routes = own.flat_map(|context| context.endpoint()).chain([recorded]);
    vec![Cluster::new(&server.url, routes)]
}

impl Cluster {
    /// Keeps each route once, because many contexts differ only in the namespace.
    fn new(url: &str, all_routes: impl Iterator<Item = Endpoint>) -> Self {
        let mut routes: Vec<Endpoint> = Vec::new();
        for route in all_routes {
            if !routes.iter().any(|known| known.is_same_route(&route)) {
                routes.push(route);
            }
        }

        Self {
            url: url.into(),
            routes,
        }
    }

    /// Uses all routes at once, so that a dead one costs no time.
    async fn by_any_route(
        &self,
        request: &impl AsyncFn(&Endpoint) -> Result<(), ApiError>,
    ) -> Result<(), NotStored> {
        if self.routes.is_empty() {
            return Err(NotStored::NoContext(self.url.clone()));
        }

        let attempts = self.routes.iter().map(|route| Box::pin(request(route)));
        match timeout(PROBE_TIMEOUT, select_ok(attempts)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(NotStored::Failed(self.url.clone(), error)),
            Err(_) => Err(NotStored::Timeout(self.url.clone())),
        }
    }
}
