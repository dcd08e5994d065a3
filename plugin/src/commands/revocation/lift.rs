//! What `unrevoke` deletes, and what it [puts in the place of a block](gatepass_api::revocation::lift).
//! One context and many share these rules.

use gatepass_api::revocation::lift::{self, NAME_PREFIX};
use gatepass_api::revocation::status::Status;
use gatepass_api::revocation::{LOGIN_LEEWAY, Revocation, RevocationSpec, Target};
use gatepass_client::error::Error;
use gatepass_client::os::clock::from_rfc3339;
use serde::Deserialize as _;
use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use super::{MAX_SESSION_AGE, random_suffix};
use crate::command_line::CommandLine;

/// Times are whole seconds, so a login in the second of the replacement would be denied. `unrevoke`
/// waits this long, so that a login works once it has succeeded.
pub(super) const RESOLUTION: std::time::Duration = std::time::Duration::from_secs(1);
const REASON: &str = "this login is from before a block was lifted";

/// Whether `unrevoke` selects the object by one of these targets. It skips the replacements of a
/// block, or a repeated command would let the earlier logins in.
pub(super) fn has_target(object: &Value, targets: &[Target]) -> bool {
    let is_target = |target| json!(target) == object["spec"]["target"];
    targets.iter().any(is_target) && !is_replacement(object)
}

pub(super) fn is_block(object: &Value) -> bool {
    object["spec"]["blockIssuance"] == true
}

pub(super) fn is_replacement(object: &Value) -> bool {
    !is_block(object) && name_of(object).starts_with(NAME_PREFIX)
}

pub(super) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn creation_time(object: &Value) -> Option<OffsetDateTime> {
    from_rfc3339(object["metadata"]["creationTimestamp"].as_str()?)
}

/// The start of the replacements' names, which is the same in every cluster.
pub(super) fn new_name() -> Result<String, Error> {
    Ok(format!("{NAME_PREFIX}{}", random_suffix()?))
}

/// The revocations that will replace the blocks among some objects.
pub(super) struct Replacements {
    name: String,
    /// Each target, and the latest expiry of its blocks.
    targets: Vec<(Target, OffsetDateTime)>,
}

impl Replacements {
    /// Returns `None` if no object is a block.
    pub(super) fn new(name: &str, objects: &[Value]) -> Option<Self> {
        let mut targets = Vec::<(Target, OffsetDateTime)>::new();
        for block in objects.iter().filter(|object| is_block(object)) {
            // The issuer ignores a block without a valid target.
            let Ok(blocked) = Target::deserialize(&block["spec"]["target"]) else {
                continue;
            };
            let status = Status::deserialize(&block["status"]).unwrap_or_default();
            let expiry = block["spec"]["expiresAt"].as_str().and_then(from_rfc3339);
            let expiry = expiry.unwrap_or(time::PrimitiveDateTime::MAX.assume_utc());

            for target in lift::targets(&blocked, &status) {
                match targets.iter_mut().find(|(other, _)| *other == target) {
                    Some((_, latest)) => *latest = expiry.max(*latest),
                    None => targets.push((target, expiry)),
                }
            }
        }

        let name = name.to_owned();
        (!targets.is_empty()).then_some(Self { name, targets })
    }

    /// An object to create in a dry run, whose response has the API server's time. With a local
    /// clock that is behind, the replacements would let the earlier logins in.
    pub(super) fn clock_probe(&self) -> Revocation {
        let (target, _) = &self.targets[0];
        Revocation::new(self.name.clone(), plain_spec(target))
    }

    /// Builds the revocations, with the time of the response to the [`Self::clock_probe`].
    pub(super) fn build(&self, now: OffsetDateTime) -> Vec<Revocation> {
        let build = |(number, (target, expiry)): (usize, &(Target, OffsetDateTime))| {
            // A block that has expired has already admitted the later logins.
            let end = now.min(*expiry);
            // The issuer adds the leeway, which would keep new logins out for another minute.
            let logged_in_before = end - Duration::seconds(LOGIN_LEEWAY);

            let spec = RevocationSpec {
                logged_in_before: logged_in_before.format(&Rfc3339).ok(),
                expires_at: now.saturating_add(MAX_SESSION_AGE).format(&Rfc3339).ok(),
                ..plain_spec(target)
            };
            Revocation::new(format!("{}-{number}", self.name), spec)
        };
        (1..).zip(&self.targets).map(build).collect()
    }
}

fn plain_spec(target: &Target) -> RevocationSpec {
    RevocationSpec {
        target: target.clone(),
        logged_in_before: None,
        block_issuance: false,
        reason: Some(REASON.into()),
        expires_at: None,
    }
}

/// Tells the operator that a block was lifted. `undo` deletes its replacements.
pub(super) fn describe(undo: &CommandLine) -> String {
    format!(
        "The block is lifted, and earlier logins stay revoked.\n  \
         New logins work unless another block applies.\n  \
         If the block was a mistake, let the earlier logins in too: {undo}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replacements(objects: &[Value]) -> Option<Value> {
        let now = time::macros::datetime!(2027-01-05 12:00 UTC);
        let revocations = Replacements::new("lifted-x", objects)?.build(now);
        let summary = |Revocation { metadata, spec, .. }: &Revocation| {
            assert!(!spec.block_issuance);
            assert_eq!(spec.expires_at.as_deref(), Some("2027-02-04T12:00:00Z"));
            json!([metadata.name, spec.target, spec.logged_in_before])
        };
        Some(revocations.iter().map(summary).collect())
    }

    fn block(expiry: Option<&str>, subject_id: &str) -> Value {
        json!({
            "spec": {"target": {"user": "alice"}, "blockIssuance": true, "expiresAt": expiry},
            "status": {"accounts": [{"subjectId": subject_id, "uid": subject_id}]},
        })
    }

    #[test]
    fn denies_the_logins_until_each_block_ends() {
        let blocks = [block(Some("2027-01-01T00:00:00Z"), "a"), block(None, "b")];

        assert_eq!(
            replacements(&blocks).unwrap(),
            json!([
                ["lifted-x-1", {"user": "alice"}, "2027-01-05T11:59:00Z"],
                ["lifted-x-2", {"uid": "a"}, "2026-12-31T23:59:00Z"],
                ["lifted-x-3", {"uid": "b"}, "2027-01-05T11:59:00Z"],
            ])
        );
    }

    #[test]
    fn plain_revocation_is_not_replaced() {
        let plain = json!({"spec": {"target": {"user": "alice"}}});

        assert_eq!(replacements(&[plain]), None);
    }
}
