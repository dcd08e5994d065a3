//! What `check` shows at a terminal.

use gatepass_terminal::{Screen, Tone, progress};

use super::{CheckResult, LABEL_WIDTH, kubeconfig_path};
use crate::config::Configuration;
use crate::kubernetes::store;

/// Colors the verdict, and wraps the message beside it.
pub(crate) fn format(result: &CheckResult, screen: Screen) -> String {
    let tone = match result {
        CheckResult::Passed(_) => Tone::Success,
        CheckResult::Warning(_) => Tone::Warning,
        CheckResult::Failed(_) => Tone::Failure,
    };

    let text = screen.wrap(&result.to_string(), LABEL_WIDTH);
    let (label, message) = text.split_at(text.find(' ').unwrap_or_default());
    screen.paint(tone, label) + message
}

/// Turns on the status line where it is safe. Returns the API server's description for that line.
pub(crate) async fn enable_progress(configuration: &Configuration) -> String {
    let name = "the API server";
    if Screen::stderr().is_none() {
        return name.into();
    }

    let Ok(config) = store::client_config(kubeconfig_path(configuration)).await else {
        progress::enable();
        return name.into();
    };

    // The kubeconfig's credential plugin may prompt at any time.
    if config.auth_info.exec.is_none() {
        progress::enable();
    }
    format!("{name} {}", config.cluster_url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_the_message_beside_the_verdict() {
        let result = CheckResult::Warning(
            "issuer https://gatepass.example.com: unreachable (connection refused). After the \
             first login, verify it with `kubectl auth whoami`"
                .into(),
        );

        insta::assert_snapshot!(format(&result, Screen::with_columns(60)), @"
        WARNING  issuer https://gatepass.example.com: unreachable
                 (connection refused).
                 After the first login, verify it with
                 `kubectl auth whoami`
        ");
    }
}
