//! Suggested commands, and an explanation and next step for each of the issuer's error codes.

use std::borrow::Borrow;

use gatepass_api::Code;

use crate::text::escape::argument;

/// The hint for a cluster that is not set up on this machine. The plugin cannot print the full
/// command, because it may need the hash of a private CA, which only the platform team can provide.
pub const SETUP_HINT: &str =
    "run the full setup command from your platform team: kubectl gatepass setup …";

/// The hint for a network that inspects TLS. The CA must come from a source that the user trusts,
/// never from the connection itself.
pub const INSPECTION_HINT: &str = "ask your IT department to exempt this host from TLS inspection. \
    Or get the proxy's CA certificate from them, set `proxyCertificateAuthority: FILE` in \
    ~/.config/gatepass/config.yaml, and run the setup command again; your platform team must then \
    also set `gateway.bearerTokens: always` in the issuer's configuration";

/// The flags that select these contexts, each after a space. A name that contains a comma needs a
/// flag of its own.
pub fn contexts_flags(contexts: &[impl Borrow<str>]) -> String {
    let flag = |value: &str| format!(" --contexts={}", argument(value, "<CONTEXTS>"));
    let names = contexts.iter().map(Borrow::borrow);
    if contexts.is_empty() || names.clone().any(|name| name.contains(',')) {
        names.map(flag).collect()
    } else {
        flag(&contexts.join(","))
    }
}

pub fn login_command(issuer: &str, profile: &str) -> String {
    let issuer = argument(issuer, "URL");
    match profile {
        "default" => format!("kubectl gatepass login {issuer}"),
        profile => format!("kubectl gatepass login {issuer} --profile {profile}"),
    }
}

/// Returns an error code's explanation and the suggested next step.
pub(crate) fn for_code(code: &Code) -> (&'static str, &'static str) {
    const NOT_UNDERSTOOD: &str = "the issuer does not understand this plugin's request";
    const CANNOT_ISSUE: &str = "the issuer is temporarily unable to issue credentials";
    const CONTACT_PLATFORM_TEAM: &str = "send this message to your platform team";
    const UPDATE: &str =
        "update kubectl-gatepass; if that does not help, send this message to your platform team";
    const LOG_IN_AGAIN: &str = "log in again: kubectl gatepass login";
    const RETRY_LATER: &str =
        "try again in a minute; if that does not help, send this message to your platform team";

    match code {
        Code::MalformedRequest
        | Code::MalformedProof
        | Code::MalformedCsr
        | Code::BadCsrSignature
        | Code::WeakKey => (NOT_UNDERSTOOD, UPDATE),
        Code::NotFound | Code::MethodNotAllowed | Code::UnsupportedMediaType => (
            "the issuer does not support this request",
            "check the issuer's URL; if it is correct, update kubectl-gatepass",
        ),
        Code::MissingProof | Code::BadProofSignature | Code::ProofWrongBody => (
            "the request was modified on its way to the issuer",
            "check for a proxy that modifies requests; if there is none, update kubectl-gatepass",
        ),
        Code::MalformedToken | Code::UnsupportedAlgorithm | Code::NotAnIdToken => (
            "the issuer cannot use the identity provider's ID token",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::UnknownIdp | Code::WrongAudience | Code::WrongParty => (
            "the issuer does not accept tokens from this identity provider and client ID",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::UnknownKey | Code::BadSignature => (
            "the issuer cannot verify the ID token",
            "log in again: kubectl gatepass login; if that does not help, send this message to \
             your platform team",
        ),
        Code::TokenExpired | Code::TokenNotFresh => ("the ID token is too old", LOG_IN_AGAIN),
        Code::ProofWrongUrl | Code::ProofWrongCluster => (
            "the issuer's URL or cluster ID differs from the one saved on this machine",
            "run the full setup command from your platform team again: kubectl gatepass setup …",
        ),
        Code::ProofNotFresh => (
            "this machine's clock differs from the issuer's",
            "correct this machine's clock, then try again",
        ),
        Code::BindingMissing => (
            "the identity provider omitted the nonce from the ID token, so the token cannot be \
             tied to this machine's key",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::BindingMismatch | Code::LoginTokenInvalid => {
            ("the issuer does not accept this session", LOG_IN_AGAIN)
        }
        Code::TokenNotYetValid | Code::LoginTimeInvalid => (
            "the issuer's clock differs from the identity provider's",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::SessionEnded => ("the session has ended", LOG_IN_AGAIN),
        Code::ClaimRuleFailed => (
            "the cluster does not accept the ID token's claims",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::NoRule => (
            "no rule in the issuer's configuration grants this account access",
            "ask your platform team for access",
        ),
        Code::ForbiddenName => (
            "the cluster does not allow this username or group",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::NotPermitted => (
            "the issuer's configuration does not permit this request",
            "request more limited access, or ask your platform team for permission",
        ),
        Code::StepUpRequired => (
            "the cluster requires a stronger or more recent login",
            LOG_IN_AGAIN,
        ),
        Code::Revoked => ("access was revoked", "ask your platform team"),
        Code::TooLarge => (
            "the ID token is too large: it probably lists too many groups",
            CONTACT_PLATFORM_TEAM,
        ),
        Code::RateLimited => ("the issuer is receiving too many requests", RETRY_LATER),
        Code::Internal
        | Code::SignerUnavailable
        | Code::AuditUnavailable
        | Code::IdpUnavailable => (CANNOT_ISSUE, RETRY_LATER),
        Code::RevocationViewStale => (
            CANNOT_ISSUE,
            "try again in a minute; if that does not help, send this message to your platform \
             team, who can use an administrator's kubeconfig: \
             docs/troubleshooting.md#the-cluster-is-sick",
        ),
        // `Code` is non-exhaustive: a newer issuer may send unknown codes. The full error message
        // includes the code.
        _ => ("the issuer refused the request", UPDATE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_known_code_has_an_explanation() {
        for code in Code::ALL {
            assert_ne!(
                for_code(code).0,
                for_code(&Code::Other("new".into())).0,
                "{code}"
            );
        }
    }
}
