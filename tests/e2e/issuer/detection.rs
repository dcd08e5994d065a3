//! Findings that the issuer derives from a real API server's audit events about certificate use.

use std::time::Instant;

use gatepass_api::path;
use harness::client::cert_client::CertClient;
use harness::issuer::Issuer;
use harness::issuer::findings::{credential_id, findings, findings_for, set_expected_users};
use harness::issuer::interceptor::Interceptor;
use harness::kubernetes::cluster::Cluster;
use harness::net::http::Http;
use harness::net::pki::{Identity, TestCa};
use harness::net::tls::alert;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rustls::AlertDescription;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("detection");

/// Uses certificates that the issuer did not sign. `session_marker` is from a login by Alice.
fn assert_foreign_certificates_cause_findings(
    cluster: &Cluster,
    issuer: &Issuer,
    session_marker: &str,
) {
    let foreign = "foreign-certificate";
    let (bad_user, bad_group) = ("unexpected-username", "unexpected-group");

    for (username, groups, expected) in [
        ("alice", &["dev"][..], &[foreign][..]),
        ("alice", &["dev", "accounting"], &[foreign, bad_group]),
        ("mallory", &["dev"], &[foreign, bad_user]),
        (
            "system:serviceaccount:kube-system:default",
            &[],
            &[foreign, bad_user],
        ),
        // An audit policy that excluded requests from these system groups would miss the next two
        // certificates.
        ("alice", &["system:serviceaccounts"], &[foreign, bad_group]),
        ("alice", &["system:nodes"], &[foreign, bad_group]),
        ("system:kube-scheduler", &["system:masters"], &[bad_group]),
        (
            "kubernetes-admin",
            &["kubeadm:cluster-admins"],
            &[foreign, bad_group, bad_user],
        ),
        // Alice's session marker, with another username or with other groups.
        ("bob", &["dev", session_marker], &[foreign]),
        ("alice", &["ops", session_marker], &[foreign]),
        (
            "alice",
            &["system:masters", session_marker],
            &[foreign, bad_group],
        ),
        (
            "break-glass:carol",
            &["gatepass:break-glass"],
            &["break-glass-used"],
        ),
    ] {
        let identity = cluster.issue_certificate(username, groups);
        let id = credential_id(&identity);
        let client = CertClient::new(identity, cluster);

        client.list_pods();
        until(
            &format!("{username} {groups:?} causes the expected findings"),
            || findings_for(issuer, &id) == expected,
        );

        // A finding is reported once, however often the certificate is used.
        client.list_pods();
    }
}

fn assert_no_duplicate_findings(records: &[Value]) {
    let mut finding_keys: Vec<_> = records
        .iter()
        .map(|record| {
            (
                record["finding"].to_string(),
                record["credential_id"].to_string(),
            )
        })
        .collect();
    let count = finding_keys.len();

    finding_keys.sort_unstable();
    finding_keys.dedup();
    assert_eq!(finding_keys.len(), count, "{records:#?}");
}

#[test]
fn detects_suspicious_certificates_at_first_use() {
    let world = World::with_webhooks(&DIRS, "suspicious", |setup| setup.edit(set_expected_users));
    let (cluster, issuer) = (&world.cluster, &world.issuer);
    world.idp.set_user("alice", &json!({"groups": ["dev"]}));
    let alice = world.machine("alice");
    let user = alice.whoami();
    let session_marker = user["groups"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(Value::as_str)
        .find(|group| group.starts_with("gatepass:session:"))
        .expect("a marker");

    assert_foreign_certificates_cause_findings(cluster, issuer, session_marker);

    // Alice's own certificate causes no finding until it is revoked by credential ID.
    cluster.allow_list_pods("dev");
    let client = CertClient::from_machine(&alice, issuer, cluster);
    client.wait_for_status(200, Instant::now());
    let id = credential_id(&client.identity);
    assert_eq!(findings_for(issuer, &id), [""; 0]);

    let spec = json!({"target": {"credentialId": id}, "loggedInBefore": "2100-01-01T00:00:00Z"});
    cluster.revoke("leaked", &spec);
    client.wait_for_status(403, Instant::now());
    until("the revoked credential causes a finding", || {
        findings_for(issuer, &id) == ["known-bad-credential"]
    });

    let records = findings(issuer);
    let record = records
        .iter()
        .find(|record| record["credential_id"] == id)
        .expect("the credential has an audit record");
    assert_eq!(record["user"], "alice");
    assert_eq!(record["session"], json!(client.certificate_info().session));
    assert_eq!(record["source_ips"], "127.0.0.1");
    assert_eq!(record["verb"], "list");
    assert!(
        !record.to_string().contains(session_marker),
        "the session marker's HMAC tag must not be logged"
    );
    assert_no_duplicate_findings(&records);

    let metrics = issuer.metrics();
    assert_contains(
        &metrics,
        "\ngatepass_findings_total{finding=\"known-bad-credential\"} 1\n",
    );
    assert_contains(&metrics, "\ngatepass_audit_events_unreadable_total 0\n");
}

#[test]
fn webhooks_accept_only_apiserver_clients() {
    let client_ca = TestCa::new("API servers of the test");
    let world = World::with_webhooks(&DIRS, "webhook-clients", |setup| {
        let path = setup.dir.join("own-ca.crt");
        std::fs::write(&path, client_ca.pem()).expect("the file is writable");
        setup.edit(|config| config["webhooks"]["clients"]["ca"] = json!(path));
    });
    let issuer = &world.issuer;
    let (url, ca) = (
        format!("https://{}", issuer.webhooks_address()),
        issuer.webhooks_ca(),
    );

    let alice = CertClient::from_machine(&world.machine("alice"), issuer, &world.cluster);
    let signed_by_cluster_ca = world.cluster.issue_certificate("kube-apiserver", &[]);
    let api_server = client_ca.client("kube-apiserver", "x");
    let mallory = client_ca.client("mallory", "x");

    let events = json!({"kind": "EventList", "apiVersion": "audit.k8s.io/v1", "items": []});
    let review = json!({
        "kind": "SubjectAccessReview",
        "apiVersion": "authorization.k8s.io/v1",
        "spec": {"user": "x"},
    });
    for (path, body) in [("/v1/audit", &events), ("/v1/authorize", &review)] {
        let send = |http: &Http| {
            let json = [("content-type", "application/json")];
            http.send(
                "POST",
                &format!("{url}{path}"),
                &json,
                body.to_string().into(),
            )
            .map(|response| response.status)
        };
        let with_identity =
            |identity: &Identity| Http::with_client_cert(&ca, &identity.certificate, &identity.key);
        assert_eq!(send(&with_identity(&api_server)), Ok(200), "{path}");
        assert_eq!(send(&with_identity(&mallory)), Ok(403), "{path}");
    }

    // All other clients are rejected during the TLS handshake.
    let tls_alert = |identity| alert(&ca, identity, &issuer.webhooks_address());
    assert_eq!(
        tls_alert(Some(&signed_by_cluster_ca)),
        Some(AlertDescription::UnknownCA)
    );
    assert_eq!(
        tls_alert(Some(&alice.identity)),
        Some(AlertDescription::UnknownCA)
    );
    assert_eq!(tls_alert(None), Some(AlertDescription::CertificateRequired));
}

/// An attacker with the serving key must not be able to impersonate the webhook, because a forged
/// response could allow any request.
#[test]
fn serving_key_cannot_impersonate_webhook() {
    let mut interceptor = None;
    let world = World::with_setup(&DIRS, "interceptor", |issuer| {
        interceptor = Some(Interceptor::start(issuer))
    });
    let url = format!(
        "{}{}",
        interceptor.expect("the server listens").url(),
        path::CLUSTER
    );
    assert!(
        world.issuer.http.responds_ok(&url),
        "users trust the interceptor"
    );
    let api_server = Http::trusting(&world.issuer.webhooks_ca());
    let refused = api_server
        .send("GET", &url, &[], Vec::new())
        .map(|response| response.status);
    assert!(
        refused
            .as_ref()
            .is_err_and(|error| error.contains("UnknownIssuer")),
        "{refused:?}"
    );
}
