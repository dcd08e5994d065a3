//! A browser login like the plugin's, used only to obtain the claims.

use std::error::Error;

use axum::Router;
use axum::extract::Query;
use axum::routing::get;
use gatepass_api::{Flow, Token};
use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::token::id_token::unverified_claims;
use gatepass_terminal::wait::wait_for;
use gatepass_transport::https;
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::{WhoisError, authenticator_for};
use crate::oidc::code_flow::CodeFlow;
use crate::oidc::jwks::{Fetcher, supported_scopes};

/// The query parameters of the provider's redirect.
#[derive(Deserialize)]
struct CallbackQuery {
    state: String,
    code: Option<String>,
    error: Option<String>,
}

/// Logs in at the provider with this OIDC issuer URL, or at the only configured provider, and
/// returns the ID token's claims and the requested scopes.
pub(crate) async fn log_in(
    authenticators: &[JwtAuthenticator],
    issuer: Option<&str>,
) -> Result<(Map<String, Value>, Vec<String>), WhoisError> {
    let login_error = |problem: &dyn ToString| WhoisError::Login(problem.to_string());
    let authenticator = authenticator_for(authenticators, issuer).ok_or_else(|| {
        login_error(
            &"pass --idp with the URL of one of the identity providers in authentication.jwt",
        )
    })?;
    let (token, scopes) = obtain_id_token(authenticator)
        .await
        .map_err(|error| login_error(&https::error_chain(&*error)))?;
    Ok((unverified_claims(token.expose())?, scopes))
}

async fn obtain_id_token(
    authenticator: &JwtAuthenticator,
) -> Result<(Token, Vec<String>), Box<dyn Error>> {
    let idp = &authenticator.idp;
    let client = idp
        .clients
        .iter()
        .find(|client| client.flows.contains(&Flow::Browser));
    let client = client.ok_or("this identity provider has no client with the `browser` flow")?;
    let fetcher = Fetcher::new(&idp.issuer, idp.certificate_authority.as_deref())?;
    let listener = TcpListener::bind(("127.0.0.1", client.redirect_port.unwrap_or(0))).await?;
    let flow = CodeFlow {
        metadata: wait_for(&idp.issuer, fetcher.metadata()).await?,
        http: fetcher.client,
        client_id: &client.id,
        secret: client.public_secret.as_deref(),
        redirect: format!(
            "http://127.0.0.1:{}/callback",
            listener.local_addr()?.port()
        ),
    };
    let scopes = authenticator.scopes(client, supported_scopes(&flow.metadata).as_deref());
    let (authorization_url, flow_state) = flow.begin(scopes.clone(), &client.parameters, None)?;
    eprintln!("Open this URL in your browser:\n\n  {authorization_url}\n");

    let (sender, mut receiver) = mpsc::channel(1);
    let callback = get(move |Query(query): Query<CallbackQuery>| async move {
        let _ = sender.send(query).await;
        "You can close this page and return to the terminal."
    });
    let server = axum::serve(listener, Router::new().route("/callback", callback));
    let wait_for_callback = async {
        // Ignore callbacks with the wrong state: any website can redirect the browser here.
        loop {
            match receiver.recv().await {
                Some(query) if query.state == flow_state.state => return query,
                _ => {}
            }
        }
    };
    let query = tokio::select! {
        query = wait_for_callback => query,
        result = server => return Err(result.map_or_else(Into::into, |()| "the callback listener stopped".into())),
    };
    let code = query.code.ok_or_else(|| {
        let error = query.error.unwrap_or_default();
        format!(
            "the identity provider returned the error {error:?} instead of an authorization code"
        )
    })?;
    let token = wait_for(&idp.issuer, flow.redeem(code, flow_state)).await?;
    Ok((token, scopes))
}
