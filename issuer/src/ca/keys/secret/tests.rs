//! Replicas with real directories, and a fake API server that stores the Secret and the record of
//! dropped keys.

mod agreement;
mod loading;

use data_encoding::BASE64;
use futures_util::FutureExt as _;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::policy::key_rotation::{IssuerKeySet, Keys, Rotation, VerifyingKeys};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::fake::{FakeApiServer, FakeState};
use rcgen::KeyPair;
use serde_json::json;

use super::entries::{CA_KEY, MARKER_KEY, ROTATION, fingerprints};
use super::plan::{EDIT_TIMEOUT, RESTORE_TIMEOUT};
use super::*;
use crate::ca::keys::generate_key_set;
use crate::ca::pki;
use crate::ca::signer::Signer;
use crate::config::key_loader::ConfiguredLoader;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_040);
const RECORD: &str = "keys-dropped";
const LAST_GOOD: &str = "keys-last-good";
/// `DIR` stands for the replica's directory.
const CONFIG: &str = "\
apiVersion: gatepass.dev/v1alpha1
kind: IssuerConfiguration
cluster: {id: test, name: test, url: 'https://gatepass.test'}
listen:
  address: 127.0.0.1:0
  healthAddress: 127.0.0.1:0
  tls: {authority: DIR/serving-ca.crt, key: DIR/serving-ca.key}
gateway: {}
authentication: {jwt: []}
signer: {file: {key: DIR/ca.key, certificate: DIR/ca.crt}}
marker: {keys: [DIR/marker.key]}
audit: {file: '-'}
";
const REQUIRED: [&str; 5] = [
    CA_CERTIFICATE,
    CA_KEY,
    MARKER_KEY,
    "serving-ca.crt",
    "serving-ca.key",
];

struct FakeCluster(FakeApiServer);

impl FakeCluster {
    /// A cluster where the chart has just been installed.
    fn new() -> Self {
        let cluster = Self(FakeApiServer::default());
        cluster.store(&Entries::default());
        cluster.store_in(LAST_GOOD, &Entries::default());
        cluster
    }

    /// A cluster with one running replica, and its keys.
    async fn running() -> (Self, Replica, Entries) {
        let cluster = Self::new();
        let replica = cluster.replica();
        let keys = replica.sync().await;
        (cluster, replica, keys)
    }

    /// Like `running`, with a Role that does not cover the last good set.
    async fn running_with_earlier_role() -> (Self, Replica, Entries) {
        let (cluster, replica, keys) = Self::running().await;
        cluster.0.state().failures.insert(LAST_GOOD, 403);
        (cluster, replica, keys)
    }

    /// A replica with its own empty directory.
    fn replica(&self) -> Replica {
        self.replica_with(CONFIG)
    }

    fn replica_with(&self, config: &str) -> Replica {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let loader = ConfiguredLoader::new(&write_config(&path, config), &path).unwrap();
        let secret = KeySecret::new(
            self.0.client(),
            "keys".into(),
            path,
            Box::new(loader),
            Arc::new(|| NOW),
        );
        Replica { secret, directory }
    }

    /// Writes the Secret as the tool `pipeline`.
    fn store(&self, entries: &Entries) {
        self.store_in("keys", entries);
    }

    fn store_in(&self, name: &str, entries: &Entries) {
        let managed =
            json!([{"manager": "pipeline", "fieldsV1": {"f:data": {"f:marker.key": {}}}}]);
        let secret =
            json!({"metadata": {"name": name, "managedFields": managed}, "data": entries.0});
        self.0.state().insert(name, secret);
    }

    fn stored(&self) -> Entries {
        self.entries_of("keys")
    }

    fn last_good(&self) -> Entries {
        self.entries_of(LAST_GOOD)
    }

    fn entries_of(&self, name: &str) -> Entries {
        Entries::of(&serde_json::from_value(self.0.state().objects[name].clone()).unwrap())
    }

    /// Does what `rotate --emergency` does in this replica's pod, and returns the new keys.
    async fn drop_keys(&self, replica: &Replica) -> Entries {
        replica.record_keys(&self.stored()).await;
        self.store(&self.stored().with_keys(&Keys::replace_all(new_keys())));
        replica.sync().await
    }
}

struct Replica {
    secret: KeySecret,
    directory: tempfile::TempDir,
}

fn write_config(directory: &std::path::Path, config: &str) -> PathBuf {
    let file = directory.join("..issuer.yaml");
    std::fs::write(&file, config.replace("DIR", directory.to_str().unwrap())).unwrap();
    file
}

impl Replica {
    fn configure(&self, config: &str) {
        write_config(self.directory.path(), config);
    }

    async fn record_keys(&self, entries: &Entries) {
        self.secret.record.add_keys(entries, NOW).unwrap();
        self.secret.record.publish().await.ok();
    }

    /// One iteration of [`KeySecret::sync_forever`].
    async fn sync(&self) -> Entries {
        let phase = if self.local().is_empty() {
            Phase::Starting
        } else {
            Phase::Running
        };
        let result = tokio::time::timeout(Duration::from_mins(1), self.secret.sync(phase)).await;
        result.unwrap().unwrap();
        self.secret.record.publish().await.ok();
        self.local()
    }

    async fn sync_without_delay(&self) -> Entries {
        let started_at = Instant::now();
        let entries = self.sync().await;
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        entries
    }

    /// Polls in the background until `task` has finished.
    async fn run_during<T>(&self, task: impl Future<Output = T>) -> T {
        let run = async {
            loop {
                sleep(POLL_INTERVAL).await;
                self.sync().await;
            }
        };
        tokio::select! {
            result = task => result,
            result = run => result,
        }
    }

    fn local(&self) -> Entries {
        Entries::read(self.directory.path()).unwrap()
    }

    fn dropped_keys(&self) -> DroppedKeys {
        DroppedKeys::read(self.directory.path()).unwrap()
    }
}

impl Entries {
    fn with(&self, name: &str, text: &str) -> Self {
        let mut entries = self.clone();
        entries.set(name, text.as_bytes());
        entries
    }

    fn without(&self, names: &[&str]) -> Self {
        let mut entries = self.clone();
        entries.0.retain(|name, _| !names.contains(&name.as_str()));
        entries
    }

    fn with_ca(&self, keys: &IssuerKeySet) -> Self {
        self.with(CA_CERTIFICATE, &keys.verifying.ca_certificate)
            .with(CA_KEY, &keys.ca_key)
    }

    fn with_keys(&self, keys: &Keys) -> Self {
        self.with_ca(&keys.signing)
            .with(DIRECT_MODE_CA, &keys.signing.verifying.ca_certificate)
            .with(MARKER_KEY, &keys.signing.verifying.marker_key)
            .with(ROTATION, &keys.stored_rotation())
    }

    fn signing_keys(&self) -> IssuerKeySet {
        IssuerKeySet {
            ca_key: self.text(CA_KEY),
            verifying: VerifyingKeys {
                ca_certificate: self.text(CA_CERTIFICATE),
                marker_key: self.text(MARKER_KEY),
            },
        }
    }

    /// These entries at the first step of a rotation to `next`.
    fn rotating_to(&self, next: IssuerKeySet) -> Self {
        let keys = Keys {
            signing: self.signing_keys(),
            rotation: Rotation::default(),
        };
        self.with_keys(&keys.start(next).unwrap())
    }
}

fn new_keys() -> IssuerKeySet {
    generate_key_set(KeyAlgorithm::DEFAULT, NOW).unwrap()
}

#[track_caller]
fn assert_only_signing_keys_are_new(new: &Entries, old: &Entries) {
    let replaced = [CA_CERTIFICATE, CA_KEY, MARKER_KEY, DIRECT_MODE_CA, ROTATION];
    assert!(new.without(&replaced) == old.without(&replaced));
    assert!(
        new.fingerprints()
            .iter()
            .all(|key| !old.fingerprints().contains(key))
    );
    Signer::from_pem(&new.text(CA_CERTIFICATE), &new.text(CA_KEY), NOW).unwrap();
    assert!(entries::parse_marker_key(&new.text(MARKER_KEY)).is_some());
    assert_eq!(new.text(DIRECT_MODE_CA), new.text(CA_CERTIFICATE));
}

#[tokio::test(start_paused = true)]
async fn concurrent_replicas_agree_on_keys() {
    let cluster = FakeCluster::new();
    let [first, second, third] = [(); 3].map(|()| cluster.replica());
    let (keys, second_keys, third_keys) = tokio::join!(first.sync(), second.sync(), third.sync());
    assert!(keys == second_keys && keys == third_keys && keys.0.len() > 8);
    assert!(cluster.replica().sync_without_delay().await == keys && cluster.stored() == keys);
}

#[tokio::test(start_paused = true)]
async fn deliberate_changes_take_effect_at_once() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    let other = new_keys();
    let rotating = keys
        .rotating_to(new_keys())
        .with("old-marker.key", &other.verifying.marker_key);
    let both_cas = keys.text(CA_CERTIFICATE) + &other.verifying.ca_certificate;
    for changed in [
        rotating.clone(),
        rotating.without(&["old-marker.key"]),
        keys.with(CA_CERTIFICATE, &both_cas),
        keys.with(
            "serving-ca.crt",
            &(keys.text("serving-ca.crt") + &other.verifying.ca_certificate),
        ),
        keys.with_ca(&other),
        keys.with(MARKER_KEY, &other.verifying.marker_key),
        keys.without(&["webhooks.key"]),
    ] {
        cluster.store(&changed);
        assert!(replica.sync_without_delay().await == changed && cluster.stored() == changed);
    }
}

#[tokio::test(start_paused = true)]
async fn restores_missing_entries_at_once() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    let keys = keys.rotating_to(new_keys());
    cluster.store(&keys);
    replica.sync().await;
    let one_missing = REQUIRED.map(|name| keys.without(&[name]));
    for damaged in one_missing.into_iter().chain([
        Entries::default(),
        Entries::default().with(ROTATION, &keys.text(ROTATION)),
        keys.without(&[CA_KEY, ROTATION, "webhooks.key"]),
        keys.with(MARKER_KEY, ""),
        keys.with_ca(&new_keys()).without(&[CA_KEY]),
        keys.with_ca(&new_keys()).without(&[CA_CERTIFICATE]),
    ]) {
        cluster.store(&damaged);
        assert!(replica.sync_without_delay().await == keys && cluster.stored() == keys);
    }
}

#[tokio::test(start_paused = true)]
async fn new_replica_waits_for_a_running_one_to_repair_the_secret() {
    let (cluster, running, keys) = FakeCluster::running_with_earlier_role().await;
    for damaged in [
        Entries::default(),
        keys.without(&["serving-ca.key"]),
        keys.with(CA_KEY, &new_keys().ca_key),
        keys.with(MARKER_KEY, "too short"),
    ] {
        cluster.store(&damaged);
        assert!(running.run_during(cluster.replica().sync()).await == keys);
    }
}

#[tokio::test(start_paused = true)]
async fn draining_replica_takes_only_usable_keys_and_restores_nothing() {
    let (cluster, replica, dropped) = FakeCluster::running().await;
    let keys = cluster.drop_keys(&replica).await;
    let new = keys.with_keys(&Keys::replace_all(new_keys()));

    for (stored, expected) in [
        (&Entries::default(), &keys),
        (&keys.with(MARKER_KEY, "too short"), &keys),
        (&dropped, &keys),
        (&new, &new),
    ] {
        cluster.store(stored);
        let follow = replica.secret.follow_forever();
        tokio::time::timeout(Duration::from_mins(1), follow)
            .await
            .unwrap_err();

        assert!(replica.local() == *expected && cluster.stored() == *stored);
    }
}

#[tokio::test(start_paused = true)]
async fn pair_can_be_replaced_in_two_writes() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    let other = new_keys();
    cluster.store(&keys.with(CA_KEY, &other.ca_key));
    replica.run_during(sleep(POLL_INTERVAL * 8)).await;
    assert!(replica.local() == keys);
    cluster.store(
        &cluster
            .stored()
            .with(CA_CERTIFICATE, &other.verifying.ca_certificate),
    );
    assert!(replica.sync().await == keys.with_ca(&other));
}

#[tokio::test(start_paused = true)]
async fn running_replica_undoes_every_write_of_a_dropped_key() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let keys = cluster.drop_keys(&replica).await;

    let stolen = old.signing_keys();
    let ca_key = KeyPair::from_pem(&stolen.ca_key).unwrap();
    let reissued = pki::self_signed_ca(ca_key, "renamed", &[], NOW)
        .unwrap()
        .pem();
    // HMAC pads a short key with zeros.
    let marker_key = BASE64
        .decode(stolen.verifying.marker_key.trim().as_bytes())
        .unwrap();
    let padded = BASE64.encode(&[marker_key, vec![0]].concat());

    let retiring = Keys {
        signing: stolen.clone(),
        rotation: old.rotating_to(keys.signing_keys()).rotation(),
    };
    let after_steps =
        |count| keys.with_keys(&(0..count).fold(retiring.clone(), |keys, _| keys.advance(NOW)));

    for written_back in [
        old.clone(),
        old.without(&["serving-ca.key"]),
        old.with("serving-ca.crt", &reissued)
            .with("serving-ca.key", &stolen.ca_key),
        keys.with_ca(&stolen),
        keys.with(CA_KEY, &stolen.ca_key),
        keys.with(CA_CERTIFICATE, &(keys.text(CA_CERTIFICATE) + &reissued)),
        keys.with(
            MARKER_KEY,
            &stolen.verifying.marker_key.replace('\n', "\r\n"),
        ),
        keys.with(MARKER_KEY, &padded),
        keys.rotating_to(stolen.clone()),
        after_steps(1),
        after_steps(3),
    ] {
        cluster.store(&written_back);
        assert!(replica.sync_without_delay().await == keys && cluster.stored() == keys);
    }

    let other_replica = cluster.replica();
    other_replica.sync().await;
    assert_eq!(
        other_replica.dropped_keys().last_write_back(),
        Some((NOW, "pipeline"))
    );
}

#[tokio::test(start_paused = true)]
async fn source_with_new_signing_keys_takes_effect() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let old = old.rotating_to(new_keys());
    cluster.store(&old);
    cluster.drop_keys(&replica).await;
    let new = new_keys();
    let updated = old
        .with_ca(&new)
        .with(MARKER_KEY, &new.verifying.marker_key);
    cluster.store(&updated);
    let expected = updated.with(DIRECT_MODE_CA, &new.verifying.ca_certificate);
    assert!(replica.sync().await == expected);
    assert_eq!(replica.dropped_keys().last_write_back(), None);
}

#[tokio::test(start_paused = true)]
async fn new_replicas_replace_dropped_keys_that_no_peer_restores() {
    let (cluster, running, old) = FakeCluster::running_with_earlier_role().await;
    let keys = cluster.drop_keys(&running).await;
    cluster.store(&old);
    assert!(running.run_during(cluster.replica().sync()).await == keys);

    cluster.store(&old);
    let [first, second] = [(); 2].map(|()| cluster.replica());
    let (is_new, new) = tokio::join!(first.secret.sync(Phase::Starting), second.sync());
    assert!(!is_new.unwrap() && first.local() == new && cluster.stored() == new);
    assert_only_signing_keys_are_new(&new, &old);
}

#[tokio::test(start_paused = true)]
async fn new_replica_generates_nothing_while_a_peer_and_a_tool_alternate() {
    let (cluster, running, old) = FakeCluster::running_with_earlier_role().await;
    let keys = cluster.drop_keys(&running).await;
    cluster.store(&old);
    let alternate = async {
        for _ in 0..20 {
            running.sync().await;
            cluster.store(&old);
            sleep(POLL_INTERVAL).await;
        }
        running.sync().await
    };
    let starting = cluster.replica();
    let (started, kept) = tokio::join!(starting.sync(), alternate);
    assert!(started == keys && kept == keys);
}

#[tokio::test(start_paused = true)]
async fn replica_completes_an_interrupted_emergency_rotation() {
    let (cluster, replica, old) = FakeCluster::running().await;
    cluster.replica().record_keys(&old).await;
    assert_only_signing_keys_are_new(&replica.sync().await, &old);
}

#[tokio::test(start_paused = true)]
async fn regenerated_keys_keep_the_algorithm() {
    for algorithm in KeyAlgorithm::ALL {
        let cluster = FakeCluster::new();
        cluster.store(&Entries::generate(algorithm, NOW).unwrap());
        let replica = cluster.replica();
        let old = replica.sync().await;

        replica.record_keys(&old).await;
        let new = replica.sync().await;
        assert_only_signing_keys_are_new(&new, &old);
        assert_eq!(
            pki::key_algorithm(&new.text(CA_CERTIFICATE)),
            Some(algorithm)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn new_installation_has_only_p384_certificates() {
    let (_, _, keys) = FakeCluster::running().await;
    for name in ["ca.crt", "serving-ca.crt", "webhook-ca.crt", "webhooks.crt"] {
        let algorithm = pki::key_algorithm(&keys.text(name));
        assert_eq!(algorithm, Some(KeyAlgorithm::EcdsaP384), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_replica_does_not_restore_dropped_keys() {
    let (cluster, lagging, old) = FakeCluster::running_with_earlier_role().await;
    let current = cluster.replica();
    let keys = cluster.drop_keys(&current).await;
    cluster.store(&Entries::default());
    assert!(current.run_during(lagging.sync()).await == keys);

    cluster.drop_keys(&current).await;
    cluster.store(&Entries::default());
    let new = lagging.sync().await;
    assert_only_signing_keys_are_new(&new, &keys);
    assert_only_signing_keys_are_new(&new, &old);
}

#[tokio::test(start_paused = true)]
async fn running_replica_restores_a_deleted_record() {
    let (cluster, replica, old) = FakeCluster::running().await;
    cluster.drop_keys(&replica).await;
    cluster.0.state().delete(RECORD);
    tokio::time::timeout(POLL_INTERVAL * 2, replica.secret.sync_forever(drop))
        .await
        .unwrap_err();
    cluster.store(&old);
    assert_only_signing_keys_are_new(&cluster.replica().sync().await, &old);
}

#[tokio::test(start_paused = true)]
async fn hanging_write_to_the_record_does_not_delay_keys() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let gate = Arc::clone(&cluster.0.state().create_gate);
    let _hang = gate.lock().await;
    replica
        .secret
        .record
        .add_write_back("pipeline", NOW)
        .unwrap();
    let new = old.with_keys(&Keys::replace_all(new_keys()));
    let replace_keys = async {
        sleep(POLL_INTERVAL * 2).await;
        cluster.store(&new);
        sleep(POLL_INTERVAL * 2).await;
    };
    tokio::select! {
        () = replica.secret.sync_forever(drop) => {}
        () = replace_keys => {}
    }
    assert!(Entries::read(replica.directory.path()).unwrap() == new);
}

#[tokio::test(start_paused = true)]
async fn copies_nothing_while_the_record_is_unavailable() {
    let (cluster, _, _) = FakeCluster::running().await;
    for code in [401, 429, 500, 503] {
        cluster.0.state().failures.insert(RECORD, code);
        let replica = cluster.replica();
        assert!(matches!(
            replica.secret.sync(Phase::Starting).await,
            Err(SecretError::Api(_))
        ));
        assert!(replica.local().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn copies_nothing_while_its_copy_of_the_record_is_damaged() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let keys = cluster.drop_keys(&replica).await;
    std::fs::write(replica.directory.path().join("..dropped-keys"), "{").unwrap();
    cluster.0.state().failures.insert(RECORD, 403);
    cluster.store(&old);
    assert!(matches!(
        replica.secret.sync(Phase::Running).await,
        Err(SecretError::Io(_))
    ));
    assert!(replica.local() == keys);
}

#[tokio::test(start_paused = true)]
async fn works_with_the_role_of_an_earlier_chart() {
    let (cluster, replica, old) = FakeCluster::running_with_earlier_role().await;
    cluster.0.state().failures.insert(RECORD, 403);
    let keys = cluster.drop_keys(&replica).await;
    assert!(cluster.replica().sync().await == keys);
    cluster.store(&old);
    assert!(replica.sync().await == keys);
}

#[test]
fn fingerprints_ignore_how_a_file_was_saved() {
    let keys = Entries::generate(KeyAlgorithm::DEFAULT, NOW).unwrap();
    for name in SIGNING {
        for (form, bytes) in gatepass_text::saved_forms::of(&keys.text(name)) {
            let mut saved = keys.clone();
            saved.set(name, bytes);
            assert_eq!(saved.fingerprints(), keys.fingerprints(), "{name}: {form}");
        }
    }
}

#[test]
fn fingerprints_match_those_in_existing_records() {
    assert_eq!(
        fingerprints(&BASE64.encode(&[7; 32])),
        ["marker.alpy6p4twavmj5w3d3udq7xoifswmsrvtdrjsqiil6x4bijwmxzq"]
    );
    let certificate = "\
-----BEGIN CERTIFICATE-----
MIIBETCBuQIUP6ZsD+Yp8kh9U8FGvKcIe++OQxYwCgYIKoZIzj0EAwIwDDEKMAgG
A1UEAwwBYTAeFw0yNjEyMjkyMjMyMDZaFw0yNzAxMjgyMjMyMDZaMAwxCjAIBgNV
BAMMAWEwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS9IJ5oIv2BS1gbG0BRi7Ly
WzVumKfOGxaURdA6iFprr1fz8lfKC7UZK7q1gJab7zHBJg0bvi/7zKpjtNKNFhPF
MAoGCCqGSM49BAMCA0cAMEQCIHjQAQSfJ30mierLpIfyOFpZ+2s0CZbgWjYyjw++
IORWAiAsma5fzVzyWxMOnFibfEYYb3BzR3KhqJWYYiw5P5pxGA==
-----END CERTIFICATE-----
";
    assert_eq!(
        fingerprints(certificate),
        ["ca.m3ad6da6zaqpctctqfdpxxxevgueuplfxkqamptclsofx4fitr6q"]
    );
}

#[test]
fn key_managers_are_the_writers_of_signing_keys() {
    let managed = json!([
        {"manager": "helm", "fieldsV1": {"f:metadata": {"f:labels": {}}}},
        {"manager": "cert-manager", "fieldsV1": {"f:data": {"f:webhooks.crt": {}}}},
        {"manager": "pipeline", "fieldsV1": {"f:data": {"f:marker.key": {}}}},
        {"manager": "kubectl", "fieldsV1": {"f:stringData": {"f:ca.key": {}}}},
    ]);
    let secret = serde_json::from_value(json!({"metadata": {"managedFields": managed}})).unwrap();

    let managers: Vec<_> = key_managers(&secret).collect();

    assert_eq!(managers, ["pipeline", "kubectl"]);
}
