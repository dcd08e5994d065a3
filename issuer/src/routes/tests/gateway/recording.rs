//! Session recording: which shells the gateway records or refuses, and which headers it forwards to the API server.

use age::secrecy::ExposeSecret as _;
use fakes::quorum::Quorum;

use super::*;
use crate::config::sections::recording::RecordingSection;
use crate::recordings::keys::{Identities, hash};

const EXEC: &str = "/api/v1/namespaces/shop/pods/web/exec?command=sh&stdin=1&stdout=1";
const KUBELET: &str = "/api/v1/nodes/one/proxy/run/shop/web/app";
/// The fake API server does not perform the upgrade. It responds with 200 and the headers that it received.
const WEBSOCKET: (&str, &str) = ("upgrade", "websocket");
const SPDY: (&str, &str) = ("upgrade", "SPDY/3.1");

/// A temporary directory that contains the decryption key in `key` and the recordings in `store`.
struct Recordings(tempfile::TempDir);

impl Recordings {
    /// Enables session recording. `changes` is merged into the recording configuration.
    fn enable(gateway: &GatewayFixture, changes: &Value) -> Self {
        let (dir, key) = (tempfile::tempdir().unwrap(), age::x25519::Identity::generate());
        std::fs::write(dir.path().join("key"), key.to_string().expose_secret()).unwrap();
        let mut section = json!({"storage": "store", "recipients": [key.to_public().to_string()]});
        merge(&mut section, changes);
        let section: RecordingSection = serde_json::from_value(section).unwrap();
        let config = &gateway.issuer.app.config;
        config.store(Arc::new(ActiveConfig {
            recording: Some(section.build(dir.path(), true).unwrap()),
            ..ActiveConfig::clone(&config.load())
        }));
        Self(dir)
    }

    /// Like `enable`, with a directory that cannot be created.
    fn broken(gateway: &GatewayFixture, mode: &str) -> Self {
        Self::enable(gateway, &json!({"storage": "key/store", "mode": mode}))
    }

    /// Returns a recording's encrypted first segment, and the metadata in that segment.
    fn header(&self, id: &Value) -> (Vec<u8>, Value) {
        let id = id.as_str().unwrap();
        let segment = std::fs::read(
            self.0
                .path()
                .join(format!("store/{}/{id}/00000000.age", &id[..10])),
        )
        .unwrap();
        let mut identities = Identities::default();
        identities.add_file(&self.0.path().join("key")).unwrap();
        let mut header: Value = serde_json::from_slice(&identities.decrypt(&segment).unwrap()).unwrap();
        (segment, header["gatepass"].take())
    }
}

impl GatewayFixture {
    async fn connect(&self, path: &str, headers: &[(&str, &str)]) -> (u16, Value) {
        self.send(path, Some(&self.key), headers).await
    }

    async fn take_record(&self, event: &str) -> Value {
        let records = self.take_records().await;
        records
            .into_iter()
            .find(|record| record["event"] == event)
            .unwrap()
    }

    /// Sends a request with a break-glass certificate.
    async fn open_in_emergency(&self, upgrade: (&str, &str)) -> u16 {
        let (quorum, key) = (Quorum::new(URL, None), rcgen::KeyPair::generate().unwrap());
        let kit = self.issuer.dir.path().join("prod.kit");
        std::fs::write(&kit, quorum.kit.write()).unwrap();
        self.issuer
            .reload(|yaml| format!("{yaml}\nbreakGlass: [{{kit: {}}}]", kit.display()));
        let pem = quorum.sign(key.public_key_raw(), NOW + 3000).pem;
        let certificate = ClientCertificate::parse(&parse_x509_pem(pem.as_bytes()).unwrap().1.contents);
        let connection = Connection::new(certificate, None, CancelHandle::default());
        let request = Request::get(EXEC).header(upgrade.0, upgrade.1);
        self.respond_on(request, connection, Body::empty())
            .await
            .status()
            .as_u16()
    }
}

#[tokio::test]
async fn stores_user_role_and_reason_before_forwarding() {
    let (alice, _) = elevated().await;
    let recordings = Recordings::enable(&alice, &json!({}));
    alice.take_records().await;
    let (_, sent) = alice.connect(EXEC, &[WEBSOCKET]).await;
    let records = alice.take_records().await;
    let closed = records
        .iter()
        .find(|record| record["event"] == "gateway.passed")
        .unwrap();
    let (segment, metadata) = recordings.header(&closed["recording"]);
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
            !metadata[member].is_null() && metadata[member] == closed[member],
            "{member}"
        );
    }
    assert_eq!(metadata["sudo"]["role"], "debug");
    assert_eq!(metadata["sudo"]["reason"], closed["sudo"]["reason"]);
    assert_eq!(sent["audit-id"][0], closed["requestId"]);
    let audited = json!({"recording": closed["recording"], "number": 0, "sha256": hash(&segment)});
    assert_eq!(records[0]["segment"], audited);
}

#[tokio::test]
async fn applies_only_to_selected_shells() {
    let (alice, (elevated, _)) = (GatewayFixture::new().await, elevated().await);
    // SPDY shells and `nodes/proxy` commands cannot be recorded, so a 403 for them shows that recording applies.
    for (user, only, expected) in [
        (&alice, json!(null), [403, 403]),
        (&alice, json!({"namespaces": ["shop"]}), [403, 403]),
        (&alice, json!({"namespaces": ["payments"]}), [200, 403]),
        (&alice, json!({"sudo": true, "breakGlass": true}), [200, 200]),
        (&elevated, json!({"sudo": true}), [403, 403]),
        (&elevated, json!({"breakGlass": true}), [200, 200]),
    ] {
        let _recordings = Recordings::enable(user, &json!({"only": only}));
        let statuses = [
            user.connect(EXEC, &[SPDY]).await.0,
            user.connect(KUBELET, &[]).await.0,
        ];
        assert_eq!(statuses, expected, "{only}");
        for path in [
            "/api/v1/nodes/one/proxy/metrics",
            "/api/v1/namespaces/shop/pods/web/portforward",
        ] {
            assert_eq!(user.connect(path, &[SPDY]).await.0, 200);
        }
    }
    for (only, expected) in [("breakGlass", 403), ("sudo", 200)] {
        let _recordings = Recordings::enable(&alice, &json!({"only": {only: true}}));
        assert_eq!(alice.open_in_emergency(SPDY).await, expected);
    }
}

#[tokio::test]
async fn refuses_undecodable_protocols_in_both_modes() {
    let alice = GatewayFixture::new().await;
    for mode in ["required", "bestEffort"] {
        let _recordings = Recordings::enable(&alice, &json!({"mode": mode}));
        for headers in [
            &[SPDY][..],
            &[SPDY, WEBSOCKET],
            &[WEBSOCKET, ("sec-websocket-protocol", "v4.base64.channel.k8s.io")],
            &[
                WEBSOCKET,
                ("sec-websocket-protocol", "SPDY/3.1+v4.channel.k8s.io"),
            ],
        ] {
            assert_eq!(alice.connect(EXEC, headers).await.0, 403, "{headers:?}");
        }
        assert_eq!(alice.post(EXEC, &[WEBSOCKET], &json!({})).await.0, 403);
    }
    let records = alice.take_records().await;
    assert!(
        records
            .iter()
            .all(|record| record["failure"]["outcome"] == "refused")
            && records.len() == 10
    );
}

#[tokio::test]
async fn forwards_only_what_can_be_decoded() {
    let alice = GatewayFixture::new().await;
    let _recordings = Recordings::enable(&alice, &json!({}));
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
    let (_, sent) = alice
        .exchange(Request::get(EXEC), Some(&alice.key), &headers, body)
        .await;
    assert_eq!(sent["sec-websocket-protocol"], json!(["v4.channel.k8s.io"]));
    for name in ["sec-websocket-extensions", "content-length", "transfer-encoding"] {
        assert!(sent[name].is_null(), "{sent}");
    }
}

#[tokio::test]
async fn storage_failure_refuses_only_required_shells() {
    let alice = GatewayFixture::new().await;
    let _recordings = Recordings::broken(&alice, "required");
    let (status, refusal) = alice.connect(EXEC, &[WEBSOCKET]).await;
    assert_eq!(status, 503);
    insta::assert_snapshot!(
        refusal["message"].as_str().unwrap(),
        @"Gatepass: this shell must be recorded, but the storage for recordings is unavailable or full; contact your platform team"
    );
    assert_eq!(
        alice.connect(EXEC, &[SPDY]).await,
        (503, refusal),
        "kubectl falls back to SPDY and shows only that error"
    );
    assert_eq!(alice.open_in_emergency(WEBSOCKET).await, 200);

    let _recordings = Recordings::broken(&alice, "bestEffort");
    assert_eq!(alice.connect(EXEC, &[WEBSOCKET]).await.0, 200);
}

#[tokio::test]
async fn memory_limits_refuse_all_shells_but_break_glass() {
    for mode in ["required", "bestEffort"] {
        let alice = GatewayFixture::new().await;
        let _recordings = Recordings::enable(&alice, &json!({"mode": mode}));
        let budget = &alice.gateway.recording_budget;
        let own: Vec<_> = (0..1000)
            .map_while(|_| budget.reserve("idp:alice").ok())
            .collect();
        let refusal = alice.connect(EXEC, &[WEBSOCKET]).await;
        assert_eq!(refusal.0, 403);
        assert_eq!(
            alice.connect(EXEC, &[SPDY]).await,
            refusal,
            "kubectl falls back to SPDY and shows only that error"
        );
        drop(own);

        let others: Vec<_> = (0..1000)
            .map_while(|user: u32| budget.reserve(&user.to_string()).ok())
            .collect();
        assert_eq!(alice.connect(EXEC, &[WEBSOCKET]).await.0, 503);
        assert_eq!(alice.open_in_emergency(WEBSOCKET).await, 200);
        drop(others);
        assert_eq!(alice.connect(EXEC, &[WEBSOCKET]).await.0, 200);
    }
}

#[tokio::test]
async fn forbidden_shell_stores_nothing_and_cannot_upgrade() {
    let forbid = async |headers: HeaderMap| (StatusCode::FORBIDDEN, echo(headers).await.1);
    let routes = |_: &App| Router::new().route(EXEC.split('?').next().unwrap(), get(forbid));
    let alice = GatewayFixture::in_front_of(routes).await;
    let recordings = Recordings::enable(&alice, &json!({}));
    for upgrade in [WEBSOCKET, SPDY] {
        let (status, sent) = alice.connect(EXEC, &[upgrade, ("connection", "upgrade")]).await;
        assert_eq!((status, &sent["impersonate-user"]), (403, &json!(["idp:alice"])));
        assert!(
            sent["upgrade"].is_null() && sent["connection"].is_null(),
            "{sent}"
        );
    }
    assert!(!recordings.0.path().join("store").exists());
}

#[tokio::test]
async fn records_input_unless_a_terminal_echoes_it() {
    let pod = json!({"spec": {"containers": [{"name": "app"}], "ephemeralContainers": [{"name": "debugger", "tty": true}]}});
    let routes = |_: &App| Router::new().route("/api/v1/namespaces/shop/pods/web", get(Json(pod)));
    let alice = GatewayFixture::in_front_of(routes).await;
    let recordings = Recordings::enable(&alice, &json!({}));
    for (request, is_recorded) in [
        ("web/exec?stdout=1&tty=1", false),
        ("web/exec?stdout=1", true),
        ("web/exec?stdout=0&tty=1", true),
        // For `attach`, the kubelet ignores the `tty` parameter and uses the container's own `tty` setting.
        ("web/attach?stdout=1&tty=1&container=app", true),
        ("web/attach?stdout=1&container=debugger", false),
        ("unreadable/attach?stdout=1&tty=1", true),
    ] {
        alice
            .connect(
                &format!("/api/v1/namespaces/shop/pods/{request}&stdin=1"),
                &[WEBSOCKET],
            )
            .await;
        let (_, metadata) = recordings.header(&alice.take_record("gateway.passed").await["recording"]);
        assert_eq!(metadata["inputRecorded"], is_recorded, "{request}");
    }
}
