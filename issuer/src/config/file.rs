//! The types of the configuration file. Their doc comments are the user-facing reference: a test generates `issuer/config.schema.json` from
//! them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};
use serde_saphyr::UserMessageFormatter;

use super::InvalidSetting;
use super::sections::break_glass::BreakGlassKit;
use super::sections::notifications::Notifications;
use super::sections::proxies::{ProxyProtocol, TerminatingProxy};
use super::sections::recording::RecordingSection;
use super::sections::signer::{FileSigner, SignerConfig};
use super::sections::sudo::SudoRole;
use super::sections::web::WebSection;
use super::values::{self, BoundedDuration, CLAIMS, CelExpression, File, FileKind, USER};
use super::{ConfigError, at_key, deserialize};
use crate::server::TlsVersion;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// The path of the API server's CA certificate inside a pod.
const IN_CLUSTER_CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

/// Configuration of gatepass-issuer. Paths are relative to this file. Durations are written like 90s, 10m or 1h30m. Changes take effect
/// within seconds, except for keys that are marked as requiring a restart. If a changed file is invalid, the previous configuration stays
/// active, and the log and /readyz report it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Configuration {
    /// The path that this configuration was read from.
    #[serde(skip)]
    pub file: PathBuf,
    /// The version of the configuration format.
    pub api_version: ApiVersion,
    /// The type of this file.
    pub kind: Kind,
    /// The cluster that this issuer serves.
    pub cluster: Cluster,
    /// The listeners for users' clients and for health checks.
    pub listen: Listen,
    /// The listener for the API servers' authorization and audit webhooks. They are used in direct mode, in which kubectl connects straight
    /// to the API server, and are not needed with `gateway`.
    pub webhooks: Option<Webhooks>,
    /// Enables the gateway, which proxies Kubernetes API requests from `cluster.url` to the API server and impersonates the user. The API
    /// server needs no changes, and a revocation also closes open watches and shells. Set it to `{}` for the defaults. Changes require a
    /// restart, except for `bearerTokens`.
    pub gateway: Option<Gateway>,
    /// The identity providers that users log in with.
    pub authentication: Authentication,
    /// Roles that users can request with `kubectl gatepass sudo`. Requires `gateway`. Removing a role revokes its active grants
    /// immediately.
    #[serde(default)]
    pub sudo: Vec<SudoRole>,
    /// The break-glass kits whose emergency certificates the gateway accepts. A kit is the public file that identifies a break-glass CA.
    /// List both the old and the new kit during a rotation. Requires `gateway`.
    #[serde(default)]
    pub break_glass: Vec<BreakGlassKit>,
    /// Enables browser access. Set it to `{}` for the defaults. Requires `gateway`, and a certificate that browsers trust: either
    /// `listen.tls.certificate`, or the certificate of the proxy in `listen.terminatingProxy`.
    pub web: Option<WebSection>,
    /// Records `exec` and `attach` sessions, encrypted with the auditors' public keys. Off by default. Requires `gateway`. Changes apply to
    /// shells that are opened afterwards.
    pub recording: Option<RecordingSection>,
    /// Calls a webhook when a sudo role is requested, granted or denied, and when break-glass is used.
    pub notifications: Option<Notifications>,
    /// The CA that signs users' client certificates. Changes to `agent`, `vault` or `aws` require a restart.
    #[cfg_attr(test, schemars(with = "super::sections::signer::Signer"))]
    pub signer: SignerConfig,
    /// A separate CA that signs PodCertificateRequests for the signer name gatepass.dev/service. `serve` creates both files if neither
    /// exists. Changes require a restart.
    pub pod_certificates: Option<FileSigner>,
    /// The HMAC keys that authenticate session markers, gateway tokens and `sudo` requests. A session marker is a group that ties a
    /// certificate to its login session.
    pub marker: Marker,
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cluster {
    /// The cluster's unique ID: 1 to 128 of the characters A-Z, a-z, 0-9, `.`, `_` and `-`. Never change it: clients store it, and every
    /// login session and certificate is bound to it.
    #[serde(deserialize_with = "values::cluster_id")]
    pub id: String,
    /// The cluster's display name, up to 128 bytes.
    #[serde(deserialize_with = "values::cluster_name")]
    pub name: String,
    /// The issuer's public HTTPS URL, without a path. Users pass it to `kubectl gatepass setup`. Never change it: clients store it.
    #[serde(deserialize_with = "values::origin")]
    pub url: String,
    /// The API server that `kubectl gatepass setup` writes into users' kubeconfigs. Defaults to the gateway, if it is enabled.
    pub api_server: Option<ApiServer>,
    /// The HTTPS URL where users download `kubectl-gatepass`. The issuer's home page links to it, and kubectl shows it if the plugin is not
    /// installed.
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
    /// Path to the PEM CA certificate that verifies the API server. Defaults to the cluster's CA if the issuer runs in a pod without
    /// `revocation.kubeconfig`, and otherwise to the system's CAs.
    pub certificate_authority: Option<File>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Listen {
    /// The IP address and port for users' clients. Changes require a restart.
    #[serde(deserialize_with = "values::address")]
    pub address: SocketAddr,
    /// The IP address and port for /livez, /readyz and /metrics, served over plain HTTP. Changes require a restart.
    #[serde(deserialize_with = "values::address")]
    pub health_address: SocketAddr,
    /// The HOST:PORT addresses of all replicas, from which `kubectl gatepass who` collects active users. A hostname may resolve to several
    /// replicas.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// TLS settings for users' clients or, with `terminatingProxy`, for the proxy's connections to the issuer.
    pub tls: ListenTls,
    /// Accepts the PROXY protocol, version 1 or 2, from load balancers that pass TLS through. Audit records then show the client's address
    /// instead of the load balancer's.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// Set this if a proxy terminates TLS for `cluster.url`. The proxy sees every token and cookie. If `gateway` is enabled, you must also
    /// set `gateway.bearerTokens: always`, because client certificates do not reach the issuer.
    pub terminating_proxy: Option<TerminatingProxy>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ListenTls {
    /// Path to the PEM serving certificate and its intermediates. If omitted, the issuer generates a certificate for the host of
    /// `cluster.url` and signs it with `authority`.
    pub certificate: Option<File>,
    /// Path to the PEM private key of `certificate`, or of `authority` if `certificate` is omitted.
    pub key: File,
    /// Path to the PEM certificate of the private CA that signs the serving certificate. `kubectl gatepass setup` downloads it, unless
    /// `listen.terminatingProxy` is set, and replicas verify each other with it. Omit it if the CA is publicly trusted.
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
    /// The serving certificate for the webhooks. Do not use it for anything else: anyone with its key can authorize any request.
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
    /// Path to the PEM CA certificate that verifies the API servers' client certificates. It must not be the CA that signs user
    /// certificates.
    pub ca: File,
    /// The allowed common names of the API servers' client certificates.
    #[serde(deserialize_with = "values::unique_strings")]
    pub names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Gateway {
    /// The maximum number of client connections that use the gateway, from 1 to 100000. Defaults to 10000. Changes require a restart.
    pub max_connections: usize,
    /// Limits for long-running requests, such as watches, followed logs and shells. Changes require a restart.
    pub streams: Streams,
    /// Which clients get bearer tokens, which are not bound to a key. Defaults to `off`. Changes need no restart. A stricter mode also
    /// rejects tokens that were already issued, and closes their watches and shells. Each bearer token needs one additional signature from
    /// the CA. Enable bearer tokens only after upgrading all replicas, because older versions reject both this setting and the tokens.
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
    /// Only client libraries other than client-go get bearer tokens, so that long-running programs can renew their credential.
    WhenNeeded,
    /// All clients get bearer tokens, including client-go, `lend` and `sudo`. Tokens from `lend` and `sudo` stay limited to their scope.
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Streams {
    /// The maximum duration of a long-running request, from 1m to 720h. By default, a request can stay open until the user's login session
    /// expires.
    pub max_age: Option<BoundedDuration<MINUTE, { 30 * DAY }>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Authentication {
    /// The identity providers, in the format of `jwt` in the API server's AuthenticationConfiguration. `discoveryURL`, `egressSelectorType`
    /// and CEL functions for times, URLs and sets are not supported. If the list is empty, no user can log in. With several providers, each
    /// needs its own username and group prefixes, and one provider cannot issue names that begin with another's prefix.
    #[serde(default)]
    pub jwt: Vec<IdentityProvider>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityProvider {
    /// The provider's OIDC issuer URL, audiences and CA.
    pub issuer: TokenIssuer,
    /// How ID token claims map to the username, groups, UID and extra attributes. Names that begin with `system:`, `kubeadm:`, `gatepass:`
    /// or `break-glass:` are never issued: a login that maps to such a name is rejected. Groups and extra values together are limited to 48
    /// KiB.
    pub claim_mappings: ClaimMappings,
    /// Allows this provider to use the same group prefix as another, so that groups with the same name get the same permissions. Must be
    /// set on each of these providers. Defaults to false.
    #[serde(default)]
    pub shared_groups: bool,
    /// Rules for the ID token's claims. A login must satisfy all of them. At least one rule is required if a client has the `workload`
    /// flow.
    #[serde(default)]
    pub claim_validation_rules: Vec<ClaimRule>,
    /// Rules for the mapped user. A login must satisfy all of them.
    #[serde(default)]
    pub user_validation_rules: Vec<UserRule>,
    /// Test cases for the mapping: sample claims with the expected username and groups. The configuration is rejected if an example fails.
    #[serde(default)]
    pub examples: Vec<Example>,
    /// The OAuth clients that the plugin logs in with. Defaults to one client for each audience.
    pub clients: Option<Vec<Client>>,
    /// The maximum age of an ID token, from 1m to 24h. Defaults to 10m. After a user is removed from a group at the provider, an earlier
    /// token with that group is accepted for up to this long.
    #[serde(default = "default_max_token_age")]
    pub max_token_age: BoundedDuration<MINUTE, DAY>,
}

fn default_max_token_age() -> BoundedDuration<MINUTE, DAY> {
    BoundedDuration(Duration::from_mins(10))
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClaimRule {
    /// The name of a top-level claim in the ID token.
    #[serde(default, deserialize_with = "values::claim")]
    pub claim: Option<String>,
    /// The string that the claim must equal. Defaults to the empty string.
    #[serde(default)]
    pub required_value: String,
    /// A CEL expression over `claims` that must be true, such as `claims.hd == 'example.com'`. Mutually exclusive with `claim`.
    pub expression: Option<CelExpression<CLAIMS>>,
    /// The error shown to the user if the expression is not true.
    #[serde(default)]
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UserRule {
    /// A CEL expression over `user` that must be true, such as `!user.username.startsWith('admin')`. `user` has the fields `username`,
    /// `groups`, `uid` and `extra`.
    pub expression: CelExpression<USER>,
    /// The error shown to the user if the expression is not true.
    #[serde(default)]
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Example {
    /// The claims of an ID token.
    pub claims: Map<String, Value>,
    /// The expected username. If omitted, the login is expected to be rejected.
    pub username: Option<String>,
    /// The expected groups, in any order.
    #[serde(default)]
    pub groups: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenIssuer {
    /// The OIDC issuer URL. It must use HTTPS and exactly match the `iss` claim of the provider's tokens.
    #[serde(deserialize_with = "values::issuer_url")]
    pub url: String,
    /// The client IDs that are registered for Gatepass. No API server or other application may accept them as an audience.
    #[serde(deserialize_with = "values::unique_strings")]
    pub audiences: Vec<String>,
    /// How audiences are matched. The only value, and the default, is `MatchAny`: the token must name one of `audiences`.
    #[serde(default)]
    pub audience_match_policy: AudienceMatchPolicy,
    /// Inline PEM CA certificates that verify the provider. Defaults to the system's CAs.
    #[serde(default, deserialize_with = "values::certificates")]
    pub certificate_authority: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum AudienceMatchPolicy {
    #[default]
    MatchAny,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ClaimMappings {
    /// The source of the username.
    pub username: Names,
    /// The source of the groups, which must yield a string or a list of strings. By default, users have no groups. A group is dropped with
    /// a warning if its name is empty, is too long, has leading or trailing whitespace, or contains an invisible character.
    pub groups: Option<Names>,
    /// The source of the UID. Defaults to a hash of the OIDC issuer URL and the `sub` claim.
    pub uid: Option<Uid>,
    /// Extra user attributes that the gateway passes to the API server. Requires `gateway`, and the issuer's ClusterRole must list
    /// `userextras/KEY` next to its other `userextras` resources, for each key. A value is dropped if it contains a control character or
    /// has a leading or trailing space.
    #[serde(default)]
    pub extra: Vec<Extra>,
}

/// Either `claim` and `prefix`, or `expression`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Names {
    /// The name of a top-level claim in the ID token. If the username claim is `email`, then `email_verified` must be true if present. For
    /// Entra ID, `email_verified` must be present.
    #[serde(default, deserialize_with = "values::claim")]
    pub claim: Option<String>,
    /// A prefix for the claim's value. Required with `claim`; set it to "" for no prefix.
    #[serde(default, deserialize_with = "values::prefix")]
    pub prefix: Option<String>,
    /// A CEL expression over `claims` that returns the name or names, such as `claims.realm_access.roles`. Mutually exclusive with `claim`
    /// and `prefix`.
    pub expression: Option<CelExpression<CLAIMS>>,
}

/// Either `claim` or `expression`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Uid {
    /// The name of a top-level claim in the ID token.
    #[serde(default, deserialize_with = "values::claim")]
    pub claim: Option<String>,
    /// A CEL expression over `claims` that returns the UID. Mutually exclusive with `claim`.
    pub expression: Option<CelExpression<CLAIMS>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Extra {
    /// A lowercase, domain-prefixed key, such as `example.com/tenant`. The domains k8s.io, kubernetes.io and gatepass.dev are reserved.
    #[serde(deserialize_with = "values::extra_key")]
    pub key: String,
    /// A CEL expression over `claims` that returns a string or a list of strings.
    pub value_expression: CelExpression<CLAIMS>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Client {
    /// The OAuth client ID. It must be listed in `issuer.audiences`.
    pub client_id: String,
    /// The client secret, for providers such as Google that require one from native applications. The issuer publishes it without
    /// authentication, so only use the secret of a desktop application client.
    pub public_client_secret: Option<String>,
    /// The scopes that the plugin requests. Must include `openid`. Defaults to `openid` plus those of the following that the provider
    /// supports: `offline_access`, `groups`, and the standard scopes for the mapped claims.
    #[serde(default, deserialize_with = "values::scopes")]
    pub scopes: Option<Vec<String>>,
    /// Additional authorization request parameters. For example, some providers issue refresh tokens only with `prompt: consent`.
    #[serde(default, deserialize_with = "values::parameters")]
    pub parameters: BTreeMap<String, String>,
    /// The port in the redirect URI `http://127.0.0.1:PORT/callback`, for providers that require an exact match. Defaults to any free port.
    #[serde(default, deserialize_with = "values::port")]
    pub redirect_port: Option<u16>,
    /// The allowed login flows. Defaults to `[browser]`. `workload` cannot be combined with other flows.
    #[serde(default = "default_flows")]
    pub flows: Vec<Flow>,
    /// Whether ID tokens must be bound to the plugin's session key. Defaults to `required`. `off` is allowed only with `flows: [workload]`.
    #[serde(default, deserialize_with = "values::or_off")]
    pub binding: Binding,
}

impl Client {
    pub(super) fn new(client_id: &str) -> Self {
        Self {
            client_id: client_id.to_owned(),
            public_client_secret: None,
            scopes: None,
            parameters: BTreeMap::new(),
            redirect_port: None,
            flows: default_flows(),
            binding: Binding::Required,
        }
    }
}

fn default_flows() -> Vec<Flow> {
    vec![Flow::Browser]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Flow {
    /// The user logs in with a browser (authorization code flow).
    Browser,
    /// The user enters a code on any device (device authorization flow). The provider must copy the request's `nonce` into the ID token, as
    /// Keycloak does.
    Device,
    /// A CI job or another workload presents an ID token from its platform.
    Workload,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Binding {
    /// The ID token is accepted only with the key that it is bound to.
    #[default]
    Required,
    /// The ID token is accepted with any key. Use this for platforms where a workload can choose neither the token's nonce nor its
    /// audience. Anyone who has the token can use it until it expires.
    Off,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Marker {
    /// Paths to key files, each with one line of base64 that encodes at least 32 bytes (`openssl rand -base64 32`). The first key creates
    /// session markers, and all keys verify them. To rotate, append the new key on every replica, then move it to the front.
    pub keys: Vec<File>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Certificate {
    /// The maximum lifetime of a client certificate, from 1m to 1h. Defaults to 10m.
    pub ttl: BoundedDuration<MINUTE, HOUR>,
    /// Whether a certificate expires no later than the ID token it was issued for. Its lifetime is still at least one minute. Defaults to
    /// true.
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
    /// The failure policy for when revocations cannot be read. Defaults to `best-effort`. Changes require a restart.
    pub mode: Mode,
    /// Path to the kubeconfig that the issuer uses to reach the API server. Defaults to the pod's service account. For an issuer outside
    /// the cluster, `gatepass-issuer init --kubeconfig` creates one. Changes require a restart.
    pub kubeconfig: Option<File>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Keep using the last known revocations. The gateway does so for at most 30 seconds, and then rejects all requests.
    #[default]
    BestEffort,
    /// Stop issuing certificates, and fail gateway and authorization webhook requests, when the revocations are more than 10 seconds out of
    /// date.
    Strict,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Audit {
    /// The file to append audit records to, or "-" for standard output. If a record cannot be written, no certificate is issued, so a full
    /// disk stops all logins. Changes require a restart.
    pub file: PathBuf,
    /// The names that your claim mapping can produce. The issuer reports any use of a certificate with another name as a security finding.
    /// By default, all names are expected, except those with a reserved prefix such as `system:`.
    #[serde(default)]
    pub expected: Expected,
    /// Users whose certificates are not issued by Gatepass and should not be reported as security findings. Control plane components are
    /// always allowed.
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
    /// Regular expressions for the allowed groups. Every group in the certificate must match one of them.
    #[serde(default)]
    pub groups: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Limits {
    /// The maximum number of open connections, from 1 to 100000. Further connections wait in the kernel's queue. Defaults to 1024. Changes
    /// require a restart.
    pub max_connections: usize,
    /// How long shutdown waits for in-flight requests, from 1s to 2m. Defaults to 30s. Changes require a restart.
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
    /// Reads a configuration and all files that it names.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let read = || {
            let mut config_file = File::from(file.to_owned());
            // The surrounding error already names the file.
            config_file
                .read(Path::new(""), FileKind::Text)
                .map_err(|mut error| {
                    error.name = "the file".into();
                    InvalidSetting::without_key(error)
                })?;
            Self::parse(&config_file.text, file)
        };
        read().map_err(|problem| ConfigError::new(file, redact_pem(problem)))
    }

    /// Like [`Configuration::read`], with `text` as the content of `file`.
    pub(super) fn parse(text: &str, file: &Path) -> Result<Self, InvalidSetting> {
        let mut configuration = Self::parse_without_files(text)?;
        file.clone_into(&mut configuration.file);
        let is_in_pod =
            configuration.revocation.kubeconfig.is_none() && Path::new(IN_CLUSTER_CA_FILE).exists();
        if let Some(server) = configuration.cluster.api_server.as_mut().filter(|_| is_in_pod) {
            let cluster_ca = || PathBuf::from(IN_CLUSTER_CA_FILE).into();
            server.certificate_authority.get_or_insert_with(cluster_ca);
        }
        configuration.read_files()?;
        Ok(configuration)
    }

    /// Parses the configuration without reading the files that it refers to.
    pub(super) fn parse_without_files(text: &str) -> Result<Self, InvalidSetting> {
        let text = gatepass_escape::yaml::quote_go_strings(text);
        // Omit the source snippet from the parser's error, because the quoted lines could contain a private key.
        let value = serde_saphyr::from_str(&text).map_err(|error| {
            let error = error.without_snippet();
            InvalidSetting::without_key(format!(
                "invalid YAML: {}",
                error.render_with_formatter(&UserMessageFormatter)
            ))
        })?;
        deserialize::from_value(value)
    }

    /// Reads `file` but not the files that it refers to, so that the caller can create the missing ones. Returns `None` on any error.
    pub(crate) fn read_without_files(file: &Path) -> Option<Self> {
        let configuration = Self::parse_without_files(&std::fs::read_to_string(file).ok()?).ok()?;
        Some(Self {
            file: file.to_owned(),
            ..configuration
        })
    }

    /// The directory that paths in the configuration are relative to.
    pub fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// Reads all files that the configuration names. An error names the configuration key of the file that failed.
    fn read_files(&mut self) -> Result<(), InvalidSetting> {
        use FileKind::{Certificates, Secret};
        let directory = self.directory().to_owned();
        let read = |key: &str, file: &mut File, kind| file.read(&directory, kind).map_err(at_key(key));
        read("listen.tls.key", &mut self.listen.tls.key, Secret)?;
        for (key, file, kind) in self.signer.files() {
            read(key, file, kind)?;
        }
        if let Some(pods) = &mut self.pod_certificates {
            read("podCertificates.certificate", &mut pods.certificate, Certificates)?;
            read("podCertificates.key", &mut pods.key, Secret)?;
        }
        if let Some(file) = &mut self.listen.tls.certificate {
            read("listen.tls.certificate", file, Certificates)?;
        }
        if let Some(file) = &mut self.listen.tls.authority {
            read("listen.tls.authority", file, Certificates)?;
        }
        let proxy = self.listen.terminating_proxy.as_mut();
        if let Some(file) = proxy.and_then(|proxy| proxy.public_authority.as_mut()) {
            read("listen.terminatingProxy.publicAuthority", file, Certificates)?;
        }
        let api_server = self.cluster.api_server.as_mut();
        if let Some(file) = api_server.and_then(|server| server.certificate_authority.as_mut()) {
            read("cluster.apiServer.certificateAuthority", file, Certificates)?;
        }
        for entry in &mut self.break_glass {
            read("breakGlass", &mut entry.kit, FileKind::Text)?;
        }
        for file in &mut self.marker.keys {
            read("marker.keys", file, Secret)?;
        }
        if let Some(file) = &mut self.revocation.kubeconfig {
            read("revocation.kubeconfig", file, Secret)?;
        }
        if let Some(file) = self.web.as_mut().and_then(|web| web.client_secret_file.as_mut()) {
            read("web.clientSecretFile", file, Secret)?;
        }
        if let Some(Webhooks { clients, tls, .. }) = &mut self.webhooks {
            read("webhooks.clients.ca", &mut clients.ca, Certificates)?;
            read("webhooks.tls.certificate", &mut tls.certificate, Certificates)?;
            read("webhooks.tls.key", &mut tls.key, Secret)?;
        }
        Ok(())
    }

    /// Returns the `gateway` section that is in effect after an issuer that started with this configuration reloads `new`. Only
    /// `bearerTokens` can change without a restart.
    pub(crate) fn gateway_after_reload(&self, new: &Self) -> Option<Gateway> {
        self.gateway.map(|startup| Gateway {
            bearer_tokens: new.gateway.unwrap_or_default().bearer_tokens,
            ..startup
        })
    }

    /// Returns the changed keys whose new values take effect only after a restart, because they configure sockets, files and clients that
    /// are set up once.
    pub fn keys_needing_restart(&self, new: &Self) -> Vec<&'static str> {
        let webhook_address = |config: &Self| config.webhooks.as_ref().map(|webhooks| webhooks.address);
        [
            ("listen.address", self.listen.address != new.listen.address),
            (
                "listen.healthAddress",
                self.listen.health_address != new.listen.health_address,
            ),
            ("webhooks.address", webhook_address(self) != webhook_address(new)),
            ("gateway", self.gateway_after_reload(new) != new.gateway),
            ("revocation", self.revocation != new.revocation),
            ("audit.file", self.audit.file != new.audit.file),
            ("signer", !self.signer.can_reload_to(&new.signer)),
            ("podCertificates", self.pod_certificates != new.pod_certificates),
            ("limits", self.limits != new.limits),
        ]
        .into_iter()
        .filter_map(|(key, differs)| differs.then_some(key))
        .collect()
    }
}

/// Removes PEM data from an error message, in case the operator pasted a private key. Keeps serde's trailing ", expected …".
pub(super) fn redact_pem(problem: InvalidSetting) -> InvalidSetting {
    const BEGIN: &str = "-----BEGIN";
    // Search the whole message, because the pasted PEM may also be part of the key path.
    match problem.to_string().split_once(BEGIN) {
        Some((before, pem)) => {
            let expected = pem.rfind(", expected ").map_or("", |start| &pem[start..]);
            InvalidSetting::without_key(format!("{before}{BEGIN}…{expected}"))
        }
        None => problem,
    }
}
