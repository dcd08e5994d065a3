//! Asks a provider whether it accepts a client's login requests, without completing a login.

use std::collections::{BTreeMap, HashMap};

use oauth2::http::header::{LOCATION, SET_COOKIE};
use oauth2::http::{HeaderMap, StatusCode};
use url::Url;

/// Replaces the random values of a login. It has the length of a PKCE challenge.
pub const PLACEHOLDER: &str = "gatepass-issuer-check--online-0000000000000";

/// The errors of a valid request that needs the user (OpenID Connect Core section 3.1.2.6).
const NEEDS_USER: [&str; 4] = [
    "login_required",
    "interaction_required",
    "consent_required",
    "account_selection_required",
];

/// The plugin's redirect URI for a client with this `redirectPort`. Nothing listens there.
pub fn loopback_redirect_uri(port: Option<u16>) -> String {
    const ANY_PORT: u16 = 49152;
    format!("http://127.0.0.1:{}/callback", port.unwrap_or(ANY_PORT))
}

pub struct LoginRequest<'a> {
    /// The provider's authorization endpoint.
    pub endpoint: &'a Url,
    pub client_id: &'a str,
    pub redirect_uri: &'a str,
    /// Separated by spaces.
    pub scopes: &'a str,
    pub parameters: &'a BTreeMap<String, String>,
}

#[must_use]
pub enum Verdict {
    /// The provider accepts the client ID, the redirect URI and the scopes.
    Accepted,
    /// The provider shows a page, which may be a login form or an error.
    Inconclusive,
    /// The response to an unknown client or redirect URI (RFC 6749 section 4.1.2.1).
    ErrorPage(StatusCode),
    /// An OAuth error, unescaped.
    Rejected { error: String, description: String },
}

impl LoginRequest<'_> {
    /// `get` must not follow redirects.
    pub async fn probe<E>(
        &self,
        get: impl AsyncFn(Url) -> Result<(StatusCode, HeaderMap), E>,
    ) -> Result<Verdict, E> {
        // With `prompt=none`, the provider reports errors immediately instead of showing a page.
        let verdict = self.send(self.url(Some("none")), &get).await?;
        if !matches!(verdict, Verdict::ErrorPage(_)) {
            return Ok(verdict);
        }

        // Some providers fail on `prompt=none`.
        self.send(self.url(None), &get).await
    }

    async fn send<E>(
        &self,
        url: Url,
        get: &impl AsyncFn(Url) -> Result<(StatusCode, HeaderMap), E>,
    ) -> Result<Verdict, E> {
        let (status, headers) = get(url).await?;
        let verdict = self.interpret(status, &headers);
        let (Verdict::Inconclusive, Some(page)) = (&verdict, self.forwarded_to(&headers)) else {
            return Ok(verdict);
        };

        // A working login page may fail in other ways, such as with a Kerberos challenge.
        let is_conclusive = |status: StatusCode| {
            status.is_redirection()
                || matches!(status, StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)
        };
        Ok(match get(page).await {
            Ok((status, headers)) if is_conclusive(status) => self.interpret(status, &headers),
            Ok(_) | Err(_) => verdict,
        })
    }

    /// The provider's own page to which it forwards the request. Dex checks the client only there.
    /// A page that depends on a cookie would refuse even a valid request from this probe.
    fn forwarded_to(&self, headers: &HeaderMap) -> Option<Url> {
        let page = self.location(headers)?;
        let has_same_origin = page.origin() == self.endpoint.origin();
        let has_request = page.query_pairs().any(|(name, _)| name == "redirect_uri");

        (has_same_origin && has_request && !headers.contains_key(SET_COOKIE)).then_some(page)
    }

    fn location(&self, headers: &HeaderMap) -> Option<Url> {
        self.endpoint
            .join(headers.get(LOCATION)?.to_str().ok()?)
            .ok()
    }

    fn url(&self, prompt: Option<&str>) -> Url {
        let parameters = self.parameters.iter();
        let mut url = self.endpoint.clone();

        url.query_pairs_mut()
            .extend_pairs([
                ("response_type", "code"),
                ("client_id", self.client_id),
                ("redirect_uri", self.redirect_uri),
                ("scope", self.scopes),
                ("state", PLACEHOLDER),
                ("nonce", PLACEHOLDER),
                ("code_challenge", PLACEHOLDER),
                ("code_challenge_method", "S256"),
            ])
            .extend_pairs(parameters.filter(|(name, _)| prompt.is_none() || *name != "prompt"))
            .extend_pairs(prompt.map(|prompt| ("prompt", prompt)));
        url
    }

    fn interpret(&self, status: StatusCode, headers: &HeaderMap) -> Verdict {
        if status.is_client_error() || status.is_server_error() {
            return Verdict::ErrorPage(status);
        }

        let Some(location) = self.location(headers) else {
            return Verdict::Inconclusive;
        };

        // The provider may also redirect to its own error page, with the error in the query string.
        let mut query: HashMap<_, _> = location.query_pairs().into_owned().collect();
        let error = query.remove("error").unwrap_or_default();
        if !error.is_empty() && !NEEDS_USER.contains(&error.as_str()) {
            let description = query.remove("error_description").unwrap_or_default();
            return Verdict::Rejected { error, description };
        }

        if location.as_str().starts_with(self.redirect_uri) {
            Verdict::Accepted
        } else {
            Verdict::Inconclusive
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_only_a_stateless_redirect_within_the_origin() {
        let request = LoginRequest {
            endpoint: &Url::parse("https://idp.test/auth").unwrap(),
            client_id: "gatepass",
            redirect_uri: &loopback_redirect_uri(None),
            scopes: "openid",
            parameters: &BTreeMap::new(),
        };

        for (location, sets_cookie, is_followed) in [
            ("/auth/ldap?redirect_uri=a", false, true),
            ("/auth/ldap?redirect_uri=a", true, false),
            ("/interaction/1", false, false),
            ("//other.test/auth?redirect_uri=a", false, false),
            ("http://idp.test/auth?redirect_uri=a", false, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(LOCATION, location.parse().unwrap());
            if sets_cookie {
                headers.insert(SET_COOKIE, "session=1".parse().unwrap());
            }

            assert_eq!(
                request.forwarded_to(&headers).is_some(),
                is_followed,
                "{location}"
            );
        }
    }
}
