//! What `unrevoke` deletes, and what it [puts in the place of a block](gatepass_api::revocation::lift).
//! One context and many share these rules.

use gatepass_api::revocation::lift::{self, NAME_PREFIX};
use gatepass_api::revocation::stored::StoredRevocation;
use gatepass_api::revocation::{Revocation, Target};
use gatepass_client::error::Error;
use time::OffsetDateTime;

use super::random_suffix;
use crate::command_line::CommandLine;

/// Times are whole seconds, so a login in the second of the replacement would be denied. `unrevoke`
/// waits this long, so that a login works once it has succeeded.
pub(super) const RESOLUTION: std::time::Duration = std::time::Duration::from_secs(1);

/// Whether `unrevoke` selects the object by one of these targets. It skips the replacements of a
/// block, or a repeated command would let the earlier logins in.
pub(super) fn has_target(revocation: &StoredRevocation, targets: &[Target]) -> bool {
    let is_target = revocation.target().is_some_and(|it| targets.contains(it));
    is_target && !revocation.kind().is_replacement()
}

/// The start of the replacements' names, which is the same in every cluster.
pub(super) fn new_name() -> Result<String, Error> {
    Ok(format!("{NAME_PREFIX}{}", random_suffix()?))
}

/// The revocations that replace the blocks among `objects`, if those are deleted at `now`.
pub(super) fn replacements(
    name: &str,
    objects: &[StoredRevocation],
    now: OffsetDateTime,
) -> Vec<Revocation> {
    let specs = lift::replacements_of(objects, now.unix_timestamp());
    (1..)
        .zip(specs)
        .map(|(number, spec)| Revocation::new(format!("{name}-{number}"), spec))
        .collect()
}

/// The names of the blocks in `stored` that still refuse the logins of a deleted block's target.
pub(super) fn remaining_blocks(
    deleted: &[StoredRevocation],
    stored: &[StoredRevocation],
    now: OffsetDateTime,
) -> Vec<String> {
    let had_target = |target: Option<&Target>| {
        let mut blocks = deleted.iter().filter(|it| it.is_block());
        blocks.any(|block| block.target() == target)
    };

    stored
        .iter()
        .filter(|it| it.is_block() && !it.lifetime().is_expired(now.unix_timestamp()))
        .filter(|block| had_target(block.target()))
        .map(|block| block.name.clone())
        .collect()
}

/// Tells the operator what has become of a deleted block. `undo` deletes its replacements, and
/// `lift_others` the blocks of its target that remain.
pub(super) fn describe(undo: &CommandLine, lift_others: Option<&CommandLine>) -> String {
    match lift_others {
        None => format!(
            "The block is lifted, and earlier logins stay revoked.\n  \
             New logins work unless another block applies.\n  \
             If the block was a mistake, let the earlier logins in too: {undo}"
        ),
        // The replacements may also stand in for a remaining block that is deleted soon.
        Some(lift_others) => format!(
            "The block is deleted, but its target is still blocked.\n  \
             To lift the remaining blocks: {lift_others}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;

    #[test]
    fn only_unexpired_blocks_of_the_same_target_remain() {
        let object = |name: &str, group: &str, is_block: bool, expiry: Option<&str>| {
            StoredRevocation::from_object(&json!({
                "metadata": {"name": name},
                "spec": {"target": {"group": group}, "blockIssuance": is_block, "expiresAt": expiry},
            }))
        };
        let deleted = [object("deleted", "dev", true, None)];
        let stored = [
            object("repeated", "dev", true, None),
            object("timed", "dev", true, Some("2027-01-06T00:00:00Z")),
            object("expired", "dev", true, Some("2027-01-04T00:00:00Z")),
            object("plain", "dev", false, None),
            object("other", "ops", true, None),
        ];

        let remaining = remaining_blocks(&deleted, &stored, datetime!(2027-01-05 12:00 UTC));

        assert_eq!(remaining, ["repeated", "timed"]);
    }
}
