//! `gateway.streams.drainTimeout` on a node: what outlasts a replica's replacement, and what ends a
//! drain.

use std::time::Duration;

use harness::client::machine::Machine;
use harness::client::stream::{Stream, StreamKind};
use harness::idp::Idp;
use harness::kubernetes::helm::Release;
use harness::kubernetes::node::Node;
use harness::system::paths::binary;
use harness::system::process::{until, within};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::PROPAGATION_TIMEOUT;
use serde_json::json;

use super::day::{User, assert_streams_work, outlast_credentials};
use super::helm::prepare;
use super::offboarding::LIFETIMES;
use super::recording::RECIPIENT;
use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("drain");

const IMAGE: &str = "gatepass-issuer:drain";
const DRAIN: &str = "gateway.streams.drainTimeout=1h,config.limits.shutdownTimeout=2s";
const SUDO_ROLE: &str = "sudo[0].role=debug,sudo[0].for={dev},sudo[0].login.maxAge=off";
const ISSUER: &str = "exec deploy/gatepass -- /gatepass-issuer";
const CONFIG: &str = "--config /etc/gatepass/issuer.yaml";

#[test]
#[ignore = "node: needs a node and Helm"]
fn shells_outlast_a_rollout_and_close_only_with_their_account() {
    let node = Node::shared();
    Stream::start_pod(node);

    // Every renewal needs a new ID token.
    let idp = Idp::start_another_for_pods(&DIRS.dir("idp"));
    idp.set(&json!({"ttl": {"IdToken": 60}}));
    node.load_issuer_as(IMAGE, &binary("gatepass-issuer"), &idp.ca_file);
    let release = Release::new(node, &idp, "drain", 30_488);
    let values = format!("--wait --set 'image={IMAGE},{LIFETIMES},{DRAIN},{SUDO_ROLE}'");
    release.helm("install", &values);

    let mut users = ["wanda", "diego", "bella"].map(|name| User::log_in(&release, name));
    for user in &mut users {
        user.open_streams(&[StreamKind::Shell, StreamKind::PortForward]);
    }
    let machine = &users[0].machine;
    let mut others = [StreamKind::Watch, StreamKind::Logs].map(|kind| open(machine, kind));
    let mut sudo_shell = open_sudo_shell(machine);

    // Only the streams that the new replicas keep authorizing outlast `limits.shutdownTimeout`.
    let old_pods = pods(&release);
    release.helm("upgrade", &format!("{values} --set podAnnotations.new=yes"));
    until("the watch and the log have ended", || {
        others.iter_mut().all(Stream::has_ended)
    });
    sudo_shell.wait_for("the replica is restarting");

    // A draining replica follows a rotation, and does not delay it.
    release.kubectl(&format!("{ISSUER} rotate {CONFIG}"));
    for _ in 0..3 {
        outlast_credentials(&users);
        assert_streams_work(node, &mut users, "a rollout");
    }

    let report = release.kubectl(&format!("{ISSUER} check --online {CONFIG}"));
    assert_contains(&report, "every address in listen.replicas responds");
    let [mut wanda, mut diego, mut bella] = users;
    let activity = wanda.machine.gatepass(&["who", "diego", "-o", "json"]);
    assert_contains(&activity.expect_ok().stdout, "/pods/streams/exec");

    idp.set(&json!({"disabled": ["diego"]}));
    let block = ["revoke", "--user=bella", "--block"];
    wanda.machine.gatepass(&block).expect_ok();
    within(
        PROPAGATION_TIMEOUT,
        "the blocked user's streams close",
        || bella.streams.iter_mut().all(Stream::has_ended),
    );
    bella.assert_streams_close("revoked");
    diego.assert_streams_close("your session was not renewed in time");
    assert_streams_work(node, [&mut wanda], "the others' loss of access");

    wanda.streams.clear();
    until("the old pods have exited", || {
        pods(&release).iter().all(|pod| !old_pods.contains(pod))
    });
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn operator_ends_a_drain() {
    let release = prepare("drain-end", 30_489);
    Stream::start_pod(release.node);
    let values = format!("--wait --set replicas=1,preStopSeconds=1,{DRAIN}");
    release.helm("install", &values);
    let user = User::log_in(&release, "edna").machine;

    for flags in ["--grace-period=1", "--force"] {
        let (mut shell, pod) = drain_with_a_shell(&release, &user);
        release.kubectl(&format!("delete pod {pod} --wait=false {flags}"));
        assert_closes(&mut shell, flags);
    }

    let (mut shell, _) = drain_with_a_shell(&release, &user);
    release.kubectl(&format!("{ISSUER} rotate --emergency {CONFIG}"));
    within(PROPAGATION_TIMEOUT, "the old keys' shell closes", || {
        shell.has_ended()
    });
    assert_contains(&shell.last_words(), "no longer trusts");
    user.gatepass(&["login"]).expect_ok();

    let (mut shell, _) = drain_with_a_shell(&release, &user);
    let recording = format!(
        "config.recording.storage=/run/shells,config.recording.recipients={{{RECIPIENT}}},\
         extraVolumes[0].name=shells,extraVolumes[0].emptyDir.medium=Memory,\
         extraVolumeMounts[0].name=shells,extraVolumeMounts[0].mountPath=/run/shells"
    );
    release.helm("upgrade", &format!("{values} --set '{recording}'"));
    assert_closes(&mut shell, "turning recording on");

    // This shell is recorded, also while its replica drains.
    let (mut shell, _) = drain_with_a_shell(&release, &user);
    release.shell("helm uninstall gatepass --namespace drain-end");
    assert_closes(&mut shell, "helm uninstall");
}

fn open(user: &Machine, kind: StreamKind) -> Stream {
    until("the stream opens", || Stream::open(user, kind).ok())
}

fn open_sudo_shell(user: &Machine) -> Terminal {
    let command = "gatepass sudo --reason=test -- kubectl exec -it streams -- sh";
    let mut shell = Terminal::start(user.command("kubectl").args(command.split(' ')));
    shell.wait_for("/ # ");
    shell
}

/// The names of the issuer's pods, including those that are terminating.
fn pods(release: &Release<'_>) -> Vec<String> {
    let names = release.kubectl(
        "get pods --selector app.kubernetes.io/name=gatepass \
         -o 'jsonpath={.items[*].metadata.name}'",
    );
    names.split_whitespace().map(str::to_owned).collect()
}

/// Opens a shell at the only replica, and replaces that replica. Returns the shell and the name of
/// the draining pod.
fn drain_with_a_shell(release: &Release<'_>, user: &Machine) -> (Stream, String) {
    let [pod] = until("one replica is left", || {
        <[String; 1]>::try_from(pods(release)).ok()
    });
    let mut shell = open(user, StreamKind::Shell);

    release.kubectl("rollout restart deployment gatepass");
    release.kubectl("rollout status deployment gatepass");
    until("the old replica drains", || {
        release.kubectl(&format!("logs {pod}")).contains("draining")
    });

    assert!(shell.carries_data(release.node), "{}", shell.last_words());
    (shell, pod)
}

/// The limit is far below the drain's timeout, and allows for a name server's cache.
#[track_caller]
fn assert_closes(shell: &mut Stream, cause: &str) {
    let condition = format!("the shell closes after {cause}");
    within(Duration::from_secs(90), &condition, || shell.has_ended());
}
