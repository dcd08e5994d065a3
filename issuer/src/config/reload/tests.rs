//! Runs the reloader one read at a time against real files that change between reads.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};

use clap::Parser as _;
use gatepass_algorithm::KeyAlgorithm;

use super::*;
use crate::ca::pki;
use crate::cli::{Cli, Command};
use crate::commands::check::keys::check_expiries;
use crate::commands::init;
use crate::oidc::jwks::tests::FakeProvider;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const DAY: i64 = 24 * 3600;

struct Fixture {
    dir: tempfile::TempDir,
    clock: Arc<AtomicI64>,
    reloader: Reloader,
}

fn run_init(dir: &Path) {
    let dir = dir.to_str().unwrap();
    let arguments = ["gatepass-issuer", "init", "--cluster", "c", "--dir", dir];
    let idp = ["--idp", "https://idp.test", "--client-id", "gatepass"];
    let claim = ["--username-claim", "sub"];
    let command_line = [&arguments[..], &idp, &claim].concat();
    let Command::Init(options) = Cli::parse_from(command_line).command else {
        panic!()
    };
    init::init(&options, NOW).unwrap();
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        run_init(dir.path());
        Self::load(dir, "issuer.yaml")
    }

    fn load(dir: tempfile::TempDir, file: &str) -> Self {
        drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
        let configuration = Configuration::read(&dir.path().join(file)).unwrap();
        let config = RuntimeConfig::new(&configuration, NOW).unwrap();
        let clock = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&clock);
        let jwks = Arc::new(JwksSources::new(config.cluster.idps()).unwrap());
        let read_clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::Relaxed)));
        let reloader = Reloader::new(ReloadTargets::new(configuration, config, jwks, read_clock));
        Self {
            dir,
            clock,
            reloader,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn replace(&self, old: &str, new: &str) {
        let path = self.path("issuer.yaml");
        let yaml = std::fs::read_to_string(&path).unwrap();
        assert!(yaml.contains(old), "{old:?} is not in the file");
        std::fs::write(path, yaml.replacen(old, new, 1)).unwrap();
    }

    /// Runs `init` in another directory to get different keys and certificates.
    fn generate_other_keys(&self) -> tempfile::TempDir {
        let other = tempfile::tempdir().unwrap();
        run_init(other.path());
        other
    }

    fn copy_from(&self, other: &tempfile::TempDir, name: &str) {
        std::fs::copy(other.path().join(name), self.path(name)).unwrap();
    }

    /// Reads until the files have settled.
    async fn settle(&mut self) {
        while self.reloader.read_once(false).await == SETTLE_INTERVAL {}
    }

    fn ttl(&self) -> u64 {
        let active = self.reloader.targets.config.load();
        active.cluster.lifetimes.certificate.as_secs()
    }

    fn status(&self) -> ConfigurationStatus {
        ConfigurationStatus::clone(&self.reloader.targets.status.load())
    }
}

#[tokio::test]
async fn applies_change_after_two_equal_reads() {
    let mut fixture = Fixture::new();
    fixture
        .clock
        .store(NOW.add_seconds(5).to_unix(), Ordering::Relaxed);
    fixture.replace("ttl: 10m", "ttl: 5m");
    assert_eq!(
        (fixture.reloader.read_once(false).await, fixture.ttl()),
        (SETTLE_INTERVAL, 600)
    );
    fixture.replace("ttl: 5m", "ttl: 4m");
    assert_eq!(
        (fixture.reloader.read_once(false).await, fixture.ttl()),
        (SETTLE_INTERVAL, 600)
    );
    assert_eq!(
        (fixture.reloader.read_once(false).await, fixture.ttl()),
        (POLL_INTERVAL, 240)
    );
    assert_eq!(fixture.status().loaded_at, NOW.add_seconds(5));
}

#[tokio::test]
async fn applies_change_immediately_on_sighup() {
    let mut fixture = Fixture::new();
    fixture.replace("ttl: 10m", "ttl: 5m");
    assert_eq!(
        (fixture.reloader.read_once(true).await, fixture.ttl()),
        (POLL_INTERVAL, 300)
    );
}

#[tokio::test]
async fn ignores_unchanged_files() {
    let mut fixture = Fixture::new();
    let before = fixture.reloader.targets.config.load_full();
    for is_sighup in [false, true] {
        // Simulates an editor that saves the file unchanged.
        fixture.replace("ttl: 10m", "ttl: 10m");
        assert_eq!(fixture.reloader.read_once(is_sighup).await, POLL_INTERVAL);
    }
    assert!(Arc::ptr_eq(
        &before,
        &fixture.reloader.targets.config.load()
    ));
}

#[tokio::test]
async fn rejects_invalid_config_until_fixed() {
    let mut fixture = Fixture::new();
    fixture.replace("ttl: 10m", "ttl: 5m");
    fixture.replace("maxAge: 12h", "maxAge: never");
    fixture.replace("minVersion: \"1.3\"", "minVersion: \"1.1\"");
    fixture.settle().await;
    assert_eq!((fixture.ttl(), fixture.status().refused), (600, true));
    fixture.replace("maxAge: never", "maxAge: 1h");
    fixture.replace("minVersion: \"1.1\"", "minVersion: \"1.2\"");
    fixture.settle().await;
    assert_eq!((fixture.ttl(), fixture.status().refused), (300, false));
}

/// The issuer starts with conflicting group prefixes, so a conflict that is already active must
/// not block reloads.
#[tokio::test]
async fn rejects_only_new_group_prefix_conflicts() {
    let provider = FakeProvider::start().await;
    let second_provider = format!(
        "  - issuer:\n      url: {}\n      audiences: [gatepass]\n    claimMappings:\n      \
         username: {{claim: sub, prefix: 'other:'}}\n      groups: {{claim: groups, prefix: \
         ''}}\n\n# Signs client",
        url_and_ca(provider.idp.issuer(), &provider.ca)
    );
    let mut fixture = Fixture::new();
    fixture.replace(
        "username: {",
        "groups: {claim: groups, prefix: ''}\n      username: {",
    );
    fixture.settle().await;
    fixture.replace("\n# Signs client", &second_provider);
    fixture.replace("ttl: 10m", "ttl: 5m");
    fixture.settle().await;
    assert_eq!((fixture.ttl(), fixture.status().refused), (600, true));
    let mut restarted = Fixture::load(fixture.dir, "issuer.yaml");
    restarted.replace("ttl: 5m", "ttl: 4m");
    restarted.settle().await;
    assert_eq!((restarted.ttl(), restarted.status().refused), (240, false));
}

#[tokio::test]
async fn clears_rejection_after_revert() {
    let mut fixture = Fixture::new();
    fixture.replace("ttl: 10m", "ttl: 2h");
    fixture.settle().await;
    assert!(fixture.status().refused);
    fixture.replace("ttl: 2h", "ttl: 10m");
    fixture.settle().await;
    assert!(!fixture.status().refused);
}

#[tokio::test]
async fn reports_digests_of_the_active_and_the_rejected_file() {
    let digest_on_disk = |fixture: &Fixture| {
        let bytes = std::fs::read(fixture.path("issuer.yaml")).unwrap();
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes);
        data_encoding::HEXLOWER.encode(digest.as_ref())
    };
    let mut fixture = Fixture::new();
    let mut active = digest_on_disk(&fixture);
    assert_eq!(fixture.status().digests.active, active);

    for (old, new, is_valid) in [
        // Two files with the same error, which parsing finds.
        ("ttl: 10m", "ttl: 2h", false),
        ("maxAge: 12h", "maxAge: 12h # changed", false),
        ("ttl: 2h", "ttl: 10m", true),
        // An error that only building the configuration finds, and its rollback.
        ("apiVersion:", "web: {}\napiVersion:", false),
        ("web: {}\n", "", true),
    ] {
        fixture.replace(old, new);
        fixture.settle().await;

        let refused = (!is_valid).then(|| digest_on_disk(&fixture));
        if is_valid {
            active = digest_on_disk(&fixture);
        }
        let digests = fixture.status().digests;
        assert_eq!((&digests.active, digests.refused), (&active, refused));
    }
}

#[tokio::test]
async fn chart_lists_the_keys_that_need_a_restart() {
    let file = include_str!("../../../../deploy/chart/restart-keys.yaml");
    let in_chart: BTreeMap<String, Vec<String>> = serde_saphyr::from_str(file).unwrap();
    let configuration = Fixture::new().reloader.active;

    let in_issuer = configuration.compare_restart_keys(&configuration);

    assert_eq!(
        BTreeSet::from_iter(in_chart.keys().map(String::as_str)),
        BTreeSet::from_iter(in_issuer.into_iter().map(|(key, _)| key))
    );
}

#[tokio::test]
async fn reports_rejection_once_per_change_or_sighup() {
    let mut fixture = Fixture::new();
    fixture.replace("ttl: 10m", "ttl: 2h");
    fixture.settle().await;
    // The reloader sets `refused` whenever it logs a rejection, so the flag stands in for the log
    // line.
    let take_refused_flag = |fixture: &mut Fixture| {
        let was_reported = fixture.status().refused;
        fixture
            .reloader
            .update_status(|status| status.refused = false);
        was_reported
    };
    assert!(take_refused_flag(&mut fixture));
    fixture.settle().await;
    assert!(!take_refused_flag(&mut fixture));
    fixture.reloader.read_once(true).await;
    assert!(take_refused_flag(&mut fixture));
    fixture.replace("ttl: 2h", "ttl: 3h");
    fixture.settle().await;
    assert!(take_refused_flag(&mut fixture));
}

/// The system that renews a certificate may have a clock that is ahead of the issuer's.
#[tokio::test]
async fn applies_config_once_certificate_is_valid() {
    let mut fixture = Fixture::new();
    fixture
        .clock
        .store(NOW.add_seconds(-DAY).to_unix(), Ordering::Relaxed);
    fixture.replace("ttl: 10m", "ttl: 5m");
    fixture.settle().await;
    assert_eq!((fixture.ttl(), fixture.status().refused), (600, true));
    fixture.clock.store(NOW.to_unix(), Ordering::Relaxed);
    fixture.settle().await;
    assert_eq!((fixture.ttl(), fixture.status().refused), (300, false));
}

/// The lines of `issuer.yaml` that follow a provider's `url:`.
fn url_and_ca(url: &str, ca: &str) -> String {
    format!("{url:?}\n      certificateAuthority: {ca:?}")
}

/// An issuer that has reloaded to trust `provider`.
async fn trusting(provider: &FakeProvider) -> Fixture {
    let mut fixture = Fixture::new();
    let entry = url_and_ca(provider.idp.issuer(), &provider.ca);
    fixture.replace("\"https://idp.test\"", &entry);
    fixture.settle().await;
    assert!(!fixture.status().refused);
    fixture
}

#[tokio::test]
async fn has_the_keys_of_a_new_provider_when_it_becomes_active() {
    let provider = FakeProvider::start().await;

    let fixture = trusting(&provider).await;

    let active = fixture.reloader.targets.config.load();
    assert!(active.cluster.providers().eq([provider.idp.issuer()]));
    assert!(active.jwks.providers_without_keys().is_empty());
}

#[tokio::test]
async fn rejects_a_wrong_provider_url_or_ca() {
    let (provider, other) = (FakeProvider::start().await, FakeProvider::start().await);
    let (url, ca) = (provider.idp.issuer(), &provider.ca);

    for (mistake, cause) in [
        (url_and_ca(&format!("{url}/"), ca), "must match it exactly"),
        (url_and_ca(&format!("{url}/typo"), ca), "HTTP 404"),
        (url_and_ca(url, &other.ca), "certificate"),
    ] {
        let mut fixture = trusting(&provider).await;
        fixture.replace(&url_and_ca(url, ca), &mistake);
        fixture.replace("ttl: 10m", "ttl: 5m");

        fixture.settle().await;

        assert_eq!((fixture.ttl(), fixture.status().refused), (600, true));
        let new = Configuration::read(&fixture.path("issuer.yaml")).unwrap();
        let error = fixture
            .reloader
            .activate(new, false, NOW)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn accepts_a_new_provider_once_it_has_keys() {
    let provider = FakeProvider::start().await;
    let mut fixture = Fixture::new();
    let entry = url_and_ca(provider.idp.issuer(), &provider.ca);
    fixture.replace("\"https://idp.test\"", &entry);

    for (status, keys, is_refused) in [
        (503, provider.idp.jwks(), true),
        (200, serde_json::json!({"keys": []}), true),
        (200, provider.idp.jwks(), false),
    ] {
        provider.respond_with("/jwks", status, None, &keys.to_string());
        fixture.settle().await;
        assert_eq!(fixture.status().refused, is_refused, "{status} {keys}");
    }
}

/// An operator must be able to add a break-glass kit during an outage.
#[tokio::test]
async fn outage_of_an_unchanged_provider_does_not_prevent_a_reload() {
    let provider = FakeProvider::start().await;
    let fixture = trusting(&provider).await;
    provider.respond_with("/jwks", 503, None, "");
    let mut restarted = Fixture::load(fixture.dir, "issuer.yaml");

    restarted.replace("ttl: 10m", "ttl: 5m");
    restarted.settle().await;

    assert_eq!((restarted.ttl(), restarted.status().refused), (300, false));
}

#[tokio::test]
async fn waits_for_matching_key_pair() {
    for (first, second) in [("serving-ca.crt", "serving-ca.key"), ("ca.key", "ca.crt")] {
        let mut fixture = Fixture::new();
        let (before, other) = (
            fixture.reloader.targets.config.load_full(),
            fixture.generate_other_keys(),
        );
        let tls = fixture.reloader.targets.tls.load_full();
        fixture.copy_from(&other, first);
        fixture.settle().await;
        assert!(fixture.status().refused, "{first}");
        assert!(Arc::ptr_eq(
            &before,
            &fixture.reloader.targets.config.load()
        ));
        assert!(Arc::ptr_eq(&tls, &fixture.reloader.targets.tls.load()));
        fixture.copy_from(&other, second);
        fixture.settle().await;
        assert!(!fixture.status().refused);
        assert!(!Arc::ptr_eq(
            &before,
            &fixture.reloader.targets.config.load()
        ));
        assert!(!Arc::ptr_eq(&tls, &fixture.reloader.targets.tls.load()));
    }
}

#[tokio::test]
async fn reloads_hmac_key_only_if_valid() {
    let mut fixture = Fixture::new();
    let before = fixture.reloader.targets.config.load_full();
    std::fs::write(fixture.path("marker.key"), "c2hvcnQ=\n").unwrap();
    fixture.settle().await;
    assert!(fixture.status().refused);
    assert!(Arc::ptr_eq(
        &before,
        &fixture.reloader.targets.config.load()
    ));
    let other = fixture.generate_other_keys();
    fixture.copy_from(&other, "marker.key");
    fixture.settle().await;
    assert!(!fixture.status().refused);
    assert!(!Arc::ptr_eq(
        &before,
        &fixture.reloader.targets.config.load()
    ));
}

#[tokio::test]
async fn rejects_changed_cluster_id() {
    let mut fixture = Fixture::new();
    let id = fixture.reloader.targets.config.load().cluster.id.clone();
    fixture.replace(&id, "another");
    fixture.replace("ttl: 10m", "ttl: 5m");
    assert_eq!(
        (fixture.reloader.read_once(true).await, fixture.ttl()),
        (POLL_INTERVAL, 600)
    );
    assert!(fixture.status().refused);
    assert_eq!(fixture.reloader.targets.config.load().cluster.id, id);
}

#[tokio::test]
async fn reports_keys_that_need_restart() {
    let mut fixture = Fixture::new();
    fixture.replace("ttl: 10m", "ttl: 5m");
    fixture.replace("127.0.0.1:8443", "127.0.0.1:8444");
    fixture.replace("127.0.0.1:8081", "127.0.0.1:8082");
    fixture.replace("file: \"-\"", "file: audit.jsonl");
    let limits = "limits: {maxConnections: 7}\napiVersion:";
    fixture.replace("apiVersion:", limits);
    fixture.settle().await;
    assert_eq!(fixture.ttl(), 300);
    let restart_keys = [
        "listen.address",
        "listen.healthAddress",
        "audit.file",
        "limits",
    ];
    assert_eq!(fixture.status().needs_restart, restart_keys);
    fixture.replace(limits, "limits: {shutdownTimeout: 3s}\napiVersion:");
    fixture.replace("127.0.0.1:8444", "127.0.0.1:8443");
    fixture.settle().await;
    assert_eq!(
        fixture.status().needs_restart,
        ["listen.healthAddress", "audit.file", "limits"]
    );
}

#[tokio::test]
async fn key_service_takes_no_certificate_of_another_key() {
    let fixture = Fixture::new();
    let read = |name| std::fs::read_to_string(fixture.path(name)).unwrap();
    let retired = read("ca.crt");
    let own = crate::ca::pki::generate_ca(KeyAlgorithm::DEFAULT, "own", &[], NOW)
        .unwrap()
        .pem();
    let mut config: serde_json::Value = serde_saphyr::from_str(&read("issuer.yaml")).unwrap();
    config["signer"] =
        serde_json::json!({"agent": {"certificate": "ca.crt", "socket": "s", "key": "a"}});
    std::fs::write(fixture.path("issuer.yaml"), config.to_string()).unwrap();
    std::fs::write(
        fixture.path("ca.crt"),
        format!("{retired}# gatepass signer: agent a\n{own}"),
    )
    .unwrap();
    let mut fixture = Fixture::load(fixture.dir, "issuer.yaml");

    for (file, is_refused) in [(&retired, true), (&own, false), (&retired, true)] {
        std::fs::write(fixture.path("ca.crt"), file).unwrap();
        fixture.settle().await;
        assert_eq!(fixture.status().refused, is_refused);
    }
}

#[tokio::test]
async fn reports_expired_certificate_still_in_use() {
    let mut fixture = Fixture::new();
    let tls = fixture.reloader.targets.tls.load_full();
    fixture
        .clock
        .store(NOW.add_seconds(3651 * DAY).to_unix(), Ordering::Relaxed);
    fixture.settle().await;
    assert!(fixture.status().refused);
    assert!(Arc::ptr_eq(&tls, &fixture.reloader.targets.tls.load()));
}

#[tokio::test]
async fn warns_before_serving_certificate_expires() {
    let mut fixture = Fixture::new();
    fixture
        .clock
        .store(NOW.add_seconds(3280 * DAY).to_unix(), Ordering::Relaxed);
    fixture.settle().await;
    assert_eq!(fixture.reloader.warning, None);
    fixture
        .clock
        .store(NOW.add_seconds(3290 * DAY).to_unix(), Ordering::Relaxed);
    fixture.settle().await;
    assert!(fixture.reloader.warning.is_some());
}

#[tokio::test]
async fn keeps_warning_about_certificates_that_only_a_restart_replaces() {
    let write_secret = |path: PathBuf, text: String| {
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    };
    let install_certificate = |fixture: &Fixture, created_at| {
        let ca = pki::generate_ca(KeyAlgorithm::DEFAULT, "shared", &[], created_at).unwrap();
        write_secret(fixture.path("shared.crt"), ca.pem());
        write_secret(fixture.path("shared.key"), ca.key().serialize_pem());
    };
    let warnings =
        |fixture: &Fixture| check_expiries(&fixture.reloader.targets.config.load().expiries, NOW);

    let fixture = Fixture::new();
    let kubeconfig = serde_json::json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "users": [{"name": "a", "user": {"client-certificate": "shared.crt"}}],
    });
    write_secret(fixture.path("api.kubeconfig"), kubeconfig.to_string());
    fixture.replace("# kubeconfig: FILE", "kubeconfig: api.kubeconfig #");
    fixture.replace(
        "apiVersion:",
        "podCertificates: {certificate: shared.crt, key: shared.key}\napiVersion:",
    );
    install_certificate(&fixture, NOW.add_seconds(-3600 * DAY));
    let mut fixture = Fixture::load(fixture.dir, "issuer.yaml");

    install_certificate(&fixture, NOW);
    fixture.settle().await;

    assert_eq!(fixture.status().needs_restart, ["podCertificates"]);
    assert_eq!(warnings(&fixture).len(), 2);
    for warning in warnings(&fixture) {
        assert!(warning.to_string().contains("then restart"), "{warning}");
    }

    let restarted = Fixture::load(fixture.dir, "issuer.yaml");
    assert!(warnings(&restarted).is_empty());
}

/// Kubernetes mounts files as symlinks through `..data`, which it repoints to a new directory. The
/// new files may have earlier modification times than the old ones.
#[tokio::test]
async fn detects_swapped_volume_mount() {
    use std::os::unix::fs::symlink;
    let (dir, version_dir) = (tempfile::tempdir().unwrap(), |dir: &Path, n: u8| {
        dir.join(format!("..{n}"))
    });
    for n in [1, 2] {
        let volume = version_dir(dir.path(), n);
        std::fs::create_dir(&volume).unwrap();
        run_init(&volume);
    }
    // Give both versions the same `issuer.yaml`, so that only their keys and certificates differ.
    let [old, new] = [1, 2].map(|n| version_dir(dir.path(), n).join("issuer.yaml"));
    std::fs::copy(old, new).unwrap();
    symlink("..1", dir.path().join("..data")).unwrap();
    for entry in std::fs::read_dir(version_dir(dir.path(), 1)).unwrap() {
        let name = entry.unwrap().file_name();
        symlink(Path::new("..data").join(&name), dir.path().join(&name)).unwrap();
    }
    let mut fixture = Fixture::load(dir, "issuer.yaml");
    let before = fixture.reloader.targets.config.load_full();
    symlink("..2", fixture.path("..data_tmp")).unwrap();
    std::fs::rename(fixture.path("..data_tmp"), fixture.path("..data")).unwrap();
    fixture.settle().await;
    assert!(!Arc::ptr_eq(
        &before,
        &fixture.reloader.targets.config.load()
    ));
    assert!(!fixture.status().refused);
}

#[tokio::test]
async fn reloads_detection_rules() {
    let mut fixture = Fixture::new();
    let unset_key_count = |fixture: &Fixture| {
        fixture
            .reloader
            .targets
            .config
            .load()
            .rules
            .unset_keys()
            .len()
    };
    assert_eq!(unset_key_count(&fixture), 2);
    fixture.replace(
        "  # expected:\n",
        "  expected: {usernames: [alice], groups: [sre]}\n",
    );
    fixture.settle().await;
    assert_eq!(unset_key_count(&fixture), 0);
    assert!(fixture.status().needs_restart.is_empty());
}

/// After `webhooks` is removed, the listener must keep accepting the API servers. They would
/// otherwise deny every request that depends on the authorization webhook.
#[tokio::test]
async fn keeps_webhook_clients_until_restart() {
    let mut fixture = Fixture::new();
    let yaml = std::fs::read_to_string(fixture.path("issuer.yaml")).unwrap();
    let (before, section) = yaml.split_once("\nwebhooks:\n").unwrap();
    let (_, after) = section.split_once("\n\n").unwrap();
    std::fs::write(fixture.path("issuer.yaml"), format!("{before}\n{after}")).unwrap();
    fixture.settle().await;
    assert_eq!(fixture.status().needs_restart, ["webhooks.address"]);
    let active = fixture.reloader.targets.config.load_full();
    assert_eq!(*active.webhook_clients, ["kube-apiserver".to_owned()]);
}

#[tokio::test]
async fn enabling_gateway_requires_restart() {
    let mut fixture = Fixture::new();
    fixture.replace("apiVersion:", "gateway: {}\napiVersion:");
    fixture.settle().await;
    assert_eq!(fixture.status().needs_restart, ["gateway"]);
    assert!(!fixture.reloader.targets.config.load().cluster.has_gateway);
}

#[tokio::test]
async fn bearer_token_mode_changes_without_a_restart() {
    use gatepass_api::gateway::BearerTokens::{Always, Off};

    let fixture = Fixture::new();
    fixture.replace("apiVersion:", "gateway: {bearerTokens: off}\napiVersion:");
    let mut fixture = Fixture::load(fixture.dir, "issuer.yaml");
    for (old, new, mode, needs_restart) in [
        ("bearerTokens: off", "bearerTokens: always", Always, &[][..]),
        ("gateway: {bearerTokens: always}\n", "", Off, &["gateway"]),
    ] {
        fixture.replace(old, new);
        fixture.settle().await;
        assert_eq!(fixture.status().needs_restart, needs_restart);
        assert_eq!(
            fixture.reloader.targets.config.load().cluster.bearer_tokens,
            mode
        );
    }
}
