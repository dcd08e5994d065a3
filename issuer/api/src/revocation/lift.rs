//! Lifts a block without reviving the logins that it denied, such as that of a stolen laptop.
//!
//! Plain revocations take the block's place, and deny every login until its end. `unrevoke` creates
//! them before it deletes a block. If a block ends in another way, the issuer creates them.
//! Deleting those too undoes the block in full.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::status::Status;
use super::stored::StoredRevocation;
use super::{LOGIN_LEEWAY, MAX_SESSION_SECONDS, RevocationSpec, Target};

const REASON: &str = "this login is from before a block was lifted";

/// The revocation that denies the logins of `target` until `end`, in Unix seconds.
pub fn replacement(target: Target, end: i64) -> RevocationSpec {
    RevocationSpec {
        target,
        // The issuer adds the leeway, which would keep new logins out for another minute.
        logged_in_before: format_time(end.saturating_sub(LOGIN_LEEWAY)),
        block_issuance: false,
        reason: Some(REASON.into()),
        expires_at: format_time(end.saturating_add_unsigned(MAX_SESSION_SECONDS)),
    }
}

/// The revocations that must exist before `deleted` are deleted at `now`. There are none unless one
/// of those is a block. They also deny what the deleted plain revocations of their targets did.
pub fn replacements(deleted: &[StoredRevocation], now: i64) -> Vec<RevocationSpec> {
    let mut targets = Vec::new();
    let blocks = deleted.iter().filter(|it| it.is_block());
    for target in blocks.flat_map(targets_of) {
        if !targets.contains(&target) {
            targets.push(target);
        }
    }

    let replace = |target: Target| {
        let of_target = deleted.iter().filter(|it| targets_of(it).contains(&target));
        let ends = of_target.filter_map(|it| it.lifetime().last_denied_login(now));
        let end = ends.max().unwrap_or(now);
        replacement(target, end)
    };
    targets.into_iter().map(replace).collect()
}

/// The issuer ignores an object without a valid target.
fn targets_of(revocation: &StoredRevocation) -> Vec<Target> {
    let target = revocation.target();
    target.map_or(Vec::new(), |target| targets(target, &revocation.status))
}

fn format_time(seconds: i64) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok()?;
    time.format(&Rfc3339).ok()
}

/// The targets of the revocations that replace a block with this target and status. A plain
/// revocation of a username follows no account, so each account needs its own.
pub fn targets(blocked: &Target, status: &Status) -> Vec<Target> {
    let accounts = status.accounts.iter();
    let ids = accounts.flat_map(|account| [&account.subject_id, &account.uid]);

    let mut targets = vec![blocked.clone()];
    for target in ids.cloned().map(Target::Uid) {
        if target.check().is_ok() && !targets.contains(&target) {
            targets.push(target);
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn covers_each_valid_id_of_each_account_once() {
        let accounts = json!([
            {"subjectId": "a", "uid": "a"},
            {"subjectId": "b", "uid": "employee-7"},
            {"subjectId": "c", "uid": ""},
        ]);
        let status = serde_json::from_value(json!({"accounts": accounts})).unwrap();

        assert_eq!(
            json!(targets(&Target::User("alice".into()), &status)),
            json!([{"user": "alice"}, {"uid": "a"}, {"uid": "b"}, {"uid": "employee-7"}, {"uid": "c"}])
        );
    }

    /// The target and the `loggedInBefore` of each replacement, for a deletion on 5 January.
    fn replace(objects: &[Value]) -> Value {
        let now = OffsetDateTime::parse("2027-01-05T12:00:00Z", &Rfc3339).unwrap();
        let deleted = Vec::from_iter(objects.iter().map(StoredRevocation::from_object));
        let specs = replacements(&deleted, now.unix_timestamp()).into_iter();
        specs
            .map(|spec| json!([spec.target, spec.logged_in_before]))
            .collect()
    }

    fn block(expiry: Option<&str>, subject_id: &str) -> Value {
        json!({
            "spec": {"target": {"user": "alice"}, "blockIssuance": true, "expiresAt": expiry},
            "status": {"accounts": [{"subjectId": subject_id, "uid": subject_id}]},
        })
    }

    fn revocation(user: &str, created_at: &str) -> Value {
        json!({"metadata": {"creationTimestamp": created_at}, "spec": {"target": {"user": user}}})
    }

    #[test]
    fn denies_the_logins_until_each_block_ends() {
        let blocks = [block(Some("2027-01-01T00:00:00Z"), "a"), block(None, "b")];

        assert_eq!(
            replace(&blocks),
            json!([
                [{"user": "alice"}, "2027-01-05T11:59:00Z"],
                [{"uid": "a"}, "2026-12-31T23:59:00Z"],
                [{"uid": "b"}, "2027-01-05T11:59:00Z"],
            ])
        );
    }

    #[test]
    fn covers_a_later_revocation_beside_an_expired_block() {
        for (user, created_at, expected) in [
            ("alice", "2027-01-03T00:00:00Z", "2027-01-03T00:00:00Z"),
            // A new login must work at once.
            ("alice", "2027-01-05T11:59:50Z", "2027-01-05T11:59:00Z"),
            ("bob", "2027-01-03T00:00:00Z", "2026-12-31T23:59:00Z"),
        ] {
            let expired = block(Some("2027-01-01T00:00:00Z"), "a");

            let replacements = replace(&[expired, revocation(user, created_at)]);

            assert_eq!(replacements[0], json!([{"user": "alice"}, expected]));
        }
    }

    #[test]
    fn plain_revocation_is_not_replaced() {
        let plain = revocation("alice", "2027-01-03T00:00:00Z");

        assert_eq!(replace(&[plain]), json!([]));
    }

    #[test]
    fn replacement_lasts_as_long_as_the_logins_that_it_denies() {
        let spec = replacement(Target::User("alice".into()), 1_790_000_000);

        assert_eq!(
            json!(spec),
            json!({
                "target": {"user": "alice"},
                "loggedInBefore": "2026-09-21T14:12:20Z",
                "reason": "this login is from before a block was lifted",
                "expiresAt": "2026-10-21T14:13:20Z",
            })
        );
    }
}
