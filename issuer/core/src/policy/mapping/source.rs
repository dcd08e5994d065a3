//! The source of a username, group or UID: a claim, or an expression over all claims.

use std::cell::OnceCell;

use cel::Value as Outcome;
use serde_json::{Map, Value};

use super::expression::{EvalError, Expression, Variable};
use super::{Error, NameKind, standard_scope};

const WRONG_TYPE: &str = "has the wrong type: it must be a string (or, for groups, a list of strings)";
/// The hint for nested claims, which Keycloak uses for roles.
const NESTED: &str = "contains nested claims, but `claim` supports only top-level claims. Select the nested claim with an `expression` \
                      such as `claims.realm_access.roles`, or configure the identity provider to send the values in a top-level claim";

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

impl NameSource {
    /// The prefix that all names from this source share; `None` if the source never returns a name.
    pub fn prefix(&self) -> Option<&str> {
        match self {
            Self::Claim(claim) => Some(&claim.prefix),
            Self::Expression(expression) => expression.static_prefix(),
        }
    }

    /// The claims that this source reads.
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
                None | Some(Value::Null) => Err(self.missing(kind, claim)),
                Some(Value::String(text)) => Ok((prefix, text.clone())),
                Some(other) => Err(wrong_type(kind, claim, other)),
            },
            NameSource::Expression(expression) => match self.outcome(kind, expression)? {
                Outcome::String(text) => Ok(("", text.to_string())),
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
                let values = to_strings(self.outcome(kind, expression)?).ok_or(Error::NotAString(kind))?;
                return Ok(("", values));
            }
        };
        let wrong = |value| wrong_type(kind, claim, value);
        let values = match self.get(claim) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::String(one)) => vec![one.clone()],
            Some(Value::Array(list)) => {
                let values = list
                    .iter()
                    .map(|value| value.as_str().map(str::to_owned).ok_or_else(|| wrong(value)));
                values.collect::<Result<_, _>>()?
            }
            Some(other) => return Err(wrong(other)),
        };
        Ok((prefix, values))
    }

    fn outcome(&self, kind: NameKind, expression: &Expression) -> Result<Outcome, Error> {
        self.evaluate(expression).map_err(|fault| match fault {
            EvalError::Missing { claim, hint } => Error::Missing { kind, claim, hint },
            fault => Error::Expression {
                location: format!("the {}", kind.key()),
                fault,
            },
        })
    }

    /// Evaluates an expression over the claims.
    pub(super) fn evaluate(&self, expression: &Expression) -> Result<Outcome, EvalError> {
        let variable = self.variable.get_or_init(|| Variable::new("claims", self.claims));
        expression.evaluate(variable).map_err(|fault| match fault {
            EvalError::NoKey(claim)
                if expression.claims().any(|read| read == claim) && !self.claims.contains_key(&claim) =>
            {
                let hint = self.hint(&claim);
                EvalError::Missing { claim, hint }
            }
            fault => fault,
        })
    }

    fn missing(&self, kind: NameKind, claim: &str) -> Error {
        Error::Missing {
            kind,
            claim: claim.to_owned(),
            hint: self.hint(claim),
        }
    }

    /// Advice on how to get a missing claim into the token.
    pub(super) fn hint(&self, claim: &str) -> String {
        // The token has a reference to the claim instead of its values (a distributed claim, OpenID Connect Core section 5.6.2). Entra ID
        // does this for users with more than 200 groups.
        if self
            .get("_claim_names")
            .is_some_and(|names| names.get(claim).is_some())
        {
            return "it has too many values, so the identity provider omits it. In Entra ID, choose *Groups assigned to the \
                    application* for this claim"
                .into();
        }
        if let Some((outer, _)) = claim.split_once('.')
            && self.get(outer).is_some_and(Value::is_object)
        {
            return format!("`{outer}` {NESTED}");
        }
        let scope = standard_scope(claim);
        if self
            .requested_scopes
            .iter()
            .any(|requested| requested == scope.unwrap_or(claim))
        {
            return "configure the identity provider to include it in ID tokens, or use another claim in \
             `authentication.jwt[].claimMappings` in the issuer's configuration"
                .into();
        }
        format!(
            "add {} to `authentication.jwt[].clients[].scopes` in the issuer's configuration, or add a mapper for ID tokens at the \
             identity provider",
            scope.map_or("the scope that provides it".into(), |scope| format!(
                "the scope `{scope}`"
            ))
        )
    }
}

/// Converts an expression's result to names. As in the API server, empty strings are dropped.
pub(super) fn to_strings(outcome: Outcome) -> Option<Vec<String>> {
    let values = match outcome {
        Outcome::Null => Vec::new(),
        Outcome::String(one) => vec![one.to_string()],
        Outcome::List(list) => {
            let text = |value: &Outcome| match value {
                Outcome::String(text) => Some(text.to_string()),
                _ => None,
            };
            list.iter().map(text).collect::<Option<_>>()?
        }
        _ => return None,
    };
    Some(values.into_iter().filter(|text| !text.is_empty()).collect())
}

fn wrong_type(kind: NameKind, claim: &str, value: &Value) -> Error {
    Error::WrongType {
        kind,
        claim: claim.to_owned(),
        problem: if value.is_object() { NESTED } else { WRONG_TYPE },
    }
}
