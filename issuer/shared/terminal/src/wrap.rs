//! Fits text to a width, and keeps whole what a user may copy.

use unicode_width::UnicodeWidthStr as _;

/// A command that is not in backticks follows a colon.
const COMMAND_STARTS: [&str; 4] = [": kubectl ", ": gatepass-issuer ", ": helm ", ": sudo "];

/// The start of a span that is never split, and its last character.
const SPANS: [(&str, char); 4] = [("`", '`'), ("(`", '`'), ("\"", '"'), ("(kubectl ", ')')];

/// The most words that a directory's name is assumed to have.
const MAX_DIRECTORY_WORDS: usize = 4;

/// If the line is too wide, each of its sentences and commands starts a new line.
pub(crate) fn wrap(line: &str, columns: usize, indent: usize) -> String {
    let is_command = line.trim_start().starts_with("kubectl gatepass ");
    if columns == 0 || line.width() <= columns || is_command {
        return line.to_owned();
    }

    let margin = " ".repeat(indent);
    let mut lines = Vec::new();
    let mut rest = line;
    while let Some((prose, command, after)) = split_command(rest) {
        fill(&mut lines, prose, columns, &margin);
        lines.push(format!("{margin}  {command}"));
        rest = after;
    }
    fill(&mut lines, rest, columns, &margin);

    lines.join("\n")
}

/// Returns the prose before the first command, the command, and the text after it.
pub fn split_command(text: &str) -> Option<(&str, &str, &str)> {
    let colon = COMMAND_STARTS
        .iter()
        .flat_map(|start| text.match_indices(start))
        .map(|(offset, _)| offset)
        // An error's own text may begin with a program, as in "kubectl failed".
        .filter(|&offset| &text[..offset] != "kubectl-gatepass")
        .min()?;

    let (prose, rest) = text.split_at(colon + ": ".len());
    match rest.split_once("; ") {
        // After a quote, the semicolon may be part of an argument.
        Some((command, rest)) if !command.contains(['"', '\'']) => Some((prose, command, rest)),
        _ => Some((prose, rest, "")),
    }
}

/// Cuts `text` to a display width, and marks the cut with an ellipsis.
pub fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }

    let prefixes = text.char_indices().map(|(offset, _)| &text[..offset]);
    let longest = prefixes.take_while(|prefix| prefix.width() < width).last();
    format!("{}…", longest.unwrap_or_default().trim_end())
}

/// Appends `prose` as new lines.
fn fill(lines: &mut Vec<String>, prose: &str, columns: usize, margin: &str) {
    let mut line = String::from(if lines.is_empty() { "" } else { margin });
    let mut rest = prose.trim_end();

    while !rest.is_empty() {
        let (gap, text) = rest.split_at(rest.len() - rest.trim_start_matches(' ').len());
        let (unit, after) = text.split_at(unit_length(text));
        rest = after;

        let column = line.width() + gap.len();
        let overflows = column + unit.width() > columns && column > margin.len();
        let starts_sentence = line.ends_with('.') && unit.starts_with(char::is_uppercase);
        if (overflows || starts_sentence) && !line.trim().is_empty() {
            lines.push(line);
            line = margin.to_owned();
        } else {
            line.push_str(gap);
        }
        line.push_str(unit);
    }

    if !line.trim().is_empty() {
        lines.push(line);
    }
}

/// The length of the word, quoted span or path at the start of `text`.
fn unit_length(text: &str) -> usize {
    let span_length = SPANS.iter().find_map(|&(start, end)| {
        let inside = text.strip_prefix(start)?;
        Some(start.len() + inside.find(end)?)
    });

    let length = span_length.unwrap_or_else(|| path_length(text));
    text[length..]
        .find(' ')
        .map_or(text.len(), |offset| length + offset)
}

/// The length of a path such as `/Users/Ann Lee/config` at the start of `text`, or zero.
fn path_length(text: &str) -> usize {
    let mut length = 0;
    let mut offset = 0;
    let mut words_since_separator = 0;

    for word in text.split(' ') {
        if word.contains(['/', '\\']) && !word.contains("://") {
            length = offset + word.len();
            words_since_separator = 0;
        }
        words_since_separator += 1;
        offset += word.len() + 1;

        let ends_clause = word.ends_with([',', ';', ':', '.']);
        if length == 0 || ends_clause || words_since_separator == MAX_DIRECTORY_WORDS {
            break;
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_by_display_width() {
        assert_eq!(
            wrap("  漢字 üü 漢字 ab", 9, 4),
            "  漢字 üü\n    漢字\n    ab"
        );
    }

    #[test]
    fn does_not_wrap_at_a_width_of_zero() {
        let line = "It failed. Run: kubectl gatepass doctor";
        assert_eq!(wrap(line, 0, 4), line);
    }

    #[test]
    fn keeps_what_a_user_may_copy_at_every_width() {
        for whole in [
            "https://idp.example.com/a-b?c=d",
            "sha256:0123456789abcdef",
            "/Users/Ann Lee/Library/Application Support/gatepass",
            r"C:\Users\Ann van Lee\config.yaml",
            "`ssh-add -e MODULE`",
            "(kubectl gatepass login)",
            r#"kubectl gatepass revoke --reason="Left.  Now; gone" --block"#,
            r#"sudo chown -R "$(id -u)" /home/ann"#,
        ] {
            for columns in 1..80 {
                let wrapped = wrap(&format!("to go on, use: {whole}"), columns, 4);
                assert!(wrapped.contains(whole), "{wrapped}");
            }
        }
    }

    #[test]
    fn command_gets_a_line_without_prose() {
        assert_eq!(
            wrap("check: kubectl get pods; then wait", 30, 2),
            "check:\n    kubectl get pods\n  then wait"
        );
    }

    #[test]
    fn error_about_kubectl_is_not_a_command() {
        assert_eq!(split_command("kubectl-gatepass: kubectl failed"), None);
    }

    #[test]
    fn shortens_by_display_width() {
        assert_eq!(shorten("漢字漢字", 8), "漢字漢字");
        assert_eq!(shorten("漢字漢字", 6), "漢字…");
    }
}
