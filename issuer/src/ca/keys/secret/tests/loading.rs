//! Which versions of the Secret a replica takes.

use super::*;

const POD_CA: &str = "podCertificates: {certificate: DIR/services.crt, key: DIR/services.key}\n";
const WEBHOOKS: &str = "webhooks: {address: '127.0.0.1:0', clients: {ca: DIR/webhook-ca.crt, \
    names: [a]}, tls: {certificate: DIR/webhooks.crt, key: DIR/webhooks.key}}\n";

impl Entries {
    fn with_pair(&self, name: &str, key: KeyPair, created_at: Timestamp) -> Self {
        let ca = pki::self_signed_ca(key, name, &[], created_at).unwrap();
        self.with(&format!("{name}.crt"), &ca.pem())
            .with(&format!("{name}.key"), &ca.key().serialize_pem())
    }
}

impl Replica {
    /// Skips the polls during the grace for edits, because loading keys is slow in a test build.
    async fn sync_after_grace(&self) -> Entries {
        let skip = async {
            sleep(POLL_INTERVAL / 2).await;
            tokio::time::advance(EDIT_TIMEOUT).await;
        };
        tokio::join!(self.sync(), skip).0
    }
}

fn p256() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

#[tokio::test(start_paused = true)]
async fn restores_whatever_would_prevent_a_start() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    replica.configure(&format!("{CONFIG}{POD_CA}{WEBHOOKS}"));
    let keys = keys.with_pair("services", p256(), NOW);
    cluster.store(&keys);
    assert!(replica.sync_without_delay().await == keys);

    let key_for = |algorithm| KeyPair::generate_for(algorithm).unwrap();
    let long_ago = Timestamp::from_unix(1_000_000_000);
    let mut binary = keys.clone();
    binary.set(ROTATION, [0xff]);
    for damaged in [
        keys.with_pair("ca", key_for(&rcgen::PKCS_RSA_SHA256), NOW),
        keys.with_pair("ca", key_for(&rcgen::PKCS_ECDSA_P521_SHA512), NOW),
        keys.with_pair("ca", p256(), long_ago),
        keys.with_pair("ca", p256(), NOW.add_seconds(3600)),
        keys.with(CA_CERTIFICATE, &keys.text("webhooks.crt"))
            .with(CA_KEY, &keys.text("webhooks.key")),
        keys.with(MARKER_KEY, &keys.text(CA_KEY)),
        keys.with_pair("serving-ca", p256(), long_ago),
        keys.with("serving-ca.key", &keys.text(CA_KEY)),
        keys.with(
            "serving-ca.crt",
            &(keys.text("serving-ca.crt") + &keys.text(CA_CERTIFICATE)[..100]),
        ),
        keys.with_pair(
            "services",
            KeyPair::from_pem(&keys.text(CA_KEY)).unwrap(),
            NOW,
        ),
        keys.with("webhook-ca.crt", &keys.text(CA_CERTIFICATE)),
        keys.with("webhooks.key", &keys.text(CA_KEY)),
        binary,
    ] {
        cluster.store(&damaged);
        assert!(replica.sync_after_grace().await == keys && cluster.stored() == keys);
    }
    assert_eq!(replica.dropped_keys().last_write_back(), None);
}

#[tokio::test(start_paused = true)]
async fn restores_a_rotation_with_unusable_keys() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    let mut next = new_keys();
    next.verifying.ca_certificate.truncate(100);
    cluster.store(&keys.rotating_to(next));
    let started_at = Instant::now();
    assert!(replica.sync().await == keys);
    assert_eq!(started_at.elapsed(), EDIT_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn restores_all_own_entries_and_no_others() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    replica.configure(&CONFIG.replace("DIR/marker.key", "DIR/marker.key, DIR/second.key"));
    let keys = keys.with("second.key", &new_keys().verifying.marker_key);
    cluster.store(&keys.with("changed", "1").with("removed", "1"));
    replica.sync().await;

    let with_notes = |keys: &Entries| keys.with("changed", "2").with("added", "2");
    let other = Entries::generate(KeyAlgorithm::DEFAULT, NOW)
        .unwrap()
        .rotating_to(new_keys());
    for damaged in [with_notes(&other), Entries::default()] {
        cluster.store(&damaged);
        assert!(replica.sync().await == with_notes(&keys) && cluster.stored() == with_notes(&keys));
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_configuration_changes_no_verdict() {
    for invalid in [
        "[".to_owned(),
        format!("{CONFIG}limits: {{maxConnections: 0}}"),
        format!("{CONFIG}breakGlass: [{{kit: missing}}]"),
        CONFIG.replace("marker.key", "typo.key"),
        CONFIG.replace("DIR/ca.key", "DIR/serving-ca.key"),
    ] {
        let (cluster, replica, keys) = FakeCluster::running().await;
        replica.configure(&invalid);
        let new = keys.with_ca(&new_keys());
        for version in [
            new.clone(),
            new.without(&[MARKER_KEY]),
            new.with(CA_KEY, "no key"),
        ] {
            cluster.store(&version);
            assert!(
                replica.sync_after_grace().await == new && cluster.stored() == new,
                "{invalid}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_replica_with_an_invalid_configuration_changes_no_key() {
    let (cluster, running, old) = FakeCluster::running().await;
    let keys = cluster.drop_keys(&running).await;
    for version in [&keys, &old, &Entries::default()] {
        cluster.store(version);
        cluster
            .replica_with(&CONFIG.replace("marker.key", "typo.key"))
            .sync()
            .await;
        assert!(cluster.stored() == keys && cluster.last_good() == keys);
    }
}

#[tokio::test(start_paused = true)]
async fn unusable_version_never_becomes_the_last_good_set() {
    let (cluster, _, keys) = FakeCluster::running().await;
    let damaged = keys.with(CA_KEY, "no key");
    cluster.store(&damaged);
    cluster
        .replica_with(&format!("{CONFIG}{POD_CA}"))
        .sync()
        .await;
    assert!(cluster.stored() == damaged && cluster.last_good() == keys);
}

#[tokio::test(start_paused = true)]
async fn serving_certificate_outside_the_secret_is_not_judged() {
    let (cluster, _, keys) = FakeCluster::running().await;
    let replica = cluster.replica_with(&CONFIG.replace("DIR/serving-ca", "missing"));
    assert!(replica.sync_without_delay().await == keys);
}

#[tokio::test(start_paused = true)]
async fn unreachable_signer_needs_only_its_certificate() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    replica.configure(&CONFIG.replace("{file: {key: DIR/ca.key", "{agent: {socket: missing"));
    let switched = keys.with_ca(&new_keys()).without(&[CA_KEY]);
    for version in [
        switched.clone(),
        switched.with(CA_CERTIFICATE, "no certificate"),
    ] {
        cluster.store(&version);
        assert!(replica.sync_after_grace().await == switched);
    }
}

#[tokio::test(start_paused = true)]
async fn signer_without_its_section_needs_a_matching_certificate() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    replica.configure(&CONFIG.replace("{file: {key: DIR/ca.key", "{agent: {socket: s, key: a"));
    let retired = keys.text(CA_CERTIFICATE);
    let own = new_keys().verifying.ca_certificate;
    let with_section = |name| {
        keys.with(
            CA_CERTIFICATE,
            &format!("{retired}# gatepass signer: agent {name}\n{own}"),
        )
    };
    cluster.store(&with_section("a"));
    let switched = replica.sync().await;

    for damaged in [keys.clone(), keys.with_ca(&new_keys()), with_section("b")] {
        cluster.store(&damaged);
        assert!(replica.sync_after_grace().await == switched && cluster.last_good() == switched);
    }

    let matching = keys.with(CA_CERTIFICATE, &own);
    cluster.store(&matching);
    assert!(replica.sync_without_delay().await == matching);
}

#[tokio::test(start_paused = true)]
async fn later_replica_knows_why_keys_were_refused() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    cluster.store(&keys.with_ca(&new_keys()).without(&[MARKER_KEY]));
    replica.sync().await;

    let later = cluster.replica();
    later.sync().await;

    let reason = "marker.keys: the entry marker.key is missing";
    assert_eq!(later.dropped_keys().last_refusal(), Some((NOW, reason)));
}

#[tokio::test(start_paused = true)]
async fn emptied_secret_is_not_a_refused_change() {
    let (cluster, replica, _) = FakeCluster::running().await;

    cluster.store(&Entries::default());
    replica.sync().await;

    assert_eq!(replica.dropped_keys().last_refusal(), None);
}

#[tokio::test(start_paused = true)]
async fn sync_fails_while_the_secret_is_missing() {
    let (cluster, replica, _) = FakeCluster::running().await;
    let (sender, mut is_failing) = tokio::sync::mpsc::unbounded_channel();
    let observer = move |result| sender.send(result).unwrap();
    tokio::spawn(async move { replica.secret.sync_forever(observer).await });

    cluster.0.state().delete("keys");
    assert_eq!(is_failing.recv().await, Some(true));

    cluster.store(&Entries::default());
    assert_eq!(is_failing.recv().await, Some(false));
}

#[tokio::test(start_paused = true)]
async fn new_replica_adds_a_missing_ca() {
    let (cluster, running, keys) = FakeCluster::running().await;
    let starting = cluster.replica_with(&format!("{CONFIG}{POD_CA}"));
    assert!(starting.sync().await == keys);

    let new = keys.with_pair("services", p256(), NOW);
    let files = ["services.crt", "services.key"]
        .map(|name| (starting.directory.path().join(name), new.text(name)));
    starting.secret.append_to_files(&files).await.unwrap();
    assert!(starting.local() == new && running.sync().await == new);
}

#[tokio::test(start_paused = true)]
async fn replica_with_expired_keys_undoes_no_edit() {
    let (cluster, mut replica, keys) = FakeCluster::running().await;
    let later = NOW.add_seconds(11 * 365 * 24 * 3600);
    replica.secret.clock = Arc::new(move || later);
    assert!(replica.sync_without_delay().await == keys);

    let half = keys.with_pair("ca", p256(), later);
    cluster.store(&half);
    let result = replica.secret.sync(Phase::Running).await;
    assert!(matches!(result, Err(SecretError::Unusable(_))));
    assert!(cluster.stored() == half && replica.local() == keys);

    let renewed = half.with_pair("serving-ca", p256(), later);
    cluster.store(&renewed);
    assert!(replica.sync().await == renewed);
}

#[tokio::test(start_paused = true)]
async fn gives_up_dropped_keys_although_no_set_loads() {
    let (cluster, mut replica, old) = FakeCluster::running().await;
    replica.secret.clock = Arc::new(|| NOW.add_seconds(11 * 365 * 24 * 3600));
    replica.record_keys(&old).await;
    let new = old.with_keys(&Keys::replace_all(new_keys()));
    cluster.store(&new);
    assert!(replica.sync_after_grace().await == new);
}

#[tokio::test(start_paused = true)]
async fn dropped_key_in_any_configured_entry_is_undone() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let keys = cluster
        .drop_keys(&replica)
        .await
        .with("second.key", &new_keys().verifying.marker_key);
    replica.configure(&CONFIG.replace("DIR/marker.key", "DIR/marker.key, DIR/second.key"));
    for version in [keys.clone(), keys.with("second.key", &old.text(MARKER_KEY))] {
        cluster.store(&version);
        assert!(replica.sync().await == keys);
    }
}
