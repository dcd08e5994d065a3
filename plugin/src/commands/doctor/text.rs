//! The human-readable output of `doctor`.

use gatepass_client::os::terminal::wrap_words;
use gatepass_terminal::{Screen, Tone, split_command};

use super::{CheckResult, CheckStatus};

/// The bounds for the width of the message column.
const MIN_WIDTH: usize = 30;
const MAX_WIDTH: usize = 100;

/// Formats a result for a terminal with so many `columns`. Without a terminal it is one line, which
/// scripts can filter.
pub(super) fn format(result: &CheckResult, columns: Option<usize>) -> String {
    let (state, tone) = match result.state {
        CheckStatus::Ok => ("ok", Tone::Success),
        CheckStatus::Warning => ("WARNING", Tone::Warning),
        CheckStatus::Failed => ("FAILED", Tone::Failure),
        CheckStatus::Unknown => ("unknown", Tone::Emphasis),
    };
    let labels = format!("{state:<9}{:<13}", result.check);

    let hint = result.hint.as_ref().map(|hint| format!("next: {hint}"));
    let Some(columns) = columns else {
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        return format!("{labels}{}{hint}", result.message);
    };

    let width = columns
        .saturating_sub(labels.len())
        .clamp(MIN_WIDTH, MAX_WIDTH);
    let mut lines = wrap_words(&result.message, width);
    lines.extend(hint.iter().flat_map(|hint| wrap_hint(hint, width)));

    let lines: Vec<_> = lines.iter().map(|line| line.trim_end()).collect();
    let line_break = format!("\n{}", " ".repeat(labels.len()));
    let verdict = Screen::stdout().unwrap_or_default().paint(tone, state);
    verdict + &labels[state.len()..] + &lines.join(&line_break)
}

/// Wraps prose, but keeps a command on one line, so that it can be pasted.
fn wrap_hint(text: &str, width: usize) -> Vec<String> {
    let Some((prose, command, rest)) = split_command(text) else {
        return wrap_words(text, width);
    };

    let mut lines = wrap_words(prose, width);
    lines.push(format!("  {command}"));
    lines.extend(wrap_hint(rest, width));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_prose_but_not_commands() {
        let result = CheckResult::warning(
            "kubeconfig",
            "the context was not tested, because you are not logged in",
            "log in: kubectl gatepass login; then run: kubectl --context 'a;  b' auth whoami",
        );

        assert_eq!(
            format(&result, Some(56)).lines().collect::<Vec<_>>(),
            [
                "WARNING  kubeconfig   the context was not tested,",
                "                      because you are not logged in",
                "                      next: log in:",
                "                        kubectl gatepass login",
                "                      then run:",
                "                        kubectl --context 'a;  b' auth whoami",
            ]
        );
    }
}
