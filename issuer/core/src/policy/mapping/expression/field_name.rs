//! Escape sequences in field names: the API server reads `claims.a__dot__b` as the claim `a.b`.

use std::sync::LazyLock;

use regex_lite::Regex;

static ESCAPE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("__[^_]+__").expect("the pattern is valid"));

/// Returns `None` if the name contains an unknown escape sequence.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut unescaped = String::new();
    let mut position = 0;
    for escape in ESCAPE.find_iter(name) {
        unescaped += &name[position..escape.start()];
        unescaped += match escape.as_str() {
            "__dash__" => "-",
            "__dot__" => ".",
            "__slash__" => "/",
            "__underscores__" => "__",
            _ => return None,
        };
        position = escape.end();
    }
    Some(unescaped + &name[position..])
}
