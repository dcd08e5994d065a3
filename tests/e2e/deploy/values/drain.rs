//! The chart's objects for `gateway.streams.drainTimeout`.

use serde_json::{Value, json};

use super::{Rendered, expect_rejected};

/// With the default values, a pod gets this many seconds to stop.
const GRACE_PERIOD: u64 = 75;

fn with_drain(timeout: &str) -> Value {
    json!({"gateway": {"streams": {"drainTimeout": timeout}}})
}

fn draining_service(rendered: &Rendered) -> Option<&Value> {
    let mut objects = rendered.0.iter();
    objects.find(|object| object["metadata"]["name"] == "gatepass-draining")
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_get_the_time_to_drain_unless_a_probe_fails() {
    for (timeout, seconds) in [
        ("090s", 90),
        ("15m", 900),
        ("2h30m5s", 9005),
        // The chart does not parse this notation, and allows for the longest timeout.
        ("1.5h", 43_200),
    ] {
        let rendered = Rendered::new(&with_drain(timeout));

        let pod = rendered.pod();
        let key = "terminationGracePeriodSeconds";
        assert_eq!(pod[key], GRACE_PERIOD + seconds, "{timeout}");
        for probe in ["startupProbe", "livenessProbe"] {
            assert_eq!(pod["containers"][0][probe][key], GRACE_PERIOD);
        }
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn replicas_find_draining_pods_only_if_there_is_a_drain() {
    for values in [with_drain("1h"), json!({"config": with_drain("1h")})] {
        let rendered = Rendered::new(&values);

        let service = draining_service(&rendered).expect("a Service");
        assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
        assert_eq!(
            rendered.config()["listen"]["drainingReplicas"],
            json!(["gatepass-draining.chart.svc:8443"])
        );
    }

    // The previous release's image must be able to read the default configuration.
    let default = Rendered::new(&json!({}));
    assert_eq!(draining_service(&default), None);
    assert!(!default.config().to_string().contains("drain"));
    assert_eq!(default.pod()["terminationGracePeriodSeconds"], GRACE_PERIOD);
}

#[test]
#[ignore = "chart: needs Helm"]
fn drain_needs_a_rolling_update() {
    let mut values = with_drain("1h");
    values["strategy"] = json!({"type": "Recreate"});

    expect_rejected(&values, "does not work with the strategy Recreate");
}
