//! The plugin with a desktop keyring in each of its possible states.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::client::machine::{Browser, CommandOutput, Keyring, Machine, kubeconfig};
use harness::issuer::IssuerSetup;
use harness::system::kernel_keyring::require_kernel_keyring;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("keyring");
/// The time limit for one command. Exceeding it means that the command waited for a timeout or for
/// a keyring dialog.
const TIME_LIMIT: Duration = Duration::from_secs(24);
const NOT_STORED: &str =
    "could not be stored either, so you will have to log in again when the credential expires";

/// Another machine in the same world, with a keyring in the given state.
fn machine_with_keyring(world: &World, name: &'static str, keyring: Keyring) -> Machine {
    require_kernel_keyring();

    let machine = Machine::with_keyring(
        &world.dir.join(name),
        "alice",
        &world.idp,
        Browser::Fast,
        world.clock.as_ref(),
        keyring,
    );
    let machine = world.configure_machine(machine);
    // Check the messages that users see, without debug logs.
    set_config(&machine, "log", json!("warn"));
    machine
}

fn set_config(machine: &Machine, key: &str, value: Value) {
    machine.configure(|config| config[key] = value);
}

/// Runs `kubectl auth whoami` in a terminal, and asserts that it succeeds within the time limit.
fn whoami(machine: &Machine) -> CommandOutput {
    let start = Instant::now();
    let run = machine
        .kubectl(&["auth", "whoami", "-o", "json"])
        .expect_ok();
    assert_eq!(run.json()["status"]["userInfo"]["username"], "alice");
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
    run
}

/// Runs the plugin non-interactively, and asserts that it fails within the time limit.
fn expect_no_credential(machine: &Machine, reason: &str) -> CommandOutput {
    let start = Instant::now();
    let run = get_credential(machine, false).expect_refused(&[reason]);
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
    run
}

fn get_credential(machine: &Machine, interactive: bool) -> CommandOutput {
    let mut plugin = machine.command("kubectl-gatepass");
    plugin.env("KUBERNETES_EXEC_INFO", exec_info(machine, interactive));
    machine.run(plugin.arg("get-credential"))
}

/// Runs a command, and asserts that it calls the keyring at most twice: one attempt and one retry.
#[track_caller]
fn with_at_most_one_retry(
    machine: &Machine,
    command: impl FnOnce() -> CommandOutput,
) -> CommandOutput {
    with_at_most_attempts(2, machine, command)
}

#[track_caller]
fn with_at_most_attempts(
    limit: usize,
    machine: &Machine,
    command: impl FnOnce() -> CommandOutput,
) -> CommandOutput {
    let (run, calls) = machine.bus_calls(command);

    let attempts = calls.iter().filter(|method| *method == "OpenSession");
    assert!(attempts.count() <= limit, "{calls:?}: {}", run.stderr);
    run
}

fn exec_info(machine: &Machine, interactive: bool) -> String {
    let kubeconfig = machine.read_kubeconfig();
    let cluster = &kubeconfig["clusters"][0]["cluster"];
    // Make each call look like a new kubectl, because the plugin does not repeat a failure message
    // to the same caller.
    let call_number = machine.transcript().len().to_string();
    json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "kind": "ExecCredential",
        "metadata": {"name": call_number},
        "spec": {
            "interactive": interactive,
            "cluster": {
                "server": cluster["server"],
                "config": cluster["extensions"][0]["extension"],
            },
        },
    })
    .to_string()
}

fn assert_once(text: &str, phrase: &str) {
    assert_eq!(
        text.matches(phrase).count(),
        1,
        "expected {phrase:?} exactly once in:\n{text}"
    );
}

/// The name of the plugin's session in the Secret Service.
fn session_name(machine: &Machine) -> String {
    let search = machine.run(
        machine
            .command("secret-tool")
            .args(["search", "--all", "service", "gatepass"]),
    );
    let text = format!("{}{}", search.stdout, search.stderr);
    let mut names = text
        .lines()
        .filter_map(|line| line.strip_prefix("attribute.username = "));
    names
        .find(|name| name.starts_with("session:"))
        .expect("a session is stored")
        .to_owned()
}

/// Stores `secret` under the name of the plugin's session, as any of the user's programs can.
fn overwrite_session(machine: &Machine, collection: &str, secret: &[u8]) {
    let mut store = machine.command("secret-tool");
    store.args([
        "store",
        "--label=other-program",
        collection,
        "service",
        "gatepass",
        "username",
        &session_name(machine),
    ]);
    run_with_stdin(&mut store, secret);
}

/// Replaces the plugin's credential in the kernel keyring with `secret`, with the given key
/// permissions.
fn overwrite_credential(machine: &Machine, secret: &[u8], permissions: &str) {
    let key = machine
        .kernel_keys("")
        .pop()
        .expect("a credential is stored");
    machine.forget_credential();
    // Only a process that possesses a key may set its permissions.
    let script = "keyctl link @u @s && keyctl setperm $(keyctl padd user \"$0\" @u) \"$1\"";
    let mut keyctl = machine.command("keyctl");
    keyctl.args([
        "session",
        "-",
        "sh",
        "-c",
        script,
        &key.description,
        permissions,
    ]);
    run_with_stdin(&mut keyctl, secret);
}

fn run_with_stdin(command: &mut Command, input: &[u8]) {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program is installed");
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input)
        .expect("the process reads its stdin");
    assert!(
        child.wait().expect("waitpid succeeds").success(),
        "{command:?}"
    );
}

#[test]
fn falls_back_to_memory_without_secret_service() {
    let world = World::new(&DIRS, "absent");
    for (name, keyring, use_kernel_keyring, store_name) in [
        ("server", Keyring::NoBus, true, "the kernel keyring"),
        (
            "server-with-bus",
            Keyring::NoService,
            true,
            "the kernel keyring",
        ),
        (
            "never-set-up",
            Keyring::NoCollection,
            true,
            "the kernel keyring",
        ),
        ("container", Keyring::NoBus, false, "memory"),
    ] {
        let alice = machine_with_keyring(&world, name, keyring);
        set_config(&alice, "kernelKeyring", json!(use_kernel_keyring));

        let login = alice.gatepass(&["login", &world.issuer.url]).expect_ok();
        let notice = format!("stored in {store_name} and is lost on restart");
        assert_once(&login.stderr, &notice);
        assert!(
            !login.stderr.contains("could not be stored"),
            "{}",
            login.stderr
        );

        // The stored session renews silently.
        alice.forget_credential();
        assert_eq!(
            (whoami(&alice).stderr.as_str(), alice.opened_urls().len()),
            ("", 1)
        );

        let doctor = alice.gatepass(&["doctor"]).stdout;
        assert!(
            doctor.contains(&format!("stored in {store_name} and are lost on restart")),
            "{doctor}"
        );
        let status = alice.gatepass(&["status"]).stdout;
        assert!(
            status.contains(&format!("stored in {store_name}")),
            "{status}"
        );

        for phrase in ["logged out of", "there was no session at"] {
            assert_once(&alice.gatepass(&["logout"]).expect_ok().stderr, phrase);
        }
        assert_eq!(
            (alice.kernel_credential_count(), alice.tmpfs_files("").len()),
            (0, 0)
        );
    }
}

#[test]
#[ignore = "tools: needs root"]
fn administrators_who_share_root_have_separate_sessions() {
    let world = World::new(&DIRS, "administrators");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "kernelKeyring", json!(false));
    whoami(&alice);
    // Another administrator who has become root on the same machine has a different login UID.
    let run_as_other_admin = |command: &str| {
        let script = format!("echo 4711 >/proc/self/loginuid; {command}");
        alice.run(alice.command("sh").args(["-ec", &script]))
    };
    run_as_other_admin("kubectl auth whoami").expect_refused(&["kubectl gatepass login"]);
    alice.set_browser_user("bob");
    run_as_other_admin(&format!("kubectl-gatepass login {}", world.issuer.url)).expect_ok();
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "Alice's session coexists with Bob's"
    );
    run_as_other_admin("kubectl-gatepass logout").expect_ok();
}

#[test]
fn login_works_if_keyring_refuses_writes() {
    let world = World::new(&DIRS, "refusing");
    let alice = machine_with_keyring(&world, "alice", Keyring::Denied);
    let phrase = "the Secret Service denied access";
    let first = whoami(&alice);
    assert_once(&first.stderr, &format!("could not be read: {phrase}"));
    assert_once(
        &first.stderr,
        "could not be stored either, so you will have to log in again when the credential expires",
    );
    assert_once(&first.stderr, "set `store: file`");
    let second = whoami(&alice);
    assert_eq!(
        (second.stderr.as_str(), alice.opened_urls().len()),
        ("", 1),
        "the credential is stored"
    );
    alice.forget_credential();
    assert_once(
        &expect_no_credential(&alice, "store: file").stderr,
        "set `store: file`",
    );

    // Switching to another store avoids the error.
    for (logins, store) in [(2, "kernel"), (3, "file")] {
        set_config(&alice, "store", json!(store));
        assert!(!whoami(&alice).stderr.contains(phrase), "{store}");
        assert_eq!(whoami(&alice).stderr, "", "{store}");
        assert_eq!(alice.opened_urls().len(), logins, "{store}");
    }
}

#[test]
fn falls_back_if_locked_keyring_has_no_session() {
    let world = World::new(&DIRS, "locked-empty");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    alice.lock_keyring();
    assert!(!whoami(&alice).stderr.contains("could not be stored"));
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(alice.opened_urls().len(), 1);
    assert_once(
        &alice.gatepass(&["logout"]).expect_ok().stderr,
        "its refresh token was revoked",
    );
    assert_eq!(alice.kernel_credential_count(), 0);
}

#[test]
fn session_resumes_after_keyring_is_unlocked() {
    let world = World::new(&DIRS, "locked");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    whoami(&alice);

    alice.lock_keyring();
    assert_eq!(
        whoami(&alice).stderr,
        "",
        "a valid cached credential does not need the keyring"
    );

    // A renewal needs the keyring, and each command says that it is locked.
    alice.forget_credential();
    let non_interactive = expect_no_credential(&alice, "the keyring is locked");
    assert_once(&non_interactive.stderr, "the keyring is locked");
    assert_once(&non_interactive.stderr, "unlock it");
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "no browser without a terminal"
    );
    let status = alice.gatepass(&["status"]).expect_ok();
    assert!(
        status.stdout.contains("the keyring is locked"),
        "{}",
        status.stdout
    );

    let doctor = alice
        .gatepass(&["doctor"])
        .expect_failure_report(&["the keyring is locked"])
        .stdout;
    assert_once(&doctor, "FAILED   keyring      the keyring is locked");
    alice
        .gatepass(&["logout"])
        .expect_refused(&["the keyring is locked"]);

    // In a terminal, Alice can still log in.
    let login = whoami(&alice);
    assert_once(
        &login.stderr,
        "your session could not be read: the keyring is locked",
    );
    assert_once(&login.stderr, NOT_STORED);
    assert_once(&login.stderr, "unlock it");
    assert_eq!(alice.opened_urls().len(), 2);
    assert_eq!(
        whoami(&alice).stderr,
        "",
        "the new credential is reused until it expires"
    );

    restart_keyring(&alice);
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "the session in the keyring still renews"
    );
}

/// Restarts gnome-keyring, which then reads its file again. One with a password is unlocked, as at
/// a desktop login; one without starts locked.
fn restart_keyring(machine: &Machine) {
    let default_collection = || {
        let args = "--print-reply --dest=org.freedesktop.secrets /org/freedesktop/secrets \
                    org.freedesktop.Secret.Service.ReadAlias string:default";
        machine
            .run(machine.command("dbus-send").args(args.split(' ')))
            .stdout
    };
    let sender = |reply: &str| {
        reply
            .split(' ')
            .find(|word| word.starts_with("sender="))
            .map(str::to_owned)
    };
    let old_sender = sender(&default_collection());
    machine.signal_keyring("TERM");
    until("the keyring has restarted", || {
        let reply = default_collection();
        reply.contains("/collection/") && sender(&reply) != old_sender
    });
}

#[test]
fn session_survives_restart_of_keyring_without_password() {
    let world = World::new(&DIRS, "no-password");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoPassword);
    whoami(&alice);
    let stored = alice.keyring_secrets();
    assert!(
        stored[0].contains(r"\n"),
        "the session includes the provider's CA"
    );
    restart_keyring(&alice);
    assert_eq!(alice.keyring_secrets(), stored);

    // A stored session may be plain JSON.
    overwrite_session(&alice, "--collection=default", stored[0].as_bytes());
    restart_keyring(&alice);
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(alice.opened_urls().len(), 1);
    assert_once(
        &alice.gatepass(&["logout"]).expect_ok().stderr,
        "its refresh token was revoked",
    );
}

#[test]
fn opens_session_stored_as_plain_json() {
    let world = World::new(&DIRS, "upgrade");
    for (name, keyring) in [
        ("password", Keyring::Unlocked),
        ("no-password", Keyring::NoPassword),
    ] {
        let alice = machine_with_keyring(&world, name, keyring);
        whoami(&alice);

        // A stored session may lack the encoding.
        let session = alice.stored_sessions().remove(0).to_string();
        assert!(
            session.contains(r"\n"),
            "the keyring has something to unescape"
        );
        overwrite_session(&alice, "--collection=default", session.as_bytes());

        restart_keyring(&alice);
        alice.forget_credential();
        whoami(&alice);
        assert_eq!(alice.opened_urls().len(), 1, "{name}");
    }
}

#[test]
fn hanging_keyring_is_retried_only_for_a_login() {
    // Log in 530 seconds in the past, so that in the present the credential is due for renewal but
    // has not expired.
    let world = World::with_clock(&DIRS, "hung", -530);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    let certificate_and_stderr = |machine: &Machine| {
        let run = with_at_most_one_retry(machine, || get_credential(machine, true)).expect_ok();
        (
            run.json()["status"]["clientCertificateData"].clone(),
            run.stderr,
        )
    };
    let first_certificate =
        get_credential(&alice, true).expect_ok().json()["status"]["clientCertificateData"].clone();
    alice.signal_keyring("STOP");
    assert_eq!(
        certificate_and_stderr(&alice),
        (first_certificate.clone(), String::new()),
        "the keyring is not accessed"
    );

    clock.set(0);
    let (due_certificate, stderr) = certificate_and_stderr(&alice);
    assert_eq!(
        due_certificate, first_certificate,
        "the credential is due for renewal, but is returned because it is still valid"
    );
    assert_once(&stderr, "could not be renewed");
    assert_once(&stderr, "the keyring did not respond within");
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "no login while the credential is valid"
    );

    alice.forget_credential();
    let non_interactive = with_at_most_one_retry(&alice, || get_credential(&alice, false))
        .expect_refused(&["the keyring did not respond"]);
    assert_once(
        &non_interactive.stderr,
        "the keyring did not respond within",
    );
    assert_once(&non_interactive.stderr, "restart the keyring");

    // A login is preceded by three reads and followed by one, each with a retry.
    let login = with_at_most_attempts(8, &alice, || {
        alice.kubectl(&["auth", "whoami", "-o", "json"])
    })
    .expect_ok();
    assert_eq!(login.json()["status"]["userInfo"]["username"], "alice");
    assert_once(
        &login.stderr,
        "your session could not be read: the keyring did not respond",
    );
    assert_once(&login.stderr, NOT_STORED);
    assert_once(&login.stderr, "restart the keyring");
    assert_eq!(
        (alice.opened_urls().len(), whoami(&alice).stderr.as_str()),
        (2, "")
    );
    let status = with_at_most_one_retry(&alice, || alice.gatepass(&["status"])).expect_ok();
    assert!(
        status.stdout.contains("the keyring did not respond"),
        "{status:?}"
    );

    alice.signal_keyring("CONT");
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "the session in the keyring still renews"
    );
}

#[test]
fn recovers_from_corrupt_entries() {
    let world = World::new(&DIRS, "bad-entries");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    whoami(&alice);

    let another_version = json!({"version": 2, "certificate": "-", "key": "-"}).to_string();
    // Other users may keep only 20,000 bytes in the kernel keyring in all.
    let is_root = rustix::process::geteuid().is_root();
    let oversized = "x".repeat(if is_root { 20_000 } else { 8_000 });

    let mut logins = 1;
    for junk in [
        "\0",
        "{",
        another_version.as_str(),
        "\u{fffd}\x1b[2J",
        oversized.as_str(),
    ] {
        // Corrupt the credential in the kernel keyring, with key permissions that allow or deny
        // reading it.
        for permissions in ["0x3f3f0000", "0x3f000000", "0x00010000"] {
            overwrite_credential(&alice, junk.as_bytes(), permissions);
            whoami(&alice);
            assert_eq!(
                alice.opened_urls().len(),
                logins,
                "the session obtains a new credential without a login"
            );
            assert_eq!(whoami(&alice).stderr, "", "the new credential is stored");
        }

        // Also corrupt the session in the Secret Service, so that nothing usable is left.
        overwrite_session(&alice, "--collection=login", junk.as_bytes());
        overwrite_credential(&alice, junk.as_bytes(), "0x3f3f0000");
        let non_interactive = expect_no_credential(&alice, "kubectl gatepass login");
        assert!(
            !non_interactive.stderr.contains('\x1b'),
            "{}",
            non_interactive.stderr
        );

        logins += 1;
        whoami(&alice);
        alice.forget_credential();
        whoami(&alice);
        assert_eq!(
            alice.opened_urls().len(),
            logins,
            "the new session is stored, so one login is enough"
        );
    }
}

#[test]
fn login_removes_duplicate_session_items() {
    let world = World::new(&DIRS, "duplicate");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    whoami(&alice);
    let name = session_name(&alice);
    let item_count = || {
        let search = alice.run(
            alice
                .command("secret-tool")
                .args(["search", "--all", "service", "gatepass", "username", &name]),
        );
        search.stdout.matches("secret = ").count()
    };
    overwrite_session(&alice, "--collection=session", b"junk");
    assert_eq!(item_count(), 2, "two collections contain the item");
    alice.gatepass(&["login", &world.issuer.url]).expect_ok();
    assert_eq!(item_count(), 1);
    alice.forget_credential();
    whoami(&alice);
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "the remaining item is the valid session"
    );
}

#[test]
#[ignore = "tools: needs root"]
fn login_works_if_disk_is_full() {
    let world = World::new(&DIRS, "disk-full");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "store", json!("file"));
    // Run the plugin twice with a full disk, then twice after space is freed.
    let script = "mkdir -pm 700 $STATE/secrets; mount -t tmpfs -o size=64k,mode=700 none \
        $STATE/secrets; ! head -c 1M /dev/zero 2>/dev/null >$STATE/secrets/other; for call in \
        first second; do kubectl-gatepass get-credential >$call.out 2>$call.err; done; rm \
        $STATE/secrets/other; for call in third fourth; do kubectl-gatepass get-credential \
        >$call.out 2>$call.err; done";
    in_mount_namespace(&alice, script).expect_ok();
    let read = |name: &str| {
        fs::read_to_string(alice.dir.join("home").join(name)).expect("the script wrote the file")
    };
    for call in ["first", "second", "third", "fourth"] {
        let credential: Value =
            serde_json::from_str(&read(&format!("{call}.out"))).expect("a credential");
        assert!(credential["status"]["clientKeyData"].is_string(), "{call}");
    }
    for call in ["first", "second"] {
        for phrase in ["no storage space", "has free space"] {
            assert_once(&read(&format!("{call}.err")), phrase);
        }
    }
    assert_eq!(
        (read("fourth.err").as_str(), alice.opened_urls().len()),
        ("", 3),
        "the credential is stored once there is space"
    );
}

/// Runs a script in its own mount namespace.
fn in_mount_namespace(machine: &Machine, script: &str) -> CommandOutput {
    let mut namespace = machine.command("unshare");
    namespace
        .args(["--mount", "sh", "-ec", script])
        .env("STATE", machine.dir.join("state/gatepass"))
        .env("KUBERNETES_EXEC_INFO", exec_info(machine, true));
    machine.run(&mut namespace)
}

/// Runs `command` as cron would, on a desktop whose bus is where systemd puts it.
fn without_bus_variables(machine: &Machine, command: &str) -> CommandOutput {
    let script = format!(
        "mount -t tmpfs run /run; mkdir -p /run/user/0; mount --bind $XDG_RUNTIME_DIR /run/user/0
         unset XDG_RUNTIME_DIR DBUS_SESSION_BUS_ADDRESS KUBERNETES_EXEC_INFO
         {command}"
    );
    in_mount_namespace(machine, &script)
}

#[test]
#[ignore = "tools: needs root"]
fn program_without_the_bus_is_told_how_to_reach_the_keyring() {
    const VARIABLE: &str = "XDG_RUNTIME_DIR=/run/user/0";
    let world = World::behind_gateway(&DIRS, "cron");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    alice.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    whoami(&alice);
    alice.forget_credential();

    for command in ["gatepass lend --read -- true", "auth whoami"] {
        without_bus_variables(&alice, &format!("kubectl {command}")).expect_refused(&[VARIABLE]);
        without_bus_variables(&alice, &format!("{VARIABLE} kubectl {command}")).expect_ok();
    }
    assert_eq!(alice.opened_urls().len(), 1);

    alice.forget_credential();
    let fleet = without_bus_variables(&alice, "kubectl gatepass who --all-contexts 2>&1");
    fleet.expect_failure_report(&[VARIABLE]);
}

#[test]
#[ignore = "tools: needs root"]
fn bus_is_not_named_if_it_would_not_help() {
    let world = World::new(&DIRS, "no-bus-hint");
    let alice = machine_with_keyring(&world, "alice", Keyring::Unlocked);
    let assert_no_hint = |preparation: &str| {
        let output = without_bus_variables(&alice, &format!("{preparation}; kubectl auth whoami"));
        let output = output.expect_refused(&["a login is needed"]);
        assert!(!output.stderr.contains("XDG_RUNTIME_DIR"), "{output:?}");
    };

    assert_no_hint("export DBUS_SESSION_BUS_ADDRESS=unix:path=/run/user/0/bus");
    assert_no_hint("umount /run/user/0");
    assert_no_hint("chown 1234 /run/user/0/bus");
}

#[test]
#[ignore = "tools: needs root"]
fn unwritable_home_allows_renewal_but_no_auto_login() {
    // Log in 660 seconds in the past, so that in the present the certificate has expired.
    let world = World::with_clock(&DIRS, "unwritable", -660);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    alice.get_credential(&world.issuer).expect_ok();
    clock.set(0);
    let read_only_script = "mount --bind $STATE $STATE; mount -o remount,bind,ro $STATE; unset \
        KUBERNETES_EXEC_INFO; kubectl auth whoami";
    in_mount_namespace(&alice, read_only_script).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1, "the session renewed");

    let bob = Machine::with_keyring(
        &world.dir.join("bob"),
        "bob",
        &world.idp,
        Browser::Idle,
        Some(clock),
        Keyring::NoBus,
    );
    let bob = world.configure_machine(bob);
    set_config(&bob, "browserWithoutTerminal", json!(true));
    set_config(&bob, "loginTimeout", json!("10s"));
    let full_disk_script = "mkdir -m 700 $STATE; mount -t tmpfs -o size=64k,mode=700 none $STATE; \
        ! cat /dev/zero >$STATE/other; unset KUBERNETES_EXEC_INFO; kubectl auth whoami";
    in_mount_namespace(&bob, full_disk_script)
        .expect_refused(&["accepted.json: No space left on device", "XDG_STATE_HOME"]);
    assert_eq!(
        bob.opened_urls().len(),
        0,
        "no browser opens if the attempt cannot be recorded"
    );
}

#[test]
#[ignore = "tools: needs root"]
fn read_only_home_needs_only_one_login() {
    let world = World::new(&DIRS, "image");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "browserWithoutTerminal", json!(true));
    let mount_read_only = "home=${STATE%/*}; mkdir -p $home; mount --bind $home $home; mount -o \
        remount,bind,ro $home; unset KUBERNETES_EXEC_INFO";
    let whoami_twice =
        format!("{mount_read_only}; for call in first second; do kubectl auth whoami; done");
    in_mount_namespace(&alice, &whoami_twice).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);

    // State that is later written to the home directory takes precedence over the copy in memory.
    let login_with_corrupt_state = format!(
        "mkdir -m 700 $STATE; echo '{{' >$STATE/accepted.json; {mount_read_only}; kubectl gatepass \
         login"
    );
    in_mount_namespace(&alice, &login_with_corrupt_state).expect_refused(&["the file is corrupt"]);
}

#[test]
fn login_and_logout_work_with_shared_session() {
    let world = World::new(&DIRS, "shared");
    let other_issuer = IssuerSetup::init(&world.dir.join("other"), "other", &world.idp)
        .for_cluster(&world.cluster)
        .serve();
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    alice.trust_issuer(&other_issuer);
    for issuer in [&world.issuer, &other_issuer] {
        alice.get_credential(issuer).expect_ok();
    }
    // The current context selects the cluster.
    alice.kubectl(&["gatepass", "login"]).expect_ok();
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "both clusters share the first login, and `login` starts the second"
    );

    let log_out = || alice.kubectl(&["gatepass", "logout", "--all"]).expect_ok();
    let (first, second) = (log_out().stderr, log_out().stderr);
    assert!(first.contains("its refresh token was revoked"), "{first}");
    assert!(!second.contains("was revoked"), "{second}");

    // Neither the session nor the other cluster's credential remains.
    alice.get_credential(&other_issuer).expect_ok();
    assert_eq!(alice.opened_urls().len(), 3);
}

#[test]
#[ignore = "tools: needs root"]
fn tolerates_squatted_shared_memory_directory() {
    let world = World::new(&DIRS, "taken");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "kernelKeyring", json!(false));
    let script = "mount -t tmpfs -o mode=1777 none /dev/shm; dir=/dev/shm/gatepass-0-$(cat \
        /proc/self/loginuid); mkdir $dir; chown 65534 $dir; for call in first second; do \
        kubectl-gatepass get-credential; done";
    let run = in_mount_namespace(&alice, script).expect_ok();
    assert!(
        !run.stderr.contains("could not be stored"),
        "{}",
        run.stderr
    );
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
#[ignore = "tools: needs root"]
fn root_leaves_no_root_owned_files_in_user_home() {
    let world = World::new(&DIRS, "sudo");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "store", json!("file"));
    set_config(&alice, "browserWithoutTerminal", json!(true));
    // Copy the CA certificate, because only root can read the issuer's directory.
    let ca = alice.dir.join("issuer.crt");
    fs::write(&ca, &world.issuer.serving_ca).expect("the test directory is writable");
    let issuer = json!({"url": world.issuer.url, "certificateAuthority": ca});
    set_config(&alice, "issuers", json!([issuer]));
    let script = "chown -R 54321:54321 .. && kubectl auth whoami && setpriv --reuid=54321 \
        --regid=54321 --clear-groups kubectl auth whoami && find ../state ../home -user root";
    let run = alice
        .run(alice.command("sh").args(["-ec", script]))
        .expect_ok();
    assert!(!run.stdout.contains("../"), "{}", run.stdout);
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "root and Alice use the same session"
    );
}

#[test]
#[ignore = "tools: needs root"]
fn falls_back_to_memory_if_kernel_quota_is_full() {
    let world = World::new(&DIRS, "quota");
    let alice = machine_with_keyring(&world, "alice", Keyring::NoBus);
    set_config(&alice, "store", json!("kernel"));
    // The kernel's key quota is per UID, and the other tests run under the current UID, so exhaust
    // the quota of a different UID.
    let mut setpriv = alice.command("setpriv");
    setpriv.args([
        "--reuid=54321",
        "--clear-groups",
        "--inh-caps=-all,+dac_override",
        "--ambient-caps=+dac_override",
    ]);
    let fill_quota = "i=0; for size in 1000 100 1; do while head -c $size /dev/zero | keyctl padd \
        user filler-$i @u; do i=$((i+1)); done; done >fill.log 2>&1";
    let script = format!(
        "set -e; {fill_quota}; for call in first second; do kubectl-gatepass get-credential; done; \
         rm -r /dev/shm/gatepass-54321-*"
    );
    setpriv
        .args(["sh", "-c", &script])
        .env("KUBERNETES_EXEC_INFO", exec_info(&alice, true));
    let run = alice.run(&mut setpriv).expect_ok();
    assert!(
        !run.stderr.contains("could not be stored"),
        "{}",
        run.stderr
    );
    assert_eq!(alice.opened_urls().len(), 1);
}
