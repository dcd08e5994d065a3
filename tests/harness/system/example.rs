//! Compares the output that the manual shows with the output of the real command.

use std::num::NonZeroU16;

use crate::system::markdown::{code_blocks, command_and_output};

/// Stands for any text in the output that a page shows.
const ELLIPSIS: char = '…';

/// The rows and columns of a screen on which no example scrolls.
const SCREEN_SIZE: NonZeroU16 = NonZeroU16::new(400).expect("not zero");

/// A command of the manual, and the output that the page shows for it.
#[derive(Clone)]
pub struct Example {
    pub command: String,
    output: String,
}

impl Example {
    /// Finds the first `sh` block that contains `text`, and the `text` block that follows it.
    pub fn find(page: &str, text: &str) -> Self {
        let (command, output) = command_and_output(page, text);
        Self { command, output }
    }

    /// Reads a page's first `console` block, whose commands follow prompts such as `alice$`.
    pub fn transcript(page: &str) -> Self {
        let block = code_blocks(page, "console").remove(0);
        let (commands, output): (Vec<_>, Vec<_>) =
            block.lines().partition(|line| line.contains("$ "));
        Self {
            command: commands.join("\n"),
            output: output.join("\n"),
        }
    }

    /// Replaces one of the page's example values, in both the command and its output.
    #[must_use]
    pub fn replace(self, from: &str, to: &str) -> Self {
        Self {
            command: self.command.replace(from, to),
            output: self.output.replace(from, to),
        }
    }

    /// Asserts that `output` has each line that the page shows, in the same order.
    #[track_caller]
    pub fn assert_output(&self, output: &str) {
        let screen = render(output);
        if let Some(line) = first_missing_line(&self.output, &screen) {
            let command = &self.command;
            panic!("the manual shows a line that `{command}` does not print:\n{line}\n\n{screen}");
        }
    }
}

/// Returns what remains on a large screen, without escape sequences and erased lines.
fn render(output: &str) -> String {
    let mut parser = vt100::Parser::new(SCREEN_SIZE, SCREEN_SIZE, 0);
    parser.process(output.replace('\n', "\r\n").as_bytes());
    parser.screen().contents()
}

/// Treats all whitespace alike, because wrapping and columns depend on the terminal and the data.
fn first_missing_line<'a>(shown: &'a str, output: &str) -> Option<&'a str> {
    let words = |text: &str| format!(" {} ", Vec::from_iter(text.split_whitespace()).join(" "));
    let output = words(output);

    let mut position = 0;
    for line in shown.lines().filter(|line| !line.trim().is_empty()) {
        for fragment in words(line).split(ELLIPSIS) {
            let Some(offset) = output[position..].find(fragment) else {
                return Some(line);
            };
            // The space that ends one fragment may also begin the next.
            position += offset + fragment.trim_end().len();
        }
    }
    None
}
