//! Session recording: which shells the gateway records or refuses, and which headers it forwards to
//! the API server.

use age::secrecy::ExposeSecret as _;
use gatepass_recordings::keys::{Identities, hash};

use super::*;
use crate::config::sections::recording::RecordingSection;

const EXEC: &str = "/api/v1/namespaces/shop/pods/web/exec?command=sh&stdin=1&stdout=1";
const KUBELET_RUN: &str = "/api/v1/nodes/one/proxy/run/shop/web/app";
/// The fake API server does not perform the upgrade. It responds with 200 and the headers that it
/// received.
const WEBSOCKET: (&str, &str) = ("upgrade", "websocket");
const SPDY: (&str, &str) = ("upgrade", "SPDY/3.1");

/// The public keys of two auditors.
pub(super) const LEAVER: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPmWXqeYlx+4/XhQyackRuQc768ApC7XMlvwQMVSx07Q";
pub(super) const SUCCESSOR: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILXlqbglrufe8uHCJlLbfhn3cKfVw1U57BU6eq+n+VKD";

/// A temporary directory that contains the decryption key in `key` and the recordings in `store`.
pub(super) struct Recordings(tempfile::TempDir);

impl Recordings {
    /// Enables session recording. `changes` is merged into the recording configuration.
    pub(super) fn enable(fixture: &GatewayFixture, changes: &Value) -> Self {
        let (dir, key) = (tempfile::tempdir().unwrap(), age::pq::Identity::generate());
        std::fs::write(dir.path().join("key"), key.to_string().expose_secret()).unwrap();
        let mut section = json!({"storage": "store", "recipients": [key.to_public().to_string()]});
        merge(&mut section, changes);
        let section: RecordingSection = serde_json::from_value(section).unwrap();
        let config = &fixture.issuer.app.config;
        config.store(Arc::new(ActiveConfig {
            recording: Some(section.build(dir.path(), true).unwrap()),
            ..ActiveConfig::clone(&config.load())
        }));
        Self(dir)
    }

    /// Like `enable`, with a directory that cannot be created.
    fn enable_with_broken_storage(fixture: &GatewayFixture, mode: &str) -> Self {
        Self::enable(fixture, &json!({"storage": "key/store", "mode": mode}))
    }

    /// Returns a recording's encrypted first segment, and the metadata in that segment.
    fn first_segment(&self, id: &Value) -> (Vec<u8>, Value) {
        let id = id.as_str().unwrap();
        let segment = std::fs::read(
            self.0
                .path()
                .join(format!("store/{}/{id}/00000000.age", &id[..10])),
        )
        .unwrap();
        let mut identities = Identities::default();
        identities.add_file(&self.0.path().join("key")).unwrap();
        let mut header: Value =
            serde_json::from_slice(&identities.decrypt(&segment).unwrap()).unwrap();
        (segment, header["gatepass"].take())
    }
}

impl GatewayFixture {
    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> (u16, Value) {
        self.get_with_key(path, Some(&self.key_id), headers).await
    }

    async fn take_record(&self, event: &str) -> Value {
        let records = self.take_records().await;
        records
            .into_iter()
            .find(|record| record["event"] == event)
            .unwrap()
    }

    /// Sends a request with a break-glass certificate.
    async fn exec_with_break_glass(&self, upgrade: (&str, &str)) -> u16 {
        let connection = self.emergency_connection();
        let request = Request::get(EXEC).header(upgrade.0, upgrade.1);
        self.send_on(request, connection, Body::empty())
            .await
            .status()
            .as_u16()
    }
}

#[tokio::test]
async fn stores_user_role_and_reason_before_forwarding() {
    let (fixture, _) = sudo_fixture().await;
    let recordings = Recordings::enable(&fixture, &json!({}));
    fixture.take_records().await;
    let (_, upstream_headers) = fixture.get(EXEC, &[WEBSOCKET]).await;
    let records = fixture.take_records().await;
    let final_record = records
        .iter()
        .find(|record| record["event"] == "gateway.passed")
        .unwrap();
    let (segment, metadata) = recordings.first_segment(&final_record["recording"]);
    for member in [
        "username",
        "session",
        "credentialId",
        "namespace",
        "pod",
        "command",
        "requestId",
    ] {
        assert!(
            !metadata[member].is_null() && metadata[member] == final_record[member],
            "{member}"
        );
    }
    assert_eq!(metadata["stderrMarked"], true);
    assert_eq!(metadata["sudo"]["role"], "debug");
    assert_eq!(metadata["sudo"]["reason"], final_record["sudo"]["reason"]);
    assert_eq!(upstream_headers["audit-id"][0], final_record["requestId"]);
    let expected_segment =
        json!({"recording": final_record["recording"], "number": 0, "sha256": hash(&segment)});
    assert_eq!(records[0]["segment"], expected_segment);
}

#[tokio::test]
async fn applies_only_to_selected_shells() {
    let (regular_fixture, (elevated_fixture, _)) =
        (GatewayFixture::new().await, sudo_fixture().await);

    // SPDY shells and `nodes/proxy` commands cannot be recorded, so a 403 for them shows that
    // recording applies.
    for (fixture, selector, expected) in [
        (&regular_fixture, json!(null), [403, 403]),
        (
            &regular_fixture,
            json!({"namespaces": ["shop"]}),
            [403, 403],
        ),
        (
            &regular_fixture,
            json!({"namespaces": ["payments"]}),
            [200, 403],
        ),
        (
            &regular_fixture,
            json!({"sudo": true, "breakGlass": true}),
            [200, 200],
        ),
        (&elevated_fixture, json!({"sudo": true}), [403, 403]),
        (&elevated_fixture, json!({"breakGlass": true}), [200, 200]),
    ] {
        let _recordings = Recordings::enable(fixture, &json!({"only": selector}));
        let statuses = [
            fixture.get(EXEC, &[SPDY]).await.0,
            fixture.get(KUBELET_RUN, &[]).await.0,
        ];
        assert_eq!(statuses, expected, "{selector}");
        for path in [
            "/api/v1/nodes/one/proxy/metrics",
            "/api/v1/namespaces/shop/pods/web/portforward",
        ] {
            assert_eq!(fixture.get(path, &[SPDY]).await.0, 200);
        }
    }

    for (selector, expected) in [("breakGlass", 403), ("sudo", 200)] {
        let _recordings = Recordings::enable(&regular_fixture, &json!({"only": {selector: true}}));
        assert_eq!(regular_fixture.exec_with_break_glass(SPDY).await, expected);
    }
}

#[tokio::test]
async fn refuses_undecodable_protocols_in_both_modes() {
    let fixture = GatewayFixture::new().await;
    for mode in ["required", "bestEffort"] {
        let _recordings = Recordings::enable(&fixture, &json!({"mode": mode}));
        for headers in [
            &[SPDY][..],
            &[SPDY, WEBSOCKET],
            &[
                WEBSOCKET,
                ("sec-websocket-protocol", "v4.base64.channel.k8s.io"),
            ],
            &[
                WEBSOCKET,
                ("sec-websocket-protocol", "SPDY/3.1+v4.channel.k8s.io"),
            ],
        ] {
            assert_eq!(fixture.get(EXEC, headers).await.0, 403, "{headers:?}");
        }
        assert_eq!(fixture.post(EXEC, &[WEBSOCKET], &json!({})).await.0, 403);
    }
    let records = fixture.take_records().await;
    assert!(
        records
            .iter()
            .all(|record| record["failure"]["outcome"] == "refused")
            && records.len() == 10
    );
}

#[tokio::test]
async fn strips_undecodable_handshake_options() {
    let fixture = GatewayFixture::new().await;
    let _recordings = Recordings::enable(&fixture, &json!({}));
    let headers = [
        WEBSOCKET,
        (
            "sec-websocket-protocol",
            "base64.channel.k8s.io, v4.channel.k8s.io",
        ),
        ("sec-websocket-protocol", "v6.channel.k8s.io"),
        ("sec-websocket-extensions", "permessage-deflate"),
        ("content-length", "6"),
    ];
    let body = Body::from("frames");
    let (_, upstream_headers) = fixture
        .send_and_read(Request::get(EXEC), Some(&fixture.key_id), &headers, body)
        .await;
    assert_eq!(
        upstream_headers["sec-websocket-protocol"],
        json!(["v4.channel.k8s.io"])
    );
    for name in [
        "sec-websocket-extensions",
        "content-length",
        "transfer-encoding",
    ] {
        assert!(upstream_headers[name].is_null(), "{upstream_headers}");
    }
}

#[tokio::test]
async fn storage_failure_refuses_shells_only_in_required_mode() {
    let fixture = GatewayFixture::new().await;
    let _recordings = Recordings::enable_with_broken_storage(&fixture, "required");
    let (status, refusal) = fixture.get(EXEC, &[WEBSOCKET]).await;
    assert_eq!(status, 503);
    insta::assert_snapshot!(
        refusal["message"].as_str().unwrap(),
        @"Gatepass: this shell must be recorded, but the storage for recordings is unavailable or \
          full; contact your platform team"
    );
    assert_eq!(
        fixture.get(EXEC, &[SPDY]).await,
        (503, refusal),
        "kubectl falls back to SPDY and shows only that error"
    );
    assert_eq!(fixture.exec_with_break_glass(WEBSOCKET).await, 200);

    let _recordings = Recordings::enable_with_broken_storage(&fixture, "bestEffort");
    assert_eq!(fixture.get(EXEC, &[WEBSOCKET]).await.0, 200);
}

#[tokio::test]
async fn memory_limits_refuse_all_shells_but_break_glass() {
    for mode in ["required", "bestEffort"] {
        let fixture = GatewayFixture::new().await;
        let _recordings = Recordings::enable(&fixture, &json!({"mode": mode}));
        let budget = &fixture.gateway.recording_budget;
        let own_reservations: Vec<_> = (0..1000)
            .map_while(|_| budget.reserve("idp:alice").ok())
            .collect();
        let refusal = fixture.get(EXEC, &[WEBSOCKET]).await;
        assert_eq!(refusal.0, 403);
        assert_eq!(
            fixture.get(EXEC, &[SPDY]).await,
            refusal,
            "kubectl falls back to SPDY and shows only that error"
        );
        drop(own_reservations);

        let other_reservations: Vec<_> = (0..1000)
            .map_while(|user: u32| budget.reserve(&user.to_string()).ok())
            .collect();
        assert_eq!(fixture.get(EXEC, &[WEBSOCKET]).await.0, 503);
        assert_eq!(fixture.exec_with_break_glass(WEBSOCKET).await, 200);
        drop(other_reservations);
        assert_eq!(fixture.get(EXEC, &[WEBSOCKET]).await.0, 200);
    }
}

#[tokio::test]
async fn forbidden_shell_stores_nothing_and_cannot_upgrade() {
    let forbid = async |headers: HeaderMap| (StatusCode::FORBIDDEN, echo(headers).await.1);
    let routes = |_: &TestIssuer| Router::new().route(EXEC.split('?').next().unwrap(), get(forbid));
    let fixture = GatewayFixture::with_api_routes(routes).await;
    let recordings = Recordings::enable(&fixture, &json!({}));
    for upgrade in [WEBSOCKET, SPDY] {
        let (status, upstream_headers) = fixture
            .get(EXEC, &[upgrade, ("connection", "upgrade")])
            .await;
        assert_eq!(
            (status, &upstream_headers["impersonate-user"]),
            (403, &json!(["idp:alice"]))
        );
        assert!(
            upstream_headers["upgrade"].is_null() && upstream_headers["connection"].is_null(),
            "{upstream_headers}"
        );
    }
    assert!(!recordings.0.path().join("store").exists());
}

#[tokio::test]
async fn names_missing_get_permission() {
    let create_only = get(StatusCode::FORBIDDEN).post(StatusCode::BAD_REQUEST);
    let routes = |_: &TestIssuer| {
        Router::new().route(
            "/api/v1/namespaces/shop/pods/web/{subresource}",
            create_only,
        )
    };
    let fixture = GatewayFixture::with_api_routes(routes).await;
    let _recordings = Recordings::enable(&fixture, &json!({}));
    for subresource in ["exec", "attach"] {
        let (status, refusal) = fixture
            .post(&EXEC.replace("exec", subresource), &[SPDY], &json!({}))
            .await;
        let message = refusal["message"].as_str().unwrap();
        assert_eq!(status, 403);
        assert!(
            message.contains(&format!("`get` permission on pods/{subresource}")),
            "{message}"
        );
    }
}

#[tokio::test]
async fn records_input_unless_a_terminal_echoes_it() {
    let pod = json!({"spec": {
        "containers": [{"name": "app"}],
        "ephemeralContainers": [{"name": "debugger", "tty": true}],
    }});
    let routes =
        |_: &TestIssuer| Router::new().route("/api/v1/namespaces/shop/pods/web", get(Json(pod)));
    let fixture = GatewayFixture::with_api_routes(routes).await;
    let recordings = Recordings::enable(&fixture, &json!({}));
    for (path_and_query, is_recorded) in [
        ("web/exec?stdout=1&tty=1", false),
        ("web/exec?stdout=1", true),
        ("web/exec?stdout=0&tty=1", true),
        // For `attach`, the kubelet ignores the `tty` parameter and uses the container's own `tty`
        // setting.
        ("web/attach?stdout=1&tty=1&container=app", true),
        ("web/attach?stdout=1&container=debugger", false),
        ("unreadable/attach?stdout=1&tty=1", true),
    ] {
        fixture
            .get(
                &format!("/api/v1/namespaces/shop/pods/{path_and_query}&stdin=1"),
                &[WEBSOCKET],
            )
            .await;
        let (_, metadata) =
            recordings.first_segment(&fixture.take_record("gateway.passed").await["recording"]);
        assert_eq!(metadata["inputRecorded"], is_recorded, "{path_and_query}");
    }
}
