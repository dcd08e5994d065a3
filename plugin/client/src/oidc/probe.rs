//! Tests a client's registration, as `gatepass-issuer check --online` does.

use gatepass_api::{Flow, IdentityProvider};
use gatepass_http::oauth;
use gatepass_http::oauth::login_probe::{LoginRequest, Verdict, loopback_redirect_uri};
use url::Url;

use super::{OauthError, Provider};
use crate::http;

/// What a provider says to a client's login requests.
#[must_use]
pub enum Registration {
    Accepted,
    /// Holds the reason, escaped.
    Rejected(String),
    Unknown,
}

impl Provider {
    /// Starts a browser login that is never completed. `requested` supplies its settings.
    pub async fn probe_login(&self, requested: &IdentityProvider) -> Registration {
        if !requested.flows.contains(&Flow::Browser) {
            return Registration::Unknown;
        }

        let scopes: Vec<_> = oauth::scopes(&requested.scopes).map(String::from).collect();
        let request = LoginRequest {
            endpoint: &self.metadata.authorization_endpoint,
            client_id: &self.idp.client_id,
            redirect_uri: &loopback_redirect_uri(requested.redirect_port),
            scopes: &scopes.join(" "),
            parameters: &self.login_parameters(requested),
        };
        let get = async |url: Url| {
            let response = http::execute(self.http.get(url)).await;
            response.map(|response| (response.status(), response.headers().clone()))
        };

        match request.probe(get).await {
            Ok(Verdict::Accepted) => Registration::Accepted,
            Ok(Verdict::ErrorPage(status)) if status.is_client_error() => {
                Registration::Rejected(format!(
                    "it returned {status}, so it may not recognize the client ID or the redirect URI"
                ))
            }
            Ok(Verdict::Rejected { error, description }) => {
                let error = OauthError {
                    code: error,
                    description: Some(description).filter(|text| !text.is_empty()),
                };
                Registration::Rejected(error.to_string())
            }
            Ok(Verdict::ErrorPage(_) | Verdict::Inconclusive) | Err(_) => Registration::Unknown,
        }
    }
}
