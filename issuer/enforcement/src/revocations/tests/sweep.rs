//! The deletion of expired revocations.

use super::*;
use crate::kubernetes::server_time::SweepError;

const ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaa";

/// Runs the view just long enough for it to list the revocations.
async fn list_once(fixture: &Fixture) {
    let running = fixture.follow_forever();
    let _never_returns = tokio::time::timeout(Duration::from_secs(1), running).await;
}

fn stored_names(fixture: &Fixture) -> Vec<String> {
    fixture.api_server.state().objects.keys().cloned().collect()
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_only_expired_unchanged_objects() {
    let fixture = Fixture::new();
    let (soon, session) = ("2026-09-21T14:14:20Z", format!("{ID}-{ID}"));
    for (name, spec) in [
        (
            "expiring",
            json!({"target": {"user": "a"}, "expiresAt": soon}),
        ),
        (
            "extended",
            json!({"target": {"user": "b"}, "expiresAt": soon}),
        ),
        (
            "later",
            json!({"target": {"user": "c"}, "expiresAt": "2026-09-22T14:14:20Z"}),
        ),
        ("never", json!({"target": {"user": "d"}})),
        ("session", json!({"target": {"session": session}})),
        (
            "ignored",
            json!({"target": {"user": "system:x"}, "expiresAt": soon}),
        ),
    ] {
        fixture.insert(name, spec);
    }

    list_once(&fixture).await;
    let sweep_at = async |seconds: i64| {
        fixture
            .time
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::SeqCst);
        fixture.view.sweep().await.unwrap();
    };
    fixture.api_server.take_requests();

    sweep_at(59).await;
    assert_eq!(
        fixture.api_server.take_requests(),
        ["GET version"],
        "nothing has expired"
    );

    // Two revocations change: one before the sweep reads it, and one after.
    fixture.insert("extended", json!({"target": {"user": "b"}}));
    fixture.api_server.state().conflicts = 1;
    sweep_at(60).await;
    assert_eq!(
        stored_names(&fixture),
        [
            "expiring", "extended", "ignored", "later", "never", "session"
        ]
    );

    sweep_at(60).await;
    assert_eq!(
        stored_names(&fixture),
        ["extended", "ignored", "later", "never", "session"]
    );

    // A session revocation without `expiresAt` expires after the maximum session lifetime.
    sweep_at(30 * 24 * 3600).await;
    assert_eq!(stored_names(&fixture), ["extended", "ignored", "never"]);
}

#[tokio::test(start_paused = true)]
async fn sweep_requires_agreeing_clocks() {
    let fixture = Fixture::new();
    fixture.insert(
        "r",
        json!({"target": {"user": "a"}, "expiresAt": "2026-09-21T14:14:20Z"}),
    );
    list_once(&fixture).await;
    const SKEW: i64 = 13 * 3600;
    // Either the replica's clock or the API server's is ahead.
    for (time, clock_skew) in [(NOW.add_seconds(SKEW), SKEW), (NOW, -SKEW)] {
        fixture.time.store(time.to_unix(), Ordering::SeqCst);
        fixture.api_server.state().clock_skew = clock_skew;
        let error = fixture.view.sweep().await.unwrap_err();
        assert!(
            matches!(error, SweepError::ClockSkew(skew) if skew == clock_skew),
            "{error}"
        );
        assert_eq!(stored_names(&fixture), ["r"]);
    }
    fixture
        .time
        .store(NOW.add_seconds(SKEW).to_unix(), Ordering::SeqCst);
    fixture.api_server.state().clock = None;
    let error = fixture.view.sweep().await.unwrap_err();
    assert!(matches!(error, SweepError::MissingDate), "{error}");
    assert_eq!(stored_names(&fixture), ["r"]);
}

#[tokio::test(start_paused = true)]
async fn sweep_keeps_an_expired_block_until_the_logins_that_it_denies_have_expired() {
    let fixture = Fixture::new();
    let end = NOW.add_seconds(60);
    let spec =
        json!({"target": {"user": "a"}, "blockIssuance": true, "expiresAt": end.to_rfc3339()});
    fixture.insert("block", spec);
    list_once(&fixture).await;

    for (seconds, count) in [(0, 1), (30 * 24 * 3600 - 1, 1), (30 * 24 * 3600, 0)] {
        let now = end.add_seconds(seconds).to_unix();
        fixture.time.store(now, Ordering::SeqCst);
        fixture.view.sweep().await.unwrap();
        assert_eq!(stored_names(&fixture).len(), count, "after {seconds} s");
    }
}
