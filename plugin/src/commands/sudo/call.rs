//! Calls to the issuer's `sudo` API.

use gatepass_api::sudo::{Action, SudoCall, SudoRequest};
use gatepass_api::{Code, Token};
use gatepass_client::auth::context::TrustedContext;
use gatepass_client::auth::credential_renewal::with_session;
use gatepass_client::auth::login::{Confirmation, confirm};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::issuer::{IssuerError, IssuerRequest};
use gatepass_client::keys::sha256_base64url;
use gatepass_client::session::Session;
use gatepass_client::text::escape::Escaped;
use serde::de::DeserializeOwned;

use crate::scoped::gateway::Gateway;

/// Why a role was not granted.
#[derive(Debug, thiserror::Error)]
pub enum SudoError {
    #[error("{}", Escaped(.0))]
    Refused(String),
    #[error("{} denied the request", Escaped(.0))]
    Denied(String),
    #[error("the request was not approved within an hour")]
    Expired,
    #[error("the request was withdrawn or revoked")]
    Withdrawn,
    #[error(
        "the issuer reported a request state that this version of kubectl-gatepass does not \
         support; update kubectl-gatepass"
    )]
    PluginTooOld,
    #[error("you typed neither yes nor no, so the request is still pending")]
    NoAnswer,
}

impl CommandError for SudoError {
    fn hint(&self) -> Option<String> {
        None
    }
}

/// Makes a call that needs no re-authentication.
pub async fn call<T: DeserializeOwned>(gateway: &Gateway<'_>, action: &Action) -> Result<T, Error> {
    call_with(gateway, action, None).await
}

/// Re-authenticates the user, and then makes the call. The login's nonce is computed locally from
/// `request`, which was displayed to the user, so the login cannot confirm any other request.
pub async fn call_with_confirmation(
    gateway: &Gateway<'_>,
    action: &Action,
    request: &SudoRequest,
    login_reason: &str,
) -> Result<SudoRequest, Error> {
    let terms = request.terms.preimage(&gateway.context.pins.cluster_id);
    let confirmation = Confirmation {
        reason: login_reason,
        nonce: &sha256_base64url(terms.as_bytes()),
        parameters: &request.login,
    };

    let send_with_token = async |token| call_with(gateway, action, Some(&token)).await;
    confirm(&gateway.context, confirmation, send_with_token).await
}

/// Withdraws the user's own request by denying it. This never starts a login.
pub async fn withdraw(gateway: &Gateway<'_>, id: &str) -> Result<(), Error> {
    let action = Action::Deny(id.to_owned());
    let ctx = &gateway.context;
    let deny = async |session: &Session| send::<SudoRequest>(ctx, session, &action, None).await;
    with_session(ctx, deny).await.map(drop)
}

async fn call_with<T: DeserializeOwned>(
    gateway: &Gateway<'_>,
    action: &Action,
    confirmation: Option<&Token>,
) -> Result<T, Error> {
    let ctx = &gateway.context;
    let request = async |session: &Session| send(ctx, session, action, confirmation).await;
    gateway
        .with_session(request)
        .await
        .map_err(without_generic_hint)
}

pub async fn send<T: DeserializeOwned>(
    ctx: &TrustedContext<'_>,
    session: &Session,
    action: &Action,
    confirmation: Option<&Token>,
) -> Result<T, Error> {
    let issuer_request = IssuerRequest {
        issuer: &ctx.pins,
        session,
        agent: &ctx.agent(),
        request: &SudoCall {
            id_token: session.id_token().clone(),
            login_token: session.login_token_to_send().cloned(),
            action: action.clone(),
            confirmation: confirmation.cloned(),
        },
    };

    Ok(ctx.client()?.sudo(&issuer_request).await?)
}

/// Drops the generic hint from `sudo` refusals. The issuer's message already says what to do, and
/// the usual hint for these codes would mislead.
pub fn without_generic_hint(error: Error) -> Error {
    match error {
        Error::Issuer(IssuerError::Refused(refusal))
            if matches!(
                refusal.problem.code,
                Code::NotPermitted | Code::StepUpRequired
            ) =>
        {
            SudoError::Refused(refusal.problem.detail).into()
        }
        other => other,
    }
}
