//! Decides whether a request may go to the issuer's own URL if its route cannot connect.

use crate::config::settings::IssuerUrl;
use crate::http::Route;
use crate::text::server::same_url;

#[derive(Clone, Copy)]
pub enum Fallback {
    /// The result must show that the route leads to the issuer.
    Never,
    /// The request is for one context. If that names a proxy for the issuer's own URL, a direct
    /// connection is exactly what the user has ruled out.
    UnlessProxied,
    /// The command only borrows the route from a context.
    Always,
}

impl Fallback {
    pub fn may_bypass(self, route: &Route, issuer: &IssuerUrl) -> bool {
        let is_proxied = route.proxy.is_some() && same_url(route.server.as_str(), issuer.as_str());
        match self {
            Self::Never => false,
            Self::UnlessProxied => !is_proxied,
            Self::Always => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use gatepass_http::CONNECT_TIMEOUT;
    use gatepass_http::connector::REQUEST_TIMEOUT;
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::{Request, Trust};
    use crate::issuer::{IssuerClient, IssuerError};
    use crate::os::clock::SystemClock;
    use crate::testing::fake_home::UNREACHABLE_URL;
    use crate::testing::fake_issuer::{FakeServer, NO_RESPONSE, fake_server, time_out_requests};

    fn server() -> FakeServer {
        fake_server(vec![(200, "ok".into())])
    }

    fn tunnel(url: &str) -> Route {
        Route {
            server: url.parse().unwrap(),
            proxy: None,
        }
    }

    async fn get(issuer: &FakeServer, ca: &str, route: Route) -> Result<Vec<u8>, IssuerError> {
        let url = IssuerUrl::parse(&issuer.url).unwrap();
        let client = IssuerClient::preferring(&url, Trust::only(Some(ca)), &route, &SystemClock)?;
        client
            .send_with_fallback(|| Request::get("/"), &[], 200)
            .await
    }

    #[tokio::test]
    async fn bypasses_a_server_with_another_ca() {
        let [issuer, load_balancer] = [server(), server()];

        get(&issuer, &issuer.ca, tunnel(&load_balancer.url))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn bypasses_an_unusable_proxy() {
        let issuer = server();
        let route = Route {
            proxy: Some("ftp://localhost".into()),
            ..tunnel(&issuer.url)
        };

        get(&issuer, &issuer.ca, route).await.unwrap();
    }

    #[tokio::test]
    async fn bypasses_a_silent_tunnel() {
        let issuer = server();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let route = tunnel(&format!("https://{}", listener.local_addr().unwrap()));
        let stay_silent = async {
            let connection = listener.accept().await.unwrap();
            tokio::time::pause();
            tokio::time::advance(CONNECT_TIMEOUT).await;
            tokio::time::resume();
            connection
        };

        let (response, _connection) = tokio::join!(get(&issuer, &issuer.ca, route), stay_silent);

        response.unwrap();
    }

    #[tokio::test]
    async fn verifies_the_issuers_own_url() {
        let [pinned, impostor, load_balancer] = [server(), server(), server()];

        let response = get(&impostor, &pinned.ca, tunnel(&load_balancer.url)).await;

        assert!(response.unwrap_err().is_unknown_ca());
    }

    #[tokio::test]
    async fn reports_the_routes_error_if_nothing_connects() {
        let load_balancer = server();
        let issuer = FakeServer {
            url: UNREACHABLE_URL.into(),
            ..server()
        };

        let response = get(&issuer, &issuer.ca, tunnel(&load_balancer.url)).await;

        let error = response.unwrap_err();
        assert!(error.is_unknown_ca(), "{error}");
    }

    #[tokio::test]
    async fn keeps_to_a_route_that_has_received_the_request() {
        let issuer = server();
        let replica = fake_server(vec![NO_RESPONSE]);
        let cas = format!("{}{}", issuer.ca, replica.ca);

        let (response, ()) = tokio::join!(
            get(&issuer, &cas, tunnel(&replica.url)),
            time_out_requests(slice::from_ref(&replica), REQUEST_TIMEOUT)
        );

        assert!(matches!(response, Err(IssuerError::Unreachable(..))));
    }
}
