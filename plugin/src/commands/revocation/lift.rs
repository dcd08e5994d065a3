//! What `unrevoke` deletes, and what it [puts in the place of a block](gatepass_api::revocation::lift).
//! One context and many share these rules.

use gatepass_api::revocation::stored::{REPLACEMENT_PREFIX, StoredRevocation};
use gatepass_api::revocation::{Revocation, Target, lift};
use gatepass_client::error::Error;
use gatepass_escape::Escaped;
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
    Ok(format!("{REPLACEMENT_PREFIX}{}", random_suffix()?))
}

/// The revocations that replace the blocks among `objects`, if those are deleted at `now`.
pub(super) fn replacements(
    name: &str,
    objects: &[StoredRevocation],
    now: OffsetDateTime,
) -> Vec<Revocation> {
    let specs = lift::replacements(objects, now.unix_timestamp());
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

/// The names of the replacements in `stored` that earlier blocks have left for the targets of the
/// `new` ones. They keep the earlier logins out as well.
pub(super) fn earlier_replacements(
    new: &[Revocation],
    stored: &[StoredRevocation],
    now: OffsetDateTime,
) -> Vec<String> {
    let is_new = |name: &String| new.iter().any(|it| it.metadata.name == *name);
    let has_new = |target: &Target| new.iter().any(|it| it.spec.target == *target);

    stored
        .iter()
        .filter(|it| it.kind().is_replacement() && !it.lifetime().is_expired(now.unix_timestamp()))
        .filter(|it| it.target().is_some_and(has_new) && !is_new(&it.name))
        .map(|it| it.name.clone())
        .collect()
}

/// Tells the operator what has become of a deleted block. `undo` deletes its replacements and the
/// `earlier` ones, and `lift_others` the blocks of its target that remain.
pub(super) fn describe(
    undo: &CommandLine,
    earlier: &[String],
    lift_others: Option<&CommandLine>,
) -> String {
    let warning = if earlier.is_empty() {
        String::new()
    } else {
        format!(
            "WARNING: the command below also undoes earlier blocks of this target ({}). If one of \
             those was for a theft, do not run it, and have the user log in again.\n  ",
            Escaped(earlier.join(", "))
        )
    };

    match lift_others {
        None => format!(
            "The block is lifted, and earlier logins stay revoked.\n  \
             New logins work unless another block applies.\n  \
             {warning}If the block was a mistake, let the earlier logins in too: {undo}"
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

    #[test]
    fn finds_the_unexpired_replacements_that_earlier_blocks_of_the_target_left() {
        let now = datetime!(2027-01-05 12:00 UTC);
        let replacement = |name: &str, group: &str, days_ago: i64| {
            let end = now.unix_timestamp() - days_ago * 24 * 3600;
            Revocation::new(
                name.into(),
                lift::replacement(Target::Group(group.into()), end),
            )
        };
        let new = [replacement("lifted-new-1", "dev", 0)];
        let stored = [
            new[0].clone(),
            replacement("lifted-old-1", "dev", 1),
            replacement("lifted-by-issuer-a", "dev", 1),
            replacement("lifted-expired-1", "dev", 31),
            replacement("lifted-other-1", "ops", 1),
            replacement("group-plain", "dev", 1),
        ];
        let stored = stored.map(|it| StoredRevocation::from_object(&json!(it)));

        let earlier = earlier_replacements(&new, &stored, now);

        assert_eq!(earlier, ["lifted-old-1", "lifted-by-issuer-a"]);
    }
}
