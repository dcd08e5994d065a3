//! Builds an authenticator for each identity provider: its OAuth clients and claim mappings.

use std::collections::BTreeSet;
use std::path::Path;

use gatepass_api::{Binding, Flow, is_entra};
use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::mapping::{
    Condition, Expression, Mapping, NameSource, PrefixedClaim, RequiredClaim, Rule,
};
use gatepass_core::token::idp::{self, IdentityProvider};
use gatepass_text::Reader;

use super::file::{self, Client, Configuration, Names, redact_pem};
use super::values::{CLAIMS, CelExpression};
use super::{ConfigError, InvalidSetting};

impl Names {
    /// The prefix that all mapped names share. See [`NameSource::prefix`].
    fn prefix(&self) -> Option<&str> {
        match &self.expression {
            Some(CelExpression(expression)) => expression.static_prefix(),
            None => self.prefix.as_deref(),
        }
    }
}

impl Configuration {
    /// Loads only the authenticators, without reading any referenced file. This lets rule changes
    /// be reviewed on a machine that does not have the private keys.
    pub fn read_authenticators(file: &Path) -> Result<Vec<JwtAuthenticator>, ConfigError> {
        let load = || {
            let text = Reader::SMALL
                .read(file)
                .map_err(InvalidSetting::without_key)?;
            build_authenticators(&Self::parse_without_files(&text)?.authentication.jwt)
        };
        load().map_err(|problem| ConfigError::new(file, redact_pem(problem)))
    }

    /// Reports two providers that use the same group prefix without `sharedGroups`. `check` and
    /// reloads reject such a configuration. At startup the problem is only logged, because a
    /// stored configuration may have it, and refusing to start would block all logins.
    pub fn group_prefix_conflict(&self) -> Option<InvalidSetting> {
        let providers = &self.authentication.jwt;
        providers.iter().enumerate().find_map(|(position, provider)| {
            let prefix = group_prefix(provider)?;
            let conflicts = |other: &file::IdentityProvider| {
                group_prefix(other) == Some(prefix) && !(provider.shared_groups && other.shared_groups)
            };
            let earlier = providers[..position].iter().position(conflicts)?;
            Some(InvalidSetting::new(format!("authentication.jwt[{position}].claimMappings.groups.prefix"), format!("{prefix:?} is already \
             used by jwt[{earlier}], so groups with the same name at both providers get the same permissions. Give each provider its \
             own prefix (in an expression: `'okta:' + …`), or set `sharedGroups: true` on both if this is intended")))
        })
    }
}

/// Warns of each client whose ID tokens may lack the claim `email_verified` that a rule relies on.
pub(crate) fn email_scope_warnings(authenticators: &[JwtAuthenticator]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (position, authenticator) in authenticators.iter().enumerate() {
        let clients = authenticator.idp.clients.iter();
        for client in clients.filter(|client| authenticator.lacks_email_scope(client, None)) {
            warnings.push(format!(
                "authentication.jwt[{position}] reads the claim `email_verified`, but client {:?} \
                 does not request the scope `email`. Most providers then omit the claim, so a rule \
                 with `orValue(true)` admits unverified accounts. Allow that scope at the \
                 provider, and add it to the entry's `clients[].scopes` (the chart value is \
                 idp.scopes). That list replaces the default scopes, so also list `openid`, \
                 `offline_access` and the scopes of your other claims, such as `profile` and \
                 `groups`",
                client.id
            ));
        }
    }
    warnings
}

fn group_prefix(provider: &file::IdentityProvider) -> Option<&str> {
    provider.claim_mappings.groups.as_ref()?.prefix()
}

/// Builds the authenticators and ensures that usernames from different providers cannot collide.
pub(super) fn build_authenticators(
    providers: &[file::IdentityProvider],
) -> Result<Vec<JwtAuthenticator>, InvalidSetting> {
    for (position, provider) in providers.iter().enumerate() {
        for (earlier, other) in providers[..position].iter().enumerate() {
            if provider.issuer.url == other.issuer.url {
                return Err(InvalidSetting::new(
                    format!("authentication.jwt[{position}].issuer.url"),
                    format!("duplicate of jwt[{earlier}]: list each provider only once"),
                ));
            }
            // Require distinct prefixes, so that users of two providers cannot get the same
            // username.
            let prefix = provider.claim_mappings.username.prefix();
            if prefix == other.claim_mappings.username.prefix() {
                let prefix = prefix.unwrap_or_default();
                return Err(InvalidSetting::new(
                    format!("authentication.jwt[{position}].claimMappings.username.prefix"),
                    format!(
                        "{prefix:?} is already used by jwt[{earlier}]: each identity provider \
                         needs its own prefix (in an expression: `'okta:' + …`)"
                    ),
                ));
            }
        }
    }

    let username_prefixes = providers
        .iter()
        .filter_map(|provider| provider.claim_mappings.username.prefix());
    let group_prefixes = providers.iter().filter_map(group_prefix);

    let build = |(position, provider): (usize, &file::IdentityProvider)| {
        let key = format!("authentication.jwt[{position}]");
        let idp = build_idp(provider, &key)?;
        let mut mapping = build_mapping(provider, &key)?;
        mapping.other_username_prefixes =
            prefixes_extending(mapping.username.prefix(), username_prefixes.clone());
        mapping.other_group_prefixes = prefixes_extending(
            mapping.groups.as_ref().and_then(NameSource::prefix),
            group_prefixes.clone(),
        );

        let authenticator = JwtAuthenticator::new(idp, mapping);
        check_examples(provider, &authenticator, &key)?;
        Ok::<_, InvalidSetting>(authenticator)
    };
    providers.iter().enumerate().map(build).collect()
}

/// The prefixes that begin with `base` and are longer.
fn prefixes_extending<'a>(
    base: Option<&str>,
    prefixes: impl Iterator<Item = &'a str>,
) -> Vec<String> {
    let extensions = prefixes
        .filter(|prefix| base.is_some_and(|base| *prefix != base && prefix.starts_with(base)));
    extensions.map(str::to_owned).collect()
}

/// Checks that each configured example maps to its expected username and groups.
fn check_examples(
    provider: &file::IdentityProvider,
    authenticator: &JwtAuthenticator,
    key: &str,
) -> Result<(), InvalidSetting> {
    for (position, example) in provider.examples.iter().enumerate() {
        let result = authenticator.identity(&example.claims);
        let (username, groups) = match &result {
            Ok(identity) => (
                Some(identity.username()),
                identity.groups().iter().collect(),
            ),
            Err(_) => (None, BTreeSet::new()),
        };
        if username != example.username.as_deref() || groups != example.groups.iter().collect() {
            let actual = match &result {
                Ok(identity) => {
                    let quote = |name: &str| format!("\"{}\"", sanitize(name, usize::MAX));
                    let groups: Vec<_> = identity.groups().iter().map(|name| quote(name)).collect();
                    format!(
                        "username {} with groups [{}]",
                        quote(identity.username()),
                        groups.join(", ")
                    )
                }
                Err(error) => format!("no user (the login is rejected: {error})"),
            };
            return Err(InvalidSetting::new(
                format!("{key}.examples[{position}]"),
                format!("the example does not match the mapping: these claims map to {actual}"),
            ));
        }
    }
    Ok(())
}

fn build_idp(
    provider: &file::IdentityProvider,
    key: &str,
) -> Result<IdentityProvider, InvalidSetting> {
    let audiences = &provider.issuer.audiences;
    let clients = match &provider.clients {
        Some(clients) => clients.clone(),
        None => audiences.iter().map(|id| Client::new(id)).collect(),
    };
    if clients.is_empty() {
        return Err(InvalidSetting::new(
            format!("{key}.clients"),
            "must list at least one client; omit this key to use one client for each audience",
        ));
    }

    for (position, client) in clients.iter().enumerate() {
        let key = format!("{key}.clients[{position}]");
        let id = &client.client_id;
        if !audiences.contains(id) {
            return Err(InvalidSetting::new(
                format!("{key}.clientId"),
                format!(
                    "{id:?} is not one of the audiences: {}. Add it to `issuer.audiences`",
                    audiences.join(", ")
                ),
            ));
        }
        if clients[..position]
            .iter()
            .any(|other| other.client_id == *id)
        {
            return Err(InvalidSetting::new(
                format!("{key}.clientId"),
                format!("{id:?} is listed twice"),
            ));
        }
        // Keep workloads and users on separate clients. A workload client may set `binding: off`.
        // If users shared that client, anyone could use a stolen ID token with their own key.
        let is_for_workloads = client.flows.contains(&file::Flow::Workload);
        if is_for_workloads && client.flows.len() > 1 {
            return Err(InvalidSetting::new(
                format!("{key}.flows"),
                "`workload` cannot be combined with other flows: add a separate client for users",
            ));
        }
        if client.binding == file::Binding::Off && !is_for_workloads {
            return Err(InvalidSetting::new(
                format!("{key}.binding"),
                "`off` is for clients with `flows: [workload]` only",
            ));
        }
        let scopes = client.scopes.as_ref();
        if scopes.is_some_and(|scopes| !scopes.iter().any(|scope| scope == "openid")) {
            return Err(InvalidSetting::new(
                format!("{key}.scopes"),
                "must include `openid`, because the identity provider issues no ID token without \
                 that scope",
            ));
        }
    }

    let rules = &provider.claim_validation_rules;
    // Require a rule for workload clients, because platforms such as GitHub issue ID tokens to
    // anyone.
    let workload_client = clients
        .iter()
        .find(|client| client.flows.contains(&file::Flow::Workload));
    if rules.is_empty()
        && let Some(client) = workload_client
    {
        return Err(InvalidSetting::new(
            format!("{key}.claimValidationRules"),
            format!(
                "client {:?} has the flow `workload`, so at least one rule must restrict which \
                 workloads can log in, such as {{claim: repository_owner, requiredValue: \
                 example}}: most platforms issue tokens to anyone",
                client.client_id
            ),
        ));
    }

    let convert_flow = |flow| match flow {
        file::Flow::Browser => Flow::Browser,
        file::Flow::Device => Flow::Device,
        file::Flow::Workload => Flow::Workload,
    };
    let convert_client = |client: Client| idp::Client {
        id: client.client_id,
        public_secret: client.public_client_secret,
        scopes: client.scopes,
        parameters: client.parameters,
        redirect_port: client.redirect_port,
        flows: client.flows.into_iter().map(convert_flow).collect(),
        binding: match client.binding {
            file::Binding::Required => Binding::Required,
            file::Binding::Off => Binding::Off,
        },
    };

    Ok(IdentityProvider {
        issuer: provider.issuer.url.clone(),
        clients: clients.into_iter().map(convert_client).collect(),
        max_token_age: provider.max_token_age.0,
        certificate_authority: provider.issuer.certificate_authority.clone(),
    })
}

/// Builds the claim mapping, with the same validation that the API server applies to this section.
fn build_mapping(provider: &file::IdentityProvider, key: &str) -> Result<Mapping, InvalidSetting> {
    let mappings = &provider.claim_mappings;
    let build_source = |names: &Names, field| {
        let Names {
            claim,
            prefix,
            expression,
        } = names;
        name_source(claim.as_ref(), prefix.as_deref(), expression.as_ref())
            .map_err(|problem| InvalidSetting::new(format!("{key}.claimMappings.{field}"), problem))
    };

    let mapping = Mapping {
        rules: build_rules(&provider.claim_validation_rules, key)?,
        groups: mappings
            .groups
            .as_ref()
            .map(|groups| build_source(groups, "groups"))
            .transpose()?,
        uid: match &mappings.uid {
            Some(file::Uid { claim, expression }) => {
                let uid = name_source(
                    claim.as_ref(),
                    claim.as_ref().map(|_| ""),
                    expression.as_ref(),
                );
                Some(uid.map_err(|problem| {
                    InvalidSetting::new(format!("{key}.claimMappings.uid"), problem)
                })?)
            }
            None => None,
        },
        extra: mappings
            .extra
            .iter()
            .map(|extra| (extra.key.clone(), extra.value_expression.0.clone()))
            .collect(),
        user_rules: provider
            .user_validation_rules
            .iter()
            .map(|rule| condition(&rule.expression.0, &rule.message))
            .collect(),
        never_verifies_email: is_entra(&provider.issuer.url),
        ..Mapping::new(build_source(&mappings.username, "username")?)
    };

    for (position, (extra, _)) in mapping.extra.iter().enumerate() {
        if mapping.extra[..position]
            .iter()
            .any(|(other, _)| other == extra)
        {
            return Err(InvalidSetting::new(
                format!("{key}.claimMappings.extra[{position}].key"),
                format!("{extra:?} is listed twice"),
            ));
        }
    }

    // Require a check of `email_verified`, because an attacker could set another user's email
    // address on their own account.
    if let NameSource::Expression(username) = &mapping.username
        && username.claims().any(|claim| claim == "email")
        && !mapping.claims().any(|claim| claim == "email_verified")
    {
        return Err(InvalidSetting::new(
            format!("{key}.claimMappings.username.expression"),
            "uses `claims.email`, so this expression or a validation rule must check \
             `claims.email_verified`. For example, add claimValidationRules: [{expression: \
             'claims.?email_verified.orValue(true) == true'}]",
        ));
    }
    Ok(mapping)
}

fn name_source(
    claim: Option<&String>,
    prefix: Option<&str>,
    expression: Option<&CelExpression<CLAIMS>>,
) -> Result<NameSource, &'static str> {
    match (claim, prefix, expression) {
        (Some(claim), Some(prefix), None) => Ok(NameSource::Claim(PrefixedClaim {
            claim: claim.clone(),
            prefix: prefix.to_owned(),
        })),
        (Some(_), None, None) => Err("missing field `prefix`: set it to \"\" for no prefix"),
        (None, None, Some(CelExpression(expression))) => {
            Ok(NameSource::Expression(expression.clone()))
        }
        (None, _, None) => Err("missing field: set either `claim` or `expression`"),
        _ => Err("`expression` cannot be combined with `claim` or `prefix`"),
    }
}

fn build_rules(rules: &[file::ClaimRule], key: &str) -> Result<Vec<Rule>, InvalidSetting> {
    let mut built = Vec::new();
    for (position, rule) in rules.iter().enumerate() {
        let key = format!("{key}.claimValidationRules[{position}]");
        if rules[..position]
            .iter()
            .any(|other| other.claim.is_some() && other.claim == rule.claim)
        {
            return Err(InvalidSetting::new(
                format!("{key}.claim"),
                format!(
                    "{:?} is listed twice: a token must satisfy every rule, so use one \
                     `expression` to allow several values",
                    rule.claim.as_deref().unwrap_or_default()
                ),
            ));
        }
        built.push(build_rule(rule, key)?);
    }
    Ok(built)
}

fn build_rule(rule: &file::ClaimRule, key: String) -> Result<Rule, InvalidSetting> {
    match (&rule.claim, &rule.expression) {
        (Some(claim), None) if rule.message.is_empty() => Ok(Rule::Claim(RequiredClaim {
            claim: claim.clone(),
            value: rule.required_value.clone(),
        })),
        (None, Some(CelExpression(expression))) if rule.required_value.is_empty() => {
            Ok(Rule::Expression(condition(expression, &rule.message)))
        }
        _ => Err(InvalidSetting::new(
            key,
            "set either `claim` and `requiredValue`, or `expression` and `message`",
        )),
    }
}

fn condition(expression: &Expression, message: &str) -> Condition {
    Condition {
        expression: expression.clone(),
        message: match message {
            "" => "a validation rule rejected this login".into(),
            message => message.to_owned(),
        },
    }
}

#[cfg(test)]
mod tests;
