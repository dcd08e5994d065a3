use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;

use gatepass_client::auth::forwarded_sockets::may_use_cached;
use gatepass_client::config::trusted_issuers::{TrustError, TrustedIssuer};
use gatepass_client::error::Error;
use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL, fresh_credential};
use gatepass_client::testing::fixtures::pinned;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use super::allowed_issuers;
use super::forwarder::confirm_with_askpass;
use crate::cli::{DelegationArgs, SshArgs};
use crate::credential::forwarding::error::SshError;
use crate::credential::forwarding::host::request_credential_in;
use crate::credential::forwarding::{HostRequest, receive};

fn ssh_args(ask: bool) -> SshArgs {
    SshArgs {
        delegation: DelegationArgs {
            read: false,
            namespace: Vec::new(),
            time: time::Duration::HOUR,
        },
        issuer: vec![],
        profile: None,
        ask,
        confirm: false,
        arguments: vec!["host".into()],
    }
}

#[test]
fn prompts_once_per_host_per_cluster() {
    let mut home = FakeHome::new(UNREACHABLE_URL, true);
    home.trust(|_| {});
    let other_issuer = TrustedIssuer {
        url: "https://b".into(),
        cluster_id: "b".into(),
        ..pinned()
    };
    let ctx = home.context();
    ctx.trusted_issuers()
        .save(other_issuer, ctx.issuer, None)
        .unwrap();

    // Columns: no terminal, user confirms, `--ask`, host, expected prompts, expected number of
    // allowed issuers.
    for (non_interactive, confirms, ask, host, expected_prompts, expected_allowed) in [
        (true, true, false, "a@one", 0, 0),
        (false, true, false, "a@one", 2, 2),
        (false, false, false, "a@one", 0, 2),
        (false, false, false, "a@two", 2, 0),
        (false, true, false, "a@two", 0, 0),
        (false, true, true, "a@two", 2, 2),
    ] {
        (home.ui.non_interactive, home.ui.confirms) = (non_interactive, confirms);
        home.ui.output.lock().unwrap().clear();
        let allowed = allowed_issuers(
            &ssh_args(ask),
            "default",
            host,
            &home.context().trusted_issuers(),
            &home.ui,
        )
        .unwrap();
        let prompts = home.ui.output.lock().unwrap().len();
        assert_eq!(
            (prompts, allowed.len()),
            (expected_prompts, expected_allowed),
            "{host} {ask}"
        );
    }
}

#[test]
fn approval_applies_to_one_profile() {
    let mut home = FakeHome::new(UNREACHABLE_URL, true);
    home.ui.confirms = true;

    // Columns: the user's profiles, the profile in use, host, whether a prompt is expected.
    for (profiles, profile, host, expects_prompt) in [
        (&["default"][..], "default", "a@yes", false),
        (&["default"], "work", "a@yes", true),
        (&["default", "work"], "default", "a@yes", true),
        (&["default", "work"], "work", "a@no", false),
    ] {
        home.trust(|trusted| {
            trusted.shown = profiles
                .iter()
                .map(|name| (name.to_string(), String::new()))
                .collect();
            // Decisions in the legacy format, whose keys have no profile.
            trusted.hosts = [("a@yes".into(), true), ("a@no".into(), false)].into();
        });
        home.ui.output.lock().unwrap().clear();
        let count_allowed = |profile| {
            let file = home.context().trusted_issuers();
            allowed_issuers(&ssh_args(false), profile, host, &file, &home.ui)
                .unwrap()
                .len()
        };

        assert_eq!(count_allowed(profile), usize::from(host == "a@yes"));
        assert_eq!(
            !home.ui.output().is_empty(),
            expects_prompt,
            "{profiles:?} {profile} {host}"
        );

        count_allowed(profile);
        assert_eq!(
            home.ui.output.lock().unwrap().len(),
            usize::from(expects_prompt),
            "the decision is remembered"
        );
    }
}

#[test]
fn rejects_unknown_issuer_before_connecting() {
    let mut home = FakeHome::new(UNREACHABLE_URL, true);
    home.trust(|_| {});
    home.ui.confirms = true;
    let allowed_for = |issuer: &str| {
        let ssh_args = SshArgs {
            issuer: vec![issuer.into()],
            ..ssh_args(false)
        };
        allowed_issuers(
            &ssh_args,
            "default",
            "a@one",
            &home.context().trusted_issuers(),
            &home.ui,
        )
    };
    assert_eq!(
        allowed_for(&format!("{UNREACHABLE_URL}/")).unwrap(),
        [UNREACHABLE_URL]
    );
    let error = allowed_for("https://127.0.0.1:2").unwrap_err();
    assert!(matches!(error, Error::Trust(TrustError::NotTrusted(_))));
}

/// Creates a socket like the one that sshd creates for a client.
fn listen(path: &Path) -> UnixListener {
    let listener = UnixListener::bind(path).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    listener
}

/// Closes the listener and waits until connections fail. The wait is needed because a child process
/// that another test is spawning can briefly hold a copy of the socket.
fn close_listener(listener: UnixListener) {
    let address = listener.local_addr().unwrap();
    drop(listener);
    let start = std::time::Instant::now();
    while std::os::unix::net::UnixStream::connect_addr(&address).is_ok() {
        assert!(start.elapsed().as_secs() < 60, "the socket is still open");
    }
}

#[tokio::test(start_paused = true)]
async fn skips_suspended_or_disconnected_client() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let dir = tempfile::tempdir().unwrap();
    let [closed_socket, suspended_socket] =
        ["gatepass-gone.sock", "gatepass-asleep.sock"].map(|name| dir.path().join(name));
    close_listener(listen(&closed_socket));
    let _idle_listener = listen(&suspended_socket);
    assert!(
        request_credential_in(dir.path(), &home.context(), None)
            .await
            .unwrap()
            .is_none()
    );
    assert!(!closed_socket.exists() && suspended_socket.exists());
    assert!(
        home.ui.output().contains("from your local machine"),
        "{}",
        home.ui.output()
    );
}

#[tokio::test(start_paused = true)]
async fn rejects_ambiguous_client() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let dir = tempfile::tempdir().unwrap();
    let bind = |name: &str| listen(&dir.path().join(name));
    let mut cached = fresh_credential("alice");
    cached.session = "s".into();
    let cached = cached.with_origin(
        gatepass_client::auth::credential::Origin::SshClient("alices"),
        None,
    );
    let _first = bind("gatepass-alices-1.sock");
    let _second = bind("gatepass-alices-2.sock");
    assert!(may_use_cached(dir.path(), &cached));
    let bob_listener = bind("gatepass-bobs-1.sock");
    assert!(!may_use_cached(dir.path(), &cached));
    let error = request_credential_in(dir.path(), &home.context(), None)
        .await
        .err()
        .unwrap();
    assert_eq!(error.to_string(), SshError::AmbiguousClient.to_string());
    close_listener(bob_listener);
    assert!(
        request_credential_in(dir.path(), &home.context(), None)
            .await
            .unwrap()
            .is_none()
    );
    assert!(
        home.ui.output().contains("from your local machine"),
        "the request goes to alice's machine"
    );
    assert!(may_use_cached(dir.path(), &cached));
}

#[tokio::test]
async fn limits_message_size() {
    let (mut host, client) = UnixStream::pair().unwrap();
    let writer = tokio::spawn(async move {
        let chunk = [b' '; 4096];
        while host.write_all(&chunk).await.is_ok() {}
    });
    let result = receive::<HostRequest>(&mut BufReader::new(client)).await;
    let kind = result.err().map(|error| error.kind());
    assert_eq!(kind, Some(std::io::ErrorKind::UnexpectedEof));
    writer.await.unwrap();
}

#[tokio::test]
async fn askpass_requires_confirmation() {
    // `echo` prints the question, `true` prints nothing, and `false` prints nothing and fails.
    for (program, question, expected) in [
        ("echo", "yes", true),
        ("echo", "no", false),
        ("true", "", true),
        ("false", "", false),
        ("/nonexistent", "", false),
    ] {
        assert_eq!(
            confirm_with_askpass(program.as_ref(), question).await,
            expected,
            "{program} {question}"
        );
    }
}
