//! Approves a certificate for a browser login. The certificate becomes the gateway token in the
//! browser's cookie. Claim mapping, revocation and auditing work as they do for kubectl.

use crate::audit_context::{AuditContext, SubjectKind};
use crate::cluster::{BrowserAuth, Cluster};
use crate::flows::caller::{Caller, check_not_revoked};
use crate::flows::credential::GatewayCredential;
use crate::flows::exchange::{ApprovedCertificate, CertificateContents, Validity};
use crate::policy::revocation::RevocationCache;
use crate::policy::scope::{Scope, ScopeKind};
use crate::policy::user::UserSession;
use crate::refusal::{Refusal, TokenOrigin};
use crate::timestamp::Timestamp;
use crate::token::binding::Binding;
use crate::token::csr::VerifiedCsr;
use crate::token::id_token::{self, Claims, KeySets, TokenUse, UnverifiedToken};
use crate::token::ids::subject_id;

#[derive(Debug)]
pub struct BrowserLogin<'a> {
    /// The ID token that the issuer received for the authorization code.
    pub token: Claims,
    /// The nonce that the login began with.
    pub nonce: &'a str,
    /// The credential in the browser's existing cookie.
    pub previous: Option<&'a GatewayCredential>,
    /// A CSR for a key that was discarded. It exists only because a certificate needs a key.
    pub csr: VerifiedCsr,
}

impl BrowserAuth {
    /// Verifies an ID token that was issued to the browser client.
    pub fn verify(
        &self,
        token: &str,
        keys: &KeySets,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<Claims, Refusal> {
        audit.idp = Some(self.provider);
        audit.add("identityProvider", &self.authenticator.idp.issuer);

        let keys = keys.get(self.provider).and_then(Option::as_deref);
        let token = UnverifiedToken::parse(token)?;
        let token = id_token::verify(token, &self.authenticator.idp, keys, TokenUse::Fresh, now)?;

        audit.add_token(&token, SubjectKind::User);
        audit.bound = Some(false);
        Ok(token)
    }

    /// The username of a verified token, for the page that says why its login was refused.
    pub fn username(&self, token: &Claims) -> Option<String> {
        let subject_id = subject_id(token.issuer(), token.subject());
        let identity = self
            .authenticator
            .mapping
            .identity(token.all(), &subject_id, &[]);
        Some(identity.ok()?.username().to_owned())
    }

    /// Approves or refuses the browser's certificate. `ca_validity` is the validity of the CA
    /// certificate.
    pub fn decide(
        &self,
        cluster: &Cluster,
        login: BrowserLogin<'_>,
        revocations: &RevocationCache,
        ca_validity: Validity,
        now: Timestamp,
    ) -> Result<ApprovedCertificate, Refusal> {
        if login.token.nonce() != Some(login.nonce) {
            return Err(id_token::Error::Claim("nonce").into());
        }

        let binding = Binding::for_browser(login.nonce, cluster.lifetimes.session, now);
        let caller = Caller {
            provider: self.provider,
            authenticator: &self.authenticator,
            id_token: login.token,
            binding,
        };
        let (identity, user) = cluster.map_identity(&caller, None)?;

        let token = TokenOrigin::of_user(&caller.id_token);
        check_not_revoked(&user, &user.session, Some(token), revocations, now)?;

        let session = login
            .previous
            .and_then(|cookie| session_to_continue(cookie, &user, revocations, now))
            .unwrap_or(user.session);
        let scope = Scope {
            kind: ScopeKind::Browser {
                browser: self.client().id.clone(),
            },
            session: session.clone(),
        };

        let contents = CertificateContents {
            identity,
            session,
            scope: Some(scope),
            csr: login.csr,
            has_bearer_token: false,
        };
        cluster.approve(&caller, contents, ca_validity, now)
    }
}

/// The session ID of the browser's previous cookie, if the new cookie keeps it. Keeping it across
/// hourly renewals lets a logout also close shells that were opened earlier.
fn session_to_continue(
    cookie: &GatewayCredential,
    user: &UserSession,
    revocations: &RevocationCache,
    now: Timestamp,
) -> Option<String> {
    // An attacker with a copy of a revoked cookie must not be able to log out the new session.
    let is_unrevoked = revocations
        .query(now, |view| cookie.check_revocations(view, now).is_ok())
        .unwrap_or(false);
    if !is_unrevoked {
        return None;
    }

    let previous = cookie.login()?;
    if previous.subject_id != user.subject_id() {
        return None;
    }
    if check_not_revoked(user, &previous.session, None, revocations, now).is_err() {
        return None;
    }

    Some(previous.session.clone())
}
