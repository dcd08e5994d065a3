//! Generates the issuer's long-lived keys. `init` writes them to files, and `serve --keys` to a
//! Kubernetes Secret.

pub(crate) mod secret;

use aws_lc_rs::rand;
use data_encoding::BASE64;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::path;
use gatepass_core::policy::key_rotation::{IssuerKeySet, VerifyingKeys};
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::ids::base32;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use zeroize::Zeroizing;

use crate::ca::pki::{self, PemPair};

/// The common name of the API servers' client certificate.
const API_SERVER_NAME: &str = "kube-apiserver";
/// The name in the webhook serving certificate. API servers connect by address and verify this
/// name.
const WEBHOOK_SERVER_NAME: &str = "gatepass-issuer";

#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    #[error("failed to generate keys and certificates: {0}")]
    Pki(#[from] rcgen::Error),
    #[error("the system's random number generator failed")]
    Random,
}

pub(crate) struct OutputFile {
    pub(crate) name: &'static str,
    pub(crate) mode: u32,
    pub(crate) content: Zeroizing<String>,
}

impl OutputFile {
    pub(crate) fn public(name: &'static str, content: impl Into<Zeroizing<String>>) -> Self {
        Self {
            name,
            mode: 0o644,
            content: content.into(),
        }
    }

    pub(crate) fn secret(name: &'static str, content: impl Into<Zeroizing<String>>) -> Self {
        Self {
            name,
            mode: 0o600,
            content: content.into(),
        }
    }
}

/// Appends a random suffix to `name`.
pub(crate) fn unique_name(name: &str) -> Result<String, GenerateError> {
    let mut suffix = [0; 10];
    rand::fill(&mut suffix).map_err(|_| GenerateError::Random)?;
    Ok(format!("{name}-{}", base32(&suffix)))
}

/// Generates a client CA and a marker key.
pub(crate) fn generate_key_set(
    algorithm: KeyAlgorithm,
    now: Timestamp,
) -> Result<IssuerKeySet, GenerateError> {
    let mut marker_key = Zeroizing::new([0; 32]);
    rand::fill(&mut marker_key[..]).map_err(|_| GenerateError::Random)?;
    // The name must be unique: an API server advertises the client CAs that it trusts by name only.
    let user_ca = pki::generate_ca(algorithm, &unique_name("gatepass")?, &[ClientAuth], now)?;
    Ok(IssuerKeySet {
        ca_key: user_ca.key().serialize_pem(),
        verifying: VerifyingKeys {
            ca_certificate: user_ca.pem(),
            marker_key: format!("{}\n", BASE64.encode(&marker_key[..])),
        },
    })
}

/// Generates all keys. The files under `apiserver/` are for API servers that call the issuer's
/// webhooks at `address`, a host with an optional port.
pub(crate) fn generate(
    algorithm: KeyAlgorithm,
    address: &str,
    now: Timestamp,
) -> Result<Vec<OutputFile>, GenerateError> {
    let IssuerKeySet { ca_key, verifying } = generate_key_set(algorithm, now)?;
    let serving_ca = pki::generate_ca(algorithm, "gatepass-issuer serving", &[ServerAuth], now)?;

    // This CA's private key is never stored, so the CA can sign only the two certificates below.
    let webhook_ca = pki::generate_ca(
        algorithm,
        "gatepass-issuer webhooks",
        &[ServerAuth, ClientAuth],
        now,
    )?;
    let validity = pki::ten_year_validity(now);
    let hosts = [WEBHOOK_SERVER_NAME, "localhost"];
    let server = pki::issue_certificate(
        algorithm,
        &webhook_ca,
        WEBHOOK_SERVER_NAME,
        &hosts,
        ServerAuth,
        validity,
    )?;
    let client = pki::issue_certificate(
        algorithm,
        &webhook_ca,
        API_SERVER_NAME,
        &[],
        ClientAuth,
        validity,
    )?;

    let kubeconfig = |path| {
        kubeconfig(
            &format!("https://{address}{path}"),
            &webhook_ca.pem(),
            &client,
        )
    };

    Ok(vec![
        OutputFile::public("ca.crt", verifying.ca_certificate.clone()),
        OutputFile::secret("ca.key", ca_key),
        OutputFile::secret("marker.key", verifying.marker_key),
        OutputFile::public("serving-ca.crt", serving_ca.pem()),
        OutputFile::secret("serving-ca.key", serving_ca.key().serialize_pem()),
        OutputFile::public("webhook-ca.crt", webhook_ca.pem()),
        OutputFile::public("webhooks.crt", server.certificate),
        OutputFile::secret("webhooks.key", server.key),
        OutputFile::public("apiserver/gatepass-ca.crt", verifying.ca_certificate),
        OutputFile::secret(
            "apiserver/authorize.kubeconfig",
            kubeconfig(path::AUTHORIZE),
        ),
        OutputFile::secret("apiserver/audit.kubeconfig", kubeconfig(path::AUDIT)),
    ])
}

fn kubeconfig(url: &str, ca: &str, client: &PemPair) -> Zeroizing<String> {
    let base64 = |text: &str| Zeroizing::new(BASE64.encode(text.as_bytes()));
    Zeroizing::new(format!(
        r#"# The API server's kubeconfig for gatepass-issuer. This key can only call the authorization and audit webhooks.
apiVersion: v1
kind: Config
clusters:
- name: gatepass-issuer
  cluster:
    # Any address at which the API server can reach the `webhooks` port in issuer.yaml.
    server: {url}
    tls-server-name: {WEBHOOK_SERVER_NAME}
    certificate-authority-data: {}
users:
- name: {API_SERVER_NAME}
  user:
    client-certificate-data: {}
    client-key-data: {}
contexts:
- name: gatepass
  context: {{cluster: gatepass-issuer, user: {API_SERVER_NAME}}}
current-context: gatepass
"#,
        *base64(ca),
        *base64(&client.certificate),
        *base64(&client.key),
    ))
}
