//! Decides whether an authenticated user still has access. The gateway asks for every request, and
//! repeatedly while a request is open.

use std::collections::HashSet;
use std::sync::Arc;

use gatepass_api::gateway::MESSAGE_PREFIX;

use super::{BreakGlassError, CredentialError, GatewayCredential, Login, Origin, ProofKind};
use crate::cluster::Cluster;
use crate::policy::authorize::{DenyReason, allows_new_login};
use crate::policy::revocation::{Denial, LoginSession, Principal, RevocationCache, RevocationView};
use crate::timestamp::Timestamp;

/// Why an authenticated user's request is rejected or closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    #[error("the issuer cannot read revocations, so it rejects this request: {0}")]
    RevocationsUnknown(&'static str),
    /// `is_replaceable` is true if the plugin could obtain an unrevoked credential, after a new
    /// login if necessary.
    #[error("{reason}")]
    Revoked {
        reason: DenyReason,
        is_replaceable: bool,
    },
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(
        "the issuer's gateway.bearerTokens setting no longer allows this bearer token; run \
         `kubectl gatepass login`, then restart the program"
    )]
    BearerTokensDisabled,
    #[error("browser access has been disabled; use kubectl instead")]
    BrowsersDisabled,
    #[error("your groups are no longer eligible for this sudo role; run the command without sudo")]
    RoleUnavailable,
    #[error("the identity provider that you logged in with is no longer trusted; log in again")]
    ProviderRemoved,
    #[error(
        "the OIDC client that you logged in with is no longer trusted; run `kubectl gatepass \
         setup` again"
    )]
    ClientRemoved,
    /// A reload has turned on recording for a shell that was already open.
    #[error("this shell must now be recorded; open a new one")]
    RecordingRequired,
    /// A reload has changed who may read the recording of an open shell, or has made it mandatory.
    #[error("the settings for recording this shell have changed; open a new one")]
    RecordingChanged,
    /// See [`Cluster::check_rule_changes`].
    #[error(
        "your credential has expired, and the issuer's login rules have changed since it was issued"
    )]
    RulesChanged,
    #[error("your session has expired; log in again")]
    SessionExpired,
    /// See [`GatewayCredential::has_lost_permissions`].
    #[error("your groups or username have changed")]
    LostPermissions,
    #[error("the request was open for longer than gateway.streams.maxAge allows")]
    OpenTooLong,
    /// See [`GatewayCredential::check_renewed`].
    #[error("your session was not renewed in time")]
    NotRenewed,
}

impl AccessDenied {
    /// The values of [`Self::label`].
    pub const LABELS: [&str; 7] = [
        "revoked",
        "not-renewed",
        "expired",
        "permissions-changed",
        "max-age",
        "no-longer-trusted",
        "revocations-unavailable",
    ];

    /// The reason for a reader who asks later. A block may have followed a revocation by then, so
    /// this does not suggest a login after one.
    pub fn reason(&self) -> String {
        let mut denied = self.clone();
        if let Self::Revoked { reason, .. } = &mut denied
            && let DenyReason::Revoked { suggests_login, .. } = reason
        {
            *suggests_login = false;
        }
        denied.without_prefix()
    }

    /// Revocations include the program's name, for the API server's messages.
    fn without_prefix(&self) -> String {
        self.to_string()
            .trim_start_matches(MESSAGE_PREFIX)
            .to_owned()
    }

    /// What the request's client is told: the reason, and the next step if the reason has none.
    pub fn message(&self) -> String {
        let next_step = match self {
            Self::LostPermissions | Self::OpenTooLong | Self::RulesChanged => {
                "Check its effect before you repeat it"
            }
            Self::NotRenewed => "To find the cause, run `kubectl gatepass doctor`",
            _ => return self.without_prefix(),
        };
        format!("{self}. A command may have run in part. {next_step}")
    }

    /// The kind of reason, for audit records and metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Revoked { .. } => "revoked",
            Self::SessionExpired
            | Self::Credential(
                CredentialError::Expired
                | CredentialError::ScopeExpired
                | CredentialError::BreakGlass(BreakGlassError::Expired),
            ) => "expired",
            Self::LostPermissions | Self::RoleUnavailable => "permissions-changed",
            Self::OpenTooLong => "max-age",
            Self::NotRenewed => "not-renewed",
            Self::Credential(_)
            | Self::BearerTokensDisabled
            | Self::BrowsersDisabled
            | Self::ProviderRemoved
            | Self::ClientRemoved
            | Self::RulesChanged
            | Self::RecordingChanged
            | Self::RecordingRequired => "no-longer-trusted",
            Self::RevocationsUnknown(_) => "revocations-unavailable",
        }
    }
}

impl Cluster {
    /// Decides whether the credential may start a request.
    pub fn authorize_new_request(
        &self,
        credential: &GatewayCredential,
        revocations: &RevocationCache,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        // While the watch is disconnected, a revocation could be missing from the cache: an API
        // server that has just started may store revocations and serve users before it can list
        // revocations.
        if let Some(reason) = revocations.disconnect_reason(now)
            && credential.needs_fresh_revocations()
        {
            return Err(AccessDenied::RevocationsUnknown(reason));
        }

        self.authorize(credential, revocations, now)?;

        // Check expiry last, so that a revoked user's browser shows the reason instead of starting
        // another login.
        Ok(credential.check_expiry(now)?)
    }

    /// Decides whether the credential's requests may stay open. Except under break-glass, this
    /// ignores the expiry of the certificate or token, so that watches and shells can outlive it.
    pub fn authorize(
        &self,
        credential: &GatewayCredential,
        revocations: &RevocationCache,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        let stale = || {
            let reason = revocations.disconnect_reason(now);
            AccessDenied::RevocationsUnknown(
                reason.unwrap_or("no recent updates from the API server"),
            )
        };

        let is_too_old = revocations.check_recent(now).is_err();
        if is_too_old && credential.needs_fresh_revocations() {
            return Err(stale());
        }

        // This also refuses an emergency session: before the first read, and in strict mode.
        match revocations.query(now, |view| credential.check_revocations(view, now)) {
            Ok(decision) => decision?,
            Err(_) => return Err(stale()),
        }

        match &credential.origin {
            Origin::Login(login) => self.authorize_login(credential, login, now),
            Origin::Emergency(session) => {
                Ok(session.check(self, now).map_err(CredentialError::from)?)
            }
        }
    }

    /// Checks that the current configuration still allows a login's credential, and that its scope
    /// and session have not expired.
    fn authorize_login(
        &self,
        credential: &GatewayCredential,
        login: &Login,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        login.signing_keys.check_not_removed(self, now)?;

        match credential.proof {
            ProofKind::BearerToken if !self.bearer_tokens.allows(login.scope.is_some()) => {
                return Err(AccessDenied::BearerTokensDisabled);
            }
            ProofKind::Cookie if self.browser_auth.is_none() => {
                return Err(AccessDenied::BrowsersDisabled);
            }
            ProofKind::BoundToken
            | ProofKind::Certificate
            | ProofKind::BearerToken
            | ProofKind::Cookie => {}
        }

        login.check_scope(now)?;
        if let Some(elevation) = credential.elevation() {
            let mut roles = self.roles.available_to(&credential.identity.groups);
            if !roles.any(|role| role.name == elevation.role) {
                return Err(AccessDenied::RoleUnavailable);
            }
        }

        if !self.providers().any(|provider| provider == login.provider) {
            return Err(AccessDenied::ProviderRemoved);
        }
        if let Some(client) = &login.client
            && self.client(&login.provider, client).is_none()
        {
            return Err(AccessDenied::ClientRemoved);
        }

        if now >= login.login_time + self.lifetimes.session {
            return Err(AccessDenied::SessionExpired);
        }

        Ok(())
    }
}

impl GatewayCredential {
    /// A revocation of any of these credential IDs applies.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.credential_id).chain(&self.alternate_id)
    }

    /// Returns the credential for a request that uses `--as`, with which an emergency session needs
    /// fresh revocations like any other credential.
    pub fn for_impersonation(self: Arc<Self>) -> Arc<Self> {
        match &self.origin {
            Origin::Login(_) => self,
            Origin::Emergency(session) => Arc::new(Self {
                origin: Origin::Emergency(session.for_impersonation()),
                ..Self::clone(&self)
            }),
        }
    }

    /// An emergency session must be able to repair whatever keeps the issuer from reading
    /// revocations, so only the revocations that the replica already knows apply to it.
    fn needs_fresh_revocations(&self) -> bool {
        match &self.origin {
            Origin::Login(_) => true,
            Origin::Emergency(session) => session.is_impersonating,
        }
    }

    pub(crate) fn check_revocations(
        &self,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        let denial_by_id = self.ids().find_map(|id| view.denies_credential(id, now));

        match &self.origin {
            Origin::Login(login) => self.check_login_revocations(login, denial_by_id, view, now),
            // Break-glass is the access of last resort, so revoking a user or a group must not
            // block it. The plugin has no replacement.
            Origin::Emergency(_) => match denial_by_id {
                Some(denial) => Err(self.revoked(denial, false)),
                None => Ok(()),
            },
        }
    }

    fn check_login_revocations(
        &self,
        login: &Login,
        denial_by_id: Option<Denial>,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        let groups: Vec<&str> = self.identity.groups.iter().map(String::as_str).collect();
        let principal = |session| Principal {
            user: &self.identity.username,
            uid: &self.identity.uid,
            groups: &groups,
            login: Some(LoginSession {
                provider: Some(&login.provider),
                session,
                subject_id: &login.subject_id,
                time: login.login_time,
            }),
        };

        let mut denial = denial_by_id.or_else(|| view.denies(&principal(&login.session), now));
        // A scoped credential is also denied if the login session that it came from is revoked.
        if denial.is_none()
            && let Some(scope) = &login.scope
        {
            denial = view.denies(&principal(&scope.session), now);
        }
        let Some(denial) = denial else { return Ok(()) };

        let may_log_in = allows_new_login(view, &principal(&login.session), now);
        // The client of a scoped credential does not run the plugin.
        let is_replaceable = may_log_in && login.scope.is_none();
        Err(self.revoked(denial, is_replaceable))
    }

    fn revoked(&self, denial: Denial, is_replaceable: bool) -> AccessDenied {
        AccessDenied::Revoked {
            reason: DenyReason::Revoked {
                target: denial.kind,
                reason: denial.reason,
                suggests_login: is_replaceable && self.proof != ProofKind::Cookie,
            },
            is_replaceable,
        }
    }

    /// Whether `newer` has later claims than this credential for the same user or CI job, and has
    /// lost a group or changed its username. Both must have the same subject ID. CI jobs can share
    /// a subject and username but have different groups, so two workload credentials belong to the
    /// same job only if they have the same key.
    pub fn has_lost_permissions(&self, newer: &Self) -> bool {
        let (Some(old), Some(new)) = (self.login(), newer.login()) else {
            return false;
        };

        let is_same_name = self.identity.username == newer.identity.username;
        let is_same_user_or_job = if new.is_workload {
            self.key == newer.key
        } else {
            old.session == new.session || is_same_name
        };
        if !is_same_user_or_job || !old.is_older_than(new) {
            return false;
        }

        // Compare browser credentials only with each other, because the identity provider may
        // report different groups for the browser's OIDC client.
        let old_is_cookie = self.proof == ProofKind::Cookie;
        let new_is_cookie = newer.proof == ProofKind::Cookie;
        if old_is_cookie != new_is_cookie {
            return false;
        }

        !is_same_name || !newer.has_all_groups_of(self)
    }

    pub(super) fn has_all_groups_of(&self, other: &Self) -> bool {
        if self.identity.groups == other.identity.groups {
            return true;
        }

        let groups: HashSet<_> = self.identity.groups.iter().collect();
        other
            .identity
            .groups
            .iter()
            .all(|group| groups.contains(group))
    }
}

impl Login {
    /// Compares the times of the claims first, because an idle machine may renew with an older ID
    /// token than another machine has used.
    fn is_older_than(&self, other: &Self) -> bool {
        (self.claims_time, self.issued) < (other.claims_time, other.issued)
    }
}
