//! Builds the objects that the server uses from the configuration: the signer, TLS settings, marker keys, claim mappings and detection
//! rules.

use std::path::Path;
use std::sync::Arc;

use data_encoding::BASE64;
use gatepass_api::ApiServer;
use gatepass_api::gateway::BearerTokens;
use gatepass_break_glass::kit::Kit;
use gatepass_core::cluster::{Cluster, Lifetimes, Replicas};
use gatepass_core::encoding::timestamp::rfc3339;
use gatepass_core::flows::exchange;
use gatepass_core::policy::detection::{AllowedUser, DetectionRules};
use gatepass_core::policy::pattern::{Pattern, Patterns};
use gatepass_core::policy::revocation::Mode;
use gatepass_core::token::marker::{MIN_KEY_BYTES, MarkerKey, MarkerKeys};
use kube::config::Kubeconfig;
use url::Url;
use x509_cert::Certificate;
use x509_cert::der::EncodePem as _;
use x509_cert::der::pem::LineEnding;
use zeroize::Zeroizing;

use super::authenticators::build_authenticators;
use super::file::{self, Configuration, Expected};
use super::sections::break_glass::kits;
use super::sections::notifications::Notifications;
use super::sections::recording::Recording;
use super::sections::sudo::roles;
use super::sections::web::Web;
use super::values::File;
use super::{ConfigError, InvalidSetting, at_key};
use crate::ca::pki::{self, PemPair};
use crate::ca::pods::PodCa;
use crate::ca::signer::Signer;
use crate::server::{
    AnyClientVerifier, ClientAuthMode, ClientCa, ListenerConfig, TerminatingProxies, TlsError, TlsVersion,
    server_config,
};

/// The objects that are built from a configuration.
#[derive(Debug)]
pub struct RuntimeConfig {
    /// The cluster's settings and authenticators.
    pub cluster: Cluster,
    /// Signs user certificates.
    pub signer: Arc<Signer>,
    /// Signs pod certificates.
    pub(crate) pods: Option<PodCa>,
    /// Settings for browser access.
    pub web: Web,
    /// Settings for session recording, if it is on.
    pub recording: Option<Arc<Recording>>,
    /// The webhook for notifications.
    pub notifications: Option<Arc<Notifications>>,
    /// TLS and proxy settings of the listener for users' clients.
    pub tls: Arc<ListenerConfig>,
    /// The validity period of the serving certificate.
    pub serving: ServingValidity,
    /// The listener for API servers.
    pub webhooks: Option<Webhooks>,
    /// The usernames and groups that are expected in certificates.
    pub rules: DetectionRules,
    /// The failure policy for when revocations cannot be read.
    pub mode: Mode,
}

/// The listener for API servers.
#[derive(Clone, Debug)]
pub struct Webhooks {
    /// TLS settings, which request a client certificate.
    pub tls: Arc<ListenerConfig>,
    /// The validity period of the serving certificate.
    pub serving: ServingValidity,
    /// Common names of the client certificates that may call the webhooks.
    pub names: Arc<[String]>,
}

impl RuntimeConfig {
    /// Reads a configuration file and builds the runtime objects. `now` is in Unix seconds.
    pub fn load(file: &Path, now: i64) -> Result<Self, ConfigError> {
        Self::new(&Configuration::read(file)?, now)
    }

    /// Builds the runtime objects. `now` is in Unix seconds.
    pub fn new(configuration: &Configuration, now: i64) -> Result<Self, ConfigError> {
        Self::build(configuration, now).map_err(|problem| ConfigError::new(&configuration.file, problem))
    }

    fn build(from: &Configuration, now: i64) -> Result<Self, InvalidSetting> {
        let listen = &from.listen.tls;
        let signer = from.signer.build(from.directory(), now)?;
        let serving = serving(listen, &from.cluster.url)?;
        let break_glass = kits(&from.break_glass, &from.cluster.url, from.gateway.is_some())?;
        let clients = match from.gateway {
            Some(_) => {
                let own = signer.ca().name_der().map_err(at_key("signer"))?;
                let kits = break_glass.iter().map(Kit::ca_subject);
                ClientAuthMode::Any(AnyClientVerifier::new([own].into_iter().chain(kits)))
            }
            None => ClientAuthMode::Disabled,
        };
        let tls = listener(&from.listen, &serving, clients);
        let webhooks = from.webhooks.as_ref();
        let webhooks = webhooks.map(|webhooks| self::webhooks(webhooks, &signer, now));
        if let Some(kubeconfig) = &from.revocation.kubeconfig {
            // Discard the parser's error message, because it could quote a secret from the file.
            Kubeconfig::from_yaml(&kubeconfig.text)
                .map_err(|_| InvalidSetting::new("revocation.kubeconfig", "not a valid kubeconfig"))?;
        }
        let serving_ca = certificates("listen.tls.authority", listen.authority.as_ref())?;
        let proxy = from.listen.terminating_proxy.as_ref();
        let public_ca = match proxy {
            Some(proxy) => certificates(
                "listen.terminatingProxy.publicAuthority",
                proxy.public_authority.as_ref(),
            )?,
            None => serving_ca.clone(),
        };
        if proxy.is_some()
            && from
                .gateway
                .is_some_and(|gateway| gateway.bearer_tokens != file::BearerTokens::Always)
        {
            return Err(InvalidSetting::new(
                "listen.terminatingProxy",
                "requires `gateway.bearerTokens: always`, because client certificates do not reach the gateway through such a proxy",
            ));
        }
        let gateway = from.gateway.map(|_| ApiServer {
            url: from.cluster.url.clone(),
            certificate_authority: public_ca.clone(),
        });
        let api_server = from.cluster.api_server.as_ref().map(|server| {
            let ca = server.certificate_authority.as_ref();
            Ok::<_, InvalidSetting>(ApiServer {
                url: server.url.clone(),
                certificate_authority: certificates("cluster.apiServer.certificateAuthority", ca)?,
            })
        });
        let limits = [
            ("limits", from.limits.max_connections),
            ("gateway", from.gateway.unwrap_or_default().max_connections),
        ];
        if let Some((key, _)) = limits.iter().find(|(_, limit)| !(1..=100_000).contains(limit)) {
            return Err(InvalidSetting::new(
                format!("{key}.maxConnections"),
                "must be from 1 to 100000",
            ));
        }
        let authenticators = build_authenticators(&from.authentication.jwt)?;
        if from.gateway.is_none()
            && let Some(position) = authenticators
                .iter()
                .position(|authenticator| !authenticator.mapping.extra.is_empty())
        {
            return Err(InvalidSetting::new(
                format!("authentication.jwt[{position}].claimMappings.extra"),
                "requires `gateway`, because client certificates cannot carry extra attributes",
            ));
        }
        if from.web.is_some() && (from.gateway.is_none() || listen.certificate.is_none() && proxy.is_none()) {
            // Require a certificate that browsers trust, because a user who dismisses a certificate warning exposes the session cookie to
            // any on-path attacker.
            return Err(InvalidSetting::new(
                "web",
                "requires `gateway` and a certificate that browsers trust: set listen.tls.certificate, or listen.terminatingProxy if a \
                 proxy terminates TLS",
            ));
        }
        let web = from
            .web
            .as_ref()
            .map(|web| web.build(&authenticators, from.directory()));
        let (browsers, web) = web.transpose()?.unzip();
        let pods = from.pod_certificates.as_ref().map(|files| {
            PodCa::new(
                &files.certificate.text,
                &files.key.text,
                &from.cluster.url,
                signer.ca(),
                now,
            )
        });
        let recording = from.recording.as_ref();
        let recording = recording.map(|section| section.build(from.directory(), from.gateway.is_some()));
        let notifications = from
            .notifications
            .as_ref()
            .map(|section| section.build(from.directory()));
        Ok(Self {
            recording: recording.transpose()?,
            notifications: notifications.transpose()?.map(Arc::new),
            pods: pods.transpose().map_err(at_key("podCertificates"))?,
            web: web.unwrap_or_default(),
            cluster: Cluster {
                id: from.cluster.id.clone(),
                name: from.cluster.name.clone(),
                url: from.cluster.url.clone(),
                issuer_ca: public_ca,
                api_server: api_server.transpose()?.or(gateway),
                has_gateway: from.gateway.is_some(),
                bearer_tokens: match from.gateway.unwrap_or_default().bearer_tokens {
                    file::BearerTokens::Off => BearerTokens::Off,
                    file::BearerTokens::WhenNeeded => BearerTokens::WhenNeeded,
                    file::BearerTokens::Always => BearerTokens::Always,
                },
                break_glass,
                download_url: from.cluster.download.clone(),
                authenticators,
                browser_auth: browsers,
                replicas: Replicas {
                    addresses: from.listen.replicas.clone(),
                    ca: serving_ca,
                    server_name: server_name(&serving.certificate, &from.cluster.url),
                },
                roles: roles(&from.sudo, from.gateway.is_some())?,
                lifetimes: Lifetimes {
                    certificate: from.certificate.ttl.0,
                    cap_at_token_expiry: from.certificate.cap_at_token_expiry,
                    session: from.session.max_age.0,
                },
                marker_keys: markers(&from.marker.keys)?,
                trust: from.signer.trust(from.certificate.ttl.0, now)?,
            },
            signer: Arc::new(signer),
            tls: tls.map_err(at_key("listen.tls"))?,
            serving: ServingValidity::now(&serving.certificate, now)
                .map_err(at_key("listen.tls.certificate"))?,
            webhooks: webhooks.transpose()?,
            rules: rules(&from.audit)?,
            mode: match from.revocation.mode {
                file::Mode::BestEffort => Mode::BestEffort,
                file::Mode::Strict => Mode::Strict,
            },
        })
    }
}

/// Returns only the certificates in a file, because the result is public and the file might also contain a private key.
fn certificates(key: &str, file: Option<&File>) -> Result<Option<String>, InvalidSetting> {
    let Some(file) = file else { return Ok(None) };
    let chain = Certificate::load_pem_chain(file.text.as_bytes()).unwrap_or_default();
    if chain.is_empty() {
        return Err(InvalidSetting::new(
            key,
            "expected PEM-encoded X.509 certificates",
        ));
    }
    let pem: Result<String, _> = chain.iter().map(|one| one.to_pem(LineEnding::LF)).collect();
    pem.map(Some).map_err(at_key(key))
}

/// Returns the serving certificate for users' clients: the configured one, or a new one signed by `authority`.
fn serving(from: &file::ListenTls, url: &str) -> Result<PemPair, InvalidSetting> {
    let key = &from.key.text;
    if let Some(certificate) = &from.certificate {
        let (certificate, key) = (certificate.text.clone(), key.clone());
        return Ok(PemPair { certificate, key });
    }
    let authority = from.authority.as_ref();
    let authority = authority.ok_or_else(|| {
        InvalidSetting::new(
            "listen.tls",
            "set `certificate`, or set `authority` to have the issuer generate one",
        )
    })?;
    let url = Url::parse(url).map_err(at_key("cluster.url"))?;
    pki::serving_certificate(&authority.text, key, &url).map_err(at_key("listen.tls"))
}

/// Returns a name that the serving certificate is valid for, preferably the host of `url`. Behind a terminating proxy, the certificate may
/// be only for an internal name, such as the Service's.
fn server_name(certificate: &str, url: &str) -> String {
    let url = Url::parse(url).expect("cluster.url was validated");
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    pki::other_dns_name(certificate, host).unwrap_or_else(|| host.to_owned())
}

fn listener(
    from: &file::Listen,
    serving: &PemPair,
    clients: ClientAuthMode,
) -> Result<Arc<ListenerConfig>, TlsError> {
    let tls = |clients| server_config(&serving.certificate, &serving.key, from.tls.min_version, clients);
    let terminating = from.terminating_proxy.as_ref().map(|proxy| {
        tls(ClientAuthMode::Disabled).map(|tls| TerminatingProxies::new(proxy.trusted_proxies.clone(), tls))
    });
    let proxy_protocol = from
        .proxy_protocol
        .as_ref()
        .map(|section| section.trusted_proxies.clone());
    Ok(Arc::new(ListenerConfig {
        tls: tls(clients)?,
        proxy_protocol: proxy_protocol.unwrap_or_default(),
        terminating: terminating.transpose()?,
    }))
}

fn webhooks(webhooks: &file::Webhooks, signer: &Signer, now: i64) -> Result<Webhooks, InvalidSetting> {
    let clients = ClientCa::from_pem(&webhooks.clients.ca.text).map_err(at_key("webhooks.clients.ca"))?;
    // Reject the CA that signs user certificates, because any logged-in user could then call the webhooks.
    if clients.has_key(signer.ca().public_key()) {
        return Err(InvalidSetting::new(
            "webhooks.clients.ca",
            "this CA also signs user certificates: use a separate CA for API servers",
        ));
    }
    let file::WebhookTls { certificate, key } = &webhooks.tls;
    // Every API server that can use these webhooks supports TLS 1.3.
    let tls = server_config(
        &certificate.text,
        &key.text,
        TlsVersion::V1_3,
        ClientAuthMode::SignedBy(clients),
    );
    Ok(Webhooks {
        tls: ListenerConfig::without_proxies(tls.map_err(at_key("webhooks.tls"))?),
        serving: ServingValidity::now(&certificate.text, now).map_err(at_key("webhooks.tls.certificate"))?,
        names: webhooks.clients.names.clone().into(),
    })
}

fn markers(files: &[File]) -> Result<MarkerKeys, InvalidSetting> {
    let key = |file: &File| {
        let bytes = BASE64
            .decode(file.text.trim_end().as_bytes())
            .map(Zeroizing::new)
            .ok()?;
        MarkerKey::new(&bytes)
    };
    let keys: Option<Vec<MarkerKey>> = files.iter().map(key).collect();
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

fn rules(audit: &file::Audit) -> Result<DetectionRules, InvalidSetting> {
    let patterns = |key: &str, strings: &[String]| -> Result<Patterns, InvalidSetting> {
        let pattern = |text: &String| {
            Pattern::new(text).map_err(|error| InvalidSetting::new(key, format!("{text:?}: {error}")))
        };
        Ok(Patterns::new(
            strings.iter().map(pattern).collect::<Result<_, _>>()?,
        ))
    };
    let allowed = |(position, allowed): (usize, &file::Allowed)| {
        let key = format!("audit.allowed[{position}]");
        Ok(AllowedUser {
            username: Pattern::new(&allowed.username).map_err(at_key(format!("{key}.username")))?,
            groups: patterns(&format!("{key}.groups"), &allowed.groups)?,
        })
    };
    let Expected { usernames, groups } = &audit.expected;
    let expected = |key, strings: &Option<Vec<String>>| {
        strings
            .as_deref()
            .map(|strings| patterns(key, strings))
            .transpose()
    };
    Ok(DetectionRules::new(
        audit
            .allowed
            .iter()
            .enumerate()
            .map(allowed)
            .collect::<Result<_, InvalidSetting>>()?,
        expected("audit.expected.usernames", usernames)?,
        expected("audit.expected.groups", groups)?,
    ))
}

/// The validity period of a serving certificate, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServingValidity(exchange::Validity);

impl ServingValidity {
    /// Reads the validity period of the first certificate. Fails if it is not valid at `now`.
    fn now(pem: &str, now: i64) -> Result<Self, String> {
        let chain = Certificate::load_pem_chain(pem.as_bytes()).unwrap_or_default();
        let leaf = chain.first().ok_or("expected a PEM-encoded X.509 certificate")?;
        let this = Self(pki::validity(leaf));
        this.check(now).map(|()| this)
    }

    /// Checks that the certificate is valid at `now`.
    pub fn check(&self, now: i64) -> Result<(), String> {
        let Self(valid) = self;
        if now < valid.not_before {
            return Err(format!(
                "the certificate is not valid before {}",
                rfc3339(valid.not_before)
            ));
        }
        if now > valid.not_after {
            return Err(format!("the certificate expired at {}", rfc3339(valid.not_after)));
        }
        Ok(())
    }

    /// Returns the expiry time if at most a tenth of the lifetime remains. The certificate should have been renewed by then.
    pub fn expires_soon(&self, now: i64) -> Option<String> {
        let Self(valid) = self;
        let lifetime = valid.not_after - valid.not_before;
        (now >= valid.not_after - lifetime / 10).then(|| rfc3339(valid.not_after))
    }
}
