//! The message for a session that has been logged out.

use std::collections::BTreeSet;

use gatepass_client::text::escape::Escaped;
use gatepass_http::oauth::is_keycloak;
use gatepass_terminal::Screen;

const UNSUPPORTED: &str = "the identity provider's discovery document has no usable \
    revocation_endpoint, so a copy of the refresh token would work until it expires or you end the \
    session at the provider";
const SHARED_SESSION: &str = "its refresh token was revoked. At Keycloak, this also ends your \
    logins on other machines if you made them with the same browser, and closes their shells within \
    minutes";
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
    /// Logins through one browser share one session at the provider, which has now ended.
    RevokedAtKeycloak,
    Failed,
    Unsupported,
    Unreadable,
}

impl TokenOutcome {
    pub(super) fn revoked_at(token_endpoint: &str) -> Self {
        if is_keycloak(token_endpoint) {
            Self::RevokedAtKeycloak
        } else {
            Self::Revoked
        }
    }
}

impl Summary {
    /// One line for each fact, wrapped on a screen.
    pub(super) fn message(self, session: &str, screen: Option<Screen>) -> String {
        let (extent, token_fact) = match self.refresh_token {
            TokenOutcome::Absent => ("", None),
            TokenOutcome::Revoked => ("", Some("its refresh token was revoked")),
            TokenOutcome::RevokedAtKeycloak => ("", Some(SHARED_SESSION)),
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
    fn only_keycloak_ends_the_logins_of_other_machines() {
        for (path, ends_others) in [
            ("/realms/a/protocol/openid-connect/token", true),
            ("/oauth2/v1/token", false),
        ] {
            let summary = Summary {
                refresh_token: TokenOutcome::revoked_at(&format!("https://idp.test{path}")),
                revoked_clusters: BTreeSet::new(),
            };

            let text = summary.message("https://idp.test (profile default)", None);

            assert_eq!(text.contains("other machines"), ends_others, "{text}");
        }
    }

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
