//! Where a request has its pass. A pass for one door does not count at the other.

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use gatepass_core::cluster::Cluster;
use gatepass_core::pass::Pass;

use super::rejection::Rejection;
use crate::routes::cookie;
use crate::server::Connection;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::routes) enum Door {
    /// A bearer token, whose key the client has proven.
    Token,
    /// A browser's cookie. The caller has made sure that our own page sends it.
    Cookie,
}

impl Door {
    /// The genuine pass of a request. That in a cookie may have ended.
    pub(in crate::routes) fn pass(
        self,
        headers: &HeaderMap,
        connection: &Connection,
        cluster: &Arc<Cluster>,
        now: i64,
    ) -> Result<Arc<Pass>, Rejection> {
        if self == Self::Cookie {
            let pass = cookie::pass(headers).and_then(|text| connection.pass(cluster, &text).ok());
            return pass
                .filter(|pass| pass.is_for_browser())
                .ok_or_else(|| Rejection::unauthorized("you are not logged in"));
        }
        let token = headers.get(AUTHORIZATION);
        let token = token.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let token = token.ok_or_else(|| {
            Rejection::unauthorized(
                "no token of Gatepass was sent; `kubectl gatepass setup` writes a kubeconfig that brings one. Programs that send only \
                 the certificate need `kubectl proxy`",
            )
        })?;
        let pass = connection.pass(cluster, token).map_err(Rejection::unauthorized)?;
        pass.check(connection.key(), now)
            .map_err(Rejection::unauthorized)?;
        Ok(pass)
    }
}
