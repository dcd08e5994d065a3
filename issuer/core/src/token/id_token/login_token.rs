use super::{Claims, Error, KeySet, TokenUse, UnverifiedToken, verify};
use crate::timestamp::Timestamp;
use crate::token::idp::IdentityProvider;

/// Why the login token, which is the session's first ID token, is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginTokenError {
    #[error("the session's first ID token is invalid: {0}")]
    Token(#[from] Error),
    #[error("the session's first ID token and its current ID token have different `{0}` claims")]
    Mismatch(&'static str),
}

/// Verifies a login token, which is the ID token that the session's login returned. It must pass
/// every ID token check except age and `exp`, and must have the same user and client as `id_token`.
pub fn verify_login_token(
    token: &str,
    idp: &IdentityProvider,
    keys: Option<&KeySet>,
    id_token: &Claims,
    now: Timestamp,
) -> Result<Claims, LoginTokenError> {
    let token = UnverifiedToken::parse(token)?;
    if token.issuer() != idp.issuer {
        return Err(LoginTokenError::Mismatch("iss"));
    }

    let login = verify(token, idp, keys, TokenUse::Login, now)?;
    if login.subject() != id_token.subject() {
        return Err(LoginTokenError::Mismatch("sub"));
    }
    if login.client_id() != id_token.client_id() {
        return Err(LoginTokenError::Mismatch("azp"));
    }

    // Some providers send a session ID. If the `sid` claims differ, the two tokens come from
    // different logins.
    if let Some(login_sid) = login.all().get("sid")
        && let Some(current_sid) = id_token.all().get("sid")
        && login_sid != current_sid
    {
        return Err(LoginTokenError::Mismatch("sid"));
    }

    Ok(login)
}
