//! Reads the cluster of a kubeconfig context.

use data_encoding::BASE64;
use gatepass_break_glass::kit::{SYSTEM_CAS, Server};
use gatepass_client::config::settings::certificates_without;
use gatepass_client::os::runtime::block_on;

use crate::break_glass::error::BreakGlassError;
use crate::break_glass::files::read_text;
use crate::clients::kubeconfig::{Config, NamedCluster, context_entries};

pub struct ClusterEntry {
    pub name: String,
    pub server: Server,
}

impl ClusterEntry {
    /// Runs kubectl to read a context's entry. `proxy_ca` is removed from a gateway's CA bundle,
    /// because a kit is shared and must not make other users trust the TLS-inspecting proxy that
    /// this machine uses.
    pub fn read(context: Option<&str>, proxy_ca: Option<&str>) -> Result<Self, BreakGlassError> {
        let config = block_on(context_entries(context));
        let config = config.map_err(|error| BreakGlassError::Context(error.to_string()))?;
        let config = config.map_err(|error| BreakGlassError::Context(error.to_string()))?;
        let config = serde_json::from_value(config)
            .map_err(|error| BreakGlassError::Context(error.to_string()))?;

        Self::from_config(config, proxy_ca)
    }

    fn from_config(config: Config, proxy_ca: Option<&str>) -> Result<Self, BreakGlassError> {
        let invalid = |reason: &str| BreakGlassError::Context(reason.to_owned());
        let issuer = config.only_issuer();
        let [NamedCluster { name, cluster }] = <[NamedCluster; 1]>::try_from(config.clusters)
            .map_err(|_| invalid("the context has no cluster"))?;

        let issuer = issuer.or_else(|| cluster.issuer().map(str::to_owned));
        let is_gateway = issuer
            .as_ref()
            .is_some_and(|issuer| cluster.is_behind(issuer));

        let server_ca = match (
            cluster.certificate_authority_data,
            cluster.certificate_authority,
        ) {
            (Some(data), _) => BASE64
                .decode(data.as_bytes())
                .ok()
                .and_then(|pem| String::from_utf8(pem).ok())
                .ok_or_else(|| {
                    invalid("the cluster's certificate-authority-data is not valid PEM")
                })?,
            (None, Some(path)) => read_text(path.as_ref())?,
            (None, None) if is_gateway => SYSTEM_CAS.to_owned(),
            (None, None) => return Err(invalid("the context has no CA for the API server")),
        };
        let server_ca = match proxy_ca {
            Some(_) if is_gateway => {
                certificates_without(&server_ca, proxy_ca).unwrap_or(SYSTEM_CAS.into())
            }
            _ => server_ca,
        };

        Ok(Self {
            name,
            server: Server {
                url: cluster.server,
                ca: server_ca,
                issuer,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_cluster_from_context() {
        let json = r#"{"clusters":[{"name":"prod","cluster":{"server":"https://h:6443","certificate-authority-data":"UEVN",
            "extensions":[{"name":"client.authentication.k8s.io/exec","extension":{"issuer":"https://i"}}]}}]}"#;
        let entry = ClusterEntry::from_config(serde_json::from_str(json).unwrap(), None).unwrap();
        assert_eq!(entry.name, "prod");
        assert_eq!(entry.server.url, "https://h:6443");
        assert_eq!(entry.server.ca, "PEM");
        assert_eq!(entry.server.issuer.as_deref(), Some("https://i"));
    }

    #[test]
    fn gateway_without_ca_uses_system_cas() {
        let json = r#"{"clusters":[{"name":"prod","cluster":{"server":"https://i",
            "extensions":[{"name":"client.authentication.k8s.io/exec","extension":{"issuer":"https://i"}}]}}]}"#;
        let entry = ClusterEntry::from_config(serde_json::from_str(json).unwrap(), None).unwrap();
        assert_eq!(entry.server.ca, SYSTEM_CAS);
    }

    #[test]
    fn leaves_out_proxy_ca() {
        let [gateway_ca, proxy_ca] = ["AAAA", "BBBB"]
            .map(|der| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----\n"));
        let server_ca = |bundle: &str| {
            let config = serde_json::json!({"clusters": [{"name": "prod", "cluster": {
                "server": "https://i", "certificate-authority-data": BASE64.encode(bundle.as_bytes()),
                "extensions": [{"name": "client.authentication.k8s.io/exec", "extension": {"issuer": "https://i"}}],
            }}]});
            let config = serde_json::from_value(config).unwrap();
            ClusterEntry::from_config(config, Some(&proxy_ca))
                .unwrap()
                .server
                .ca
        };
        assert_eq!(server_ca(&format!("{gateway_ca}{proxy_ca}")), gateway_ca);
        assert_eq!(server_ca(&proxy_ca), SYSTEM_CAS);
    }

    #[test]
    fn reports_missing_cluster_or_ca() {
        for (json, missing) in [
            (r#"{"clusters":null}"#, "no cluster"),
            (r#"{"clusters":[]}"#, "no cluster"),
            (
                r#"{"clusters":[{"name":"a","cluster":{"server":"https://h"}}]}"#,
                "no CA",
            ),
        ] {
            let config = serde_json::from_str(json).unwrap();
            let error = ClusterEntry::from_config(config, None)
                .err()
                .unwrap()
                .to_string();
            assert!(error.contains(missing), "{error}");
        }
    }
}
