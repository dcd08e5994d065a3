//! Sends a client secret in the way that the provider accepts (RFC 6749 section 2.3.1).
//!
//! Some providers read it only from the form, and some do not decode the Basic header. Their
//! metadata does not tell, because the method can differ for each client.

use oauth2::http::StatusCode;
use oauth2::http::header::AUTHORIZATION;
use oauth2::{HttpRequest, HttpResponse};
use serde_json::Value;
use url::form_urlencoded::{self, Serializer};

/// Sends a request of a [`Client`](super::Client), which has any secret in its Basic header. If the
/// provider rejects the client, sends it once more with the secret in the form.
pub async fn send_with_secret<E, F: Future<Output = Result<HttpResponse, E>>>(
    request: HttpRequest,
    client_id: &str,
    secret: Option<&str>,
    send: impl Fn(HttpRequest) -> F,
) -> Result<HttpResponse, E> {
    let Some(secret) = secret else {
        return send(request).await;
    };

    let first = send(request.clone()).await?;
    let may_need_form = match error_code(&first).as_deref() {
        Some("invalid_client") => true,
        // Some providers send these with a 401. A repeat would break the polling interval.
        Some("authorization_pending" | "slow_down") => false,
        _ => first.status() == StatusCode::UNAUTHORIZED,
    };
    if !may_need_form {
        return Ok(first);
    }

    // A provider that takes only the header has given the real reason in its first response.
    let second = send(move_secret_to_form(request, client_id, secret)).await?;
    let rejects_form =
        rejects_client(&second) || error_code(&second).as_deref() == Some("invalid_request");
    Ok(if rejects_form { first } else { second })
}

/// Whether a response says that the client is not authenticated.
pub fn rejects_client(response: &HttpResponse) -> bool {
    match error_code(response) {
        Some(code) => code == "invalid_client" || code == "unauthorized_client",
        None => response.status() == StatusCode::UNAUTHORIZED,
    }
}

/// The member `error` of an OAuth error response.
pub fn error_code(response: &HttpResponse) -> Option<String> {
    let body: Value = serde_json::from_slice(response.body()).ok()?;
    body["error"].as_str().map(str::to_owned)
}

fn move_secret_to_form(mut request: HttpRequest, client_id: &str, secret: &str) -> HttpRequest {
    request.headers_mut().remove(AUTHORIZATION);
    request.map(|form| {
        Serializer::new(String::new())
            .extend_pairs(form_urlencoded::parse(&form))
            .append_pair("client_id", client_id)
            .append_pair("client_secret", secret)
            .finish()
            .into_bytes()
    })
}
