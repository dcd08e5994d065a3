//! The API server authorizes a list or watch with `fieldSelector=metadata.name=…` as a request for
//! that name. `kubectl get pod web --watch` and `kubectl wait` send such requests.

use super::parameter;

/// Returns the name that a query selects. When in doubt it returns `None`, which requires the
/// permission for every name.
pub(super) fn selected_name(query: &str) -> Option<String> {
    let selector = parameter(query, "fieldSelector")?;
    if selector.contains('\\') || !has_valid_list_options(query) {
        return None;
    }

    // If there are several names, the API server takes the first in this order.
    let mut terms: Vec<&str> = selector
        .split(',')
        .filter(|term| !term.is_empty())
        .collect();
    terms.sort_unstable();

    let terms: Vec<_> = terms.into_iter().map(split_term).collect::<Option<_>>()?;
    let (_, name) = terms
        .into_iter()
        .find(|(field, _)| *field == "metadata.name")?;

    let is_path_segment = !matches!(name, "." | "..") && !name.contains(['/', '%']);
    is_path_segment.then(|| name.to_owned())
}

/// The API server derives no name if any option is invalid. Label selectors are not parsed here, so
/// none is known to be valid.
fn has_valid_list_options(query: &str) -> bool {
    let is_integer = |name| parameter(query, name).is_none_or(|value| value.parse::<i64>().is_ok());
    let has_labels = parameter(query, "labelSelector").is_some_and(|value| !value.is_empty());

    is_integer("limit") && is_integer("timeoutSeconds") && !has_labels
}

/// Splits a valid term into its field and value. The field keeps the `!` of the operator `!=`.
fn split_term(term: &str) -> Option<(&str, &str)> {
    let (field, mut value) = term.split_once('=')?;
    if !field.ends_with('!') {
        value = value.strip_prefix('=').unwrap_or(value);
    }

    (!value.contains('=')).then_some((field, value))
}
