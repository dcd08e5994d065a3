//! The checks for direct mode: which CAs the API server trusts, and whether it enforces
//! revocations.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gatepass_api::ApiServer;
use gatepass_core::cluster::Cluster;
use gatepass_transport::api_server::{self, Connections as _, Endpoint, sample};
use gatepass_transport::https::{self, root_cause};
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::sign::CertifiedKey;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::name::Name;

use super::CheckResult::{self, Failed, Passed, Warning};
use super::kubeconfig_path;
use crate::config::Configuration;
use crate::kubernetes::kubeconfig::{ConnectError, client_config};
use crate::kubernetes::webhook_probe::{self, ProbeFailure, ProbeResult, REMEDY};

/// In the subject of a kit's CA, this precedes the cluster's name and the kit's ID.
const KIT_SUBJECT_PREFIX: &str = "CN=Gatepass break-glass ";
/// The number of new connections for each check. If a load balancer chooses among three API servers
/// at random, about one check in 650 misses a given server.
const CONNECTIONS: usize = 16;
/// Leaves time for another attempt after a connection has timed out.
const CA_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn check(configuration: &Configuration, cluster: &Cluster) -> Vec<CheckResult> {
    // If the checks ran at once, a round-robin load balancer could give each only some servers.
    let mut results = check_cas(configuration, cluster).await;
    let webhook = check_webhook(configuration).await;
    results.push(webhook.unwrap_or_else(|error| Failed(format!("webhook: {error}"))));
    results
}

async fn check_webhook(configuration: &Configuration) -> Result<CheckResult, ConnectError> {
    let config = client_config(kubeconfig_path(configuration)).await?;
    let endpoint = Endpoint::new(&config)?;
    let client = endpoint.client();

    Ok(match webhook_probe::probe(&endpoint, CONNECTIONS).await {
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

    let test = || async {
        trusted_cas(server)
            .await
            .map_err(|error| root_cause(&*error).to_string())
    };
    match sample(CONNECTIONS, CA_TIMEOUT, test).await {
        Ok(trusted) => vec![
            check_client_ca(configuration, &server.url, &trusted),
            check_kits(&trusted),
        ],
        Err(error) => vec![Failed(format!(
            "API server {}: {error}. Check cluster.apiServer: `url` must also be reachable from users' \
             machines, and `certificateAuthority` must be the API server's CA",
            server.url
        ))],
    }
}

/// `trusted` has the CAs that were listed on each connection.
fn check_client_ca(configuration: &Configuration, url: &str, trusted: &[Vec<Name>]) -> CheckResult {
    let (_, pems, signing_index) = configuration.signer.certificates();
    let chain = Certificate::load_pem_chain(pems[signing_index].as_bytes()).unwrap_or_default();

    // The API server may trust a parent CA instead of this one.
    let accepts = |names: &[Name]| {
        let mut chain = chain.iter().map(Certificate::tbs_certificate);
        chain.any(|ca| names.contains(ca.subject()) || names.contains(ca.issuer()))
    };
    let refusals = trusted.iter().filter(|names| !accepts(names)).count();
    if refusals == 0 {
        return Passed(format!(
            "API server {url}: it accepts the certificates that this issuer signs"
        ));
    }

    Failed(format!(
        "API server {url}: it does not accept the certificates that this issuer signs, on \
         {refusals} of {} connections. On every control plane node, --client-ca-file must be a \
         separate bundle that includes the CA that `gatepass-issuer ca` prints. Do not edit the \
         cluster's ca.crt: see docs/api-server-cas.md#trust-a-ca",
        trusted.len()
    ))
}

fn check_kits(trusted: &[Vec<Name>]) -> CheckResult {
    let kit_name = |ca: &Name| {
        Some(
            ca.to_string()
                .strip_prefix(KIT_SUBJECT_PREFIX)?
                .replace(' ', "-"),
        )
    };
    let is_missing_somewhere = |ca: &&Name| trusted.iter().any(|names| !names.contains(ca));
    let mut partly_trusted = trusted.iter().flatten().filter(is_missing_somewhere);
    if let Some(kit) = partly_trusted.find_map(kit_name) {
        return Failed(format!(
            "break-glass: only some API servers trust the kit {kit}. Give every control plane node \
             the same --client-ca-file: see docs/api-server-cas.md#trust-a-ca"
        ));
    }

    let kits: Vec<_> = trusted[0].iter().filter_map(kit_name).collect();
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
