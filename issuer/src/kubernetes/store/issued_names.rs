//! Tracks the names in recently issued certificates, and whether API servers call this replica's authorization webhook. The issuer uses
//! both to warn operators that a revocation may have a misspelled name or no effect.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use gatepass_api::revocation::Target;
use gatepass_core::encoding::timestamp::rfc3339;
use strsim::osa_distance;

/// How long a name is remembered, in seconds. It must be longer than a weekend, during which most users get no certificates.
const MAX_NAME_AGE: i64 = 7 * 24 * 3600;
/// The maximum number of similar names to suggest.
const MAX_SUGGESTIONS: usize = 5;

/// Users and groups to whom this replica has issued certificates.
#[derive(Debug)]
pub(crate) struct IssuedNames {
    /// When this replica started, in Unix seconds.
    started_at: i64,
    /// Whether revocations are enforced: an API server has called the authorization webhook, or this issuer is the gateway.
    is_enforced: AtomicBool,
    /// The time of the last certificate in Unix seconds, by target kind and name.
    last_issued: Mutex<HashMap<(&'static str, String), i64>>,
}

impl IssuedNames {
    pub(super) fn new(started_at: i64) -> Self {
        Self {
            started_at,
            is_enforced: AtomicBool::new(false),
            last_issued: Mutex::default(),
        }
    }

    fn last_issued(&self) -> MutexGuard<'_, HashMap<(&'static str, String), i64>> {
        self.last_issued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that revocations are enforced, either through the authorization webhook or by the gateway.
    pub(crate) fn mark_enforced(&self) {
        self.is_enforced.store(true, Ordering::Relaxed);
    }

    /// Explains why revocations may have no effect. Returns `None` if they are enforced.
    pub(super) fn unenforced_warning(&self) -> Option<String> {
        let is_enforced = self.is_enforced.load(Ordering::Relaxed);
        (!is_enforced).then(|| {
            format!(
                "No API server has called this issuer's authorization webhook since {}, so this revocation may have no effect. Check the \
                 API server's --authorization-config flag and its log.",
                rfc3339(self.started_at)
            )
        })
    }

    /// Remembers the names in a certificate.
    pub(crate) fn add(&self, user: &str, groups: &[String], now: i64) {
        let groups = groups.iter().map(|group| ("group", group.clone()));
        let names = groups.chain([("user", user.to_owned())]);
        self.last_issued().extend(names.map(|name| (name, now)));
    }

    pub(super) fn forget_old(&self, now: i64) {
        self.last_issued()
            .retain(|_, issued_at| now - *issued_at < MAX_NAME_AGE);
    }

    /// Whether a recent certificate had the target's name. Always `true` for targets other than users and groups.
    pub(crate) fn contains(&self, target: &Target) -> bool {
        target_name(target)
            .is_none_or(|name| self.last_issued().contains_key(&(target.kind(), name.to_owned())))
    }

    /// This replica's place in the order in which replicas write a revocation's status: 0 if it has issued a certificate with the target's
    /// name, 1 if it has issued one with a similar name, and otherwise 2. Always 2 until [`Self::mark_enforced`] is called.
    pub(super) fn status_rank(&self, target: &Target) -> u32 {
        if self.unenforced_warning().is_some() {
            2
        } else if self.contains(target) {
            0
        } else if self.similar_names(target).is_empty() {
            2
        } else {
            1
        }
    }

    /// The warning for an operator who revoked a name that no recent certificate had.
    pub(crate) fn unknown_name_warning(&self, target: &Target, now: i64) -> String {
        let since = rfc3339(self.started_at.max(now - MAX_NAME_AGE));
        let mut warning = format!("No certificate with this name was issued since {since}.");
        let similar_names = self.similar_names(target);
        if !similar_names.is_empty() {
            warning += &format!(" Similar names: {}.", similar_names.join(", "));
        }
        warning
    }

    /// Returns names similar to the target's, closest first.
    fn similar_names(&self, target: &Target) -> Vec<String> {
        let revoked_name = target_name(target).unwrap_or_default().to_lowercase();
        let mut similar_names: Vec<_> = self
            .last_issued()
            .keys()
            .filter(|(kind, issued_name)| {
                *kind == target.kind() && is_similar(&issued_name.to_lowercase(), &revoked_name)
            })
            .map(|(_, issued_name)| issued_name.clone())
            .collect();
        similar_names.sort_by_cached_key(|issued_name| {
            (
                osa_distance(&issued_name.to_lowercase(), &revoked_name),
                issued_name.clone(),
            )
        });
        similar_names.truncate(MAX_SUGGESTIONS);
        similar_names
    }
}

fn target_name(target: &Target) -> Option<&str> {
    match target {
        Target::User(name) | Target::Group(name) => Some(name),
        _ => None,
    }
}

/// Whether one name contains the other, or `revoked_name` is one typo away from `issued_name` or a part of it. For example, `alcie` is
/// similar to `idp:alice` and `alice@example.com`.
fn is_similar(issued_name: &str, revoked_name: &str) -> bool {
    let mut parts = issued_name.split([':', '/', '#', '@']).chain([issued_name]);
    // Compare lengths first, because the edit distance to a very long name is slow to compute, and the caller holds a lock that issuance
    // needs. One typo changes the length by at most four bytes.
    let is_one_typo_away =
        |part: &str| part.len().abs_diff(revoked_name.len()) <= 4 && osa_distance(part, revoked_name) <= 1;
    issued_name.contains(revoked_name) || revoked_name.contains(issued_name) || parts.any(is_one_typo_away)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_790_000_000;

    #[test]
    fn suggests_similar_names_closest_first() {
        let names = IssuedNames::new(NOW);
        for user in [
            "idp:alice",
            "alice",
            "alice@example.com",
            "idp:alice.smith",
            "bob",
            "carol",
        ] {
            names.add(user, &["team-dev".into()], NOW);
        }
        let user = |name: &str| Target::User(name.into());
        for (target, suggestions) in [
            (
                user("Alice"),
                " Similar names: alice, idp:alice, idp:alice.smith, alice@example.com.",
            ),
            (
                user("alcie"),
                " Similar names: alice, idp:alice, alice@example.com.",
            ),
            (user("alice.smiht"), " Similar names: idp:alice.smith, alice."),
            (user("oidc:bob"), " Similar names: bob."),
            (user("team-dev"), ""),
            (Target::Group("dev".into()), " Similar names: team-dev."),
        ] {
            assert!(!names.contains(&target));
            assert_eq!(
                names.unknown_name_warning(&target, NOW),
                format!("No certificate with this name was issued since 2026-09-21T14:13:20Z.{suggestions}")
            );
        }
        assert!(names.contains(&user("alice")) && names.contains(&Target::Uid("nobody".into())));
    }

    #[test]
    fn forgets_names_after_a_week() {
        let names = IssuedNames::new(NOW - 2 * MAX_NAME_AGE);
        names.add("departed", &[], NOW - MAX_NAME_AGE);
        names.add("active", &[], NOW - MAX_NAME_AGE);
        names.add("active", &[], NOW - 1);
        names.forget_old(NOW);
        assert!(names.contains(&Target::User("active".into())));
        let inactive_user = Target::User("departed".into());
        assert!(!names.contains(&inactive_user));
        assert_eq!(
            names.unknown_name_warning(&inactive_user, NOW),
            "No certificate with this name was issued since 2026-09-14T14:13:20Z."
        );
    }
}
