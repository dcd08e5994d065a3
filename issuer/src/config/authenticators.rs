//! Builds an authenticator for each identity provider: its OAuth clients and claim mappings.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use gatepass_api::{Binding, Flow, is_entra};
use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::policy::mapping::{
    Condition, Expression, Mapping, NameSource, PrefixedClaim, RequiredClaim, Rule,
};
use gatepass_core::token::idp::{self, IdentityProvider};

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
    /// Loads only the authenticators, without reading any referenced file. This lets rule changes be reviewed where the keys are not
    /// available.
    pub fn read_authenticators(file: &Path) -> Result<Vec<JwtAuthenticator>, ConfigError> {
        let load = || {
            let text = fs::read_to_string(file).map_err(InvalidSetting::without_key)?;
            build_authenticators(&Self::parse_without_files(&text)?.authentication.jwt)
        };
        load().map_err(|problem| ConfigError::new(file, redact_pem(problem)))
    }

    /// Reports two providers that use the same group prefix without `sharedGroups`. `check` and reloads reject such a configuration. At
    /// startup the problem is only logged, because older versions accepted such a configuration and refusing to start would block all
    /// logins.
    pub fn group_prefix_conflict(&self) -> Option<InvalidSetting> {
        let providers = &self.authentication.jwt;
        let prefix =
            |one: &file::IdentityProvider| Some(one.claim_mappings.groups.as_ref()?.prefix()?.to_owned());
        providers.iter().enumerate().find_map(|(position, one)| {
            let own = prefix(one)?;
            let conflicts = |other: &file::IdentityProvider| {
                prefix(other).as_ref() == Some(&own) && !(one.shared_groups && other.shared_groups)
            };
            let other = providers[..position].iter().position(conflicts)?;
            Some(InvalidSetting::new(format!("authentication.jwt[{position}].claimMappings.groups.prefix"), format!("{own:?} is already \
             used by jwt[{other}], so groups with the same name at both providers get the same permissions. Give each provider its own \
             prefix (in an expression: `'okta:' + …`), or set `sharedGroups: true` on both if this is intended")))
        })
    }
}

/// Builds the authenticators and ensures that usernames from different providers cannot collide.
pub(super) fn build_authenticators(
    providers: &[file::IdentityProvider],
) -> Result<Vec<JwtAuthenticator>, InvalidSetting> {
    for (position, one) in providers.iter().enumerate() {
        for (before, other) in providers[..position].iter().enumerate() {
            if one.issuer.url == other.issuer.url {
                return Err(InvalidSetting::new(
                    format!("authentication.jwt[{position}].issuer.url"),
                    format!("duplicate of jwt[{before}]: list each provider only once"),
                ));
            }
            // Require distinct prefixes, so that users of two providers cannot get the same username.
            let prefix = one.claim_mappings.username.prefix();
            if prefix == other.claim_mappings.username.prefix() {
                let prefix = prefix.unwrap_or_default();
                return Err(InvalidSetting::new(
                    format!("authentication.jwt[{position}].claimMappings.username.prefix"),
                    format!(
                        "{prefix:?} is already used by jwt[{before}]: each identity provider needs its own prefix (in an expression: \
                         `'okta:' + …`)"
                    ),
                ));
            }
        }
    }
    let usernames = providers
        .iter()
        .filter_map(|one| one.claim_mappings.username.prefix());
    let groups = providers
        .iter()
        .filter_map(|one| one.claim_mappings.groups.as_ref()?.prefix());
    let build = |(position, one): (usize, &file::IdentityProvider)| {
        let key = format!("authentication.jwt[{position}]");
        let mut authenticator = build_authenticator(one, &key)?;
        let mapping = &mut authenticator.mapping;
        mapping.other_username_prefixes = longer(mapping.username.prefix(), usernames.clone());
        mapping.other_group_prefixes = longer(
            mapping.groups.as_ref().and_then(NameSource::prefix),
            groups.clone(),
        );
        examples(one, &authenticator, &key)?;
        Ok::<_, InvalidSetting>(authenticator)
    };
    providers.iter().enumerate().map(build).collect()
}

/// The prefixes that begin with `own` and are longer.
fn longer<'a>(own: Option<&str>, prefixes: impl Iterator<Item = &'a str>) -> Vec<String> {
    let longer = prefixes.filter(|prefix| own.is_some_and(|own| *prefix != own && prefix.starts_with(own)));
    longer.map(str::to_owned).collect()
}

/// Checks that each configured example maps to its expected username and groups.
fn examples(
    from: &file::IdentityProvider,
    authenticator: &JwtAuthenticator,
    key: &str,
) -> Result<(), InvalidSetting> {
    for (position, example) in from.examples.iter().enumerate() {
        let found = authenticator.identity(&example.claims);
        let (username, groups) = match &found {
            Ok(identity) => (Some(identity.username()), identity.groups().iter().collect()),
            Err(_) => (None, BTreeSet::new()),
        };
        if username != example.username.as_deref() || groups != example.groups.iter().collect() {
            let found = match &found {
                Ok(one) => format!("username {:?} with groups {:?}", one.username(), one.groups()),
                Err(refusal) => format!("no user (the login is rejected: {refusal})"),
            };
            return Err(InvalidSetting::new(
                format!("{key}.examples[{position}]"),
                format!("the example does not match the mapping: these claims map to {found}"),
            ));
        }
    }
    Ok(())
}

fn build_authenticator(from: &file::IdentityProvider, key: &str) -> Result<JwtAuthenticator, InvalidSetting> {
    let audiences = &from.issuer.audiences;
    let clients = match &from.clients {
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
        let (key, id) = (format!("{key}.clients[{position}]"), &client.client_id);
        if !audiences.contains(id) {
            return Err(InvalidSetting::new(
                format!("{key}.clientId"),
                format!("{id:?} is not one of the audiences: {}", audiences.join(", ")),
            ));
        }
        if clients[..position].iter().any(|other| other.client_id == *id) {
            return Err(InvalidSetting::new(
                format!("{key}.clientId"),
                format!("{id:?} is listed twice"),
            ));
        }
        // Keep workloads and users on separate clients. A workload client may have `binding: off`, with which a user's stolen ID token
        // would be accepted with any key.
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
                "must include `openid`, because the identity provider issues no ID token without that scope",
            ));
        }
    }
    let rules = &from.claim_validation_rules;
    // Require a rule for workload clients, because platforms such as GitHub issue ID tokens to anyone.
    let for_workloads = clients
        .iter()
        .find(|client| client.flows.contains(&file::Flow::Workload));
    if let Some(client) = for_workloads.filter(|_| rules.is_empty()) {
        return Err(InvalidSetting::new(
            format!("{key}.claimValidationRules"),
            format!(
                "client {:?} has the flow `workload`, so at least one rule must restrict which workloads can log in, such \
             as {{claim: repository_owner, requiredValue: example}}: most platforms issue tokens to anyone",
                client.client_id
            ),
        ));
    }
    let mapping = mapping(from, key)?;
    let flow = |flow| match flow {
        file::Flow::Browser => Flow::Browser,
        file::Flow::Device => Flow::Device,
        file::Flow::Workload => Flow::Workload,
    };
    let client = |client: Client| idp::Client {
        id: client.client_id,
        public_secret: client.public_client_secret,
        scopes: client.scopes,
        parameters: client.parameters,
        redirect_port: client.redirect_port,
        flows: client.flows.into_iter().map(flow).collect(),
        binding: match client.binding {
            file::Binding::Required => Binding::Required,
            file::Binding::Off => Binding::Off,
        },
    };
    Ok(JwtAuthenticator {
        idp: IdentityProvider {
            issuer: from.issuer.url.clone(),
            clients: clients.into_iter().map(client).collect(),
            max_token_age: from.max_token_age.0,
            certificate_authority: from.issuer.certificate_authority.clone(),
        },
        mapping,
    })
}

/// Builds the claim mapping, with the same validation that the API server applies to this section.
fn mapping(from: &file::IdentityProvider, key: &str) -> Result<Mapping, InvalidSetting> {
    let mappings = &from.claim_mappings;
    let names = |names: &Names, name| {
        let Names {
            claim,
            prefix,
            expression,
        } = names;
        source(claim.as_ref(), prefix.as_deref(), expression.as_ref())
            .map_err(|problem| InvalidSetting::new(format!("{key}.claimMappings.{name}"), problem))
    };
    let mapping = Mapping {
        rules: rules(&from.claim_validation_rules, key)?,
        groups: mappings
            .groups
            .as_ref()
            .map(|groups| names(groups, "groups"))
            .transpose()?,
        uid: match &mappings.uid {
            Some(file::Uid { claim, expression }) => {
                let uid = source(claim.as_ref(), claim.as_ref().map(|_| ""), expression.as_ref());
                Some(uid.map_err(|problem| InvalidSetting::new(format!("{key}.claimMappings.uid"), problem))?)
            }
            None => None,
        },
        extra: mappings
            .extra
            .iter()
            .map(|extra| (extra.key.clone(), extra.value_expression.0.clone()))
            .collect(),
        user_rules: from
            .user_validation_rules
            .iter()
            .map(|rule| condition(&rule.expression.0, &rule.message))
            .collect(),
        never_verifies_email: is_entra(&from.issuer.url),
        ..Mapping::new(names(&mappings.username, "username")?)
    };
    for (position, (extra, _)) in mapping.extra.iter().enumerate() {
        if mapping.extra[..position].iter().any(|(other, _)| other == extra) {
            return Err(InvalidSetting::new(
                format!("{key}.claimMappings.extra[{position}].key"),
                format!("{extra:?} is listed twice"),
            ));
        }
    }
    // Require a check of `email_verified`, because an attacker could set another user's email address on their own account.
    if let NameSource::Expression(username) = &mapping.username
        && username.claims().any(|claim| claim == "email")
        && !mapping.claims().any(|claim| claim == "email_verified")
    {
        return Err(InvalidSetting::new(
            format!("{key}.claimMappings.username.expression"),
            "uses `claims.email`, so this expression or a validation rule must check `claims.email_verified`. For example, add \
             claimValidationRules: [{expression: 'claims.?email_verified.orValue(true) == true'}]",
        ));
    }
    Ok(mapping)
}

fn source(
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
        (None, None, Some(CelExpression(expression))) => Ok(NameSource::Expression(expression.clone())),
        (None, _, None) => Err("missing field: set either `claim` or `expression`"),
        _ => Err("`expression` cannot be combined with `claim` or `prefix`"),
    }
}

fn rules(rules: &[file::ClaimRule], key: &str) -> Result<Vec<Rule>, InvalidSetting> {
    let rule = |(position, rule): (usize, &file::ClaimRule)| {
        let key = format!("{key}.claimValidationRules[{position}]");
        if rules[..position]
            .iter()
            .any(|other| other.claim.is_some() && other.claim == rule.claim)
        {
            return Err(InvalidSetting::new(
                format!("{key}.claim"),
                format!(
                    "{:?} is listed twice: a token must satisfy every rule, so use one `expression` to allow several values",
                    rule.claim.as_deref().unwrap_or_default()
                ),
            ));
        }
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
    };
    rules.iter().enumerate().map(rule).collect()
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
