//! Parses request bodies into a [`CertificateRequest`], a [`SudoCall`], a [`LogoutRequest`], a
//! [`LastCutRequest`] or a logout token.

use gatepass_api::gateway::last_cut::LastCutRequest;
use gatepass_api::revocation::is_session_id;
use gatepass_api::sudo::SudoCall;
use gatepass_api::{CertificateRequest, LogoutRequest};
use serde::de::DeserializeOwned;

use crate::encoding::strict_json;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the body is malformed: {0}")]
    Json(#[from] strict_json::Error),
    #[error("the body is malformed: a member is `null`; omit it instead")]
    Null,
    #[error(
        "the body is malformed: the strings `idToken` and `csr` are required; the only optional \
         members are `loginToken` and either `purpose` or `sudo`"
    )]
    Members,
    #[error(
        "the body is malformed: the string `token` is required; the only optional member is \
         `lent`, which must be a session ID"
    )]
    LogoutMembers,
    #[error(
        "the body is malformed: `idToken` and `action` are required; the only optional members are \
         `loginToken` and `confirmation`"
    )]
    SudoMembers,
    #[error("the body is malformed: its only member must be the string `token`")]
    LastCutMembers,
    #[error("the body must have exactly one `logout_token` parameter")]
    LogoutForm,
}

/// Parses the body of `POST /v1/logout`. The caller enforces [`gatepass_api::limit::BODY`].
pub fn parse_logout(body: &[u8]) -> Result<LogoutRequest, Error> {
    let members = strict_json::parse_object(body)?;
    let request: LogoutRequest =
        serde_json::from_value(members.into()).map_err(|_| Error::LogoutMembers)?;

    if let Some(session) = &request.lent
        && !is_session_id(session)
    {
        return Err(Error::LogoutMembers);
    }

    Ok(request)
}

/// Extracts the logout token from the form body of `POST /v1/backchannel-logout`. Other parameters
/// are ignored (OpenID Connect Back-Channel Logout 1.0, section 2.5).
pub fn parse_logout_token(body: &[u8]) -> Result<String, Error> {
    let mut tokens = form_urlencoded::parse(body).filter(|(name, _)| name == "logout_token");
    match (tokens.next(), tokens.next()) {
        (Some((_, token)), None) => Ok(token.into_owned()),
        _ => Err(Error::LogoutForm),
    }
}

/// Parses the body of `POST /v1/certificates`. The caller enforces [`gatepass_api::limit::BODY`].
pub fn parse_certificate_request(body: &[u8]) -> Result<CertificateRequest, Error> {
    let request: CertificateRequest = parse_members(body, Error::Members)?;
    if request.purpose.is_some() && request.sudo.is_some() {
        return Err(Error::Members);
    }

    Ok(request)
}

/// Parses the body of `POST /v1/sudo`.
pub fn parse_sudo(body: &[u8]) -> Result<SudoCall, Error> {
    parse_members(body, Error::SudoMembers)
}

/// Parses the body of `POST /v1/last-cut`.
pub fn parse_last_cut(body: &[u8]) -> Result<LastCutRequest, Error> {
    parse_members(body, Error::LastCutMembers)
}

fn parse_members<T: DeserializeOwned>(body: &[u8], members_error: Error) -> Result<T, Error> {
    let members = strict_json::parse_object(body)?;

    // serde would treat `null` as absent, but the protocol allows only one way to omit a member.
    if members.values().any(serde_json::Value::is_null) {
        return Err(Error::Null);
    }

    // Discard serde's error message, because it could quote a token that was sent in the wrong
    // member.
    serde_json::from_value(serde_json::Value::Object(members)).map_err(|_| members_error)
}
