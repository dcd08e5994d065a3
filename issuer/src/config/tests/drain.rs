//! `gateway.streams.drainTimeout`, and the changes that end a drain.

use serde_json::json;

use super::*;

/// Loads a configuration with a drain, in which the value at `pointer` is replaced.
fn load(fixture: &Fixture, pointer: &str, value: Value) -> Result<RuntimeConfig, String> {
    let mut config: Value = serde_saphyr::from_str(&fixture.yaml).unwrap();
    config["listen"]["replicas"] = json!(["replicas.example.com:8443"]);
    config["session"] = json!({"maxAge": "8h"});
    config["certificate"] = json!({"ttl": "10m"});
    config["gateway"] = json!({
        "bearerTokens": "whenNeeded",
        "streams": {
            "drainTimeout": "1h",
            "maxAge": "4h",
            "renewalGrace": "2m",
            "requireRenewal": true,
        },
    });

    *config.pointer_mut(pointer).unwrap() = value;
    fixture.parse(&config.to_string())
}

#[test]
fn drain_needs_renewals_from_other_replicas() {
    let fixture = Fixture::new();

    for (pointer, value) in [
        ("/gateway/streams/requireRenewal", json!(false)),
        ("/listen/replicas", json!([])),
        ("/gateway/streams/drainTimeout", json!("13h")),
    ] {
        let error = load(&fixture, pointer, value).unwrap_err();
        assert!(error.contains("gateway.streams.drainTimeout"), "{error}");
    }
}

#[test]
fn only_a_stricter_setting_ends_a_drain() {
    let fixture = Fixture::new();
    let policy = |pointer: &str, value| load(&fixture, pointer, value).unwrap().stream_policy;
    let draining = policy("/certificate/ttl", json!("5m"));

    for (key, stricter, laxer) in [
        ("gateway.bearerTokens", "off", "always"),
        ("gateway.streams.maxAge", "3h", "5h"),
        ("gateway.streams.renewalGrace", "1m", "3m"),
        ("session.maxAge", "7h", "9h"),
    ] {
        let pointer = format!("/{}", key.replace('.', "/"));
        let verdicts = [stricter, laxer]
            .map(|value| draining.stricter_setting(&policy(&pointer, value.into()), NOW));
        assert_eq!(verdicts, [Some(key), None]);
    }

    let without_drain = policy("/gateway/streams", json!({}));
    assert_eq!(
        draining.stricter_setting(&without_drain, NOW),
        Some("gateway.streams.drainTimeout")
    );
}

#[test]
fn replica_reads_the_policy_of_this_release() {
    let sample = json!({
        "drains": true,
        "clients": [["https://idp.example.com", "gatepass"]],
        "keys": {"mac-tokens": 1_800_000_000},
        "bearerTokens": "whenNeeded",
        "recording": null,
        "sessionMaxAge": {"secs": 43_200, "nanos": 0},
        "streamMaxAge": {"secs": 3600, "nanos": 0},
        "renewalGrace": {"secs": 120, "nanos": 0},
    });

    let policy: stream_policy::StreamPolicy = serde_json::from_value(sample.clone()).unwrap();

    assert_eq!(json!(policy), sample);
}
