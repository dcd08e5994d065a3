//! The table of blocks on the active-users page.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use gatepass_api::path;
use gatepass_api::revocation::verdict::undo_command;
use gatepass_api::revocation::{CHECKED, Target, UNKNOWN_NAME};
use gatepass_core::policy::revocation::accounts::KnownAccounts;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::ids::subject_id;
use gatepass_enforcement::revocations::Block;
use gatepass_escape::Escaped;
use url::form_urlencoded::Serializer;

use super::filter::Filter;

/// The query parameter with the number of newer blocks to leave out.
pub(super) const SKIP_PARAMETER: &str = "skip";
/// A company that blocks every leaver has thousands of blocks.
const PAGE_SIZE: usize = 25;

/// One page of the blocks that match the filter, newest first.
pub(super) struct BlockTable {
    pub(super) rows: Vec<BlockRow>,
    /// The number of matching blocks before this page.
    pub(super) skipped: usize,
    pub(super) total: usize,
    pub(super) newer_link: Option<String>,
    pub(super) older_link: Option<String>,
}

pub(super) struct BlockRow {
    pub(super) target: String,
    pub(super) status: String,
    pub(super) is_doubtful: bool,
    pub(super) age: String,
    pub(super) expires_at: Option<String>,
    pub(super) reason: String,
    pub(super) undo: String,
}

/// By UID or subject ID, the usernames of the accounts that have it.
type Usernames<'a> = HashMap<&'a str, BTreeSet<&'a str>>;

impl BlockTable {
    pub(super) fn new(
        blocks: &[Block],
        accounts: &KnownAccounts,
        filter: &Filter,
        skip: usize,
        now: Timestamp,
    ) -> Self {
        let usernames = usernames(accounts);
        let mut matching = Vec::new();
        for block in blocks {
            let target = describe_target(&block.target, &usernames);
            if filter.matches(block.reason.iter().chain([&block.name, &target])) {
                matching.push((block, target));
            }
        }
        matching.sort_by_key(|(block, _)| Reverse(block.since));

        // Blocks may have been lifted since the link was made.
        let total = matching.len();
        let skipped = skip.min(total.saturating_sub(1)) / PAGE_SIZE * PAGE_SIZE;
        let next = skipped + PAGE_SIZE;

        let page = matching.iter().skip(skipped).take(PAGE_SIZE);
        Self {
            rows: page
                .map(|(block, target)| row(block, target, now))
                .collect(),
            skipped,
            total,
            newer_link: skipped
                .checked_sub(PAGE_SIZE)
                .map(|skip| link(filter, skip)),
            older_link: (next < total).then(|| link(filter, next)),
        }
    }
}

fn usernames(accounts: &KnownAccounts) -> Usernames<'_> {
    let mut usernames = Usernames::new();
    for known in accounts.iter() {
        for id in [&known.account.uid, &known.account.subject_id] {
            usernames.entry(id).or_default().insert(&known.username);
        }
    }
    usernames
}

fn row(block: &Block, target: &str, now: Timestamp) -> BlockRow {
    let status = match block.status.as_str() {
        UNKNOWN_NAME => "Never seen: check the spelling",
        "" => "Unconfirmed",
        other => other,
    };

    BlockRow {
        target: Escaped(target).to_string(),
        status: Escaped(status).to_string(),
        is_doubtful: block.status != CHECKED,
        age: describe_age(now.since(block.since)),
        expires_at: block.expires_at.map(Timestamp::to_rfc3339),
        reason: Escaped(block.reason.as_deref().unwrap_or("none")).to_string(),
        undo: undo_command(&[&block.name]),
    }
}

fn link(filter: &Filter, skip: usize) -> String {
    let query = Serializer::new(String::new())
        .append_pair("filter", &filter.text)
        .append_pair(SKIP_PARAMETER, &skip.to_string())
        .finish();
    format!("{}?{query}#blocks", path::PEOPLE)
}

fn describe_target(target: &Target, usernames: &Usernames<'_>) -> String {
    let (description, id) = match target {
        Target::User(name) => return name.clone(),
        Target::Uid(uid) => (format!("uid {uid}"), uid.clone()),
        Target::Subject(account) => (
            format!("subject {} at {}", account.subject, account.issuer),
            subject_id(&account.issuer, &account.subject),
        ),
        _ => return format!("{} {}", target.kind(), target.value()),
    };

    let Some(names) = usernames.get(id.as_str()) else {
        return description;
    };
    let names = Vec::from_iter(names.iter().copied());
    format!("{} ({description})", names.join(", "))
}

fn describe_age(age: Duration) -> String {
    match age.as_secs() / 60 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / (24 * 60)),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

    pub(in super::super) fn block(user: &str, age_in_days: i64) -> Block {
        Block {
            name: user.into(),
            target: Target::User(user.into()),
            reason: Some(format!("{user} has left")),
            since: NOW.add_seconds(-age_in_days * 24 * 3600),
            expires_at: None,
            status: CHECKED.into(),
        }
    }

    pub(in super::super) fn table(blocks: &[Block], filter: &str, skip: usize) -> BlockTable {
        let filter = Filter::new(filter);
        BlockTable::new(blocks, &KnownAccounts::default(), &filter, skip, NOW)
    }

    fn leavers(count: i64) -> Vec<Block> {
        let ages = (0..count).rev();
        ages.map(|age| block(&format!("user{age}"), age)).collect()
    }

    #[test]
    fn shows_the_newest_blocks_and_finds_the_others() {
        let blocks = leavers(2000);

        let newest = table(&blocks, "", 0);
        assert_eq!((newest.rows.len(), newest.total), (PAGE_SIZE, 2000));
        assert_eq!(newest.rows[0].target, "user0");

        let found = table(&blocks, "USER1999", 0);
        assert_eq!((found.rows[0].age.as_str(), found.total), ("1999 days", 1));
        assert_eq!(found.rows[0].undo, "kubectl gatepass unrevoke user1999");
    }

    #[test]
    fn links_keep_the_filter_and_end_at_the_last_page() {
        let blocks = leavers(50);
        let link = |skip| Some(format!("/v1/people?filter=has+left&skip={skip}#blocks"));

        let first = table(&blocks, "has left", 0);
        assert_eq!((first.newer_link, first.older_link), (None, link(25)));

        for skip in [25, 50, usize::MAX] {
            let last = table(&blocks, "has left", skip);
            assert_eq!(last.rows[0].target, "user25");
            assert_eq!((last.newer_link, last.older_link), (link(0), None));
        }
    }
}
