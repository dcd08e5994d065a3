//! What a reload does to requests that are already open.

use gatepass_core::flows::credential::{AccessDenied, BreakGlassError, CredentialError};

use super::recording::{LEAVER, Recordings, SUCCESSOR};
use super::*;

const WATCH: &str = "/api/v1/pods?watch=1";
const SHELL: &str = "/api/v1/namespaces/shop/pods/web/exec?command=sh";
const KUBELET_SHELL: &str = "/api/v1/nodes/one/proxy/exec/shop/web/app";
const FORWARDED_PORT: &str = "/api/v1/namespaces/shop/pods/web/portforward";

impl GatewayFixture {
    async fn open(&self, path: &str) -> Response {
        let headers = [("upgrade", "websocket")];
        let headers = if path == WATCH { &[][..] } else { &headers };
        let response = self.start_request(Request::get(path), headers).await;
        assert_eq!(response.status(), 200, "{path}");
        response
    }

    /// Reauthorizes the open requests, and returns why the gateway has closed this one, or null.
    async fn close_reason(&self, response: Response) -> Value {
        self.gateway.reauthorize();
        self.take_records().await;
        drop(response);

        let records = self.take_records().await;
        let mut records = records.into_iter();
        let record = records.find(|record| record["event"] == "gateway.passed");
        record.unwrap()["closed"]["message"].take()
    }

    /// Reauthorizes the open requests with a changed configuration. The original one is then
    /// restored, because `take_records` needs it.
    fn reauthorize_with(&self, old: &str, new: &str) {
        self.issuer.reload(|yaml| {
            assert!(yaml.contains(old), "{old:?} is not in the file");
            yaml.replace(old, new)
        });
        self.gateway.reauthorize();
        self.issuer.reload(|yaml| yaml);
    }
}

#[tokio::test]
async fn added_role_closes_nothing() {
    for fixture in [GatewayFixture::new().await, sudo_fixture().await.0] {
        let shell = fixture.open(SHELL).await;

        fixture.reauthorize_with("{role: debug,", "{role: new, for: [dba]}\n- {role: debug,");

        assert_eq!(fixture.close_reason(shell).await, Value::Null);
    }
}

#[tokio::test]
async fn removed_provider_closes_its_streams() {
    let fixture = GatewayFixture::new().await;
    let watch = fixture.open(WATCH).await;

    fixture.reauthorize_with(ISSUER, OTHER_ISSUER);

    let reason = fixture.close_reason(watch).await;
    assert_eq!(reason, AccessDenied::ProviderRemoved.message());
}

/// A regular token is JSON with a MAC, and that of `sudo` is a certificate.
#[tokio::test]
async fn removed_client_closes_its_streams() {
    for fixture in [GatewayFixture::new().await, sudo_fixture().await.0] {
        let watch = fixture.open(WATCH).await;

        fixture.reauthorize_with(&format!("\"{CLIENT}\""), "another");

        let reason = fixture.close_reason(watch).await;
        assert_eq!(reason, AccessDenied::ClientRemoved.message());
    }
}

#[tokio::test]
async fn removed_role_closes_its_streams() {
    let (fixture, _) = sudo_fixture().await;
    let shell = fixture.open(SHELL).await;

    fixture.reauthorize_with("role: debug,", "role: another,");

    let reason = fixture.close_reason(shell).await;
    assert_eq!(reason, AccessDenied::RoleUnavailable.message());
}

#[tokio::test]
async fn removed_kit_closes_its_streams() {
    let fixture = GatewayFixture::new().await;
    let connection = fixture.emergency_connection();
    let watch = fixture
        .send_on(Request::get(WATCH), connection, Body::empty())
        .await;
    assert_eq!(watch.status(), 200);

    fixture.issuer.reload(|yaml| yaml);

    let denied = AccessDenied::from(CredentialError::from(BreakGlassError::UnknownKit));
    assert_eq!(fixture.close_reason(watch).await, denied.message());
}

#[tokio::test]
async fn shorter_max_age_closes_the_streams_of_older_sessions() {
    let expired = json!(AccessDenied::SessionExpired.message());
    for (max_age, expected) in [("maxAge: 1h", Value::Null), ("maxAge: 5m", expired)] {
        let fixture = GatewayFixture::new().await;
        let watch = fixture.open(WATCH).await;
        let set_clock = |now: Timestamp| {
            fixture.issuer.clock.store(now.to_unix(), Ordering::Relaxed);
            fixture.issuer.cache.mark_synced(now);
        };

        set_clock(NOW.add_seconds(300));
        fixture.reauthorize_with("maxAge: 12h", max_age);
        set_clock(NOW);

        assert_eq!(fixture.close_reason(watch).await, expected, "{max_age}");
    }
}

#[tokio::test]
async fn new_recording_closes_only_the_shells_that_it_applies_to() {
    for (path, only, is_closed) in [
        (SHELL, json!(null), true),
        (SHELL, json!({"namespaces": ["shop"]}), true),
        (SHELL, json!({"namespaces": ["payments"]}), false),
        (SHELL, json!({"sudo": true}), false),
        (KUBELET_SHELL, json!({"namespaces": ["payments"]}), true),
        (FORWARDED_PORT, json!(null), false),
        (WATCH, json!(null), false),
    ] {
        let fixture = GatewayFixture::new().await;
        let stream = fixture.open(path).await;

        let _recordings = Recordings::enable(&fixture, &json!({"only": only}));

        let expected = is_closed.then(|| AccessDenied::RecordingRequired.message());
        let reason = fixture.close_reason(stream).await;
        assert_eq!(reason, json!(expected), "{path} {only}");
    }
}

#[tokio::test]
async fn recorded_shell_is_closed_only_if_one_of_its_recipients_is_removed() {
    for (recipients, is_closed) in [
        (json!([format!("{LEAVER} with a comment")]), false),
        (json!([SUCCESSOR, LEAVER]), false),
        (json!([SUCCESSOR]), true),
    ] {
        let fixture = GatewayFixture::new().await;
        let before = json!({"recipients": [LEAVER], "only": {"namespaces": ["shop"]}});
        let _before = Recordings::enable(&fixture, &before);
        let shell = fixture.open(SHELL).await;

        let _after = Recordings::enable(&fixture, &json!({"recipients": recipients}));

        let expected = is_closed.then(|| AccessDenied::RecordingChanged.message());
        let reason = fixture.close_reason(shell).await;
        assert_eq!(reason, json!(expected), "{recipients}");
    }
}
