//! The device authorization response (RFC 8628 section 3.2), as the plugin accepts it. The issuer's
//! `check` command applies the same rules to predict whether a login will work.

use oauth2::{HttpResponse, StandardDeviceAuthorizationResponse as DeviceCode};
use serde_json::Value;
use url::Url;

/// Accepts only URLs on the host of the OIDC issuer URL. A malicious provider could otherwise relay
/// another provider's device code, and be logged in there as the user who approves it.
pub fn check_verification_urls(code: &DeviceCode, issuer: &str) -> Result<(), &'static str> {
    let provider_url = Url::parse(issuer).ok();
    let is_on_provider_host = |url: &Url| {
        url.scheme() == "https" && url.host() == provider_url.as_ref().and_then(Url::host)
    };

    // Reject a `verification_uri_complete` that does not parse as a URL. It is shown as a QR code,
    // and a phone could still open an address embedded in the text.
    let complete_uri = code.verification_uri_complete();
    let is_complete_uri_valid = complete_uri
        .is_none_or(|url| Url::parse(url.secret()).is_ok_and(|url| is_on_provider_host(&url)));
    if is_complete_uri_valid && is_on_provider_host(code.verification_uri().url()) {
        return Ok(());
    }

    Err("its verification URL is not an https URL on its own host")
}

/// Rewrites common deviations from RFC 8628 section 3.2 that oauth2 rejects.
pub fn normalize(mut response: HttpResponse) -> HttpResponse {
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

    // Drafts of the RFC used `verification_url`. oauth2 treats it as an alias, and rejects a
    // response with both names as a duplicate field.
    if members.contains_key("verification_uri") {
        members.remove("verification_url");
    }

    *response.body_mut() = Value::Object(members).to_string().into_bytes();
    response
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn accepts_nonstandard_device_code_responses() {
        for (name, value, interval) in [
            ("expires_in", json!("600"), 5),
            ("expires_in", json!(600.0), 5),
            ("interval", json!("7"), 7),
            ("interval", json!(""), 5),
            ("verification_url", json!("https://idp/device"), 5),
        ] {
            let mut body = json!({
                "device_code": "d",
                "user_code": "u",
                "verification_uri": "https://idp/device",
                "expires_in": 600,
            });
            body[name] = value;
            let response = normalize(HttpResponse::new(body.to_string().into_bytes()));
            let code: DeviceCode = serde_json::from_slice(response.body()).unwrap();
            let seconds = (code.expires_in().as_secs(), code.interval().as_secs());
            assert_eq!(seconds, (600, interval), "{body}");
        }
    }
}
