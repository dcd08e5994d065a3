//! Checks which keys in the SSH agent can serve as the session key.

use gatepass_agent::Key;
use gatepass_client::config::settings::Settings;
use gatepass_client::ssh_agent::{AgentError, list_keys};
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::wait::wait_for;
use tokio::time::timeout;

use super::{CHECK_TIMEOUT, CheckResult};

const CHECK: &str = "session key";

/// Checks that the agent has the key that `sessionKey` selects. If `sessionKey` is not set, only
/// lists the agent's keys, and a missing agent is not an error.
pub(super) async fn check(settings: &Settings) -> Vec<CheckResult> {
    let to_failure =
        |error: AgentError| CheckResult::failed(CHECK, error.to_string(), error.hint());
    let listing = wait_for("your SSH agent", list_keys(settings));
    let (keys, failure) = match timeout(CHECK_TIMEOUT, listing).await {
        Ok(Ok(keys)) => (keys, None),
        Ok(Err(error)) => (Vec::new(), Some(to_failure(error))),
        Err(_) => (
            Vec::new(),
            Some(CheckResult::failed(
                CHECK,
                "your SSH agent did not respond",
                AgentError::Timeout.hint(),
            )),
        ),
    };

    let Some(fingerprint) = &settings.file.session_key else {
        return keys.iter().map(describe_key).collect();
    };

    if let Some(key) = keys
        .iter()
        .find(|key| key.fingerprint == *fingerprint && key.point.is_some())
    {
        return vec![CheckResult::ok(
            CHECK,
            format!(
                "found in your SSH agent: {}{}",
                Escaped(&key.comment),
                piv_slot_warning(key)
            ),
        )];
    }

    let failure = failure.unwrap_or_else(|| to_failure(AgentError::NoKey(fingerprint.clone())));
    [failure]
        .into_iter()
        .chain(keys.iter().map(describe_key))
        .collect()
}

/// Returns a warning if the key appears to be in PIV slot 9c, which needs the PIN for every
/// signature. The agent protocol does not report the slot, but OpenSSH uses the PKCS#11 label as
/// the key's comment, so this matches the labels that OpenSC and YKCS11 use for that slot.
fn piv_slot_warning(key: &Key) -> &'static str {
    let labels = ["SIGN pubkey", "for Digital Signature"];
    if labels.iter().any(|label| key.comment.contains(label)) {
        " (but OpenSSH's agent cannot sign with PIV slot 9c, which needs the PIN every time: \
         use slot 9a)"
    } else {
        ""
    }
}

fn describe_key(key: &Key) -> CheckResult {
    let verdict = if key.point.is_some() {
        format!(
            "is supported{}; to use it, add this to ~/.config/gatepass/config.yaml: sessionKey: {}",
            piv_slot_warning(key),
            key.fingerprint
        )
    } else if key.kind.starts_with("sk-") {
        "is not supported: FIDO keys can sign only for SSH. Use the device's PIV application".into()
    } else {
        format!(
            "is not supported: its type is {}, but ECDSA P-256 or P-384 is required",
            Escaped(&key.kind)
        )
    };

    CheckResult::ok(
        CHECK,
        format!(
            "the key {} in your SSH agent {verdict}",
            Escaped(&key.comment)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_about_piv_slot_9c() {
        for (comment, warns) in [
            ("SIGN pubkey", true),
            ("Public key for Digital Signature", true),
            ("PIV AUTH pubkey", false),
        ] {
            let line = describe_key(&Key {
                fingerprint: "SHA256:x".into(),
                kind: "ecdsa-sha2-nistp256".into(),
                comment: comment.into(),
                point: Some(Vec::new()),
            });
            assert_eq!(line.message.contains("use slot 9a"), warns, "{comment}");
        }
    }
}
