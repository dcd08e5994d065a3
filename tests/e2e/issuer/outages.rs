//! Issuer outages, restarts and a blocked audit sink or log cause no incorrect responses and no
//! lost sessions.

use std::io::{BufRead as _, BufReader, PipeReader, Read as _, Write as _, pipe};
use std::process::Command;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gatepass_api::Code;
use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::exchange::ManualLogin;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::Cluster;
use harness::net::http::Http;
use harness::system::clock::Clock;
use harness::system::paths::binary;
use harness::system::process::{ManagedProcess, StopSignal, until};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("outages");
const HOUR: i64 = 3600;

/// The default capacity of a pipe on Linux.
const PIPE_CAPACITY: usize = 65_536;
/// A line that a test writes to the audit pipe, behind all records so far.
const END_OF_RECORDS: &str = "end of records";

#[test]
fn session_survives_issuer_outage() {
    let mut world = World::with_clock(&DIRS, "down", -HOUR);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    let alice = world.machine_without_desktop("alice");
    alice.get_credential(&world.issuer).expect_ok();

    world.issuer.shut_down();
    clock.set(0);
    let start = Instant::now();
    alice
        .kubectl(&["auth", "whoami"])
        .expect_refused(&[&world.issuer.url, "cannot be reached"]);
    assert!(
        start.elapsed() < Duration::from_secs(60),
        "the command fails promptly"
    );
    world.issuer.start_again();
    assert_eq!(alice.whoami()["username"], "alice");

    world.issuer.shut_down();
    assert_eq!(
        alice.whoami()["username"],
        "alice",
        "in direct mode, a valid credential works without the issuer"
    );
    assert_eq!(alice.opened_urls().len(), 1, "no new login was needed");
}

/// The users who send a test's requests.
struct UserPool {
    world: World,
    machines: Vec<Machine>,
}

impl UserPool {
    /// Ten users who logged in eight hours ago.
    fn new(name: &'static str) -> Self {
        let world = World::with_clock(&DIRS, name, -8 * HOUR);
        let machine = |number: usize| {
            let name = format!("user-{number}");
            world.idp.set_user(&name, &json!({"groups": ["dev"]}));
            let machine = world.machine_without_desktop(&name);
            machine.get_credential(&world.issuer).expect_ok();
            machine
        };
        let machines = (0..10).map(machine).collect();
        Self { world, machines }
    }

    /// Runs five rounds, an hour apart, in which all users renew at once while `restart` is called
    /// up to `max_restarts` times.
    fn renew_during_restarts(&mut self, max_restarts: usize, mut restart: impl FnMut(&mut Issuer)) {
        for round in 1..=5 {
            let clock = self.world.clock.as_ref().expect("a clock");
            clock.set((round - 8) * HOUR);
            let commands: Vec<_> = self
                .machines
                .iter()
                .map(|machine| (machine, machine.get_credential_command(&self.world.issuer)))
                .collect();
            let issuer = &mut self.world.issuer;
            std::thread::scope(|scope| {
                let threads: Vec<_> = commands
                    .into_iter()
                    .map(|(machine, mut command)| scope.spawn(move || machine.run(&mut command)))
                    .collect();
                for _ in 0..max_restarts {
                    if threads.iter().all(|thread| thread.is_finished()) {
                        break;
                    }
                    restart(issuer);
                }
                for thread in threads {
                    let credential = thread
                        .join()
                        .expect("the thread does not panic")
                        .expect_ok()
                        .json();
                    assert!(
                        credential["status"]["clientCertificateData"].is_string(),
                        "{credential}"
                    );
                }
            });
        }
        assert_eq!(
            self.world.idp.stats().logins(),
            10,
            "no user logged in again"
        );
    }
}

#[test]
fn rolling_restart_loses_no_requests() {
    let mut pool = UserPool::new("replicas");
    let mut second_replica = pool.world.issuer.replica("other");
    let mut turn = 0;
    pool.renew_during_restarts(usize::MAX, |first_replica| {
        if turn % 2 == 0 {
            first_replica.restart()
        } else {
            second_replica.restart()
        }
        turn += 1;
    });
    let issued = pool.world.issuer.issued_count() + second_replica.issued_count();
    assert!(
        issued >= 60,
        "expected at least 60 certificates, got {issued}; see {}",
        pool.world.dir.display()
    );
    assert!(
        second_replica.issued_count() > 0,
        "the second replica also issued certificates"
    );
}

#[test]
fn single_replica_restart_loses_no_requests() {
    let mut pool = UserPool::new("single-replica");
    pool.renew_during_restarts(1, Issuer::restart);
    assert!(
        pool.world.issuer.issued_count() >= 60,
        "see {}",
        pool.world.dir.display()
    );
}

/// Reads the lines of a pipe in a thread, up to [`END_OF_RECORDS`].
fn drain(reader: PipeReader) -> JoinHandle<Vec<String>> {
    std::thread::spawn(|| {
        let lines = BufReader::new(reader).lines().map_while(Result::ok);
        lines.take_while(|line| line != END_OF_RECORDS).collect()
    })
}

#[test]
fn issues_nothing_while_audit_sink_is_blocked() {
    let dir = DIRS.dir("sink");
    let clock = Clock::new(&dir, -HOUR);
    let idp = Idp::start_with_clock(&dir.join("idp"), Some(&clock));
    // On the shared cluster, other tests' revocations would add records to the pipe.
    let cluster = Cluster::start(&dir.join("cluster"));
    let setup = IssuerSetup::init_with_clock(&dir.join("issuer"), "sink", &idp, Some(&clock))
        .for_cluster(&cluster);
    let (mut reader, mut writer) = pipe().expect("a pipe");
    let issuer = setup.serve_into(
        writer
            .try_clone()
            .expect("a handle can be duplicated")
            .into(),
        Some(&clock),
    );
    let alice = Machine::without_desktop(&dir.join("alice"), "alice", &idp, Some(&clock));
    alice.trust_issuer(&issuer);
    alice.get_credential(&issuer).expect_ok();
    let mut record = Vec::new();
    while record.last() != Some(&b'\n') {
        let mut byte = [0];
        reader
            .read_exact(&mut byte)
            .expect("the record of the login");
        record.push(byte[0]);
    }

    // Simulate a log collector that has stopped reading stdout.
    writer
        .write_all(&[b'\n'; PIPE_CAPACITY])
        .expect("the data fits in the pipe buffer");
    clock.set(0);
    let start = Instant::now();
    let refused = alice
        .get_credential(&issuer)
        .expect_refused(&[Code::AuditUnavailable.as_str()]);
    assert!(
        refused.stdout.is_empty(),
        "no certificate may be issued without an audit record: {}",
        refused.stdout
    );
    assert!(
        start.elapsed() < Duration::from_secs(60),
        "the command fails promptly"
    );
    // A request that is sent without the plugin gets the same error code.
    let bob = ManualLogin::new(&idp, "bob");
    bob.request(&issuer)
        .send(&bob.keys.key, &issuer)
        .expect_refused(&Code::AuditUnavailable);

    let audit_output = drain(reader);
    let run = until("the audit sink accepts records again", || {
        Some(alice.get_credential(&issuer)).filter(|run| run.ok)
    });
    assert_eq!(alice.opened_urls().len(), 1, "no new login was needed");
    let credential = run.json();
    let certificate = credential["status"]["clientCertificateData"]
        .as_str()
        .expect("PEM");
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("a certificate");
    let id = HEXLOWER.encode(digest(&SHA256, &der).as_ref());
    let end = format!("{END_OF_RECORDS}\n");
    writer.write_all(end.as_bytes()).expect("the pipe is open");
    let lines = audit_output.join().expect("the reader ends");
    assert!(
        lines
            .iter()
            .any(|line| line.contains(&id) && line.contains("certificate.issued")),
        "the audit record precedes the certificate: {}",
        lines.join("\n").trim()
    );
}

#[test]
fn blocked_audit_sink_does_not_prevent_shutdown() {
    let dir = DIRS.dir("stuck");
    let idp = Idp::start(&dir.join("idp"));
    let setup =
        IssuerSetup::init(&dir.join("issuer"), "stuck", &idp).for_cluster(DIRS.shared_cluster());
    setup.edit(|config| config["limits"]["shutdownTimeout"] = "1s".into());
    let (_idle_reader, mut writer) = pipe().expect("a pipe");
    writer
        .write_all(&[b'\n'; PIPE_CAPACITY])
        .expect("the data fits in the pipe buffer");
    let issuer = setup.serve_into(writer.into(), None);
    let alice = ManualLogin::new(&idp, "alice");
    alice
        .request(&issuer)
        .send(&alice.keys.key, &issuer)
        .expect_refused(&Code::AuditUnavailable);
    assert!(issuer.stop().success());
}

#[test]
fn replica_that_stops_records_a_logout_that_etcd_has_not_stored() {
    let mut world = World::behind_gateway_with(&DIRS, "hung-logout", &[]);
    world.issuer = world
        .issuer
        .restart_with(|config| config["limits"]["shutdownTimeout"] = "3s".into());
    let alice = world.machine_without_desktop("alice");
    alice.get_credential(&world.issuer).expect_ok();

    world.cluster.signal_etcd("STOP");
    let logout = alice.gatepass(&["logout"]);
    world.issuer.shut_down();
    world.cluster.signal_etcd("CONT");

    assert!(!logout.ok);
    let records = world.issuer.audit();
    assert_eq!(records.last().expect("a record")["event"], "logout.refused");
    let log = world.issuer.log();
    assert!(!log.contains("timed out flushing the audit log"), "{log}");
}

/// Runs `serve` with both outputs on a full pipe, as when a container runtime hangs.
fn serve_with_blocked_outputs(setup: &IssuerSetup) -> (ManagedProcess, PipeReader) {
    let (idle_reader, mut writer) = pipe().expect("a pipe");
    writer
        .write_all(&[b'\n'; PIPE_CAPACITY])
        .expect("the data fits in the pipe buffer");

    let mut command = Command::new("sh");
    command
        .args(["-c", r#"exec "$0" serve --config "$1" 2>&1"#])
        .arg(binary("gatepass-issuer"))
        .arg(setup.config_file());
    let (log, stdout) = (setup.dir.join("supervisor.log"), Some(writer.into()));
    let process = ManagedProcess::spawn("the issuer", &command, &log, stdout, StopSignal::Term);
    (process, idle_reader)
}

#[test]
fn blocked_log_prevents_neither_serving_nor_exiting() {
    let dir = DIRS.dir("unread-log");
    let idp = Idp::start(&dir.join("idp"));
    let setup =
        IssuerSetup::init(&dir.join("issuer"), "unread", &idp).for_cluster(DIRS.shared_cluster());
    let config = setup.config();
    let health = config["listen"]["healthAddress"].as_str().expect("text");

    let (mut issuer, _idle_reader) = serve_with_blocked_outputs(&setup);
    until("the issuer is ready", || {
        Http::plain().responds_ok(&format!("http://{health}/readyz"))
    });

    // A second issuer fails, because its ports are taken.
    let (mut second, _second_reader) = serve_with_blocked_outputs(&setup);
    let status = until("the second issuer exits", || second.exit_status());
    assert_eq!(status.code(), Some(1));

    assert!(issuer.stop().success());
}
