//! Two issuer replicas lose their connection to the API server from which they read revocations,
//! while a third stays connected. Each replica is the authorization webhook of a separate API
//! server.

use std::time::{Duration, Instant};

use gatepass_api::Code;
use harness::client::cert_client::CertClient;
use harness::issuer::Replica;
use harness::issuer::exchange::ManualLogin;
use harness::operator::Operator;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("partition");

#[test]
#[ignore = "tools: needs minutes of real time"]
fn partitioned_replica_does_not_delay_revocation() {
    let world = World::with_webhooks(&DIRS, "partition", |_| {});
    let connected_api = &world.cluster;
    connected_api.allow_list_pods("dev");
    let (line, kubeconfig) = connected_api.line();
    let use_line = |mode: &'static str, config: &mut Value| {
        config["revocation"] = json!({"mode": mode, "kubeconfig": kubeconfig});
    };
    let best_effort_replica = world
        .issuer
        .replica_with("replica", |config| use_line("best-effort", config));
    let strict_replica = world
        .issuer
        .replica_with("strict", |config| use_line("strict", config));
    let best_effort_api = connected_api.another_api_server(
        &world.dir.join("best-effort-api"),
        &best_effort_replica.api_server_files,
    );
    let strict_api = connected_api.another_api_server(
        &world.dir.join("strict-api"),
        &strict_replica.api_server_files,
    );
    let login = ManualLogin::new(&world.idp, "alice");
    let request_credential = |upstream: &str| login.credential_at(upstream, &world.issuer);
    let alice = CertClient::new(
        request_credential(&world.issuer.direct_url()).expect("a certificate is issued"),
        connected_api,
    );
    for cluster in [connected_api, &best_effort_api, &strict_api] {
        alice
            .for_cluster(cluster)
            .wait_for_status(200, Instant::now());
    }

    line.stall();
    let disconnected_at = Instant::now();
    let operator = Operator::new(&world);
    operator
        .run(&["revoke", "--user", "alice", "--reason", "stolen"])
        .expect_ok();
    let (latency, _) = alice.wait_for_status(403, Instant::now());
    assert_no_long_delay("the first denial", latency);
    assert_eq!(
        alice.for_cluster(&best_effort_api).list_pods().status,
        200,
        "the partitioned replica has not seen the revocation"
    );
    // The partitioned replica still issues a new certificate, but the connected replica must deny
    // requests that use it.
    let renewed = request_credential(&best_effort_replica.direct_url)
        .expect("the partitioned replica has not seen the revocation");
    let renewed = CertClient::new(renewed, connected_api);
    let response = renewed.list_pods();
    assert_eq!(
        response.status, 403,
        "the connected replica denies at once: {response:?}"
    );
    assert!(
        response
            .message
            .ends_with("access was revoked: stolen; log in again: kubectl gatepass login"),
        "{response:?}"
    );
    request_credential(&world.issuer.direct_url())
        .expect_err("the connected replica refuses")
        .expect_refused(&Code::Revoked);

    let revocation_state = |replica: &Replica| replica.readiness().json()["revocation"].clone();
    until("the strict replica becomes unready", || {
        strict_replica.readiness().status == 503
    });
    request_credential(&strict_replica.direct_url)
        .expect_err("the strict replica refuses")
        .expect_refused(&Code::RevocationViewStale);
    // The webhook call fails, so the API server applies `failurePolicy: Deny` and returns a server
    // error.
    assert_eq!(alice.for_cluster(&strict_api).list_pods().status, 500);
    until("the best-effort replica reports stale revocations", || {
        revocation_state(&best_effort_replica)["stale"] == true
    });
    assert_eq!(best_effort_replica.readiness().status, 200);
    until("a minute has passed", || {
        disconnected_at.elapsed() > Duration::from_secs(60)
    });
    assert!(
        revocation_state(&best_effort_replica)["ageSeconds"]
            .as_i64()
            .expect("a number")
            > 50,
        "{}",
        revocation_state(&best_effort_replica)
    );

    // After 30 seconds, the best-effort replica also admits nobody.
    let response = alice.for_cluster(&best_effort_api).list_pods();
    assert!(
        response.message.contains("cannot read revocations"),
        "{response:?}"
    );
    request_credential(&best_effort_replica.direct_url)
        .expect_err("the best-effort replica refuses")
        .expect_refused(&Code::RevocationViewStale);

    line.resume();
    let reconnected_at = Instant::now();
    until("both replicas have recovered", || {
        revocation_state(&best_effort_replica)["stale"] == false
            && strict_replica.readiness().status == 200
    });
    for cluster in [&best_effort_api, &strict_api] {
        let (_, response) = alice
            .for_cluster(cluster)
            .wait_for_status(403, reconnected_at);
        assert!(
            response
                .message
                .ends_with("access was revoked: stolen; log in again: kubectl gatepass login"),
            "{response:?}"
        );
        assert_eq!(renewed.for_cluster(cluster).list_pods().status, 403);
    }
}
