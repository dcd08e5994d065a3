//! Re-authentication to confirm an action. The ID token is used once and nothing is stored.

use std::cell::Cell;
use std::collections::BTreeMap;

use gatepass_api::{Token, asks_for_refresh_token};

use super::{
    FlowInput, LoginOptions, SupportedFlow, Trigger, browser, discover, lock_login, trust,
};
use crate::auth::attempts::Stage;
use crate::auth::context::TrustedContext;
use crate::error::Error;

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
    ctx: &TrustedContext<'_>,
    confirmation: Confirmation<'_>,
    send: impl AsyncFnOnce(Token) -> Result<T, Error>,
) -> Result<T, Error> {
    let login_lock = lock_login(ctx, None).await?;
    let args = LoginOptions::default();
    let (ref ctx, mut idp, mut flow) = trust::refresh_pins(ctx, &args).await?;

    // Do not request a refresh token, because Dex would invalidate the stored session's refresh
    // token when it issues a new one.
    idp.scopes.retain(|scope| scope != "offline_access");
    idp.parameters
        .retain(|name, value| !asks_for_refresh_token(name, value));
    idp.parameters.extend(confirmation.parameters.clone());

    let input = FlowInput {
        context: ctx,
        provider: &discover(ctx).await?,
        idp: &idp,
        nonce: confirmation.nonce,
        args: &args,
        trigger: Trigger::OnDemand {
            reason: confirmation.reason,
        },
        stage: &Cell::new(Stage::BeforePrompt),
        pending: None,
    };

    // Prefer the browser flow, because the device flow cannot send the required authorization
    // parameters.
    if SupportedFlow::Browser.is_in(&idp.flows) {
        flow = SupportedFlow::Browser;
    }
    let login_result = input.tokens(flow).await;
    // Clear the record of the browser launch. This login only confirmed an action, so it must not
    // stop clients such as k9s from opening a browser when they need a login.
    ctx.attempts().forget_browser_opened();
    drop(login_lock);

    let (tokens, pending_response) = login_result?;
    let result = send(tokens.id_token.token).await;
    if let Some(pending_response) = pending_response {
        let account = &*tokens.id_token.display_name;
        browser::show_result(
            pending_response,
            result.as_ref().map(|_| (account, &ctx.pins)),
        )
        .await;
    }
    result
}
