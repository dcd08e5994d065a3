//! Maps claims to a username, groups and a UID. `claimMappings` and the validation rules have the
//! same meaning as in the API server.

mod expression;
pub mod google;
mod names;
mod rule;
mod source;

use std::collections::{BTreeMap, HashSet};

pub use expression::{CompileError, EvalError, Expression, Variable};
use gatepass_api::limit;
pub use names::{ForbiddenName, NameKind, reserved_prefix};
pub use rule::{Condition, RequiredClaim, Rule};
use serde_json::{Map, Value, json};
pub use source::{NameSource, PrefixedClaim};
use source::{TOO_MANY_VALUES_HINT, TokenClaims, to_strings};

use crate::encoding::escape::sanitize;

/// The maximum number of bytes of a group name that a message quotes.
const MAX_QUOTED_GROUP_BYTES: usize = 128;

/// How one identity provider's claims map to a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// The claim validation rules. All must pass.
    pub rules: Vec<Rule>,
    pub username: NameSource,
    /// If `None`, users get no groups.
    pub groups: Option<NameSource>,
    /// If `None`, the UID is the subject ID: a hash of the token's `iss` and `sub`.
    pub uid: Option<NameSource>,
    /// The user's `extra` attributes: each key with the expression for its values.
    pub extra: Vec<(String, Expression)>,
    /// The user validation rules. All must pass.
    pub user_rules: Vec<Condition>,
    /// Whether the provider never marks email addresses as verified, as is the case with Entra ID.
    pub never_verifies_email: bool,
    /// Other providers' username prefixes that extend this provider's, such as `corp:eu:` if this
    /// one is `corp:`. A username with one of these prefixes is rejected, because it belongs to the
    /// other provider.
    pub other_username_prefixes: Vec<String>,
    /// Like `other_username_prefixes`, but for groups.
    pub other_group_prefixes: Vec<String>,
}

/// Why claims cannot be mapped to a user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the ID token has no claim `{claim}`, which is mapped to the {}: {hint}", .kind.key())]
    Missing {
        kind: NameKind,
        claim: String,
        hint: String,
    },
    #[error("the ID token's claim `{claim}`, which is mapped to the {}, {problem}", .kind.key())]
    WrongType {
        kind: NameKind,
        claim: String,
        problem: &'static str,
    },
    #[error("the expression for the {} in the issuer's configuration must return a string (or, for \
             groups, a list of strings)", .0.key())]
    NotAString(NameKind),
    #[error("the expression for {location} in the issuer's configuration {fault}")]
    Expression { location: String, fault: EvalError },
    #[error(
        "the username comes from the `email` claim, but the identity provider does not report the \
         address as verified (`email_verified`): use another claim in the issuer's configuration, \
         such as `preferred_username`"
    )]
    EmailNotVerified,
    #[error(
        "the claim `{0}` is missing, or does not have the value that `claimValidationRules` in the \
         issuer's configuration requires"
    )]
    Rule(String),
    #[error(
        "the claim `{claim}` is {found}, but a required claim matches only strings. Ask your \
         platform team to check it with an `expression` in `claimValidationRules` instead"
    )]
    RuleType { claim: String, found: &'static str },
    #[error("{message} (from {location} in the issuer's configuration)")]
    Condition { location: String, message: String },
    #[error(
        "your groups and `extra` user attributes together exceed the limit of {} KiB. Ask your \
         platform team to map fewer values in `claimMappings.extra`",
        limit::NAMES / 1024
    )]
    ExtraTooLarge,
    #[error(
        "the ID token has no claim `{0}`, without which a block or a rule could miss you: \
         {TOO_MANY_VALUES_HINT}"
    )]
    Omitted(String),
    #[error(transparent)]
    Forbidden(#[from] ForbiddenName),
}

/// The scope that OpenID Connect Core section 5.4 defines for a claim.
pub fn standard_scope(claim: &str) -> Option<&'static str> {
    match claim {
        "email" => Some("email"),
        "name" | "family_name" | "given_name" | "middle_name" | "nickname"
        | "preferred_username" | "profile" | "website" => Some("profile"),
        // Not a standard claim, but Entra ID sends it only with this scope.
        "oid" => Some("profile"),
        "phone_number" => Some("phone"),
        _ => None,
    }
}

/// A mapped identity. Only [`Mapping::identity`] creates one, so all of its names have been
/// validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MappedIdentity {
    username: String,
    groups: Vec<String>,
    missing_groups_claim: Option<String>,
    warnings: Vec<String>,
    uid: String,
    extra: BTreeMap<String, Vec<String>>,
}

#[derive(Debug)]
pub struct RuleResult<'a> {
    /// The rule's path in the configuration, relative to the identity provider.
    pub location: String,
    pub rule: &'a str,
    pub result: Result<(), Error>,
}

impl MappedIdentity {
    pub fn username(&self) -> &str {
        &self.username
    }

    /// The groups in mapped order, without duplicates.
    pub fn groups(&self) -> &[String] {
        &self.groups
    }

    /// The name of the groups claim, if the ID token lacks it.
    pub fn missing_groups_claim(&self) -> Option<&str> {
        self.missing_groups_claim.as_deref()
    }

    /// Messages that tell the user which groups or `extra` values were omitted, and how to fix
    /// that.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub fn uid(&self) -> &str {
        &self.uid
    }

    pub fn extra(&self) -> &BTreeMap<String, Vec<String>> {
        &self.extra
    }
}

impl Mapping {
    /// A mapping that yields only a username.
    pub fn new(username: NameSource) -> Self {
        Self {
            rules: Vec::new(),
            username,
            groups: None,
            uid: None,
            extra: Vec::new(),
            user_rules: Vec::new(),
            never_verifies_email: false,
            other_username_prefixes: Vec::new(),
            other_group_prefixes: Vec::new(),
        }
    }

    /// Whether usernames are email addresses from a provider that does not report verification.
    /// This is unsafe, because a guest account could set another user's address as its own.
    pub fn uses_unverified_email(&self) -> bool {
        self.never_verifies_email && self.username.claims().contains(&"email")
    }

    /// Whether this username or one of these groups has another provider's prefix.
    pub(crate) fn has_foreign_name(&self, username: &str, groups: &[String]) -> bool {
        let is_foreign = |group: &String| names::has_any_prefix(group, &self.other_group_prefixes);
        names::has_any_prefix(username, &self.other_username_prefixes)
            || groups.iter().any(is_foreign)
    }

    /// The names of all claims that the mapping reads, except those used only in a [`Rule::Claim`].
    /// They determine which OAuth scopes a login requests.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let sources = [
            Some(&self.username),
            self.groups.as_ref(),
            self.uid.as_ref(),
        ];

        let extra_expressions = self.extra.iter().map(|(_, expression)| expression);
        let expressions = self.rule_expressions().chain(extra_expressions);
        let expression_claims = expressions.flat_map(Expression::claims);

        sources
            .into_iter()
            .flatten()
            .flat_map(NameSource::claims)
            .chain(expression_claims)
    }

    fn rule_expressions(&self) -> impl Iterator<Item = &Expression> {
        self.rules.iter().filter_map(|rule| match rule {
            Rule::Expression(condition) => Some(&condition.expression),
            Rule::Claim(_) => None,
        })
    }

    /// Whether any rule or mapping names this claim.
    pub(crate) fn reads_claim(&self, claim: &str) -> bool {
        let requires_claim =
            |rule: &Rule| matches!(rule, Rule::Claim(required) if required.claim == claim);

        self.claims().any(|name| name == claim) || self.rules.iter().any(requires_claim)
    }

    /// Maps verified claims. `subject_id` is the default UID, and `requested_scopes` lists the
    /// OAuth scopes that the login requested.
    pub fn identity(
        &self,
        claims: &Map<String, Value>,
        subject_id: &str,
        requested_scopes: &[String],
    ) -> Result<MappedIdentity, Error> {
        let token = TokenClaims::new(claims, requested_scopes);
        self.check_claim_rules(&token)
            .try_for_each(|rule| rule.result)?;

        let identity = self.map_claims(&token, subject_id)?;
        self.check_user_rules(&identity)
            .try_for_each(|rule| rule.result)?;

        Ok(identity)
    }

    /// The result of each validation rule for these claims.
    pub fn rule_results(
        &self,
        claims: &Map<String, Value>,
        subject_id: &str,
    ) -> Vec<RuleResult<'_>> {
        let token = TokenClaims::new(claims, &[]);
        let mut results: Vec<_> = self.check_claim_rules(&token).collect();
        if let Ok(identity) = self.map_claims(&token, subject_id) {
            results.extend(self.check_user_rules(&identity));
        }
        results
    }

    fn check_claim_rules<'a>(
        &'a self,
        token: &TokenClaims<'_>,
    ) -> impl Iterator<Item = RuleResult<'a>> {
        self.rules.iter().enumerate().map(|(position, rule)| {
            let location = format!("claimValidationRules[{position}]");
            let (rule, result) = match rule {
                Rule::Claim(claim) => (&*claim.claim, claim.check(token)),
                Rule::Expression(condition) => {
                    let outcome = token.evaluate(&condition.expression);
                    (
                        condition.expression.source(),
                        condition.check(&location, outcome),
                    )
                }
            };
            RuleResult {
                location,
                rule,
                result,
            }
        })
    }

    fn check_user_rules<'a>(
        &'a self,
        identity: &MappedIdentity,
    ) -> impl Iterator<Item = RuleResult<'a>> {
        let user = json!({
            "username": identity.username,
            "groups": identity.groups,
            "uid": identity.uid,
            "extra": identity.extra,
        });
        let user = Variable::new("user", user.as_object().expect("an object"));

        self.user_rules
            .iter()
            .enumerate()
            .map(move |(position, condition)| {
                let location = format!("userValidationRules[{position}]");
                let result = condition.check(&location, condition.expression.evaluate(&user));
                RuleResult {
                    location,
                    rule: condition.expression.source(),
                    result,
                }
            })
    }

    fn map_claims(
        &self,
        token: &TokenClaims<'_>,
        subject_id: &str,
    ) -> Result<MappedIdentity, Error> {
        self.check_email_verified(token)?;

        let (prefix, value) = token.string(NameKind::Username, &self.username)?;
        let username = names::validate_name(
            NameKind::Username,
            prefix,
            &value,
            &self.other_username_prefixes,
        )?;

        self.check_no_claim_is_omitted(token)?;
        let mut warnings = Vec::new();
        let groups = self.map_groups(token, &mut warnings)?;
        let missing_groups_claim = self.missing_groups_claim(token);
        if let Some(claim) = &missing_groups_claim {
            warnings.push(format!(
                "you have no groups, because the ID token has no claim `{claim}`: {}{}",
                token.missing_claim_hint(claim),
                token.suggest_groups_claims()
            ));
        }

        let uid = match &self.uid {
            Some(source) => token.string(NameKind::Uid, source)?.1,
            None => subject_id.to_owned(),
        };

        let extra = self.map_extra(token, &mut warnings)?;
        // If the groups alone exceed the limit, a separate error reports that.
        if !extra.is_empty()
            && let Some(remaining_bytes) = limit::NAMES.checked_sub(groups_size(&groups))
            && json!(extra).to_string().len() > remaining_bytes
        {
            return Err(Error::ExtraTooLarge);
        }

        Ok(MappedIdentity {
            username,
            groups,
            missing_groups_claim,
            warnings,
            uid: names::validate_name(NameKind::Uid, "", &uid, &[])?,
            extra,
        })
    }

    fn check_email_verified(&self, token: &TokenClaims<'_>) -> Result<(), Error> {
        let email_verified = token.get("email_verified");
        if email_verified == Some(&Value::Bool(true)) {
            return Ok(());
        }

        // Like the API server (KEP-3331), reject an unverified `email` claim, because anyone could
        // claim that address. If the username comes from an expression, that expression is
        // responsible for checking `email_verified`.
        let username_is_email_claim =
            matches!(&self.username, NameSource::Claim(source) if source.claim == "email");
        if username_is_email_claim && email_verified.is_some() {
            return Err(Error::EmailNotVerified);
        }

        // For a provider that never verifies addresses, a missing `email_verified` is also
        // rejected, even with an expression.
        if self.uses_unverified_email() {
            return Err(Error::EmailNotVerified);
        }
        Ok(())
    }

    fn map_groups(
        &self,
        token: &TokenClaims<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>, Error> {
        let Some(source) = &self.groups else {
            return Ok(Vec::new());
        };
        let (prefix, values) = token.strings(NameKind::Group, source)?;

        let mut groups = Vec::new();
        let mut seen = HashSet::new();
        for value in &values {
            if !seen.insert(value) {
                continue;
            }

            match names::validate_name(NameKind::Group, prefix, value, &self.other_group_prefixes) {
                Ok(group) => groups.push(group),
                Err(forbidden) if forbidden.violation.is_forbidden_prefix() => {
                    return Err(forbidden.into());
                }
                // Omit only this group, so that the user can still log in. Passing it on is
                // unsafe: the gateway's impersonation header cannot carry some of these names,
                // and turns others into a different group.
                Err(ForbiddenName { violation, .. }) => warnings.push(format!(
                    "your group \"{}\" is ignored, because its name {violation}: correct the \
                     name at the identity provider",
                    sanitize(value, MAX_QUOTED_GROUP_BYTES)
                )),
            }
        }

        Ok(groups)
    }

    fn missing_groups_claim(&self, token: &TokenClaims<'_>) -> Option<String> {
        let Some(NameSource::Claim(PrefixedClaim { claim, .. })) = &self.groups else {
            return None;
        };
        token.get(claim).is_none().then(|| claim.clone())
    }

    /// A user whose groups the provider has omitted would escape a group's block, and any rule that
    /// excludes a group.
    fn check_no_claim_is_omitted(&self, token: &TokenClaims<'_>) -> Result<(), Error> {
        let group_claims = self.groups.iter().flat_map(NameSource::claims);
        let rule_claims = self.rule_expressions().flat_map(Expression::claims);

        let mut claims = group_claims.chain(rule_claims);
        match claims.find(|claim| token.is_distributed(claim)) {
            Some(claim) => Err(Error::Omitted(claim.to_owned())),
            None => Ok(()),
        }
    }

    fn map_extra(
        &self,
        token: &TokenClaims<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let mut attributes = BTreeMap::new();
        for (key, expression) in &self.extra {
            let expression_error = |fault| Error::Expression {
                location: format!("the `extra` attribute {key}"),
                fault,
            };
            let values = to_strings(token.evaluate(expression).map_err(expression_error)?);
            let mut values = values.ok_or_else(|| {
                expression_error(EvalError::Failed(
                    "it must return a string or a list of strings".into(),
                ))
            })?;

            if !values.iter().all(|value| is_header_safe(value)) {
                values.retain(|value| is_header_safe(value));
                warnings.push(format!(
                    "a value of the `extra` attribute {key} is omitted, because it contains a \
                     control character such as a line break, or begins or ends with a space: \
                     correct it at the identity provider"
                ));
            }

            if !values.is_empty() {
                attributes.insert(key.clone(), values);
            }
        }

        Ok(attributes)
    }
}

/// The number of bytes that groups count against [`limit::NAMES`], including each one's overhead in
/// a certificate or token.
pub(crate) fn groups_size(groups: &[String]) -> usize {
    groups.iter().map(|group| group.len() + 12).sum()
}

/// Whether an impersonation header carries this value unchanged (RFC 9110, section 5.5).
fn is_header_safe(value: &str) -> bool {
    value.trim_ascii() == value && !value.contains(|c: char| c.is_ascii_control() && c != '\t')
}

#[cfg(test)]
mod tests;
