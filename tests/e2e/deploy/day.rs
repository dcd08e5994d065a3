//! A working day with the chart's two replicas and the shortest lifetimes. Three users keep their
//! streams open through everything that must not close them, until two of them lose their access.

use std::time::Duration;

use harness::client::machine::{Machine, groups};
use harness::client::stream::{Stream, StreamKind};
use harness::idp::Idp;
use harness::kubernetes::helm::Release;
use harness::kubernetes::node::Node;
use harness::system::clock::unix_time;
use harness::system::paths::binary;
use harness::system::process::{until, within};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use super::helm::set_up_user;
use super::manual::block_with;
use super::offboarding::LIFETIMES;
use super::rotation::CHECK;
use crate::assertions::assert_contains;
use crate::gateway::renewal::{BOUND, WATCH, allow_watches, background_process, kill};

static DIRS: TestDirs = TestDirs::new("day");

const IMAGE: &str = "gatepass-issuer:day";
const NEW_ROLE: &str = "sudo[0].role=debug,sudo[0].for={on-call},sudo[0].login.maxAge=off";
/// The seconds after which the gateway has closed a stream whose credential has expired without a
/// renewal: `renewalGrace`, and some time to notice its end.
const GRACE: i64 = 30 + 3;

#[test]
#[ignore = "node: needs a node and Helm"]
fn streams_last_a_working_day_and_close_only_with_their_account() {
    let node = Node::shared();
    Stream::start_pod(node);

    // This test stops its provider, so it shares none. Every renewal needs a new ID token.
    let idp = Idp::start_another_for_pods(&DIRS.dir("idp"));
    idp.set(&json!({"ttl": {"IdToken": 60}}));
    node.load_issuer_as(IMAGE, &binary("gatepass-issuer"), &idp.ca_file);
    let release = Release::new(node, &idp, "day", 30_487);
    let values = format!("--wait --set image={IMAGE},{LIFETIMES}");
    release.helm("install", &values);

    // Wendy works all day. In the evening, Dylan is disabled and Bruno is blocked.
    let mut users = ["wendy", "dylan", "bruno"].map(|name| User::log_in(&release, name));
    let other_program = start_other_program(&users[0].machine);
    for user in &mut users {
        user.open_streams(&StreamKind::ALL);
    }
    assert_streams_work(node, &mut users, "the first login");

    for user in &users[..2] {
        user.machine.gatepass(&["login"]).expect_ok();
    }
    assert_streams_work(node, &mut users, "a second login");

    other_program.end();
    assert_streams_work(node, &mut users, "another program's end");

    for user in &users {
        idp.set_user(user.name, &json!({"groups": ["dev", "on-call"]}));
    }
    assert_streams_work(node, &mut users, "a new group");

    release.helm("upgrade", &format!("{values} --set '{NEW_ROLE}'"));
    assert_streams_work(node, &mut users, "a changed value");

    let rotate = block_with("docs/keys.md", "gatepass-issuer rotate");
    let output = release.shell(&rotate.replace("--namespace gatepass", "--namespace day"));
    assert_contains(&output, "The replicas remove the old keys at");
    assert_streams_work(node, &mut users, "a key rotation");

    // One wait covers the credentials of all steps so far. The provider is not slow enough to count
    // as down, so only renewals keep the streams open.
    idp.set(&json!({"latencyMs": {"*": 5000}}));
    outlast_credentials(&users);
    assert_streams_work(node, &mut users, "renewals at a slow provider");

    idp.set(&json!({"latencyMs": {}, "fail": {"*": "reset"}}));
    outlast_credentials(&users);
    assert_streams_work(node, &mut users, "an outage of the provider");

    idp.set(&json!({"fail": {}}));
    outlast_grace_period(unix_time());
    assert_streams_work(node, &mut users, "the provider's recovery");

    // Nobody needed another login, and the new group and role are in effect.
    let logins = (users.each_ref()).map(|user| user.machine.opened_urls().len());
    assert_eq!(logins, [2, 2, 1]);
    for user in &users {
        assert!(groups(&user.machine.whoami()).contains(&"on-call"));
    }
    let as_role = ["sudo", "--reason=test", "--", "kubectl", "auth", "whoami"];
    let identity = users[0].machine.gatepass(&as_role).expect_ok().stdout;
    assert_contains(&identity, "gatepass:sudo:debug");

    let [mut wendy, mut dylan, mut bruno] = users;
    idp.set(&json!({"disabled": ["dylan"]}));
    let block = ["revoke", "--user=bruno", "--block"];
    wendy.machine.gatepass(&block).expect_ok();
    let last_expiry = wendy.credential_expiry();

    bruno.assert_streams_close("revoked");
    dylan.assert_streams_close("your session was not renewed in time");
    outlast_grace_period(last_expiry);
    assert_streams_work(node, [&mut wendy], "the others' loss of access");
}

pub(super) struct User {
    name: &'static str,
    pub(super) streams: Vec<Stream>,
    pub(super) machine: Machine,
}

impl User {
    pub(super) fn log_in(release: &Release<'_>, name: &'static str) -> Self {
        release.idp.set_user(name, &json!({"groups": ["dev"]}));
        allow_watches(release.node, name);
        let machine = set_up_user(release, name, &release.kubectl(CHECK));
        until("the binding takes effect", || {
            machine.kubectl(&["get", "pods"]).ok
        });

        Self {
            name,
            streams: Vec::new(),
            machine,
        }
    }

    pub(super) fn open_streams(&mut self, kinds: &[StreamKind]) {
        let open = |kind: &_| Stream::open(&self.machine, *kind).expect("the stream opens");
        self.streams = kinds.iter().map(open).collect();
    }

    /// The time by which the user's newest credential expires, in Unix seconds. Asking does not
    /// renew it.
    fn credential_expiry(&self) -> i64 {
        let status = self.machine.gatepass(&["status", "-o", "json"]).json();
        let credential = &status[0]["credential"];

        // A slow renewal can last into the final ten seconds, in which `status` omits a credential.
        if credential.is_null() {
            return unix_time() + 10;
        }
        unix_time() + credential["secondsLeft"].as_i64().expect("a number")
    }

    /// Asserts that all streams close, and that the shell shows `reason`.
    #[track_caller]
    pub(super) fn assert_streams_close(&mut self, reason: &str) {
        let condition = format!("{}'s streams are closed", self.name);
        within(Duration::from_secs(BOUND), &condition, || {
            self.streams.iter_mut().all(Stream::has_ended)
        });
        assert_contains(&self.streams[0].last_words(), reason);
    }
}

/// A program that asked for the user's credential before any of the user's streams did.
struct OtherProgram {
    watch: Terminal,
    background_process: u64,
}

fn start_other_program(user: &Machine) -> OtherProgram {
    OtherProgram {
        watch: Terminal::start(user.command("kubectl").args(WATCH)),
        background_process: background_process(user),
    }
}

impl OtherProgram {
    /// Kills the program with its descendants, as the end of a container or a service does.
    fn end(self) {
        kill(self.background_process);
        drop(self.watch);
    }
}

#[track_caller]
pub(super) fn assert_streams_work<'a>(
    node: &Node,
    users: impl IntoIterator<Item = &'a mut User>,
    after: &str,
) {
    let mut closed = Vec::new();
    for User { name, streams, .. } in users {
        for stream in streams {
            if !stream.carries_data(node) {
                let last_words = stream.last_words();
                closed.push(format!("{name}'s {:?}: {last_words}", stream.kind));
            }
        }
    }
    assert!(closed.is_empty(), "closed after {after}: {closed:#?}");
}

/// Waits until no credential that the users have now could keep a stream open.
pub(super) fn outlast_credentials(users: &[User]) {
    let expiries = users.iter().map(User::credential_expiry);
    outlast_grace_period(expiries.max().expect("there are users"));
}

fn outlast_grace_period(start: i64) {
    until("the grace period has ended", || unix_time() > start + GRACE);
}
