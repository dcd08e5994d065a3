//! `gateway.streams.requireRenewal` with real shells and two replicas. The users share one test,
//! because it waits for five renewals.

use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::client::library::Library;
use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::kubernetes::node::Node;
use harness::net::http::{Http, free_port};
use harness::system::clock::unix_time;
use harness::system::process::{until, within};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use crate::clients::libraries::set_up;
use crate::gateway::renewal::{
    WATCH, allow_watches, background_process, close_reason, is_running, kill, require_renewal,
};

static DIRS: TestDirs = TestDirs::new("pod_renewal");

fn assert_responds(shell: &mut Terminal) {
    shell.type_line("echo $((6 * 7))-ok");
    shell.wait_for("42-ok");
}

fn open_shell(user: &Machine) -> Terminal {
    let mut shell = Terminal::start(
        user.command("kubectl")
            .args(["exec", "-it", "renewal", "--", "sh"]),
    );
    shell.wait_for("# ");
    assert_responds(&mut shell);
    shell
}

/// Returns the command, and the URL at which it serves the pod's page.
fn forward_port(user: &Machine) -> (Terminal, String) {
    let port = free_port();
    let args = ["port-forward", "renewal", &format!("{port}:8080")];
    let mut forward = Terminal::start(user.command("kubectl").args(args));
    forward.wait_for("Forwarding from");
    (forward, format!("http://127.0.0.1:{port}/"))
}

fn start_web_server_pod(node: &Node) {
    let script = "touch /tmp/index.html; httpd -f -p 8080 -h /tmp";
    node.admin_ok(&[
        "run",
        "renewal",
        "--image=busybox:1",
        "--",
        "sh",
        "-c",
        script,
    ]);
    node.admin_ok(&[
        "wait",
        "--for=condition=Ready",
        "pod/renewal",
        "--timeout=300s",
    ]);
}

/// Counts the credentials that a replica issued to a user, other than delegated ones.
fn renewal_count(audit_log: &Path, user: &str) -> usize {
    let records = fs::read_to_string(audit_log).expect("the replica has an audit log");
    let username = format!(r#""username":"{user}""#);
    let is_renewal = |line: &&str| {
        line.contains(&username) && line.contains("notAfter") && !line.contains("lentTo")
    };
    records.lines().filter(is_renewal).count()
}

#[test]
#[ignore = "node: needs a node and client libraries"]
fn streams_last_while_their_session_renews() {
    let dir = DIRS.dir("streams");
    let node = Node::shared();
    start_web_server_pod(node);

    let idp = Idp::start(&dir.join("idp"));
    let setup = IssuerSetup::init(&dir.join("issuer"), "renewal", &idp);
    require_renewal(&setup);
    let issuer = setup.for_cluster(node).serve();
    let first_replica = format!("127.0.0.1:{}", issuer.direct_port());
    let mut other = issuer.replica_with("other", |config| {
        config["listen"]["replicas"] = json!([first_replica])
    });
    issuer.forward_only_to(issuer.direct_port());

    let machine = |name: &str| {
        idp.set_user(name, &json!({"groups": ["dev", "ops"]}));
        allow_watches(node, name);
        let user = Machine::without_desktop(&dir.join(name), name, &idp, None);
        user.trust_issuer(&issuer);
        user
    };
    let with_shell = |user: Machine| {
        set_up(&user, &issuer.url);
        let shell = open_shell(&user);
        (user, shell)
    };

    // One user keeps access throughout, and opens every kind of stream.
    let (entitled, mut shell) = with_shell(machine("entitled"));
    let (_forward, forwarded_url) = forward_port(&entitled);
    let mut watch = Terminal::start(entitled.command("kubectl").args(WATCH));
    let mut lent_watch = Terminal::start(
        entitled
            .command("kubectl")
            .args(["gatepass", "lend", "--read", "--", "kubectl"])
            .args(WATCH),
    );
    let mut python = Library::Python.start(&entitled);
    python.watch();

    let mut assert_streams_work = |name: &str| {
        node.admin_ok(&["create", "configmap", name]);
        watch.wait_for(name);
        lent_watch.wait_for(name);
        python.expect_event(name);
        assert_responds(&mut shell);
        assert!(Http::plain().responds_ok(&forwarded_url));
    };
    assert_streams_work("before-renewals");

    // Another user logs in a second time, to get a new group.
    let (returning, mut returning_shell) = with_shell(machine("returning"));
    let (_returning_forward, returning_url) = forward_port(&returning);
    idp.set_user("returning", &json!({"groups": ["dev", "ops", "on-call"]}));
    returning.gatepass(&["login"]).expect_ok();

    // Each of the other users has a shell that will end for a different reason.
    let (_disabled, mut disabled_shell) = with_shell(machine("disabled"));
    let (_demoted, mut demoted_shell) = with_shell(machine("demoted"));
    let (killer, mut killer_shell) = with_shell(machine("killer"));
    let (leaver, mut leaver_shell) = with_shell(machine("leaver"));

    // The streams stay with the first replica, and all renewals reach the other.
    issuer.forward_only_to(other.port);
    idp.revoke("disabled");
    idp.set_user("demoted", &json!({"groups": ["dev"]}));
    kill(background_process(&killer));
    let since = unix_time();

    assert_eq!(
        close_reason(&issuer, "demoted", since),
        "permissions-changed"
    );
    demoted_shell.wait_for("Gatepass closed this shell: your groups or username have changed");
    for (name, shell) in [
        ("disabled", &mut disabled_shell),
        ("killer", &mut killer_shell),
    ] {
        assert_eq!(close_reason(&issuer, name, since), "not-renewed");
        shell.wait_for("Gatepass closed this shell: your session was not renewed in time");
    }
    assert_eq!(killer.whoami()["username"], "killer");

    other.restart();

    // The background process ends with its kubectl.
    let leaver_process = background_process(&leaver);
    assert_responds(&mut leaver_shell);
    leaver_shell.type_line("exit");
    leaver_shell.finish();
    until("the process exits", || !is_running(leaver_process));

    // The provider stops for longer than a certificate and its grace period last.
    idp.set(&json!({"fail": {"*": "reset"}}));
    let end_of_outage = unix_time() + 100;
    until("the outage has lasted", || unix_time() > end_of_outage);
    idp.set(&json!({"fail": {}}));

    let audit_log = issuer.dir().join("other.jsonl");
    let renewals = renewal_count(&audit_log, "returning");
    until("the second login has renewed after the outage", || {
        renewal_count(&audit_log, "returning") > renewals
    });
    assert_responds(&mut returning_shell);
    assert!(Http::plain().responds_ok(&returning_url));

    idp.set(&json!({"disabled": ["returning"]}));
    assert_eq!(
        close_reason(&issuer, "returning", unix_time()),
        "not-renewed"
    );
    returning_shell.wait_for("Gatepass closed this shell: your session was not renewed in time");
    until("the port is no longer forwarded", || {
        !Http::plain().responds_ok(&returning_url)
    });

    let doctor = returning.gatepass(&["doctor"]).stdout;
    let who = entitled.gatepass(&["who", "returning"]).expect_ok().stdout;
    for (output, phrase) in [
        (&doctor, "your session at the identity provider has ended"),
        (&doctor, "not renewed in time"),
        (&who, "not renewed in time"),
    ] {
        assert!(output.contains(phrase), "{output}");
    }

    within(
        Duration::from_secs(400),
        "the entitled user has renewed five times at the other replica",
        || renewal_count(&audit_log, "entitled") >= 5,
    );
    assert_streams_work("after-renewals");
    assert_eq!(entitled.opened_urls().len(), 1);
}
