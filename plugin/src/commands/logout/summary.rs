//! The message for a session that has been logged out.

use std::collections::BTreeSet;

use gatepass_client::text::escape::Escaped;
use gatepass_terminal::Screen;

pub(super) struct Summary {
    /// Continues the sentence "logged out …". A semicolon starts each further fact.
    pub(super) suffix: &'static str,
    pub(super) revoked_clusters: BTreeSet<String>,
}

impl Summary {
    /// One line for each fact on a screen, and a single line otherwise.
    pub(super) fn message(self, session: &str, screen: Option<Screen>) -> String {
        let separator = if screen.is_some() { "\n  " } else { "; " };
        let mut message = format!(
            "kubectl-gatepass: logged out of the Gatepass session from {session}{}",
            self.suffix.replace("; ", separator)
        );

        if !self.revoked_clusters.is_empty() {
            let clusters = Escaped(Vec::from_iter(self.revoked_clusters).join(", "));
            message += &format!("{separator}the session is revoked in these clusters: {clusters}");
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use gatepass_terminal::message::{self, Kind};

    use super::*;

    #[test]
    fn screen_has_one_fact_to_a_line() {
        let screen = Screen::with_columns(80);
        let summary = Summary {
            suffix: "; its refresh token was revoked",
            revoked_clusters: ["eu".into(), "us".into()].into(),
        };

        let text = summary.message("https://idp.example.com (profile default)", Some(screen));

        insta::assert_snapshot!(message::format(&text, Kind::Notice, screen), @"
        kubectl-gatepass: logged out of the Gatepass session from
            https://idp.example.com (profile default)
          its refresh token was revoked
          the session is revoked in these clusters: eu, us
        ");
    }
}
