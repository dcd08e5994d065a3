//! Revocation objects: the CRD's validation and columns, how quickly changes reach the issuer, and
//! API server and etcd outages.

pub(crate) mod fixture;

use std::time::{Duration, Instant};

use fixture::{
    DIRS, Fixture, apply, apply_rejected, cluster_with_crd, delete, install_crd, revocation,
};
use harness::kubernetes::cluster::Cluster;
use harness::net::http::Http;
use harness::system::process::{until, within};
use harness::system::timing::{PROPAGATION_TIMEOUT, assert_no_long_delay};
use serde_json::{Value, json};

const HALF_SESSION_ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaa";
const REVOCATIONS_PATH: &str = "/apis/gatepass.dev/v1alpha1/revocations";

#[test]
fn crd_rejects_invalid_revocations() {
    let cluster = cluster_with_crd();
    let too_long = "r".repeat(1025);
    let too_long_in_bytes = "ü".repeat(513);
    for (name, spec, phrase) in [
        (
            "two-targets",
            json!({"target": {"user": "alice", "group": "dev"}}),
            "a target must have exactly one of user, subject, uid, group, session and credentialId",
        ),
        (
            "no-target",
            json!({"target": {}}),
            "a target must have exactly one of user, subject, uid, group, session and credentialId",
        ),
        (
            "missing-target",
            json!({"reason": "none"}),
            "spec.target: Required value",
        ),
        (
            "system-user",
            json!({"target": {"user": "system:kube-scheduler"}}),
            "cannot be revoked: that could lock everyone out",
        ),
        (
            "system-group",
            json!({"target": {"group": "system:authenticated"}}),
            "cannot be revoked: that could lock everyone out",
        ),
        (
            "break-glass",
            json!({"target": {"group": "gatepass:break-glass"}}),
            "cannot be revoked: that could lock everyone out",
        ),
        (
            "system-uid",
            json!({"target": {"uid": "system:x"}}),
            "cannot be revoked: that could lock everyone out",
        ),
        (
            "empty-user",
            json!({"target": {"user": ""}}),
            "spec.target.user: Invalid value: \"\": spec.target.user in body should be at least 1 \
             chars long",
        ),
        (
            "upper-case-id",
            json!({"target": {"credentialId": format!("X509SHA256={}", "A".repeat(64))}}),
            "a credential ID must be `X509SHA256=`",
        ),
        (
            "short-session",
            json!({"target": {"session": HALF_SESSION_ID}}),
            "a session ID must be two groups",
        ),
        (
            "subject-without-issuer",
            json!({"target": {"subject": {"subject": "s"}}}),
            "spec.target.subject.issuer: Required value",
        ),
        (
            "long-reason",
            json!({"target": {"user": "alice"}, "reason": too_long}),
            "spec.reason: Too long: may not be more than 1024 bytes",
        ),
        (
            "long-user",
            json!({"target": {"user": too_long}}),
            "spec.target.user: Too long: may not be more than 1024 bytes",
        ),
        (
            "wide-reason",
            json!({"target": {"user": "alice"}, "reason": too_long_in_bytes}),
            "must not be longer than 1024 bytes",
        ),
        (
            "time-without-zone",
            json!({"target": {"user": "alice"}, "loggedInBefore": "2026-11-22T02:00:00"}),
            "spec.loggedInBefore in body should match",
        ),
        (
            "invalid-date",
            json!({"target": {"user": "alice"}, "expiresAt": "2026-13-22T02:00:00Z"}),
            "spec.expiresAt in body must be of type date-time",
        ),
        (
            // The API server itself only checks that a zone offset consists of digits.
            "invalid-zone",
            json!({"target": {"user": "alice"}, "loggedInBefore": "2026-11-22T02:00:00+26:00"}),
            "spec.loggedInBefore in body should match",
        ),
        (
            "blocked-certificate",
            json!({
                "target": {"credentialId": format!("X509SHA256={}", "a".repeat(64))},
                "blockIssuance": true,
            }),
            "blockIssuance cannot be used with a credential ID",
        ),
        (
            "misspelt",
            json!({"target": {"user": "alice"}, "blockissuance": true}),
            "unknown field \"spec.blockissuance\"",
        ),
    ] {
        let output = apply_rejected(cluster, name, &spec);
        assert!(output.contains(phrase), "{name}: {output}");
    }

    apply(
        cluster,
        "immutable-target",
        &json!({"target": {"user": "nobody"}, "reason": "a"}),
    );
    let output = apply_rejected(
        cluster,
        "immutable-target",
        &json!({"target": {"user": "other-user"}}),
    );
    assert!(
        output.contains("a target cannot be changed: delete this revocation and create another"),
        "{output}"
    );
    delete(cluster, "immutable-target");
}

#[test]
fn kubectl_describes_revocations() {
    let cluster = cluster_with_crd();
    let spec = json!({
        "target": {"user": "shown"},
        "loggedInBefore": "2026-11-22T02:00:00Z",
        "blockIssuance": true,
        "expiresAt": "2036-11-23T02:00:00Z",
        "reason": "laptop stolen, ticket 4711",
    });
    apply(cluster, "shown", &spec);

    let out = cluster.admin(&["get", "revocation", "shown"]);
    let table = String::from_utf8_lossy(&out.stdout).into_owned();
    let [header, row]: [Vec<&str>; 2] = table
        .lines()
        .map(|line| {
            line.split("  ")
                .map(str::trim)
                .filter(|cell| !cell.is_empty())
                .collect()
        })
        .collect::<Vec<_>>()
        .try_into()
        .expect("two lines");

    assert_eq!(
        header,
        [
            "NAME",
            "TARGET",
            "LOGGED IN BEFORE",
            "BLOCKS LOGIN",
            "EXPIRES",
            "REASON",
            "STATUS",
            "AGE"
        ]
    );
    assert_eq!(
        row[..6],
        [
            "shown",
            r#"{"user":"shown"}"#,
            "2026-11-22T02:00:00Z",
            "true",
            "2036-11-23T02:00:00Z",
            "laptop stolen, ticket 4711"
        ]
    );
    delete(cluster, "shown");

    let out = cluster.admin(&["explain", "revocation.spec", "--recursive=false"]);
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    for phrase in [
        "The identity or credential to revoke",
        "-required-",
        "The reason that denied users see",
    ] {
        assert!(text.contains(phrase), "{phrase}: {text}");
    }
}

#[test]
fn replicas_follow_revocation_changes_promptly() {
    let fixture = Fixture::new("written", cluster_with_crd(), |_| {});
    let other_webhook = fixture.start_replica("other");

    // Make an untimed write first, because the API server delays writes by two seconds just after a
    // CRD is established.
    apply(
        fixture.cluster,
        "first",
        &json!({"target": {"user": "nobody"}}),
    );

    let uid = json!({"uid": "written-uid"});
    let group = json!({"group": "written-group"});
    let credential_id = format!("X509SHA256={}", "0".repeat(64));
    for (name, target) in [
        ("written-user", json!({"user": "written"})),
        ("written-uid", uid),
        ("written-group", group),
        (
            "written-certificate",
            json!({"credentialId": credential_id}),
        ),
    ] {
        for replica_webhook in [&fixture.webhook, &other_webhook] {
            assert_eq!(
                replica_webhook.denial_reason(
                    "written",
                    "written-uid",
                    "written-group",
                    &credential_id
                ),
                None
            );
        }

        let start = Instant::now();
        apply(
            fixture.cluster,
            name,
            &json!({"target": target, "reason": "laptop stolen, ticket 4711"}),
        );
        for replica_webhook in [&fixture.webhook, &other_webhook] {
            let reason = replica_webhook.until_denied(
                "written",
                "written-uid",
                "written-group",
                &credential_id,
            );
            assert_no_long_delay(name, start.elapsed());
            assert_eq!(
                reason, "Gatepass: access was revoked: laptop stolen, ticket 4711",
                "{name}"
            );
            assert_eq!(
                replica_webhook.denial_reason("other-user", "", "other-group", ""),
                None,
                "{name}: other users are unaffected"
            );
        }

        // Update the reason of the same object.
        apply(
            fixture.cluster,
            name,
            &json!({"target": target, "reason": "found again"}),
        );
        // The timeout is short enough to fail the test if the change depends on a cache expiry or a
        // retry timer.
        within(PROPAGATION_TIMEOUT, "the new reason is reported", || {
            let reason = fixture.webhook.denial_reason(
                "written",
                "written-uid",
                "written-group",
                &credential_id,
            );
            reason.as_deref() == Some("Gatepass: access was revoked: found again")
        });
        fixture.wait_for_accepted_condition(name, "True");

        delete(fixture.cluster, name);
        for replica_webhook in [&fixture.webhook, &other_webhook] {
            // The timeout is short enough to fail the test if the change depends on a cache expiry
            // or a retry timer.
            within(PROPAGATION_TIMEOUT, "access is restored", || {
                let denied = replica_webhook.denial_reason(
                    "written",
                    "written-uid",
                    "written-group",
                    &credential_id,
                );
                denied.is_none()
            });
        }
    }
}

#[test]
fn loads_existing_revocations_at_startup() {
    let cluster = cluster_with_crd();
    apply(cluster, "before", &json!({"target": {"user": "before"}}));
    let fixture = Fixture::new("starts", cluster, |_| {});
    fixture.webhook.until_denied("before", "", "", "");
    fixture.wait_for_accepted_condition("before", "True");
    // Either replica may write the status, but neither rewrites it afterwards.
    let _other_webhook = fixture.start_replica("another");
    let version = || revocation(cluster, "before")["metadata"]["resourceVersion"].take();
    let first_version = version();
    apply(cluster, "after", &json!({"target": {"user": "after"}}));
    fixture.wait_for_accepted_condition("after", "True");
    assert_eq!(version(), first_version, "the status was not rewritten");
    delete(cluster, "before");
    delete(cluster, "after");
}

#[test]
fn reads_all_list_pages_before_serving() {
    let cluster = &Cluster::start(&DIRS.dir("pages-cluster"));
    install_crd(cluster);
    let name = |number| format!("left-{number:04}");
    // Test two list lengths, because the issuer reads a longer list in larger pages.
    for (fixture_name, numbers) in [("small-pages", 0..450), ("large-pages", 450..2450)] {
        let names = numbers.clone().map(name);
        let objects = names.map(|name| {
            harness::kubernetes::cluster::revocation(&name, &json!({"target": {"user": name}}))
        });
        cluster.write_to_etcd("gatepass.dev/revocations", REVOCATIONS_PATH, objects);
        let fixture = Fixture::new(fixture_name, cluster, |_| {});
        for user in (0..numbers.end)
            .step_by(100)
            .chain([numbers.end - 1])
            .map(name)
        {
            assert!(
                fixture.webhook.denial_reason(&user, "", "", "").is_some(),
                "{user}"
            );
        }
    }
}

#[test]
fn revocation_applies_promptly_after_apiserver_restart() {
    let cluster = &Cluster::start(&DIRS.dir("restarted-cluster"));
    install_crd(cluster);
    let fixture = Fixture::new("restarted", cluster, |_| {});
    let administrator = &cluster.administrator;
    let http = Http::with_client_cert(&cluster.ca, &administrator.certificate, &administrator.key);
    let (url, headers) = (
        format!("{}{REVOCATIONS_PATH}", cluster.url),
        [("content-type", "application/json")],
    );
    // Restart the API server.
    cluster.without_api_server(|| {});
    for name in ["first", "second", "third"] {
        let object =
            harness::kubernetes::cluster::revocation(name, &json!({"target": {"user": name}}));
        until("the API server has stored the revocation", || {
            let response = http.send("POST", &url, &headers, object.to_string().into_bytes());
            response.is_ok_and(|response| [201, 409].contains(&response.status))
        });
        let stored_at = Instant::now();
        fixture.webhook.until_denied(name, "", "", "");
        assert_no_long_delay("a revocation just after a restart", stored_at.elapsed());
    }
}

#[test]
fn partition_fails_closed_only_in_strict_mode() {
    let cluster = cluster_with_crd();
    let (line, kubeconfig) = cluster.line();
    let use_line = |mode: &'static str| {
        let kubeconfig = kubeconfig.clone();
        move |config: &mut Value| {
            config["revocation"] = json!({"mode": mode, "kubeconfig": kubeconfig})
        }
    };
    let strict = Fixture::new("strict", cluster, use_line("strict"));
    let best_effort = Fixture::new("lenient", cluster, use_line("best-effort"));

    apply(
        cluster,
        "before-partition",
        &json!({"target": {"user": "before-partition"}}),
    );
    for fixture in [&strict, &best_effort] {
        fixture.webhook.until_denied("before-partition", "", "", "");
    }

    line.stall();
    let outage_start = Instant::now();
    let refused = until("the strict replica returns 503", || {
        let response = strict.webhook.review("before-partition", "", "", "");
        (response.status == 503).then_some(response)
    });
    assert!(
        outage_start.elapsed() > Duration::from_secs(4),
        "the replica failed closed too early, after {:?}",
        outage_start.elapsed()
    );
    assert!(
        String::from_utf8_lossy(&refused.body).contains("revocation"),
        "{refused:?}"
    );
    assert!(
        best_effort
            .webhook
            .denial_reason("before-partition", "", "", "")
            .is_some()
    );

    // Another client keeps writing during the partition.
    apply(
        cluster,
        "during-partition",
        &json!({"target": {"user": "during-partition"}}),
    );
    delete(cluster, "before-partition");
    assert!(
        best_effort
            .webhook
            .denial_reason("during-partition", "", "", "")
            .is_none()
    );

    line.resume();
    for fixture in [&strict, &best_effort] {
        until("the revocation is seen after the partition", || {
            let response = fixture.webhook.review("during-partition", "", "", "");
            response.status == 200 && response.json()["status"]["denied"] == true
        });
        assert!(
            fixture
                .webhook
                .denial_reason("before-partition", "", "", "")
                .is_none()
        );
        until("the issuer has logged the outage", || {
            let log = fixture.issuer.log();
            log.contains("the revocations cannot be read")
        });
    }

    delete(cluster, "during-partition");
}

#[test]
#[ignore = "tools: needs minutes of real time"]
fn idle_store_stays_fresh_while_etcd_responds() {
    // Use a separate cluster, so that no other test writes to it.
    let cluster = Cluster::start(&DIRS.dir("quiet-cluster"));
    let cluster = Box::leak(Box::new(cluster));
    fixture::install_crd(cluster);
    let fixture = Fixture::new("quiet", cluster, |config| {
        config["revocation"]["mode"] = "strict".into();
    });
    let expired = json!({"target": {"user": "expired"}, "expiresAt": "2026-01-01T00:00:00Z"});
    apply(cluster, "expired", &expired);
    let start = Instant::now();
    until("half a minute has passed", || {
        let response = fixture.webhook.review("anybody", "", "", "");
        assert_eq!(
            response.status,
            200,
            "after {:?}: {response:?}",
            start.elapsed()
        );
        start.elapsed() > Duration::from_secs(30)
    });

    // Without etcd, the API server keeps serving watches from its cache. The issuer must still
    // detect the outage.
    cluster.signal_etcd("STOP");
    let outage_start = Instant::now();
    // The limit is shorter than the API server's own request timeout of one minute.
    within(
        Duration::from_secs(40),
        "the strict replica returns 503",
        || fixture.webhook.review("anybody", "", "", "").status == 503,
    );
    assert!(
        outage_start.elapsed() > Duration::from_secs(4),
        "the replica failed closed too early, after {:?}",
        outage_start.elapsed()
    );
    cluster.signal_etcd("CONT");
    until("the webhook responds normally again", || {
        fixture.webhook.review("anybody", "", "", "").status == 200
    });
    // Once a minute, the issuer deletes the revocations that have expired by the API server's
    // clock.
    until("the expired revocation is deleted", || {
        let output = cluster.admin(&["get", "revocation", "expired"]);
        !output.status.success()
    });
}

#[test]
fn ignores_reserved_target_that_bypassed_admission() {
    let cluster = Cluster::start(&DIRS.dir("unvalidated-cluster"));
    let cluster = Box::leak(Box::new(cluster));
    fixture::install_crd(cluster);
    let fixture = Fixture::new("unvalidated", cluster, |_| {});

    // Anyone who can edit the CRD can remove its validation rules.
    let out = cluster.admin(&[
        "patch",
        "crd",
        "revocations.gatepass.dev",
        "--type=json",
        "-p",
        r#"[{"op": "replace", "path": "/spec/versions/0/schema/openAPIV3Schema",
             "value": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}]"#,
    ]);
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );

    until("the API server accepts the reserved target", || {
        fixture::try_apply(
            cluster,
            "unvalidated",
            &json!({"target": {"group": "system:authenticated"}}),
        )
        .status
        .success()
    });
    fixture.wait_for_accepted_condition("unvalidated", "False");
    let condition = revocation(cluster, "unvalidated")["status"]["conditions"][0].take();
    assert_eq!(
        condition["message"],
        "The revocation is ignored: spec.target: groups that begin with `system:` or `gatepass:` \
         cannot be revoked: that could lock everyone out.",
        "{condition}"
    );

    // A malformed object does not keep other revocations from loading, even at replicas that start
    // later.
    fixture::try_apply(cluster, "malformed", &json!("malformed"));
    fixture::try_apply(cluster, "valid", &json!({"target": {"user": "valid"}}));
    let later_webhook = fixture.start_replica("later");
    for replica_webhook in [&fixture.webhook, &later_webhook] {
        replica_webhook.until_denied("valid", "", "", "");
        assert_eq!(
            replica_webhook.denial_reason("x", "", "system:authenticated", ""),
            None
        );
    }
    until("the issuer has logged the invalid revocations", || {
        let log = fixture.issuer.log();
        log.contains("ignoring an invalid revocation")
    });
}
