//! Case-insensitive patterns. Go ignores the case of all letters, but `regex-lite` does so only for
//! ASCII letters.
//!
//! A case-insensitive pattern with non-ASCII letters must therefore start with `(?i)`, and must not
//! write those letters as ranges or escapes. Otherwise, the issuer refuses the login.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex_lite::Regex;

/// The Kelvin sign and the long s: the only non-ASCII characters that Go folds to ASCII letters.
const FOLDS_TO_ASCII: [char; 2] = ['\u{212a}', '\u{17f}'];

/// A flag group that turns on `i`, such as `(?i)` or `(?si:`.
static IGNORE_CASE_FLAG: LazyLock<Regex> = LazyLock::new(|| regex(r"\(\?[a-zA-Z]*i[a-zA-Z-]*[:)]"));
/// An escape that can stand for a non-ASCII character.
static CODE_POINT_ESCAPE: LazyLock<Regex> = LazyLock::new(|| regex(r"\\[xuU]"));
/// Constructs that make it unsafe to fold the pattern's own letters: a flag that is turned off, or
/// a range with a non-ASCII end.
static UNFOLDABLE: LazyLock<Regex> = LazyLock::new(|| regex(r"\(\?[a-zA-Z]*-|\[.*-[^\x00-\x7f]"));

/// Case-folds `pattern` and `text` so that `regex-lite` gives the same result as Go gives for the
/// originals. Returns `None` if the same result cannot be guaranteed.
pub(super) fn fold_like_go<'a>(
    pattern: &'a str,
    text: &'a str,
) -> Option<(Cow<'a, str>, Cow<'a, str>)> {
    let unchanged = Some((pattern.into(), text.into()));
    let is_all_ascii = pattern.is_ascii() && text.is_ascii();
    if is_all_ascii || !IGNORE_CASE_FLAG.is_match(pattern) {
        return unchanged;
    }

    if CODE_POINT_ESCAPE.is_match(pattern)
        || pattern.contains(FOLDS_TO_ASCII)
        || text.contains(FOLDS_TO_ASCII)
    {
        return None;
    }
    if pattern.is_ascii() {
        return unchanged;
    }

    let is_foldable =
        pattern.trim_start_matches('^').starts_with("(?i)") && !UNFOLDABLE.is_match(pattern);
    if !is_foldable {
        return None;
    }

    Some((
        pattern.chars().map(fold_char).collect(),
        text.chars().map(fold_char).collect(),
    ))
}

/// Maps the uppercase and lowercase forms of a non-ASCII letter to the same character.
fn fold_char(letter: char) -> char {
    fn single_non_ascii(mut chars: impl ExactSizeIterator<Item = char>) -> Option<char> {
        let is_single = chars.len() == 1;
        chars
            .next()
            .filter(|letter| is_single && !letter.is_ascii())
    }

    let upper = single_non_ascii(letter.to_uppercase()).unwrap_or(letter);
    single_non_ascii(upper.to_lowercase()).unwrap_or(upper)
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is a valid constant")
}
