//! The routes for browsers. The credential is in a cookie, which browsers also attach to requests
//! that other sites trigger, so each route that uses the cookie to return a user's data or to act
//! for a user first checks the request's `Sec-Fetch-*` or `Origin` headers. The OIDC callback
//! checks its `state` parameter instead.
//!
//! | module | contents |
//! |---|---|
//! | `dashboard` | `/ui`: the files and API calls of Headlamp, the Kubernetes dashboard |
//! | `active_users` | `/v1/people`: active users, blocks, recent refusals and revocation |
//! | `approval` | `/v1/approve/ID`: approving or denying a sudo request |
//! | `login`, `callback` | the start and the end of an OIDC login |
//! | `logout` | ends the browser's session |
//! | `browser_request` | the request extractor and error pages |

mod active_users;
mod approval;
mod browser_request;
mod callback;
mod dashboard;
mod login;
mod logout;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{any, get, post};
use gatepass_api::path;

use crate::app::App;

/// Returns the browser routes. They require the gateway as a request extension.
pub(super) fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/ui", get(async || Redirect::to("/ui/")))
        .route("/ui/", get(dashboard::file_or_page))
        .route("/ui/{*path}", get(dashboard::file_or_page))
        .route("/ui/config", get(dashboard::config))
        .route("/ui/plugins", get(dashboard::plugins))
        .route("/ui/oidc", get(dashboard::sign_in))
        .route("/ui/clusters/main/me", get(dashboard::current_user))
        .route("/ui/clusters/main/set-token", post(dashboard::log_out))
        .route("/ui/clusters/main/{*path}", any(dashboard::proxy_api))
        .route("/v1/login", get(login::log_in_again))
        .route("/v1/browser-logout", post(logout::submit))
        .route(path::CALLBACK, get(callback::complete_login))
        .route("/v1/welcome", get(callback::check_cookies))
        .route(
            path::PEOPLE,
            get(active_users::show).post(active_users::revoke),
        )
        .route(
            &format!("{}{{id}}", path::APPROVE),
            get(approval::show).post(approval::submit),
        )
}
