//! Re-authentication to confirm an action. The ID token is used once and nothing is stored.

use std::{cell::Cell, collections::BTreeMap};

use gatepass_api::{Flow, Token, asks_for_refresh_token};

use super::{FlowInput, browser, lock_login, trust};
use crate::{
    auth::context::AuthContext, cli::LoginArgs, clients::oidc::Provider,
    config::trusted_issuers::TrustedIssuer, error::Error,
};

/// The action that the user confirms.
pub struct Confirmation<'a> {
    /// The reason shown in the login prompt.
    pub reason: &'a str,
    /// The nonce that binds the ID token to the action.
    pub nonce: &'a str,
    /// Authorization parameters that the issuer requires for this login.
    pub parameters: &'a BTreeMap<String, String>,
}

/// Logs in, passes the ID token to `send`, and shows the result in the browser.
pub async fn confirm<T>(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    confirmation: Confirmation<'_>,
    send: impl AsyncFnOnce(Token) -> Result<T, Error>,
) -> Result<T, Error> {
    let (login_lock, args) = (lock_login(context, trusted, None).await?, LoginArgs::default());
    let (trusted, mut idp_settings, fallback_flow) = trust::refresh_pins(context, trusted, &args).await?;
    // Do not request a refresh token, because Dex would invalidate the stored session's refresh token when it issues a new one.
    idp_settings.scopes.retain(|scope| scope != "offline_access");
    idp_settings
        .parameters
        .retain(|name, value| !asks_for_refresh_token(name, value));
    idp_settings.parameters.extend(confirmation.parameters.clone());
    let idp = &trusted.identity_provider;
    let input = FlowInput {
        context,
        issuer: &trusted,
        provider: &Provider::discover(idp, context.settings.trust(idp.ca(context.settings)?.as_deref()))
            .await?,
        idp: &idp_settings,
        nonce: confirmation.nonce,
        args: &args,
        reason: Some(confirmation.reason),
        has_prompted: &Cell::new(false),
        pending: None,
    };
    // Prefer the browser flow, because the device flow cannot send the required authorization parameters.
    let login_result = match idp_settings.flows.contains(&Flow::Browser) {
        true => browser::get_tokens(&input).await,
        false => fallback_flow(&input).await,
    };
    // Clear the record of the browser launch. This login only confirmed an action, so it must not stop clients such as k9s from opening a
    // browser when they need a login.
    context
        .attempts()
        .record_browser_opened(&context.credential_entry(), false);
    drop(login_lock);
    let (tokens, pending_response) = login_result?;
    let result = send(tokens.id_token.token).await;
    if let Some(pending_response) = pending_response {
        browser::show_result(
            pending_response,
            result
                .as_ref()
                .map(|_| (&*tokens.id_token.display_name, &trusted)),
        )
        .await;
    }
    result
}
