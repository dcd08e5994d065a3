//! Calls the API server with a client certificate, from the test process. This is fast enough to
//! poll many times per second.

use std::time::{Duration, Instant};

use gatepass_api::Marker;
use serde_json::Value;

use crate::client::machine::Machine;
use crate::issuer::Issuer;
use crate::issuer::findings::credential_id;
use crate::kubernetes::cluster::Cluster;
use crate::net::http::Http;
use crate::net::pki::Identity;
use crate::system::process::until;

/// A client for one API server.
pub struct CertClient {
    /// The certificate and its key, in PEM.
    pub identity: Identity,
    http: Http,
    url: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiResponse {
    pub status: u16,
    /// The error message, if the request was rejected.
    pub message: String,
}

/// Fields parsed from a client certificate.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    /// The credential ID in the API server's format.
    pub credential_id: String,
    /// The UID attribute of the subject.
    pub uid: String,
    pub session: String,
}

impl CertClient {
    /// Uses the credential that the plugin returns on `machine`, as anyone with access to the
    /// machine could.
    pub fn from_machine(machine: &Machine, issuer: &Issuer, cluster: &Cluster) -> Self {
        let exec_credential = machine.get_credential(issuer).expect_ok().json();
        let status_field = |name: &str| {
            exec_credential["status"][name]
                .as_str()
                .expect("PEM")
                .to_owned()
        };
        Self::new(
            Identity {
                certificate: status_field("clientCertificateData"),
                key: status_field("clientKeyData"),
                pin: String::new(),
            },
            cluster,
        )
    }

    pub fn new(identity: Identity, cluster: &Cluster) -> Self {
        Self {
            http: Http::with_client_cert(&cluster.ca, &identity.certificate, &identity.key),
            identity,
            url: cluster.url.clone(),
        }
    }

    /// Uses the same certificate with another API server.
    pub fn for_cluster(&self, cluster: &Cluster) -> Self {
        Self::new(self.identity.clone(), cluster)
    }

    pub fn get(&self, path: &str) -> ApiResponse {
        self.send("GET", path, Vec::new())
    }

    /// Sends a request with a JSON or empty body.
    pub fn send(&self, method: &str, path: &str, body: Vec<u8>) -> ApiResponse {
        let response = self
            .http
            .send(
                method,
                &format!("{}{path}", self.url),
                &[("content-type", "application/json")],
                body,
            )
            .expect("the API server responds");
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        ApiResponse {
            status: response.status,
            message: body["message"].as_str().unwrap_or_default().to_owned(),
        }
    }

    /// Lists pods in the default namespace.
    pub fn list_pods(&self) -> ApiResponse {
        self.get("/api/v1/namespaces/default/pods")
    }

    /// Lists pods until the response has this status. Returns the time since `start`, and the
    /// response.
    #[track_caller]
    pub fn wait_for_status(&self, status: u16, start: Instant) -> (Duration, ApiResponse) {
        let response = until(&format!("the API server responds with {status}"), || {
            let response = self.list_pods();
            (response.status == status).then_some(response)
        });
        (start.elapsed(), response)
    }

    pub fn certificate_info(&self) -> CertificateInfo {
        let subject = crate::net::pki::openssl(
            &["x509", "-noout", "-subject", "-nameopt", "multiline,utf8"],
            &self.identity.certificate,
        );
        let marker = subject
            .split_whitespace()
            .find_map(Marker::parse)
            .expect("the subject's organizations include a session marker");
        let uid = subject
            .lines()
            .find_map(|line| {
                line.trim()
                    .strip_prefix("1.3.6.1.4.1.57683.2")?
                    .split('=')
                    .nth(1)
            })
            .expect("a UID")
            .trim()
            .to_owned();
        CertificateInfo {
            credential_id: credential_id(&self.identity),
            uid,
            session: marker.session.to_owned(),
        }
    }
}
