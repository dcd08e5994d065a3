//! The `authentication` section: identity providers, their OIDC clients and claim mappings.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{DAY, MINUTE};
use crate::config::values::{self, BoundedDuration, CLAIMS, CelExpression, USER};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Authentication {
    /// The identity providers, in the format of `jwt` in the API server's
    /// AuthenticationConfiguration. `discoveryURL`, `egressSelectorType` and CEL functions for
    /// times and URLs are not supported. If the list is empty, no user can log in. With several
    /// providers, each needs its own username and group prefixes, and one provider cannot issue
    /// names that begin with another's prefix.
    #[serde(default)]
    pub jwt: Vec<IdentityProvider>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityProvider {
    /// The provider's OIDC issuer URL, audiences and CA.
    pub issuer: TokenIssuer,
    /// How ID token claims map to the username, groups, UID and extra attributes. Names that begin
    /// with `system:`, `kubeadm:`, `gatepass:` or `break-glass:` are never issued: a login that
    /// maps to such a name is rejected. Groups and extra values together are limited to 48 KiB.
    pub claim_mappings: ClaimMappings,
    /// Allows this provider to use the same group prefix as another, so that groups with the same
    /// name get the same permissions. Must be set on each of these providers. Defaults to false.
    #[serde(default)]
    pub shared_groups: bool,
    /// Rules for the ID token's claims. A login must satisfy all of them. At least one rule is
    /// required if a client has the `workload` flow.
    #[serde(default)]
    pub claim_validation_rules: Vec<ClaimRule>,
    /// Rules for the mapped user. A login must satisfy all of them.
    #[serde(default)]
    pub user_validation_rules: Vec<UserRule>,
    /// Test cases for the mapping: sample claims with the expected username and groups. The
    /// configuration is rejected if an example fails.
    #[serde(default)]
    pub examples: Vec<Example>,
    /// The OAuth clients that the plugin logs in with. Defaults to one client for each audience.
    pub clients: Option<Vec<Client>>,
    /// The maximum age of an ID token, from 1m to 24h. Defaults to 10m. After a user is removed
    /// from a group at the provider, an earlier token with that group is accepted for up to this
    /// long.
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
    /// A CEL expression over `claims` that must be true, such as `claims.hd == 'example.com'`.
    /// Mutually exclusive with `claim`.
    pub expression: Option<CelExpression<CLAIMS>>,
    /// The error shown to the user if the expression is not true.
    #[serde(default)]
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct UserRule {
    /// A CEL expression over `user` that must be true, such as
    /// `!user.username.startsWith('admin')`. `user` has the fields `username`, `groups`, `uid` and
    /// `extra`.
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
    /// The OIDC issuer URL. It must use HTTPS and exactly match the `iss` claim of the provider's
    /// tokens.
    #[serde(deserialize_with = "values::issuer_url")]
    pub url: String,
    /// The client IDs that are registered for Gatepass. No API server or other application may
    /// accept them as an audience.
    #[serde(deserialize_with = "values::unique_strings")]
    pub audiences: Vec<String>,
    /// How audiences are matched. The only value, and the default, is `MatchAny`: the token must
    /// name one of `audiences`.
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
    /// The source of the username, which must yield a string. If `claim` is `email`, then
    /// `email_verified` must be true if present. For Entra ID, `email_verified` must be present.
    pub username: Names,
    /// The source of the groups, which must yield a string or a list of strings, as the expression
    /// `claims.realm_access.roles` does. By default, users have no groups. A group is dropped with
    /// a warning if its name is empty, is too long, has leading or trailing whitespace, or contains
    /// an invisible character.
    pub groups: Option<Names>,
    /// The source of the UID. Defaults to a hash of the OIDC issuer URL and the `sub` claim.
    pub uid: Option<Uid>,
    /// Extra user attributes that the gateway passes to the API server. Requires `gateway`, and the
    /// issuer's ClusterRole must list `userextras/KEY` next to its other `userextras` resources,
    /// for each key. A value is dropped if it contains a control character or has a leading or
    /// trailing space.
    #[serde(default)]
    pub extra: Vec<Extra>,
}

/// Either `claim` and `prefix`, or `expression`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Names {
    /// The name of a top-level claim in the ID token.
    #[serde(default, deserialize_with = "values::claim")]
    pub claim: Option<String>,
    /// A prefix for the claim's value. Required with `claim`; set it to "" for no prefix.
    #[serde(default, deserialize_with = "values::prefix")]
    pub prefix: Option<String>,
    /// A CEL expression over `claims`. Mutually exclusive with `claim` and `prefix`.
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
    /// A lowercase, domain-prefixed key, such as `example.com/tenant`. The domains k8s.io,
    /// kubernetes.io and gatepass.dev are reserved.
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
    /// The client secret, for providers such as Google that require one from native applications.
    /// The issuer publishes it without authentication, so only use the secret of a desktop
    /// application client.
    pub public_client_secret: Option<String>,
    /// The scopes that the plugin requests. Must include `openid`. Defaults to `openid` plus those
    /// of the following that the provider supports: `offline_access`, `groups`, and the standard
    /// scopes for the mapped claims. With Keycloak, `offline_access` is left out.
    #[serde(default, deserialize_with = "values::scopes")]
    pub scopes: Option<Vec<String>>,
    /// Additional authorization request parameters. For example, some providers issue refresh
    /// tokens only with `prompt: consent`. If you change a parameter that selects a tenant, such as
    /// `organization`, every user must repeat `setup`.
    #[serde(default, deserialize_with = "values::parameters")]
    pub parameters: BTreeMap<String, String>,
    /// The port in the redirect URI `http://127.0.0.1:PORT/callback`, for providers that require an
    /// exact match. Defaults to any free port.
    #[serde(default, deserialize_with = "values::port")]
    pub redirect_port: Option<u16>,
    /// The allowed login flows. Defaults to `[browser]`. `workload` cannot be combined with other
    /// flows.
    #[serde(default = "default_flows")]
    pub flows: Vec<Flow>,
    /// Whether ID tokens must be bound to the plugin's session key. Defaults to `required`. `off`
    /// is allowed only with `flows: [workload]`.
    #[serde(default, deserialize_with = "values::or_off")]
    pub binding: Binding,
}

impl Client {
    pub(in crate::config) fn new(client_id: &str) -> Self {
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
    /// The user enters a code on any device (device authorization flow). The provider must copy the
    /// request's `nonce` into the ID token, as Keycloak does.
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
    /// The ID token is accepted with any key. Use this for platforms where a workload can choose
    /// neither the token's nonce nor its audience. Anyone who has the token can use it until it
    /// expires.
    Off,
}
