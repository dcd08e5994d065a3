//! The human-readable output of `doctor`.

use gatepass_terminal::{Screen, Tone};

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

    let room = columns.checked_sub(labels.len()).unwrap_or(MAX_WIDTH);
    let message_column = Screen::with_columns(room.clamp(MIN_WIDTH, MAX_WIDTH));
    let mut paragraphs = vec![message_column.wrap(&result.message, 0)];
    paragraphs.extend(hint);

    let line_break = format!("\n{}", " ".repeat(labels.len()));
    let verdict = Screen::stdout().unwrap_or_default().paint(tone, state);
    verdict + &labels[state.len()..] + &paragraphs.join("\n").replace('\n', &line_break)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_the_message_but_not_the_hint() {
        let result = CheckResult::warning(
            "kubeconfig",
            "the context was not tested, because you are not logged in",
            "run: kubectl --context 'a;  b' auth whoami",
        );

        assert_eq!(
            format(&result, Some(56)).lines().collect::<Vec<_>>(),
            [
                "WARNING  kubeconfig   the context was not tested,",
                "                      because you are not logged in",
                "                      next: run: kubectl --context 'a;  b' auth whoami",
            ]
        );
    }
}
