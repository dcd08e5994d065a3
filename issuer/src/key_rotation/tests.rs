//! Replicas with real configurations, and a fake API server that stores the Secret and the pods.

mod algorithms;

use gatepass_core::cluster::TrustedKeys;
use gatepass_enforcement::kubernetes::fake::FakeApiServer;
use serde_json::{Value, json};

use super::*;
use crate::ca::keys::secret::dropped::DroppedKeys;
use crate::ca::keys::secret::entries::fingerprints;
use crate::config::{Configuration, RuntimeConfig};
use crate::routes::tests::{NOW, TestIssuer};

const DAY: i64 = 24 * 3600;

struct Fixture {
    api_server: FakeApiServer,
    issuer: TestIssuer,
    /// The directory of the pod in which commands run.
    directory: tempfile::TempDir,
}

impl Fixture {
    /// An installation with the pods `a` and `b`. `sections` are added to its configuration.
    fn new(sections: &str) -> Self {
        let issuer = TestIssuer::configured(|yaml| format!("{yaml}gateway: {{}}\n{sections}"));
        let fixture = Self {
            api_server: FakeApiServer::default(),
            issuer,
            directory: tempfile::tempdir().unwrap(),
        };
        fixture
            .api_server
            .state()
            .insert("keys", json!({"metadata": {"name": "keys"}}));
        fixture.store(&fixture.issuer.keys());
        for name in ["a", "b"] {
            fixture.add_pod(name, json!("node"), "Running");
        }
        fixture
    }

    fn store(&self, keys: &Keys) {
        let mut state = self.api_server.state();
        let snapshot = Snapshot {
            secret: serde_json::from_value(state.objects["keys"].clone()).unwrap(),
            keys: keys.clone(),
            fingerprint: String::new(),
        };
        state.insert("keys", json!(snapshot.with_keys(keys)));
    }

    fn add_pod(&self, name: &str, node: Value, phase: &str) {
        let pod = json!({
            "kind": "Pod",
            "metadata": {"name": name},
            "spec": {"nodeName": node, "containers": []},
            "status": {"phase": phase},
        });
        self.api_server.state().insert(name, pod);
    }

    fn pod(&self, name: &str) -> Installation {
        Installation {
            secrets: Api::default_namespaced(self.api_server.client()),
            pods: pod::api(self.api_server.client()),
            record: DroppedKeysRecord::new(
                self.api_server.client(),
                "keys",
                self.directory.path().into(),
            ),
            directory: self.directory.path().into(),
            secret_name: "keys".into(),
            selector: "app=gatepass".into(),
            own_pod: name.into(),
        }
    }

    fn keys(&self) -> Keys {
        let secret = serde_json::from_value(self.api_server.state().objects["keys"].clone());
        Snapshot::new(secret.unwrap()).unwrap().keys
    }

    fn dropped_keys(&self) -> DroppedKeys {
        DroppedKeys::read(self.directory.path()).unwrap()
    }

    fn step(&self) -> &'static str {
        self.keys().rotation.step.name()
    }

    fn load(&self) -> LoadedKeys {
        self.issuer.load_keys(&self.keys(), |_| {})
    }

    /// Lets each pod load the current keys, report them, and try to take the next step. Returns the
    /// last error.
    async fn run(&self, pods: &[&str], now: Timestamp) -> Result<(), String> {
        let loaded = self.load();
        let mut result = Ok(());
        for pod in pods.iter().chain(pods) {
            result = self.pod(pod).reconcile(&loaded, now).await;
        }
        result.map_err(|error| error.to_string())
    }
}

#[tokio::test(start_paused = true)]
async fn every_step_waits_for_and_names_a_lagging_replica() {
    let fixture = Fixture::new("");
    let new = fixture.pod("a").start(false, None, NOW).await.unwrap();
    for step in ["trust", "sign", "remove"] {
        if step == "remove" {
            let done = fixture.pod("a").wait_for(&new, Duration::ZERO).await;
            assert_eq!(done.unwrap().name(), "overlap");
            fixture.run(&["a"], NOW.add_seconds(DAY)).await.unwrap();
        }
        let expected =
            format!("the rotation is at the step `{step}`, which these pods have not loaded: b. ");
        assert!(
            fixture
                .run(&["a"], NOW.add_seconds(DAY))
                .await
                .unwrap_err()
                .starts_with(&expected)
        );
        let error = fixture
            .pod("a")
            .wait_for(&new, POLL_INTERVAL * 5)
            .await
            .unwrap_err();
        assert!(error.to_string().starts_with(&expected), "{error}");
        fixture.run(&["b"], NOW).await.unwrap();
    }
    assert!(fixture.step() == "idle" && fixture.keys().signing == new);
}

#[tokio::test]
async fn draining_replica_reports_only_current_keys_and_takes_no_step() {
    let fixture = Fixture::new("");
    fixture.pod("a").start(false, None, NOW).await.unwrap();
    let first_step = fixture.load();
    fixture.run(&["a"], NOW).await.unwrap_err();

    for _ in 0..2 {
        fixture.pod("b").report(&first_step).await.unwrap();
    }
    assert_eq!(fixture.step(), "trust");
    fixture.run(&["a"], NOW).await.unwrap();
    assert_eq!(fixture.step(), "sign");

    fixture.pod("b").report(&first_step).await.unwrap();
    let error = fixture.run(&["a"], NOW).await.unwrap_err();
    assert!(error.contains("have not loaded: b."), "{error}");
}

#[tokio::test]
async fn command_does_not_succeed_before_the_keys_switch() {
    let fixture = Fixture::new("");
    let new = fixture.pod("a").start(false, None, NOW).await.unwrap();
    for pod in ["a", "b"] {
        fixture
            .pod(pod)
            .reconcile(&fixture.load(), NOW)
            .await
            .unwrap();
    }
    let result = fixture.pod("a").wait_for(&new, Duration::ZERO).await;
    assert!(matches!(result, Err(RotationError::Timeout("trust"))));
}

#[tokio::test]
async fn waits_only_for_pods_that_may_be_running() {
    let fixture = Fixture::new("");
    fixture.add_pod("unschedulable", Value::Null, "Pending");
    fixture.add_pod("evicted", json!("node"), "Failed");
    fixture.add_pod("starting", json!("node"), "Pending");
    fixture.pod("a").start(false, None, NOW).await.unwrap();
    let error = fixture.run(&["a", "b"], NOW).await.unwrap_err();
    assert!(error.contains("loaded: starting. "), "{error}");
    fixture.api_server.state().delete("starting");
    fixture.run(&["a"], NOW).await.unwrap();
    assert_eq!(fixture.step(), "sign");
}

#[tokio::test]
async fn selector_that_matches_no_pod_confirms_nothing() {
    let fixture = Fixture::new("");
    fixture
        .api_server
        .state()
        .objects
        .retain(|name, _| name == "keys");
    fixture.pod("a").start(false, None, NOW).await.unwrap();
    assert!(
        fixture
            .run(&["a"], NOW)
            .await
            .unwrap_err()
            .contains("does not have the labels")
    );
    assert_eq!(fixture.step(), "trust");
}

#[tokio::test]
async fn replica_that_is_behind_neither_reports_nor_advances() {
    let fixture = Fixture::new("");
    fixture.pod("a").start(false, None, NOW).await.unwrap();
    let stale = fixture.load();
    fixture.run(&["a", "b"], NOW).await.unwrap();
    for _ in 0..2 {
        fixture.pod("b").reconcile(&stale, NOW).await.unwrap();
        assert!(
            fixture
                .run(&["a"], NOW)
                .await
                .unwrap_err()
                .contains("`sign`")
        );
    }
}

#[tokio::test]
async fn report_is_void_after_the_keys_change() {
    let fixture = Fixture::new("");
    fixture.pod("a").start(false, None, NOW).await.unwrap();
    fixture.run(&["b"], NOW).await.unwrap_err();
    let metadata = fixture.api_server.state().objects["keys"]["metadata"].clone();
    fixture.pod("a").start(true, None, NOW).await.unwrap();
    let mut secret = fixture.api_server.state().objects["keys"].clone();
    secret["metadata"] = metadata;
    fixture.api_server.state().insert("keys", secret);
    assert!(
        fixture
            .run(&["a"], NOW)
            .await
            .unwrap_err()
            .contains("loaded: b. ")
    );
}

#[tokio::test]
async fn schedule_rotates_once() {
    let fixture = Fixture::new("keyRotation: {interval: 30d}\n");
    let stale = fixture.load();

    fixture
        .run(&["a", "b"], NOW.add_seconds(30 * DAY - 1))
        .await
        .unwrap();
    assert_eq!(fixture.api_server.take_requests(), [""; 0]);

    fixture.issuer.clock.store(
        NOW.add_seconds(30 * DAY).to_unix(),
        std::sync::atomic::Ordering::Relaxed,
    );
    for (days, step) in [
        (30, "trust"),
        (30, "sign"),
        (30, "overlap"),
        (31, "remove"),
        (31, "idle"),
        (31, "idle"),
    ] {
        fixture
            .run(&["a", "b"], NOW.add_seconds(days * DAY))
            .await
            .unwrap();
        assert_eq!(fixture.step(), step);
    }

    fixture
        .pod("a")
        .reconcile(&stale, NOW.add_seconds(31 * DAY))
        .await
        .unwrap();
    assert_eq!(fixture.step(), "idle");
    assert_eq!(
        fixture.load().age(NOW.add_seconds(31 * DAY)),
        Duration::from_hours(24)
    );
}

#[tokio::test]
async fn second_command_joins_until_the_keys_have_switched() {
    let fixture = Fixture::new("");
    fixture.api_server.state().conflicts = 2;
    let new = fixture.pod("a").start(false, None, NOW).await.unwrap();
    for _ in ["trust", "sign"] {
        assert!(fixture.pod("b").start(false, None, NOW).await.unwrap() == new);
        fixture.run(&["a", "b"], NOW).await.unwrap();
    }
    let result = fixture.pod("b").start(false, None, NOW).await;
    assert!(matches!(result, Err(RotationError::InProgress("overlap"))));
}

#[tokio::test(start_paused = true)]
async fn emergency_keeps_no_key_and_waits_for_every_replica() {
    let fixture = Fixture::new("");
    let old = fixture.keys();
    let second = generate_key_set(KeyAlgorithm::DEFAULT, NOW).unwrap();
    let started = old.clone().start(second.clone()).unwrap();
    fixture.store(&(0..4).fold(started, |keys, _| keys.advance(NOW)));
    let third = fixture.pod("a").start(false, None, NOW).await.unwrap();

    let new = fixture.pod("a").start(true, None, NOW).await.unwrap();
    let keys = fixture.keys();
    for IssuerKeySet { verifying, .. } in [&old.signing, &second, &third] {
        assert!(keys.signing.verifying.ca_certificate != verifying.ca_certificate);
        assert!(keys.signing.verifying.marker_key != verifying.marker_key);
        assert!(!keys.stored_rotation().contains(verifying.marker_key.trim()));
    }
    fixture.run(&["a"], NOW).await.unwrap_err();
    let result = fixture.pod("a").wait_for(&new, Duration::ZERO).await;
    assert!(matches!(result, Err(RotationError::Waiting { .. })));
    fixture.run(&["b"], NOW).await.unwrap();
    assert_eq!(
        fixture
            .pod("a")
            .wait_for(&new, Duration::ZERO)
            .await
            .unwrap(),
        Step::Idle
    );
    let result = fixture.pod("a").finish(&third, false, Duration::MAX).await;
    assert!(matches!(result, Err(RotationError::Superseded)));
    let result = fixture.pod("a").finish(&third, true, Duration::MAX).await;
    assert!(matches!(result, Err(RotationError::EmergencySuperseded)));
}

#[tokio::test]
async fn emergency_records_every_key_before_replacing_it() {
    let fixture = Fixture::new("");
    let first = fixture.keys();
    let second = generate_key_set(KeyAlgorithm::DEFAULT, NOW).unwrap();
    let started = first.clone().start(second.clone()).unwrap();
    fixture.store(&(0..4).fold(started, |keys, _| keys.advance(NOW)));
    let third = fixture.pod("a").start(false, None, NOW).await.unwrap();
    let only_in_pod = generate_key_set(KeyAlgorithm::DEFAULT, NOW)
        .unwrap()
        .verifying
        .marker_key;
    std::fs::write(fixture.directory.path().join("marker.key"), &only_in_pod).unwrap();
    let only_saved = data_encoding::BASE64.encode(&[7; 32]);
    let mut saved = Entries::default();
    saved.set("marker.key", only_saved.as_str());
    fixture
        .api_server
        .state()
        .insert("keys-last-good", json!({"data": saved.0}));
    fixture.api_server.take_requests();

    let new = fixture.pod("a").start(true, None, NOW).await.unwrap();
    assert_eq!(
        fixture.api_server.take_requests(),
        [
            "GET keys",
            "GET keys-last-good",
            "GET keys-dropped",
            "PATCH keys-dropped",
            "PATCH keys-dropped",
            "PUT keys"
        ]
    );
    let is_dropped = |file: &String| fixture.dropped_keys().contains_any(fingerprints(file));
    assert!(is_dropped(&first.signing.verifying.marker_key) && is_dropped(&only_in_pod));
    assert!(is_dropped(&only_saved));
    for (keys, expected) in [(second, true), (third, true), (new, false)] {
        let files = [
            keys.ca_key,
            keys.verifying.ca_certificate,
            keys.verifying.marker_key,
        ];
        assert_eq!(files.each_ref().map(is_dropped), [expected; 3]);
    }
}

#[tokio::test]
async fn emergency_replaces_keys_that_it_cannot_record_yet() {
    let fixture = Fixture::new("");
    fixture
        .api_server
        .state()
        .failures
        .insert("keys-dropped", 403);
    let new = fixture.pod("a").start(true, None, NOW).await.unwrap();
    assert!(fixture.keys().signing == new);
    fixture.run(&["a", "b"], NOW).await.unwrap();
    let result = fixture.pod("a").finish(&new, true, Duration::ZERO).await;
    assert!(matches!(result, Err(RotationError::Unrecorded(_))));

    fixture.api_server.state().failures.clear();
    fixture
        .pod("a")
        .finish(&new, true, Duration::ZERO)
        .await
        .unwrap();
    let record = fixture.api_server.state().objects["keys-dropped"].clone();
    assert_eq!(record["data"].as_object().unwrap().len(), 2);
}

#[tokio::test]
async fn configuration_that_names_a_dropped_key_is_rejected() {
    let fixture = Fixture::new("");
    let stolen = fixture.keys().signing.verifying;
    fixture.pod("a").start(true, None, NOW).await.unwrap();
    fixture.load();
    let current = fixture.keys().signing.verifying;
    let load = |name: &str, text: &str| {
        std::fs::write(fixture.issuer.config_path().with_file_name(name), text).unwrap();
        let mut configuration = Configuration::read(&fixture.issuer.config_path()).unwrap();
        configuration.dropped_keys = fixture.dropped_keys();
        RuntimeConfig::new(&configuration, NOW).map(drop)
    };
    let both_cas = current.ca_certificate.clone() + &stolen.ca_certificate;
    for (name, bad, good) in [
        ("marker.key", stolen.marker_key, current.marker_key),
        ("ca.crt", both_cas, current.ca_certificate),
    ] {
        let error = load(name, &bad).unwrap_err().to_string();
        assert!(error.contains("`rotate --emergency` dropped"), "{error}");
        load(name, &good).unwrap();
    }
}

#[tokio::test]
async fn rotation_that_trusts_a_dropped_key_is_rejected() {
    let fixture = Fixture::new("");
    let stolen = fixture.keys().signing;
    fixture.pod("a").start(true, None, NOW).await.unwrap();
    fixture.run(&["a", "b"], NOW).await.unwrap();

    let mut configuration = Configuration::read(&fixture.issuer.config_path()).unwrap();
    configuration.dropped_keys = fixture.dropped_keys();
    RuntimeConfig::new(&configuration, NOW).unwrap();

    configuration.rotation.text = fixture
        .keys()
        .start(stolen)
        .unwrap()
        .stored_rotation()
        .into();
    let error = RuntimeConfig::new(&configuration, NOW)
        .unwrap_err()
        .to_string();
    assert!(error.contains("`rotate --emergency` dropped"), "{error}");
}

#[tokio::test]
async fn refuses_keys_that_another_tool_writes() {
    for (manager, fields, is_refused) in [
        (
            "external-secrets",
            json!({"f:data": {"f:marker.key": {}}}),
            true,
        ),
        (
            "argocd-controller",
            json!({"f:stringData": {"f:ca.key": {}}}),
            true,
        ),
        (
            "argocd-controller",
            json!({"f:metadata": {"f:labels": {}}}),
            false,
        ),
        ("kubectl-patch", json!({"f:data": {"f:ca.key": {}}}), false),
    ] {
        let fixture = Fixture::new("keyRotation: {interval: 1d}\n");
        let managed = json!([{"manager": manager, "fieldsV1": fields}]);
        fixture.api_server.state().objects.get_mut("keys").unwrap()["metadata"]["managedFields"] =
            managed;
        let errors = [
            fixture
                .pod("a")
                .check(true)
                .await
                .err()
                .map(|error| error.to_string()),
            fixture.run(&["a"], NOW.add_seconds(DAY)).await.err(),
            fixture
                .pod("a")
                .start(true, None, NOW)
                .await
                .err()
                .map(|error| error.to_string()),
        ];
        for error in errors {
            let names_manager = error.as_ref().map(|error| error.contains(manager));
            assert_eq!(
                names_manager,
                is_refused.then_some(true),
                "{manager}: {error:?}"
            );
        }
        assert_eq!(fixture.step() == "idle", is_refused);
    }
}

#[tokio::test]
async fn unsupported_configuration_is_refused_and_trusts_no_other_key() {
    let fixture = Fixture::new("");
    let new = generate_key_set(KeyAlgorithm::DEFAULT, NOW).unwrap();
    let keys = fixture.keys().start(new).unwrap();
    let outcome = |keys: &Keys, change: &dyn Fn(&mut Configuration)| {
        let loaded = fixture.issuer.load_keys(keys, change);
        let cas = &fixture.issuer.app.config.load().cluster.trust.ca_keys;
        let trusted_count = cas
            .iter()
            .filter(|(_, until)| *until == TrustedKeys::ALWAYS)
            .count();
        (loaded.fingerprint.err(), trusted_count)
    };
    assert_eq!(outcome(&keys, &|_| {}), (None, 2));

    assert_eq!(
        outcome(&keys, &|config| config.gateway = None),
        (Some(Unsupported::DirectMode), 1)
    );
    let webhooks = Configuration::read(&fixture.issuer.config_path())
        .unwrap()
        .webhooks;
    assert_eq!(
        outcome(&keys, &|config| config.webhooks.clone_from(&webhooks)),
        (Some(Unsupported::DirectMode), 1)
    );
    let api_server = |config: &mut Configuration| {
        config.cluster.api_server =
            serde_json::from_value(json!({"url": "https://api.test"})).unwrap();
    };
    assert_eq!(
        outcome(&keys, &api_server),
        (Some(Unsupported::DirectMode), 1)
    );

    for change in [
        (|config| config.marker.keys.push(config.marker.keys[0].clone())) as fn(&mut Configuration),
        |config| config.marker.keys[0].path.set_file_name("own.key"),
        |config| config.signer.set_path(0, "/run/own/ca.crt"),
        |config| config.signer.set_path(1, "/run/own/ca.key"),
    ] {
        assert_eq!(outcome(&keys, &change), (Some(Unsupported::OtherFiles), 1));
    }

    let mut switching = keys.clone();
    switching.signing.verifying.ca_certificate += "# gatepass signer: vault key\n";
    assert_eq!(
        outcome(&switching, &|_| {}),
        (Some(Unsupported::ExternalSigner), 1)
    );
}
