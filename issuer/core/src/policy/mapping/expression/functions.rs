//! Replacements for the `cel` crate's functions that differ from the API server's, and the cost
//! budget of an evaluation.

use std::borrow::Cow;
use std::cell::Cell;

use cel::common::types::{
    CelBool, CelDouble, CelInt, CelMapKey, CelOptional, CelString, DYN_TYPE, INT_TYPE, STRING_TYPE,
};
use cel::common::value::{BuiltinRef, CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError, Value};
use regex_lite::{Regex, RegexBuilder};

use super::case;

/// The cost limit of one evaluation. An evaluation that reaches the limit runs for about 0.1 s.
const BUDGET: usize = 20_000_000;
/// The cost of each value, in addition to its bytes.
const VALUE_COST: usize = 30;
/// The cost of each byte that is matched against a pattern.
const MATCH_COST_PER_BYTE: usize = 100;
/// The maximum size of a compiled pattern, in bytes.
const MAX_PATTERN_SIZE: usize = 50_000;

const CANNOT_IGNORE_CASE: &str =
    "case-insensitive matching is not supported for this pattern and non-ASCII text";

pub(super) const ADD: &str = "@add";
pub(super) const FIND: &str = "@find";
pub(super) const FINITE: &str = "@finite";
pub(super) const HAS: &str = "@has";
pub(super) const IN: &str = "@is_in";
pub(super) const MATCHES: &str = "@matches";
pub(super) const OPTIONAL: &str = "@optional";
pub(super) const REPLACE: &str = "@replace";
pub(super) const SPEND: &str = "@spend";
pub(super) const STRING: &str = "@string";

pub(super) type Result<T> = std::result::Result<T, ExecutionError>;

/// Registers the replacement functions. Their names start with `@`, so an expression cannot call
/// them directly.
pub(super) fn register(env: &mut Env) -> std::result::Result<(), DeclarationError> {
    env.add_overload(SPEND, SPEND, vec![DYN_TYPE], spend)?;
    env.add_overload(STRING, STRING, vec![DYN_TYPE], string)?;
    env.add_overload(ADD, ADD, vec![DYN_TYPE, DYN_TYPE], sum)?;
    env.add_overload(IN, IN, vec![DYN_TYPE, DYN_TYPE], is_in)?;
    env.add_overload(HAS, HAS, vec![DYN_TYPE, STRING_TYPE], has)?;
    env.add_overload(OPTIONAL, OPTIONAL, vec![DYN_TYPE, STRING_TYPE], optional)?;
    env.add_overload(FINITE, FINITE, vec![DYN_TYPE], finite)?;
    env.add_overload(FIND, FIND, vec![STRING_TYPE, STRING_TYPE], find)?;
    env.add_overload(
        REPLACE,
        "@replace_first",
        vec![STRING_TYPE, STRING_TYPE, STRING_TYPE, INT_TYPE],
        replace,
    )?;
    env.add_overload(MATCHES, MATCHES, vec![STRING_TYPE, STRING_TYPE], matches)?;
    env.add_overload(
        REPLACE,
        REPLACE,
        vec![STRING_TYPE, STRING_TYPE, STRING_TYPE],
        replace,
    )
}

thread_local! {
    /// The remaining budget of the current evaluation.
    static REMAINING: Cell<usize> = const { Cell::new(0) };
}

/// Runs an evaluation. Returns `None` if it exhausted the budget, even if the expression suppressed
/// that error.
pub(super) fn within_budget<T>(evaluate: impl FnOnce() -> T) -> Option<T> {
    REMAINING.set(BUDGET);
    let value = evaluate();
    (REMAINING.get() > 0).then_some(value)
}

pub(super) fn charge(cost: usize) -> Result<()> {
    REMAINING.set(REMAINING.get().saturating_sub(cost));
    match REMAINING.get() {
        0 => Err(error("the cost limit was exceeded")),
        _ => Ok(()),
    }
}

pub(super) fn error(problem: &str) -> ExecutionError {
    ExecutionError::function_error("expression", problem)
}

/// Charges the argument to the budget and returns it.
fn spend<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let value = args.remove(0);
    charge_value(value.as_ref()).map(|()| value)
}

fn charge_value(value: &dyn Val) -> Result<()> {
    charge(VALUE_COST)?;

    match value.as_builtin() {
        BuiltinRef::String(text) => charge(text.len()),
        BuiltinRef::List(list) => list
            .inner()
            .iter()
            .try_for_each(|value| charge_value(value.as_ref())),
        BuiltinRef::Map(map) => map.inner().iter().try_for_each(|(key, value)| {
            charge_value(key.inner())?;
            charge_value(value.as_ref())
        }),
        BuiltinRef::Optional(optional) => optional.option().map_or(Ok(()), charge_value),
        _ => Ok(()),
    }
}

/// Charges for comparing `count` values with each element of `list`.
pub(super) fn charge_comparisons(list: &dyn Val, count: usize) -> Result<()> {
    let before = REMAINING.get();
    charge_value(list)?;

    // A comparison is much cheaper than a step of the interpreter.
    let cost_of_search = (before - REMAINING.get()) / VALUE_COST;
    charge(cost_of_search.saturating_mul(count))
}

/// Returns its argument, unless it is infinite or NaN, which Go parses and prints differently.
fn finite<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let number = args[0].downcast_ref::<CelDouble>();
    if number.is_some_and(|number| !number.inner().is_finite()) {
        return Err(error("the result is not a finite number"));
    }
    Ok(args.remove(0))
}

/// Looks up a member of a value. A lookup on a list is an error; on any other type, an unknown
/// member is absent.
fn member<'v>(parent: &(dyn Val + 'v), name: &CelString<'v>) -> Result<Option<Box<dyn Val + 'v>>> {
    match parent.as_builtin() {
        BuiltinRef::Map(map) => match map.inner().get(&CelMapKey::String(name.clone())) {
            Some(value) => charge_value(value.as_ref()).map(|()| Some(value.clone_as_boxed())),
            None => Ok(None),
        },
        BuiltinRef::List(_) => Err(error("a list has no named fields")),
        BuiltinRef::Optional(optional) => optional
            .option()
            .map_or(Ok(None), |inner| member(inner, name)),
        _ => Ok(None),
    }
}

fn member_from_args<'a, 'b, 'v>(args: &'a [CowVal<'b, 'v>]) -> Result<Option<Box<dyn Val + 'v>>> {
    let name = args[1]
        .downcast_ref::<CelString>()
        .ok_or_else(|| error("a field name must be a string"))?;
    member(args[0].as_ref(), name)
}

/// `has(x.name)`.
fn has<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    Ok(CowVal::owned(CelBool::from(
        member_from_args(&args)?.is_some(),
    )))
}

/// `x.?name`, and `x.name` where `x` is optional.
fn optional<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let value = member_from_args(&args)?;
    Ok(CowVal::owned(
        value.map_or_else(CelOptional::none, CelOptional::of),
    ))
}

/// `x + y`. The crate's version would also append a map's keys to a list.
fn sum<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let (left, right) = (args[0].as_ref(), args[1].as_ref());
    match left.as_adder() {
        Some(adder) if left.get_type() == right.get_type() => {
            Ok(CowVal::Owned(adder.add(right)?.into_owned()))
        }
        _ => Err(error(
            "only two strings, two lists or two numbers can be added",
        )),
    }
}

/// `x in y`. The crate's version fails if `y` is a map and `x` cannot be a key.
fn is_in<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let (element, container) = (args[0].as_ref(), args[1].as_ref());
    let can_be_key = !matches!(
        element.as_builtin(),
        BuiltinRef::List(_) | BuiltinRef::Map(_)
    ) && !is_null(element);
    if matches!(container.as_builtin(), BuiltinRef::Map(_)) && !can_be_key {
        return Ok(CowVal::owned(CelBool::from(false)));
    }

    let container = container
        .as_container()
        .ok_or_else(|| error("`in` needs a list or a map"))?;
    Ok(CowVal::owned(CelBool::from(container.contains(element)?)))
}

fn is_null(value: &dyn Val) -> bool {
    value
        .downcast_ref::<cel::common::types::CelNull>()
        .is_some()
}

/// `string(x)`, with floating-point numbers formatted as in Go.
fn string<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let text = match Value::try_from(args[0].as_ref())? {
        Value::String(text) => text.to_string(),
        Value::Bool(boolean) => boolean.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Float(number) => format_like_go(number),
        _ => return Err(error("`string` needs a string, a number or a boolean")),
    };
    Ok(CowVal::owned(CelString::from(text)))
}

/// Formats like Go's `%g` verb: 100000, but 1e+06.
fn format_like_go(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));

    match exponent.parse::<i32>() {
        Ok(exponent) if !(-4..6).contains(&exponent) => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.abs())
        }
        _ => number.to_string(),
    }
}

/// Compiles a pattern for `matches`. As in Go, classes such as `\d` match only ASCII.
pub(super) fn compile_pattern(text: &str) -> std::result::Result<Regex, String> {
    let regex = RegexBuilder::new(&escape_like_go(text))
        .size_limit(MAX_PATTERN_SIZE)
        .build();
    regex.map_err(|error| format!("the pattern {text:?} is invalid: {error}"))
}

/// Rewrites `\<`, `\>` and the brace of `\b{start}`. They are literal characters in Go, but denote
/// word boundaries in `regex-lite`.
fn escape_like_go(pattern: &str) -> String {
    let rewrite = |part: &str| {
        part.replace(r"\<", r"\x3c")
            .replace(r"\>", r"\x3e")
            .replace(r"\b{start", r"\b\{start")
            .replace(r"\b{end", r"\b\{end")
    };

    // An escaped backslash does not escape the character after it.
    let parts: Vec<_> = pattern.split(r"\\").map(rewrite).collect();
    parts.join(r"\\")
}

pub(super) fn string_arg<'a>(arg: &'a CowVal<'_, '_>) -> &'a str {
    arg.downcast_ref::<CelString>()
        .map_or("", |text| text.inner())
}

/// `x.replace(from, to)`, with an optional count, which is unlimited if it is negative. The cost is
/// charged first, because the result could be gigabytes long.
fn replace<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let input = string_arg(&args[0]);
    let from = string_arg(&args[1]);
    let to = string_arg(&args[2]);
    charge(input.len().saturating_mul(to.len()))?;

    let count = args.get(3).and_then(|count| count.downcast_ref::<CelInt>());
    let count = count.and_then(|count| usize::try_from(*count.inner()).ok());
    let replaced = input.replacen(from, to, count.unwrap_or(usize::MAX));
    Ok(CowVal::owned(CelString::from(replaced)))
}

/// `x.find(pattern)`: the first match, or an empty string.
fn find<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let text = string_arg(&args[0]);
    let (regex, folded) = prepare_search(text, string_arg(&args[1]))?;
    if folded != text {
        return Err(error(CANNOT_IGNORE_CASE));
    }

    let found = regex.find(text).map_or("", |found| found.as_str());
    Ok(CowVal::owned(CelString::from(found.to_owned())))
}

fn matches<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let (regex, text) = prepare_search(string_arg(&args[0]), string_arg(&args[1]))?;
    Ok(CowVal::owned(CelBool::from(regex.is_match(&text))))
}

/// Charges for a search. Returns the pattern and the text, case-folded if necessary.
fn prepare_search<'a>(text: &'a str, pattern: &'a str) -> Result<(Regex, Cow<'a, str>)> {
    charge(text.len().saturating_mul(MATCH_COST_PER_BYTE))?;

    let (pattern, text) =
        case::fold_like_go(pattern, text).ok_or_else(|| error(CANNOT_IGNORE_CASE))?;
    let regex = compile_pattern(&pattern).map_err(|problem| error(&problem))?;
    Ok((regex, text))
}
