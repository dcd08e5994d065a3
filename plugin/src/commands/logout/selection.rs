//! Chooses the sessions to end.

use std::collections::BTreeSet;

use gatepass_client::config::settings::{Environment, Settings, TargetOptions};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::error::Error;
use gatepass_client::session::Session;
use gatepass_client::store::{SessionName, Store};
use time::OffsetDateTime;

use crate::cli::LogoutArgs;
use crate::error::UsageError;
use crate::kubernetes::context::Contexts;

/// Which sessions the user asked to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// All sessions that were used at one issuer, which is then no longer trusted.
    Forget,
    /// The user named an issuer, a profile or a context.
    Named,
    Unspecified,
}

impl Scope {
    pub fn new(args: &LogoutArgs, target: &TargetOptions, env: &Environment) -> Self {
        let selectors = [
            target.issuer.as_deref(),
            target.profile.as_deref(),
            env.var("GATEPASS_ISSUER"),
            env.var("GATEPASS_PROFILE"),
        ];
        if args.all {
            Self::All
        } else if args.forget {
            Self::Forget
        } else if selectors.iter().any(Option::is_some) {
            Self::Named
        } else {
            Self::Unspecified
        }
    }
}

fn session_name(trusted: &TrustedIssuer, profile: &str) -> SessionName {
    SessionName {
        idp: trusted.identity_provider.issuer.clone(),
        client_id: trusted.identity_provider.client_id.clone(),
        profile: profile.into(),
    }
}

pub(super) fn recorded_sessions(issuers: &[TrustedIssuer]) -> impl Iterator<Item = SessionName> {
    issuers.iter().flat_map(|trusted| {
        let profiles = trusted.profiles();
        profiles.map(move |profile| session_name(trusted, profile))
    })
}

/// The sessions that were used at an issuer, in any profile. Among the `stored` sessions, this also
/// finds those of an OIDC client that the issuer had earlier.
pub(super) fn sessions_used_at(
    trusted: &TrustedIssuer,
    stored: Vec<SessionName>,
    store: &Store,
    now: OffsetDateTime,
) -> Vec<SessionName> {
    let recorded: Vec<_> = trusted
        .profiles()
        .map(|profile| session_name(trusted, profile))
        .collect();

    // A login on a full disk is not recorded.
    let has_credential = |name: &SessionName| {
        *name == session_name(trusted, &name.profile)
            && matches!(
                store.load(&trusted.credential_entry(&name.profile)),
                Ok(Some(_))
            )
    };
    let was_used = |name: &SessionName| {
        let copies = store.all(&name.entry()).unwrap_or_default();
        let sessions: Vec<_> = copies
            .iter()
            .filter_map(|copy| Session::read_ignoring_age(&copy.secret))
            .collect();
        // The keyring may be locked, which the logout then reports.
        if sessions.is_empty() {
            return recorded.contains(name);
        }

        sessions.iter().any(|session| {
            trusted.has_seen(&name.profile, &session.fingerprint())
                || session
                    .replaced
                    .iter()
                    .any(|old| trusted.may_accept(old, now))
        })
    };

    let candidates = recorded.iter().cloned().chain(stored);
    candidates
        .filter(|name| was_used(name) || has_credential(name))
        .collect()
}

/// The session that the selected context uses, whether or not it is stored.
pub(super) fn context_session(
    contexts: &Contexts,
    issuers: &[TrustedIssuer],
) -> Option<SessionName> {
    let target = contexts.selected()?;
    let trusted = issuers
        .iter()
        .find(|trusted| target.has_issuer(&trusted.url))?;
    Some(session_name(trusted, &target.settings.profile))
}

/// The `stored` session to end if [`choose_sessions`] found none: the profile's only one.
pub(super) fn fallback_session(
    settings: &Settings,
    mut stored: Vec<SessionName>,
) -> Option<SessionName> {
    stored.retain(|name| name.profile == settings.profile);
    if settings.issuer.is_some() || stored.len() > 1 {
        return None;
    }
    stored.pop()
}

pub(super) fn choose_sessions(
    scope: Scope,
    settings: &Settings,
    issuers: &[TrustedIssuer],
) -> Result<BTreeSet<SessionName>, Error> {
    if scope == Scope::All {
        return Ok(recorded_sessions(issuers).collect());
    }

    let profile = settings.profile.as_str();
    if let Some(url) = &settings.issuer {
        let is_configured = settings.file.issuer_settings(url).is_some();
        return match issuers.iter().find(|trusted| trusted.url == url.as_str()) {
            // See `sessions_used_at`.
            Some(_) if scope == Scope::Forget => Ok(BTreeSet::new()),
            Some(trusted) => Ok([session_name(trusted, profile)].into()),
            None if scope == Scope::Forget && is_configured => Ok(BTreeSet::new()),
            None => Err(UsageError::NotLoggedOut(url.clone()).into()),
        };
    }

    let used_issuers = issuers
        .iter()
        .filter(|trusted| trusted.shown.contains_key(profile));
    let sessions: BTreeSet<_> = used_issuers
        .clone()
        .map(|trusted| session_name(trusted, profile))
        .collect();
    if sessions.len() > 1 {
        let urls = used_issuers.map(|trusted| trusted.url.clone()).collect();
        return Err(UsageError::AmbiguousSession(urls).into());
    }
    Ok(sessions)
}
