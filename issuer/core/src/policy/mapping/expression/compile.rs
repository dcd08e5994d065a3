//! Parses an expression once, and rewrites its tree to call the functions of [`super::functions`].
//! The API server's implementation is in k8s.io/apiserver, `pkg/authentication/cel` and
//! `pkg/cel/environment`.

use std::collections::BTreeSet;

use cel::common::ast::{CallExpr, EntryExpr, Expr, IdedExpr, LiteralValue, operators as op};

use super::functions::{self, compile_pattern};
use super::{ENV, MAX_SOURCE_LEN, field_name, lists};

/// The maximum nesting depth. Each level uses stack during evaluation.
const MAX_DEPTH: usize = 64;

/// The functions that behave as they do in the API server, grouped by number of arguments. A
/// method's receiver is its first argument.
const FUNCTIONS: [&[&str]; 4] = [
    &[
        op::LOGICAL_NOT,
        op::NEGATE,
        op::NOT_STRICTLY_FALSE,
        "bool",
        "distinct",
        "double",
        "dyn",
        "flatten",
        "hasValue",
        "int",
        "join",
        "lowerAscii",
        "size",
        "sort",
        "string",
        "trim",
        "type",
        "upperAscii",
        "value",
    ],
    &[
        op::LOGICAL_AND,
        op::LOGICAL_OR,
        op::EQUALS,
        op::NOT_EQUALS,
        op::LESS,
        op::LESS_EQUALS,
        op::GREATER,
        op::GREATER_EQUALS,
        op::IN,
        op::ADD,
        op::SUBSTRACT,
        op::MULTIPLY,
        op::DIVIDE,
        op::MODULO,
        op::INDEX,
        op::OPT_INDEX,
        op::OPT_SELECT,
        "charAt",
        "contains",
        "endsWith",
        "find",
        "format",
        "indexOf",
        "join",
        "lastIndexOf",
        "matches",
        "or",
        "orValue",
        "sets.contains",
        "sets.equivalent",
        "sets.intersects",
        "split",
        "startsWith",
        "substring",
    ],
    &[op::CONDITIONAL, "replace", "slice", "split", "substring"],
    &["replace"],
];
/// The names that the result of `type` can be compared with.
const TYPES: [&str; 7] = [
    "bool",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "string",
];
const MEMBER_OPERATORS: [&str; 3] = [op::INDEX, op::OPT_INDEX, op::OPT_SELECT];
/// These operators only test booleans or pass a value through, so their arguments are not charged
/// to the evaluation's cost budget.
const LOGIC_OPERATORS: [&str; 4] = [
    op::CONDITIONAL,
    op::LOGICAL_AND,
    op::LOGICAL_OR,
    op::LOGICAL_NOT,
];

/// Why an expression is rejected when the configuration loads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    #[error("it is longer than {MAX_SOURCE_LEN} bytes")]
    TooLong,
    #[error("line {line}, column {column}: {problem}")]
    Syntax {
        line: isize,
        column: isize,
        problem: String,
    },
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("it contains an unsupported literal; use a string, number, boolean, list or map")]
    UnsupportedLiteral,
    #[error("unknown variable `{name}`; use `{variable}.NAME`, where NAME is a field")]
    UnknownVariable {
        name: String,
        variable: &'static str,
    },
    #[error("`{0}` contains an escape sequence that is not supported here; use the form `['a.b']`")]
    EscapedName(String),
    #[error(
        "the function `{name}` with {count} arguments (including a method's receiver) is not \
         supported"
    )]
    UnsupportedFunction { name: String, count: usize },
    #[error("`{name}` requires an optional value, such as `{variable}.?name`")]
    NotOptional {
        name: String,
        variable: &'static str,
    },
    #[error("the pattern of `matches` or `find` must be a string literal")]
    DynamicPattern,
    #[error("`format` must be called on a string literal whose only placeholder is `%s`")]
    UnsupportedFormat,
    #[error("{0}")]
    InvalidPattern(String),
    #[error("failed to start the parser thread: {0}")]
    Thread(String),
    #[error("it could not be parsed")]
    Panicked,
}

/// A rewritten expression and the results of its static analysis.
pub(super) struct Compiled {
    pub(super) tree: IdedExpr,
    pub(super) claims: BTreeSet<String>,
    pub(super) static_prefix: Option<String>,
}

pub(super) fn compile(text: &str, variable: &'static str) -> Result<Compiled, CompileError> {
    let tree = ENV
        .parser()
        .parse(text)
        .map_err(|errors| match errors.errors.first() {
            Some(error) if !error.msg.contains("Recursion limit") => {
                let problem = error.msg.split(" expecting ").next().unwrap_or_default();
                CompileError::Syntax {
                    line: error.pos.0,
                    column: error.pos.1,
                    problem: problem.to_owned(),
                }
            }
            _ => CompileError::TooDeep,
        })?;

    let mut rewriter = Rewriter {
        variable,
        locals: Vec::new(),
        claims: BTreeSet::new(),
        depth: 0,
    };
    let static_prefix = static_prefix(&tree);

    Ok(Compiled {
        tree: rewriter.rewrite(tree)?,
        claims: rewriter.claims,
        static_prefix,
    })
}

struct Rewriter {
    variable: &'static str,
    /// The variables that macros such as `all` and `map` bind to a list's elements.
    locals: Vec<String>,
    claims: BTreeSet<String>,
    depth: usize,
}

impl Rewriter {
    fn rewrite(&mut self, node: IdedExpr) -> Result<IdedExpr, CompileError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(CompileError::TooDeep);
        }

        let expr = match node.expr {
            Expr::Literal(LiteralValue::Bytes(_) | LiteralValue::UInt(_))
            | Expr::Struct(_)
            | Expr::Unspecified => {
                return Err(CompileError::UnsupportedLiteral);
            }
            Expr::Ident(name)
                if !self.locals.contains(&name) && !TYPES.contains(&name.as_str()) =>
            {
                let variable = self.variable;
                return Err(CompileError::UnknownVariable { name, variable });
            }
            literal @ (Expr::Literal(_) | Expr::Ident(_)) => literal,
            Expr::Select(select) if select.test => self.rewrite_member(
                functions::HAS,
                *select.operand,
                string_literal(select.field),
            )?,
            Expr::Select(select) => {
                self.rewrite_member(op::INDEX, *select.operand, string_literal(select.field))?
            }
            Expr::List(mut list) => {
                list.elements = self.rewrite_all(list.elements)?;
                Expr::List(list)
            }
            Expr::Map(mut map) => {
                for entry in &mut map.entries {
                    if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                        entry.key = self.rewrite(std::mem::take(&mut entry.key))?;
                        entry.value = self.rewrite(std::mem::take(&mut entry.value))?;
                    }
                }
                Expr::Map(map)
            }
            Expr::Call(call) => self.rewrite_call(call)?,
            Expr::Comprehension(mut comprehension) => {
                comprehension.iter_range =
                    charge_to_budget(self.rewrite(comprehension.iter_range)?);

                let outer_locals_len = self.locals.len();
                self.locals.extend([
                    comprehension.accu_var.clone(),
                    comprehension.iter_var.clone(),
                ]);
                comprehension.loop_cond = self.rewrite(comprehension.loop_cond)?;
                comprehension.loop_step = self.rewrite(comprehension.loop_step)?;
                comprehension.result = self.rewrite(comprehension.result)?;
                self.locals.truncate(outer_locals_len);
                Expr::Comprehension(comprehension)
            }
        };

        self.depth -= 1;
        Ok(IdedExpr { id: node.id, expr })
    }

    fn rewrite_all(&mut self, nodes: Vec<IdedExpr>) -> Result<Vec<IdedExpr>, CompileError> {
        nodes.into_iter().map(|node| self.rewrite(node)).collect()
    }

    /// Rewrites `operand.key`, `operand[key]`, `operand.?key` or `has(operand.key)`, depending on
    /// `function`.
    fn rewrite_member(
        &mut self,
        function: &str,
        operand: IdedExpr,
        key: IdedExpr,
    ) -> Result<Expr, CompileError> {
        let name = as_string_literal(&key)
            .map(|name| self.field_name(&operand, name))
            .transpose()?;
        let key = name.clone().map_or(key, string_literal);

        let operand = if self.is_variable(&operand) {
            self.claims.extend(name.clone());
            operand
        } else {
            self.rewrite(operand)?
        };

        let function = match function {
            op::OPT_INDEX | op::OPT_SELECT | op::INDEX
                if name.is_some() && (function != op::INDEX || is_optional(&operand)) =>
            {
                functions::OPTIONAL
            }
            function => function,
        };
        Ok(call_expr(function, vec![operand, self.rewrite(key)?]))
    }

    /// Resolves escape sequences. The API server does so only along a path from the variable, and
    /// not in a map literal or in the element that a macro binds.
    fn field_name(&self, operand: &IdedExpr, name: &str) -> Result<String, CompileError> {
        match field_name::unescape(name) {
            Some(unescaped) if unescaped == name || self.is_variable(path_root(operand)) => {
                Ok(unescaped)
            }
            _ => Err(CompileError::EscapedName(name.to_owned())),
        }
    }

    fn is_variable(&self, node: &IdedExpr) -> bool {
        self.is_global(node, self.variable)
    }

    /// Whether the node is this identifier, and no macro has bound it.
    fn is_global(&self, node: &IdedExpr, global: &str) -> bool {
        matches!(&node.expr, Expr::Ident(name) if name == global && !self.locals.contains(name))
    }

    fn rewrite_call(&mut self, mut call: CallExpr) -> Result<Expr, CompileError> {
        // The parser reads `sets.contains(a, b)` as a method of a variable.
        let namespace = call.target.take_if(|target| self.is_global(target, "sets"));
        if namespace.is_some() {
            call.func_name.insert_str(0, "sets.");
        }

        let name = call.func_name.as_str();
        let count = call.args.len() + usize::from(call.target.is_some());
        let supported = count.checked_sub(1).and_then(|index| FUNCTIONS.get(index));
        if !supported.is_some_and(|supported| supported.contains(&name)) {
            return Err(CompileError::UnsupportedFunction {
                name: name.to_owned(),
                count,
            });
        }

        if MEMBER_OPERATORS.contains(&name) {
            let key = call.args.remove(1);
            return self.rewrite_member(name, call.args.remove(0), key);
        }

        // A call on an `@` variable was generated by a macro such as `map`. Its values were already
        // charged to the cost budget.
        let is_generated =
            |arg: &IdedExpr| matches!(&arg.expr, Expr::Ident(name) if name.starts_with('@'));
        let is_free = LOGIC_OPERATORS.contains(&name) || call.args.iter().any(is_generated);
        let charge_unless_free = |node| {
            if is_free {
                node
            } else {
                charge_to_budget(node)
            }
        };

        call.args = self
            .rewrite_all(call.args)?
            .into_iter()
            .map(charge_unless_free)
            .collect();
        if let Some(target) = call.target.take() {
            call.target = Some(Box::new(charge_unless_free(self.rewrite(*target)?)));
        }

        let needs_optional = ["hasValue", "or", "orValue", "value"].contains(&name);
        if needs_optional && !call.target.as_deref().is_some_and(is_optional) {
            return Err(CompileError::NotOptional {
                name: name.to_owned(),
                variable: self.variable,
            });
        }

        if is_free {
            return Ok(Expr::Call(call));
        }
        adapt_call(call)
    }
}

/// Replaces or guards the crate's function if it differs from the API server's, or is expensive.
fn adapt_call(mut call: CallExpr) -> Result<Expr, CompileError> {
    let replacement = match call.func_name.as_str() {
        op::ADD => functions::ADD,
        op::IN => functions::IN,
        "find" => check_pattern(&call).map(|()| functions::FIND)?,
        "matches" => check_pattern(&call).map(|()| functions::MATCHES)?,
        "join" if !call.args.is_empty() => lists::JOIN,
        "replace" => functions::REPLACE,
        "sets.contains" => lists::CONTAINS,
        "sets.equivalent" => lists::EQUIVALENT,
        "sets.intersects" => lists::INTERSECTS,
        "string" => functions::STRING,
        "double" | op::DIVIDE | op::MULTIPLY => {
            let result = IdedExpr {
                id: 0,
                expr: Expr::Call(call),
            };
            return Ok(call_expr(functions::FINITE, vec![result]));
        }
        "distinct" => {
            call.target = call
                .target
                .map(|list| wrap(lists::SPEND_ON_PAIRS, *list).into());
            return Ok(Expr::Call(call));
        }
        // The crate formats values other than strings differently.
        "format" => {
            let template = call.target.as_deref().and_then(as_string_literal);
            if template.is_none_or(|template| template.replace("%s", "").contains('%')) {
                return Err(CompileError::UnsupportedFormat);
            }
            call.args = vec![wrap(lists::ONLY_STRINGS, call.args.remove(0))];
            return Ok(Expr::Call(call));
        }
        _ => return Ok(Expr::Call(call)),
    };

    let target = call.target.map(|target| *target);
    Ok(call_expr(
        replacement,
        target.into_iter().chain(call.args).collect(),
    ))
}

fn check_pattern(call: &CallExpr) -> Result<(), CompileError> {
    let pattern = call.args.last().and_then(as_string_literal);
    let pattern = pattern.ok_or(CompileError::DynamicPattern)?;
    compile_pattern(pattern)
        .map(drop)
        .map_err(CompileError::InvalidPattern)
}

/// The `a` of `a.b[0].?c`.
fn path_root(mut node: &IdedExpr) -> &IdedExpr {
    loop {
        node = match &node.expr {
            Expr::Select(select) => &select.operand,
            Expr::Call(call) if MEMBER_OPERATORS.contains(&call.func_name.as_str()) => {
                &call.args[0]
            }
            _ => return node,
        };
    }
}

fn as_string_literal(node: &IdedExpr) -> Option<&str> {
    match &node.expr {
        Expr::Literal(LiteralValue::String(text)) => Some(text.inner()),
        _ => None,
    }
}

/// Passes a subexpression's value through a function.
fn wrap(function: &str, node: IdedExpr) -> IdedExpr {
    IdedExpr {
        id: node.id,
        expr: call_expr(function, vec![node]),
    }
}

fn string_literal(text: String) -> IdedExpr {
    IdedExpr {
        id: 0,
        expr: Expr::Literal(LiteralValue::String(text.into())),
    }
}

fn call_expr(function: &str, args: Vec<IdedExpr>) -> Expr {
    Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args,
    })
}

/// Wraps a subexpression so that its value is charged to the budget before it is used.
fn charge_to_budget(node: IdedExpr) -> IdedExpr {
    match node.expr {
        Expr::Literal(_) => node,
        _ => wrap(functions::SPEND, node),
    }
}

/// Whether a rewritten subexpression returns a CEL optional value.
fn is_optional(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Call(call) if call.func_name == functions::SPEND => is_optional(&call.args[0]),
        Expr::Call(call) => {
            [functions::OPTIONAL, op::OPT_INDEX, "or"].contains(&call.func_name.as_str())
        }
        _ => false,
    }
}

/// The constant prefix that all of a subexpression's results share; `None` if it never returns a
/// string.
fn static_prefix(node: &IdedExpr) -> Option<String> {
    match &node.expr {
        Expr::Literal(LiteralValue::String(text)) => Some(text.inner().to_owned()),
        Expr::Literal(LiteralValue::Null) => None,
        Expr::List(list) => common_prefix(&list.elements),
        Expr::Call(call) => match (call.func_name.as_str(), call.args.as_slice()) {
            (op::CONDITIONAL, [_, branches @ ..]) => common_prefix(branches),
            (op::ADD, [first, _]) if is_string(first) => static_prefix(first),
            (op::ADD, lists) => common_prefix(lists),
            _ => Some(String::new()),
        },
        Expr::Comprehension(comprehension) => match appended_element(&comprehension.loop_step) {
            // `filter` leaves the elements as they are.
            Some(IdedExpr {
                expr: Expr::Ident(name),
                ..
            }) if *name == comprehension.iter_var => static_prefix(&comprehension.iter_range),
            Some(element) => static_prefix(element),
            None => Some(String::new()),
        },
        _ => Some(String::new()),
    }
}

/// The element that `map` or `filter` appends in each step.
fn appended_element(step: &IdedExpr) -> Option<&IdedExpr> {
    let Expr::Call(call) = &step.expr else {
        return None;
    };

    match (call.func_name.as_str(), call.args.as_slice()) {
        (op::CONDITIONAL, [_, step, _]) => appended_element(step),
        (
            op::ADD,
            [
                _,
                IdedExpr {
                    expr: Expr::List(list),
                    ..
                },
            ],
        ) => list.elements.first(),
        _ => None,
    }
}

/// Whether a subexpression is known to be a string rather than a list.
fn is_string(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Literal(LiteralValue::String(_)) => true,
        Expr::Call(call) => match (call.func_name.as_str(), call.args.as_slice()) {
            (op::ADD, [first, second]) => is_string(first) || is_string(second),
            (op::CONDITIONAL, [_, branches @ ..]) => branches.iter().all(is_string),
            _ => false,
        },
        _ => false,
    }
}

fn common_prefix(nodes: &[IdedExpr]) -> Option<String> {
    nodes
        .iter()
        .filter_map(static_prefix)
        .reduce(|mut prefix, other| {
            let matching_chars = prefix
                .chars()
                .zip(other.chars())
                .take_while(|(a, b)| a == b);
            prefix.truncate(matching_chars.map(|(c, _)| c.len_utf8()).sum());
            prefix
        })
}
