//! Obtains credentials for many clusters in one process.
//!
//! A standard renewal reads the session from the keyring several times, takes its lock, and
//! rewrites the trusted issuers file. A batch does that once for all clusters that share a session.
//! Its credentials stay in memory, because so many may not fit in a keyring.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use gatepass_api::Code;
use time::Duration;
use tokio::sync::OnceCell;

use crate::auth::context::{AuthContext, TrustedContext};
use crate::auth::credential::Credential;
use crate::auth::credential_renewal::with_session;
use crate::auth::exchange::{self, Scope};
use crate::auth::login::check_settings;
use crate::config::settings::IssuerUrl;
use crate::config::trusted_issuers::{TrustError, TrustedIssuer, TrustedIssuersFile};
use crate::error::{CommandError, Error};
use crate::issuer::IssuerError;
use crate::keys::CredentialKey;
use crate::session::Session;

/// Caches the sessions that a set of clusters share. Create a new batch after a login, because the
/// cached sessions are then stale.
pub struct Batch {
    file: TrustedIssuersFile,
    /// The clusters' trusted issuers, by URL.
    issuers: HashMap<String, TrustedIssuer>,
    /// By profile, identity provider, client ID and tenant.
    sessions: RefCell<HashMap<[String; 4], Rc<OnceCell<SharedSession>>>>,
    /// The session lifetimes that issuers granted, by issuer URL. Contains only values that exceed
    /// the one in the trusted issuers file.
    lifetimes: RefCell<HashMap<String, Option<Duration>>>,
}

type SharedSession = Result<Session, SharedFailure>;

/// An error in reading or refreshing a session, which every cluster that shares the session
/// reports.
#[derive(Clone, Debug, thiserror::Error)]
enum SharedFailure {
    #[error("{0}")]
    LoginNeeded(String),
    #[error("{message}")]
    Other {
        message: String,
        hint: Option<String>,
    },
}

impl CommandError for SharedFailure {
    fn hint(&self) -> Option<String> {
        match self {
            Self::LoginNeeded(_) => None,
            Self::Other { hint, .. } => hint.clone(),
        }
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

    /// Returns the issuer's pins and the shared session, or `None` if the issuer is not yet trusted
    /// or requires more OAuth scopes.
    pub async fn session<'a>(
        &self,
        ctx: &AuthContext<'a>,
    ) -> Result<Option<(TrustedContext<'a>, Session)>, Error> {
        let Some(trusted) = self.issuers.get(ctx.issuer.as_str()) else {
            return Ok(None);
        };
        check_settings(ctx, trusted)?;
        let idp = &trusted.identity_provider;
        let tenant = idp.tenant.to_string();
        let cache_key =
            [&ctx.settings.profile, &idp.issuer, &idp.client_id, &tenant].map(String::clone);
        let session_cell = Rc::clone(self.sessions.borrow_mut().entry(cache_key).or_default());
        let shared = session_cell.get_or_init(|| self.load_session(ctx, trusted));
        match shared.await {
            Ok(session) if session.missing_scopes(&idp.scopes).is_some() => Ok(None),
            Ok(session) => Ok(Some((ctx.with_pins(trusted.clone()), session.clone()))),
            Err(SharedFailure::LoginNeeded(reason)) => Err(ctx.login_required(reason.clone())),
            Err(failure) => Err(failure.clone().into()),
        }
    }

    /// Whether the issuer requires a newer ID token or has revoked the session, which only the
    /// standard renewal can handle.
    pub fn needs_standard_renewal(error: &IssuerError) -> bool {
        error.refresh_or_login_may_help() || error.code() == Some(&Code::Revoked)
    }

    /// Requests a credential with the shared session. Returns `None` if the caller must fall back
    /// to the standard renewal.
    pub async fn credential(&self, ctx: &AuthContext<'_>) -> Result<Option<Credential>, Error> {
        let Some((ref ctx, ref session)) = self.session(ctx).await? else {
            return Ok(None);
        };
        let key = CredentialKey::generate()?;
        let client = ctx.client()?;
        let issued = match exchange::send(ctx, &client, session, key.csr()?, Scope::Standard).await
        {
            Err(Error::Issuer(error)) if Self::needs_standard_renewal(&error) => return Ok(None),
            issued => issued?,
        };
        let lifetime = exchange::session_lifetime(&issued, session);
        if lifetime > ctx.pins.longest_session {
            self.lifetimes
                .borrow_mut()
                .insert(ctx.pins.url.clone(), lifetime);
        }
        exchange::accept(ctx, issued, &key).map(Some)
    }

    /// Reads the session and refreshes it if necessary. Also records the session in the trusted
    /// issuers file for every issuer that may receive it, so that a logout contacts all of those
    /// issuers.
    async fn load_session(&self, ctx: &AuthContext<'_>, trusted: &TrustedIssuer) -> SharedSession {
        // Skip the scope check here, because `credential` checks each cluster's scopes separately.
        let mut without_scopes = trusted.clone();
        without_scopes.identity_provider.scopes.clear();

        let clone_session = async |session: &Session| Ok(session.clone());
        let loaded = with_session(&ctx.with_pins(without_scopes), clone_session).await;
        let session = loaded.map_err(|error| match error {
            // A rejection after a login is specific to the cluster that `ctx` names. A new login
            // can still succeed at the others.
            Error::LoginRequired { why, .. } | Error::RejectedAfterLogin(why) => {
                SharedFailure::LoginNeeded(why)
            }
            error => SharedFailure::Other {
                message: error.to_string(),
                hint: error.hint(),
            },
        })?;

        let login = session.fingerprint();
        let idp = &trusted.identity_provider;
        let is_unrecorded = |issuer: &TrustedIssuer| {
            self.issuers.contains_key(&issuer.url)
                && issuer.identity_provider.shares_session_with(idp)
                && issuer.identity_provider.tenant == session.tenant
                && !issuer.logins.contains(&login)
        };
        if self.issuers.values().any(is_unrecorded) {
            self.update_issuers(|issuer| {
                if is_unrecorded(issuer) {
                    issuer.record_login(&ctx.settings.profile, &login);
                }
            });
        }

        Ok(session)
    }

    /// Records the session lifetimes that the issuers granted.
    pub fn finish(self) {
        let lifetimes = self.lifetimes.take();
        if !lifetimes.is_empty() {
            self.update_issuers(|issuer| {
                let granted = lifetimes.get(&issuer.url).copied().flatten();
                issuer.longest_session = granted.max(issuer.longest_session);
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
    use crate::auth::credential_renewal::tests::expired_session;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};

    #[tokio::test]
    async fn rejection_by_one_cluster_does_not_prevent_login() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let ctx = home.trusted(|_| {});
        let session = expired_session();
        ctx.save_session(&session, "session");
        ctx.attempts().record_rejected_login(&session, None);

        let batch = Batch::new(ctx.trusted_issuers(), &[ctx.issuer]).unwrap();
        let error = batch.credential(&ctx).await.err().unwrap();
        assert!(matches!(error, Error::LoginRequired { .. }), "{error}");
    }
}
