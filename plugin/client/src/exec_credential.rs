//! kubectl's exec plugin protocol: reads `KUBERNETES_EXEC_INFO` and writes an `ExecCredential`.
//!
//! When kubectl runs the plugin, no other module may write to stdout.

use std::io::{self, IsTerminal as _, Write};

use data_encoding::BASE64;
use gatepass_api::Token;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use url::Url;
use zeroize::Zeroizing;

use crate::http::Route;
use crate::keys::{pkcs8_to_sec1, sha256_base64url};
use crate::text::server::server_url;

/// The `client.authentication.k8s.io` versions that kubectl 1.22 and later support.
const VERSIONS: [&str; 2] = [
    "client.authentication.k8s.io/v1",
    "client.authentication.k8s.io/v1beta1",
];

/// kubectl's request, from `KUBERNETES_EXEC_INFO`.
#[derive(Default)]
pub struct ExecInfo {
    /// The API version of the request, which the response must repeat.
    api_version: &'static str,
    /// Whether the caller appears to be client-go. This is inferred from the exact JSON encoding,
    /// because no field identifies the client.
    pub is_client_go: bool,
    /// Whether standard input is a terminal. `interactiveMode: Never` looks the same as no
    /// terminal.
    pub interactive: bool,
    /// Empty without `provideClusterInfo: true` in the kubeconfig, or with a client that does not
    /// support it.
    pub cluster: ExecCluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    /// The API server itself, or a second load balancer for break-glass, which also shows another
    /// CA than the issuer's URL does.
    Api,
    /// The issuer, which is also the gateway.
    Gateway,
    /// The API server or the gateway. Terraform, the Python client and other clients do not pass
    /// the server's address to the plugin.
    Unknown,
}

#[derive(PartialEq, Eq)]
pub struct ExecCredential {
    /// `None` with a bearer token.
    pub identity: Option<ClientIdentity>,
    /// The gateway token or bearer token.
    pub token: Option<String>,
    /// When kubectl should run the plugin again, by the local clock. It must be in the future, or
    /// client-go runs the plugin for every request and closes its connections each time.
    pub expires: OffsetDateTime,
}

#[derive(Clone, PartialEq, Eq)]
pub struct ClientIdentity {
    /// PEM, leaf first.
    pub certificate: String,
    /// PKCS#8, PEM.
    pub key: Zeroizing<String>,
}

impl ExecCredential {
    pub fn bearer(token: &Token, expires: OffsetDateTime) -> Self {
        Self {
            identity: None,
            token: Some(token.expose().to_owned()),
            expires,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ExecInfoError {
    #[error("KUBERNETES_EXEC_INFO is not an ExecCredential: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error(
        "KUBERNETES_EXEC_INFO requests the unsupported API version {0}; this plugin supports {v1} \
         and {v1beta1}",
        v1 = VERSIONS[0],
        v1beta1 = VERSIONS[1]
    )]
    Version(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Input {
    api_version: String,
    #[serde(default)]
    spec: Spec,
}

#[derive(Default, Deserialize)]
struct Spec {
    #[serde(default)]
    interactive: bool,
    // The cluster's TLS settings never affect how the plugin verifies the issuer.
    cluster: Option<ExecCluster>,
}

/// How kubectl connects to a cluster. A kubeconfig's cluster entry has the same members.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ExecCluster {
    /// URL of the API server or of the gateway.
    pub server: Option<String>,
    /// The name in the server's certificate, if it differs from the URL's host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure_skip_tls_verify: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disable_compression: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    /// The cluster's extension `client.authentication.k8s.io/exec`.
    #[serde(skip_serializing)]
    pub config: Option<Value>,
}

impl ExecCluster {
    /// The server's CA as PEM. It never verifies a request that carries the session. Malformed data
    /// yields an empty bundle, which verifies nothing.
    pub fn ca(&self) -> Option<String> {
        let data = self.certificate_authority_data.as_ref()?;
        let pem = BASE64.decode(data.as_bytes()).unwrap_or_default();
        Some(String::from_utf8_lossy(&pem).into_owned())
    }

    /// Identifies the server's CA.
    pub fn ca_digest(&self) -> Option<String> {
        let ca = self.certificate_authority_data.as_ref()?;
        Some(sha256_base64url(ca.as_bytes()))
    }

    /// The server's address and the proxy, whether or not they lead to the issuer.
    pub fn route(&self) -> Option<Route> {
        Some(Route {
            server: server_url(self.server.as_ref()?)?,
            proxy: self.proxy_url.clone(),
        })
    }

    /// The server's URL, with the name that kubectl verifies as its host.
    pub fn verified_url(&self) -> Option<Url> {
        let mut url = server_url(self.server.as_ref()?)?;
        if let Some(name) = &self.tls_server_name {
            match name.parse() {
                Ok(address) => url.set_ip_host(address).ok()?,
                Err(_) => url.set_host(Some(name)).ok()?,
            }
        }
        Some(url)
    }
}

impl ExecInfo {
    /// Stands in for the variable if the user ran the command directly.
    pub fn for_direct_run() -> Self {
        Self {
            api_version: VERSIONS[0],
            interactive: io::stdin().is_terminal(),
            ..Self::default()
        }
    }

    pub fn parse(text: &str) -> Result<Self, ExecInfoError> {
        let input: Input = serde_json::from_str(text)?;
        let Some(api_version) = VERSIONS
            .into_iter()
            .find(|version| *version == input.api_version)
        else {
            return Err(ExecInfoError::Version(input.api_version));
        };

        Ok(Self {
            api_version,
            // Only the trailing newline distinguishes client-go from kube-rs, which sends the same
            // members in the same order.
            is_client_go: text.starts_with(r#"{"kind":"ExecCredential","apiVersion""#)
                && text.ends_with('\n'),
            interactive: input.spec.interactive,
            cluster: input.spec.cluster.unwrap_or_default(),
        })
    }

    /// The request that kubectl would send for this cluster.
    pub fn for_cluster(cluster: ExecCluster) -> Self {
        Self {
            api_version: VERSIONS[0],
            is_client_go: true,
            interactive: false,
            cluster,
        }
    }

    pub fn write(&self, out: &mut impl Write, credential: &ExecCredential) -> io::Result<()> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Output<'a> {
            api_version: &'a str,
            kind: &'a str,
            status: Status<'a>,
        }

        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Status<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            client_certificate_data: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            client_key_data: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            token: Option<&'a str>,
            expiration_timestamp: String,
        }

        let expiration_timestamp = credential
            .expires
            .format(&Rfc3339)
            .map_err(io::Error::other)?;
        let identity = credential.identity.as_ref();
        let sec1 = identity.and_then(|identity| pkcs8_to_sec1(&identity.key));
        let status = Status {
            client_certificate_data: identity.map(|identity| identity.certificate.as_str()),
            client_key_data: identity
                .map(|identity| sec1.as_ref().unwrap_or(&identity.key).as_str()),
            token: credential.token.as_deref(),
            expiration_timestamp,
        };
        let output = Output {
            api_version: self.api_version,
            kind: "ExecCredential",
            status,
        };

        serde_json::to_writer(&mut *out, &output)?;
        out.write_all(b"\n")?;
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;

    fn parse_info(text: &str) -> ExecInfo {
        ExecInfo::parse(text).unwrap()
    }

    #[test]
    fn parses_kubectl_request() {
        let text = r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1beta1",
            "spec":{"cluster":{"server":"https://h:6443","insecure-skip-tls-verify":true,
            "config":{"issuer":"https://i"}},"interactive":true}}"#;
        let info = parse_info(text);
        assert_eq!(info.api_version, "client.authentication.k8s.io/v1beta1");
        assert!(info.interactive);
        assert_eq!(info.cluster.config, Some(json!({"issuer": "https://i"})));
    }

    #[test]
    fn recognizes_client_go() {
        let kube_rs = r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1",
            "spec":{"interactive":true}}"#;
        let python = r#"{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
            "spec": {}}"#;
        assert!(parse_info(&format!("{kube_rs}\n")).is_client_go);
        assert!(!parse_info(kube_rs).is_client_go);
        assert!(!parse_info(&format!("{python}\n")).is_client_go);
        assert!(!ExecInfo::for_direct_run().is_client_go);
    }

    fn printed_status(credential: &ExecCredential) -> Value {
        let mut out = Vec::new();
        ExecInfo::for_direct_run()
            .write(&mut out, credential)
            .unwrap();
        serde_json::from_slice::<Value>(&out).unwrap()["status"].take()
    }

    #[test]
    fn prints_bearer_token_without_certificate() {
        let credential =
            ExecCredential::bearer(&Token::new("T".into()), datetime!(2026-11-22 01:02:03 UTC));
        let expected = json!({"token": "T", "expirationTimestamp": "2026-11-22T01:02:03Z"});
        assert_eq!(printed_status(&credential), expected);
    }

    #[test]
    fn prints_the_key_as_sec1() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let status = printed_status(&ExecCredential {
            identity: Some(ClientIdentity {
                certificate: "CERT".into(),
                key: Zeroizing::new(key.serialize_pem()),
            }),
            token: None,
            expires: OffsetDateTime::UNIX_EPOCH,
        });
        let key_pem = status["clientKeyData"].as_str().unwrap();
        assert!(key_pem.starts_with("-----BEGIN EC PRIVATE KEY-----\n"));
        let parsed = rcgen::KeyPair::from_pem(key_pem).unwrap();
        assert_eq!(parsed.public_key_raw(), key.public_key_raw());
    }

    #[test]
    fn treats_null_extension_as_absent() {
        let text = r#"{"apiVersion":"client.authentication.k8s.io/v1",
            "spec":{"cluster":{"server":"s","config":null}}}"#;
        assert_eq!(parse_info(text).cluster.config, None);
        assert!(!parse_info(text).interactive);
    }

    #[test]
    fn reports_unsupported_version() {
        let text = r#"{"apiVersion":"client.authentication.k8s.io/v1alpha1","spec":{}}"#;
        let error = ExecInfo::parse(text).err().unwrap();
        assert!(error.to_string().contains("v1alpha1"), "{error}");
    }

    #[test]
    fn response_repeats_request_version() {
        let info = parse_info(r#"{"apiVersion":"client.authentication.k8s.io/v1beta1","spec":{}}"#);
        let mut out = Vec::new();
        let credential = ExecCredential {
            identity: Some(ClientIdentity {
                certificate: "CERT".into(),
                key: Zeroizing::new("KEY".into()),
            }),
            token: None,
            expires: datetime!(2026-11-22 01:02:03 UTC),
        };
        info.write(&mut out, &credential).unwrap();
        let credential: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            credential,
            json!({
                "apiVersion": "client.authentication.k8s.io/v1beta1",
                "kind": "ExecCredential",
                "status": {
                    "clientCertificateData": "CERT",
                    "clientKeyData": "KEY",
                    "expirationTimestamp": "2026-11-22T01:02:03Z",
                },
            })
        );
    }
}
