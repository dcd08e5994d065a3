//! Classifies an identity provider's failures, for both the plugin and the issuer.
//!
//! Only a [`Failure::Refusal`] ends the plugin's session. The gateway keeps streams open only while
//! the provider [is down](Failure::is_down). So a deleted realm keeps no shell, and a session
//! survives a restore of the provider, although both look the same from outside.

/// The error codes that refuse the grant or the client even with status 404.
const REFUSALS: [&str; 6] = [
    "access_denied",
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_token",
    "unauthorized_client",
];

/// The meaning of a response other than the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// An OAuth error response (RFC 6749 section 5.2). Any code counts, because providers also use
    /// `invalid_request` and codes of their own for a refresh token that no longer works.
    Refusal,
    /// The provider's own 404. Keycloak sends it for a deleted realm, and during a restore.
    NotFound,
    /// A proxy's 404. Traefik drops the route of a stopped server.
    NoRoute,
    /// A status of 500 or more.
    ServerError,
    /// Any other response, such as status 429 or a firewall's page. A user could cause it, so it
    /// does not show that the provider is down.
    Other,
}

impl Failure {
    /// `error` is the body's [`error_code`](super::error_code).
    pub fn of(status: u16, error: Option<&str>) -> Self {
        match (status, error) {
            (500.., _) => Self::ServerError,
            (404, _) if error.is_none_or(only_repeats_status) => Self::NoRoute,
            (404, Some(code)) if !REFUSALS.contains(&code) => Self::NotFound,
            (429, _) | (_, None | Some("server_error" | "temporarily_unavailable")) => Self::Other,
            (_, Some(_)) => Self::Refusal,
        }
    }

    /// Whether the response suggests that the provider is not running properly, as silence does.
    pub fn is_down(self) -> bool {
        matches!(self, Self::NoRoute | Self::ServerError)
    }
}

/// Some proxies, such as Spring Cloud Gateway, put the name of status 404 in `error`.
fn only_repeats_status(error: &str) -> bool {
    let name = error.trim_start_matches("404 ").replace('_', " ");
    name.eq_ignore_ascii_case("not found")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_responses_by_status_and_error_code() {
        for (status, error, expected) in [
            (400, Some("invalid_request"), Failure::Refusal),
            (404, Some("invalid_grant"), Failure::Refusal),
            (404, Some("invalid_request"), Failure::Refusal),
            (404, Some("invalid_token"), Failure::Refusal),
            (404, Some("Realm does not exist"), Failure::NotFound),
            (404, Some("Not Found"), Failure::NoRoute),
            (404, Some("not_found"), Failure::NoRoute),
            (404, Some("404 not found"), Failure::NoRoute),
            (404, None, Failure::NoRoute),
            (500, Some("invalid_grant"), Failure::ServerError),
            (429, Some("invalid_grant"), Failure::Other),
            (400, Some("temporarily_unavailable"), Failure::Other),
            (403, None, Failure::Other),
        ] {
            assert_eq!(Failure::of(status, error), expected, "{status} {error:?}");
        }
    }
}
