//! Which requests the gateway serves while its audit log cannot be written.

use std::sync::atomic::AtomicBool;

use gatepass_enforcement::audit::Sink;

use super::*;

const REVOCATIONS: &str = "/apis/gatepass.dev/v1alpha1/revocations";
const CONFIG_MAPS: &str = "/api/v1/namespaces/a/configmaps";

/// A disk that a test can fill.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) is_full: Arc<AtomicBool>,
    contents: MemorySink,
}

impl Sink for Disk {
    fn write_lines(&mut self, lines: &[u8]) -> std::io::Result<()> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        self.contents.write_lines(lines)
    }
}

impl GatewayFixture {
    /// Moves the issuer's log to a disk that a test can fill.
    pub(super) fn use_disk(&mut self) -> Disk {
        let disk = Disk::default();
        let issuer = &mut self.issuer;
        let (app, _outbox) = App::new(
            Arc::clone(&issuer.app.config),
            Arc::clone(&issuer.cache),
            &issuer.api_server.clients(&issuer.app.clock),
            AuditLog::start(disk.clone()).unwrap().0,
            Arc::clone(&issuer.app.clock),
        );
        issuer.app = Arc::new(app);
        self.change_client_config(|_| {});
        disk
    }

    /// Gives the issuer a log on a full disk, which has lost the records of one login.
    async fn fill_disk(&mut self) -> Disk {
        let disk = self.use_disk();
        disk.is_full.store(true, Ordering::Relaxed);

        let login = self.issuer.exchange(&ExchangeRequest::new()).await;
        login.assert_refused(503, "audit_unavailable");
        // The record of that refusal follows the certificate's.
        while self.issuer.app.audit.lost.get() < 2 {
            tokio::task::yield_now().await;
        }
        disk
    }

    async fn status_of(&self, method: &str, path: &str) -> u16 {
        let request = Request::builder().method(method).uri(path);
        self.start_request(request, &[]).await.status().as_u16()
    }
}

#[tokio::test]
async fn full_disk_stops_the_requests_that_get_a_record_except_for_revocations() {
    let mut fixture = GatewayFixture::new().await;
    fixture.fill_disk().await;

    for (method, path, expected) in [
        ("POST", CONFIG_MAPS, 503),
        ("GET", "/api/v1/secrets", 503),
        ("GET", "/api/v1/pods?watch=1", 503),
        ("POST", "/api/v1/namespaces/a/pods/b/exec", 503),
        ("GET", CONFIG_MAPS, 200),
        ("POST", SELF_ACCESS_REVIEWS, 200),
        ("POST", REVOCATIONS, 200),
        ("DELETE", &format!("{REVOCATIONS}/a"), 200),
        ("GET", &format!("{REVOCATIONS}?watch=1"), 200),
        ("POST", "/apis/example.com/v1/revocations", 503),
        (
            "POST",
            "/apis/gatepass.dev/v1alpha1/proxy/revocations/a/b",
            503,
        ),
        (
            "POST",
            &format!("{REVOCATIONS}/../../../..{CONFIG_MAPS}"),
            503,
        ),
        (
            "POST",
            &format!("{REVOCATIONS}/%2e%2e%2f..%2f..%2f..{CONFIG_MAPS}"),
            503,
        ),
        (
            "POST",
            &format!("{REVOCATIONS}/..;/..;/..;/..;{CONFIG_MAPS}"),
            503,
        ),
        ("POST", &format!("{REVOCATIONS}/a//../../sudorequests"), 503),
        ("POST", &format!("{REVOCATIONS}/..%5csudorequests"), 503),
    ] {
        let status = fixture.status_of(method, path).await;
        assert_eq!(status, expected, "{method} {path}");
    }
}

#[tokio::test]
async fn full_disk_stops_reads_under_sudo_but_not_break_glass() {
    let (mut fixture, _) = sudo_fixture().await;
    fixture.fill_disk().await;
    assert_eq!(fixture.status_of("GET", CONFIG_MAPS).await, 503);

    // `revoke` still works, for which kubectl first reads discovery.
    for path in [
        "/apis",
        "/openapi/v3/apis/gatepass.dev/v1alpha1",
        REVOCATIONS,
    ] {
        assert_eq!(fixture.status_of("GET", path).await, 200, "{path}");
    }
    let disguised = format!("/openapi/..{CONFIG_MAPS}");
    assert_eq!(fixture.status_of("GET", &disguised).await, 503);

    let connection = fixture.emergency_connection();
    let change = fixture.send_on(Request::post(CONFIG_MAPS), connection, Body::empty());
    assert_eq!(change.await.status(), 200);
}

#[tokio::test]
async fn retry_succeeds_once_the_disk_has_room() {
    let mut fixture = GatewayFixture::new().await;
    let disk = fixture.fill_disk().await;
    disk.is_full.store(false, Ordering::Relaxed);

    let refusal = fixture.start_request(Request::post(CONFIG_MAPS), &[]).await;
    assert_eq!(refusal.status(), 503);
    assert_eq!(refusal.headers()["retry-after"], "1");

    let retries = async {
        while fixture.status_of("POST", CONFIG_MAPS).await != 200 {
            tokio::task::yield_now().await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(60), retries).await;
    result.expect("the refusal's own record ends the failure");
    let refused = &disk.contents.records()[0]["refused"];
    assert_eq!(refused["reason"], "audit-unavailable");
}
