//! Advice for Google, where no scope or mapper adds a custom claim or groups to an ID token.

/// What to do about a claim that Google's ID tokens lack.
pub const MISSING_CLAIM_HINT: &str = "Google's ID tokens have a fixed set of claims, without \
    groups or a short username. To map users without them, see docs/google-github-and-ldap.md";

/// The claims that Google sends for some accounts or requests, but omits from `claims_supported`.
pub const UNLISTED_CLAIMS: [&str; 6] = ["amr", "auth_time", "azp", "google", "hd", "locale"];

pub fn is_issuer(url: &str) -> bool {
    url == "https://accounts.google.com"
}
