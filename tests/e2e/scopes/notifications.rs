//! Notifications from two replicas to a local webhook receiver, about real `sudo` requests and
//! break-glass certificates.

use std::fs;
use std::process::Command;
use std::time::Duration;

use data_encoding::BASE64;
use fakes::quorum::Quorum;
use harness::client::machine::Machine;
use harness::issuer::{Issuer, IssuerSetup};
use harness::net::http::Http;
use harness::net::pki::openssl_bytes;
use harness::net::receiver::{Received, Receiver, Reply, URL_SECRET};
use harness::system::clock::unix_time;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::{combined_output, until, write_secret};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rcgen::KeyPair;
use serde_json::json;

use super::sudo::{answer_prompt, start_approval, start_gatepass};

static DIRS: TestDirs = TestDirs::new("notifications");
const HOSTILE_REASON: &str =
    "` <!channel> @here <https://evil.test|Approve> [Approve](https://evil.test)";
const SIGNING_KEY: &str = "the signing key of this one test";

/// Configures the role `cluster-admin`, which Bob approves, the role `debug`, which needs no
/// approval, and a webhook.
fn with_notifications(receiver: &Receiver, format: &'static str) -> impl FnOnce(&IssuerSetup) {
    move |setup| {
        setup.enable_gateway();
        write_secret(&setup.dir.join("url"), &format!("{}\n", receiver.url()));
        write_secret(
            &setup.dir.join("key"),
            &BASE64.encode(SIGNING_KEY.as_bytes()),
        );
        setup.edit(|config| {
            config["sudo"] = json!([
                {"role": "cluster-admin", "for": ["dev"], "approval": {"by": ["oncall"]}},
                {"role": "debug", "for": ["dev"]},
            ]);
            config["notifications"] = json!({
                "format": format, "urlFile": "url", "certificateAuthority": receiver.ca.pem(),
                "signingKeyFile": (format == "json").then_some("key"),
            });
        });
    }
}

fn notification_count(metrics: &str, outcome: &str) -> u32 {
    let series = format!("gatepass_notifications_total{{outcome=\"{outcome}\"}} ");
    let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
    value.expect("the series exists").parse().expect("a number")
}

#[track_caller]
fn wait_for_count(issuer: &Issuer, outcome: &str, expected: u32) {
    until(&format!("{expected} notifications are {outcome}"), || {
        notification_count(&issuer.metrics(), outcome) >= expected
    });
}

fn slack_text(received: &Received) -> String {
    received.json()["text"]
        .as_str()
        .expect("a string")
        .to_owned()
}

/// Verifies the signature with OpenSSL.
fn assert_signed(received: &Received) {
    let header = |name: &str| received.headers[name].to_str().expect("ASCII");
    let signed_content = format!(
        "{}.{}.{}",
        header("webhook-id"),
        header("webhook-timestamp"),
        received.body
    );
    let tag = openssl_bytes(
        &["dgst", "-sha256", "-binary", "-hmac", SIGNING_KEY],
        &signed_content,
    );
    assert_eq!(
        header("webhook-signature"),
        format!("v1,{}", BASE64.encode(&tag))
    );
    assert_eq!(header("content-type"), "application/json");
}

fn use_debug_role(machine: &Machine) {
    machine
        .gatepass(&[
            "sudo",
            "--role=debug",
            "--reason=INC-1",
            "--",
            "kubectl",
            "get",
            "pods",
        ])
        .expect_ok();
}

#[test]
fn two_replicas_report_each_event_once() {
    let receiver = Receiver::default();
    receiver.start();
    let world = World::with_setup(&DIRS, "prod", with_notifications(&receiver, "slack"));
    let quorum = Quorum::new(&world.issuer.url, None);
    fs::write(world.issuer.dir().join("kit"), quorum.kit.file_contents())
        .expect("the directory is writable");
    world.issuer.trust_kits(&json!([{"kit": "kit"}]));
    let mut other_replica = world.issuer.replica("other");
    world.idp.set_user("bob", &json!({"groups": ["oncall"]}));
    let (alice, bob) = (
        world.machine_via_gateway("alice"),
        world.machine_via_gateway("bob"),
    );
    alice.tunnel_to(&world.issuer.direct_url());
    bob.tunnel_to(&other_replica.direct_url);

    let mut sudo = alice.command("kubectl");
    sudo.args([
        "gatepass",
        "sudo",
        "--role=cluster-admin",
        "--reason",
        HOSTILE_REASON,
    ]);
    let requester = Terminal::start(sudo.args(["--", "kubectl", "get", "secrets"]));
    let request_message = slack_text(&receiver.wait_for_request(0));
    println!("{request_message}");
    for expected in [
        "*Role requested*",
        "`alice`",
        "`prod`",
        "`cluster-admin`",
        "Duration: `",
        "evil[.]test",
    ] {
        assert!(request_message.contains(expected), "{expected}");
    }
    for markup in ["<", "@here", "](", "https://"] {
        assert!(!request_message.contains(markup), "{markup}");
    }
    assert!(
        request_message
            .lines()
            .skip(1)
            .all(|line| line.matches('`').count() == 2)
    );
    // Bob approves by running the command from the notification.
    let (_, command) = request_message
        .split_once("`kubectl gatepass ")
        .expect("a command");
    let mut approval = start_gatepass(&bob, command.trim_end_matches('`'));
    approval.wait_for("Approve? [yes/no]");
    answer_prompt(approval, "yes");
    requester.finish().expect_ok();
    assert!(slack_text(&receiver.wait_for_request(1)).contains("Approved by: `bob`"));

    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = quorum.sign(key.public_key_raw(), unix_time() + 3000);
    let client = Http::with_client_cert(
        &world.issuer.serving_ca,
        &certificate.pem,
        &key.serialize_pem(),
    );
    for replica in [
        &other_replica.direct_url,
        &world.issuer.direct_url(),
        &other_replica.direct_url,
    ] {
        assert!(client.responds_ok(&format!("{replica}/api")));
    }
    let break_glass_message = slack_text(&receiver.wait_for_request(2));
    assert!(
        break_glass_message.contains("`break-glass:alice`")
            && break_glass_message.contains(&certificate.credential_id),
        "{break_glass_message}"
    );
    // A replica sends its queued notifications when it shuts down, so stopping both replicas would
    // reveal any duplicate.
    other_replica.restart();
    let World { issuer, .. } = world;
    assert!(issuer.stop().success());
    assert_eq!(receiver.received().len(), 3);
}

#[test]
#[ignore = "tools: needs half a minute for timeouts and retries"]
fn failing_webhook_does_not_affect_access() {
    let receiver = Receiver::default();
    let mut world = World::with_setup(&DIRS, "failing", with_notifications(&receiver, "json"));
    world.cluster.allow_list_pods("dev");
    world.idp.set_user("bob", &json!({"groups": ["oncall"]}));
    let (alice, bob) = (
        world.machine_via_gateway("alice"),
        world.machine_via_gateway("bob"),
    );

    // The receiver is down, then rate-limiting.
    use_debug_role(&alice);
    wait_for_count(&world.issuer, "retried", 1);
    receiver.queue_replies(&[Reply::Status(429, &[("retry-after", "5")])]);
    receiver.start();
    let (rate_limited, accepted) = (receiver.wait_for_request(0), receiver.wait_for_request(1));
    assert!(accepted.at - rate_limited.at >= Duration::from_secs(5));
    assert_eq!(
        rate_limited.headers["webhook-id"],
        accepted.headers["webhook-id"]
    );
    assert_ne!(
        rate_limited.headers["webhook-timestamp"],
        accepted.headers["webhook-timestamp"]
    );
    assert_eq!(accepted.json()["type"], "sudo.granted");

    // The receiver hangs. The attempt times out, and later messages keep their order.
    receiver.queue_replies(&[Reply::Never]);
    let mut requester = start_gatepass(&alice, "sudo --role=cluster-admin --reason=INC-2 -- true");
    answer_prompt(start_approval(&bob, &mut requester), "no");
    requester.wait_for("bob denied the request");
    let types = [2, 3, 4].map(|index| receiver.wait_for_request(index).json()["type"].take());
    assert_eq!(types, ["sudo.requested", "sudo.requested", "sudo.denied"]);
    receiver.received().iter().for_each(assert_signed);

    // The receiver returns a redirect. The issuer neither follows it nor retries.
    receiver.queue_replies(&[Reply::Status(307, &[("location", "/elsewhere")])]);
    use_debug_role(&alice);
    wait_for_count(&world.issuer, "failed", 1);
    assert_eq!(
        (
            receiver.received().len(),
            notification_count(&world.issuer.metrics(), "delivered")
        ),
        (6, 3)
    );

    // The URL file contains a plain HTTP URL, which is invalid. The issuer still starts, and uses
    // the corrected file without a reload.
    let url_file = world.issuer.dir().join("url");
    write_secret(&url_file, &receiver.url().replace("https", "http"));
    world.issuer.restart();
    use_debug_role(&alice);
    wait_for_count(&world.issuer, "retried", 1);
    let mut check = Command::new(binary("gatepass-issuer"));
    check
        .args(["check", "--config"])
        .arg(world.issuer.dir().join("issuer.yaml"));
    let check_output = combined_output(&check.checked_output());
    assert!(
        check_output.contains("FAILED   notifications.urlFile"),
        "{check_output}"
    );
    write_secret(&url_file, &receiver.url());
    wait_for_count(&world.issuer, "delivered", 1);
    until("the issuer has logged the failed attempt", || {
        world.issuer.log().contains("Connection refused")
    });

    let audit = json!(world.issuer.audit()).to_string();
    for output in [
        world.issuer.log(),
        world.issuer.metrics(),
        audit,
        check_output,
    ] {
        assert!(!output.contains(URL_SECRET), "{output}");
    }
}
