//! The configuration of a cluster.

mod mac;
mod policy_digest;

use std::collections::BTreeSet;
use std::time::Duration;

use gatepass_api::ApiServer;
use gatepass_api::gateway::BearerTokens;
use gatepass_api::revocation::Target;
use gatepass_break_glass::kit::Kit;
pub use policy_digest::{Digest, PolicyDigest};
use serde_json::{Map, Value};

use crate::policy::mapping::{self, MappedIdentity, Mapping, RuleResult, standard_scope};
use crate::policy::sudo::{Roles, SudoPolicy};
use crate::timestamp::Timestamp;
use crate::token::idp::{Client, IdentityProvider};
use crate::token::ids::subject_id;
use crate::token::marker::MarkerKeys;

/// A cluster's configuration. Together with the identity providers' keys and the revocations, it
/// determines the outcome of every request.
#[derive(Debug)]
pub struct Cluster {
    /// The stable ID, which is part of every proof, session ID and session marker.
    pub id: String,
    pub name: String,
    /// The issuer's URL, without a trailing slash.
    pub url: String,
    /// The private CA with which clients verify `url`, PEM. If a proxy terminates TLS, this is the
    /// CA of the proxy's certificate.
    pub issuer_ca: Option<String>,
    /// The server that kubectl connects to.
    pub api_server: Option<ApiServer>,
    /// Whether users reach the API server through the issuer.
    pub has_gateway: bool,
    /// Who may use a bearer token at the gateway.
    pub bearer_tokens: BearerTokens,
    /// Whether a request stays open only while its session keeps renewing.
    pub requires_renewal: bool,
    /// The break-glass kits whose certificates the gateway accepts. Each kit describes one
    /// emergency CA.
    pub break_glass: Vec<Kit>,
    pub replicas: Replicas,
    pub download_url: Option<String>,
    /// One authenticator for each identity provider.
    pub authenticators: Vec<JwtAuthenticator>,
    /// The browser login settings; `None` if browser login is disabled.
    pub browser_auth: Option<BrowserAuth>,
    /// The sudo roles that users may request.
    pub roles: Roles,
    pub lifetimes: Lifetimes,
    /// The HMAC keys that authenticate session markers, gateway tokens and `sudo` requests.
    pub hmac_keys: MarkerKeys,
    /// Former HMAC keys. They are used only to list the `sudo` requests that they authenticated.
    pub retired_keys: Option<MarkerKeys>,
    /// The keys that are trusted to sign gateway tokens.
    pub trust: TrustedKeys,
}

/// How the issuer's replicas reach and verify each other.
#[derive(Debug, Default)]
pub struct Replicas {
    /// The replicas' `HOST:PORT` addresses.
    pub addresses: Vec<String>,
    /// Further addresses, at which replicas may be draining. None of them has to respond.
    pub draining_addresses: Vec<String>,
    /// The private CA of the replicas' serving certificates, PEM.
    pub ca: Option<String>,
    /// A name that the replicas' serving certificates are valid for.
    pub server_name: String,
}

/// The keys that are trusted to sign gateway tokens. Each is trusted until a time, or
/// [`TrustedKeys::ALWAYS`].
#[derive(Debug, PartialEq, Eq)]
pub struct TrustedKeys {
    /// The public keys of the trusted CAs, as SubjectPublicKeyInfo in DER.
    pub ca_keys: Vec<(Vec<u8>, Timestamp)>,
    /// The time until which the gateway accepts tokens that have only a MAC and no CA signature.
    /// Unless this is `ALWAYS`, every new gateway token is a CA-signed certificate.
    pub mac_tokens_until: Timestamp,
}

impl TrustedKeys {
    /// The trust does not expire.
    pub const ALWAYS: Timestamp = Timestamp::MAX;
}

impl Cluster {
    /// The identity providers. No two have the same OIDC issuer URL.
    pub fn idps(&self) -> impl Iterator<Item = &IdentityProvider> {
        self.authenticators
            .iter()
            .map(|authenticator| &authenticator.idp)
    }

    /// The OIDC issuer URLs of the trusted identity providers.
    pub fn providers(&self) -> impl Iterator<Item = &str> + Clone {
        self.authenticators
            .iter()
            .map(|authenticator| authenticator.idp.issuer.as_str())
    }

    /// The client with this ID, if the plugin, a workload or a browser may log in with it.
    pub(crate) fn client(&self, provider: &str, client_id: &str) -> Option<&Client> {
        let for_browsers = self.browser_auth.iter().map(|auth| &auth.authenticator.idp);
        self.idps()
            .chain(for_browsers)
            .filter(|idp| idp.issuer == provider)
            .find_map(|idp| idp.client(client_id))
    }

    /// The digest of a provider's rules and mappings. It has the default value if the provider is
    /// not trusted.
    pub fn policy(&self, provider: &str) -> PolicyDigest {
        let authenticator = self.authenticator(provider);
        authenticator.map(|it| it.policy).unwrap_or_default()
    }

    pub(crate) fn authenticator(&self, provider: &str) -> Option<&JwtAuthenticator> {
        let mut authenticators = self.authenticators.iter();
        authenticators.find(|it| it.idp.issuer == provider)
    }

    /// The configured prefixes of usernames and groups.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.authenticators
            .iter()
            .map(|authenticator| &authenticator.mapping)
            .flat_map(|mapping| mapping.groups.iter().chain([&mapping.username]))
            .filter_map(|source| source.prefix())
            .filter(|prefix| !prefix.is_empty())
    }

    /// If no login can have this username or group, because it lacks the prefix of every identity
    /// provider, returns it with each of those prefixes.
    pub fn with_missing_prefix(&self, target: &Target) -> Vec<Target> {
        let mappings = self.authenticators.iter().map(|it| &it.mapping);
        let (sources, with_name): (Vec<_>, fn(String) -> Target) = match target {
            Target::User(_) => (mappings.map(|it| &it.username).collect(), Target::User),
            Target::Group(_) => (mappings.flat_map(|it| &it.groups).collect(), Target::Group),
            Target::Subject(_) | Target::Uid(_) | Target::Session(_) | Target::CredentialId(_) => {
                return Vec::new();
            }
        };

        let name = target.value();
        let prefixes: BTreeSet<_> = sources.iter().filter_map(|it| it.prefix()).collect();
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            return Vec::new();
        }

        let names = prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        names.map(with_name).collect()
    }

    /// The configuration that sudo requests are checked against.
    pub fn sudo_policy(&self) -> SudoPolicy<'_> {
        SudoPolicy {
            roles: &self.roles,
            providers: self.providers().collect(),
        }
    }
}

/// The browser login settings.
#[derive(Debug)]
pub struct BrowserAuth {
    /// The index of the identity provider in [`Cluster::authenticators`].
    pub provider: usize,
    /// That provider, with the browser client as its only client.
    pub authenticator: JwtAuthenticator,
}

impl BrowserAuth {
    pub fn client(&self) -> &Client {
        &self.authenticator.idp.clients[0]
    }

    /// The OAuth scopes of a browser login. `offline_access` is omitted, because Dex would
    /// invalidate kubectl's refresh token when it issued another one.
    pub fn scopes(&self, advertised: Option<&[String]>) -> Vec<String> {
        let mut scopes = self.authenticator.scopes(self.client(), advertised);
        scopes.retain(|scope| scope != "offline_access");
        scopes
    }
}

/// An identity provider and the mapping of its claims to users.
#[derive(Clone, Debug)]
pub struct JwtAuthenticator {
    pub idp: IdentityProvider,
    pub mapping: Mapping,
    policy: PolicyDigest,
}

impl JwtAuthenticator {
    pub fn new(idp: IdentityProvider, mapping: Mapping) -> Self {
        Self {
            policy: PolicyDigest::new(&idp, &mapping),
            idp,
            mapping,
        }
    }

    /// Maps claims to an identity, without verifying them.
    pub fn identity(&self, claims: &Map<String, Value>) -> Result<MappedIdentity, mapping::Error> {
        self.identity_with_scopes(claims, &[])
    }

    /// Like [`Self::identity`], but advises adding no scope that the login already requested.
    pub fn identity_with_scopes(
        &self,
        claims: &Map<String, Value>,
        requested_scopes: &[String],
    ) -> Result<MappedIdentity, mapping::Error> {
        self.mapping
            .identity(claims, &self.subject_id(claims), requested_scopes)
    }

    /// The result of each validation rule for these claims.
    pub fn rule_results(&self, claims: &Map<String, Value>) -> Vec<RuleResult<'_>> {
        self.mapping.rule_results(claims, &self.subject_id(claims))
    }

    fn subject_id(&self, claims: &Map<String, Value>) -> String {
        let subject = claims.get("sub").and_then(Value::as_str);
        subject_id(&self.idp.issuer, subject.unwrap_or_default())
    }

    /// The OAuth scopes that a login requests: the configured ones, or else `openid`,
    /// `offline_access` and those that provide the mapped claims. Many providers reject a login
    /// with an unknown scope, so these defaults are limited to `advertised`, the scopes in the
    /// provider's discovery document. Without that list, only the nonstandard `groups` is left out.
    pub fn scopes(&self, client: &Client, advertised: Option<&[String]>) -> Vec<String> {
        if let Some(configured) = &client.scopes {
            return configured.clone();
        }

        let claim_scopes = self.mapping.claims().filter_map(standard_scope);
        let groups_scope = self.mapping.groups.is_some().then_some("groups");
        let candidates = ["offline_access"]
            .into_iter()
            .chain(claim_scopes)
            .chain(groups_scope);

        let mut scopes = vec!["openid"];
        for scope in candidates {
            let is_supported = match advertised {
                Some(advertised) => advertised.iter().any(|name| name == scope),
                None => scope != "groups",
            };
            if is_supported && !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }

        scopes.into_iter().map(str::to_owned).collect()
    }

    /// Whether the mapping reads `email_verified`, but this client's logins do not request the
    /// scope that provides it. The claim does not add that scope to the defaults, because a
    /// provider rejects every login of a client that may not use it.
    pub fn lacks_email_scope(&self, client: &Client, advertised: Option<&[String]>) -> bool {
        let needs_scope = self.mapping.reads_claim("email_verified") && !client.is_for_workloads();
        let scopes = self.scopes(client, advertised);

        needs_scope && !scopes.iter().any(|scope| scope == "email")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetimes {
    /// The maximum certificate lifetime.
    pub certificate: Duration,
    /// Whether a certificate expires no later than the ID token.
    pub cap_at_token_expiry: bool,
    /// The maximum session lifetime, measured from the login time.
    pub session: Duration,
    /// The time for which a request that needs a newer credential outlives its latest one.
    pub grace: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::mapping::{NameSource, PrefixedClaim};

    #[test]
    fn login_requests_only_advertised_scopes() {
        let claim = |claim: &str| {
            NameSource::Claim(PrefixedClaim {
                claim: claim.into(),
                prefix: String::new(),
            })
        };
        let client = |scopes| Client {
            id: "gatepass".into(),
            scopes,
            parameters: Default::default(),
            redirect_port: None,
            public_secret: None,
            flows: Vec::new(),
            binding: gatepass_api::Binding::Required,
        };
        let authenticator = JwtAuthenticator::new(
            IdentityProvider {
                issuer: "https://idp.test".into(),
                clients: vec![client(None)],
                max_token_age: Duration::ZERO,
                certificate_authority: None,
            },
            Mapping {
                groups: Some(claim("groups")),
                ..Mapping::new(claim("email"))
            },
        );

        let requested_scopes = |advertised: Option<&str>| {
            let advertised: Option<Vec<_>> =
                advertised.map(|advertised| advertised.split(' ').map(str::to_owned).collect());
            authenticator
                .scopes(&client(None), advertised.as_deref())
                .join(" ")
        };

        assert_eq!(requested_scopes(None), "openid offline_access email");
        assert_eq!(requested_scopes(Some("openid email phone")), "openid email");
        assert_eq!(
            requested_scopes(Some("groups offline_access email")),
            "openid offline_access email groups"
        );

        let client_with_scopes = client(Some(vec!["openid".into(), "roles".into()]));
        assert_eq!(
            authenticator.scopes(&client_with_scopes, Some(&[])),
            ["openid", "roles"]
        );

        let entra = JwtAuthenticator {
            mapping: Mapping {
                uid: Some(claim("oid")),
                ..Mapping::new(claim("sub"))
            },
            ..authenticator
        };
        assert_eq!(
            entra.scopes(&client(None), None),
            ["openid", "offline_access", "profile"]
        );
    }
}
