//! Notices when a block ends, and keeps out the logins that it denied, such as a stolen laptop's.
//!
//! A block *ends* if it is deleted, edited into anything else, or missing from a list. Unless its
//! [replacements](gatepass_api::revocation::lift) are stored already, as after `unrevoke`, the
//! replica enforces its own until they are. A finalizer would hang an uninstallation, and asking
//! the API server whether replacements exist would race with the command that deletes them.

use std::collections::BTreeMap;
use std::time::Duration;

use gatepass_api::revocation::status::{ACCEPTED, Condition};
use gatepass_api::revocation::{RevocationSpec, Target, lift};
use gatepass_core::policy::revocation::{RevocationView, ValidRevocation, replacement_name};
use gatepass_core::timestamp::Timestamp;
use tokio::time::Instant;

use super::revocation_object::RevocationObject;

/// How long before a block's deletion `unrevoke` may have read the time for its replacements.
const MAX_LIFT_DURATION: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Blocks {
    /// The valid blocks, by name.
    known: BTreeMap<String, KnownBlock>,
    /// By the name under which each will be stored.
    unstored: BTreeMap<String, Replacement>,
}

/// A block that is in effect.
#[derive(Clone, Debug)]
pub struct Block {
    pub name: String,
    pub target: Target,
    pub reason: Option<String>,
    /// Its `loggedInBefore`, which unlike its creation time survives a restore.
    pub since: Timestamp,
    pub expires_at: Option<Timestamp>,
    /// The reason of its `Accepted` condition. It is empty until an issuer has written one.
    pub status: String,
}

/// The blocks in a list, by name.
#[derive(Default)]
pub(super) struct ListedBlocks(BTreeMap<String, RevocationObject>);

/// When the view changes, and when it was last confirmed. The change was made in between.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) now: Timestamp,
    pub(super) confirmed_at: Timestamp,
}

struct KnownBlock {
    object: RevocationObject,
    /// The object has been a block since this time, or longer.
    began_at: Timestamp,
}

/// A replacement that this replica enforces, and has yet to store.
#[derive(Clone, PartialEq)]
pub(super) struct Replacement {
    target: Target,
    /// The end of the block, by this replica's clock.
    end: Timestamp,
    /// A stored replacement makes this one needless if it denies the logins until this time.
    required_end: Timestamp,
    block_expiry: Timestamp,
    noticed_at: Instant,
}

impl ListedBlocks {
    pub(super) fn add(&mut self, object: &RevocationObject) {
        if is_valid_block(object) {
            self.0.insert(object.name.clone(), compact(object));
        } else {
            self.0.remove(&object.name);
        }
    }
}

impl Blocks {
    /// Follows a change to one object, which `view` already has. `new` is `None` for a deletion.
    pub(super) fn follow_event(
        &mut self,
        name: &str,
        new: Option<&RevocationObject>,
        view: &mut RevocationView,
        moment: Moment,
    ) {
        let old = self.known.remove(name);
        let block = new.filter(|object| is_valid_block(object)).map(compact);
        self.follow(old, block, view, moment);

        if let Some(new) = new
            && new.kind().is_replacement()
            && let Some(target) = new.target()
        {
            let name = replacement_name(target);
            let unstored = self.unstored.get(&name);
            if unstored.is_some_and(|it| it.is_needless(view, moment.now)) {
                self.forget(&name, view);
            }
        }
    }

    /// Follows a list, and adds the replacements that are not stored to that list's `view`.
    pub(super) fn follow_list(
        &mut self,
        ListedBlocks(mut listed): ListedBlocks,
        view: &mut RevocationView,
        moment: Moment,
    ) {
        self.unstored
            .retain(|_, replacement| !replacement.is_needless(view, moment.now));
        for (name, replacement) in &self.unstored {
            replacement.enforce(name, view);
        }

        for (name, old) in std::mem::take(&mut self.known) {
            self.follow(Some(old), listed.remove(&name), view, moment);
        }
        for new in listed.into_values() {
            self.follow(None, Some(new), view, moment);
        }
    }

    pub(super) fn in_effect(&self, now: Timestamp) -> Vec<Block> {
        let describe = |(name, known): (&String, &KnownBlock)| {
            let revocation = known.object.validate().ok()?;
            (!revocation.is_expired(now)).then(|| Block {
                name: name.clone(),
                target: revocation.spec().target.clone(),
                reason: revocation.spec().reason.clone(),
                since: revocation.logged_in_before(),
                expires_at: revocation.expires_at(),
                status: known.object.status.reason().to_owned(),
            })
        };
        self.known.iter().filter_map(describe).collect()
    }

    pub(super) fn has_unstored(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub(super) fn unstored_names(&self) -> Vec<String> {
        self.unstored.keys().cloned().collect()
    }

    pub(super) fn unstored_targets(&self) -> Vec<Target> {
        self.unstored.values().map(|it| it.target.clone()).collect()
    }

    pub(super) fn unstored(&self, name: &str) -> Option<&Replacement> {
        self.unstored.get(name)
    }

    /// Stops enforcing a replacement, because `view` has an object in its place.
    pub(super) fn forget(&mut self, name: &str, view: &mut RevocationView) {
        if let Some(replacement) = self.unstored.remove(name) {
            view.remove_unstored(&replacement.target);
        }
    }

    fn follow(
        &mut self,
        old: Option<KnownBlock>,
        new: Option<RevocationObject>,
        view: &mut RevocationView,
        moment: Moment,
    ) {
        let new = new.filter(|object| !is_obsolete(object, moment.now));
        let mut began_at = None;
        match (old, &new) {
            (Some(old), Some(new)) if old.continues_as(new, moment) => {
                began_at = Some(old.began_at)
            }
            (Some(old), _) => self.end(&old, view, moment),
            (None, _) => {}
        }

        let Some(object) = new else {
            return;
        };
        // An object that was edited may have been a plain revocation at first.
        let unedited_since = object.created_at().filter(|_| object.generation <= Some(1));
        let began_at = began_at.or(unedited_since).unwrap_or(moment.now);
        self.known
            .insert(object.name.clone(), KnownBlock { object, began_at });
    }

    fn end(&mut self, block: &KnownBlock, view: &mut RevocationView, moment: Moment) {
        let object = &block.object;
        let Some(blocked) = object.target() else {
            return;
        };
        if is_obsolete(object, moment.now) {
            return;
        }

        let block_expiry = expiry_of(object);
        for target in lift::targets(blocked, &object.status) {
            let replacement = Replacement {
                target,
                end: moment.now.max(block.began_at).min(block_expiry),
                required_end: block.required_end(moment),
                block_expiry,
                noticed_at: Instant::now(),
            };
            if !replacement.is_needless(view, moment.now) {
                self.add(replacement, view);
            }
        }
    }

    fn add(&mut self, mut replacement: Replacement, view: &mut RevocationView) {
        let name = replacement_name(&replacement.target);
        if let Some(other) = self.unstored.remove(&name) {
            let required_end = replacement.required_end.max(other.required_end);
            if other.end > replacement.end {
                replacement = other;
            }
            replacement.required_end = required_end;
        }

        replacement.enforce(&name, view);
        self.unstored.insert(name, replacement);
    }
}

impl KnownBlock {
    /// The time until which the logins must stay denied if the block ends. It is never before the
    /// block began, or the replacement of an earlier block would pass for this one's.
    fn required_end(&self, moment: Moment) -> Timestamp {
        let last_known = self.began_at.max(moment.confirmed_at - MAX_LIFT_DURATION);
        last_known.min(expiry_of(&self.object))
    }

    /// An expiry that is moved into the past ends the block, because it lets earlier logins in.
    fn continues_as(&self, new: &RevocationObject, moment: Moment) -> bool {
        new.uid == self.object.uid
            && new.target() == self.object.target()
            && expiry_of(new) >= self.required_end(moment)
    }
}

impl Replacement {
    /// The revocation to store. `server_time` was read at `read_at` or later. This replica's clock
    /// is not used, because the other replicas would enforce its error.
    pub(super) fn to_spec(&self, server_time: Timestamp, read_at: Instant) -> RevocationSpec {
        let noticed_at = server_time - read_at.saturating_duration_since(self.noticed_at);
        let end = noticed_at.min(self.block_expiry);
        lift::replacement(self.target.clone(), end.to_unix())
    }

    pub(super) fn was_noticed_before(&self, instant: Instant) -> bool {
        self.noticed_at <= instant
    }

    fn is_needless(&self, view: &RevocationView, now: Timestamp) -> bool {
        view.has_stored_replacement(&self.target, self.required_end, now)
    }

    fn enforce(&self, name: &str, view: &mut RevocationView) {
        let spec = lift::replacement(self.target.clone(), self.end.to_unix());
        if let Ok(revocation) = ValidRevocation::new(&spec, Some(self.end)) {
            view.insert_unstored(name, &revocation);
        }
    }
}

fn is_valid_block(object: &RevocationObject) -> bool {
    object.is_block() && object.validate().is_ok()
}

fn is_obsolete(object: &RevocationObject, now: Timestamp) -> bool {
    object.validate().is_ok_and(|it| it.is_obsolete(now))
}

fn expiry_of(object: &RevocationObject) -> Timestamp {
    let expiry = object.lifetime().expires_at();
    expiry.map_or(Timestamp::MAX, Timestamp::from_unix)
}

/// A copy without the details of the conditions, which take most of an object's memory.
fn compact(object: &RevocationObject) -> RevocationObject {
    let accepted = Condition {
        kind: ACCEPTED.into(),
        reason: object.status.reason().into(),
        ..Condition::default()
    };

    let mut object = object.clone();
    object.stored.status.conditions = vec![accepted];
    object
}
