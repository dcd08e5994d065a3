//! The API server's webhook authorizer, which checks whether a credential is revoked or forged. The
//! decision is "denied" or "no opinion", never "allowed": RBAC decides what a user may do.

mod review;

use std::fmt;
use std::time::Duration;

use gatepass_api::gateway::{MESSAGE_PREFIX, REVOKED_MESSAGE};
use gatepass_api::{GROUP_PREFIX, Marker};
pub use review::{ReviewError, ReviewResponse, SubjectAccessReview};

use crate::encoding::escape::sanitize;
use crate::policy::revocation::{
    LoginSession, Principal, RevocationCache, RevocationView, StaleView,
};
use crate::timestamp::Timestamp;
use crate::token::marker::MarkerKeys;

/// The group of break-glass certificates, which a quorum of key holders signs for emergency access.
pub const BREAK_GLASS_GROUP: &str = "gatepass:break-glass";
/// The key in a user's `extra` where the API server puts the credential ID.
pub const EXTRA_CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
/// The key in a user's `extra` where the gateway puts the session marker, the MAC-protected value
/// that identifies a session. Certificates carry the marker as a group.
pub const EXTRA_SESSION: &str = "gatepass.dev/session";
/// The group that the API server adds to every authenticated user.
pub const AUTHENTICATED_GROUP: &str = "system:authenticated";
/// The tolerated clock skew between this replica and the API server.
pub(crate) const LEEWAY: Duration = Duration::from_secs(30);
/// The maximum number of bytes of a revocation's reason that the user is shown.
pub(crate) const MAX_REASON_BYTES: usize = 1024;

/// The user who sent the request, as authenticated by the API server.
#[derive(Clone, Debug)]
pub struct UserInfo<'a> {
    pub user: &'a str,
    /// The UID; empty if there is none.
    pub uid: &'a str,
    pub groups: Vec<&'a str>,
    /// The credential IDs. An X.509 certificate has one.
    pub credential_ids: Vec<&'a str>,
}

/// Who issued a credential, according to its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserOrigin<'a> {
    /// Gatepass: the session marker is valid.
    Gatepass(Marker<'a>),
    /// The holders of the break-glass key.
    BreakGlass,
    /// Another CA or authenticator: there is no `gatepass:` group.
    Foreign,
    /// An imitation of Gatepass: the session marker is invalid, or another group starts with
    /// `gatepass:`.
    Forged,
}

/// The authorization decision for an API server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The API server consults its next authorizer.
    NoOpinion,
    /// The API server consults no other authorizer.
    Deny(DenyReason),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DenyReason {
    /// The session marker does not verify for this username and these groups.
    Forged,
    /// The certificate expired this long ago, by this replica's clock.
    Expired(Duration),
    /// The SubjectAccessReview exceeded the size limit, so its user is unknown.
    TooLong,
    /// The view is too old to show that the user is not revoked.
    RevocationsUnknown,
    Revoked {
        /// The kind of the revocation's target.
        target: &'static str,
        reason: Option<String>,
        /// Whether `kubectl gatepass login` would restore access.
        suggests_login: bool,
    },
}

impl fmt::Display for DenyReason {
    /// One line that kubectl shows. The revocation's reason is escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MESSAGE_PREFIX)?;
        match self {
            Self::Forged => f.write_str(
                "the issuer does not recognize this certificate; log in again: kubectl gatepass \
                 login",
            ),
            Self::Expired(ago) => write!(f, "this certificate expired {} s ago", ago.as_secs()),
            Self::TooLong => f.write_str(
                "this request is too large to authorize; use shorter label or field \
                    selectors",
            ),
            Self::RevocationsUnknown => f.write_str(
                "the issuer cannot read revocations, so it rejects this request; try again later",
            ),
            Self::Revoked {
                reason,
                suggests_login,
                ..
            } => {
                f.write_str(REVOKED_MESSAGE)?;
                if let Some(reason) = reason {
                    write!(f, ": {}", sanitize(reason, MAX_REASON_BYTES))?;
                }
                if *suggests_login {
                    f.write_str("; log in again: kubectl gatepass login")?;
                }
                Ok(())
            }
        }
    }
}

impl<'a> UserInfo<'a> {
    pub fn origin(&self, cluster_id: &str, keys: &MarkerKeys) -> UserOrigin<'a> {
        let mut gatepass_groups = self
            .groups
            .iter()
            .copied()
            .filter(|group| group.starts_with(GROUP_PREFIX));
        let marker = match (gatepass_groups.next(), gatepass_groups.next()) {
            (None, _) => return UserOrigin::Foreign,
            (Some(BREAK_GLASS_GROUP), None) => return UserOrigin::BreakGlass,
            (Some(group), None) => group,
            (Some(_), Some(_)) => return UserOrigin::Forged,
        };
        let Some(parsed_marker) = Marker::parse(marker) else {
            return UserOrigin::Forged;
        };

        // The API server adds `system:authenticated` once. A second occurrence came from the
        // certificate, so the marker's MAC must cover it.
        let authenticated_index = self
            .groups
            .iter()
            .position(|group| *group == AUTHENTICATED_GROUP);
        let groups = self
            .groups
            .iter()
            .enumerate()
            .filter(|(index, group)| Some(*index) != authenticated_index && **group != marker)
            .map(|(_, group)| *group);

        if keys.verify(cluster_id, self.user, groups, &parsed_marker) {
            UserOrigin::Gatepass(parsed_marker)
        } else {
            UserOrigin::Forged
        }
    }
}

/// Decides a review with the cache. Once that is too old, a user who has logged in is denied. Other
/// credentials must keep working, to repair the cluster, so only the known revocations apply to them.
pub fn decide_with_cache<'a>(
    user_info: &UserInfo<'_>,
    cluster_id: &str,
    keys: &MarkerKeys,
    providers: impl Iterator<Item = &'a str> + Clone,
    revocations: &RevocationCache,
    now: Timestamp,
) -> Result<Decision, StaleView> {
    let decide = |view: &_| decide(user_info, cluster_id, keys, providers, view, now);
    let decision = revocations.query(now, decide)?;

    let may_be_revoked = decision == Decision::NoOpinion
        && revocations.check_recent(now).is_err()
        && matches!(user_info.origin(cluster_id, keys), UserOrigin::Gatepass(_));
    if may_be_revoked {
        return Ok(Decision::Deny(DenyReason::RevocationsUnknown));
    }
    Ok(decision)
}

/// `providers` are the OIDC issuer URLs of the cluster's identity providers.
pub fn decide<'a>(
    user_info: &UserInfo<'_>,
    cluster_id: &str,
    keys: &MarkerKeys,
    providers: impl Iterator<Item = &'a str> + Clone,
    view: &RevocationView,
    now: Timestamp,
) -> Decision {
    let origin = user_info.origin(cluster_id, keys);
    let login = match origin {
        UserOrigin::Forged => return Decision::Deny(DenyReason::Forged),
        UserOrigin::Gatepass(marker) => {
            let overdue = now.since(Timestamp::from_unix(marker.not_after));
            if overdue > LEEWAY {
                return Decision::Deny(DenyReason::Expired(overdue));
            }
            Some(LoginSession {
                provider: None,
                session: marker.session,
                subject_id: marker.subject_id(),
                time: Timestamp::from_unix(marker.login_time),
            })
        }
        UserOrigin::BreakGlass | UserOrigin::Foreign => None,
    };
    let principal = Principal {
        user: user_info.user,
        uid: user_info.uid,
        groups: &user_info.groups,
        login,
    };

    let credential_denial = user_info
        .credential_ids
        .iter()
        .find_map(|id| view.denies_credential(id, now));
    let denial = credential_denial.or_else(|| {
        // Break-glass is the access of last resort, so revoking a user or a group must not block
        // it.
        if origin == UserOrigin::BreakGlass {
            return None;
        }
        let is_trusted = |provider: &str| providers.clone().any(|trusted| trusted == provider);
        view.denies_at_providers(&principal, is_trusted, now)
    });

    match denial {
        Some(denial) => Decision::Deny(DenyReason::Revoked {
            target: denial.kind,
            reason: denial.reason,
            suggests_login: login.is_some() && allows_new_login(view, &principal, now),
        }),
        None => Decision::NoOpinion,
    }
}

/// Whether a new login can restore this principal's access, because nothing blocks it.
pub(crate) fn allows_new_login(
    view: &RevocationView,
    principal: &Principal<'_>,
    now: Timestamp,
) -> bool {
    let denial = view.denies_issuance(principal, now);
    denial.is_none_or(|denial| denial.login_after.is_some())
}

#[cfg(test)]
mod tests;
