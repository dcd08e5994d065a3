//! How real clients authenticate at the gateway, and what they see when it refuses them.

use harness::net::http::{Http, free_port, runtime};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::assert_contains;
use crate::gateway::open_requests;
use crate::gateway::renewal::allow_watches;

static DIRS: TestDirs = TestDirs::new("credentials");
const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn certificate_alone_authenticates_until_it_is_revoked() {
    let world = World::behind_gateway(&DIRS, "certificate");
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_via_gateway("alice");
    let user = alice.whoami();

    // Without the gateway token, the certificate identifies the same user.
    let (http, _) = alice.credential_at_gateway(&world.issuer);
    let url = &world.issuer.url;
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let reviews = format!("{url}/apis/authentication.k8s.io/v1/selfsubjectreviews");
    let headers = [("content-type", "application/json")];
    let response = http.send("POST", &reviews, &headers, review.to_string().into());
    assert_eq!(
        response.expect("a response").json()["status"]["userInfo"],
        user
    );

    // Revoking the certificate closes its watch.
    let _runtime_guard = runtime().enter();
    let watch = http.open(&format!("{url}{PODS}?watch=true"), &[]);
    assert!(watch.status().is_success(), "{watch:?}");
    let id = &user["extra"]["authentication.kubernetes.io/credential-id"][0];
    let spec = json!({"target": {"credentialId": id}, "reason": "laptop stolen"});
    world.cluster.revoke("certificate-alone", &spec);
    until("the watch is closed", || {
        open_requests(&world.issuer.metrics()) == 0
    });

    // An empty cache makes kubectl fail during discovery. It hides the body of a 401 there, so the
    // reason must come from the gateway's `Warning` header.
    let cache = format!("--cache-dir={}", alice.dir.join("empty-cache").display());
    let stderr = alice
        .kubectl_without_terminal(&["get", "pods", &cache])
        .stderr;
    assert_contains(&stderr, "access was revoked: laptop stolen");

    assert_ne!(
        alice.whoami()["extra"],
        user["extra"],
        "the session gets another certificate"
    );
}

/// kubectl runs the plugin twice for a manifest on standard input, as it does after a 401.
#[test]
fn piped_manifest_issues_no_certificate() {
    let world = World::behind_gateway(&DIRS, "piped");
    world.idp.set_user("piper", &json!({}));
    allow_watches(&world.cluster, "piper");
    let piper = world.machine_via_gateway("piper");
    piper.whoami();

    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "piped"}});
    let script = format!("echo '{manifest}' | kubectl apply -f -");
    let stderr = piper
        .run(piper.command("sh").args(["-c", &script]))
        .expect_ok()
        .stderr;
    assert!(
        stderr.contains("checked whether the cluster rejects"),
        "{stderr}"
    );

    let records = world.issuer.audit().into_iter();
    let issued = records.filter(|record| record["event"] == "certificate.issued");
    assert_eq!(issued.count(), 1);
}

#[test]
fn shell_completion_does_not_wait_for_a_probe() {
    let world = World::behind_gateway(&DIRS, "completion");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();

    // The plugin recognizes completion by an argument of one of its ancestors.
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "piped"}});
    let script = format!("echo '{manifest}' | kubectl apply -f -; true");
    for (argument, sends_probe) in [("__complete", false), ("other", true)] {
        let output = alice.run(alice.command("sh").args(["-c", &script, argument]));

        let has_probed = output.stderr.contains("whether the cluster rejects");
        assert_eq!(has_probed, sends_probe, "{output:?}");
    }
}

#[test]
fn rejected_command_of_revoked_session_starts_no_login() {
    let world = World::behind_gateway(&DIRS, "revoked-session");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let (http, _) = alice.credential_at_gateway(&world.issuer);
    let status = alice.gatepass(&["status", "-o", "json"]).json();
    let spec = json!({"target": {"session": status[0]["credential"]["session"]}, "reason": "left"});
    world.cluster.revoke("no-recovery", &spec);
    until("the gateway rejects the credential", || {
        let response = http.send(
            "GET",
            &format!("{}{PODS}", world.issuer.url),
            &[],
            Vec::new(),
        );
        response.is_ok_and(|response| response.status == 401)
    });
    let cache = format!("--cache-dir={}", alice.dir.join("empty-cache").display());
    alice
        .kubectl(&["get", "pods", &cache])
        .expect_refused(&["revoked: left"]);
    assert_eq!(
        (alice.opened_urls().len(), world.issuer.issued_count()),
        (1, 1)
    );
}

#[test]
fn running_client_recovers_after_new_login() {
    let world = World::behind_gateway(&DIRS, "login-again");
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let (old_client, token) = alice.credential_at_gateway(&world.issuer);
    // Like k9s, `kubectl proxy` caches its credential until the credential expires or a request
    // gets a 401.
    let port = free_port();
    let _proxy = alice.start_kubectl(&["proxy", &format!("--port={port}")]);
    let lists_pods = || Http::plain().responds_ok(&format!("http://127.0.0.1:{port}{PODS}"));
    until("the proxy lists pods", lists_pods);

    alice.gatepass(&["logout"]).expect_ok();
    alice.gatepass(&["login"]).expect_ok();
    until("the old session gets 401", || {
        let url = format!("{}{PODS}", world.issuer.url);
        let response = old_client.send("GET", &url, &[("authorization", &token)], Vec::new());
        response.is_ok_and(|response| response.status == 401)
    });
    until("the proxy lists pods again", lists_pods);
}

#[test]
fn service_account_token_is_directed_to_the_api_server() {
    let world = World::behind_gateway(&DIRS, "service-account");
    let alice = world.machine_via_gateway("alice");
    world
        .cluster
        .admin_ok(&["create", "serviceaccount", "argocd-manager"]);
    let token = world
        .cluster
        .admin_ok(&["create", "token", "argocd-manager"]);
    let mut kubeconfig = alice.read_kubeconfig();
    kubeconfig["users"][0]["user"] = json!({"token": token.trim()});
    alice.write_kubeconfig(&kubeconfig);
    for command in [["auth", "whoami"], ["get", "pods"]] {
        alice
            .kubectl(&command)
            .expect_refused(&["the API server's own address"]);
    }
}
