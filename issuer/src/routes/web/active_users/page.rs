//! The contents of the active-users page.

use std::cmp::Reverse;
use std::time::Duration;

use askama::Template;
use gatepass_api::people::{ActiveSession, Activity, Refused};
use gatepass_api::revocation::Target;
use gatepass_api::revocation::verdict::undo_command;
use gatepass_break_glass::certificate::USER_PREFIX;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::revocations::Block;
use gatepass_escape::Escaped;

use super::filter::Filter;
use super::result::ActionResult;

/// A company that blocks every leaver has thousands of blocks, so only the newest are shown.
const MAX_BLOCKS: usize = 25;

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
    pub(super) blocks: Vec<Block>,
    pub(super) may_revoke: bool,
    pub(super) now: Timestamp,
}

struct BlockRow {
    target: String,
    age: String,
    expires_at: Option<String>,
    reason: String,
    undo: String,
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

    /// The newest blocks that match the filter, and the number of all that do.
    fn matching_blocks(&self, filter: &Filter) -> (Vec<BlockRow>, usize) {
        let is_match = |block: &&Block| {
            let target = describe_target(&block.target);
            filter.matches(block.reason.iter().chain([&block.name, &target]))
        };
        let mut blocks = Vec::from_iter(self.blocks.iter().filter(is_match));
        blocks.sort_by_key(|block| Reverse(block.since));

        let rows = blocks.iter().take(MAX_BLOCKS).map(|block| BlockRow {
            target: Escaped(describe_target(&block.target)).to_string(),
            age: describe_age(self.now.since(block.since)),
            expires_at: block.expires_at.map(Timestamp::to_rfc3339),
            reason: Escaped(block.reason.as_deref().unwrap_or("none")).to_string(),
            undo: undo_command(&[&block.name]),
        });
        (rows.collect(), blocks.len())
    }
}

fn describe_target(target: &Target) -> String {
    match target {
        Target::User(name) => name.clone(),
        Target::Subject(account) => format!("subject {} at {}", account.subject, account.issuer),
        _ => format!("{} {}", target.kind(), target.value()),
    }
}

fn describe_age(age: Duration) -> String {
    match age.as_secs() / 60 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / (24 * 60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

    fn block(user: &str, age_in_days: i64) -> Block {
        Block {
            name: user.into(),
            target: Target::User(user.into()),
            reason: Some(format!("{user} has left")),
            since: NOW.add_seconds(-age_in_days * 24 * 3600),
            expires_at: None,
        }
    }

    fn with_blocks(blocks: Vec<Block>) -> Lists {
        Lists {
            activity: Activity::default(),
            blocks,
            may_revoke: true,
            now: NOW,
        }
    }

    #[test]
    fn shows_the_newest_blocks_and_finds_the_others() {
        let blocks = (0..2000).rev().map(|age| block(&format!("user{age}"), age));
        let lists = with_blocks(blocks.collect());

        let (newest, count) = lists.matching_blocks(&Filter::new(""));
        assert_eq!((newest.len(), count), (MAX_BLOCKS, 2000));
        assert_eq!(newest[0].target, "user0");

        let (found, count) = lists.matching_blocks(&Filter::new("USER1999"));
        assert_eq!((found[0].age.as_str(), count), ("1999 days", 1));
        assert_eq!(found[0].undo, "kubectl gatepass unrevoke user1999");
    }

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
                ..with_blocks(vec![block("<i>", 0)])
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
