//! Lifts a block without reviving the logins that it denied, such as that of a stolen laptop.
//!
//! Before `unrevoke` deletes a block, it creates plain revocations that deny every login until
//! then. Deleting those too undoes the block in full.

use super::Target;
use super::status::Status;

/// The start of the name of each revocation that replaces a block.
pub const NAME_PREFIX: &str = "lifted-";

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
    use serde_json::json;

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
}
