//! Wraps a message in which prose is mixed with commands that the user may copy.

use crate::{Screen, display_width};

/// A line with at least this indentation is preformatted, as in Markdown.
const PREFORMATTED_INDENT: usize = 4;
/// The exception: a further line of a hint, which is aligned with the text of the first.
const HINT_INDENT: usize = "  next: ".len();
/// The widest name of a `name  value` row, including the gap that follows it.
const MAX_NAME_WIDTH: usize = 24;
/// The words that tell a command from a sentence about kubectl.
const KUBECTL_SUBCOMMANDS: [&str; 6] = ["gatepass ", "config ", "get ", "describe ", "auth ", "-"];
/// What follows these words is a command or its flags, whatever the program.
const COMMAND_INTRODUCTIONS: [&str; 3] = ["run:", "running:", "with:"];

impl Screen {
    /// Wraps the lines of `message` that do not fit. A word, a span in backticks and a command are
    /// never split, and a command that follows a colon gets a line of its own.
    pub fn wrap_message(self, message: &str) -> String {
        let lines = message.split('\n').map(|line| {
            if self.fits(display_width(line)) || is_preformatted(line) {
                return line.to_owned();
            }
            self.wrap_message_line(line)
        });
        Vec::from_iter(lines).join("\n")
    }

    fn wrap_message_line(self, line: &str) -> String {
        let (label, mut rest) = line.split_at(label_length(line));
        let indent = " ".repeat(display_width(label));
        let mut lines = Vec::new();
        let mut current = label.to_owned();
        let mut previous = "";

        while !rest.is_empty() {
            let is_command = COMMAND_INTRODUCTIONS.contains(&previous) || starts_with_command(rest);
            let length = if is_command { command_length(rest) } else { 0 };

            if is_command && previous.ends_with(':') {
                lines.push(current.trim_end().to_owned());
                lines.push(format!("{indent}  {}", &rest[..length]));
                // The line break replaces the punctuation, which would be copied with the command.
                rest = rest[length..].trim_start_matches([';', ',', '.', ' ']);
                current.clone_from(&indent);
                previous = "";
                continue;
            }

            let (word, after) = rest.split_at(length + word_length(&rest[length..]));
            let width = display_width(&current) + display_width(word.trim_end());
            if !previous.is_empty() && !self.fits(width) {
                lines.push(current.trim_end().to_owned());
                current.clone_from(&indent);
            }
            current += word;
            (previous, rest) = (word.trim_end(), after);
        }

        if !current.trim().is_empty() {
            lines.push(current);
        }
        lines.join("\n")
    }
}

fn is_preformatted(line: &str) -> bool {
    match line.len() - line.trim_start_matches(' ').len() {
        // A row of a table.
        0 => line.contains("   "),
        indent => indent >= PREFORMATTED_INDENT && indent != HINT_INDENT,
    }
}

/// The length of what precedes the text of an indented line: its indentation, and then `next:`, the
/// number of a step or the name of a row.
fn label_length(line: &str) -> usize {
    let text = line.trim_start_matches(' ');
    if text.len() == line.len() {
        return 0;
    }

    let is_step = |word: &str| {
        word.strip_suffix('.')
            .is_some_and(|number| number.parse::<u8>().is_ok())
    };
    let is_name = |name: &str| name.len() < MAX_NAME_WIDTH && !name.contains(['\'', '"']);
    let value = match (text.split_once(' '), text.split_once("  ")) {
        (Some((word, value)), _) if word == "next:" || is_step(word) => value,
        (_, Some((name, value))) if is_name(name) => value,
        _ => text,
    };
    line.len() - value.trim_start_matches(' ').len()
}

fn starts_with_command(text: &str) -> bool {
    let text = text.trim_start_matches('(');
    text.strip_prefix("kubectl ").is_some_and(|arguments| {
        KUBECTL_SUBCOMMANDS
            .iter()
            .any(|subcommand| arguments.starts_with(subcommand))
    })
}

/// A command lasts until the sentence continues. Punctuation in an argument is always quoted,
/// except for a period.
fn command_length(text: &str) -> usize {
    let mut quote = None;
    for (index, character) in text.char_indices() {
        let next_word = text[index + character.len_utf8()..].strip_prefix(' ');
        let starts_sentence = next_word.is_some_and(|word| word.starts_with(char::is_uppercase));
        let is_escaped = text[..index].ends_with('\\');

        match (quote, character) {
            (Some(opening), _) if character == opening => quote = None,
            (None, '\'' | '"') if !is_escaped => quote = Some(character),
            (None, ';' | ',') if next_word.is_some() => return index,
            (None, '.') if starts_sentence => return index,
            (None, ')') if text.starts_with('(') => return index,
            _ => {}
        }
    }
    text.len()
}

/// The length of the first word with the spaces that follow it. A span in backticks is one word.
fn word_length(text: &str) -> usize {
    let mut is_code = false;
    for (index, character) in text.char_indices() {
        match character {
            '`' => is_code = !is_code && text[index + 1..].contains('`'),
            ' ' if !is_code => return text.len() - text[index..].trim_start_matches(' ').len(),
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrap(columns: usize, message: &str) -> Vec<String> {
        let wrapped = Screen::with_columns(columns).wrap_message(message);
        wrapped.lines().map(str::to_owned).collect()
    }

    #[test]
    fn command_after_a_colon_gets_its_own_line() {
        let message = "the issuer https://gatepass.example.com cannot be reached\n  \
            next: log in again: kubectl gatepass login; if that does not help, ask your team";
        assert_eq!(
            wrap(40, message),
            [
                "the issuer https://gatepass.example.com",
                "cannot be reached",
                "  next: log in again:",
                "          kubectl gatepass login",
                "        if that does not help, ask your",
                "        team",
            ]
        );
    }

    #[test]
    fn never_splits_a_command() {
        for command in [
            "kubectl gatepass setup …",
            "kubectl --context prod. auth whoami",
            r#"kubectl gatepass revoke --user="Baker, J. R; (ops)" --block"#,
            r#"kubectl gatepass revoke --user='O'\''Neil, `a`: $b' --reason "a  b""#,
        ] {
            for (before, after) in [
                ("to do so: ", ""),
                ("to do so: ", ". Then wait"),
                ("  next: ", ", or wait"),
                ("  when done    ", ""),
                ("  ", ""),
                ("do so (", ") and wait"),
                ("do so with ", "; then wait"),
            ] {
                let lines = wrap(10, &format!("{before}{command}{after}"));
                assert!(lines.iter().any(|line| line.contains(command)), "{lines:?}");
            }
        }
    }

    #[test]
    fn any_program_can_follow_run() {
        assert_eq!(
            wrap(10, "as root, run: chown -R alice /a"),
            ["as root,", "run:", "  chown -R alice /a"]
        );
    }

    #[test]
    fn sentence_about_kubectl_is_prose() {
        assert_eq!(
            wrap(20, "error: kubectl failed to run `ssh-add -l` in time"),
            ["error: kubectl", "failed to run", "`ssh-add -l` in time"]
        );
    }

    #[test]
    fn steps_and_rows_continue_under_their_text() {
        assert_eq!(
            wrap(
                20,
                "  1. give each holder a share\n  URL   https://a.example.com (a CA)"
            ),
            [
                "  1. give each",
                "     holder a share",
                "  URL   https://a.example.com",
                "        (a CA)",
            ]
        );
    }

    #[test]
    fn wraps_further_lines_of_a_hint() {
        assert_eq!(
            wrap(20, "  next: try again\n        or use another kubeconfig"),
            [
                "  next: try again",
                "        or use",
                "        another",
                "        kubeconfig"
            ]
        );
    }

    #[test]
    fn keeps_preformatted_lines_tables_and_lines_that_fit() {
        let message = "    rm -r one two three four\nNAME   ACTION   ISSUER   CA\nrun: ls -l\n";
        assert_eq!(Screen::with_columns(10).wrap_message(message), message);
    }

    #[test]
    fn changes_nothing_without_a_width() {
        let message = "log in again: kubectl gatepass login; then wait. ".repeat(9);
        assert_eq!(Screen::default().wrap_message(&message), message);
    }
}
