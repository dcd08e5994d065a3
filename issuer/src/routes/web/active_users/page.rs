//! The contents of the active-users page.

use askama::Template;
use gatepass_api::people::{ActiveSession, Activity, Refused};
use gatepass_break_glass::certificate::USER_PREFIX;

use super::blocks::BlockTable;
use super::filter::Filter;
use super::result::ActionResult;

#[derive(Template)]
#[template(path = "active_users.html")]
pub(super) struct ActiveUsersPage<'a> {
    pub(super) cluster: &'a str,
    pub(super) viewer: &'a str,
    pub(super) result: Option<ActionResult>,
    pub(super) warnings: Vec<String>,
    pub(super) filter: Filter,
    /// `None` if the viewer's permissions could not be confirmed.
    pub(super) lists: Option<Lists>,
}

pub(super) struct Lists {
    /// Its sessions must be sorted by user.
    pub(super) activity: Activity,
    pub(super) blocks: BlockTable,
    pub(super) may_revoke: bool,
}

impl Lists {
    /// Returns all sessions of each user who has a session that matches the filter, because the
    /// *Revoke* button revokes all of them.
    fn matching_users(&self, filter: &Filter) -> Vec<&[ActiveSession]> {
        let is_match = |session: &ActiveSession| {
            let lists = session.from.iter().chain(session.groups.iter().flatten());
            filter.matches(lists.chain([&session.user, &session.by]))
        };

        let users = self.activity.sessions.chunk_by(|a, b| a.user == b.user);
        users
            .filter(|sessions| sessions.iter().any(is_match))
            .collect()
    }

    fn matching_refusals(&self, filter: &Filter) -> Vec<&Refused> {
        let refusals = self.activity.refused.iter();
        refusals
            .filter(|refusal| filter.matches([&refusal.user, &refusal.from]))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::blocks::tests::{block, table};
    use super::*;

    #[test]
    fn escapes_every_field() {
        let session = |user| ActiveSession {
            plugin_version: None,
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
        let result = ActionResult {
            title: "<i>".into(),
            is_success: true,
            sentences: vec!["<i>".into()],
            undo: Some("<i>".into()),
        };
        let activity = Activity {
            sessions: vec![session("<i>".into()), session(format!("{USER_PREFIX}<i>"))],
            refused: vec![refusal],
            ..Activity::default()
        };
        let page = ActiveUsersPage {
            cluster: "<i>",
            viewer: "carol<i>",
            result: Some(result),
            warnings: vec!["<i>".into()],
            filter: Filter::new("<i>"),
            lists: Some(Lists {
                activity,
                blocks: table(&[block("<i>", 0)], "", 0),
                may_revoke: true,
            }),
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
