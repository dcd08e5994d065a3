//! One kit for a fleet of gateways.

use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use gatepass_break_glass::issuers::MAX_ISSUERS;
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{
    OPEN_ARGS, Quorum, emergency_sessions, enter_verification_words,
};
use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::fleet::{fleet_entry, write_fleet};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::{Cluster, cluster_entry, write_kubeconfig};
use harness::net::pki::{Identity, TestCa};
use harness::system::clock::unix_time;
use harness::system::markdown::code_blocks;
use harness::system::panics::CheckedOutput as _;
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("break_glass_fleet");

pub(super) fn start_gateway(dir: &Path, name: &str, idp: &Idp, cluster: &Cluster) -> Issuer {
    let setup = IssuerSetup::init(&dir.join(name).join("issuer"), name, idp).for_cluster(cluster);
    setup.enable_gateway();
    setup.serve()
}

/// Alice sets up the clusters, each with a value for the label `env`, and creates a fleet kit that
/// she and Bob hold.
pub(super) fn create_fleet(dir: &Path, idp: &Idp, clusters: &[(&Issuer, &str)]) -> Quorum {
    let (alice, bob) = set_up_holders(dir, idp, clusters);
    Quorum::create_by_holder(alice, vec![bob], &["--fleet", "acme"])
}

pub(super) fn set_up_holders(
    dir: &Path,
    idp: &Idp,
    clusters: &[(&Issuer, &str)],
) -> (Participant, Participant) {
    let alice = Participant::on_machine(
        Machine::new(&dir.join("alice"), "alice", idp),
        "alice",
        KeyKind::X25519,
    );
    let bob = Participant::new(dir, "bob", KeyKind::X25519);
    let entry =
        |(issuer, env): &(&Issuer, &str)| fleet_entry(issuer, &[&format!("--label=env={env}")]);
    write_fleet(
        &alice.machine,
        &clusters.iter().map(entry).collect::<Vec<_>>(),
    );
    alice
        .machine
        .gatepass(&["setup", "--fleet", "fleet.yaml", "--yes"])
        .expect_ok();
    (alice, bob)
}

pub(super) fn opt_in(issuer: &Issuer, quorum: &Quorum) {
    issuer.trust_kits(&json!([{"kit": quorum.file, "fleet": true}]));
}

fn open_args<'a>(selection: &[&'a str]) -> Vec<&'a str> {
    [&OPEN_ARGS, selection].concat()
}

/// Asserts that the last report has a row for the context that starts with `outcome`.
#[track_caller]
pub(super) fn assert_row(run: &CommandOutput, context: &str, outcome: &str) {
    let row = run.stderr.rsplit_once(&format!("\n  {context:<12} "));
    let words: Vec<_> = row.unwrap_or_default().1.split_whitespace().collect();
    assert!(
        words.join(" ").starts_with(outcome),
        "{context}: {}",
        run.stderr
    );
}

fn grants(issuer: &Issuer) -> Vec<Value> {
    let records = issuer.audit().into_iter();
    let grants = records.filter(|record| record["event"] == "break-glass.granted");
    grants.map(|mut record| record["grant"].take()).collect()
}

/// Sends the certificate straight to a server, as an attacker would, and returns kubectl's error.
fn present(
    identity: &Identity,
    url: &str,
    ca: &str,
    cluster: &Cluster,
    dir: &Path,
) -> Result<(), String> {
    let kubeconfig = dir.join("certificate.kubeconfig");
    write_kubeconfig(&kubeconfig, url, ca, identity);
    let output = cluster.kubectl(&kubeconfig, &["get", "--raw=/api/v1/secrets"]);
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Runs the manual's query, and returns the credential IDs of the sessions that it marks as having
/// no `break-glass.granted` record.
fn sessions_without_evidence(issuer: &Issuer) -> Vec<String> {
    const MARK: &str = "NO RECORD OF APPROVAL";
    let mut blocks = code_blocks("docs/access-reviews.md", "sh").into_iter();
    let query = blocks.find(|block| block.contains(MARK));
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-c", &query.expect("a query")])
        .current_dir(issuer.dir())
        .checked_output();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let sessions = String::from_utf8(output.stdout).expect("UTF-8");
    let marked = sessions.lines().filter(|line| line.ends_with(MARK));
    marked
        .map(|line| line.split('\t').nth(2).expect("an ID").to_owned())
        .collect()
}

/// The certificate and key that the plugin gives kubectl for this gateway.
pub(super) fn identity_at(gateway: &Issuer, machine: &Machine) -> Identity {
    let mut command = machine.get_credential_command_at_gateway(gateway);
    let credential = machine.run(&mut command).expect_ok().json();
    let field = |name: &str| {
        credential["status"][name]
            .as_str()
            .expect("a string")
            .to_owned()
    };

    Identity {
        certificate: field("clientCertificateData"),
        key: field("clientKeyData"),
        pin: String::new(),
    }
}

/// Alice and Bob open an emergency session that replaces her current one.
pub(super) fn replace_session(quorum: &Quorum, selection: &[&str]) {
    let mut requester = quorum.start_with_share("alice", &open_args(selection));
    requester.wait_for("to replace it? [yes/no]");
    requester.send("yes");

    let (_approver, response) = quorum.approve_request("bob", &requester.next_message());
    requester.send(&response);
    requester.finish().expect_ok();
}

fn run_printed_revoke_command(machine: &Machine, opened: &CommandOutput) {
    let revoke = opened
        .stderr
        .lines()
        .find_map(|line| line.strip_prefix("  to revoke it"));
    let mut shell = machine.command("sh");
    shell.args(["-c", revoke.expect("a command")]);
    machine.run(&mut shell).expect_ok();
}

#[test]
fn ceremony_begins_without_a_silent_gateway_which_may_still_join() {
    let dir = DIRS.dir("silent");
    let idp = Idp::start(&dir.join("idp"));
    let cluster = DIRS.shared_cluster();
    let [eu, us] = ["eu", "us"].map(|name| start_gateway(&dir, name, &idp, cluster));
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod"), (&us, "prod")]);
    cluster.bind_break_glass();
    for issuer in [&eu, &us] {
        opt_in(issuer, &quorum);
    }
    us.signal("STOP");

    let mut requester = quorum.start_with_share("alice", &open_args(&["--all-contexts"]));
    requester.wait_for("has not responded within 5 s");
    let request = requester.next_message();
    us.signal("CONT");
    let (_approver, response) = quorum.approve_request("bob", &request);
    requester.send(&response);

    let opened = requester.finish().expect_ok();
    assert_row(&opened, "us", "open; its audit log has the reason");
}

/// Returns once kubectl has an open watch in this context.
pub(super) fn start_watch(user: &Participant, context: &str) -> Terminal {
    let mut kubectl = user.machine.command("kubectl");
    kubectl.args(["--context", context, "get", "--raw"]);
    kubectl.arg("/api/v1/namespaces?watch=true");

    let mut watch = Terminal::start(&kubectl);
    watch.wait_for("ADDED");
    watch
}

#[test]
fn close_ends_watches_beside_a_gateway_that_is_down() {
    let dir = DIRS.dir("close");
    let idp = Idp::start(&dir.join("idp"));
    let cluster = DIRS.shared_cluster();
    let [eu, us] = ["eu", "us"].map(|name| start_gateway(&dir, name, &idp, cluster));
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod"), (&us, "prod")]);
    let alice = quorum.participant("alice");
    cluster.bind_break_glass();
    for issuer in [&eu, &us] {
        opt_in(issuer, &quorum);
    }
    quorum
        .run_ceremony(&open_args(&["--all-contexts"]))
        .expect_ok();
    let mut watch = start_watch(alice, "us");
    let unreachable = eu.url.clone();
    drop(eu);

    let close = alice.run(&["close"]).expect_ok();

    until("the watch ends", || watch.exit_status());
    assert_contains(&close.stderr, &unreachable);
    assert_contains(&close.stderr, "revoke --credential-id");
}

#[test]
#[ignore = "tools: needs three control planes and jq"]
fn one_ceremony_opens_two_of_three_clusters() {
    const REASON: &str = "IdP down – prüfen, \"ticket\" 4711";
    let dir = DIRS.dir("three");
    let idp = Idp::start(&dir.join("idp"));
    let start_site = |name: &str| {
        let cluster = Cluster::start(&dir.join(name).join("cluster"));
        (start_gateway(&dir, name, &idp, &cluster), cluster)
    };
    let [(eu, eu_cluster), (us, us_cluster), (dev, _dev_cluster)] = thread::scope(|scope| {
        let threads = ["eu", "us", "dev"].map(|name| scope.spawn(|| start_site(name)));
        threads.map(|thread| thread.join().expect("the cluster starts"))
    });

    // All three gateways trust the fleet's kit. Then the identity provider goes down.
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod"), (&us, "prod"), (&dev, "dev")]);
    for issuer in [&eu, &us, &dev] {
        opt_in(issuer, &quorum);
    }
    drop(idp);

    // Bob sees the two gateways before he signs.
    let mut requester =
        quorum.start_with_share("alice", &["open", "--reason", REASON, "-l", "env=prod"]);
    let request = requester.next_message();
    let mut approver = quorum.approve("bob");
    approver.send(&request);
    let shown = approver.wait_for("To approve, call");
    assert!(
        shown.contains(&eu.url) && shown.contains(&us.url) && !shown.contains(&dev.url),
        "{shown}"
    );
    enter_verification_words(&mut approver, &request);
    requester.send(&approver.next_message());
    let opened = requester.finish().expect_ok();

    // Both selected gateways give access, and record the evidence.
    let alice = quorum.participant("alice");
    let id = emergency_sessions(alice)[0]["credentialId"].clone();
    let mut listed = [&eu.url, &us.url];
    listed.sort();
    for (name, issuer) in [("eu", &eu), ("us", &us)] {
        alice.kubectl_in_emergency_session(&["--context", name, "get", "secrets"]);
        let [grant] = &grants(issuer)[..] else {
            panic!("{name} must have one record")
        };
        assert_eq!(grant["reason"], REASON);
        assert_eq!(grant["holders"], json!(["alice", "bob"]));
        assert_eq!(grant["issuers"], json!(listed));
        assert_eq!(grant["credentialId"], id);
        until("kubectl's request is recorded", || issuer.audit().len() > 1);
        assert_eq!(sessions_without_evidence(issuer), Vec::<String>::new());
    }

    // The third gateway has opted in too. The plugin does not send it the certificate, and it would
    // refuse it.
    let refused = alice
        .machine
        .kubectl(&["--context", "dev", "get", "secrets"]);
    assert!(
        !refused.ok
            && !refused.stderr.contains("BREAK-GLASS")
            && refused.stderr.contains("belongs to the fleet acme"),
        "{}",
        refused.stderr
    );

    let identity = identity_at(&eu, &alice.machine);
    let present_to = |issuer: &Issuer| {
        present(
            &identity,
            &issuer.url,
            &issuer.serving_ca,
            &eu_cluster,
            &dir,
        )
    };
    assert_eq!(present_to(&eu), Ok(()));
    let error = present_to(&dev).expect_err("the certificate does not list this gateway");
    assert_contains(&error, "for other clusters");
    assert_eq!(grants(&dev), Vec::<Value>::new());

    // A listed gateway refuses the certificate unless it has opted in.
    us.trust_kits(&json!([]));
    let error = present_to(&us).expect_err("the gateway has not opted in");
    assert_contains(&error, "is not listed");
    opt_in(&us, &quorum);

    // An API server rejects the certificate although it trusts the CA.
    quorum.grant_access_to(&eu_cluster);
    present(
        &identity,
        &eu_cluster.url,
        &eu_cluster.ca,
        &eu_cluster,
        &dir,
    )
    .expect_err("the API server rejects it");
    until("the API server has logged why", || {
        eu_cluster.log().contains("unhandled critical extension")
    });

    // In a second session, the printed command revokes the first certificate in both clusters.
    replace_session(&quorum, &["-l", "env=prod"]);
    run_printed_revoke_command(&alice.machine, &opened);
    for issuer in [&eu, &us] {
        until("the certificate is revoked", || {
            present_to(issuer)
                .err()
                .filter(|error| error.contains("revoked"))
        });
    }

    // A gateway whose API server is down still records the evidence, but `open` does not report
    // access.
    drop(us_cluster);
    let failed = quorum.run_ceremony(&open_args(&["--context", "us"]));
    assert_row(&failed.expect_refused(&["1 of 1 clusters"]), "us", "FAILS");
    assert_eq!(grants(&us).len(), 3);

    // A requester who withholds the evidence still gets access, and the manual's query finds the
    // session.
    let silent = fakes::quorum::Quorum::for_fleet();
    let (identity, id) = certificate_from(&silent, &dev, std::slice::from_ref(&dev.url));
    assert_eq!(
        present(&identity, &dev.url, &dev.serving_ca, &eu_cluster, &dir),
        Ok(())
    );
    until("the query finds the session", || {
        sessions_without_evidence(&dev) == [id.as_str()]
    });
}

/// Makes the gateway accept the quorum's kit, and returns a certificate for these issuers with its
/// credential ID.
fn certificate_from(
    quorum: &fakes::quorum::Quorum,
    gateway: &Issuer,
    issuers: &[String],
) -> (Identity, String) {
    fs::write(gateway.dir().join("fleet.kit"), quorum.kit.file_contents())
        .expect("the directory is writable");
    gateway.trust_kits(&json!([{"kit": "fleet.kit", "fleet": true}]));
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let grant = quorum.grant(key.public_key_raw(), unix_time() + 3000, issuers);
    let certificate = grant.certificate.expect("a certificate");
    let identity = Identity {
        certificate: certificate.pem,
        key: key.serialize_pem(),
        pin: String::new(),
    };
    (identity, certificate.credential_id)
}

#[test]
fn largest_certificate_fits_the_handshake() {
    let dir = DIRS.dir("largest");
    let idp = Idp::start(&dir.join("idp"));
    let cluster = DIRS.shared_cluster();
    let gateway = start_gateway(&dir, "eu", &idp, cluster);
    let others = (1..MAX_ISSUERS).map(|index| format!("https://{index:0192}"));
    let issuers: Vec<_> = others.chain([gateway.url.clone()]).collect();
    let (identity, _) = certificate_from(&fakes::quorum::Quorum::for_fleet(), &gateway, &issuers);
    assert_eq!(
        present(&identity, &gateway.url, &gateway.serving_ca, cluster, &dir),
        Ok(())
    );
}

#[test]
fn reports_each_cluster_and_opens_the_others() {
    let dir = DIRS.dir("partial");
    let idp = Idp::start(&dir.join("idp"));
    let [eu, mut us] =
        ["eu", "us"].map(|name| start_gateway(&dir, name, &idp, DIRS.shared_cluster()));
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod"), (&us, "prod")]);
    let alice = quorum.participant("alice");
    let get_secrets =
        |context| alice.kubectl_in_emergency_session(&["--context", context, "get", "secrets"]);
    alice
        .run(&["status"])
        .expect_failure_report(&["no gateway that this machine knows"]);
    alice
        .run(&open_args(&["-l", "env=prd"]))
        .expect_refused(&["matches the selection"]);
    alice
        .run(&open_args(&["--contexts", "eu,uss"]))
        .expect_refused(&["no context uss"]);

    opt_in(&eu, &quorum);
    let drill = quorum
        .run_ceremony(&["drill", "--all-contexts"])
        .expect_refused(&["1 of 2 clusters"]);
    assert_row(&drill, "eu", "ready");
    assert_row(
        &drill,
        "us",
        &format!("FAILS: the gateway {} has not opted in", us.url),
    );
    assert_eq!(
        alice.json(&["status", "-o", "json"])["kits"][0]["gateways"],
        json!([eu.url])
    );

    // A cluster joins with the same kit.
    opt_in(&us, &quorum);
    quorum
        .run_ceremony(&["drill", "--all-contexts"])
        .expect_ok();

    // The certificate also covers a cluster that is down, so it works there later.
    us.shut_down();
    let opened = quorum.run_ceremony(&open_args(&["--all-contexts"]));
    let opened = opened.expect_refused(&["session is open, but", r#"--contexts="eu,us""#]);
    assert_row(&opened, "eu", "open; its audit log has the reason");
    assert_row(&opened, "us", "FAILS");
    get_secrets("eu");
    us.start_again();
    get_secrets("us");

    // A session for fewer clusters does not close the first one.
    quorum
        .run_ceremony(&open_args(&["--context", "eu"]))
        .expect_ok();
    assert_eq!(emergency_sessions(alice).len(), 2);
    get_secrets("us");
    alice.run(&["close"]).expect_ok();

    // The plugin sends the certificate only to the gateways that it lists. Without a selection,
    // that is the current context's.
    alice
        .machine
        .kubectl(&["config", "use-context", "us"])
        .expect_ok();
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    get_secrets("us");
    let unlisted = alice
        .machine
        .kubectl_without_terminal(&["--context", "eu", "get", "secrets"]);
    assert!(
        !unlisted.stderr.contains("BREAK-GLASS"),
        "{}",
        unlisted.stderr
    );
}

#[test]
fn works_through_a_second_load_balancer_with_another_ca() {
    let dir = DIRS.dir("second-path");
    let idp = Idp::start(&dir.join("idp"));
    let cluster = DIRS.shared_cluster();
    let eu = start_gateway(&dir, "eu", &idp, cluster);
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod")]);
    opt_in(&eu, &quorum);
    let alice = quorum.participant("alice");
    // The plugin knows the issuer by another CA than the context has for its server, as it does
    // behind a proxy that terminates TLS.
    let connect_to = |server: &str, ca: &str| {
        let mut entry = cluster_entry("eu", server, ca, &eu.url, &TestCa::new("proxy").pem());
        entry["cluster"]["tls-server-name"] = "localhost".into();
        alice.machine.write_kubeconfig(&kubeconfig(vec![entry]));
    };
    connect_to(&eu.direct_url(), &eu.serving_ca);
    quorum.run_ceremony(&["drill"]).expect_ok();
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    alice.kubectl_in_emergency_session(&["get", "secrets"]);

    // An API server with the same name does not get the certificate, which it would reject.
    connect_to(&cluster.url, &cluster.ca);
    let direct = alice.machine.kubectl_without_terminal(&["get", "secrets"]);
    assert!(!direct.stderr.contains("BREAK-GLASS"), "{}", direct.stderr);
}

#[test]
fn drill_checks_the_gateways_own_url() {
    let dir = DIRS.dir("url");
    let idp = Idp::start(&dir.join("idp"));
    let eu = start_gateway(&dir, "eu", &idp, DIRS.shared_cluster());
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod")]);
    opt_in(&eu, &quorum);
    let machine = &quorum.participant("alice").machine;
    let kubeconfig = fs::read_to_string(machine.dir.join("kubeconfig")).expect("`setup` wrote it");
    let other_url = eu.direct_url();
    let edit = |text: String| {
        fs::write(machine.dir.join("kubeconfig"), text).expect("the file is writable")
    };

    // Another address of the same gateway lists the kit's CA too, but is not the URL that the
    // gateway looks for.
    edit(kubeconfig.replace(&eu.url, &other_url));
    let drill = quorum
        .run_ceremony(&["drill", "--context", "eu"])
        .expect_refused(&["would not grant access"]);
    assert_row(
        &drill,
        "eu",
        &format!("FAILS: the certificate would list {other_url}"),
    );

    // That address works as a second path, if the context keeps the issuer's URL.
    edit(kubeconfig);
    let server = format!("--server={other_url}");
    machine
        .kubectl(&[
            "config",
            "set-cluster",
            "eu",
            &server,
            "--tls-server-name=localhost",
        ])
        .expect_ok();
    quorum
        .run_ceremony(&open_args(&["--context", "eu"]))
        .expect_ok();
    quorum.participant("alice").kubectl_in_emergency_session(&[
        "--context",
        "eu",
        "get",
        "secrets",
    ]);
}
