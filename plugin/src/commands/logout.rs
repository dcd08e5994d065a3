//! `logout`: revokes the session at the issuers where it was used, revokes its refresh token at the
//! identity provider, and then deletes the session and its credentials from this machine.

mod forget;
mod issuers;
mod remaining;
mod selection;
mod summary;

use std::collections::BTreeSet;
use std::time::Duration;

use gatepass_client::auth::attempts::Attempts;
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::config::trusted_issuers::{PinnedIdp, TrustedIssuer, TrustedIssuersFile};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::oidc;
use gatepass_client::os::clock::Clock;
use gatepass_client::os::terminal::Ui;
use gatepass_client::session::Session;
use gatepass_client::store::lock::{LockKind, Locks};
use gatepass_client::store::{SessionName, Store, StoreError};
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::Screen;
use gatepass_terminal::wait::wait_for;
pub use selection::Scope;
use selection::{
    choose_sessions, context_session, fallback_session, recorded_sessions, sessions_used_at,
};
use summary::{Summary, TokenOutcome};

use crate::command_line::repeat_kubeconfig;
use crate::kubernetes::context::Contexts;
use crate::screen::Footnotes;
use crate::system::System;

/// How long to wait for a login or renewal in progress.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);

/// The steps of a logout that failed. All other steps succeeded.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", messages.join("\nkubectl-gatepass: "))]
pub struct LogoutError {
    messages: Vec<String>,
    /// Each hint appears once, even if several steps share it.
    hints: BTreeSet<String>,
}

impl LogoutError {
    fn add(&mut self, message: String, hint: impl Into<String>) {
        self.messages.push(message);
        self.hints.insert(hint.into());
    }
}

impl CommandError for LogoutError {
    fn hint(&self) -> Option<String> {
        let hints: Vec<_> = self.hints.iter().map(String::as_str).collect();
        Some(hints.join("\n  next: "))
    }
}

/// Revokes each selected session at its issuers, revokes its refresh token (RFC 7009), and deletes
/// it and its credentials locally. A failed step does not stop the others; the returned error lists
/// all failures. Then names whatever still gives access.
pub async fn logout(
    scope: Scope,
    contexts: &Contexts,
    settings: &Settings,
    system: &System<'_>,
) -> Result<(), Error> {
    let result = end_sessions(scope, contexts, settings, system).await;
    for access in remaining::describe(settings, &system.paths, system.clock.now()) {
        let access = repeat_kubeconfig(access, system.env);
        system.ui.say(&format!("kubectl-gatepass: {access}"));
    }
    result
}

async fn end_sessions(
    scope: Scope,
    contexts: &Contexts,
    settings: &Settings,
    system: &System<'_>,
) -> Result<(), Error> {
    let System {
        ref paths,
        clock,
        ui,
        ..
    } = *system;
    let store = settings.store(paths)?;
    let issuers_file = TrustedIssuersFile::new(paths.state_dir());
    let issuers = issuers_file.all()?;

    let forgotten = settings.issuer.as_ref().filter(|_| scope == Scope::Forget);
    let mut failures = LogoutError::default();

    // The trusted issuers file lacks an issuer that was replaced, and a login on a full disk. If
    // the keyring cannot be listed, any session in that file may still be stored.
    let stored = store.sessions().unwrap_or_else(|error| {
        if scope == Scope::All {
            failures.add(
                format!("cannot list the sessions in the keyring: {error}"),
                format!("{}; then log out again", error.hint()),
            );
        }
        recorded_sessions(&issuers).collect()
    });

    // A session that is only recorded may have been lost at a reboot, and must not displace one
    // that exists.
    let current = context_session(contexts, &issuers)
        .filter(|name| scope == Scope::Unspecified && stored.contains(name));
    let mut selected_sessions = match current {
        Some(name) => [name].into(),
        None => choose_sessions(scope, settings, &issuers)?,
    };
    if scope == Scope::All {
        selected_sessions.extend(stored);
    } else if let Some(url) = forgotten {
        if let Some(trusted) = issuers_file.find(url)? {
            selected_sessions.extend(sessions_used_at(&trusted, stored, &store, clock.now()));
        }
    } else if stored.iter().all(|name| !selected_sessions.contains(name)) {
        selected_sessions.extend(fallback_session(settings, stored));
    }

    let is_list_complete = failures.messages.is_empty() && store.check_keyring_started().is_ok();
    if selected_sessions.is_empty() && is_list_complete {
        let profile = match scope {
            Scope::All => String::new(),
            Scope::Forget => " at this issuer".into(),
            Scope::Named | Scope::Unspecified => format!(" with the profile {}", settings.profile),
        };
        ui.say(&format!("kubectl-gatepass: you are not logged in{profile}"));
    }

    let mut ctx = LogoutContext {
        settings,
        contexts,
        store: &store,
        issuers: &issuers,
        issuers_file,
        clock,
        ui,
        locks: Locks::new(store.metadata_dir().join("locks")),
        forgotten,
        failures,
        footnotes: Footnotes::new(ui),
        needs_retry: false,
    };
    ctx.end_each(&selected_sessions).await;
    if let Err(error) = store.check_keyring_started() {
        ctx.needs_retry = true;
        ctx.failures.add(
            format!("{error}, so any session that it holds is still valid"),
            "start the keyring, and log out again. If it never runs on this machine, set `store: \
             kernel` in ~/.config/gatepass/config.yaml",
        );
    }
    if let Some(url) = forgotten {
        forget::forget(&mut ctx, url, paths);
    }

    if let Err(error) = store.delete_unfinished() {
        ctx.failures.add(
            format!("the files of an interrupted login could not be deleted: {error}"),
            format!("{}; then log out again", error.hint()),
        );
    }

    if !ctx.failures.messages.is_empty() {
        return Err(ctx.failures.into());
    }
    Ok(())
}

fn describe_session(session: &SessionName) -> String {
    format!(
        "{} (profile {})",
        Escaped(&session.idp),
        Escaped(&session.profile)
    )
}

/// The dependencies of a logout, and the failures so far.
struct LogoutContext<'a> {
    settings: &'a Settings,
    contexts: &'a Contexts,
    store: &'a Store,
    issuers: &'a [TrustedIssuer],
    issuers_file: TrustedIssuersFile,
    clock: &'a dyn Clock,
    ui: &'a dyn Ui,
    locks: Locks,
    /// The issuer that `--forget` names.
    forgotten: Option<&'a IssuerUrl>,
    failures: LogoutError,
    footnotes: Footnotes<'a>,
    /// Whether a session is still stored, and the same command could end it later.
    needs_retry: bool,
}

#[derive(PartialEq, Eq)]
enum LogoutOutcome {
    LoggedOut,
    NoSession,
    Failed,
}

impl LogoutContext<'_> {
    async fn end_each(&mut self, names: &BTreeSet<SessionName>) {
        let mut found_none = true;
        for name in names {
            let outcome = self.end_session(name).await.unwrap_or_else(|error| {
                let hint = error.hint().unwrap_or_else(|| "log out again".into());
                let message = format!(
                    "failed to log out of the session at {}: {error}",
                    describe_session(name)
                );
                self.failures.add(message, hint);
                self.needs_retry = true;
                LogoutOutcome::Failed
            });
            found_none &= outcome == LogoutOutcome::NoSession;
        }

        if found_none {
            for session in names.iter().map(describe_session) {
                self.ui.say(&format!(
                    "kubectl-gatepass: there was no session at {session}"
                ));
            }
        }
    }

    async fn end_session(&mut self, name: &SessionName) -> Result<LogoutOutcome, Error> {
        let entry = name.entry();

        // Without these locks, a concurrent login or renewal could write the session back after it
        // is deleted, or rotate the refresh token while it is being revoked.
        let login_lock = self.locks.acquire(&entry, LockKind::Login, LOCK_TIMEOUT);
        let login_lock = wait_for("another command's login", login_lock).await;
        if login_lock.is_err() {
            // Continue without the lock, so that an abandoned login cannot prevent the logout.
            self.footnotes.say(
                "kubectl-gatepass: another command is still waiting for a login; completing that \
                 login would start a new session",
            );
        }

        let refresh_lock = self.locks.acquire(&entry, LockKind::Refresh, LOCK_TIMEOUT);
        let _refresh_lock = refresh_lock.await?;

        let matching_issuers: Vec<_> = self
            .issuers
            .iter()
            .filter(|trusted| {
                let idp = &trusted.identity_provider;
                idp.issuer == name.idp && idp.client_id == name.client_id
            })
            .collect();
        Attempts::new(&self.store.metadata_dir(), &entry, self.clock.now()).record_session_ended();

        // Revoke at the issuers first, which cuts off cluster access for a stolen copy of the
        // session, and then at the identity provider. Delete local state last, because both steps
        // need the stored key and token.
        let stored_items = self.store.all(&entry);
        let sessions: Vec<_> = stored_items
            .iter()
            .flatten()
            .filter_map(|item| Session::read_ignoring_age(&item.secret))
            .collect();
        let summary = self
            .revoke_sessions(name, &matching_issuers, &sessions)
            .await;

        // Delete the credentials before the session, so that the user can log out again if the
        // keyring fails in between.
        let credential_deletion = self.delete_credentials(name, &matching_issuers);
        // Keep a session that the keyring cannot read right now, so that the next logout can still
        // revoke its token.
        let session_deletion = stored_items.and_then(|_| self.store.delete(&entry));

        let deleted = match credential_deletion.and(session_deletion) {
            Ok(deleted) => deleted,
            // This is reported once for all sessions.
            Err(StoreError::NotStarted) => return Ok(LogoutOutcome::Failed),
            // An unavailable keyring is a failure only if a recorded login suggests that it holds a
            // session.
            Err(error)
                if error.is_unavailable() && !has_recorded_login(name, &matching_issuers) =>
            {
                false
            }
            Err(error) => {
                self.record_failed_deletion(name, &error);
                return Ok(LogoutOutcome::Failed);
            }
        };

        self.forget_logins(name, &matching_issuers, &sessions);
        if !deleted {
            return Ok(LogoutOutcome::NoSession);
        }

        let message = summary.message(&describe_session(name), Screen::stderr());
        self.ui.say(&message);
        Ok(LogoutOutcome::LoggedOut)
    }

    /// Revokes each stored copy of a session.
    async fn revoke_sessions(
        &mut self,
        name: &SessionName,
        matching_issuers: &[&TrustedIssuer],
        sessions: &[Session],
    ) -> Summary {
        let mut revoked_clusters = BTreeSet::new();
        let mut refresh_token = TokenOutcome::Unreadable;

        for session in sessions {
            let clusters =
                issuers::revoke_everywhere(self, session, matching_issuers, &name.profile).await;
            revoked_clusters.extend(clusters);
            refresh_token = self
                .revoke_refresh_token(name, matching_issuers, session)
                .await;
        }

        Summary {
            refresh_token,
            revoked_clusters,
        }
    }

    /// Deletes the credentials and host leases. Continues after an error, and returns the first.
    fn delete_credentials(
        &self,
        name: &SessionName,
        matching_issuers: &[&TrustedIssuer],
    ) -> Result<(), StoreError> {
        let mut result = Ok(());
        for trusted in matching_issuers {
            let deletion = self.store.delete(&trusted.credential_entry(&name.profile));
            result = result.and(deletion.map(drop));
        }

        let urls: Vec<_> = matching_issuers
            .iter()
            .map(|trusted| trusted.url.as_str())
            .collect();
        let lease_deletion = self.store.delete_host_leases(&urls, &name.profile);
        result.and(lease_deletion)
    }

    fn forget_logins(
        &self,
        name: &SessionName,
        matching_issuers: &[&TrustedIssuer],
        sessions: &[Session],
    ) {
        let fingerprints: Vec<_> = sessions.iter().map(Session::fingerprint).collect();

        // Ignore a failure. Its only effect is that a later logout may wrongly report a
        // session in the desktop keyring.
        let _ = self.issuers_file.forget_logins(
            matching_issuers.iter().copied(),
            &name.profile,
            &fingerprints,
        );
    }

    fn record_failed_deletion(&mut self, name: &SessionName, error: &StoreError) {
        if error.is_unavailable() {
            // This does not stop `--forget`, which could otherwise never succeed without a desktop.
            let command = match self.forgotten {
                Some(_) => "`kubectl gatepass logout --all`",
                None => "the logout again",
            };
            self.failures.add(
                format!(
                    "failed to log out of the session at {}, which may be in the desktop's \
                     keyring: {error}",
                    describe_session(name)
                ),
                format!(
                    "run {command} in a terminal on the desktop; if this machine has no desktop, \
                     you can ignore this error"
                ),
            );
        } else {
            self.needs_retry = true;
            self.failures.add(
                format!(
                    "some keys or tokens for {} could not be deleted and are still on this \
                     machine: {error}",
                    describe_session(name)
                ),
                format!("{}; then log out again", error.hint()),
            );
        }
    }

    async fn revoke_refresh_token(
        &mut self,
        name: &SessionName,
        matching_issuers: &[&TrustedIssuer],
        session: &Session,
    ) -> TokenOutcome {
        let Some(token) = &session.refresh_token else {
            return TokenOutcome::Absent;
        };
        let Some(endpoint) = &session.revocation_endpoint else {
            return TokenOutcome::Unsupported;
        };

        // Several issuers may use this identity provider. Prefer one that pins the provider's CA.
        let pinned = matching_issuers
            .iter()
            .map(|trusted| &trusted.identity_provider);
        let idp = pinned
            .max_by_key(|pinned| pinned.certificate_authority.is_some())
            .cloned()
            .unwrap_or_else(|| PinnedIdp::unpinned(&name.idp, &name.client_id));

        let revocation = async {
            let ca = idp.ca_for_session(session.idp_ca.as_ref(), self.settings)?;
            oidc::revoke(&idp, self.settings.trust(ca.as_deref()), endpoint, token).await?;
            Ok::<_, Error>(())
        };
        match revocation.await {
            Ok(()) => TokenOutcome::revoked_at(&session.token_endpoint),
            Err(error) => {
                self.failures.add(
                    format!(
                        "the refresh token from {} was not revoked: {error}; a copy of it would \
                         work until it expires or is revoked",
                        describe_session(name)
                    ),
                    "if the token may have been copied, end the session directly at the identity \
                     provider",
                );
                TokenOutcome::Failed
            }
        }
    }
}

fn has_recorded_login(name: &SessionName, matching_issuers: &[&TrustedIssuer]) -> bool {
    matching_issuers.iter().any(|trusted| {
        let fingerprint = trusted.shown.get(&name.profile);
        fingerprint.is_some_and(|fingerprint| !fingerprint.is_empty())
    })
}

#[cfg(test)]
mod tests;
