//! `make demo` and `make drill`, with the binaries of this build.

use std::process::Command;

/// Runs a program and asserts that its output contains `fragments` in order.
fn assert_output(program: &str, fragments: &[&str]) {
    let output = Command::new(program).output().expect("the program runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut rest = stdout.as_ref();
    for fragment in fragments {
        let found = rest.find(fragment);
        let offset = found.unwrap_or_else(|| panic!("{fragment} is missing: {stdout}"));
        rest = &rest[offset + fragment.len()..];
    }
}

#[test]
fn demo_logs_in_then_revokes_access() {
    let fragments = [
        "$ kubectl gatepass setup https://",
        "Trust this issuer",
        "$ kubectl auth whoami",
        "Username  ",
        "$ kubectl --token $STOLEN_TOKEN get pods",
        "valid only together with its client certificate",
        "$ kubectl gatepass lend --read -- kubectl get secrets",
        "Gatepass: ",
        "$ kubectl get pods --watch",
        "$ kubectl gatepass revoke --user alice --block",
        "The gateway has closed the watch.",
        "$ kubectl get pods",
        "Gatepass: access was revoked: laptop stolen, ticket 4711",
        "$ kubectl gatepass login",
        "access was revoked: laptop stolen, ticket 4711",
    ];
    assert_output(env!("CARGO_BIN_EXE_demo"), &fragments);
}

#[test]
fn make_drill_shows_emergency_access_during_outages() {
    let fragments = [
        "The API server has no flags for Gatepass",
        "accepts the kit's certificates",
        "The identity provider is stopped, the issuer restarts meanwhile",
        "idp_unavailable",
        "\"IdP down, ticket 4711\"",
        "BREAK-GLASS: ",
        "[gatepass:break-glass system:authenticated]",
        r#"finding "break-glass-used", user "break-glass:alice""#,
        "break-glass close",
        "idp_unavailable",
        "PART 2",
        "cannot be reached",
        "BREAK-GLASS: ",
        "[gatepass:break-glass system:authenticated]",
        "verified: signed by alice, bob",
    ];
    assert_output(env!("CARGO_BIN_EXE_drill"), &fragments);
}
