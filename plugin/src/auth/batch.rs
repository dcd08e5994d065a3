//! Obtains credentials for many clusters in one process.
//!
//! A standard renewal reads the session from the keyring several times, takes its lock, and rewrites the trusted issuers file. A batch
//! does that once for all clusters that share a session. Its credentials stay in memory, because so many may not fit in a keyring.

use std::{cell::RefCell, collections::HashMap, rc::Rc};

use gatepass_api::Code;
use tokio::sync::OnceCell;

use crate::{
    auth::{
        context::AuthContext,
        credential::Credential,
        login::check_settings,
        renewal::{Renewal, Scope, build_credential, exchange, request_certificate, session_lifetime},
    },
    clients::issuer::IssuerError,
    config::{
        settings::IssuerUrl,
        trusted_issuers::{TrustError, TrustedIssuer, TrustedIssuersFile},
    },
    error::{CommandError, Error},
    keys::CredentialKey,
    session::Session,
};

/// Caches the sessions that a set of clusters share. Create a new batch after a login, because the cached sessions are then stale.
pub struct Batch {
    file: TrustedIssuersFile,
    /// The clusters' trusted issuers, by URL.
    issuers: HashMap<String, TrustedIssuer>,
    /// By profile, identity provider and client ID.
    sessions: RefCell<HashMap<[String; 3], Rc<OnceCell<SharedSession>>>>,
    /// The session lifetimes that issuers granted, by issuer URL. Contains only values that exceed the one in the trusted issuers file.
    lifetimes: RefCell<HashMap<String, Option<i64>>>,
}

type SharedSession = Result<Renewal<Session>, SharedFailure>;

/// An error in reading or refreshing a session, which every cluster that shares the session reports.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
struct SharedFailure {
    message: String,
    hint: Option<String>,
}

impl CommandError for SharedFailure {
    fn hint(&self) -> Option<String> {
        self.hint.clone()
    }
}

impl Batch {
    pub fn new(file: TrustedIssuersFile, urls: &[&IssuerUrl]) -> Result<Self, TrustError> {
        let issuers = file.all()?.into_iter();
        let issuers = issuers.filter(|issuer| urls.iter().any(|url| url.as_str() == issuer.url));
        Ok(Self {
            file,
            issuers: issuers.map(|issuer| (issuer.url.clone(), issuer)).collect(),
            sessions: RefCell::default(),
            lifetimes: RefCell::default(),
        })
    }

    /// Returns the issuer's pins and the shared session, or `None` if the issuer is not yet trusted or requires more OAuth scopes.
    pub async fn session(
        &self,
        context: &AuthContext<'_>,
    ) -> Result<Option<(&TrustedIssuer, Session)>, Error> {
        let Some(trusted) = self.issuers.get(context.issuer.as_str()) else {
            return Ok(None);
        };
        check_settings(context, trusted)?;
        let idp = &trusted.identity_provider;
        let cache_key = [&context.settings.profile, &idp.issuer, &idp.client_id].map(String::clone);
        let session_cell = Rc::clone(self.sessions.borrow_mut().entry(cache_key).or_default());
        let session = match session_cell
            .get_or_init(|| self.load_session(context, trusted))
            .await
        {
            Ok(Renewal::Success(session)) if session.missing_scopes(&idp.scopes).is_some() => {
                return Ok(None);
            }
            Ok(Renewal::Success(session)) => session,
            Ok(Renewal::LoginNeeded(reason)) => return Err(context.login_required(reason.clone())),
            Err(failure) => return Err(failure.clone().into()),
        };
        Ok(Some((trusted, Session::clone(session))))
    }

    /// Whether the issuer requires a newer ID token or has revoked the session, which only the standard renewal can handle.
    pub fn needs_standard_renewal(error: &IssuerError) -> bool {
        error.refresh_or_login_may_help() || error.code() == Some(&Code::Revoked)
    }

    /// Requests a credential with the shared session. Returns `None` if the caller must fall back to the standard renewal.
    pub async fn credential(&self, context: &AuthContext<'_>) -> Result<Option<Credential>, Error> {
        let Some((trusted, ref session)) = self.session(context).await? else {
            return Ok(None);
        };
        let key = CredentialKey::generate()?;
        let issued = match request_certificate(context, trusted, session, key.csr()?, Scope::Standard).await {
            Err(Error::Issuer(error)) if Self::needs_standard_renewal(&error) => {
                return Ok(None);
            }
            issued => issued?,
        };
        let lifetime = session_lifetime(&issued, session);
        if lifetime > trusted.longest_session_seconds {
            self.lifetimes.borrow_mut().insert(trusted.url.clone(), lifetime);
        }
        build_credential(context, issued, &key, session.fingerprint(), None).map(Some)
    }

    /// Reads the session and refreshes it if necessary. Also records the session in the trusted issuers file for every issuer that may
    /// receive it, so that a logout contacts all of those issuers.
    async fn load_session(&self, context: &AuthContext<'_>, trusted: &TrustedIssuer) -> SharedSession {
        // Skip the scope check here, because `credential` checks each cluster's scopes separately.
        let mut without_scopes = trusted.clone();
        without_scopes.identity_provider.scopes.clear();
        let clone_session = async |session: &Session| Ok(session.clone());
        let loaded = exchange(
            context,
            &without_scopes,
            context.clock.now(),
            clone_session,
            |_| {},
        )
        .await;
        if let Ok(Renewal::Success(session)) = &loaded {
            let login = session.fingerprint();
            let is_unrecorded = |issuer: &TrustedIssuer| {
                self.issuers.contains_key(&issuer.url)
                    && issuer
                        .identity_provider
                        .shares_session_with(&without_scopes.identity_provider)
                    && !issuer.logins.contains(&login)
            };
            if self.issuers.values().any(is_unrecorded) {
                self.update_issuers(|issuer| {
                    if is_unrecorded(issuer) {
                        issuer.record_login(&context.settings.profile, &login);
                    }
                });
            }
        }
        loaded.or_else(|error| match error {
            // The rejection is specific to the cluster that `context` names, so do not share it as a failure. A new login can still succeed
            // at the other clusters.
            Error::RejectedAfterLogin(reason) => Ok(Renewal::LoginNeeded(reason)),
            error => Err(SharedFailure {
                message: error.to_string(),
                hint: error.hint(),
            }),
        })
    }

    /// Records the session lifetimes that the issuers granted.
    pub fn finish(self) {
        let lifetimes = self.lifetimes.take();
        if !lifetimes.is_empty() {
            self.update_issuers(|issuer| {
                let granted = lifetimes.get(&issuer.url).copied().flatten();
                issuer.longest_session_seconds = granted.max(issuer.longest_session_seconds);
            });
        }
    }

    /// Like [`AuthContext::update_issuer`], for all issuers.
    fn update_issuers(&self, update: impl FnMut(&mut TrustedIssuer)) {
        if let Err(error) = self.file.update_all(update) {
            tracing::warn!(%error, "failed to update the trusted issuers file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        os::clock::{Clock as _, SystemClock},
        session::{test_id_token, test_session},
        tests::fake_home::{FakeHome, UNREACHABLE_URL},
    };

    #[tokio::test]
    async fn rejection_by_one_cluster_does_not_prevent_login() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let (trusted, context) = (home.trust(|_| {}), home.context());
        // The ID token has expired, and there is no refresh token.
        let login_time = SystemClock.now().unix_timestamp() - 7200;
        let mut session = test_session("alice", login_time, "t");
        let mut expired = test_id_token("alice", login_time, "t");
        expired.exp = Some(login_time + 60);
        session.apply_refresh(Some(expired), None);
        home.save_session(&trusted, &session);
        let attempts = context.attempts();
        attempts.record_rejected_login(&context.credential_entry(), &session, None);

        let batch = Batch::new(context.trusted_issuers(), &[context.issuer]).unwrap();
        let error = batch.credential(&context).await.err().unwrap();
        assert!(matches!(error, Error::LoginRequired { .. }), "{error}");
    }
}
