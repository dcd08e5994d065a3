//! A logout creates a revocation. A user requests one with the session key, and an identity
//! provider with a logout token.

use gatepass_api::path;
use gatepass_api::revocation::stored::{BACKCHANNEL_LOGOUT_PREFIX, LOGOUT_PREFIX};
use gatepass_api::revocation::{LOGIN_LEEWAY, RevocationSpec, Subject, Target, subject_id_of};

use crate::audit_context::AuditContext;
use crate::cluster::Cluster;
use crate::encoding::request_body;
use crate::flows::exchange::RawRequest;
use crate::policy::authorize::LEEWAY;
use crate::policy::revocation::RevocationCache;
use crate::refusal::Refusal;
use crate::timestamp::Timestamp;
use crate::token::id_token::{KeySets, UnverifiedToken};
use crate::token::ids;
use crate::token::logout_token::LogoutToken;
use crate::token::proof::UnverifiedProof;

/// A user who already has this many revoked sessions and `lend` or `sudo` tokens cannot revoke
/// another token. Without a limit, one script could fill etcd with revocations.
pub const MAX_REVOKED_TOKENS: usize = 1000;
/// The limit that applies when a user revokes a login session. An attacker with a stolen session
/// key can reach [`MAX_REVOKED_TOKENS`] by revoking made-up token IDs, whereas each session
/// requires a real login. This limit is higher so that the user can still log out.
pub const MAX_REVOKED_SESSIONS: usize = MAX_REVOKED_TOKENS + 100;

/// A user's logout, which revokes one session or one scoped token.
#[derive(Debug)]
pub struct Logout {
    /// The session ID to revoke. A scoped token has its own.
    pub session: String,
    pub revocation: NewRevocation,
    /// [`MAX_REVOKED_TOKENS`] or [`MAX_REVOKED_SESSIONS`].
    limit: usize,
}

impl Logout {
    /// Refuses a new revocation if the user has reached the limit.
    pub fn check_limit(&self, revocations: &RevocationCache) -> Result<(), Refusal> {
        let subject_id = subject_id_of(&self.session);
        if revocations.count_sessions(subject_id) >= self.limit {
            return Err(Refusal::TooManyLogouts);
        }

        Ok(())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct NewRevocation {
    /// The object's name. It is derived from the session or subject, so a repeated logout does not
    /// create another object.
    pub name: String,
    pub spec: RevocationSpec,
}

/// Whether a revocation has the name that a logout of its target gets.
pub fn is_logout_name(name: &str, target: &Target) -> bool {
    match target {
        Target::Session(session) => name == session_logout_name(session),
        Target::Subject(Subject { issuer, subject }) => {
            name == backchannel_logout_name(issuer, subject)
        }
        Target::User(_) | Target::Uid(_) | Target::Group(_) | Target::CredentialId(_) => false,
    }
}

fn session_logout_name(session: &str) -> String {
    format!("{LOGOUT_PREFIX}{session}")
}

fn backchannel_logout_name(issuer: &str, subject: &str) -> String {
    let subject_id = ids::subject_id(issuer, subject);
    format!("{BACKCHANNEL_LOGOUT_PREFIX}{subject_id}")
}

impl Cluster {
    /// `POST /v1/logout`: revokes one session. The proof must be signed by the session key. An
    /// expired ID token is accepted. An expired session is accepted too, because it may still be
    /// valid by another replica's clock.
    pub fn log_out(
        &self,
        raw_request: RawRequest<'_>,
        keys: &KeySets,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<Logout, Refusal> {
        let proof = UnverifiedProof::from_headers(raw_request.proofs)?;
        let request = request_body::parse_logout(raw_request.body)?;

        let expected = self.expected_proof(path::LOGOUT, raw_request.body, now);
        let (token, binding) =
            self.authenticate_past_login(&request.token, proof, &expected, keys, audit)?;

        let (issuer, subject) = (token.issuer(), token.subject());
        let (session, limit) = match request.lent {
            None => {
                let session = ids::session_id(&self.id, issuer, subject, binding.nonce());
                (session, MAX_REVOKED_SESSIONS)
            }
            Some(scoped_session) => {
                // A session ID starts with its owner's fixed-length subject ID, so this prefix
                // check proves ownership.
                if !scoped_session.starts_with(&ids::subject_id(issuer, subject)) {
                    return Err(Refusal::ForeignToken);
                }
                (scoped_session, MAX_REVOKED_TOKENS)
            }
        };
        audit.add("session", &session);

        Ok(Logout {
            limit,
            ..self.session_logout(session, binding.login_time())
        })
    }

    pub fn session_logout(&self, session: String, login_time: Timestamp) -> Logout {
        let session_end = login_time + self.lifetimes.session;
        let revocation = NewRevocation {
            name: session_logout_name(&session),
            spec: RevocationSpec {
                target: Target::Session(session.clone()),
                logged_in_before: Some(login_time.to_rfc3339()),
                block_issuance: false,
                reason: Some("logged out".into()),
                // An API server with a slow clock accepts the session's last certificate a little
                // longer.
                expires_at: Some((session_end + LEEWAY).to_rfc3339()),
            },
        };

        Logout {
            session,
            revocation,
            limit: MAX_REVOKED_SESSIONS,
        }
    }

    /// `POST /v1/backchannel-logout`: revokes a subject's sessions that began up to
    /// [`LOGIN_LEEWAY`] after the logout token's `iat`.
    ///
    /// Each subject has one revocation, which the next logout updates, so the number of revocations
    /// is bounded. Replaying a token has no effect: later logins remain valid.
    pub fn backchannel_logout(
        &self,
        token: &str,
        keys: &KeySets,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<NewRevocation, Refusal> {
        let token = UnverifiedToken::parse(token)?;
        let provider = self.find_provider(&token, keys, audit)?;

        // The token may also be addressed to the browser client, which is configured separately
        // from the provider's other clients.
        let mut idp = provider.authenticator.idp.clone();
        if let Some(browser_auth) = &self.browser_auth
            && browser_auth.authenticator.idp.issuer == idp.issuer
        {
            idp.clients.push(browser_auth.client().clone());
        }

        let token = LogoutToken::verify(token, &idp, provider.keys, now)?;
        audit.add_logout_token(&token);

        let issuer = idp.issuer;
        // The revocation expires after the last session that it denies, with leeway for a slow
        // clock.
        let expires_at =
            token.issued_at().add_seconds(LOGIN_LEEWAY) + self.lifetimes.session + LEEWAY;
        Ok(NewRevocation {
            name: backchannel_logout_name(&issuer, token.subject()),
            spec: RevocationSpec {
                target: Target::Subject(Subject {
                    issuer,
                    subject: token.subject().to_owned(),
                }),
                logged_in_before: Some(token.issued_at().to_rfc3339()),
                block_issuance: false,
                reason: Some("logged out at the identity provider".into()),
                expires_at: Some(expires_at.to_rfc3339()),
            },
        })
    }
}
