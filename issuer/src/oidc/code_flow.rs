//! The authorization code flow with PKCE, for logins in which the issuer is the OAuth client.
//! `gatepass-core` validates the ID token.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Mutex;

use gatepass_api::Token;
use gatepass_http::oauth::{self, Client};
use gatepass_transport::https::error_chain;
use gatepass_transport::sync::lock;
use oauth2::http::StatusCode;
use oauth2::{
    AsyncHttpClient, AuthUrl, AuthorizationCode, CsrfToken, HttpRequest, HttpResponse,
    PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, TokenUrl,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::Url;

/// An OAuth client at one identity provider.
pub(crate) struct CodeFlow<'a> {
    pub(crate) http: reqwest::Client,
    pub(crate) metadata: Map<String, Value>,
    pub(crate) client_id: &'a str,
    pub(crate) secret: Option<&'a str>,
    pub(crate) redirect: String,
}

/// The state to keep while the user logs in.
#[derive(Deserialize, Serialize)]
pub(crate) struct FlowState {
    pub(crate) state: String,
    pub(crate) nonce: String,
    verifier: PkceCodeVerifier,
}

/// Errors from obtaining an ID token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FlowError {
    #[error("the identity provider's discovery document has no HTTPS URL in `{0}`")]
    Endpoint(&'static str),
    #[error("the identity provider returned no ID token: {0}")]
    Token(String),
}

impl CodeFlow<'_> {
    /// Builds the authorization request URL. Generates a random nonce if none is given.
    pub(crate) fn begin(
        &self,
        scopes: Vec<String>,
        parameters: &BTreeMap<String, String>,
        nonce: Option<String>,
    ) -> Result<(Url, FlowState), FlowError> {
        let client = self
            .client()
            .set_auth_uri(AuthUrl::from_url(self.endpoint("authorization_endpoint")?));

        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = nonce.unwrap_or_else(|| CsrfToken::new_random().into_secret());
        let mut request = client
            .authorize_url(CsrfToken::new_random)
            .set_pkce_challenge(challenge)
            .add_scopes(oauth::scopes(&scopes))
            .add_extra_param("nonce", &nonce);
        for (name, value) in parameters {
            request = request.add_extra_param(name, value);
        }

        let (authorization_url, state) = request.url();
        Ok((
            authorization_url,
            FlowState {
                state: state.into_secret(),
                nonce,
                verifier,
            },
        ))
    }

    /// Exchanges the authorization code for an ID token.
    pub(crate) async fn redeem(
        &self,
        code: String,
        flow_state: FlowState,
    ) -> Result<Token, FlowError> {
        let client = self
            .client()
            .set_token_uri(TokenUrl::from_url(self.endpoint("token_endpoint")?));
        let request = client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(flow_state.verifier);
        let transport = TokenTransport::new(&self.http, self.client_id, self.secret);

        let tokens = request.request_async(&transport).await;
        let tokens = tokens.map_err(|error| {
            // An error page is no OAuth error, and the parser's complaint would explain nothing.
            let is_oauth_error = matches!(error, RequestTokenError::ServerResponse(_));
            FlowError::Token(match *lock(&transport.status) {
                Some(status) if !status.is_success() && !is_oauth_error => {
                    format!("its token endpoint responded with {status}")
                }
                _ => oauth::single_line(&error_chain(&error)),
            })
        })?;
        let token = tokens.id_token().cloned();
        token.ok_or_else(|| FlowError::Token("the token response has no `id_token`".into()))
    }

    pub(crate) fn endpoint(&self, name: &'static str) -> Result<Url, FlowError> {
        let url = self
            .metadata
            .get(name)
            .and_then(|url| Url::parse(url.as_str()?).ok());
        url.filter(|url| url.scheme() == "https")
            .ok_or(FlowError::Endpoint(name))
    }

    fn client(&self) -> Client {
        let redirect =
            RedirectUrl::new(self.redirect.clone()).expect("the redirect URI is a valid URL");
        oauth::client(self.client_id, self.secret).set_redirect_uri(redirect)
    }
}

/// Sends one client's requests to the token endpoint.
pub(crate) struct TokenTransport {
    http: reqwest::Client,
    client_id: String,
    secret: Option<Token>,
    /// The status of the latest response.
    status: Mutex<Option<StatusCode>>,
}

impl TokenTransport {
    pub(crate) fn new(http: &reqwest::Client, client_id: &str, secret: Option<&str>) -> Self {
        Self {
            http: http.clone(),
            client_id: client_id.to_owned(),
            secret: secret.map(|secret| Token::new(secret.to_owned())),
            status: Mutex::default(),
        }
    }
}

impl<'c> AsyncHttpClient<'c> for TokenTransport {
    type Error = reqwest::Error;
    type Future = Pin<Box<dyn Future<Output = reqwest::Result<HttpResponse>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let secret = self.secret.as_ref().map(Token::expose);
        let send = |request| send(self.http.clone(), request);
        Box::pin(async move {
            let response = oauth::send_with_secret(request, &self.client_id, secret, send).await?;
            *lock(&self.status) = Some(response.status());
            Ok(response)
        })
    }
}

/// Sends a token request. Drops the response headers, so that the `oauth2` crate accepts JSON with
/// any `Content-Type`.
async fn send(
    client: reqwest::Client,
    request: HttpRequest,
) -> Result<HttpResponse, reqwest::Error> {
    let response = client.execute(request.try_into()?).await?;
    let status = response.status();
    let mut response = HttpResponse::new(response.bytes().await?.to_vec());
    *response.status_mut() = status;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use gatepass_transport::https;
    use serde_json::json;

    use super::*;
    use crate::oidc::jwks::tests::FakeProvider;

    #[tokio::test]
    async fn redeem_tolerates_nonstandard_token_response() {
        let provider = FakeProvider::start().await;
        let response = json!({
            "access_token": "a",
            "expires_in": "3599",
            "scope": ["openid"],
            "id_token": "as.it.is",
        });
        provider.respond("/token", &response.to_string());

        assert_eq!(redeem(&provider, None).await.unwrap().expose(), "as.it.is");
    }

    #[tokio::test]
    async fn redeem_falls_back_to_secret_in_form() {
        let provider = FakeProvider::start().await;
        provider.respond_with("/token with Basic", 401, None, "");
        provider.respond("/token", r#"{"access_token": "a", "id_token": "i"}"#);

        assert_eq!(redeem(&provider, Some("s")).await.unwrap().expose(), "i");
    }

    #[tokio::test]
    async fn redeem_reports_the_status_of_an_error_page() {
        for (status, body, expected) in [
            (503, "<html>Later</html>", "503 Service Unavailable"),
            (404, "", "404 Not Found"),
            (400, r#"{"error": "invalid_grant"}"#, "invalid_grant"),
        ] {
            let provider = FakeProvider::start().await;
            provider.respond_with("/token", status, None, body);

            let error = redeem(&provider, None).await.unwrap_err().to_string();

            assert!(error.ends_with(expected), "{error}");
        }
    }

    async fn redeem(provider: &FakeProvider, secret: Option<&str>) -> Result<Token, FlowError> {
        let endpoint = format!("{}/token", provider.idp.issuer());
        let metadata = json!({"authorization_endpoint": endpoint, "token_endpoint": endpoint});
        let flow = CodeFlow {
            http: https::client(Some(&provider.ca)).unwrap(),
            metadata: serde_json::from_value(metadata).unwrap(),
            client_id: "gatepass",
            secret,
            redirect: "https://gatepass.example.com/callback".into(),
        };
        let (_, flow_state) = flow.begin(Vec::new(), &BTreeMap::new(), None).unwrap();
        flow.redeem("code".into(), flow_state).await
    }
}
