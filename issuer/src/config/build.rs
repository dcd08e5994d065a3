//! Builds the objects that the server uses from the configuration: the signer, TLS settings and
//! HMAC keys. The part that needs no files is in [`super::policy`].

use std::path::Path;
use std::sync::Arc;

use gatepass_api::ApiServer;
use gatepass_api::gateway::BearerTokens;
use gatepass_break_glass::kit::Kit;
use gatepass_core::cluster::{Cluster, JwtAuthenticator, Lifetimes, Replicas, TrustedKeys};
use gatepass_core::flows::exchange;
use gatepass_core::policy::detection::DetectionRules;
use gatepass_core::policy::revocation::Mode;
use gatepass_core::policy::sudo::Roles;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::marker::{MIN_KEY_BYTES, MarkerKey, MarkerKeys};
use gatepass_enforcement::gateway::Recording;
use gatepass_transport::server::{
    AnyClientVerifier, ClientAuthMode, ClientCa, ListenerConfig, TerminatingProxies, TlsError,
    TlsVersion, server_config,
};
use kube::config::Kubeconfig;
use url::Url;
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode as _, EncodePem as _};

use super::ca_problems::{self, CaProblem};
use super::expiry::{self, Expiry};
use super::file::{self, Configuration};
use super::policy::Policy;
use super::referenced_file::File;
use super::sections::break_glass::verify_kits;
use super::sections::key_rotation::LoadedKeys;
use super::sections::notifications::Notifications;
use super::sections::web::Web;
use super::serving_chain::ServingChain;
use super::serving_key::serving_key_pair;
use super::stream_policy::StreamPolicy;
use super::{ConfigError, InvalidSetting, at_key};
use crate::ca::keys::secret::entries;
use crate::ca::pki::{self, PemPair};
use crate::ca::pods::PodCa;
use crate::ca::private_key;
use crate::ca::signer::{CaCertificate, Signer};

#[derive(Debug)]
pub struct RuntimeConfig {
    pub cluster: Cluster,
    /// Signs user certificates.
    pub signer: Arc<Signer>,
    /// The age of the keys, and the state of their rotation.
    pub keys: LoadedKeys,
    pub expiries: Vec<Expiry>,
    pub serving_chain: Option<ServingChain>,
    pub(crate) ca_problems: Vec<CaProblem>,
    /// Signs pod certificates.
    pub(crate) pod_ca: Option<PodCa>,
    pub web: Web,
    pub recording: Option<Arc<Recording>>,
    pub(crate) stream_policy: StreamPolicy,
    pub notifications: Option<Arc<Notifications>>,
    /// TLS and proxy settings of the listener for users' clients.
    pub tls: Arc<ListenerConfig>,
    pub validity: ServingValidity,
    /// The listener for API servers.
    pub webhooks: Option<Webhooks>,
    /// The usernames and groups that are expected in certificates.
    pub rules: DetectionRules,
    /// Whether audit records have the arguments of `exec`.
    pub audits_arguments: bool,
    /// The failure policy for when revocations cannot be read.
    pub mode: Mode,
}

/// The listener for API servers.
#[derive(Clone, Debug)]
pub struct Webhooks {
    /// TLS settings, which request a client certificate.
    pub tls: Arc<ListenerConfig>,
    pub validity: ServingValidity,
    /// Common names of the client certificates that may call the webhooks.
    pub client_names: Arc<[String]>,
}

impl RuntimeConfig {
    pub fn load(file: &Path, now: Timestamp) -> Result<Self, ConfigError> {
        Self::new(&Configuration::read(file)?, now)
    }

    pub fn new(configuration: &Configuration, now: Timestamp) -> Result<Self, ConfigError> {
        Self::build(configuration, now)
            .map_err(|problem| ConfigError::new(&configuration.file, problem))
    }

    /// The validity periods of the certificates of all listeners.
    pub(super) fn serving_validities(&self) -> Vec<ServingValidity> {
        let of_webhooks = self.webhooks.iter().map(|webhooks| webhooks.validity);
        std::iter::once(self.validity).chain(of_webhooks).collect()
    }

    fn build(config: &Configuration, now: Timestamp) -> Result<Self, InvalidSetting> {
        let Policy {
            authenticators,
            roles,
            detection_rules,
        } = Policy::new(config)?;

        let directory = config.directory();
        let signer = config.signer.build(directory, now)?;
        let KeyMaterial {
            keys,
            other_cas,
            hmac_keys,
            pod_ca,
            webhooks,
        } = KeyMaterial::load(config, signer.ca(), now)?;
        let (other_ca_names, other_ca_keys): (Vec<_>, Vec<_>) = other_cas.into_iter().unzip();
        let key_pair = serving_key_pair(&config.listen, &config.cluster.url)?;

        check_kubeconfig(config)?;
        let mut cluster = build_cluster(
            config,
            authenticators,
            roles,
            &keys,
            hmac_keys,
            &key_pair,
            now,
        )?;
        let other_ca_keys = other_ca_keys
            .into_iter()
            .map(|key| (key, TrustedKeys::ALWAYS));
        cluster.trust.ca_keys.extend(other_ca_keys);

        let client_auth = if cluster.has_gateway {
            let ca_names = config.signer.ca_names().into_iter().chain(other_ca_names);
            let kit_names = cluster.break_glass.iter().map(Kit::ca_subject);
            ClientAuthMode::Any(AnyClientVerifier::new(ca_names.chain(kit_names)))
        } else {
            ClientAuthMode::Disabled
        };

        let web = config
            .web
            .as_ref()
            .map(|web| web.build(&cluster.authenticators, directory));
        let (browser_auth, web) = web.transpose()?.unzip();
        cluster.browser_auth = browser_auth;

        let recording = config.recording.as_ref();
        let recording = recording.map(|section| section.build(directory, cluster.has_gateway));
        let notifications = config.notifications.as_ref();
        let notifications = notifications.map(|section| section.build(directory));

        let (tls, validity) = load_listener(config, &key_pair, client_auth, now)?;
        let ca_problems = [
            ca_problems::of_serving_ca(config, &key_pair.certificate, now),
            pod_ca
                .as_ref()
                .and_then(|ca| ca_problems::of_pod_ca(ca, now)),
        ];

        Ok(Self {
            recording: recording.transpose()?,
            stream_policy: StreamPolicy::new(config, &cluster),
            notifications: notifications.transpose()?.map(Arc::new),
            pod_ca,
            web: web.unwrap_or_default(),
            cluster,
            keys,
            expiries: expiry::list(config, signer.ca().validity()),
            serving_chain: ServingChain::new(config),
            ca_problems: ca_problems.into_iter().flatten().collect(),
            signer: Arc::new(signer),
            tls,
            validity,
            webhooks,
            rules: detection_rules,
            audits_arguments: config.audit.command_arguments,
            mode: match config.revocation.mode {
                file::Mode::BestEffort => Mode::BestEffort,
                file::Mode::Strict => Mode::Strict,
            },
        })
    }
}

/// All that is built from key files, apart from the signer and the listener for users' clients.
struct KeyMaterial {
    keys: LoadedKeys,
    other_cas: Vec<CaIdentity>,
    hmac_keys: MarkerKeys,
    pod_ca: Option<PodCa>,
    webhooks: Option<Webhooks>,
}

impl KeyMaterial {
    fn load(
        config: &Configuration,
        user_ca: &CaCertificate,
        now: Timestamp,
    ) -> Result<Self, InvalidSetting> {
        let keys = config.loaded_keys(user_ca, now)?;

        let mut marker_keys: Vec<_> = config
            .marker
            .keys
            .iter()
            .map(|file| file.text.as_str())
            .collect();
        let mut other_cas = Vec::new();
        if let Some(other) = keys.rotation.step.other_keys() {
            marker_keys.push(other.marker_key.as_str());
            other_cas = read_cas(&other.ca_certificate)?;
        }

        let url = &config.cluster.url;
        let pod_ca = config.pod_certificates.as_ref();
        let pod_ca =
            pod_ca.map(|ca| PodCa::new(&ca.certificate.text, &ca.key.text, url, user_ca, now));
        let webhooks = config.webhooks.as_ref();
        let webhooks = webhooks.map(|webhooks| build_webhooks(webhooks, user_ca, now));

        Ok(Self {
            hmac_keys: load_hmac_keys(marker_keys.into_iter())?,
            pod_ca: pod_ca.transpose().map_err(at_key("podCertificates"))?,
            webhooks: webhooks.transpose()?,
            other_cas,
            keys,
        })
    }
}

/// Loads the client CA and the [`KeyMaterial`], whatever the other settings are.
pub(super) fn check_key_material(
    config: &Configuration,
    now: Timestamp,
) -> Result<(), InvalidSetting> {
    KeyMaterial::load(config, &config.signer.load_ca(now)?, now).map(drop)
}

/// Loads the files in `listen.tls`, whatever the other settings are.
pub(super) fn check_serving_keys(
    config: &Configuration,
    now: Timestamp,
) -> Result<(), InvalidSetting> {
    let key_pair = serving_key_pair(&config.listen, &config.cluster.url)?;
    extract_certificates("listen.tls.authority", config.listen.tls.authority.as_ref())?;
    load_listener(config, &key_pair, ClientAuthMode::Disabled, now).map(drop)
}

fn load_listener(
    config: &Configuration,
    key_pair: &PemPair,
    client_auth: ClientAuthMode,
    now: Timestamp,
) -> Result<(Arc<ListenerConfig>, ServingValidity), InvalidSetting> {
    let listener =
        build_listener(&config.listen, key_pair, client_auth).map_err(at_key("listen.tls"))?;
    let validity = ServingValidity::from_pem(&key_pair.certificate, now)
        .map_err(at_key("listen.tls.certificate"))?;
    Ok((listener, validity))
}

fn check_kubeconfig(config: &Configuration) -> Result<(), InvalidSetting> {
    if let Some(kubeconfig) = &config.revocation.kubeconfig {
        // Discard the parser's error message, because it could quote a secret from the file.
        Kubeconfig::from_yaml(&kubeconfig.text)
            .map_err(|_| InvalidSetting::new("revocation.kubeconfig", "not a valid kubeconfig"))?;
    }
    Ok(())
}

/// Builds what the issuer's decisions depend on, apart from the browser's login and the other CAs
/// of a rotation.
fn build_cluster(
    config: &Configuration,
    authenticators: Vec<JwtAuthenticator>,
    roles: Roles,
    keys: &LoadedKeys,
    hmac_keys: MarkerKeys,
    serving: &PemPair,
    now: Timestamp,
) -> Result<Cluster, InvalidSetting> {
    let has_gateway = config.gateway.is_some();
    let gateway = config.gateway.unwrap_or_default();
    let url = &config.cluster.url;
    let serving_ca =
        extract_certificates("listen.tls.authority", config.listen.tls.authority.as_ref())?;
    let public_ca = match &config.listen.terminating_proxy {
        Some(proxy) => extract_certificates(
            "listen.terminatingProxy.publicAuthority",
            proxy.public_authority.as_ref(),
        )?,
        None => serving_ca.clone(),
    };

    let api_server = match &config.cluster.api_server {
        Some(server) => Some(ApiServer {
            url: server.url.clone(),
            certificate_authority: extract_certificates(
                "cluster.apiServer.certificateAuthority",
                server.certificate_authority.as_ref(),
            )?,
        }),
        None => has_gateway.then(|| ApiServer {
            url: url.clone(),
            certificate_authority: public_ca.clone(),
        }),
    };

    Ok(Cluster {
        id: config.cluster.id.clone(),
        name: config.cluster.name.clone(),
        url: url.clone(),
        issuer_ca: public_ca,
        api_server,
        has_gateway,
        requires_renewal: has_gateway && gateway.streams.require_renewal,
        bearer_tokens: match gateway.bearer_tokens {
            file::BearerTokens::Off => BearerTokens::Off,
            file::BearerTokens::WhenNeeded => BearerTokens::WhenNeeded,
            file::BearerTokens::Always => BearerTokens::Always,
        },
        break_glass: verify_kits(&config.break_glass, url)?,
        download_url: config.cluster.download.clone(),
        authenticators,
        browser_auth: None,
        replicas: Replicas {
            addresses: config.listen.replicas.clone(),
            draining_addresses: config.listen.draining_replicas.clone(),
            ca: serving_ca,
            server_name: server_name(&serving.certificate, url),
        },
        roles,
        lifetimes: Lifetimes {
            certificate: config.certificate.ttl.0,
            cap_at_token_expiry: config.certificate.cap_at_token_expiry,
            session: config.session.max_age.0,
            grace: gateway.streams.grace(),
        },
        hmac_keys,
        retired_keys: load_hmac_keys(keys.rotation.retired_keys()).ok(),
        trust: config.signer.trusted_keys(config.certificate.ttl.0, now)?,
    })
}

/// Returns only the certificates in a file, because the issuer publishes the result and the file
/// might also contain a private key.
fn extract_certificates(
    field_path: &str,
    file: Option<&File>,
) -> Result<Option<String>, InvalidSetting> {
    let Some(file) = file else { return Ok(None) };
    let chain = Certificate::load_pem_chain(file.text.as_bytes()).unwrap_or_default();
    if chain.is_empty() {
        return Err(InvalidSetting::new(
            field_path,
            "expected PEM-encoded X.509 certificates",
        ));
    }
    let pem: Result<String, _> = chain
        .iter()
        .map(|certificate| certificate.to_pem(LineEnding::LF))
        .collect();
    pem.map(Some).map_err(at_key(field_path))
}

/// Returns a name that the serving certificate is valid for, preferably the host of `url`. Behind a
/// terminating proxy, the certificate may be only for an internal name, such as the Service's.
fn server_name(certificate: &str, url: &str) -> String {
    let url = Url::parse(url).expect("cluster.url was validated");
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    pki::fallback_dns_name(certificate, host).unwrap_or_else(|| host.to_owned())
}

fn build_listener(
    listen: &file::Listen,
    key_pair: &PemPair,
    client_auth: ClientAuthMode,
) -> Result<Arc<ListenerConfig>, TlsError> {
    let build_tls = |client_auth| {
        server_config(
            &key_pair.certificate,
            &key_pair.key,
            listen.tls.min_version,
            client_auth,
        )
    };

    let terminating = listen.terminating_proxy.as_ref().map(|proxy| {
        build_tls(ClientAuthMode::Disabled)
            .map(|tls| TerminatingProxies::new(proxy.trusted_proxies.clone(), tls))
    });
    let proxy_protocol = listen
        .proxy_protocol
        .as_ref()
        .map(|section| section.trusted_proxies.clone());

    Ok(Arc::new(ListenerConfig {
        tls: build_tls(client_auth)?,
        proxy_protocol: proxy_protocol.unwrap_or_default(),
        terminating: terminating.transpose()?,
    }))
}

fn build_webhooks(
    webhooks: &file::Webhooks,
    user_ca: &CaCertificate,
    now: Timestamp,
) -> Result<Webhooks, InvalidSetting> {
    let client_ca =
        ClientCa::from_pem(&webhooks.clients.ca.text).map_err(at_key("webhooks.clients.ca"))?;

    // Reject the CA that signs user certificates, because any logged-in user could then call the
    // webhooks.
    if client_ca.has_key(user_ca.public_key()) {
        return Err(InvalidSetting::new(
            "webhooks.clients.ca",
            "this CA also signs user certificates: use a separate CA for API servers",
        ));
    }

    let file::WebhookTls { certificate, key } = &webhooks.tls;
    private_key::read(&key.text).map_err(at_key("webhooks.tls"))?;

    // Every API server that can use these webhooks supports TLS 1.3.
    let tls = server_config(
        &certificate.text,
        &key.text,
        TlsVersion::V1_3,
        ClientAuthMode::SignedBy(client_ca),
    );

    Ok(Webhooks {
        tls: ListenerConfig::without_proxies(tls.map_err(at_key("webhooks.tls"))?),
        validity: ServingValidity::from_pem(&certificate.text, now)
            .map_err(at_key("webhooks.tls.certificate"))?,
        client_names: webhooks.clients.names.clone().into(),
    })
}

/// A CA's subject and its SubjectPublicKeyInfo, in DER.
type CaIdentity = (Vec<u8>, Vec<u8>);

/// Reads the CAs that a rotation trusts in addition to the signing one.
fn read_cas(pem: &str) -> Result<Vec<CaIdentity>, InvalidSetting> {
    let identify = |certificate: &Certificate| {
        let certificate = certificate.tbs_certificate();
        Some((
            certificate.subject().to_der().ok()?,
            certificate.subject_public_key_info().to_der().ok()?,
        ))
    };
    let chain = pki::extract_certificates(pem.as_bytes())
        .and_then(|pem| Certificate::load_pem_chain(pem.as_bytes()).ok());
    let cas = chain.and_then(|chain| chain.iter().map(identify).collect());
    cas.ok_or_else(|| {
        InvalidSetting::new(
            entries::ROTATION,
            "expected a PEM-encoded X.509 certificate",
        )
    })
}

fn load_hmac_keys<'a>(texts: impl Iterator<Item = &'a str>) -> Result<MarkerKeys, InvalidSetting> {
    let keys: Option<Vec<MarkerKey>> = texts.map(entries::parse_marker_key).collect();
    keys.and_then(MarkerKeys::new).ok_or_else(|| {
        InvalidSetting::new(
            "marker.keys",
            format!(
                "must list one or more files, each with one line of base64 that encodes at least \
                 {MIN_KEY_BYTES} bytes: `openssl rand -base64 32` generates one"
            ),
        )
    })
}

/// The validity period of a serving certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServingValidity(exchange::Validity);

impl ServingValidity {
    /// Reads the validity period of the first certificate. Fails if it is not valid at `now`.
    fn from_pem(pem: &str, now: Timestamp) -> Result<Self, String> {
        let chain = Certificate::load_pem_chain(pem.as_bytes()).unwrap_or_default();
        let leaf = chain
            .first()
            .ok_or("expected a PEM-encoded X.509 certificate")?;
        let validity = Self(pki::validity(leaf));
        validity.check(now).map(|()| validity)
    }

    pub fn check(&self, now: Timestamp) -> Result<(), String> {
        let Self(period) = self;
        if now < period.not_before {
            return Err(format!(
                "the certificate is not valid before {}",
                period.not_before.to_rfc3339()
            ));
        }
        if now > period.not_after {
            return Err(format!(
                "the certificate expired at {}",
                period.not_after.to_rfc3339()
            ));
        }
        Ok(())
    }

    /// Returns the expiry time if the certificate should have been renewed by now.
    pub fn upcoming_expiry(&self, now: Timestamp) -> Option<String> {
        let Self(period) = self;
        expiry::is_renewal_overdue(*period, now).then(|| period.not_after.to_rfc3339())
    }
}
