//! What `check` shows at a terminal.

use gatepass_terminal::{Screen, Tone};

use super::{CheckResult, LABEL_WIDTH, kubeconfig_path};
use crate::config::Configuration;
use crate::kubernetes::kubeconfig::client_config;

/// Colors the verdict, and wraps the message beside it. A failure stays on one line, because it may
/// end with a command to copy.
pub(crate) fn format(result: &CheckResult, screen: Screen) -> String {
    let line = result.to_string();
    let (tone, text) = match result {
        CheckResult::Passed(_) => (Tone::Success, screen.wrap(&line, LABEL_WIDTH)),
        CheckResult::Warning(_) => (Tone::Warning, screen.wrap(&line, LABEL_WIDTH)),
        CheckResult::Failed(_) => (Tone::Failure, line),
    };

    let label = result.label();
    screen.paint(tone, label) + &text[label.len()..]
}

/// Names the API server in the notice of a wait.
pub(super) async fn describe_api_server(configuration: &Configuration) -> String {
    if Screen::stderr().is_some()
        && let Ok(config) = client_config(kubeconfig_path(configuration)).await
    {
        return format!("the API server {}", config.cluster_url);
    }
    "the API server".into()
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
                 (connection refused). After the first login, verify
                 it with `kubectl auth whoami`
        ");
    }
}
