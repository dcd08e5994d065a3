//! The contents of the active-users page. The page runs no script, so the issuer applies the filter.

use askama::Template;
use gatepass_api::people::{ActiveSession, Activity, Refused};
use gatepass_break_glass::certificate::USER_PREFIX;

#[derive(Template)]
#[template(path = "active_users.html")]
pub(super) struct ActiveUsersPage<'a> {
    pub(super) cluster: &'a str,
    pub(super) viewer: &'a str,
    pub(super) banners: Vec<Banner>,
    pub(super) filter: &'a str,
    /// Its sessions must be sorted by user.
    pub(super) activity: Activity,
}

/// A message at the top of the page.
pub(super) enum Banner {
    Notice(String),
    Warning(String),
}

impl ActiveUsersPage<'_> {
    /// Returns all sessions of each user who has a session that matches the filter, because the
    /// *Revoke* button revokes all of them.
    fn matching_users(&self) -> Vec<&[ActiveSession]> {
        let is_match = |session: &ActiveSession| {
            self.matches_filter(session.from.iter().chain([&session.user, &session.by]))
        };

        let users = self.activity.sessions.chunk_by(|a, b| a.user == b.user);
        users
            .filter(|sessions| sessions.iter().any(is_match))
            .collect()
    }

    fn matching_refusals(&self) -> Vec<&Refused> {
        let refusals = self.activity.refused.iter();
        refusals
            .filter(|refusal| self.matches_filter([&refusal.user, &refusal.from]))
            .collect()
    }

    /// Whether one of the fields contains the filter, ignoring case.
    fn matches_filter<'a>(&self, fields: impl IntoIterator<Item = &'a String>) -> bool {
        let filter = self.filter.to_lowercase();
        fields
            .into_iter()
            .any(|field| field.to_lowercase().contains(&filter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_every_field() {
        let session = |user| ActiveSession {
            user,
            groups: Some(vec!["<i>".into()]),
            session: "<i>".into(),
            by: "sudo debug: <i>".into(),
            since: "<i>2026-09-21T14:13:20Z".into(),
            last_seen: "<i>2026-09-21T14:13:20Z".into(),
            from: vec!["<i>".into()],
            open: vec!["/api/v1/namespaces/shop/pods/<i>/exec".into()],
        };
        let refusal = Refused {
            time: "<i>2026-09-21T14:13:20Z".into(),
            user: "<i>".into(),
            from: "<i>".into(),
            why: "<i>".into(),
        };
        let page = ActiveUsersPage {
            cluster: "<i>",
            viewer: "carol<i>",
            banners: vec![Banner::Notice("<i>".into()), Banner::Warning("<i>".into())],
            filter: "<i>",
            activity: Activity {
                sessions: vec![session("<i>".into()), session(format!("{USER_PREFIX}<i>"))],
                refused: vec![refusal],
                ..Activity::default()
            },
        };

        let html = page.to_string();
        assert!(!html.contains("<i>"), "{html}");
        for expected in [
            "Revoke &#60;i&#62;",
            "groups: &#60;i&#62;",
            "--credential-id &#60;i&#62;",
            r#""row">&#60;i&#62;"#,
        ] {
            assert!(html.contains(expected), "{html}");
        }
    }
}
