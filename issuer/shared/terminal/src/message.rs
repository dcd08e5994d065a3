//! Formats messages. They are plain text until they have been escaped, so a line's first words
//! decide its color.

use crate::{LAYOUT, Layout, Screen, Tone};

/// Deeper than a message's own details, so that a continuation cannot be mistaken for one.
const CONTINUATION_INDENT: usize = 4;

const PROGRAMS: [&str; 2] = ["kubectl-gatepass: ", "gatepass-issuer: "];

const LABELS: [(&str, Tone); 6] = [
    ("WARNING", Tone::Warning),
    ("logged out", Tone::Success),
    ("done;", Tone::Success),
    ("The revocation is in effect", Tone::Success),
    ("  next:", Tone::Emphasis),
    ("next,", Tone::Emphasis),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Notice,
    /// The reason why the command failed.
    Error,
}

/// Returns `text` unchanged unless stderr has a [`Screen`].
pub fn for_stderr(text: &str, kind: Kind) -> String {
    let Some(mut screen) = Screen::stderr() else {
        return text.to_owned();
    };

    if LAYOUT.get() != Some(&Layout::Wrapped) {
        screen.columns = 0;
    }
    format(text, kind, screen)
}

pub fn format(text: &str, kind: Kind, screen: Screen) -> String {
    let lines: Vec<_> = text
        .split('\n')
        .map(|line| highlight(&screen.wrap(line, CONTINUATION_INDENT), kind, screen))
        .collect();
    lines.join("\n")
}

fn highlight(line: &str, kind: Kind, screen: Screen) -> String {
    let program = PROGRAMS.into_iter().find(|name| line.starts_with(name));
    let (program, text) = line.split_at(program.map_or(0, str::len));
    if kind == Kind::Error && !program.is_empty() {
        return screen.paint(Tone::Failure, program) + text;
    }

    for (label, tone) in LABELS {
        if let Some(rest) = text.strip_prefix(label) {
            return format!("{program}{}{rest}", screen.paint(tone, label));
        }
    }
    line.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLORED: Screen = Screen {
        columns: 0,
        has_color: true,
    };

    #[test]
    fn colors_only_the_label_that_starts_a_line() {
        assert_eq!(
            format(
                "kubectl-gatepass: WARNING: a WARNING\n",
                Kind::Notice,
                COLORED
            ),
            "kubectl-gatepass: \x1b[33mWARNING\x1b[0m: a WARNING\n"
        );
    }

    #[test]
    fn error_never_has_the_color_of_success() {
        assert_eq!(
            format(
                "kubectl-gatepass: logged out\n  next: a",
                Kind::Error,
                COLORED
            ),
            "\x1b[1m\x1b[31mkubectl-gatepass: \x1b[0mlogged out\n\x1b[1m  next:\x1b[0m a"
        );
    }
}
