//! `revoke` for the certificate of the emergency session in use, with a fake kubectl in PATH.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::process::Command;

use serde_json::json;

const REVOKED: &str = "Error from server (Forbidden): Gatepass: access was revoked";
const FORBIDDEN: &str = "Error from server (Forbidden): User \"break-glass:alice\" cannot create";
const OWN: &str = "a";

/// Revokes the certificate whose hash repeats `digit`. kubectl fails with these errors before,
/// during and after its `create`, unless they are empty. Returns the exit code and the output.
fn revoke(digit: &str, errors: [&str; 3]) -> (i32, String) {
    let home = tempfile::tempdir().unwrap();
    let id = |digit: &str| format!("X509SHA256={}", digit.repeat(64));
    let now = home.path().metadata().unwrap().modified().unwrap();
    let now = time::OffsetDateTime::from(now).unix_timestamp();
    let session = json!({
        "version": 1, "kitHash": "0".repeat(64), "cluster": "prod", "server": "", "serverCa": "",
        "who": "alice", "notBefore": now, "notAfter": now + 3000, "opened": now, "offset": 0,
        "credentialId": id(OWN), "certificate": "",
    });
    let dir = home.path().join(".local/state/gatepass/break-glass");
    fs::create_dir_all(&dir).unwrap();
    fs::write(
        dir.join(format!("window-{}.json", OWN.repeat(26))),
        session.to_string(),
    )
    .unwrap();

    let output = Command::new(env!("CARGO_BIN_EXE_kubectl-gatepass"))
        .args(["revoke", "--credential-id", &id(digit)])
        .env_clear()
        .env(
            "PATH",
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake/phases"),
        )
        .env("HOME", home.path())
        .envs(["BEFORE", "DURING", "AFTER"].into_iter().zip(errors))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[track_caller]
fn assert_ends((code, output): (i32, String), expected_code: i32, phrase: &str) {
    assert!(
        code == expected_code && output.contains(phrase),
        "{code}: {output}"
    );
}

#[test]
fn refusal_confirms_revocation() {
    assert_ends(revoke(OWN, ["", "", REVOKED]), 0, "is in effect");
}

#[test]
fn succeeds_if_revocation_closes_its_own_request() {
    assert_ends(
        revoke(OWN, ["", "unexpected EOF", REVOKED]),
        0,
        "is in effect",
    );
}

#[test]
fn fails_unless_cluster_refuses_session_as_revoked() {
    for after in ["", FORBIDDEN] {
        assert_ends(revoke(OWN, ["", "", after]), 1, "may still have access");
    }
}

#[test]
fn earlier_refusal_confirms_nothing() {
    assert_ends(revoke(OWN, [REVOKED; 3]), 1, "already refuses");
}

#[test]
fn reports_missing_permission() {
    assert_ends(
        revoke(OWN, ["", FORBIDDEN, ""]),
        1,
        "if you lack permission",
    );
}

#[test]
fn refusal_does_not_confirm_revocation_of_another_certificate() {
    assert_ends(revoke("b", ["", "", REVOKED]), 1, "may still have access");
    assert_ends(revoke("b", ["", REVOKED, REVOKED]), 1, "kubectl failed");
}
