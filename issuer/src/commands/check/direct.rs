//! The checks for direct mode: which CAs the API server trusts, and whether it enforces
//! revocations.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use gatepass_api::ApiServer;
use gatepass_core::cluster::Cluster;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::sign::CertifiedKey;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::name::Name;

use super::CheckResult::{self, Failed, Passed, Warning};
use super::kubeconfig_path;
use crate::config::Configuration;
use crate::https::{self, root_cause};
use crate::kubernetes::api_server;
use crate::kubernetes::store::{self, ConnectError};
use crate::kubernetes::webhook_probe::{self, ProbeFailure, ProbeResult, REMEDY};

/// In the subject of a kit's CA, this precedes the cluster's name and the kit's ID.
const KIT_SUBJECT_PREFIX: &str = "CN=Gatepass break-glass ";

pub(super) async fn check(configuration: &Configuration, cluster: &Cluster) -> Vec<CheckResult> {
    let (mut results, webhook) = tokio::join!(
        check_cas(configuration, cluster),
        check_webhook(configuration)
    );
    results.push(webhook.unwrap_or_else(|error| Failed(format!("webhook: {error}"))));
    results
}

async fn check_webhook(configuration: &Configuration) -> Result<CheckResult, ConnectError> {
    let config = store::client_config(kubeconfig_path(configuration)).await?;
    let client = api_server::client(&config)?;

    Ok(match webhook_probe::probe(&client).await {
        ProbeResult::Passed => Passed(
            "webhook: the API server calls it, so revocations take \
            effect"
                .into(),
        ),
        ProbeResult::NotTested => Warning(
            "webhook: not tested, because the issuer may not create SubjectAccessReviews. To \
             update its permissions, see docs/upgrades.md#upgrade-the-issuer"
                .into(),
        ),
        ProbeResult::Failed(ProbeFailure::NotCalled(_)) if is_before_1_32(&client).await => {
            Warning(
                "webhook: it needs Kubernetes 1.32, so revoked certificates work until they \
             expire"
                    .into(),
            )
        }
        ProbeResult::Failed(failure) => Failed(format!(
            "webhook: revoked users may still have access, because {failure}. {REMEDY}"
        )),
    })
}

async fn is_before_1_32(client: &kube::Client) -> bool {
    let minor =
        tokio::time::timeout(webhook_probe::TIMEOUT, api_server::minor_version(client)).await;
    matches!(minor, Ok(Ok(1..32)))
}

async fn check_cas(configuration: &Configuration, cluster: &Cluster) -> Vec<CheckResult> {
    let Some(server) = &cluster.api_server else {
        return vec![Warning(
            "API server: cluster.apiServer is not set. `kubectl gatepass setup` needs it to write \
             users' kubeconfigs"
                .into(),
        )];
    };

    match trusted_cas(server).await {
        Ok(trusted) => vec![
            check_client_ca(configuration, &server.url, &trusted),
            check_kits(&trusted),
        ],
        Err(error) => vec![Failed(format!(
            "API server {}: {}. Check cluster.apiServer: `url` must also be reachable from users' \
             machines, and `certificateAuthority` must be the API server's CA",
            server.url,
            root_cause(&*error)
        ))],
    }
}

fn check_client_ca(configuration: &Configuration, url: &str, trusted: &[Name]) -> CheckResult {
    let (_, pems, signing_index) = configuration.signer.certificates();
    let chain = Certificate::load_pem_chain(pems[signing_index].as_bytes()).unwrap_or_default();

    // The API server may trust a parent CA instead of this one.
    let mut chain = chain.iter().map(Certificate::tbs_certificate);
    if chain.any(|ca| trusted.contains(ca.subject()) || trusted.contains(ca.issuer())) {
        return Passed(format!(
            "API server {url}: it accepts the certificates that this issuer signs"
        ));
    }

    Failed(format!(
        "API server {url}: it does not accept the certificates that this issuer signs. Its \
         --client-ca-file must be a separate bundle that includes the CA that `gatepass-issuer ca` \
         prints. Do not edit the cluster's ca.crt: see docs/direct-mode.md#trust-a-ca"
    ))
}

fn check_kits(trusted: &[Name]) -> CheckResult {
    let kit_name = |ca: &Name| {
        Some(
            ca.to_string()
                .strip_prefix(KIT_SUBJECT_PREFIX)?
                .replace(' ', "-"),
        )
    };
    let kits: Vec<_> = trusted.iter().filter_map(kit_name).collect();
    if kits.is_empty() {
        return Warning(
            "break-glass: the API server trusts no kit, so there is no emergency access. See \
             docs/direct-mode.md#4-set-up-break-glass"
                .into(),
        );
    }

    Passed(format!(
        "break-glass: the API server trusts these kits: {}",
        kits.join(", ")
    ))
}

/// The names of the client CAs that the API server lists in the TLS handshake.
async fn trusted_cas(server: &ApiServer) -> Result<Vec<Name>, Box<dyn Error>> {
    let recorder = Arc::new(CaRecorder::default());
    let config =
        api_server::anonymous_config(&server.url, server.certificate_authority.as_deref())?;
    let mut tls = api_server::tls_config(&config)?;
    tls.client_auth_cert_resolver = Arc::clone(&recorder) as _;

    let http = https::client_builder()
        .tls_backend_preconfigured(tls)
        .build()?;
    http.get(&server.url).send().await?;
    Ok(recorder.0.get().cloned().unwrap_or_default())
}

/// Presents no client certificate, but records the CAs that the server accepts.
#[derive(Debug, Default)]
struct CaRecorder(OnceLock<Vec<Name>>);

impl ResolvesClientCert for CaRecorder {
    fn resolve(
        &self,
        acceptable_cas: &[&[u8]],
        _: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        let names = acceptable_cas
            .iter()
            .filter_map(|der| Name::from_der(der).ok());
        self.0.get_or_init(|| names.collect());
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}
