//! Authenticates the caller from the session's ID tokens and the request's DPoP proof, and maps the
//! claims to a user.

use gatepass_api::{Token, limit};

use crate::audit_context::{AuditContext, SubjectKind};
use crate::cluster::{Cluster, JwtAuthenticator};
use crate::encoding::escape::sanitize;
use crate::policy::authorize::MAX_REASON_BYTES;
use crate::policy::mapping::{MappedIdentity, groups_size};
use crate::policy::revocation::RevocationCache;
use crate::policy::user::UserSession;
use crate::refusal::{Refusal, TokenOrigin};
use crate::timestamp::Timestamp;
use crate::token::binding::{self, Binding};
use crate::token::id_token::{self, Claims, KeySet, KeySets, TokenUse, UnverifiedToken};
use crate::token::idp::Client;
use crate::token::ids;
use crate::token::proof::{self, UnverifiedProof, VerifiedProof};

/// The identity provider that a token names as its issuer.
pub(crate) struct Provider<'a, 'k> {
    /// The index in [`Cluster::authenticators`].
    pub(crate) index: usize,
    pub(crate) authenticator: &'a JwtAuthenticator,
    pub(crate) keys: Option<&'k KeySet>,
}

/// A user or workload whose ID token is verified. Except for a login to the issuer's web pages, the
/// request's proof is verified too.
#[derive(Debug)]
pub(crate) struct Caller<'a> {
    /// The index of `authenticator` in [`Cluster::authenticators`].
    pub(crate) provider: usize,
    pub(crate) authenticator: &'a JwtAuthenticator,
    pub(crate) id_token: Claims,
    pub(crate) binding: Binding,
}

impl Caller<'_> {
    pub(crate) fn is_workload(&self) -> bool {
        is_workload(self.authenticator, &self.id_token)
    }

    pub(crate) fn token_origin(&self) -> TokenOrigin {
        TokenOrigin {
            is_workload: self.is_workload(),
            ..TokenOrigin::of_user(&self.id_token)
        }
    }
}

fn is_workload(authenticator: &JwtAuthenticator, token: &Claims) -> bool {
    authenticator
        .idp
        .client(token.client_id())
        .is_some_and(Client::is_for_workloads)
}

impl Cluster {
    /// Verifies the current ID token, the session's first ID token (`login_token`) and the proof.
    /// If the tokens are bound to a session key, that key must have signed the proof.
    pub(crate) fn authenticate_caller(
        &self,
        id_token: &Token,
        login_token: Option<&Token>,
        proof: UnverifiedProof<'_>,
        expected: &proof::ExpectedRequest<'_>,
        keys: &KeySets,
        audit: &mut AuditContext,
    ) -> Result<(Caller<'_>, VerifiedProof), Refusal> {
        let now = expected.now;

        let id_token = UnverifiedToken::parse(id_token.expose())?;
        let provider = self.find_provider(&id_token, keys, audit)?;
        let authenticator = provider.authenticator;
        let idp = &authenticator.idp;
        let keys = provider.keys;

        let id_token = id_token::verify(id_token, idp, keys, TokenUse::Fresh, now)?;
        let subject_kind = if is_workload(authenticator, &id_token) {
            SubjectKind::Workload
        } else {
            SubjectKind::User
        };
        audit.add_token(&id_token, subject_kind);

        let proof = proof.verify(expected)?;
        audit.add_proof(&proof);

        let login_token = login_token
            .map(|token| id_token::verify_login_token(token.expose(), idp, keys, &id_token, now))
            .transpose()
            .map_err(Refusal::LoginToken)?;

        let binding = binding::bind(
            &id_token,
            login_token.as_ref(),
            &proof,
            self.lifetimes.session,
            now,
        )?;
        audit.bound = Some(binding.is_bound());
        audit.add("loginTime", &binding.login_time().to_rfc3339());

        let caller = Caller {
            provider: provider.index,
            authenticator,
            id_token,
            binding,
        };
        Ok((caller, proof))
    }

    /// Verifies that the caller has the key of the user's session whose first ID token is `token`.
    /// The token and the session may have expired or been revoked, so this must grant no access.
    pub(crate) fn authenticate_past_login(
        &self,
        token: &Token,
        proof: UnverifiedProof<'_>,
        expected: &proof::ExpectedRequest<'_>,
        keys: &KeySets,
        audit: &mut AuditContext,
    ) -> Result<(Claims, Binding), Refusal> {
        let token = UnverifiedToken::parse(token.expose())?;
        let provider = self.find_provider(&token, keys, audit)?;
        let idp = &provider.authenticator.idp;
        let token = id_token::verify(token, idp, provider.keys, TokenUse::Login, expected.now)?;
        audit.add_token(&token, SubjectKind::User);

        // Refuse workloads. They have no session, and anyone who can get tokens from a public CI
        // platform could create unlimited revocations by logging out.
        let client = idp.client(token.client_id());
        if client.is_none_or(Client::is_for_workloads) {
            return Err(id_token::Error::WrongAudience.into());
        }

        let proof = proof.verify(expected)?;
        audit.add_proof(&proof);

        let binding = binding::bind_ignoring_expiry(&token, None, &proof, self.lifetimes.session)?;
        audit.bound = Some(binding.is_bound());
        audit.add("loginTime", &binding.login_time().to_rfc3339());
        Ok((token, binding))
    }

    /// Maps the caller's claims to an identity. `advertised_scopes` lists the OAuth scopes that the
    /// identity provider advertises, if any.
    pub(crate) fn map_identity(
        &self,
        caller: &Caller<'_>,
        advertised_scopes: Option<&[String]>,
    ) -> Result<(MappedIdentity, UserSession), Refusal> {
        let Caller {
            authenticator,
            id_token,
            binding,
            ..
        } = caller;
        let (issuer, subject) = (id_token.issuer(), id_token.subject());

        let requested_scopes = match authenticator.idp.client(id_token.client_id()) {
            Some(client) => authenticator.scopes(client, advertised_scopes),
            None => Vec::new(),
        };

        let identity = authenticator.mapping.identity(
            id_token.all(),
            &ids::subject_id(issuer, subject),
            &requested_scopes,
        )?;
        check_groups_size(identity.groups())?;

        let user = UserSession {
            provider: Some(issuer.to_owned()),
            user: identity.username().to_owned(),
            uid: identity.uid().to_owned(),
            groups: identity.groups().to_vec(),
            session: ids::session_id(&self.id, issuer, subject, binding.nonce()),
            login_time: binding.login_time(),
        };
        Ok((identity, user))
    }

    /// Finds the identity provider by the token's `iss`, which is not yet verified.
    pub(crate) fn find_provider<'a, 'k>(
        &'a self,
        token: &UnverifiedToken<'_>,
        keys: &'k KeySets,
        audit: &mut AuditContext,
    ) -> Result<Provider<'a, 'k>, id_token::Error> {
        let index = self
            .authenticators
            .iter()
            .position(|authenticator| authenticator.idp.issuer == token.issuer())
            .ok_or(id_token::Error::UnknownIdp)?;
        let authenticator = &self.authenticators[index];

        audit.idp = Some(index);
        audit.add("identityProvider", &authenticator.idp.issuer);

        Ok(Provider {
            index,
            authenticator,
            keys: keys.get(index).and_then(Option::as_deref),
        })
    }

    /// The expected claims of the proof for a POST request to `path`.
    pub(crate) fn expected_proof<'a>(
        &'a self,
        path: &'a str,
        body: &'a [u8],
        now: Timestamp,
    ) -> proof::ExpectedRequest<'a> {
        proof::ExpectedRequest {
            method: "POST",
            issuer: &self.url,
            path,
            cluster_id: &self.id,
            body,
            now,
        }
    }
}

/// Refuses groups that are too large for a certificate or token. Without this check, the login
/// would succeed but every API request would fail.
fn check_groups_size(groups: &[String]) -> Result<(), Refusal> {
    let size = groups_size(groups);
    if size > limit::NAMES {
        return Err(Refusal::TooManyGroups {
            count: groups.len(),
            kib: size.div_ceil(1024),
        });
    }

    Ok(())
}

/// Refuses a user whom [`crate::policy::authorize`] would deny. `session` is the ID of the user's
/// login session, or of a `lend` or `sudo` credential derived from it. `token` does not affect
/// the decision, and is only passed on in the refusal.
pub(crate) fn check_not_revoked(
    user: &UserSession,
    session: &str,
    token: Option<TokenOrigin>,
    revocations: &RevocationCache,
    now: Timestamp,
) -> Result<(), Refusal> {
    let denial = revocations.query(now, |view| user.issuance_denial(session, view, now))?;
    let Some(denial) = denial else {
        return Ok(());
    };

    Err(Refusal::Revoked {
        reason: denial
            .reason
            .map(|reason| sanitize(&reason, MAX_REASON_BYTES).into_owned()),
        login_after: denial.login_after,
        user: Box::new(user.clone()),
        token,
    })
}
