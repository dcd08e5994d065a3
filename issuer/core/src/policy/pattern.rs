//! Regular expressions from the configuration. Each must match an entire string.

use std::fmt;

use regex_lite::Regex;

/// The maximum length of a string that a pattern can match, in bytes. Gatepass never issues a
/// longer name.
const MAX_NAME_LEN: usize = 1024;

/// A regular expression that must match an entire name.
#[derive(Clone, Debug)]
pub struct Pattern {
    source: String,
    anchored: Regex,
}

impl Pattern {
    /// Parses an expression in the syntax of the crate `regex-lite`.
    pub fn new(text: &str) -> Result<Self, regex_lite::Error> {
        // Compile it on its own first, because the parentheses added below would make `a)|(b`
        // valid.
        Regex::new(text)?;
        Ok(Self {
            source: text.to_owned(),
            anchored: Regex::new(&format!(r"\A(?:{text})\z"))?,
        })
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        name.len() <= MAX_NAME_LEN && self.anchored.is_match(name)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}

/// A list of patterns. A name matches if any of them does.
#[derive(Clone, Debug, Default)]
pub struct Patterns(Vec<Pattern>);

impl Patterns {
    pub fn new(patterns: Vec<Pattern>) -> Self {
        Self(patterns)
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.matches(name))
    }
}
