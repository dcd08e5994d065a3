//! Finds unexpected certificates in an API server's audit events.
//!
//! Every CA in the API server's client CA bundle can issue a certificate for any name. Gatepass's
//! certificates are recognized by their session marker, a group with a MAC that only its issuers
//! can create, and by names that the claim mapping can produce. Any other certificate is reported
//! on first use, unless it belongs to the control plane or is listed in `audit.allowed`.

mod event;
mod rules;

pub use event::{Event, EventListError, EventListParser};
use gatepass_api::Marker;
pub use rules::{AllowedUser, DetectionRules};

use crate::policy::authorize::{
    AUTHENTICATED_GROUP, BREAK_GLASS_GROUP, LEEWAY, UserInfo, UserOrigin,
};
use crate::policy::mapping::reserved_prefix;
use crate::policy::pattern::Patterns;
use crate::policy::revocation::RevocationCache;
use crate::timestamp::Timestamp;
use crate::token::marker::MarkerKeys;

const BREAK_GLASS_USER_PREFIX: &str = "break-glass:";

/// A problem with the use of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Finding {
    UnexpectedUsername,
    UnexpectedGroup,
    /// A certificate that is revoked by its credential ID.
    KnownBadCredential,
    /// A certificate that Gatepass did not issue, and that the configuration does not allow.
    ForeignCertificate,
    BreakGlassUsed,
}

impl Finding {
    pub const ALL: [Self; 5] = [
        Self::UnexpectedUsername,
        Self::UnexpectedGroup,
        Self::KnownBadCredential,
        Self::ForeignCertificate,
        Self::BreakGlassUsed,
    ];

    /// The name used in logs, metrics and documentation.
    pub fn name(self) -> &'static str {
        match self {
            Self::UnexpectedUsername => "unexpected-username",
            Self::UnexpectedGroup => "unexpected-group",
            Self::KnownBadCredential => "known-bad-credential",
            Self::ForeignCertificate => "foreign-certificate",
            Self::BreakGlassUsed => "break-glass-used",
        }
    }
}

/// The configuration and state that events are checked against.
pub struct DetectionContext<'a> {
    pub rules: &'a DetectionRules,
    pub cluster_id: &'a str,
    pub hmac_keys: &'a MarkerKeys,
    pub revocations: &'a RevocationCache,
}

/// The result of analyzing the certificate in one audit event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Analysis<'a> {
    pub credential_id: &'a str,
    /// The certificate's session ID, if its session marker is valid.
    pub session: Option<String>,
    /// The problems that were found, without duplicates.
    pub findings: Vec<Finding>,
}

/// Analyzes one event. Returns `None` if the user did not authenticate with a certificate.
pub fn analyze<'a>(
    event: &'a Event<'_>,
    context: &DetectionContext<'_>,
    now: Timestamp,
) -> Option<Analysis<'a>> {
    let user = &event.user;
    let user_info = UserInfo {
        user: &user.username,
        uid: &user.uid,
        groups: user.groups.iter().map(|group| &**group).collect(),
        credential_ids: user.credential_ids().collect(),
    };
    let credential_id = user_info.credential_ids.first().copied()?;
    let groups = &user_info.groups;
    let origin = user_info.origin(context.cluster_id, context.hmac_keys);

    let mut findings = Vec::new();
    let mut session = None;
    match origin {
        UserOrigin::BreakGlass => check_break_glass(&user.username, groups, &mut findings),
        UserOrigin::Foreign => match context.rules.allowed_groups(&user.username) {
            Some(allowed_groups) => check_allowed_user(&allowed_groups, groups, &mut findings),
            None => {
                findings.push(Finding::ForeignCertificate);
                check_mapped_user(context.rules, &user.username, groups, &mut findings);
            }
        },
        UserOrigin::Forged => {
            findings.push(Finding::ForeignCertificate);
            check_mapped_user(context.rules, &user.username, groups, &mut findings);
        }
        UserOrigin::Gatepass(marker) => {
            // The API server accepted this certificate at the event's timestamp, so it had not
            // expired. If the marker had already expired, it was created for another certificate,
            // and an attacker copied it into this one.
            let accepted_at = event.received_at().unwrap_or(now);
            if accepted_at > Timestamp::from_unix(marker.not_after) + LEEWAY {
                findings.push(Finding::ForeignCertificate);
            }

            check_mapped_user(context.rules, &user.username, groups, &mut findings);
            session = Some(marker.session.to_owned());
        }
    }

    let is_revoked = user_info
        .credential_ids
        .iter()
        .any(|id| context.revocations.is_credential_revoked(id, now));
    if is_revoked {
        findings.push(Finding::KnownBadCredential);
    }

    Some(Analysis {
        credential_id,
        session,
        findings,
    })
}

/// Checks a user who needs no session marker: the control plane, or a user that the configuration
/// allows. Any additional group is a finding, because it could be `system:masters`.
fn check_allowed_user(allowed_groups: &[&Patterns], groups: &[&str], findings: &mut Vec<Finding>) {
    let is_allowed = |group: &str| {
        allowed_groups
            .iter()
            .any(|patterns| patterns.matches(group))
    };
    if !certificate_groups(groups).all(is_allowed) {
        findings.push(Finding::UnexpectedGroup);
    }
}

/// Checks that a break-glass certificate has the break-glass username prefix and only the
/// break-glass group.
fn check_break_glass(username: &str, groups: &[&str], findings: &mut Vec<Finding>) {
    findings.push(Finding::BreakGlassUsed);

    let requester = username.strip_prefix(BREAK_GLASS_USER_PREFIX);
    if requester.is_none_or(str::is_empty) {
        findings.push(Finding::UnexpectedUsername);
    }

    if certificate_groups(groups).any(|group| group != BREAK_GLASS_GROUP) {
        findings.push(Finding::UnexpectedGroup);
    }
}

/// Checks a user whose names should come from the claim mapping.
fn check_mapped_user(
    rules: &DetectionRules,
    username: &str,
    groups: &[&str],
    findings: &mut Vec<Finding>,
) {
    if reserved_prefix(username).is_some() || !rules.expects_username(username) {
        findings.push(Finding::UnexpectedUsername);
    }

    let is_expected = |group: &str| reserved_prefix(group).is_none() && rules.expects_group(group);
    // A certificate may have one session marker, which is not one of the user's groups. The caller
    // reports an invalid marker.
    let mut user_groups = without_first(certificate_groups(groups), |group| {
        Marker::parse(group).is_some()
    });
    if !user_groups.all(is_expected) {
        findings.push(Finding::UnexpectedGroup);
    }
}

/// The certificate's groups, without the `system:authenticated` that the API server adds. A second
/// occurrence came from the certificate.
fn certificate_groups<'a>(groups: &[&'a str]) -> impl Iterator<Item = &'a str> {
    without_first(groups.iter().copied(), |group| group == AUTHENTICATED_GROUP)
}

fn without_first<'a>(
    groups: impl Iterator<Item = &'a str>,
    predicate: impl Fn(&str) -> bool,
) -> impl Iterator<Item = &'a str> {
    let mut has_skipped = false;
    groups.filter(move |group| {
        let is_first_match = !has_skipped && predicate(group);
        has_skipped |= is_first_match;
        !is_first_match
    })
}

#[cfg(test)]
mod tests;
