//! Reads the code blocks of the manual, so that tests can run them.

use crate::system::paths::root;

/// Returns a document's fenced code blocks in the given language.
pub fn code_blocks(document: &str, language: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(document)).expect("the path exists");
    let opening_fence = format!("```{language}\n");
    text.split(&opening_fence)
        .skip(1)
        .map(|block| {
            block
                .split("\n```")
                .next()
                .expect("the code block is closed")
                .to_owned()
        })
        .collect()
}
