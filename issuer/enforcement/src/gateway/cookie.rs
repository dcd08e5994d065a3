//! The issuer's cookies. The `__Host-` prefix prevents a sibling host from setting them.

use std::time::Duration;

use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue};

const PREFIX: &str = "__Host-gatepass-";
/// Maximum token bytes per cookie. Browsers silently drop cookies larger than 4096 bytes.
const MAX_PART_LEN: usize = 4000;
/// The value that replaces the gateway token after a logout, so that the next page does not log the
/// user in again automatically.
pub const LOGGED_OUT: &str = "out";
/// Name of the cookie that is set when the last logout failed to revoke its session.
pub const NOT_REVOKED: &str = "not-revoked";

pub fn get<'a>(request: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Unrelated cookies in the same header may contain non-ASCII bytes.
    let pairs = request
        .get_all(COOKIE)
        .iter()
        .flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair.trim_ascii()).ok());
    pairs.find_map(|pair| {
        pair.strip_prefix(PREFIX)?
            .strip_prefix(name)?
            .strip_prefix('=')
    })
}

/// All cookies but the issuer's, byte for byte. Browsers ignore ports, so they also send the cookies
/// of an issuer at `localhost` to `kubectl proxy`.
pub(super) fn of_other_applications(request: &HeaderMap) -> Option<HeaderValue> {
    // HTTP/2 may split the header, but HTTP/1.1 does not allow that.
    let headers: Vec<_> = request
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    let joined = headers.join(&b"; "[..]);

    let others: Vec<_> = joined
        .split(|byte| *byte == b';')
        .filter(|pair| !pair.trim_ascii().starts_with(PREFIX.as_bytes()))
        .collect();
    let header = HeaderValue::from_bytes(others.join(&b';').trim_ascii()).ok()?;
    (!header.is_empty()).then_some(header)
}

/// Sets a cookie that expires after `max_age`, or when the browser is closed if `max_age` is
/// `None`.
pub fn set(response: &mut HeaderMap, name: &str, value: &str, max_age: Option<Duration>) {
    let max_age = max_age.map_or(String::new(), |age| format!("; Max-Age={}", age.as_secs()));
    // With `SameSite=Strict`, the browser would omit the cookie after the identity provider's
    // redirect.
    let cookie = format!("{PREFIX}{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{max_age}");
    response.append(
        SET_COOKIE,
        HeaderValue::try_from(cookie).expect("names and values are printable ASCII"),
    );
}

/// Reassembles the gateway token from its numbered cookies. A dot marks the end of the token,
/// because the browser may still have cookies from an earlier, longer token.
pub fn token(request: &HeaderMap) -> Option<String> {
    let parts: String = (0..20)
        .map_while(|number| get(request, &number.to_string()))
        .collect();
    parts.split_once('.').map(|(token, _)| token.to_owned())
}

pub fn set_token(response: &mut HeaderMap, token: &str) {
    for (number, part) in format!("{token}.")
        .as_bytes()
        .chunks(MAX_PART_LEN)
        .enumerate()
    {
        set(
            response,
            &number.to_string(),
            &String::from_utf8_lossy(part),
            None,
        );
    }
}
