//! The device flow (RFC 8628): the user approves the login by entering a code on any device.

use std::time::Duration;

use chrono::DateTime;
use gatepass_api::IdentityProvider;
use gatepass_http::oauth::{self, Client, TokenResponse};
use oauth2::{
    AsyncHttpClient, DeviceAuthorizationUrl, DeviceCodeErrorResponse, EndpointSet, HttpResponse,
    RequestTokenError, StandardDeviceAuthorizationResponse as DeviceCode, http::StatusCode,
};
use serde_json::Value;
use url::Url;

use super::{
    ErrorKind, OidcError, Provider, TOKEN_RESPONSE,
    transport::{Transport, is_refusal},
};
use crate::session::Tokens;

impl Provider {
    /// Requests a code for the user to enter on another device. `requested` supplies the scopes.
    pub async fn device_code(
        &self,
        nonce: &str,
        requested: &IdentityProvider,
    ) -> Result<DeviceCode, OidcError> {
        let endpoint = self.metadata.device_authorization_endpoint.clone();
        let endpoint = endpoint.and_then(|url| DeviceAuthorizationUrl::new(url).ok());
        let endpoint = endpoint.ok_or_else(|| {
            OidcError::new(
                &self.idp,
                ErrorKind::Device,
                "its discovery document has no valid device authorization endpoint",
            )
        })?;
        let client = self.client.clone().set_device_authorization_url(endpoint);
        let transport = Transport::new(&self.idp, &self.http, "device authorization response");
        let send = |request| async { transport.send(request).await.map(normalize) };
        let code: DeviceCode = client
            .exchange_device_code()
            .add_scopes(oauth::scopes(&requested.scopes))
            // RFC 8628 does not define a nonce. Keycloak copies it into the ID token; most other providers ignore it.
            .add_extra_param("nonce", nonce)
            .request_async(&send)
            .await
            .map_err(|error| transport.classify_error(error))
            // The user has not logged in yet, so a refusal concerns the scopes or the flow.
            .map_err(|error| error.for_login(&requested.scopes, ErrorKind::Device))?;
        // Accept only verification URLs on the provider's own host. A malicious provider could otherwise relay another provider's device
        // code, and be logged in there as the user once the user approves it.
        let provider_url = Url::parse(&self.idp.issuer).ok();
        let is_on_provider_host =
            |url: &Url| url.scheme() == "https" && url.host() == provider_url.as_ref().and_then(Url::host);
        // Reject a `verification_uri_complete` that does not parse as a URL. It is shown as a QR code, and a phone could still open an
        // address embedded in the text.
        let complete_uri = code.verification_uri_complete();
        let is_complete_uri_valid = complete_uri
            .is_none_or(|url| Url::parse(url.secret()).is_ok_and(|url| is_on_provider_host(&url)));
        match is_complete_uri_valid && is_on_provider_host(code.verification_uri().url()) {
            true => Ok(code),
            false => Err(OidcError::new(
                &self.idp,
                ErrorKind::Device,
                "its verification URL is not an https URL on its own host",
            )),
        }
    }

    /// Polls until the user approves the login. The caller must apply a timeout.
    pub async fn poll_for_tokens(
        &self,
        code: &DeviceCode,
        nonce: &str,
        requested: &IdentityProvider,
    ) -> Result<Tokens, OidcError> {
        let transport = Transport::new(&self.idp, &self.http, TOKEN_RESPONSE);
        let response = poll(&self.client, code, &|request| transport.send(request)).await;
        let response = response.map_err(|error| transport.classify_error(error))?;
        self.validate_tokens(&response, nonce, requested.scopes.clone(), ErrorKind::Device)
    }
}

/// Rewrites common deviations from RFC 8628 section 3.2 that oauth2 rejects.
fn normalize(mut response: HttpResponse) -> HttpResponse {
    let Ok(Value::Object(mut members)) = serde_json::from_slice(response.body()) else {
        return response;
    };
    for name in ["expires_in", "interval"] {
        let seconds = members.remove(name).and_then(|value| match value {
            Value::String(quoted) => quoted.parse().ok(),
            other => other.as_f64(),
        });
        // Limited to `u32`, so that oauth2 cannot overflow when it adds these values to a time.
        members.extend(seconds.map(|seconds: f64| (name.into(), (seconds.ceil() as u32).into())));
    }
    // Drafts of the RFC used `verification_url`. oauth2 treats it as an alias, and rejects a response with both names as a duplicate field.
    if members.contains_key("verification_uri") {
        members.remove("verification_url");
    }
    *response.body_mut() = Value::Object(members).to_string().into_bytes();
    response
}

/// Polls until the provider returns tokens or an error. oauth2 honors `interval`, `authorization_pending` and `slow_down`, but stops on
/// most other responses, so [`or_keep_polling`] hides transient failures from it.
async fn poll<'c, C: AsyncHttpClient<'c>>(
    client: &'c Client<EndpointSet>,
    code: &'c DeviceCode,
    http: &'c C,
) -> Result<TokenResponse, RequestTokenError<C::Error, DeviceCodeErrorResponse>> {
    // An interval of 0 would cause a busy loop.
    let sleep = |interval: Duration| tokio::time::sleep(interval.max(Duration::from_secs(1)));
    let http = |request| {
        let response = http.call(request);
        async { Ok::<_, C::Error>(or_keep_polling(response.await)) }
    };
    client
        .exchange_device_access_token(code)
        // Freeze oauth2's clock: the caller applies the timeout, and a change of the system time must not end the wait.
        .set_time_fn(|| DateTime::UNIX_EPOCH)
        .request_async(&http, sleep, None)
        .await
}

/// Converts transient failures into a response that keeps polling. Broken connections, outages, rate limits and proxy error pages
/// may clear while the user approves the login. Polling slows down after a 429 or a failed connection (RFC 8628 section 3.5).
fn or_keep_polling<E>(response: Result<HttpResponse, E>) -> HttpResponse {
    let status = response.as_ref().map_or(0, |response| response.status().as_u16());
    if let Ok(response) = response {
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let is_oauth_response = match status {
            200..300 => body.is_object(),
            _ => is_refusal(status, body["error"].as_str()),
        };
        if is_oauth_response {
            return response;
        }
    }
    let error_code = match status {
        0 | 429 => "slow_down",
        _ => "authorization_pending",
    };
    tracing::info!(
        status,
        error_code,
        "transient failure while polling the identity provider"
    );
    let mut response = HttpResponse::new(format!(r#"{{"error": "{error_code}"}}"#).into_bytes());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, io};

    use oauth2::{HttpRequest, http::Response};
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;
    use crate::clients::oidc::tests::{idp, provider};

    const CONNECTION_ERROR: (u16, &str) = (0, "");

    /// Polls a provider that sends these responses followed by tokens. Returns the time of each request in seconds, and the
    /// result.
    async fn run_poll(code: serde_json::Value, responses: &[(u16, &str)]) -> (Vec<u64>, Result<(), String>) {
        let (start, request_times) = (Instant::now(), RefCell::new(Vec::new()));
        let http = |_: HttpRequest| {
            let mut request_times = request_times.borrow_mut();
            let tokens = (200, r#"{"access_token": "a", "token_type": "Bearer"}"#);
            let (status, body) = *responses.get(request_times.len()).unwrap_or(&tokens);
            request_times.push(start.elapsed().as_secs());
            let response = Response::builder().status(status).body(body.into());
            async move { response.map_err(io::Error::other) }
        };
        let code = serde_json::from_value(code).unwrap();
        let provider = provider(idp(), false);
        let outcome = poll(&provider.client, &code, &http).await;
        let outcome = outcome.map(drop).map_err(|error| format!("{error:?}"));
        (request_times.take(), outcome)
    }

    fn device_code_json() -> serde_json::Value {
        json!({"device_code": "d", "user_code": "u", "verification_uri": "https://idp/device", "expires_in": 600})
    }

    #[test]
    fn accepts_nonstandard_device_code_responses() {
        for (name, value, interval) in [
            ("expires_in", json!("600"), 5),
            ("expires_in", json!(600.0), 5),
            ("interval", json!("7"), 7),
            ("interval", json!(""), 5),
            ("verification_url", json!("https://idp/device"), 5),
        ] {
            let mut body = device_code_json();
            body[name] = value;
            let response = normalize(HttpResponse::new(body.to_string().into_bytes()));
            let code: DeviceCode = serde_json::from_slice(response.body()).unwrap();
            let seconds = (code.expires_in().as_secs(), code.interval().as_secs());
            assert_eq!(seconds, (600, interval), "{body}");
        }
    }

    const PENDING: (u16, &str) = (400, r#"{"error": "authorization_pending"}"#);

    #[tokio::test(start_paused = true)]
    async fn honors_polling_interval() {
        let slow_down = (400, r#"{"error": "slow_down"}"#);
        let (times, outcome) = run_poll(device_code_json(), &[PENDING, slow_down, PENDING]).await;
        assert_eq!((times, outcome), (vec![0, 5, 15, 25], Ok(())));
        let mut code = device_code_json();
        code["interval"] = json!(0);
        let denied = (400, r#"{"error": "access_denied"}"#);
        let (times, outcome) = run_poll(code, &[PENDING, PENDING, denied]).await;
        assert_eq!(times, [0, 1, 2]);
        assert!(outcome.unwrap_err().contains("access_denied"));
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_polling_through_outage() {
        let html = "<html>Please wait</html>";
        for (response, interval) in [
            ((502, html), 5),
            ((403, html), 5),
            ((200, html), 5),
            ((403, r#"{"message": "blocked"}"#), 5),
            ((503, r#"{"error": "temporarily_unavailable"}"#), 5),
            ((400, r#"{"error": "server_error"}"#), 5),
            ((429, r#"{"error": "too_many_requests"}"#), 10),
            (CONNECTION_ERROR, 10),
        ] {
            let (times, outcome) = run_poll(device_code_json(), &[response, PENDING]).await;
            assert_eq!(
                (times, outcome),
                (vec![0, interval, 2 * interval], Ok(())),
                "{response:?}"
            );
        }
        let (_, outcome) = run_poll(
            device_code_json(),
            &[(502, html), (400, r#"{"error": "expired_token"}"#)],
        )
        .await;
        assert!(outcome.unwrap_err().contains("expired_token"));
    }
}
