//! The message for a session that has been logged out.

use std::collections::BTreeSet;

use gatepass_client::text::escape::Escaped;
use gatepass_terminal::Screen;

const UNSUPPORTED: &str = "the identity provider's discovery document has no usable \
    revocation_endpoint, so a copy of the refresh token would work until it expires or you end the \
    session at the provider";
const UNREADABLE: &str = "the stored session was unreadable, so no cluster was notified and its \
    refresh token was not revoked";

pub(super) struct Summary {
    pub(super) refresh_token: TokenOutcome,
    pub(super) revoked_clusters: BTreeSet<String>,
}

/// What became of the session's refresh token.
pub(super) enum TokenOutcome {
    Absent,
    Revoked,
    Failed,
    Unsupported,
    Unreadable,
}

impl Summary {
    /// One line for each fact, wrapped on a screen.
    pub(super) fn message(self, session: &str, screen: Option<Screen>) -> String {
        let (extent, token_fact) = match self.refresh_token {
            TokenOutcome::Absent => ("", None),
            TokenOutcome::Revoked => ("", Some("its refresh token was revoked")),
            TokenOutcome::Failed => (" on this machine", None),
            TokenOutcome::Unsupported => (" on this machine", Some(UNSUPPORTED)),
            TokenOutcome::Unreadable => (" on this machine only", Some(UNREADABLE)),
        };

        let mut facts = vec![format!(
            "kubectl-gatepass: logged out of the Gatepass session from {session}{extent}"
        )];
        facts.extend(token_fact.map(String::from));
        if !self.revoked_clusters.is_empty() {
            let names = Escaped(Vec::from_iter(self.revoked_clusters).join(", "));
            facts.push(format!("the session is revoked in these clusters: {names}"));
        }

        let message = facts.join("\n  ");
        match screen {
            Some(screen) => screen.wrap(&message, 4),
            None => message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn screen_has_one_fact_to_a_line() {
        let screen = Screen::with_columns(80);
        let summary = Summary {
            refresh_token: TokenOutcome::Revoked,
            revoked_clusters: ["eu".into(), "us".into()].into(),
        };

        let text = summary.message("https://idp.example.com (profile default)", Some(screen));

        insta::assert_snapshot!(text, @"
        kubectl-gatepass: logged out of the Gatepass session from
            https://idp.example.com (profile default)
          its refresh token was revoked
          the session is revoked in these clusters: eu, us
        ");
    }
}
