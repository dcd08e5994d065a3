use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use gatepass_core::policy::revocation::CacheWriter;
use gatepass_core::timestamp::Timestamp;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::super::tests::{NOW, TestIssuer};
use super::*;
use crate::config::active::ActiveConfig;
use crate::oidc::jwks::JwksSources;

struct Replica {
    health: Health,
    cache: CacheWriter,
    clock: Arc<AtomicI64>,
    _issuer: TestIssuer,
}

/// A replica that is listening but has not read the revocations yet.
fn start_replica(mode: Mode) -> Replica {
    let issuer = TestIssuer::new();
    let clock = Arc::new(AtomicI64::new(NOW.to_unix()));
    let now = Arc::clone(&clock);
    let readiness = Readiness::default();
    readiness.set(true);
    let (revocations, cache) = RevocationCache::new(mode);
    let health = Health {
        config: Arc::clone(&issuer.app.config),
        readiness,
        config_status: Arc::new(ArcSwap::from_pointee(ConfigurationStatus {
            loaded_at: NOW,
            refused: false,
            needs_restart: Vec::new(),
            digests: Default::default(),
        })),
        revocations,
        metrics: Arc::default(),
        is_new_installation: Arc::default(),
        is_draining: watch::channel(false).1,
        heartbeats: Heartbeats::default(),
        clock: Arc::new(move || Timestamp::from_unix(now.load(Ordering::Relaxed))),
    };
    Replica {
        health,
        cache,
        clock,
        _issuer: issuer,
    }
}

impl Replica {
    async fn get(&self, path: &str) -> (u16, String, Vec<u8>) {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = health_router(self.health.clone())
            .oneshot(request)
            .await
            .unwrap();
        let (parts, body) = response.into_parts();
        let media_type = parts.headers["content-type"].to_str().unwrap().to_owned();
        let body = body.collect().await.unwrap().to_bytes();
        (parts.status.as_u16(), media_type, body.to_vec())
    }

    /// Returns the status and the `revocation` member of `/readyz` at `NOW.add_seconds(seconds)`.
    async fn readyz_at(&self, seconds: i64) -> (u16, Value) {
        self.clock
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::Relaxed);
        let (status, _, body) = self.get("/readyz").await;
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["ready"], status == 200);
        (status, body["revocation"].clone())
    }
}

#[tokio::test]
async fn not_ready_until_revocations_are_loaded() {
    for (mode, name) in [(Mode::BestEffort, "best-effort"), (Mode::Strict, "strict")] {
        let replica = start_replica(mode);
        let revocation =
            json!({"mode": name, "ageSeconds": null, "count": 0, "problems": 0, "stale": true});
        assert_eq!(replica.readyz_at(0).await, (503, revocation));
        replica.cache.mark_synced(NOW);
        let revocation =
            json!({"mode": name, "ageSeconds": 3, "count": 0, "problems": 0, "stale": false});
        assert_eq!(replica.readyz_at(3).await, (200, revocation));
        replica.cache.set_invalid_count(2);
        assert_eq!(replica.readyz_at(3).await.1["problems"], 2);
        replica.health.readiness.set(false);
        assert_eq!(replica.readyz_at(3).await.0, 503);
    }
}

#[tokio::test]
async fn stale_cache_fails_readiness_only_in_strict_mode() {
    for (mode, status) in [(Mode::BestEffort, 200), (Mode::Strict, 503)] {
        let replica = start_replica(mode);
        replica.cache.mark_synced(NOW);
        assert_eq!(replica.readyz_at(10).await.0, 200);
        let (actual_status, revocation) = replica.readyz_at(11).await;
        assert_eq!(
            (
                actual_status,
                &revocation["stale"],
                &revocation["ageSeconds"]
            ),
            (status, &json!(true), &json!(11))
        );
        replica.cache.mark_synced(NOW.add_seconds(11));
        assert_eq!(replica.readyz_at(11).await.0, 200);
    }
}

#[tokio::test]
async fn only_new_installation_waits_for_providers() {
    let replica = start_replica(Mode::BestEffort);
    replica.cache.mark_synced(NOW);
    let active = replica.health.config.load_full();
    let remove_keys = || {
        let keys = Arc::new(JwksSources::with_keys(active.cluster.idps(), |_| None));
        let active = ActiveConfig {
            jwks: keys,
            ..ActiveConfig::clone(&active)
        };
        replica.health.config.store(Arc::new(active));
    };
    remove_keys();
    assert_eq!(replica.readyz_at(0).await.0, 200);
    replica
        .health
        .is_new_installation
        .store(true, Ordering::Relaxed);
    assert_eq!(replica.readyz_at(0).await.0, 503);
    replica.health.config.store(Arc::clone(&active));
    assert_eq!(replica.readyz_at(0).await.0, 200);
    remove_keys();
    assert_eq!(
        replica.readyz_at(0).await.0,
        200,
        "a replica that has reached its providers once stays ready"
    );
}

#[tokio::test]
async fn break_glass_kit_skips_waiting_for_providers() {
    let kit = tempfile::NamedTempFile::new().unwrap();
    let url = TestIssuer::new().app.config.load().cluster.url.clone();
    std::fs::write(
        &kit,
        fakes::quorum::Quorum::new(&url, None).kit.file_contents(),
    )
    .unwrap();
    let issuer = TestIssuer::configured(|config| {
        format!(
            "{config}\ngateway: {{}}\nbreakGlass: [{{kit: {:?}}}]\n",
            kit.path()
        )
    });
    let active = issuer.app.config.load_full();
    let replica = start_replica(Mode::BestEffort);
    replica.cache.mark_synced(NOW);
    replica
        .health
        .is_new_installation
        .store(true, Ordering::Relaxed);
    replica.health.config.store(Arc::new(ActiveConfig {
        jwks: Arc::new(JwksSources::with_keys(active.cluster.idps(), |_| None)),
        ..ActiveConfig::clone(&active)
    }));
    assert_eq!(replica.readyz_at(0).await.0, 200);
}

#[tokio::test(start_paused = true)]
async fn liveness_fails_while_a_worker_is_stuck() {
    let mut replica = start_replica(Mode::BestEffort);
    tokio::spawn(replica.health.heartbeats.add());
    let stuck = replica.health.heartbeats.add();
    tokio::time::sleep(Duration::from_secs(59)).await;
    assert_eq!(replica.get("/livez").await.0, 200);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (status, _, body) = replica.get("/livez").await;
    assert_eq!(status, 503);
    assert!(String::from_utf8(body).unwrap().contains("worker-2"));
    tokio::spawn(stuck);
    tokio::task::yield_now().await;
    assert_eq!(replica.get("/livez").await.0, 200);
}

#[tokio::test]
async fn serves_openmetrics() {
    let replica = start_replica(Mode::BestEffort);
    replica.cache.mark_synced(NOW.add_seconds(-2));
    let (status, media_type, body) = replica.get("/metrics").await;
    assert_eq!((status, media_type.as_str()), (200, metrics::MEDIA_TYPE));
    let text = String::from_utf8(body).unwrap();
    assert!(
        text.contains("\ngatepass_revocation_view_age_seconds 2.0\n"),
        "{text}"
    );
}

#[tokio::test]
async fn draining_replica_reports_no_problem_of_its_configuration() {
    let mut replica = start_replica(Mode::BestEffort);
    let status = &replica.health.config_status;
    status.rcu(|status| ConfigurationStatus {
        refused: true,
        ..ConfigurationStatus::clone(status)
    });

    for (is_draining, value) in [(false, 1), (true, 0)] {
        replica.health.is_draining = watch::channel(is_draining).1;

        let text = String::from_utf8(replica.get("/metrics").await.2).unwrap();
        let expected = format!("\ngatepass_configuration_refused {value}\n");
        assert!(text.contains(&expected), "{text}");
    }
}
