//! Renewal: obtains a new certificate for the stored session without user interaction.
//!
//! If the ID token is too old, it is first refreshed at the identity provider ([`mod@refresh`]). The issuer then exchanges the token for a
//! certificate.

mod refresh;

use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use gatepass_api::{CertificateRequest, Code, Delegation, gateway::Issued};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    auth::{background, certificate, context::AuthContext, credential::Credential},
    clients::{
        issuer::{IssuerError, IssuerRequest, clock_offset},
        ssh_agent::extra_timeout,
    },
    config::trusted_issuers::TrustedIssuer,
    error::Error,
    keys::{CredentialKey, KeyError, random},
    os::files::LockGuard,
    session::Session,
    store::lock::{LockError, LockKind},
};
pub use refresh::NO_ID_TOKEN;
use refresh::refresh;

/// How long to wait for another process's refresh, which takes one request and a few keyring reads.
const REFRESH_LOCK_TIMEOUT: Duration = Duration::from_secs(45);

/// How long to wait for another process to obtain this cluster's certificate: a refresh and two issuer requests with retries.
const ISSUE_LOCK_TIMEOUT: Duration = Duration::from_secs(120);

const NO_SESSION: &str = "you are not logged in";

/// The outcome of a renewal: a credential, or the need for a login.
pub enum Renewal<T = Credential> {
    /// A new credential, or one that another process obtained meanwhile.
    Success(Box<T>),
    /// The user must log in, for the given reason.
    LoginNeeded(String),
}

/// The scope of the gateway token to request.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    Standard,
    Delegated(&'a Delegation),
    /// The permissions of the approved `sudo` request with this ID.
    Elevated(&'a str),
}

/// Acquires the lock for obtaining this cluster's certificate.
pub async fn lock_credential(context: &AuthContext<'_>) -> Result<LockGuard, LockError> {
    let (entry, timeout) = (
        context.credential_entry(),
        ISSUE_LOCK_TIMEOUT + extra_timeout(context.settings),
    );
    context.locks().acquire(&entry, LockKind::Issue, timeout).await
}

/// Acquires the lock for refreshing or changing the stored session.
pub async fn lock_session(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
) -> Result<LockGuard, LockError> {
    let entry = context.session_entry(trusted);
    context
        .locks()
        .acquire(&entry, LockKind::Refresh, REFRESH_LOCK_TIMEOUT)
        .await
}

/// The result of another process's renewal, for a process that has been waiting since `started`.
pub fn concurrent_result(
    context: &AuthContext<'_>,
    started: OffsetDateTime,
) -> Option<Result<Credential, Error>> {
    let failure = || {
        context
            .attempts()
            .failure_since(&context.credential_entry(), started)
    };
    context.fresh_credential().map(Ok).or_else(|| failure().map(Err))
}

/// Renews the credential under this cluster's lock. `held_lock` is the guard from [`lock_credential`], if the caller already has it.
pub async fn renew(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    held_lock: Option<LockGuard>,
) -> Result<Renewal, Error> {
    let (entry, started) = (context.credential_entry(), context.clock.now());
    // Read the session once before locking. If the keyring hangs, all processes then time out in parallel instead of one after another.
    if context.session(trusted)?.is_none() {
        return Ok(Renewal::LoginNeeded(NO_SESSION.into()));
    }
    let _lock = match held_lock {
        Some(held_lock) => held_lock,
        None => lock_credential(context).await?,
    };
    if let Some(outcome) = concurrent_result(context, started) {
        return Ok(Renewal::Success(Box::new(outcome?)));
    }
    let request = async |session: &Session| obtain_credential(context, trusted, session).await;
    let renewed = exchange(context, trusted, started, request, |credential| {
        background::save_and_start(context, credential)
    })
    .await;
    renewed.inspect_err(|error| context.attempts().record_failure(&entry, error, false))
}

/// Exchanges the session's tokens for a certificate, refreshing them first if necessary. `request` calls the issuer, and `save` stores the
/// result unless the session was replaced meanwhile. If another process has failed to refresh since `started`, its error is reused.
pub async fn exchange<T>(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    started: OffsetDateTime,
    request: impl AsyncFn(&Session) -> Result<T, Error>,
    save: impl Fn(&T),
) -> Result<Renewal<T>, Error> {
    let Some(mut session) = context.session(trusted)? else {
        return Ok(Renewal::LoginNeeded(NO_SESSION.into()));
    };
    if session.key()?.agent_fingerprint() != context.settings.file.session_key {
        return Ok(Renewal::LoginNeeded(
            "`sessionKey` in the configuration file has changed since the last login".into(),
        ));
    }
    // The session may come from a login for another cluster that requested fewer scopes. Its ID token could then lack groups that this
    // cluster needs.
    if let Some(scopes) = session.missing_scopes(&trusted.identity_provider.scopes) {
        let reason =
            format!("the last login did not request OAuth scopes that this cluster requires: {scopes}");
        return Ok(Renewal::LoginNeeded(reason));
    }
    let max_age = trusted.identity_provider.max_token_age();
    let now = context.clock.now() + trusted.clock_offset();
    // Holds the result of the refresh, if there was one. Unless the provider refused it, the issuer may still accept the old ID
    // token until that expires.
    let mut refresh_result = None;
    if session.needs_refresh(now, max_age) {
        match refresh(context, trusted, &mut session, started).await {
            Ok(Some(reason)) if session.is_id_token_expired(now) => {
                return login_needed(context, &session, reason, None);
            }
            Err(error) if session.is_id_token_expired(now) => return Err(error),
            outcome => refresh_result = Some(outcome),
        }
    }
    loop {
        if let Some(refusal) = session.refusal() {
            return login_needed(context, &session, refusal.into(), None);
        }
        let error = match request(&session).await {
            Ok(issued) => match save_unless_replaced(context, trusted, &session, || save(&issued)).await? {
                None => return Ok(Renewal::Success(Box::new(issued))),
                // A login replaced the session during the request, perhaps with another account. Discard the result and retry.
                Some(new_session) => {
                    session = new_session;
                    continue;
                }
            },
            Err(Error::Issuer(error)) => error,
            Err(error) => return Err(error),
        };
        let login_after = error.login_after();
        if error.code() == Some(&Code::Revoked) {
            // Delete the cached credential, because it will never work again, even if a new login succeeds.
            if let Err(error) = context.store.delete(&context.credential_entry()) {
                tracing::warn!(%error, "cannot delete a revoked credential");
            }
            context
                .attempts()
                .record_session_ended(&context.session_entry(trusted));
            // A new login can succeed if the revocation covers only earlier logins.
            let now = context.clock.now() + error.offset().unwrap_or(trusted.clock_offset());
            let allows_new_login = |cutoff| session.login_time() <= cutoff && cutoff < now.unix_timestamp();
            if !login_after.is_some_and(allows_new_login) {
                return Err(error.into());
            }
        } else if error.refresh_may_help() {
            match refresh_result.take() {
                None => {
                    refresh_result = Some(refresh(context, trusted, &mut session, started).await);
                    continue;
                }
                // The issuer refused even a refreshed token, so only a login can help.
                Some(Ok(None)) => {}
                Some(Ok(Some(reason))) => return login_needed(context, &session, reason, None),
                Some(Err(error)) => return Err(error),
            }
        } else if !error.refresh_or_login_may_help() {
            return Err(error.into());
        }
        let outcome = login_needed::<T>(context, &session, error.to_string(), login_after);
        return outcome.map(|_| Renewal::LoginNeeded(error.login_reason()));
    }
}

/// Returns [`Renewal::LoginNeeded`], or an error if a new login is pointless because the issuer rejected this session immediately after its
/// login.
fn login_needed<T>(
    context: &AuthContext<'_>,
    session: &Session,
    reason: String,
    login_after: Option<i64>,
) -> Result<Renewal<T>, Error> {
    let attempts = context.attempts();
    match attempts.would_reject_login(&context.credential_entry(), session, login_after) {
        true => Err(Error::RejectedAfterLogin(reason)),
        false => Ok(Renewal::LoginNeeded(reason)),
    }
}

pub async fn obtain_credential(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &Session,
) -> Result<Credential, Error> {
    let fingerprint = session.fingerprint();
    let (key, previous) = reuse_or_generate_key(context, &fingerprint)?;
    let response = issue(context, trusted, session, key.csr()?, Scope::Standard).await?;
    build_credential(context, response, &key, fingerprint, previous)
}

/// Returns the key for the next credential of the session with this fingerprint. If the key is reused from the stored credential, also
/// returns that credential.
pub fn reuse_or_generate_key(
    context: &AuthContext<'_>,
    fingerprint: &str,
) -> Result<(CredentialKey, Option<Credential>), KeyError> {
    let previous = context
        .credential()
        .filter(|previous| previous.reuses_key(fingerprint));
    let key = match &previous {
        Some(previous) => CredentialKey::from_pem(&previous.key)?,
        None => CredentialKey::generate()?,
    };
    Ok((key, previous))
}

/// Requests a certificate for the session's user from the issuer, and records the session's use in the trusted issuers file.
pub async fn issue(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &Session,
    csr: String,
    scope: Scope<'_>,
) -> Result<Issued, Error> {
    record_session_use(context, trusted, session);
    let issued = request_certificate(context, trusted, session, csr, scope).await?;
    let lifetime = session_lifetime(&issued, session);
    if lifetime > trusted.longest_session_seconds {
        context.update_issuer(|trusted| {
            trusted.longest_session_seconds = lifetime.max(trusted.longest_session_seconds)
        });
    }
    Ok(issued)
}

/// The lifetime that the issuer grants the session, in seconds.
pub fn session_lifetime(issued: &Issued, session: &Session) -> Option<i64> {
    let end = OffsetDateTime::parse(&issued.response.session_end, &Rfc3339).ok()?;
    Some(end.unix_timestamp().saturating_sub(session.login_time()))
}

/// Like [`issue`], for a caller that records the session's use itself.
pub async fn request_certificate(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &Session,
    csr: String,
    scope: Scope<'_>,
) -> Result<Issued, Error> {
    let (purpose, sudo) = match scope {
        Scope::Standard => (None, None),
        Scope::Delegated(delegation) => (Some(delegation.clone()), None),
        Scope::Elevated(id) => (None, Some(id.to_owned())),
    };
    let request = CertificateRequest {
        id_token: session.id_token().clone(),
        login_token: session.login_token_to_send().cloned(),
        csr,
        purpose,
        sudo,
    };
    let call = IssuerRequest {
        issuer: trusted,
        session,
        agent: &context.agent(),
        request: &request,
    };
    tracing::trace!(login_token = request.login_token.is_some(), offset = %trusted.clock_offset(), "requesting a certificate");
    let client = context.issuer_client(trusted.certificate_authority.as_deref())?;
    if request.purpose.is_some() {
        require_scope(context, trusted, "read").await?;
    }
    let (response, offset) = client.request_certificate(&call).await?;
    context.save_clock_offset(trusted, offset);
    context.attempts().record_success(&context.credential_entry());
    Ok(response)
}

/// Records that a session is about to be sent to the issuer, so that a logout contacts this issuer even if the response is lost.
pub fn record_session_use(context: &AuthContext<'_>, trusted: &TrustedIssuer, session: &Session) {
    let fingerprint = session.fingerprint();
    if !trusted.logins.contains(&fingerprint) {
        context.update_issuer(|trusted| trusted.record_login(&context.settings.profile, &fingerprint));
    }
}

/// Fails with a clear error unless the issuer supports this scope. Without this check, an older issuer would report only that it cannot
/// parse the request.
pub async fn require_scope(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    purpose: &str,
) -> Result<(), Error> {
    let client = context.issuer_client(trusted.certificate_authority.as_deref())?;
    let (info, offset) = client.cluster().await?;
    context.save_clock_offset(trusted, offset);
    let is_supported = info.purposes.iter().any(|supported| supported == purpose);
    is_supported
        .then_some(())
        .ok_or_else(|| Error::IssuerTooOld(context.issuer.clone()))
}

/// Builds a credential from the issuer's response and the key. `previous` is the stored credential, if it has the same key.
pub fn build_credential(
    context: &AuthContext<'_>,
    issued: Issued,
    key: &CredentialKey,
    fingerprint: String,
    previous: Option<Credential>,
) -> Result<Credential, Error> {
    let response = issued.response;
    let invalid_response = |problem| IssuerError::InvalidResponse(context.issuer.clone(), problem);
    let offset = clock_offset(context.clock, &response.server_time).map_err(invalid_response)?;
    let not_after =
        certificate::check(&response, key).map_err(|problem| invalid_response(problem.to_string()))?;
    let jitter = u16::from_be_bytes(random(&SystemRandom::new())?);
    let mut credential = Credential::new(
        response,
        not_after,
        key.pem(),
        context.clock.now(),
        offset,
        jitter,
    );
    credential.gateway = issued.gateway;
    credential.bearer_token = issued.bearer_token;
    credential.route = context
        .settings
        .route
        .clone()
        .filter(|_| credential.requires_renewal());
    let credential = credential.with_cluster_ca(context.cluster_ca, context.credential().as_ref());
    Ok(credential.with_login(fingerprint, previous))
}

/// Calls `save` unless the session was logged out or replaced during the request to the issuer. Returns the new session if it was replaced.
async fn save_unless_replaced(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &Session,
    save: impl FnOnce(),
) -> Result<Option<Session>, Error> {
    let _session_lock = lock_session(context, trusted).await?;
    match context.session(trusted) {
        // The user logged out after this command started. The command still gets its credential, without a login prompt.
        Ok(None) => return Ok(None),
        Ok(Some(stored)) if !stored.is_same_login(session) => return Ok(Some(stored)),
        Ok(Some(_)) => {}
        // The session cannot be read now. Store the new credential anyway.
        Err(error) => tracing::warn!(%error, "failed to check whether the session is still stored"),
    }
    save();
    Ok(None)
}

#[cfg(test)]
pub(crate) mod tests;
