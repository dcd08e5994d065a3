//! Assertions that tests of all topics share.

#[track_caller]
pub(crate) fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in: {text}");
}

/// Joins the lines of a message that was wrapped.
pub(crate) fn unwrap_lines(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}
