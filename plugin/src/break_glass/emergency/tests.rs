use data_encoding::BASE64;
use gatepass_client::config::settings::{ConfigFile, Environment, TargetOptions};
use gatepass_client::issuer::IssuerError;
use gatepass_client::testing::fake_home::FakeUi;
use gatepass_client::testing::fixtures::FixedClock;
use time::Duration;

use super::super::error::OPEN_COMMAND;
use super::super::session::tests::{
    NOW, certificate_and_key, open_session, paths_and_stores, session_for, test_kit_hash,
};
use super::*;

const OTHER_CA: &str = "-----BEGIN CERTIFICATE-----\nBBBB\n-----END CERTIFICATE-----\n";

struct TestHome {
    _dir: tempfile::TempDir,
    paths: Paths,
    sessions: EmergencySessionStore,
    store: Store,
    ui: FakeUi,
    clock: FixedClock,
}

impl TestHome {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (paths, sessions, store) = paths_and_stores(dir.path());
        Self {
            _dir: dir,
            paths,
            sessions,
            store,
            ui: FakeUi::default(),
            clock: FixedClock(NOW),
        }
    }

    /// Opens an emergency session after applying `change` to it.
    fn open(&self, change: impl FnOnce(&mut EmergencySession)) -> EmergencySession {
        let (certificate, key) = certificate_and_key(NOW);
        let mut session = session_for(&certificate);
        change(&mut session);
        open_session(&self.sessions, &self.store, &session, &key)
    }

    fn request<'a>(
        &'a self,
        settings: &'a Settings,
        cluster: &'a ExecCluster,
    ) -> CredentialRequest<'a> {
        CredentialRequest {
            settings,
            cluster,
            server_kind: ServerKind::Unknown,
            paths: &self.paths,
            store: Ok(&self.store),
            clock: &self.clock,
            ui: &self.ui,
        }
    }

    /// The emergency certificate for a cluster with this issuer and CA.
    fn serve(&self, issuer: Option<&str>, server_ca: Option<&str>) -> Option<String> {
        let cluster = ExecCluster {
            certificate_authority_data: server_ca.map(|ca| BASE64.encode(ca.as_bytes())),
            ..cluster_at(server_ca.map(|_| SERVER))
        };
        certificate(&self.request(&settings_for(issuer), &cluster))
    }

    fn take_messages(&self) -> String {
        let messages = self.ui.output();
        self.ui.output.lock().unwrap().clear();
        messages
    }
}

/// The server of the sessions that `session_for` creates.
const SERVER: &str = "https://server";

fn cluster_at(server: Option<&str>) -> ExecCluster {
    ExecCluster {
        server: server.map(Into::into),
        ..ExecCluster::default()
    }
}

fn settings_for(issuer: Option<&str>) -> Settings {
    let target = TargetOptions {
        issuer: issuer.map(str::to_owned),
        ..TargetOptions::default()
    };
    Settings::for_user(&target, &Environment::default(), ConfigFile::default()).unwrap()
}

fn certificate(request: &CredentialRequest<'_>) -> Option<String> {
    let Emergency::Open(credential) = credential(request) else {
        return None;
    };
    assert!(credential.expires > request.clock.now());
    Some(credential.identity.unwrap().certificate)
}

#[test]
fn serves_session_matching_issuer_or_ca() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    let issuer = session.issuer.as_deref();
    let ca = session.server_ca.as_deref().unwrap();
    for (issuer, ca) in [
        (issuer, None),
        (issuer, Some(OTHER_CA)),
        (None, Some(ca)),
        (Some("https://moved.example.com"), Some(ca)),
    ] {
        assert_eq!(home.serve(issuer, ca).unwrap(), session.certificate);
        assert_eq!(home.take_messages(), session.announcement());
    }
    let other = Some("https://other.example.com");
    for (issuer, ca) in [(other, None), (other, Some(OTHER_CA)), (None, None)] {
        assert_eq!(home.serve(issuer, ca), None);
        assert_eq!(home.take_messages(), "");
    }
}

#[test]
fn matches_server_url_without_kubeconfig_ca() {
    let home = TestHome::new();
    let session = home.open(|session| session.issuer = None);
    let certificate_at =
        |server| certificate(&home.request(&settings_for(None), &cluster_at(Some(server))));
    assert_eq!(certificate_at(SERVER), Some(session.certificate));
    assert_eq!(certificate_at("https://other"), None);
}

#[test]
fn prefers_issuer_match_when_clusters_share_ca() {
    let home = TestHome::new();
    let first = home.open(|session| session.issuer = Some("https://one.example.com".into()));
    let second = home.open(|session| {
        session.issuer = Some("https://two.example.com".into());
        session.kit_hash = test_kit_hash('b');
    });
    let ca = first.server_ca.as_deref().unwrap();
    for session in [&first, &second] {
        let certificate = home.serve(session.issuer.as_deref(), Some(ca)).unwrap();
        assert_eq!(certificate, session.certificate);
    }
}

#[test]
fn skips_other_cluster_with_same_ca() {
    let home = TestHome::new();
    let session = home.open(|session| session.server = Some("https://other".into()));
    let ca = session.server_ca.as_deref();
    assert_eq!(home.serve(Some("https://other.example.com"), ca), None);
    assert_eq!(home.serve(None, ca).unwrap(), session.certificate);
}

#[test]
fn removes_expired_session_with_its_key() {
    let mut home = TestHome::new();
    let session = home.open(|_| ());
    home.clock.0 += Duration::HOUR;
    assert_eq!(home.serve(session.issuer.as_deref(), None), None);
    assert!(home.sessions.list(NOW).is_empty());
    let error = home
        .sessions
        .load_key(&session, Ok(&home.store))
        .unwrap_err();
    assert!(
        error.to_string().contains("private key is missing"),
        "{error}"
    );
}

#[test]
fn serves_session_at_gateway_named_in_kit() {
    const GATEWAY: &str = "https://gateway.example.com";
    for (issuer, server, is_served) in [
        (None, GATEWAY, true),
        (Some(GATEWAY), SERVER, true),
        (None, SERVER, false),
        (Some("https://other.example.com"), SERVER, false),
    ] {
        let home = TestHome::new();
        let session = home.open(|session| {
            (session.issuer, session.server) = (issuer.map(Into::into), Some(server.into()))
        });
        let certificate_at = |now| {
            certificate(&CredentialRequest {
                server_kind: ServerKind::Gateway,
                clock: &FixedClock(now),
                ..home.request(&settings_for(Some(GATEWAY)), &cluster_at(None))
            })
        };
        let expected = is_served.then_some(session.certificate);
        assert_eq!(certificate_at(NOW), expected, "{issuer:?} {server}");
        assert_eq!(certificate_at(NOW + Duration::HOUR), None);
        assert!(home.sessions.list(NOW).is_empty());
    }
}

#[test]
fn falls_back_when_session_key_is_missing() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    let entry = gatepass_client::store::Entry::BreakGlass {
        credential: &session.credential_id,
    };
    home.store.delete(&entry).unwrap();
    assert_eq!(home.serve(session.issuer.as_deref(), None), None);
    let messages = home.take_messages();
    assert!(
        messages.contains("prod is open but cannot be used") && messages.contains("next: "),
        "{messages}"
    );
}

#[test]
fn damaged_session_file_only_warns() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    std::fs::write(
        home.paths
            .break_glass_dir()
            .join("window-0000000000000000.json"),
        "{",
    )
    .unwrap();
    let certificate = home.serve(session.issuer.as_deref(), None);
    assert_eq!(certificate, Some(session.certificate));
    assert!(home.take_messages().contains("is corrupted"));
}

#[test]
fn suggests_break_glass_on_outage_or_missing_issuer() {
    let home = TestHome::new();
    let kit = crate::break_glass::health::tests::kit();
    KitStore::new(&home.paths).save(&kit).unwrap();
    let url = "https://issuer.example.com";
    let add_hint = |issuer: Option<&str>, server: &str, error: Error| {
        let settings = settings_for(issuer);
        let error = home
            .request(&settings, &cluster_at(Some(server)))
            .suggest_break_glass(error);
        with_hint(&error, error.hint()) + &home.take_messages()
    };
    let error = add_hint(None, "https://server/", SettingsError::NoIssuer.into());
    assert!(
        error.contains("no emergency session is open for prod"),
        "{error}"
    );
    let error = add_hint(None, "https://other", SettingsError::NoIssuer.into());
    assert!(error.contains("no issuer is configured"), "{error}");
    let outage = IssuerError::Outage(IssuerUrl::parse(url).unwrap(), 503);
    let error = add_hint(Some(url), SERVER, outage.into());
    assert!(
        error.contains("503") && error.ends_with(OPEN_COMMAND),
        "{error}"
    );
    assert!(error.contains("administrator's kubeconfig"), "{error}");
    assert_eq!(error.matches("next:").count(), 1, "{error}");
    let error = add_hint(Some(url), SERVER, Error::LoginTimeout(1));
    assert!(
        !error.contains("break-glass"),
        "only an outage should suggest it"
    );
}
