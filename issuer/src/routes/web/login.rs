//! Authenticates requests for web pages, and starts an OIDC login if the browser has no valid
//! credential.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use gatepass_api::gateway::{MESSAGE_PREFIX, REVOKED_MESSAGE};
use gatepass_api::{Token, path};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::gateway::{CredentialSource, Rejection, cookie};
use serde::{Deserialize, Serialize};
use url::Url;
use url::form_urlencoded::byte_serialize;

use super::browser_request::{BrowserRequest, EarlyResponse};
use crate::oidc::code_flow::{CodeFlow, FlowState};
use crate::oidc::jwks::supported_scopes;
use crate::routes::page::Link;

/// Time allowed to complete a login.
const LOGIN_TIMEOUT: Duration = Duration::from_mins(15);

/// A login in progress. Each login is stored in its own cookie, named after its OAuth `state`, so
/// two tabs can log in concurrently, and only the browser that started a login can complete it.
#[derive(Deserialize, Serialize)]
pub(super) struct PendingLogin {
    pub(super) begun: FlowState,
    pub(super) goal: LoginGoal,
}

/// The action to take when a login completes.
#[derive(Deserialize, Serialize)]
pub(super) enum LoginGoal {
    /// Issue a gateway token and redirect to this path.
    Page(String),
    /// Approve the sudo request with this ID.
    Approval(String),
}

impl BrowserRequest {
    /// Returns the credential for a page request. Without a valid one, returns a login redirect or
    /// an error page.
    pub(super) fn require_login(&self) -> Result<Arc<GatewayCredential>, EarlyResponse> {
        self.browser_auth()?;
        if self.header("sec-fetch-dest") != "document" {
            return Err(EarlyResponse::new(
                StatusCode::FORBIDDEN,
                "Page not available",
                "open this URL directly in an up-to-date browser",
            ));
        }

        let current_path = safe_redirect_path(
            self.context
                .head
                .uri
                .path_and_query()
                .map_or("", |path| path.as_str()),
        );

        if self.is_logged_out() {
            return Err(self.logged_out_page(current_path));
        }
        match self.authenticate(CredentialSource::Cookie) {
            Ok(credential) => Ok(credential),
            Err(refusal) if refusal.status == StatusCode::UNAUTHORIZED => {
                Err(EarlyResponse(Box::new(self.begin_login(
                    LoginGoal::Page(current_path.to_owned()),
                    BTreeMap::new(),
                    None,
                )?)))
            }
            Err(refusal) => {
                Err(rejection_page(&refusal, current_path).with_viewer(self, current_path))
            }
        }
    }

    /// Redirects the browser to the identity provider.
    pub(super) fn begin_login(
        &self,
        goal: LoginGoal,
        extra_parameters: BTreeMap<String, String>,
        nonce: Option<String>,
    ) -> Result<Response, EarlyResponse> {
        let auth = self.browser_auth()?;
        let flow = self.code_flow()?;
        let mut parameters = auth.client().parameters.clone();
        parameters.extend(extra_parameters);
        let scopes = auth.scopes(supported_scopes(&flow.metadata).as_deref());

        let (authorization_url, flow_state) = flow
            .begin(scopes, &parameters, nonce)
            .map_err(|error| login_failed(error, "/"))?;

        let cookie_name = flow_state.state.clone();
        let mut response = Redirect::to(authorization_url.as_str()).into_response();
        let pending = self.cluster().encode_with_mac(
            MacDomain::BrowserLogin,
            &PendingLogin {
                begun: flow_state,
                goal,
            },
        );
        cookie::set(
            response.headers_mut(),
            &cookie_name,
            &pending,
            Some(LOGIN_TIMEOUT),
        );
        Ok(response)
    }

    pub(super) fn code_flow(&self) -> Result<CodeFlow<'_>, EarlyResponse> {
        let auth = self.browser_auth()?;
        let config = &self.context.config;
        let provider = config.jwks.client_and_metadata(auth.provider);
        let (http, metadata) = provider.ok_or_else(|| {
            login_failed(
                "the issuer cannot reach the identity provider; contact your platform team",
                "/",
            )
        })?;
        Ok(CodeFlow {
            http,
            metadata,
            client_id: &auth.client().id,
            secret: config.web.client_secret.as_ref().map(Token::expose),
            redirect: format!("{}{}", config.cluster.url, path::CALLBACK),
        })
    }

    fn is_logged_out(&self) -> bool {
        cookie::token(&self.context.head.headers).as_deref() == Some(cookie::LOGGED_OUT)
    }

    /// Renders the logged-out page. It only links to the identity provider's logout instead of
    /// redirecting there, because logging out of the provider may also revoke the user's kubectl
    /// sessions.
    fn logged_out_page(&self, current_path: &str) -> EarlyResponse {
        let provider_logout_link = self.code_flow().ok().and_then(|flow| {
            let url = flow.endpoint("end_session_endpoint").ok();
            let mut url = url.filter(|url| !requires_id_token(url))?;
            url.query_pairs_mut()
                .append_pair("client_id", flow.client_id);
            Some(Link {
                label: "Log out of the identity provider",
                url: url.into(),
            })
        });
        let links = iter::once(link_to_login(current_path)).chain(provider_logout_link);

        let message = match cookie::get(&self.context.head.headers, cookie::NOT_REVOKED) {
            None => {
                "you are logged out of this cluster in this browser, but you may still be logged \
                 in at your identity provider"
            }
            Some(_) => {
                "this browser is logged out, but its session could not be revoked, so open shells \
                 and stolen copies of the cookie may still work. Close the dashboard's other tabs, \
                 and ask your platform team to revoke your access if you suspect a theft. You may \
                 also still be logged in at your identity provider"
            }
        };
        EarlyResponse::with_links(StatusCode::OK, "Logged out", message, links)
    }
}

/// Whether a logout endpoint requires `id_token_hint`, which the issuer cannot send because it
/// stores no ID tokens. Okta's endpoint requires it. The check uses the path rather than the host,
/// so that it also recognizes Okta on a custom domain.
fn requires_id_token(endpoint: &Url) -> bool {
    endpoint.path().starts_with("/oauth2/") && endpoint.path().ends_with("/v1/logout")
}

/// `GET /v1/login`: the target of the *Log in again* button.
pub(super) async fn log_in_again(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    let next = browser.field("next");
    // Another site must not be able to log a user back in after a logout.
    if browser.header("sec-fetch-site") != "same-origin" {
        return Ok(Redirect::to(safe_redirect_path(&next)).into_response());
    }
    browser.begin_login(
        LoginGoal::Page(safe_redirect_path(&next).to_owned()),
        BTreeMap::new(),
        None,
    )
}

/// Returns `path` if it is one of the issuer's pages, and `/` otherwise. This prevents open
/// redirects.
pub(super) fn safe_redirect_path(path: &str) -> &str {
    let is_page = ["/ui/", path::PEOPLE, path::APPROVE]
        .iter()
        .any(|prefix| path.starts_with(prefix));
    let fits_in_cookie = path.len() <= 2000 && path.bytes().all(|byte| byte.is_ascii_graphic());
    if is_page && fits_in_cookie { path } else { "/" }
}

pub(super) fn with_next(path: &str, next: &str) -> String {
    format!(
        "{path}?next={}",
        byte_serialize(next.as_bytes()).collect::<String>()
    )
}

pub(super) fn link_to_login(next: &str) -> Link {
    Link {
        label: "Log in again",
        url: with_next("/v1/login", next),
    }
}

/// The page for a cookie that the gateway rejects.
fn rejection_page(rejection: &Rejection, next: &str) -> EarlyResponse {
    let cause = rejection.message.trim_start_matches(MESSAGE_PREFIX);
    if cause.starts_with(REVOKED_MESSAGE) {
        let advice = "If you cannot log in again after a minute, your account is blocked, and \
            only your platform team can restore your access";
        return access_revoked(cause, advice, Some(next));
    }
    if rejection.status.is_server_error() {
        return unavailable(rejection.status, cause, next);
    }
    access_denied(rejection.status, cause, next)
}

/// A new login brings the groups that the user has now, or another account.
pub(super) fn access_denied(status: StatusCode, cause: impl Display, next: &str) -> EarlyResponse {
    EarlyResponse::with_links(status, "Access denied", cause, [link_to_login(next)])
}

pub(super) fn unavailable(status: StatusCode, cause: impl Display, next: &str) -> EarlyResponse {
    let link = Link {
        label: "Try again",
        url: next.into(),
    };
    EarlyResponse::with_links(status, "Cluster unavailable", cause, [link])
}

/// The page for a revoked user. `cause` begins with [`REVOKED_MESSAGE`]. The page offers a login
/// only if there is a `next` page.
pub(super) fn access_revoked(cause: &str, advice: &str, next: Option<&str>) -> EarlyResponse {
    EarlyResponse::with_links(
        StatusCode::FORBIDDEN,
        "Access revoked",
        format!("your {}. {advice}", cause.trim_end_matches('.')),
        next.map(link_to_login),
    )
}

pub(super) fn login_failed(message: impl Display, next: &str) -> EarlyResponse {
    EarlyResponse::with_links(
        StatusCode::FORBIDDEN,
        "Login failed",
        message,
        [link_to_login(next)],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_oktas_logout_endpoint_requires_an_id_token() {
        for (endpoint, expected) in [
            ("https://example.okta.com/oauth2/v1/logout", true),
            ("https://login.example.com/oauth2/default/v1/logout", true),
            (
                "https://login.microsoftonline.com/tenant/oauth2/v2.0/logout",
                false,
            ),
            (
                "https://sso.example.com/realms/a/protocol/openid-connect/logout",
                false,
            ),
            ("https://hydra.example.com/oauth2/sessions/logout", false),
        ] {
            assert_eq!(
                requires_id_token(&endpoint.parse().unwrap()),
                expected,
                "{endpoint}"
            );
        }
    }
}
