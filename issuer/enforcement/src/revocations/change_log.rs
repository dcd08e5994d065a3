//! Writes the audit records `revocation.applied` and `revocation.removed`, by comparing each new
//! state of the revocations with the previous one. Every replica writes its own records.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use gatepass_api::revocation::status::ACCEPTED;
use gatepass_api::revocation::{MAX_REASON, Subject, Target};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::logout::is_logout_name;
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;

use super::revocation_object::RevocationObject;
use crate::audit::{AuditLog, Event, GatewayDetails, Record, RevocationDetails};
use crate::clock::Clock;

/// The maximum recorded length of a value, in bytes. It leaves room for escapes.
const MAX_VALUE_LEN: usize = 2 * MAX_REASON;

/// The mirror calls a method after each change to the view. None of them waits for the audit log.
pub(crate) struct ChangeLog {
    /// What the view has. `None` before the first list.
    previous: Mutex<Option<Snapshot>>,
    /// Weak, because the store can outlive the listeners, and the audit log is flushed only when
    /// its last handle is dropped.
    recorder: OnceLock<Weak<RevocationRecorder>>,
    clock: Clock,
}

/// The destination of the records.
pub struct RevocationRecorder {
    audit: AuditLog,
    cluster_id: String,
}

/// The valid revocations, by name. The view itself lacks some of what a record shows.
#[derive(Default)]
pub(super) struct Snapshot(BTreeMap<Box<str>, Entry>);

struct Entry {
    terms: Terms,
    /// Whether the status shows that a replica has applied these terms.
    is_confirmed: bool,
}

#[derive(PartialEq)]
struct Terms {
    target: Target,
    reason: Option<Box<str>>,
    blocks_issuance: bool,
    logged_in_before: Timestamp,
    expires_at: Option<Timestamp>,
}

impl ChangeLog {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            previous: Mutex::default(),
            recorder: OnceLock::new(),
            clock,
        }
    }

    /// Writes records to `audit` until the result is dropped. Only the first call has an effect.
    pub(crate) fn start(&self, audit: AuditLog, cluster_id: String) -> Arc<RevocationRecorder> {
        let recorder = Arc::new(RevocationRecorder { audit, cluster_id });
        self.recorder.get_or_init(|| Arc::downgrade(&recorder));
        recorder
    }

    /// The watch has delivered a new or changed object, or this replica has written one.
    pub(super) fn object_applied(&self, object: &RevocationObject) {
        self.update(&object.name, Entry::of(object));
    }

    pub(super) fn object_deleted(&self, object: &RevocationObject) {
        self.update(&object.name, None);
    }

    /// A list has replaced the view.
    pub(super) fn list_installed(&self, new: Snapshot) {
        let mut previous = lock(&self.previous);
        let mut changes = Changes::new((self.clock)());

        for (name, entry) in &new.0 {
            let old = match &*previous {
                Some(previous) => previous.terms(name),
                // The replica that wrote the status has also written a record.
                None if entry.is_confirmed => continue,
                None => None,
            };
            changes.compare(name, old, Some(&entry.terms));
        }
        for (name, entry) in previous.iter().flat_map(|previous| &previous.0) {
            if !new.0.contains_key(name) {
                changes.compare(name, Some(&entry.terms), None);
            }
        }

        *previous = Some(new);
        self.write(changes);
    }

    fn update(&self, name: &str, new: Option<Entry>) {
        let mut previous = lock(&self.previous);
        // The view is not used before the first list, which includes this change.
        let Some(snapshot) = &mut *previous else {
            return;
        };

        let mut changes = Changes::new((self.clock)());
        let new_terms = new.as_ref().map(|entry| &entry.terms);
        changes.compare(name, snapshot.terms(name), new_terms);

        snapshot.set(name, new);
        self.write(changes);
    }

    fn write(&self, Changes { now, events }: Changes) {
        if events.is_empty() {
            return;
        }
        let Some(recorder) = self.recorder.get().and_then(Weak::upgrade) else {
            return;
        };

        let context = AuditContext::default();
        let records = events.into_iter().map(|(event, revocation)| Record {
            time: now.to_rfc3339(),
            event,
            request_id: "",
            remote: "",
            cluster: &recorder.cluster_id,
            refusal: None,
            context: &context,
            certificate: None,
            gateway_request: Some(GatewayDetails::Revocation { revocation }),
        });
        let records: Vec<_> = records.collect();
        recorder.audit.record_revocation_changes(&records);
    }
}

impl Snapshot {
    /// Adds an object, replacing any earlier version.
    pub(super) fn add(&mut self, object: &RevocationObject) {
        self.set(&object.name, Entry::of(object));
    }

    fn set(&mut self, name: &str, entry: Option<Entry>) {
        match entry {
            Some(entry) => self.0.insert(name.into(), entry),
            None => self.0.remove(name),
        };
    }

    fn terms(&self, name: &str) -> Option<&Terms> {
        self.0.get(name).map(|entry| &entry.terms)
    }
}

impl Entry {
    /// Returns `None` for an invalid revocation, which has no effect.
    fn of(object: &RevocationObject) -> Option<Self> {
        let revocation = object.validate().ok()?;
        let spec = revocation.spec();
        let is_status_current = object
            .status
            .condition(ACCEPTED)
            .is_some_and(|condition| condition.observed_generation == object.generation);

        Some(Self {
            terms: Terms {
                target: spec.target.clone(),
                reason: spec.reason.as_deref().map(Into::into),
                blocks_issuance: spec.block_issuance,
                logged_in_before: revocation.logged_in_before(),
                expires_at: revocation.expires_at(),
            },
            is_confirmed: is_status_current && object.status.is_accepted(),
        })
    }
}

impl Terms {
    fn end(&self) -> Timestamp {
        self.expires_at.unwrap_or(Timestamp::MAX)
    }

    fn denies_as_much_as(&self, other: &Self) -> bool {
        self.end() >= other.end()
            && self.logged_in_before >= other.logged_in_before
            && (self.blocks_issuance || !other.blocks_issuance)
    }

    fn describe(&self, name: &str) -> RevocationDetails {
        RevocationDetails {
            name: escape(name),
            target: escape_target(&self.target),
            reason: self.reason.as_deref().map(escape),
            block_issuance: self.blocks_issuance,
            logged_in_before: self.logged_in_before.to_rfc3339(),
            expires_at: self.expires_at.map(Timestamp::to_rfc3339),
        }
    }
}

/// The differences between two states that need a record.
struct Changes {
    now: Timestamp,
    events: Vec<(Event, RevocationDetails)>,
}

impl Changes {
    fn new(now: Timestamp) -> Self {
        Self {
            now,
            events: Vec::new(),
        }
    }

    fn compare(&mut self, name: &str, old: Option<&Terms>, new: Option<&Terms>) {
        // An expired revocation counts as absent. Its deletion then has no record, whereas an edit
        // that moves the expiry into the past is a removal.
        let [old, new] = [old, new].map(|terms| terms.filter(|terms| self.now < terms.end()));
        if old == new {
            return;
        }

        // Between two lists, a name can be reused for another target.
        if let Some(old) = old
            && new.is_none_or(|new| new.target != old.target)
        {
            self.events
                .push((Event::RevocationRemoved, old.describe(name)));
        }

        let Some(new) = new else {
            return;
        };
        // A logout has its own record.
        let is_logout = is_logout_name(name, &new.target)
            && !new.blocks_issuance
            && old.is_none_or(|old| new.denies_as_much_as(old));
        if !is_logout {
            self.events
                .push((Event::RevocationApplied, new.describe(name)));
        }
    }
}

fn escape(text: &str) -> String {
    sanitize(text, MAX_VALUE_LEN).into_owned()
}

fn escape_target(target: &Target) -> Target {
    match target {
        Target::User(name) => Target::User(escape(name)),
        Target::Uid(uid) => Target::Uid(escape(uid)),
        Target::Group(name) => Target::Group(escape(name)),
        Target::Subject(Subject { issuer, subject }) => Target::Subject(Subject {
            issuer: escape(issuer),
            subject: escape(subject),
        }),
        // Validation has checked their form.
        Target::Session(_) | Target::CredentialId(_) => target.clone(),
    }
}
