//! Reads the code blocks of the manual, so that tests can run them.

use crate::system::paths::root;

/// Returns a document's fenced code blocks in the given language.
pub fn code_blocks(document: &str, language: &str) -> Vec<String> {
    blocks_in(&read(document), language)
}

/// Returns the shell blocks from a heading, such as `## Install`, to the next one of that level.
pub fn section_commands(document: &str, heading: &str) -> Vec<String> {
    let text = read(document);
    let (level, _) = heading.split_once(' ').expect("a heading");
    let (_, rest) = text.split_once(&format!("\n{heading}\n")).expect(heading);

    let next_heading = format!("\n{level} ");
    blocks_in(rest.split(&next_heading).next().unwrap_or(rest), "sh")
}

/// Like [`section_commands`], for a section that must have exactly `N` shell blocks.
pub fn steps<const N: usize>(document: &str, heading: &str) -> [String; N] {
    let commands = section_commands(document, heading);
    commands.try_into().expect(heading)
}

/// Returns the first shell block that contains `text`, and the `text` block right below it.
pub fn command_and_output(document: &str, text: &str) -> (String, String) {
    let page = read(document);
    let mut blocks = page
        .split("\n```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split_once("\n```\n"));
    let (command, rest) = blocks
        .find(|(command, _)| command.contains(text))
        .expect(text);

    let output = rest
        .strip_prefix("\n```text\n")
        .and_then(|rest| rest.split_once("\n```"));
    let (output, _) = output.unwrap_or_else(|| panic!("{document} shows no output for: {command}"));
    (command.to_owned(), output.to_owned())
}

fn read(document: &str) -> String {
    std::fs::read_to_string(root().join(document)).expect(document)
}

/// A block in a list item loses the indentation of its fence.
fn blocks_in(text: &str, language: &str) -> Vec<String> {
    let opening_fence = format!("```{language}");
    let mut lines = text.lines();

    let mut blocks = Vec::new();
    while let Some(fence) = lines.find(|line| line.trim_start() == opening_fence) {
        let indentation = fence.trim_end_matches(&opening_fence);
        let block: Vec<_> = lines
            .by_ref()
            .take_while(|line| line.trim_start() != "```")
            .map(|line| line.strip_prefix(indentation).unwrap_or(line))
            .collect();
        blocks.push(block.join("\n"));
    }
    blocks
}
