//! The functions on lists that the `cel` crate lacks, or whose cost can be quadratic.

use cel::common::types::{CelBool, CelString, LIST_TYPE, STRING_TYPE};
use cel::common::value::{BuiltinRef, CowVal, Val};
use cel::{DeclarationError, Env};

use super::functions::{Result, charge, charge_comparisons, error, string_arg};

pub(super) const CONTAINS: &str = "@sets_contains";
pub(super) const EQUIVALENT: &str = "@sets_equivalent";
pub(super) const INTERSECTS: &str = "@sets_intersects";
pub(super) const JOIN: &str = "@join";
pub(super) const ONLY_STRINGS: &str = "@only_strings";
pub(super) const SPEND_ON_PAIRS: &str = "@spend_on_pairs";

pub(super) fn register(env: &mut Env) -> std::result::Result<(), DeclarationError> {
    env.add_overload(CONTAINS, CONTAINS, vec![LIST_TYPE, LIST_TYPE], contains)?;
    env.add_overload(
        EQUIVALENT,
        EQUIVALENT,
        vec![LIST_TYPE, LIST_TYPE],
        equivalent,
    )?;
    env.add_overload(
        INTERSECTS,
        INTERSECTS,
        vec![LIST_TYPE, LIST_TYPE],
        intersects,
    )?;
    env.add_overload(JOIN, JOIN, vec![LIST_TYPE, STRING_TYPE], join)?;
    env.add_overload(ONLY_STRINGS, ONLY_STRINGS, vec![LIST_TYPE], only_strings)?;
    env.add_overload(
        SPEND_ON_PAIRS,
        SPEND_ON_PAIRS,
        vec![LIST_TYPE],
        spend_on_pairs,
    )
}

fn elements<'a, 'v>(list: &'a CowVal<'_, 'v>) -> Result<&'a [Box<dyn Val + 'v>]> {
    match list.as_ref().as_builtin() {
        BuiltinRef::List(list) => Ok(list.inner()),
        _ => Err(error("the function needs a list")),
    }
}

fn strings<'a>(list: &'a CowVal<'_, '_>) -> Result<Vec<&'a str>> {
    let strings = elements(list)?
        .iter()
        .map(|element| match element.as_builtin() {
            BuiltinRef::String(text) => Ok(text.inner()),
            _ => Err(error(
                "the list must contain only strings; convert other values with `string`",
            )),
        });
    strings.collect()
}

/// The number of `candidates` that are in `list`.
fn count_members<'v>(list: &CowVal<'_, 'v>, candidates: &CowVal<'_, 'v>) -> Result<usize> {
    let members = elements(list)?;
    let candidates = elements(candidates)?;
    charge_comparisons(list.as_ref(), candidates.len())?;

    let found = candidates.iter().filter(|candidate| {
        members
            .iter()
            .any(|member| candidate.equals(member.as_ref()))
    });
    Ok(found.count())
}

fn contains_all<'v>(list: &CowVal<'_, 'v>, candidates: &CowVal<'_, 'v>) -> Result<bool> {
    Ok(count_members(list, candidates)? == elements(candidates)?.len())
}

fn contains<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    Ok(CowVal::owned(CelBool::from(contains_all(
        &args[0], &args[1],
    )?)))
}

fn equivalent<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let is_equivalent = contains_all(&args[0], &args[1])? && contains_all(&args[1], &args[0])?;
    Ok(CowVal::owned(CelBool::from(is_equivalent)))
}

fn intersects<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    Ok(CowVal::owned(CelBool::from(
        count_members(&args[0], &args[1])? > 0,
    )))
}

/// `list.join(separator)`. The cost is charged first, because the result could be gigabytes long.
fn join<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    let parts = strings(&args[0])?;
    let separator = string_arg(&args[1]);
    charge(parts.len().saturating_mul(separator.len()))?;
    Ok(CowVal::owned(CelString::from(parts.join(separator))))
}

/// Returns its argument if that is a list of strings.
fn only_strings<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    strings(&args[0])?;
    Ok(args.remove(0))
}

/// Charges for comparing each element with every other one, and returns the list.
fn spend_on_pairs<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>> {
    charge_comparisons(args[0].as_ref(), elements(&args[0])?.len())?;
    Ok(args.remove(0))
}
