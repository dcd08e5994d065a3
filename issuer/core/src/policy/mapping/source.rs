//! The source of a username, group or UID: a claim, or an expression over all claims.

use std::cell::OnceCell;

use cel::Value as CelValue;
use serde_json::{Map, Value};
use strsim::osa_distance;

use super::expression::{EvalError, Expression, Variable};
use super::{Error, NameKind, google, standard_scope};
use crate::encoding::escape::sanitize;

const MAX_NAME_BYTES: usize = 128;
const WRONG_TYPE: &str =
    "has the wrong type: it must be a string (or, for groups, a list of strings)";
/// The hint for nested claims, which Keycloak uses for roles.
const NESTED_CLAIMS_HINT: &str = "contains nested claims, but `claim` supports only top-level \
    claims. Select the nested claim with an `expression` such as `claims.realm_access.roles`, or \
    configure the identity provider to send the values in a top-level claim";

/// A claim whose value gets a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixedClaim {
    /// Name of a top-level claim.
    pub claim: String,
    pub prefix: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameSource {
    Claim(PrefixedClaim),
    Expression(Expression),
}

/// Advice for a claim that the token has only as a reference.
pub(super) const TOO_MANY_VALUES_HINT: &str = "it has too many values, so the identity provider \
    omits it. In Entra ID, choose \"Groups assigned to the application\" for this claim";

impl NameSource {
    /// The prefix that all names from this source share; `None` if the source never returns a name.
    pub fn prefix(&self) -> Option<&str> {
        match self {
            Self::Claim(claim) => Some(&claim.prefix),
            Self::Expression(expression) => expression.static_prefix(),
        }
    }

    pub fn claims(&self) -> Vec<&str> {
        match self {
            Self::Claim(claim) => vec![&claim.claim],
            Self::Expression(expression) => expression.claims().collect(),
        }
    }
}

/// A token's claims, prepared for evaluating name sources and rules.
pub(super) struct TokenClaims<'a> {
    claims: &'a Map<String, Value>,
    /// The OAuth scopes that the login requested.
    requested_scopes: &'a [String],
    variable: OnceCell<Variable>,
}

impl<'a> TokenClaims<'a> {
    pub(super) fn new(claims: &'a Map<String, Value>, requested_scopes: &'a [String]) -> Self {
        Self {
            claims,
            requested_scopes,
            variable: OnceCell::new(),
        }
    }

    pub(super) fn get(&self, claim: &str) -> Option<&'a Value> {
        self.claims.get(claim)
    }

    /// The prefix and the single string that a source yields.
    pub(super) fn string<'s>(
        &self,
        kind: NameKind,
        source: &'s NameSource,
    ) -> Result<(&'s str, String), Error> {
        match source {
            NameSource::Claim(PrefixedClaim { claim, prefix }) => match self.get(claim) {
                None | Some(Value::Null) => Err(Error::Missing {
                    kind,
                    claim: claim.clone(),
                    hint: self.missing_claim_hint(claim),
                }),
                Some(Value::String(text)) => Ok((prefix, text.clone())),
                Some(other) => Err(wrong_type_error(kind, claim, other)),
            },
            NameSource::Expression(expression) => match self.evaluate_name(kind, expression)? {
                CelValue::String(text) => Ok(("", text.to_string())),
                _ => Err(Error::NotAString(kind)),
            },
        }
    }

    /// The prefix and all strings that a source yields.
    pub(super) fn strings<'s>(
        &self,
        kind: NameKind,
        source: &'s NameSource,
    ) -> Result<(&'s str, Vec<String>), Error> {
        let (claim, prefix) = match source {
            NameSource::Claim(PrefixedClaim { claim, prefix }) => (claim, prefix),
            NameSource::Expression(expression) => {
                let values = to_strings(self.evaluate_name(kind, expression)?)
                    .ok_or(Error::NotAString(kind))?;
                return Ok(("", values));
            }
        };

        let type_error = |value| wrong_type_error(kind, claim, value);
        let values = match self.get(claim) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::String(text)) => vec![text.clone()],
            Some(Value::Array(list)) => {
                let values = list.iter().map(|value| {
                    value
                        .as_str()
                        .map(str::to_owned)
                        .ok_or_else(|| type_error(value))
                });
                values.collect::<Result<_, _>>()?
            }
            Some(other) => return Err(type_error(other)),
        };

        Ok((prefix, values))
    }

    fn evaluate_name(&self, kind: NameKind, expression: &Expression) -> Result<CelValue, Error> {
        self.evaluate(expression).map_err(|fault| match fault {
            EvalError::Missing { claim, mut hint } => {
                if matches!(kind, NameKind::Group) {
                    hint += &self.suggest_groups_claims();
                }
                Error::Missing { kind, claim, hint }
            }
            fault => Error::Expression {
                location: format!("the {}", kind.key()),
                fault,
            },
        })
    }

    pub(super) fn evaluate(&self, expression: &Expression) -> Result<CelValue, EvalError> {
        let variable = self
            .variable
            .get_or_init(|| Variable::new("claims", self.claims));

        expression.evaluate(variable).map_err(|fault| match fault {
            EvalError::NoKey(claim)
                if expression.claims().any(|name| name == claim)
                    && !self.claims.contains_key(&claim) =>
            {
                let hint = self.missing_claim_hint(&claim);
                EvalError::Missing { claim, hint }
            }
            fault => fault,
        })
    }

    /// A sentence to append to a hint, which names the claims that may hold the user's groups. It
    /// is empty if the token has none.
    pub(super) fn suggest_groups_claims(&self) -> String {
        const MAX_CLAIMS: usize = 5;
        const OTHER_LISTS: [&str; 4] = ["aud", "amr", "acrs", "allowed-origins"];

        let candidates = self.claims.iter().filter(|(name, value)| match value {
            Value::Array(_) => !OTHER_LISTS.contains(&name.as_str()),
            // Some providers send a single group as a string.
            Value::String(_) => ["group", "role"]
                .iter()
                .any(|word| name.to_lowercase().contains(word)),
            _ => false,
        });

        let names = candidates.map(|(name, _)| format!("`{}`", sanitize(name, MAX_NAME_BYTES)));
        let names: Vec<_> = names.take(MAX_CLAIMS).collect();
        if names.is_empty() {
            return String::new();
        }

        format!(
            ". If the groups are in {}, which the token has, set `claimMappings.groups` to that \
             claim",
            names.join(" or ")
        )
    }

    /// Whether the token has a reference to the claim instead of its values (OpenID Connect Core
    /// section 5.6.2). Entra ID does this for users with more than 200 groups.
    pub(super) fn is_distributed(&self, claim: &str) -> bool {
        let has_value = self.get(claim).is_some_and(|value| !value.is_null());
        let has_reference = self
            .get("_claim_names")
            .is_some_and(|names| names.get(claim).is_some());

        has_reference && !has_value
    }

    /// Advice on how to get a missing claim into the token.
    pub(super) fn missing_claim_hint(&self, claim: &str) -> String {
        if self.is_distributed(claim) {
            return TOO_MANY_VALUES_HINT.into();
        }

        if let Some((outer, _)) = claim.split_once('.')
            && self.get(outer).is_some_and(Value::is_object)
        {
            return format!("`{outer}` {NESTED_CLAIMS_HINT}");
        }

        if let Some(similar) = self.claims.keys().find(|name| is_misspelling(claim, name)) {
            return format!(
                "the token has `{}`, so check the claim's name in the issuer's configuration",
                sanitize(similar, MAX_NAME_BYTES)
            );
        }

        let scope = standard_scope(claim);
        let is_requested = self
            .requested_scopes
            .iter()
            .any(|requested| requested == scope.unwrap_or(claim));

        let issuer = self.get("iss").and_then(Value::as_str);
        let lacks_email_scope = claim == "email" && !is_requested;
        if issuer.is_some_and(google::is_issuer) && !lacks_email_scope {
            return google::MISSING_CLAIM_HINT.into();
        }

        if is_requested {
            return "configure the identity provider to include it in ID tokens, or use another \
                    claim in `authentication.jwt[].claimMappings` in the issuer's configuration"
                .into();
        }

        format!(
            "add {} to `authentication.jwt[].clients[].scopes` in the issuer's configuration, or \
             add a mapper for ID tokens at the identity provider",
            scope.map_or("the scope that provides it".into(), |scope| format!(
                "the scope `{scope}`"
            ))
        )
    }
}

/// Whether an operator who configured the missing claim `configured` probably meant the token's
/// claim `actual`.
fn is_misspelling(configured: &str, actual: &str) -> bool {
    // Short names such as `oid` and `sid` are all alike.
    let tolerance = (configured.len() / 4).min(2);
    let is_similar = actual.len() <= MAX_NAME_BYTES
        && osa_distance(&configured.to_lowercase(), &actual.to_lowercase()) <= tolerance;
    let is_common_mistake = configured == "username" && actual == "preferred_username";

    (is_similar && configured != actual) || is_common_mistake
}

/// Converts an expression's result to strings; `None` unless it is a string, a list of strings or
/// null. As in the API server, empty strings are dropped.
pub(super) fn to_strings(result: CelValue) -> Option<Vec<String>> {
    let values = match result {
        CelValue::Null => Vec::new(),
        CelValue::String(text) => vec![text.to_string()],
        CelValue::List(list) => {
            let as_string = |value: &CelValue| match value {
                CelValue::String(text) => Some(text.to_string()),
                _ => None,
            };
            list.iter().map(as_string).collect::<Option<_>>()?
        }
        _ => return None,
    };

    Some(values.into_iter().filter(|text| !text.is_empty()).collect())
}

fn wrong_type_error(kind: NameKind, claim: &str, value: &Value) -> Error {
    Error::WrongType {
        kind,
        claim: claim.to_owned(),
        problem: if value.is_object() {
            NESTED_CLAIMS_HINT
        } else {
            WRONG_TYPE
        },
    }
}
