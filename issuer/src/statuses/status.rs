//! Adds what this replica knows to the status of a revocation.
//!
//! Replicas do not query each other. Each one that reads a revocation adds the names and accounts
//! that it has seen, and none takes back what another has added, so the status converges on their
//! combined knowledge. A write fails if another replica wrote first. The watch then delivers the
//! new version, and the replica tries again.

use std::time::Duration;

use gatepass_api::revocation::status::{
    ACCEPTED, ACCOUNTS_REVOKED, Account, Condition, MAX_ACCOUNTS, OTHER_SPELLINGS, PROBE_FAILED,
    STREAMS_CLOSED, Status,
};
use gatepass_api::revocation::verdict::NAME_GIVEN_UP;
use gatepass_api::revocation::{CHECKED, NOT_ASKED, Target, UNKNOWN_NAME};
use gatepass_core::policy::revocation::accounts::{AccountRule, Coverage, NamedAccount};
use gatepass_core::policy::revocation::{RevocationCache, ValidRevocation};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::revocations::RevocationObject;
use serde_json::{Value, json};

use super::not_seen::{NotSeen, lists_similar_names};
use crate::accounts::Seen;
use crate::accounts::lookalikes::Lookalikes;
use crate::kubernetes::webhook_probe::{ProbeResult, REMEDY};

/// How long a replica that knows nothing about the target waits before it writes the first status.
/// One that does not enforce revocations waits twice as long. This keeps clients that read only the
/// first status from showing a warning that another replica would withdraw.
const STAGGER: Duration = Duration::from_secs(1);
/// The maximum number of other spellings in a status. Together they must fit into one condition's
/// message.
const MAX_SPELLINGS: usize = 10;
/// A failed probe is added only to revocations up to this age, so that it does not rewrite them all.
const MAX_WARNING_AGE: Duration = Duration::from_mins(5);

pub(super) struct ReplicaView<'a> {
    pub(super) seen: &'a Seen,
    /// Those of the revocation's target.
    pub(super) lookalikes: &'a Lookalikes,
    /// The target with each configured prefix, if no login can have it without one.
    pub(super) prefixed_names: Vec<Target>,
    /// Whether this replica is a gateway, or an API server has called its authorization webhook.
    pub(super) is_enforcing: bool,
    /// Whether an API server has called the webhook, so that requests can avoid the gateway.
    pub(super) is_direct: bool,
    /// The latest probe of the webhook. A gateway has none.
    pub(super) probe: Option<ProbeResult>,
    pub(super) revocations: &'a RevocationCache,
    pub(super) now: Timestamp,
}

pub(super) struct StatusUpdate {
    /// A merge patch that fails if the object has changed.
    pub(super) patch: Value,
    /// How long after reading the object to send the patch.
    pub(super) delay: Duration,
}

/// A status that is being updated.
struct StatusDraft<'a> {
    object: &'a RevocationObject,
    status: Status,
    is_changed: bool,
    now: Timestamp,
}

impl ReplicaView<'_> {
    /// Returns the update for a revocation's status, or `None` if this replica has nothing to add.
    pub(super) fn status_update(&self, object: &RevocationObject) -> Option<StatusUpdate> {
        let mut draft = StatusDraft {
            object,
            status: object.status.clone(),
            is_changed: false,
            now: self.now,
        };
        let revocation = object.validate().and_then(|revocation| {
            if revocation.is_obsolete(self.now) && !object.status.is_accepted() {
                return Err(
                    "it has already expired; check the clock of the machine that created it".into(),
                );
            }
            Ok(revocation)
        });

        let mut delay = Duration::ZERO;
        match revocation {
            Ok(revocation) => {
                self.add_accounts(&mut draft, &revocation);
                self.add_spellings(&mut draft, &revocation);
                delay = self.accept(&mut draft, &revocation);
                self.add_probe_failure(&mut draft);
            }
            Err(problem) => {
                let message = format!("The revocation is ignored: {problem}.");
                draft.set(ACCEPTED, false, "Refused", message);
            }
        }

        draft.is_changed.then(|| StatusUpdate {
            patch: draft.into_patch(),
            delay,
        })
    }

    /// Why this replica cannot confirm that revocations are enforced.
    fn enforcement_problem(&self) -> Option<String> {
        if let Some(ProbeResult::Failed(failure)) = &self.probe {
            return Some(format!(
                "This revocation may have no effect yet, because {failure}. {REMEDY}"
            ));
        }
        if self.is_enforcing {
            return None;
        }

        Some(format!(
            "No API server has called this issuer's authorization webhook since {}, so this \
             revocation may have no effect. Check the API server's --authorization-config flag and \
             its log.",
            self.seen.started_at().to_rfc3339()
        ))
    }

    /// A block on a username has hit its target only if it covers an account. Otherwise the user
    /// may have been renamed. A workload has no account.
    fn knows_target(&self, draft: &StatusDraft<'_>, revocation: &ValidRevocation<'_>) -> bool {
        let spec = revocation.spec();
        if !spec.blocks_username() {
            return self.seen.contains(&spec.target);
        }

        let rule = self.account_rule(draft.object, revocation);
        rule.has_own(&draft.status.accounts) || self.seen.is_name_of_workload(&spec.target)
    }

    /// Sets the `Accepted` condition, and returns how long to let other replicas write first.
    fn accept(&self, draft: &mut StatusDraft<'_>, revocation: &ValidRevocation<'_>) -> Duration {
        let old = &draft.object.status;
        let mut delay = Duration::ZERO;
        let (reason, message) = if !old.is_enforced()
            && let Some(message) = self.enforcement_problem()
        {
            delay = 2 * STAGGER;
            (NOT_ASKED, message)
        } else if old.reason() == CHECKED || self.knows_target(draft, revocation) {
            let message = if revocation.spec().block_issuance && revocation.is_expired(self.now) {
                "The block has expired, and still denies the logins from before its expiry."
            } else {
                "The revocation is enforced until it expires or is deleted."
            };
            (CHECKED, message.to_owned())
        } else if self.seen.contains(&revocation.spec().target) {
            (UNKNOWN_NAME, NAME_GIVEN_UP.to_owned())
        } else {
            let similar_names = &self.lookalikes.similar_names;
            if !similar_names.is_empty() {
                // A replica that knows no similar name may have written first.
                let lists_no_names = |old: &Condition| {
                    old.reason == UNKNOWN_NAME && !lists_similar_names(&old.message)
                };
                if old.condition(ACCEPTED).is_some_and(lists_no_names) {
                    draft.remove(ACCEPTED);
                }
            } else if !draft.is_changed {
                delay = STAGGER;
            }

            let message = NotSeen {
                since: self.seen.since(self.now),
                may_be_dropped: self.seen.is_record_full
                    && revocation.spec().target.is_of_account(),
                similar_names,
            };
            (UNKNOWN_NAME, message.to_string())
        };

        draft.set(ACCEPTED, true, reason, message);
        // Add this condition only to a status that is written anyway.
        if self.is_direct && draft.is_changed {
            let mut message =
                "Watches and shells that are open at the API server are not closed (direct mode)."
                    .to_owned();
            // `revoke` prints this message when it succeeds.
            if self.probe == Some(ProbeResult::NotTested) {
                message += " The authorization webhook was not tested: run `gatepass-issuer check \
                            --online`.";
            }
            draft.set(STREAMS_CLOSED, false, "DirectMode", message);
        }
        if old.condition(ACCEPTED).is_some() {
            return Duration::ZERO;
        }

        let rule = self.account_rule(draft.object, revocation);
        if rule.should_wait_for_others(&draft.status.renamed_accounts) {
            return delay.max(STAGGER);
        }
        delay
    }

    /// Records a failure that a confirmation would hide. A probe that passes does not disprove it,
    /// because that probe may have reached other API servers.
    fn add_probe_failure(&self, draft: &mut StatusDraft<'_>) {
        let Some(failure) = self.probe.as_ref().and_then(ProbeResult::proven_failure) else {
            return;
        };
        if draft.object.created_at().unwrap_or(self.now) < self.now - MAX_WARNING_AGE {
            return;
        }

        let message = format!(
            "The user may still have access through some API servers. A replica's latest test \
             found that {failure}. {REMEDY}"
        );
        draft.set(PROBE_FAILED, true, NOT_ASKED, message);
    }

    fn add_spellings(&self, draft: &mut StatusDraft<'_>, revocation: &ValidRevocation<'_>) {
        let mut spellings = draft.status.other_spellings();
        let mut added = self.lookalikes.other_spellings.clone();

        for known in self.renamed_users(draft, revocation) {
            let other = Target::User(known.username.clone());
            added.retain(|(added, _)| *added != other);
            added.push((other, known.issued_at));
        }

        if added.is_empty() && !self.seen.contains(&revocation.spec().target) {
            let names = self.prefixed_names.iter().cloned();
            added.extend(names.map(|name| (name, Timestamp::default())));
        }

        added.retain(|(other, last_login)| {
            let is_revoked = self
                .revocations
                .inspect(|view| view.is_revoked_like(other, *last_login, revocation, self.now));
            !is_revoked && !spellings.contains(other)
        });
        if added.is_empty() || spellings.len() >= MAX_SPELLINGS {
            return;
        }

        spellings.extend(added.into_iter().map(|(other, _)| other));
        spellings.sort_by(|a, b| a.value().cmp(b.value()));
        spellings.truncate(MAX_SPELLINGS);
        draft.remove(OTHER_SPELLINGS);
        draft.set(
            OTHER_SPELLINGS,
            true,
            "NotRevoked",
            json!(spellings).to_string(),
        );
    }

    /// The accounts that a revocation may be meant for, but that keep access under another name.
    fn renamed_users(
        &self,
        draft: &StatusDraft<'_>,
        revocation: &ValidRevocation<'_>,
    ) -> Vec<NamedAccount> {
        let rule = self.account_rule(draft.object, revocation);
        let target = &revocation.spec().target;
        let blocked = &draft.status.accounts;

        let reported = draft.object.reported_accounts.iter();
        let skipped = reported.filter(|reported| !reported.is_among(blocked));
        let mut missed: Vec<_> = skipped.map(|reported| reported.account()).collect();

        // If another account has the name now, its former owners are not meant.
        let is_name_unused = match target {
            Target::User(_) if revocation.spec().block_issuance => blocked.is_empty(),
            Target::User(name) => !self.seen.has_account_named(name),
            _ => false,
        };
        if is_name_unused && !self.seen.is_name_of_workload(target) {
            missed.extend(&draft.status.renamed_accounts);
            missed.extend(self.seen.last_holder(target).map(|known| &known.account));
        }

        let accounts = missed.into_iter();
        accounts
            .flat_map(|account| rule.other_names(account))
            .filter(|known| rule.is_trusted(&known.account))
            .cloned()
            .collect()
    }

    fn add_accounts(&self, draft: &mut StatusDraft<'_>, revocation: &ValidRevocation<'_>) {
        let old = &draft.object.status;
        let condition = old.condition(ACCOUNTS_REVOKED);
        let is_full = condition.is_some_and(|condition| condition.status != "True");
        if !revocation.follows_accounts() || is_full {
            return;
        }

        let rule = self.account_rule(draft.object, revocation);
        let Coverage { accounts, renamed } =
            self.revocations.inspect(|view| rule.decide(view, self.now));
        if accounts.len() > MAX_ACCOUNTS {
            let message = format!(
                "More than {MAX_ACCOUNTS} accounts were seen with this name, so the revocation \
                 does not extend to all of them. If users share the name, fix the claim mapping, \
                 and revoke the account with --subject."
            );
            draft.set(ACCOUNTS_REVOKED, false, "TooManyAccounts", message);
            return;
        }
        if rule.is_stored(&accounts) && condition.is_some() {
            return;
        }

        draft.remove(ACCOUNTS_REVOKED);
        if !accounts.is_empty() {
            let mut uids: Vec<_> = accounts
                .iter()
                .map(|account| account.uid.as_str())
                .collect();
            uids.dedup();
            draft.set(ACCOUNTS_REVOKED, true, CHECKED, uids.join(","));
        }
        draft.status.accounts = accounts;
        draft.status.renamed_accounts = renamed;
    }

    fn account_rule<'a>(
        &'a self,
        object: &'a RevocationObject,
        revocation: &'a ValidRevocation<'_>,
    ) -> AccountRule<'a> {
        AccountRule {
            name: &object.name,
            revocation,
            created_at: object.created_at(),
            status: &object.status,
            reported: &object.reported_accounts,
            known: &self.seen.accounts,
            providers: &self.seen.providers,
            is_direct: self.is_direct,
        }
    }
}

impl StatusDraft<'_> {
    /// Sets a condition, unless only its message would change. Replicas word a message differently,
    /// and would overwrite each other forever.
    fn set(&mut self, kind: &str, is_true: bool, reason: &str, message: String) {
        let status = if is_true { "True" } else { "False" };
        let old = self
            .status
            .condition(kind)
            .filter(|old| old.status == status);
        if old.is_some_and(|old| {
            old.reason == reason && old.observed_generation == self.object.generation
        }) {
            return;
        }

        let condition = Condition {
            kind: kind.into(),
            status: status.into(),
            reason: reason.into(),
            message,
            last_transition_time: old.map_or_else(
                || self.now.to_rfc3339(),
                |old| old.last_transition_time.clone(),
            ),
            observed_generation: self.object.generation,
        };

        self.remove(kind);
        self.status.conditions.push(condition);
        self.is_changed = true;
    }

    fn remove(&mut self, kind: &str) {
        self.is_changed |= self.status.condition(kind).is_some();
        self.status
            .conditions
            .retain(|condition| condition.kind != kind);
    }

    fn into_patch(mut self) -> Value {
        let conditions = &mut self.status.conditions;
        conditions.sort_by_key(|condition| condition.kind != ACCEPTED);
        // A null removes the field.
        let unless_empty = |accounts: Vec<Account>| (!accounts.is_empty()).then_some(accounts);
        json!({
            "metadata": {"resourceVersion": self.object.version},
            "status": {
                "conditions": self.status.conditions,
                "accounts": unless_empty(self.status.accounts),
                "renamedAccounts": unless_empty(self.status.renamed_accounts),
            },
        })
    }
}

#[cfg(test)]
mod tests;
