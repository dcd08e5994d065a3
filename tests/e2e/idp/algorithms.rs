//! A real identity provider that signs its tokens with a recent algorithm.

use std::sync::Arc;

use gatepass_api::path;
use harness::client::dashboard;
use harness::idp::{CLIENT_ID, Idp};
use harness::issuer::IssuerSetup;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("token_algorithms");

fn start_world(name: &'static str, algorithm: &str) -> World {
    let (dir, cluster) = (DIRS.dir(name), Arc::clone(DIRS.shared_cluster()));
    cluster.allow_list_pods("dev");
    let idp = Idp::start_with_algorithm(&dir.join("idp"), algorithm);

    let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp);
    setup.enable_gateway();
    dashboard::enable(&setup);
    setup.edit(|config| config["sudo"] = json!([{"role": "debug", "for": ["dev"]}]));
    let issuer = setup.for_cluster(&cluster).serve_with_clock(None);

    idp.set(&json!({
        "ttl": {"IdToken": 2},
        "webRedirect": format!("{}/v1/callback", issuer.url),
        "backchannelUri": format!("{}{}", issuer.url, path::BACKCHANNEL_LOGOUT),
        "backchannelCa": issuer.serving_ca,
    }));
    World {
        issuer,
        idp,
        cluster,
        clock: None,
        dir,
    }
}

fn assert_every_flow_works(world: &World, name: &'static str) {
    // The logout below stays in the shared cluster, so each test has a user of its own.
    world.idp.set_user(name, &json!({"groups": ["dev"]}));
    let user = world.machine_via_gateway(name);
    until("the session was refreshed", || {
        user.kubectl(&["get", "pods"]).expect_ok();
        user.forget_credential();
        world.idp.stats().refreshes() > 0
    });
    assert_eq!(user.opened_urls().len(), 1);

    world.idp.set(&json!({"ttl": {"IdToken": 600}}));
    user.gatepass(&["sudo", "--reason=INC-1", "--", "kubectl", "get", "pods"])
        .expect_ok();

    let cookie = dashboard::log_in(world, name);
    let dashboard_status = || {
        let url = format!(
            "{}/ui/clusters/main/api/v1/namespaces/default/pods",
            world.issuer.url
        );
        let headers = [
            ("cookie", cookie.as_str()),
            ("sec-fetch-site", "same-origin"),
            ("sec-fetch-dest", "empty"),
        ];
        let response = world.issuer.http.send("GET", &url, &headers, Vec::new());
        response.expect("the issuer responds").status
    };
    assert_eq!(dashboard_status(), 200);

    world.idp.back_channel_logout(name, CLIENT_ID);
    assert_eq!(dashboard_status(), 403);
}

/// ML-DSA-87 has the longest keys and signatures.
#[test]
#[ignore = "tools: needs Node.js 26"]
fn every_flow_accepts_ml_dsa() {
    assert_every_flow_works(&start_world("ml-dsa", "ML-DSA-87"), "milo");
}

#[test]
#[ignore = "tools: needs Node.js 26"]
fn every_flow_accepts_the_name_ed25519() {
    assert_every_flow_works(&start_world("ed25519", "Ed25519"), "edda");
}
