//! The types of the configuration file. Their doc comments are the user-facing reference: a test
//! generates `issuer/config.schema.json` from them.

mod authentication;
mod read;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub(super) use authentication::*;
use gatepass_transport::server::TlsVersion;
pub(super) use read::redact_pem;
use serde::Deserialize;

use super::referenced_file::File;
use super::sections::break_glass::BreakGlassKit;
use super::sections::key_rotation::KeyRotation;
use super::sections::notifications::Notifications;
use super::sections::proxies::{ProxyProtocol, TerminatingProxy};
use super::sections::recording::RecordingSection;
use super::sections::signer::{FileSigner, SignerConfig};
use super::sections::sudo::SudoRole;
use super::sections::web::WebSection;
use super::values::{self, BoundedDuration};
use crate::ca::keys::secret::dropped::DroppedKeys;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Configuration of gatepass-issuer. Paths are relative to this file. Durations are written like
/// 90s, 10m or 1h30m. Changes take effect within seconds, except for keys that are marked as
/// requiring a restart. If a changed file is invalid, the previous configuration stays active, and
/// the log and /readyz report it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Configuration {
    /// The path that this configuration was read from.
    #[serde(skip)]
    pub file: PathBuf,
    /// The SHA-256 digest of that file's text, in hexadecimal.
    #[serde(skip)]
    pub digest: String,
    /// The state of a key rotation. Its text is empty if there is none.
    #[serde(skip)]
    pub rotation: File,
    /// The keys that must not be trusted.
    #[serde(skip)]
    pub dropped_keys: DroppedKeys,
    /// The version of the configuration format.
    pub api_version: ApiVersion,
    /// The type of this file.
    pub kind: Kind,
    /// The cluster that this issuer serves.
    pub cluster: ClusterSection,
    /// The listeners for users' clients and for health checks.
    pub listen: Listen,
    /// The listener for the API servers' authorization and audit webhooks. They are used in direct
    /// mode, in which kubectl connects straight to the API server, and are not needed with
    /// `gateway`.
    pub webhooks: Option<Webhooks>,
    /// Enables the gateway, which proxies Kubernetes API requests from `cluster.url` to the API
    /// server and impersonates the user. The API server needs no changes, and a revocation also
    /// closes open watches and shells. Set it to `{}` for the defaults. Changes require a restart,
    /// except for `bearerTokens`.
    pub gateway: Option<Gateway>,
    /// The identity providers that users log in with.
    pub authentication: Authentication,
    /// Roles that users can request with `kubectl gatepass sudo`. Requires `gateway`. Removing a
    /// role revokes its active grants immediately.
    #[serde(default)]
    pub sudo: Vec<SudoRole>,
    /// The break-glass kits whose emergency certificates the gateway accepts. A kit is the file
    /// that identifies the holders. List both the old and the new kit during a rotation.
    /// Requires `gateway`.
    #[serde(default)]
    pub break_glass: Vec<BreakGlassKit>,
    /// Enables browser access. Set it to `{}` for the defaults. Requires `gateway`, and a
    /// certificate that browsers trust: either `listen.tls.certificate`, or the certificate of the
    /// proxy in `listen.terminatingProxy`.
    pub web: Option<WebSection>,
    /// Records `exec` and `attach` sessions, encrypted with the auditors' public keys. Off by
    /// default. Requires `gateway`. A change closes the unrecorded shells that it would record.
    /// It closes a recorded shell if it turns recording off, removes one of the shell's
    /// `recipients`, or makes its `mode` `required`. Otherwise, a recording that has begun keeps its settings.
    pub recording: Option<RecordingSection>,
    /// Calls a webhook when a sudo role is requested, granted or denied, and when break-glass is
    /// used.
    pub notifications: Option<Notifications>,
    /// The CA that signs users' client certificates. Changes to `agent`, `vault` or `aws` require a
    /// restart.
    #[cfg_attr(test, schemars(with = "super::sections::signer::Signer"))]
    pub signer: SignerConfig,
    /// A separate CA that signs PodCertificateRequests for the signer name gatepass.dev/service.
    /// `serve` creates both files if neither exists. Changes require a restart.
    pub pod_certificates: Option<FileSigner>,
    /// The HMAC keys that authenticate session markers, gateway tokens and `sudo` requests. A
    /// session marker is a group that ties a certificate to its login session.
    pub marker: Marker,
    /// Rotates the client CA and the marker key on a schedule. Off by default. Requires `gateway`,
    /// and keys that the issuer keeps in the Helm chart's Secret.
    pub key_rotation: Option<KeyRotation>,
    /// The lifetime of client certificates.
    #[serde(default)]
    pub certificate: Certificate,
    /// The lifetime of login sessions.
    #[serde(default)]
    pub session: Session,
    /// How the issuer reads the cluster's Revocation objects. Changes require a restart.
    #[serde(default)]
    pub revocation: Revocation,
    /// The audit log, and the names that are expected in client certificates.
    pub audit: Audit,
    /// Connection and shutdown limits. Changes require a restart.
    #[serde(default)]
    pub limits: Limits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum ApiVersion {
    #[serde(rename = "gatepass.dev/v1alpha1")]
    V1Alpha1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Kind {
    IssuerConfiguration,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Cluster"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterSection {
    /// The cluster's unique ID: 1 to 128 of the characters A-Z, a-z, 0-9, `.`, `_` and `-`. Never
    /// change it: clients store it, and every login session and certificate is bound to it.
    #[serde(deserialize_with = "values::cluster_id")]
    pub id: String,
    /// The cluster's display name, up to 128 bytes.
    #[serde(deserialize_with = "values::cluster_name")]
    pub name: String,
    /// The issuer's public HTTPS URL, without a path. Users pass it to `kubectl gatepass setup`.
    /// Never change it: clients store it.
    #[serde(deserialize_with = "values::origin")]
    pub url: String,
    /// The API server that `kubectl gatepass setup` writes into users' kubeconfigs. Defaults to the
    /// gateway, if it is enabled.
    pub api_server: Option<ApiServer>,
    /// The HTTPS URL where users download `kubectl-gatepass`. The issuer's home page links to it,
    /// and kubectl shows it if the plugin is not installed.
    #[serde(default, deserialize_with = "values::download_url")]
    pub download: Option<String>,
}

/// An API server's URL and CA, as in a kubeconfig.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApiServer {
    /// The API server's HTTPS URL.
    #[serde(deserialize_with = "values::api_server_url")]
    pub url: String,
    /// Path to the PEM CA certificate that verifies the API server. Defaults to the cluster's CA if
    /// the issuer runs in a pod without `revocation.kubeconfig`, and otherwise to the system's CAs.
    pub certificate_authority: Option<File>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Listen {
    /// The IP address and port for users' clients. Changes require a restart.
    #[serde(deserialize_with = "values::address")]
    pub address: SocketAddr,
    /// The IP address and port for /livez, /readyz and /metrics, served over plain HTTP. Changes
    /// require a restart.
    #[serde(deserialize_with = "values::address")]
    pub health_address: SocketAddr,
    /// The HOST:PORT addresses of all replicas, which exchange active users and
    /// `gateway.streams.requireRenewal` renewals. A hostname may resolve to several replicas.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// The HOST:PORT addresses of the replicas that are draining, if `replicas` omits them, as a
    /// Service does. A failure to reach one is not reported. See `gateway.streams.drainTimeout`.
    #[serde(default)]
    pub draining_replicas: Vec<String>,
    /// TLS settings for users' clients or, with `terminatingProxy`, for the proxy's connections to
    /// the issuer.
    pub tls: ListenTls,
    /// Accepts the PROXY protocol, version 1 or 2, from load balancers that pass TLS through. Audit
    /// records then show the client's address instead of the load balancer's.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Set this if a proxy terminates TLS for `cluster.url`. The proxy sees every token and cookie.
    /// If `gateway` is enabled, you must also set `gateway.bearerTokens: always`, because client
    /// certificates do not reach the issuer.
    pub terminating_proxy: Option<TerminatingProxy>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ListenTls {
    /// Path to the PEM serving certificate and its intermediates. If omitted, the issuer generates
    /// a certificate for the host of `cluster.url` and signs it with `authority`.
    pub certificate: Option<File>,
    /// Path to the PEM private key of `certificate`, or of `authority` if `certificate` is omitted.
    pub key: File,
    /// Path to the PEM certificate of the private CA that signs the serving certificate.
    /// `kubectl gatepass setup` downloads it, unless `listen.terminatingProxy` is set, and replicas
    /// verify each other with it. Omit it if the CA is publicly trusted.
    pub authority: Option<File>,
    /// The minimum TLS version. Defaults to "1.3".
    #[serde(default)]
    pub min_version: TlsVersion,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Webhooks {
    /// The IP address and port for webhook requests from API servers. Changes require a restart.
    #[serde(deserialize_with = "values::address")]
    pub address: SocketAddr,
    /// The serving certificate for the webhooks. Do not use it for anything else: anyone with its
    /// key can authorize any request.
    pub tls: WebhookTls,
    /// The API servers that may call the webhooks.
    pub clients: WebhookClients,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WebhookTls {
    /// Path to the PEM serving certificate and its intermediates.
    pub certificate: File,
    /// Path to the certificate's PEM private key.
    pub key: File,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WebhookClients {
    /// Path to the PEM CA certificate that verifies the API servers' client certificates. It must
    /// not be the CA that signs user certificates.
    pub ca: File,
    /// The allowed common names of the API servers' client certificates.
    #[serde(deserialize_with = "values::unique_strings")]
    pub names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Gateway {
    /// The maximum number of client connections that use the gateway, from 1 to 100000. Defaults
    /// to 10000. Changes require a restart.
    pub max_connections: usize,
    /// Limits for long-running requests, such as watches, followed logs and shells. Changes require
    /// a restart.
    pub streams: Streams,
    /// Which clients get bearer tokens, which are not bound to a key. Defaults to `off`. Changes
    /// need no restart. A stricter mode also rejects tokens that were already issued, and closes
    /// their watches and shells. Each bearer token needs one additional signature from the CA.
    #[serde(deserialize_with = "values::or_off")]
    pub bearer_tokens: BearerTokens,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum BearerTokens {
    /// No bearer tokens. Every credential is bound to a key.
    #[default]
    Off,
    /// Only client libraries other than client-go get bearer tokens, so that long-running programs
    /// can renew their credential.
    WhenNeeded,
    /// All clients get bearer tokens, including client-go, `lend` and `sudo`. Tokens from `lend`
    /// and `sudo` stay limited to their scope.
    Always,
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            max_connections: 10_000,
            streams: Streams::default(),
            bearer_tokens: BearerTokens::Off,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Streams {
    /// The maximum duration of a long-running request, from 1m to 720h. By default, a request can
    /// stay open until the user's login session expires.
    pub max_age: Option<BoundedDuration<MINUTE, { 30 * DAY }>>,
    /// Closes a request `renewalGrace` after its credential expires, unless its session has renewed
    /// with the same username and groups. Disabling an account at the identity provider then closes
    /// its shells, but an outage of the provider does not. Break-glass and workloads are exempt.
    /// With several replicas, requires `listen.replicas`. Defaults to true. docs/revocation.md says
    /// when to turn it off.
    pub require_renewal: bool,
    /// The grace period of `requireRenewal`, from 30s to 1h. Defaults to 2m.
    pub renewal_grace: Option<BoundedDuration<30, HOUR>>,
    /// How long a replica keeps its users' shells and port forwards open after SIGTERM, from 1s to
    /// 12h. By default, they are closed after `limits.shutdownTimeout`. Requires `requireRenewal`
    /// and `listen.replicas`. See docs/upgrades.md.
    pub drain_timeout: Option<BoundedDuration<1, { 12 * HOUR }>>,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            max_age: None,
            require_renewal: true,
            renewal_grace: None,
            drain_timeout: None,
        }
    }
}

impl Streams {
    pub(super) fn grace(&self) -> Duration {
        self.renewal_grace
            .map_or(Duration::from_mins(2), |grace| grace.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Marker {
    /// Paths to key files, each with one line of base64 that encodes at least 32 bytes
    /// (`openssl rand -base64 32`). The first key creates session markers, and all keys verify
    /// them. To rotate, append the new key on every replica, then move it to the front.
    pub keys: Vec<File>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Certificate {
    /// The maximum lifetime of a client certificate, from 1m to 1h. Defaults to 10m.
    pub ttl: BoundedDuration<MINUTE, HOUR>,
    /// Whether a certificate expires no later than the ID token it was issued for. Its lifetime is
    /// still at least one minute. Defaults to true.
    pub cap_at_token_expiry: bool,
}

impl Default for Certificate {
    fn default() -> Self {
        Self {
            ttl: BoundedDuration(Duration::from_mins(10)),
            cap_at_token_expiry: true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Session {
    /// The time after which users must log in again, from 5m to 720h. Defaults to 12h.
    pub max_age: BoundedDuration<{ 5 * MINUTE }, { 30 * DAY }>,
}

impl Default for Session {
    fn default() -> Self {
        Self {
            max_age: BoundedDuration(Duration::from_hours(12)),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Revocation {
    /// The failure policy for when revocations cannot be read. Defaults to `best-effort`. Changes
    /// require a restart.
    pub mode: Mode,
    /// Path to the kubeconfig that the issuer uses to reach the API server. Defaults to the pod's
    /// service account. For an issuer outside the cluster, `gatepass-issuer init --kubeconfig`
    /// creates one. Changes require a restart.
    pub kubeconfig: Option<File>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Keep using the last known revocations, but refuse users who have logged in after 30 seconds.
    /// The gateway rejects their new requests after 10 seconds if its watch is disconnected.
    /// Break-glass keeps working.
    #[default]
    BestEffort,
    /// Stop issuing certificates, and fail gateway and authorization webhook requests, when the
    /// revocations are more than 10 seconds out of date.
    Strict,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Audit {
    /// The file to append audit records to, or "-" for standard output. While records cannot be
    /// written, as on a full disk, the issuer refuses logins, and the gateway refuses changes.
    /// A new value requires a restart.
    pub file: PathBuf,
    /// Records the arguments of each `kubectl exec`, and not only its program. Arguments can contain
    /// passwords, which everyone who may read the issuer's output then sees. Defaults to false.
    #[serde(default)]
    pub command_arguments: bool,
    /// The names that your claim mapping can produce. The issuer reports any use of a certificate
    /// with another name as a security finding. By default, all names are expected, except those
    /// with a reserved prefix such as `system:`.
    #[serde(default)]
    pub expected: Expected,
    /// Users whose certificates are not issued by Gatepass and should not be reported as security
    /// findings. Control plane components are always allowed.
    #[serde(default)]
    pub allowed: Vec<Allowed>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Expected {
    /// Regular expressions for the expected usernames. Each is matched against the whole name.
    pub usernames: Option<Vec<String>>,
    /// Regular expressions for the expected groups. Each is matched against the whole name.
    pub groups: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Allowed {
    /// A regular expression that must match the whole username.
    pub username: String,
    /// Regular expressions for the allowed groups. Every group in the certificate must match one of
    /// them.
    #[serde(default)]
    pub groups: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// The maximum number of open connections, from 1 to 100000. Further connections wait in the
    /// kernel's queue. Up to four times as many may be in their TLS handshake, depending on
    /// the limit on open files. The webhook port counts its connections separately, and allows at
    /// least 256. Defaults to 1024. Changes require a restart.
    pub max_connections: usize,
    /// How long shutdown waits for in-flight requests, from 1s to 2m. Defaults to 30s. Changes
    /// require a restart.
    pub shutdown_timeout: BoundedDuration<1, { 2 * MINUTE }>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 1024,
            shutdown_timeout: BoundedDuration(Duration::from_secs(30)),
        }
    }
}

impl Configuration {
    /// Returns the `gateway` section that is in effect after an issuer that started with this
    /// configuration reloads `new`. Only `bearerTokens` can change without a restart.
    pub(crate) fn gateway_after_reload(&self, new: &Self) -> Option<Gateway> {
        self.gateway.map(|startup| Gateway {
            bearer_tokens: new.gateway.unwrap_or_default().bearer_tokens,
            ..startup
        })
    }

    /// Returns the changed keys whose new values take effect only after a restart, because they
    /// configure sockets, files and clients that are set up once.
    pub fn keys_needing_restart(&self, new: &Self) -> Vec<&'static str> {
        self.compare_restart_keys(new)
            .into_iter()
            .filter_map(|(key, differs)| differs.then_some(key))
            .collect()
    }

    /// Returns each key that a reload cannot change, and whether `new` changes it. The chart has
    /// the same list in `restart-keys.yaml`.
    pub(super) fn compare_restart_keys(&self, new: &Self) -> Vec<(&'static str, bool)> {
        let webhook_address =
            |config: &Self| config.webhooks.as_ref().map(|webhooks| webhooks.address);
        vec![
            ("cluster.id", self.cluster.id != new.cluster.id),
            ("listen.address", self.listen.address != new.listen.address),
            (
                "listen.healthAddress",
                self.listen.health_address != new.listen.health_address,
            ),
            (
                "webhooks.address",
                webhook_address(self) != webhook_address(new),
            ),
            ("gateway", self.gateway_after_reload(new) != new.gateway),
            ("revocation", self.revocation != new.revocation),
            ("audit.file", self.audit.file != new.audit.file),
            ("signer", !self.signer.can_reload_to(&new.signer)),
            (
                "podCertificates",
                self.pod_certificates != new.pod_certificates,
            ),
            ("limits", self.limits != new.limits),
        ]
    }
}
