//! Reads the cluster of a kubeconfig context.

use std::fmt::Display;

use gatepass_break_glass::kit::{SYSTEM_CAS, Server};
use gatepass_client::config::settings::certificates_without;
use gatepass_client::exec_credential::ServerKind;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::server::same_url;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::kubernetes::kubeconfig::{Context, Unconfirmed};
use crate::kubernetes::target::Resolver;

pub struct ClusterEntry {
    pub name: String,
    pub server: Server,
}

impl ClusterEntry {
    pub(super) fn read(
        name: Option<&str>,
        ctx: &BreakGlassContext<'_>,
    ) -> Result<Self, BreakGlassError> {
        let context = block_on(Context::load(name, Unconfirmed::Refuse, ctx.env));
        let context = context.map_err(invalid)?.map_err(invalid)?;
        Self::from_context(&context, ctx.resolver(), ctx.settings.proxy_ca.as_deref())
    }

    /// A kit is shared, so it records neither this machine's tunnel to a gateway nor the CA of its
    /// TLS-inspecting proxy.
    fn from_context(
        context: &Context,
        resolver: Resolver<'_>,
        proxy_ca: Option<&str>,
    ) -> Result<Self, BreakGlassError> {
        let cluster = context.exec_cluster().map_err(invalid)?;
        let mut url = cluster
            .server
            .clone()
            .ok_or_else(|| invalid("the context has no cluster"))?;
        let mut issuer = context.cluster.setting("issuer").map(str::to_owned);

        if context.uses_plugin()
            && let Ok(target) = resolver.resolve_context(context)
            && let Some(resolved) = target.issuer()
        {
            issuer = Some(resolved.into());

            // The system's CAs cannot stand in for a private CA that a tunnel's entry omits.
            let omits_private_ca = target.server == ServerKind::Api && cluster.ca().is_none();
            if target.uses_gateway() && !omits_private_ca {
                url = resolved.into();
            }
        }

        let is_gateway = issuer.as_ref().is_some_and(|issuer| same_url(issuer, &url));
        let server_ca = match cluster.ca() {
            Some(ca) if !ca.is_empty() => ca,
            None if is_gateway => SYSTEM_CAS.to_owned(),
            _ => return Err(invalid("the context has no CA for the API server")),
        };
        let server_ca = match proxy_ca {
            Some(_) if is_gateway => {
                certificates_without(&server_ca, proxy_ca).unwrap_or(SYSTEM_CAS.into())
            }
            _ => server_ca,
        };

        Ok(Self {
            name: context.cluster_name.clone(),
            server: Server {
                url,
                ca: server_ca,
                issuer,
            },
        })
    }
}

fn invalid(reason: impl Display) -> BreakGlassError {
    BreakGlassError::Context(reason.to_string())
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64;
    use gatepass_api::kubeconfig::EXTENSION;
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::kubeconfig::tests::context;
    use crate::kubernetes::target::tests::with_resolver;

    fn read(mut cluster: Value, proxy_ca: Option<&str>) -> Result<Server, BreakGlassError> {
        cluster["extensions"] = json!([{"name": EXTENSION, "extension": {"issuer": "https://i"}}]);
        let exec = json!({"args": ["get-credential"], "provideClusterInfo": true});
        let context = context(&cluster, &exec);
        with_resolver(|resolver| {
            Ok(ClusterEntry::from_context(&context, resolver, proxy_ca)?.server)
        })
    }

    #[test]
    fn reads_cluster_from_context() {
        let cluster = json!({"server": "https://h:6443", "certificate-authority-data": "UEVN"});
        let server = read(cluster, None).unwrap();

        assert_eq!((&*server.url, &*server.ca), ("https://h:6443", "PEM"));
        assert_eq!(server.issuer.as_deref(), Some("https://i"));
    }

    #[test]
    fn records_the_gateway_instead_of_its_tunnel() {
        let cluster = json!({"server": "https://127.0.0.1:8443", "tls-server-name": "i"});
        let server = read(cluster, None).unwrap();

        assert_eq!((&*server.url, &*server.ca), ("https://i", SYSTEM_CAS));
    }

    #[test]
    fn refuses_a_tunnel_that_omits_the_gateways_private_ca() {
        let ca = BASE64.encode(pem::encode(&pem::Pem::new("CERTIFICATE", "CA")).as_bytes());
        let settings = json!({"issuer": "https://i", "certificateAuthorityData": ca});
        let cluster = json!({
            "server": "https://127.0.0.1:8443", "tls-server-name": "i",
            "extensions": [{"name": EXTENSION, "extension": settings}],
        });
        let exec = json!({"args": ["get-credential", "--gateway"], "provideClusterInfo": true});
        let context = context(&cluster, &exec);

        let entry = with_resolver(|resolver| ClusterEntry::from_context(&context, resolver, None));

        assert!(entry.is_err_and(|error| error.to_string().contains("no CA")));
    }

    #[test]
    fn leaves_out_proxy_ca() {
        let [gateway_ca, proxy_ca] = ["AAAA", "BBBB"]
            .map(|der| format!("-----BEGIN CERTIFICATE-----\n{der}\n-----END CERTIFICATE-----\n"));
        let server_ca = |bundle: &str| {
            let data = BASE64.encode(bundle.as_bytes());
            let cluster = json!({"server": "https://i", "certificate-authority-data": data});
            read(cluster, Some(&proxy_ca)).unwrap().ca
        };

        assert_eq!(server_ca(&format!("{gateway_ca}{proxy_ca}")), gateway_ca);
        assert_eq!(server_ca(&proxy_ca), SYSTEM_CAS);
    }

    #[test]
    fn reports_missing_cluster_or_ca() {
        for (cluster, missing) in [
            (json!({}), "no cluster"),
            (json!({"server": "https://h"}), "no CA"),
        ] {
            let error = read(cluster, None).unwrap_err().to_string();
            assert!(error.contains(missing), "{error}");
        }
    }
}
