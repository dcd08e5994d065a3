//! The Common Expression Language (CEL) expressions of the API server's
//! AuthenticationConfiguration, evaluated by the `cel` crate.
//!
//! An expression must have the same meaning as in the API server, and must finish quickly. However,
//! the `cel` crate has a different set of functions, returns different results for some of them,
//! and has no cost limit. So [`compile`] rejects anything that the API server could interpret
//! differently, and [`functions`] implements the rest as the API server does and tracks the cost.

mod case;
mod compile;
mod field_name;
mod functions;
mod lists;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::{fmt, thread};

use cel::{Context, Env, ExecutionError, Value};
pub use compile::CompileError;
use compile::Compiled;
use serde_json::{Map, Value as Json};

/// The maximum length of an expression, in bytes.
const MAX_SOURCE_LEN: usize = 4096;
/// A stack size that is enough to parse any expression. Only the part that is used takes memory.
const PARSER_STACK_SIZE: usize = 256 * 1024 * 1024;

#[derive(Clone)]
pub struct Expression {
    source: String,
    compiled: Arc<Compiled>,
}

/// The variable that an expression reads, `claims` or `user`, with its value.
pub struct Variable(Context<'static, 'static>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    #[error("needs the claim `{claim}`, which is missing from the ID token: {hint}")]
    Missing { claim: String, hint: String },
    #[error("failed: no such key `{0}`")]
    NoKey(String),
    #[error("failed: {0}")]
    Failed(String),
    #[error("exceeds the cost limit for this token")]
    TooExpensive,
}

impl Expression {
    pub fn new(text: &str, variable: &'static str) -> Result<Self, CompileError> {
        if text.len() > MAX_SOURCE_LEN {
            return Err(CompileError::TooLong);
        }

        // Parsing needs more stack than most threads have.
        let compiled = thread::scope(|scope| {
            let builder = thread::Builder::new().stack_size(PARSER_STACK_SIZE);
            let parser = builder.spawn_scoped(scope, || compile::compile(text, variable));
            let result = parser
                .map_err(|error| CompileError::Thread(error.to_string()))?
                .join();
            result.unwrap_or(Err(CompileError::Panicked))
        })?;

        Ok(Self {
            source: text.to_owned(),
            compiled: Arc::new(compiled),
        })
    }

    pub fn evaluate(&self, variable: &Variable) -> Result<Value, EvalError> {
        let value = functions::within_budget(|| variable.0.resolve(&self.compiled.tree));
        value
            .ok_or(EvalError::TooExpensive)?
            .map_err(|error| match error {
                ExecutionError::NoSuchKey(key) => EvalError::NoKey(key.to_string()),
                error => EvalError::Failed(error.to_string()),
            })
    }

    /// The expression as written in the configuration.
    pub fn source(&self) -> &str {
        &self.source
    }

    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.compiled.claims.iter().map(String::as_str)
    }

    /// The constant prefix that all of the expression's results share, as far as static analysis
    /// can determine it. `None` if the expression never returns a string.
    pub fn static_prefix(&self) -> Option<&str> {
        self.compiled.static_prefix.as_deref()
    }
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Expression {}

impl Variable {
    pub fn new(name: &'static str, value: &Map<String, Json>) -> Self {
        let mut context = Context::with_env(Arc::clone(&ENV));
        context.add_variable_from_value(name, to_cel_map(value));
        Self(context)
    }
}

/// Converts JSON as the API server does: all numbers are floating-point.
fn to_cel_value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(boolean) => Value::Bool(*boolean),
        Json::Number(number) => Value::Float(number.as_f64().unwrap_or(f64::NAN)),
        Json::String(text) => text.as_str().into(),
        Json::Array(list) => list.iter().map(to_cel_value).collect::<Vec<_>>().into(),
        Json::Object(members) => to_cel_map(members),
    }
}

fn to_cel_map(members: &Map<String, Json>) -> Value {
    let members = members
        .iter()
        .map(|(name, json)| (name.as_str(), to_cel_value(json)));
    members.collect::<HashMap<_, _>>().into()
}

static ENV: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    env.set_error_on_duplicate_map_keys(false);

    let result = env.add_extension(cel::extensions::strings);
    result
        .and_then(|()| env.add_extension(cel::extensions::lists))
        .and_then(|()| lists::register(&mut env))
        .and_then(|()| functions::register(&mut env))
        .expect("the function names are unique");

    Arc::new(env)
});

#[cfg(test)]
mod tests;
