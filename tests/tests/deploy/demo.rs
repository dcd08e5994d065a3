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
        "$ kubectl get pods --watch",
        "$ kubectl gatepass revoke --user alice --block",
        "The open watch has ended.",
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
        "configure the gateway with the kit",
        "accepts the kit's certificates",
        "The identity provider is stopped, the issuer restarts meanwhile",
        "if you still cannot log in, run: kubectl gatepass break-glass open",
        "Emergency session started: you are break-glass:alice until ",
        "$ kubectl auth whoami",
        "[gatepass:break-glass system:authenticated]",
        "kube-system",
        r#"finding "break-glass-used", user "break-glass:alice""#,
        "PART 2",
        "break-glass init --threshold 2",
        "Created the kit for here.",
        "identity provider and issuer are stopped",
        "cannot be reached",
        "\"IdP down, ticket 4711\"",
        "Emergency session started: you are break-glass:alice until ",
        "Type the six words",
        "BREAK-GLASS: ",
        "break-glass:alice",
        "gatepass:break-glass",
        "From the start of `open` to ",
        "THE GLASS WAS BROKEN",
        "verified: signed by alice, bob",
        "is closed, and its key is deleted",
        "cannot be reached",
        "carol: do you agree to sign this with your share? [yes/no] yes",
        "break-glass:alice",
    ];
    assert_output(env!("CARGO_BIN_EXE_drill"), &fragments);
}
