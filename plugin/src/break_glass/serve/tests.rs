use time::{Duration, OffsetDateTime};
use zeroize::Zeroizing;

use super::{
    super::session::tests::{NOW, certificate_and_key, home, open_session, session_for, test_kit_hash},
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
        let (paths, sessions, store) = home(dir.path());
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
        let mut signed = session_for(&certificate);
        change(&mut signed);
        open_session(&self.sessions, &self.store, &signed, &key)
    }

    /// Returns the certificate that is served at time `at`, either from an emergency session or from `normal`.
    fn serve(
        &self,
        settings: &Settings,
        server_ca: Option<&str>,
        at: OffsetDateTime,
        normal: impl FnOnce() -> Result<ExecCredential, Error>,
    ) -> Result<String, Error> {
        let request = CredentialRequest {
            settings,
            server: server_ca.map(|_| SERVER),
            server_ca,
            paths: &self.paths,
            store: Ok(&self.store),
            clock: &FixedClock(at),
            ui: &self.ui,
        };
        let credential = request.respond(self.sessions.find(at), normal)?;
        assert!(credential.expires > at);
        Ok(credential.certificate)
    }

    fn messages(&self) -> String {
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

fn normal() -> Result<ExecCredential, Error> {
    Ok(ExecCredential {
        token: None,
        certificate: "normal".into(),
        key: Zeroizing::new(String::new()),
        expires: NOW + Duration::days(400),
    })
}

fn never() -> Result<ExecCredential, Error> {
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
        let served = home.serve(&settings, ca, NOW, never).unwrap();
        assert_eq!(served, session.certificate);
        assert_eq!(home.messages(), session.announcement());
    }
    for (settings, ca) in [
        (settings_for(Some("https://other.example.com")), None),
        (settings_for(Some("https://other.example.com")), Some(OTHER_CA)),
        (settings_for(None), None),
    ] {
        assert_eq!(home.serve(&settings, ca, NOW, normal).unwrap(), "normal");
        assert_eq!(home.messages(), "");
    }
}

#[test]
fn matches_server_url_without_kubeconfig_ca() {
    let home = TestHome::new();
    let session = home.open(|signed| signed.issuer = None);
    for (server, served) in [(SERVER, &*session.certificate), ("https://other", "normal")] {
        let request = CredentialRequest {
            settings: &settings_for(None),
            server: Some(server),
            server_ca: None,
            paths: &home.paths,
            store: Ok(&home.store),
            clock: &FixedClock(NOW),
            ui: &home.ui,
        };
        let credential = request.respond(home.sessions.find(NOW), normal).unwrap();
        assert_eq!(credential.certificate, served);
    }
}

#[test]
fn prefers_issuer_match_when_clusters_share_ca() {
    let home = TestHome::new();
    let first = home.open(|signed| signed.issuer = Some("https://one.example.com".into()));
    let second = home.open(|signed| {
        signed.issuer = Some("https://two.example.com".into());
        signed.kit_hash = test_kit_hash('b');
    });
    let ca = first.server_ca.as_str();
    for session in [&first, &second] {
        let settings = settings_for(session.issuer.as_deref());
        let served = home.serve(&settings, Some(ca), NOW, never).unwrap();
        assert_eq!(served, session.certificate);
    }
}

#[test]
fn skips_other_cluster_with_same_ca() {
    let home = TestHome::new();
    let session = home.open(|signed| signed.server = "https://other".into());
    let ca = Some(session.server_ca.as_str());
    let settings = settings_for(Some("https://other.example.com"));
    assert_eq!(home.serve(&settings, ca, NOW, normal).unwrap(), "normal");
    assert_eq!(
        home.serve(&settings_for(None), ca, NOW, never).unwrap(),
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
        home.serve(&settings, None, after_expiry, normal).unwrap(),
        "normal"
    );
    assert!(home.sessions.find(NOW).is_empty());
    assert!(home.sessions.key(&session, Ok(&home.store)).is_err());
}

#[test]
fn gateway_gets_only_sessions_whose_kit_names_it() {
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
        let serve = |at| {
            let request = CredentialRequest {
                settings: &settings_for(Some(GATEWAY)),
                server: None,
                server_ca: None,
                paths: &home.paths,
                store: Ok(&home.store),
                clock: &FixedClock(at),
                ui: &home.ui,
            };
            let credential = request.respond_at_gateway(&home.sessions.find(at), normal);
            credential.unwrap().certificate
        };
        assert_eq!(
            serve(NOW) == session.certificate,
            is_served,
            "{issuer:?} {server}"
        );
        assert_eq!(serve(NOW + Duration::hours(1)), "normal");
        assert!(home.sessions.find(NOW).is_empty());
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
    assert_eq!(home.serve(&settings, None, NOW, normal).unwrap(), "normal");
    let messages = home.messages();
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
        home.serve(&settings, None, NOW, never).unwrap(),
        session.certificate
    );
    assert!(home.messages().contains("is corrupted"));
}

#[test]
fn suggests_break_glass_after_expiry_or_outage() {
    let home = TestHome::new();
    let kit = crate::break_glass::health::tests::kit();
    KitStore::new(&home.paths).save(&kit).unwrap();
    let url = "https://issuer.example.com";
    let advise = |issuer: Option<&str>, server: &str, error: Error| {
        let request = CredentialRequest {
            settings: &settings_for(issuer),
            server: Some(server),
            server_ca: None,
            paths: &home.paths,
            store: Ok(&home.store),
            clock: &FixedClock(NOW),
            ui: &home.ui,
        };
        (request.add_break_glass_hint(error).to_string(), home.messages())
    };
    let (expired, _) = advise(None, "https://server/", SettingsError::NoIssuer.into());
    assert!(
        expired.contains("no emergency session is open for prod"),
        "{expired}"
    );
    let (elsewhere, _) = advise(None, "https://other", SettingsError::NoIssuer.into());
    assert!(elsewhere.contains("no issuer is configured"), "{elsewhere}");
    let outage = IssuerError::Outage(IssuerUrl::parse(url).unwrap(), 503);
    let (error, messages) = advise(Some(url), SERVER, outage.into());
    assert!(
        error.contains("503") && messages.contains("break-glass open --reason"),
        "{messages}"
    );
    let (_, messages) = advise(Some(url), SERVER, Error::LoginTimeout(1));
    assert_eq!(messages, "", "no outage");
}
