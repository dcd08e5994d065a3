//! `status`: shows the sessions and credentials on this machine.

mod text;

use std::io::Write;

use gatepass_client::auth::attempts::Attempts;
use gatepass_client::auth::context::stored_session;
use gatepass_client::auth::credential::{Credential, Freshness, Origin};
use gatepass_client::auth::{advice, renewal_process};
use gatepass_client::config::settings::Settings;
use gatepass_client::config::trusted_issuers::{TrustedIssuer, TrustedIssuersFile};
use gatepass_client::error::Error;
use gatepass_client::oidc::account_name;
use gatepass_client::os::clock::from_rfc3339;
use gatepass_client::session::Session;
use gatepass_client::store::{Store, StoreError};
use gatepass_client::text::escape::Escaped;
use serde::Serialize;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use crate::break_glass::session::EmergencySessionStore;
use crate::cli::OutputFormat;
use crate::kubernetes::context::Contexts;
use crate::output::print;
use crate::system::System;

/// One cluster under one profile. Fields that are skipped in JSON are only for the [`text`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusRow {
    issuer: String,
    cluster: String,
    cluster_id: String,
    profile: String,
    /// The kubeconfig contexts that use this cluster and profile. `None` if the kubeconfig cannot
    /// be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    contexts: Option<Vec<String>>,
    identity_provider: String,
    client_id: String,
    session: SessionRow,
    #[serde(skip_serializing_if = "Option::is_none")]
    credential: Option<CredentialRow>,
    /// Why the last renewal failed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    /// The process that keeps streams open, if it is running or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    background_renewal: Option<renewal_process::Record>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionRow {
    state: SessionState,
    #[serde(skip_serializing_if = "Option::is_none")]
    logged_in: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewable: Option<bool>,
    /// Whether the next command can get a credential without a login.
    #[serde(skip)]
    can_get_credential: bool,
    #[serde(skip)]
    age: Duration,
    /// The time until this cluster stops accepting the session, if that is known.
    #[serde(skip)]
    remaining: Option<Duration>,
    /// How the session has ended, if it has.
    #[serde(skip)]
    ended: Option<&'static str>,
    /// The username in the session's last certificate, even if that has expired.
    #[serde(skip)]
    username: Option<String>,
    /// The name at the identity provider, which the cluster may map to another username.
    #[serde(skip)]
    account: Option<String>,
    #[serde(skip)]
    advice: Option<(String, String)>,
    #[serde(skip)]
    lost_groups: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stored_in: Option<&'static str>,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
enum SessionState {
    Present,
    #[default]
    Absent,
    /// Holds the reason and the next step.
    #[serde(untagged)]
    Unusable(String),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CredentialRow {
    username: String,
    uid: String,
    groups: Vec<String>,
    credential_id: String,
    session: String,
    session_end: String,
    seconds_left: i64,
    not_after: String,
    stored_in: &'static str,
    #[serde(skip)]
    is_forwarded: bool,
}

/// Prints the sessions and credentials of the named context, or else all of them.
/// Text output also shows open emergency sessions and any break-glass maintenance that is due.
pub fn status(
    output: OutputFormat,
    contexts: &Contexts,
    settings: &Settings,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let paths = &system.paths;
    let store = settings.store(paths)?;
    let now = system.clock.now();
    let trusted = TrustedIssuersFile::new(paths.state_dir()).all()?;

    let mut rows = Vec::new();
    for trusted in &trusted {
        let profiles: Vec<_> = match contexts.named_target() {
            None => trusted.profiles().collect(),
            Some(target) if target.has_issuer(&trusted.url) => vec![&target.settings.profile],
            Some(_) => continue,
        };
        for profile in profiles {
            let names = contexts
                .targets()
                .filter(|(_, target)| {
                    target.issuer() == Some(&trusted.url) && target.settings.profile == *profile
                })
                .map(|(name, _)| name.to_owned());
            let names = contexts.are_known.then(|| names.collect());
            rows.push(build_row(trusted, profile, names, &store, now));
        }
    }

    print(output, &rows, out, |out| {
        let sessions = EmergencySessionStore::new(paths).list(now);
        for warning in &sessions.warnings {
            tracing::warn!("{warning}");
        }

        text::print_rows(&rows, &sessions.open, contexts, system.env, out)?;
        text::print_break_glass(paths, now, out)
    })
}

fn build_row(
    trusted: &TrustedIssuer,
    profile: &str,
    contexts: Option<Vec<String>>,
    store: &Store,
    now: OffsetDateTime,
) -> StatusRow {
    let idp = &trusted.identity_provider;
    let entry = trusted.credential_entry(profile);
    let attempts = Attempts::new(store, &entry, now);
    let stored = store.find(&entry).ok().flatten();
    let cached = stored
        .as_ref()
        .and_then(|stored| Credential::read(&stored.secret));

    let session_entry = idp.session_entry(profile);
    let unusable = |reason: String| SessionRow {
        state: SessionState::Unusable(reason),
        ..SessionRow::default()
    };
    let unknown = |error: StoreError| unusable(format!("unknown: {error}; next: {}", error.hint()));
    let session = match stored_session(store, &session_entry, now) {
        Ok((Some(session), _)) if session.tenant != idp.tenant => SessionRow::default(),
        Ok((Some(session), stored_in)) => SessionRow {
            stored_in,
            ..session_row(&session, cached.as_ref(), trusted, &attempts, now)
        },
        Ok((None, Some(_))) => unusable("unreadable; the next login replaces it".into()),
        Ok((None, None)) => match store.check_keyring_started() {
            Ok(()) => SessionRow::default(),
            Err(error) => unknown(error),
        },
        Err(error) => unknown(error),
    };

    let credential = cached
        .zip(stored)
        .and_then(|(cached, stored)| credential_row(cached, stored.backend, now));
    let background_renewal = renewal_process::state(store, &entry, now).filter(|record| {
        let has_failed =
            record.progress.failure.is_some() && session.state == SessionState::Present;
        record.pid.is_some() || has_failed
    });

    StatusRow {
        issuer: trusted.url.clone(),
        cluster: Escaped(&trusted.cluster_name).to_string(),
        cluster_id: Escaped(&trusted.cluster_id).to_string(),
        profile: profile.into(),
        contexts,
        identity_provider: idp.issuer.clone(),
        client_id: idp.client_id.clone(),
        session,
        credential,
        failure: attempts.last_failure(),
        background_renewal,
    }
}

fn session_row(
    session: &Session,
    cached: Option<&Credential>,
    trusted: &TrustedIssuer,
    attempts: &Attempts,
    now: OffsetDateTime,
) -> SessionRow {
    let idp = &trusted.identity_provider;
    let now = now + trusted.clock_offset();
    let age = now - session.login_time();

    let last_credential =
        cached.filter(|cached| cached.origin() == Origin::Login(&session.fingerprint()));
    let remaining = match last_credential.and_then(|last| from_rfc3339(&last.session_end)) {
        Some(end) => Some(end - now),
        None => trusted
            .longest_session
            .map(|lifetime| lifetime.saturating_sub(age)),
    };

    let ended = if remaining.is_some_and(|remaining| !remaining.is_positive()) {
        Some("expired")
    } else if session.refusal().is_some() {
        Some("ended by the identity provider")
    } else if attempts.is_revoked(session) && last_credential.is_none() {
        Some("revoked")
    } else {
        None
    };
    let has_usable_token = session.can_refresh() || session.is_fresh(now, idp.max_token_age());

    SessionRow {
        state: SessionState::Present,
        logged_in: session.login_time().format(&Rfc3339).ok(),
        renewable: Some(session.can_refresh()),
        can_get_credential: ended.is_none() && has_usable_token,
        age,
        remaining,
        ended,
        username: last_credential.map(|last| last.username.clone()),
        account: account_name(idp, session).map(|name| Escaped(name).to_string()),
        advice: advice::for_session(session, idp),
        lost_groups: last_credential.and_then(|last| last.lost_groups.clone()),
        stored_in: None,
    }
}

fn credential_row(
    credential: Credential,
    stored_in: &'static str,
    now: OffsetDateTime,
) -> Option<CredentialRow> {
    if credential.freshness(now) == Freshness::Expired {
        return None;
    }

    Some(CredentialRow {
        is_forwarded: credential.is_forwarded(),
        seconds_left: credential.remaining(now).whole_seconds(),
        not_after: credential.not_after.format(&Rfc3339).ok()?,
        username: credential.username,
        uid: credential.uid,
        groups: credential.groups,
        credential_id: credential.credential_id,
        session: credential.session,
        session_end: credential.session_end,
        stored_in,
    })
}

#[cfg(test)]
mod tests;
