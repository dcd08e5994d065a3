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
use zeroize::Zeroizing;

use crate::config::settings::{Settings, certificates_without};
use crate::http::Route;
use crate::keys::{pkcs8_to_sec1, sha256_base64url};
use crate::text::server::{same_url, server_url};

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

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ExecCluster {
    /// URL of the API server or of the gateway.
    pub server: Option<String>,
    /// The name in the server's certificate, if it differs from the URL's host.
    pub tls_server_name: Option<String>,
    pub proxy_url: Option<String>,
    pub insecure_skip_tls_verify: Option<bool>,
    certificate_authority_data: Option<String>,
    /// The cluster's extension `client.authentication.k8s.io/exec`.
    pub config: Option<Value>,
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

    /// Identifies the server's CA.
    pub fn ca_digest(&self) -> Option<String> {
        let ca = self.cluster.certificate_authority_data.as_ref()?;
        Some(sha256_base64url(ca.as_bytes()))
    }

    /// The server's CA as PEM. It never verifies a request that carries the session.
    pub fn server_ca(&self) -> Option<String> {
        let ca = self.cluster.certificate_authority_data.as_ref()?;
        Some(String::from_utf8_lossy(&BASE64.decode(ca.as_bytes()).ok()?).into_owned())
    }

    /// Determines whether the client connects to the gateway or directly to the API server.
    pub fn server_kind(&self, settings: &Settings) -> ServerKind {
        let (Some(server), Some(issuer)) = (&self.cluster.server, &settings.issuer) else {
            return ServerKind::Unknown;
        };
        if same_url(server, issuer.as_str()) {
            return ServerKind::Gateway;
        }

        // The URL differs, but it may be a tunnel to the gateway, so compare the TLS server name
        // and the CA. The name alone is not enough: an API server may have the same host name as
        // the issuer, but has its own CA.
        let without_proxy_ca = |pem: &str| certificates_without(pem, settings.proxy_ca.as_deref());
        let matches_issuer_ca = self.server_ca().as_deref().and_then(without_proxy_ca)
            == settings.issuer_ca.as_deref().and_then(without_proxy_ca);

        let matches_issuer_host = self.cluster.tls_server_name.as_deref().is_some_and(|name| {
            let issuer = server_url(issuer.as_str());
            issuer.is_some_and(|url| {
                url.host_str()
                    .is_some_and(|host| host.eq_ignore_ascii_case(name))
            })
        });

        match (matches_issuer_ca, matches_issuer_host) {
            (true, true) => ServerKind::Gateway,
            (true, false) => ServerKind::Unknown,
            (false, _) => ServerKind::Api,
        }
    }

    /// The route to the server, if the kubeconfig sets `proxy-url`, or sets `tls-server-name`,
    /// which indicates a tunnel.
    pub fn route(&self) -> Option<Route> {
        let proxy = self.cluster.proxy_url.clone();
        if proxy.is_none() && self.cluster.tls_server_name.is_none() {
            return None;
        }

        let server = server_url(self.cluster.server.as_ref()?)?;
        Some(Route { server, proxy })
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
    use crate::config::settings::IssuerUrl;

    fn parse_info(text: &str) -> ExecInfo {
        ExecInfo::parse(text).unwrap()
    }

    #[test]
    fn parses_kubectl_request() {
        let text = r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1beta1","spec":{"cluster":
            {"server":"https://h:6443","insecure-skip-tls-verify":true,"config":{"issuer":"https://i"}},"interactive":true}}"#;
        let info = parse_info(text);
        assert_eq!(info.api_version, "client.authentication.k8s.io/v1beta1");
        assert!(info.interactive);
        assert_eq!(info.cluster.config, Some(json!({"issuer": "https://i"})));
    }

    #[test]
    fn recognizes_client_go() {
        let kube_rs = r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1","spec":{"interactive":true}}"#;
        let python = r#"{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "spec": {}}"#;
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
        let key = rcgen::KeyPair::generate().unwrap();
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
        let text = r#"{"apiVersion":"client.authentication.k8s.io/v1","spec":{"cluster":{"server":"s","config":null}}}"#;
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
    fn detects_gateway_by_url_or_tls_identity() {
        let self_signed_pem = |key: &rcgen::KeyPair| {
            let params = rcgen::CertificateParams::default();
            params.self_signed(key).unwrap().pem()
        };
        let [issuer_pem, other_pem, proxy_pem] =
            [(); 3].map(|()| self_signed_pem(&rcgen::KeyPair::generate().unwrap()));
        let settings = Settings {
            issuer: Some(IssuerUrl::parse("https://gate.example.com").unwrap()),
            issuer_ca: certificates_without(&issuer_pem, None),
            proxy_ca: Some(proxy_pem.clone()),
            ..Settings::default()
        };
        let bundle_with_proxy = BASE64.encode(format!("{issuer_pem}{proxy_pem}").as_bytes());
        // A PEM file may contain comments in any encoding.
        let issuer_pem = [
            b"\xef\xbb\xbf# Beh\xf6rde\r\n",
            issuer_pem.replace('\n', "\r\n").as_bytes(),
        ]
        .concat();
        let (issuer_pem, other_pem) = (
            BASE64.encode(&issuer_pem),
            BASE64.encode(other_pem.as_bytes()),
        );
        let tunnel = "https://127.0.0.1:8443";
        let name = Some("gate.example.com");
        for (server, tls_server_name, ca, expected) in [
            (
                "https://gate.example.com:443/",
                None,
                None,
                ServerKind::Gateway,
            ),
            (tunnel, name, Some(&issuer_pem), ServerKind::Gateway),
            (tunnel, name, Some(&bundle_with_proxy), ServerKind::Gateway),
            (tunnel, None, Some(&issuer_pem), ServerKind::Unknown),
            (tunnel, name, Some(&other_pem), ServerKind::Api),
            (
                "https://gate.example.com:6443",
                None,
                Some(&other_pem),
                ServerKind::Api,
            ),
        ] {
            let cluster = json!({"server": server, "tls-server-name": tls_server_name, "certificate-authority-data": ca});
            let text = json!({"apiVersion": VERSIONS[0], "spec": {"cluster": cluster}}).to_string();
            assert_eq!(
                parse_info(&text).server_kind(&settings),
                expected,
                "{cluster}"
            );
        }
        let without_cluster =
            parse_info(r#"{"apiVersion":"client.authentication.k8s.io/v1","spec":{}}"#);
        assert_eq!(without_cluster.server_kind(&settings), ServerKind::Unknown);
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
            json!({"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential", "status": {
                "clientCertificateData": "CERT", "clientKeyData": "KEY", "expirationTimestamp": "2026-11-22T01:02:03Z"}})
        );
    }
}
