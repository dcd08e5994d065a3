//! `make demo` and `make drill`, with the binaries of this build.

use std::process::Command;

use harness::client::machine::Store;
use harness::system::clock::unix_time;
use harness::system::panics::CheckedOutput as _;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Runs a program, asserts that its output contains `fragments` in order, and returns the output.
fn assert_output(program: &str, fragments: &[&str]) -> String {
    let output = Command::new(program).checked_output();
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
    stdout.into_owned()
}

#[test]
fn demo_logs_in_then_revokes_access() {
    let (announced_store, reported_store) = match Store::best() {
        Store::SecretService => (
            "in a private Secret Service",
            "stored in the Secret Service",
        ),
        Store::KernelKeyring => ("in the kernel keyring", "stored in the kernel keyring"),
        Store::Memory => ("in memory", "stored in memory"),
        Store::File => ("in a temporary file", "stored in the file store"),
    };

    let fragments = [
        announced_store,
        "$ kubectl gatepass setup https://",
        "Trust this issuer",
        "$ kubectl get pods",
        "The certificate that kubectl received",
        "$ kubectl gatepass status",
        reported_store,
        "X509SHA256=",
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

    let started = unix_time();
    let output = assert_output(env!("CARGO_BIN_EXE_demo"), &fragments);
    let field = |name| {
        let value = output
            .lines()
            .find_map(|line| line.trim().strip_prefix(name));
        value.expect("the demo shows the certificate").trim()
    };

    let subject = field("subject");
    assert!(
        subject.starts_with("CN=alice, O=dev, O=ops, O=gatepass:session:"),
        "{subject}"
    );

    let not_after = OffsetDateTime::parse(field("valid until"), &Rfc3339);
    let ten_minutes_earlier = not_after.expect("an ISO 8601 time").unix_timestamp() - 600;
    assert!(
        (started..=unix_time()).contains(&ten_minutes_earlier),
        "{output}"
    );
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
