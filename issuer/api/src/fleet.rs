//! The syntax of names and labels in a fleet file, which lists clusters.
//! `gatepass-issuer fleet-entry` writes them, and `kubectl gatepass setup --fleet` reads them.

/// The maximum length of a cluster name, a label value, and a label key without its prefix.
const MAX_NAME_LENGTH: usize = 63;
const MAX_PREFIX_LENGTH: usize = 253;

/// Why a name or label is invalid. The message completes a sentence that starts with the rejected
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SyntaxError {
    /// A cluster name, a label value or the name part of a label key is invalid.
    #[error(
        "must be 1 to 63 letters, digits, '-', '_' or '.', and start and end with a letter or digit"
    )]
    Name,
    /// The prefix of a label key is invalid.
    #[error("must have a lowercase DNS name before the '/'")]
    Prefix,
}

/// Checks a cluster's name. It becomes the name of a kubeconfig context, so it must be safe to
/// paste into a shell.
pub fn check_name(name: &str) -> Result<(), SyntaxError> {
    let is_valid = name.len() <= MAX_NAME_LENGTH && is_name_part(name, "-_.");
    is_valid.then_some(()).ok_or(SyntaxError::Name)
}

/// Checks a label key by the rules of Kubernetes: a name with an optional prefix, as in
/// `example.com/team`.
pub fn check_label_key(key: &str) -> Result<(), SyntaxError> {
    let Some((prefix, name)) = key.split_once('/') else {
        return check_name(key);
    };
    let is_dns_name = prefix.len() <= MAX_PREFIX_LENGTH
        && prefix.split('.').all(|part| is_name_part(part, "-"))
        && !prefix.contains(|c: char| c.is_ascii_uppercase());
    is_dns_name.then_some(()).ok_or(SyntaxError::Prefix)?;
    check_name(name)
}

/// Checks a label value by the rules of Kubernetes. It may be empty.
pub fn check_label_value(value: &str) -> Result<(), SyntaxError> {
    if value.is_empty() {
        Ok(())
    } else {
        check_name(value)
    }
}

/// Whether `text` starts and ends with an ASCII letter or digit, and has only those and
/// `punctuation` in between.
fn is_name_part(text: &str, punctuation: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text
            .chars()
            .all(|c| is_alphanumeric(c) || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_kubernetes_label_syntax() {
        for key in ["env", "a", "A_b.c-9", "example.com/team", &"a".repeat(63)] {
            assert_eq!(check_label_key(key), Ok(()), "{key}");
        }
        for key in [
            "",
            "-a",
            "a-",
            "a b",
            "a,b",
            "ä",
            "a/",
            "a/b/c",
            &"a".repeat(64),
        ] {
            assert_eq!(check_label_key(key), Err(SyntaxError::Name), "{key}");
        }
        for key in ["/a", "Example.com/a", "a..b/c", "a_b/c"] {
            assert_eq!(check_label_key(key), Err(SyntaxError::Prefix), "{key}");
        }
        assert_eq!(check_label_value(""), Ok(()));
        assert_eq!(check_label_value("a/b"), Err(SyntaxError::Name));
    }
}
