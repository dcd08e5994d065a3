//! The validation rules that decide whether a user may log in.

use cel::Value as CelValue;
use serde_json::Value;

use super::Error;
use super::expression::{EvalError, Expression};
use super::source::TokenClaims;

/// A claim validation rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    Claim(RequiredClaim),
    /// An expression over all claims.
    Expression(Condition),
}

/// A claim that every token must have with this value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredClaim {
    /// Name of a top-level claim.
    pub claim: String,
    pub value: String,
}

/// An expression that must be true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub expression: Expression,
    /// The message that the user sees if the expression is not true.
    pub message: String,
}

impl RequiredClaim {
    /// As in the API server, only strings match. `null` equals the empty string, but a missing
    /// claim does not.
    pub(super) fn check(&self, token: &TokenClaims<'_>) -> Result<(), Error> {
        let wrong_type = |found| Error::RuleType {
            claim: self.claim.clone(),
            found,
        };
        let is_match = match token.get(&self.claim) {
            Some(Value::String(text)) => *text == self.value,
            Some(Value::Null) => self.value.is_empty(),
            None => false,
            Some(Value::Bool(_)) => return Err(wrong_type("a boolean")),
            Some(Value::Number(_)) => return Err(wrong_type("a number")),
            Some(Value::Array(_)) => return Err(wrong_type("a list")),
            Some(Value::Object(_)) => return Err(wrong_type("an object")),
        };

        if !is_match {
            return Err(Error::Rule(self.claim.clone()));
        }
        Ok(())
    }
}

impl Condition {
    pub(super) fn check(
        &self,
        location: &str,
        result: Result<CelValue, EvalError>,
    ) -> Result<(), Error> {
        match result {
            Ok(CelValue::Bool(true)) => Ok(()),
            Ok(_) => Err(Error::Condition {
                location: location.to_owned(),
                message: self.message.clone(),
            }),
            Err(fault) => Err(Error::Expression {
                location: location.to_owned(),
                fault,
            }),
        }
    }
}
