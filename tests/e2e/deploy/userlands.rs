//! Installs the packages of a release on several Linux systems, and uses them there as an
//! unprivileged user.

use std::fs;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, SHARE_FILE, verification_words};
use harness::client::machine::Machine;
use harness::client::userland::{Package, System, Userland};
use harness::issuer::Replica;
use harness::net::addresses::API_SERVER_HOST;
use harness::system::clock::unix_time;
use harness::system::process::{until, write_secret};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("userlands");

/// The shortest lifetime of a certificate. The test waits for it, because libfaketime cannot change
/// the clock of a static program.
const TTL_SECONDS: i64 = 60;
const CONFIG_FILE: &str = ".config/gatepass/config.yaml";
const KEY_PASSPHRASE: &str = "correct horse battery";

#[test]
#[ignore = "release: needs root and static binaries"]
fn archive_works_on_debian_12() {
    check_main_job("debian-12-archive", System::Debian12, Package::Archive);
}

#[test]
#[ignore = "release: needs root and static binaries"]
fn deb_works_on_debian_12() {
    check_main_job("debian-12-deb", System::Debian12, Package::Deb);
}

#[test]
#[ignore = "release: needs root and static binaries"]
fn archive_works_on_debian_13_desktop() {
    check_main_job(
        "debian-13-archive",
        System::Debian13Desktop,
        Package::Archive,
    );
}

#[test]
#[ignore = "release: needs root and static binaries"]
fn deb_works_on_debian_13_desktop() {
    check_main_job("debian-13-deb", System::Debian13Desktop, Package::Deb);
}

#[test]
#[ignore = "release: needs root and static binaries"]
fn archive_works_without_a_c_library() {
    check_main_job("busybox", System::BusyBox, Package::Archive);
}

#[test]
#[ignore = "release: needs root and static binaries"]
fn user_lookup_loads_no_module() {
    let userland = Userland::new(
        &DIRS.dir("sssd"),
        "sssd",
        System::Debian13Desktop,
        Package::Archive,
    );
    // Without `HOME`, expanding `~` looks up the user.
    userland.write(CONFIG_FILE, "browserCommand: [~/browser]");
    let script = "export XDG_CONFIG_HOME=$HOME/.config XDG_STATE_HOME=$HOME/state; unset HOME; \
        exec kubectl-gatepass status";
    let result = Terminal::start(&userland.command(&["sh", "-c", script])).finish();
    assert!(result.output.contains("not logged in"), "{result:?}");
}

fn check_main_job(name: &'static str, system: System, package: Package) {
    let mut world = World::behind_gateway(&DIRS, name);
    world.cluster.allow_list_pods("dev");
    world.idp.set(&json!({"ttl": {"IdToken": TTL_SECONDS}}));
    let userland = Userland::new(&world.dir.join("system"), name, system, package);
    let setup_command = by_host_name(&world.issuer.setup_command());
    let issuer = switch_to_released_issuer(&mut world, &userland);
    let browser = Machine::without_desktop(&world.dir.join("browser"), "alice", &world.idp, None);
    let config = json!({"browserCommand": ["sh", "-c", r#"echo "$0" >url.new && mv url.new url"#]});
    userland.write(CONFIG_FILE, config.to_string());
    let run = |line: &str| run_with_browser(&userland, &browser, line);
    let logins_and_refreshes = || (world.idp.stats().logins(), world.idp.stats().refreshes());

    run(&format!("{setup_command} --yes"));
    assert!(run("kubectl get pods").contains("No resources found"));
    let (expiry, (logins, refreshes)) = (unix_time() + TTL_SECONDS, logins_and_refreshes());
    assert_eq!(logins, 1);
    let status = run("kubectl gatepass status");
    let is_desktop = matches!(system, System::Debian13Desktop);
    assert_eq!(
        status.contains("the Secret Service"),
        is_desktop,
        "{status}"
    );

    check_break_glass_approval(&world, &userland);

    let issued_count = issuer.issued_count();
    until("the certificate has expired", || unix_time() > expiry);
    assert!(run("kubectl auth whoami").contains("alice"));
    assert_eq!(logins_and_refreshes(), (1, refreshes + 1));
    assert!(issuer.issued_count() > issued_count);

    assert!(run("kubectl gatepass logout").contains("logged out"));
    run("kubectl get pods");
    assert_eq!(world.idp.stats().logins(), 2, "the session is gone");
    run("kubectl gatepass logout");
}

/// Replaces `localhost`, which is in `/etc/hosts`, with a name that only DNS resolves.
fn by_host_name(text: &str) -> String {
    text.replace("//localhost:", &format!("//{API_SERVER_HOST}:"))
}

/// Replaces the test build's issuer with the released one, which runs in `userland` and must look
/// up the API server's name.
fn switch_to_released_issuer(world: &mut World, userland: &Userland) -> Replica {
    let kubeconfig =
        fs::read_to_string(world.cluster.issuer_kubeconfig()).expect("`init` wrote the file");
    assert_ne!(by_host_name(&kubeconfig), kubeconfig);
    let kubeconfig_file = world.dir.join("issuer.kubeconfig");
    write_secret(&kubeconfig_file, &by_host_name(&kubeconfig));
    let issuer = &mut world.issuer;
    let released = issuer.replica_from_binary(userland.issuer_program(), "released", |config| {
        config["cluster"]["url"] = by_host_name(&issuer.url).into();
        config["revocation"]["kubeconfig"] = json!(kubeconfig_file);
        config["certificate"]["ttl"] = format!("{TTL_SECONDS}s").into();
    });
    issuer.forward_only_to(released.port);
    issuer.shut_down();
    released
}

/// Runs a command line that must succeed, and completes any login that it starts. Returns the
/// output.
fn run_with_browser(userland: &Userland, browser: &Machine, line: &str) -> String {
    let mut terminal = Terminal::start(&userland.command(&["sh", "-c", line]));
    until(&format!("`{line}` exits"), || {
        if let Ok(url) = fs::read_to_string(userland.file("url")) {
            fs::remove_file(userland.file("url")).expect("root may remove the file");
            browser.finish_login(url.trim());
        }
        terminal.exit_status()
    });
    terminal.finish().expect_ok().output
}

/// Has the user of `userland` approve a request with a share that is encrypted to a
/// passphrase-protected SSH key.
fn check_break_glass_approval(world: &World, userland: &Userland) {
    let dir = world.dir.join("break-glass");
    let holders = vec![
        Participant::new(&dir, "alice", KeyKind::X25519),
        Participant::new(&dir, "bob", KeyKind::SshEd25519Locked(KEY_PASSPHRASE)),
    ];
    let quorum = Quorum::with_participants(&dir, holders);
    let bob = quorum.participant("bob");
    for (name, file) in [
        ("prod.kit", &quorum.file),
        ("bob.share", &bob.file(SHARE_FILE)),
        ("id_ed25519", &bob.identity_file()),
    ] {
        userland.write(name, fs::read(file).expect("the file was just written"));
    }
    let script = "kubectl gatepass break-glass verify prod.kit --keep && \
                  kubectl gatepass break-glass approve --share bob.share --identity id_ed25519";

    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    let mut approver = Terminal::start(&userland.command(&["sh", "-c", script]));
    approver.wait_for("Paste the request");
    approver.press(&request);
    approver.wait_for("to decline:");
    approver.type_line(&verification_words(&request));
    approver.wait_for("Type passphrase for OpenSSH key");
    approver.type_secret(KEY_PASSPHRASE);
    let output = approver.finish().expect_ok().output;
    let response_start = output
        .find("-----BEGIN GATEPASS ANSWER")
        .expect("a response");
    requester.send(&output[response_start..]);
    requester.finish().expect_open_without_access();
}
