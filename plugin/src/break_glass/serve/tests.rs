use time::{Duration, OffsetDateTime};
use zeroize::Zeroizing;

use super::{
    super::session::tests::{
        NOW, certificate_and_key, open_session, paths_and_stores, session_for, test_kit_hash,
    },
    *,
};
use crate::{
    cli::TargetArgs,
    config::settings::{ConfigFile, Environment},
    os::clock::FixedClock,
    tests::fake_home::FakeUi,
};

const OTHER_CA: &str = "-----BEGIN CERTIFICATE-----\nBBBB\n-----END CERTIFICATE-----\n";

struct TestHome {
    _dir: tempfile::TempDir,
    paths: Paths,
    sessions: EmergencySessionStore,
    store: Store,
    ui: FakeUi,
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
        }
    }

    /// Opens an emergency session after applying `change` to it.
    fn open(&self, change: impl FnOnce(&mut EmergencySession)) -> EmergencySession {
        let (certificate, key) = certificate_and_key(NOW);
        let mut session = session_for(&certificate);
        change(&mut session);
        open_session(&self.sessions, &self.store, &session, &key)
    }

    /// Returns the certificate that is served at `now`, either from an emergency session or from `get_normal_credential`.
    fn serve(
        &self,
        settings: &Settings,
        server_ca: Option<&str>,
        now: OffsetDateTime,
        get_normal_credential: impl FnOnce() -> Result<ExecCredential, Error>,
    ) -> Result<String, Error> {
        let request = CredentialRequest {
            settings,
            server: server_ca.map(|_| SERVER),
            server_ca,
            paths: &self.paths,
            store: Ok(&self.store),
            clock: &FixedClock(now),
            ui: &self.ui,
        };
        let credential = request.respond(self.sessions.list(now), get_normal_credential)?;
        assert!(credential.expires > now);
        Ok(credential.certificate)
    }

    fn take_messages(&self) -> String {
        let messages = self.ui.output();
        self.ui.output.lock().unwrap().clear();
        messages
    }
}

/// The server of the sessions that `session_for` creates.
const SERVER: &str = "https://server";

fn settings_for(issuer: Option<&str>) -> Settings {
    let target = TargetArgs {
        issuer: issuer.map(str::to_owned),
        ..TargetArgs::default()
    };
    Settings::for_user(&target, &Environment::default(), ConfigFile::default()).unwrap()
}

fn normal_credential() -> Result<ExecCredential, Error> {
    Ok(ExecCredential {
        token: None,
        certificate: "normal".into(),
        key: Zeroizing::new(String::new()),
        expires: NOW + Duration::days(400),
    })
}

fn must_not_be_called() -> Result<ExecCredential, Error> {
    panic!("the normal credential was requested")
}

#[test]
fn serves_session_matching_issuer_or_ca() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    let issuer = session.issuer.as_deref();
    let ca = session.server_ca.as_str();
    for (settings, ca) in [
        (settings_for(issuer), None),
        (settings_for(issuer), Some(OTHER_CA)),
        (settings_for(None), Some(ca)),
        (settings_for(Some("https://moved.example.com")), Some(ca)),
    ] {
        let certificate = home.serve(&settings, ca, NOW, must_not_be_called).unwrap();
        assert_eq!(certificate, session.certificate);
        assert_eq!(home.take_messages(), session.announcement());
    }
    for (settings, ca) in [
        (settings_for(Some("https://other.example.com")), None),
        (settings_for(Some("https://other.example.com")), Some(OTHER_CA)),
        (settings_for(None), None),
    ] {
        assert_eq!(
            home.serve(&settings, ca, NOW, normal_credential).unwrap(),
            "normal"
        );
        assert_eq!(home.take_messages(), "");
    }
}

#[test]
fn matches_server_url_without_kubeconfig_ca() {
    let home = TestHome::new();
    let session = home.open(|session| session.issuer = None);
    for (server, expected) in [(SERVER, &*session.certificate), ("https://other", "normal")] {
        let request = CredentialRequest {
            settings: &settings_for(None),
            server: Some(server),
            server_ca: None,
            paths: &home.paths,
            store: Ok(&home.store),
            clock: &FixedClock(NOW),
            ui: &home.ui,
        };
        let credential = request
            .respond(home.sessions.list(NOW), normal_credential)
            .unwrap();
        assert_eq!(credential.certificate, expected);
    }
}

#[test]
fn prefers_issuer_match_when_clusters_share_ca() {
    let home = TestHome::new();
    let first = home.open(|session| session.issuer = Some("https://one.example.com".into()));
    let second = home.open(|session| {
        session.issuer = Some("https://two.example.com".into());
        session.kit_hash = test_kit_hash('b');
    });
    let ca = first.server_ca.as_str();
    for session in [&first, &second] {
        let settings = settings_for(session.issuer.as_deref());
        let certificate = home.serve(&settings, Some(ca), NOW, must_not_be_called).unwrap();
        assert_eq!(certificate, session.certificate);
    }
}

#[test]
fn skips_other_cluster_with_same_ca() {
    let home = TestHome::new();
    let session = home.open(|session| session.server = "https://other".into());
    let ca = Some(session.server_ca.as_str());
    let settings = settings_for(Some("https://other.example.com"));
    assert_eq!(
        home.serve(&settings, ca, NOW, normal_credential).unwrap(),
        "normal"
    );
    assert_eq!(
        home.serve(&settings_for(None), ca, NOW, must_not_be_called)
            .unwrap(),
        session.certificate
    );
}

#[test]
fn removes_expired_session_with_its_key() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    let settings = settings_for(session.issuer.as_deref());
    let after_expiry = NOW + Duration::hours(1);
    assert_eq!(
        home.serve(&settings, None, after_expiry, normal_credential)
            .unwrap(),
        "normal"
    );
    assert!(home.sessions.list(NOW).is_empty());
    assert!(home.sessions.load_key(&session, Ok(&home.store)).is_err());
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
        let session =
            home.open(|session| (session.issuer, session.server) = (issuer.map(Into::into), server.into()));
        let certificate_at = |now| {
            let request = CredentialRequest {
                settings: &settings_for(Some(GATEWAY)),
                server: None,
                server_ca: None,
                paths: &home.paths,
                store: Ok(&home.store),
                clock: &FixedClock(now),
                ui: &home.ui,
            };
            let credential = request.respond_at_gateway(&home.sessions.list(now), normal_credential);
            credential.unwrap().certificate
        };
        assert_eq!(
            certificate_at(NOW) == session.certificate,
            is_served,
            "{issuer:?} {server}"
        );
        assert_eq!(certificate_at(NOW + Duration::hours(1)), "normal");
        assert!(home.sessions.list(NOW).is_empty());
    }
}

#[test]
fn falls_back_when_session_key_is_missing() {
    let home = TestHome::new();
    let session = home.open(|_| ());
    let entry = crate::store::Entry::BreakGlass {
        credential: &session.credential_id,
    };
    home.store.delete(&entry).unwrap();
    let settings = settings_for(session.issuer.as_deref());
    assert_eq!(
        home.serve(&settings, None, NOW, normal_credential).unwrap(),
        "normal"
    );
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
        home.paths.break_glass_dir().join("window-0000000000000000.json"),
        "{",
    )
    .unwrap();
    let settings = settings_for(session.issuer.as_deref());
    assert_eq!(
        home.serve(&settings, None, NOW, must_not_be_called).unwrap(),
        session.certificate
    );
    assert!(home.take_messages().contains("is corrupted"));
}

#[test]
fn suggests_break_glass_on_outage_or_missing_issuer() {
    let home = TestHome::new();
    let kit = crate::break_glass::health::tests::kit();
    KitStore::new(&home.paths).save(&kit).unwrap();
    let url = "https://issuer.example.com";
    let add_hint = |issuer: Option<&str>, server: &str, error: Error| {
        let request = CredentialRequest {
            settings: &settings_for(issuer),
            server: Some(server),
            server_ca: None,
            paths: &home.paths,
            store: Ok(&home.store),
            clock: &FixedClock(NOW),
            ui: &home.ui,
        };
        (
            request.suggest_break_glass(error).to_string(),
            home.take_messages(),
        )
    };
    let (error, _) = add_hint(None, "https://server/", SettingsError::NoIssuer.into());
    assert!(error.contains("no emergency session is open for prod"), "{error}");
    let (error, _) = add_hint(None, "https://other", SettingsError::NoIssuer.into());
    assert!(error.contains("no issuer is configured"), "{error}");
    let outage = IssuerError::Outage(IssuerUrl::parse(url).unwrap(), 503);
    let (error, messages) = add_hint(Some(url), SERVER, outage.into());
    assert!(
        error.contains("503") && messages.contains("break-glass open --reason"),
        "{messages}"
    );
    let (_, messages) = add_hint(Some(url), SERVER, Error::LoginTimeout(1));
    assert_eq!(messages, "", "only an outage should suggest break-glass");
}
