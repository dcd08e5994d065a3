use std::fs;

use gatepass_client::auth::renewal_process::Registry;
use gatepass_client::testing::fake_home::UNREACHABLE_URL;

use super::*;

impl Home {
    async fn forget(&mut self, url: &str) -> Result<String, Error> {
        self.machine.settings.issuer = Some(IssuerUrl::parse(url).unwrap());
        let fake_home::FakeHome { settings, ui, .. } = &self.machine;

        logout(
            Scope::Forget,
            &Contexts::default(),
            settings,
            &system_of(&self.machine),
        )
        .await?;
        Ok(ui.output())
    }

    fn issuers_file(&self) -> TrustedIssuersFile {
        TrustedIssuersFile::new(self.machine.paths.state_dir())
    }

    fn trusted_names(&self) -> Vec<String> {
        let issuers = self.issuers_file().all().unwrap();
        issuers
            .into_iter()
            .map(|issuer| issuer.cluster_name)
            .collect()
    }

    fn log_in(&self, url: &str, client_id: &str, profile: &str) {
        let session = test_session("s", SystemClock.now(), &format!("{client_id} {profile}"));
        let entry = Entry::Session {
            idp: IDP,
            client_id,
            profile,
        };
        self.machine
            .store
            .save(&entry, &session.write(), None)
            .unwrap();

        self.issuers_file()
            .update(url, |trusted| {
                trusted.record_login(profile, &session.fingerprint())
            })
            .unwrap();
    }
}

#[tokio::test]
async fn revokes_the_sessions_of_all_profiles_and_earlier_clients() {
    let mut home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null); 3]);
    home.trust("trial", &issuer.url, Some(&issuer.ca), None);
    home.log_in(&issuer.url, "earlier", "default");
    home.log_in(&issuer.url, "k", "default");
    home.log_in(&issuer.url, "k", "work");
    home.trust("prod", UNREACHABLE_URL, None, None);
    home.log_in(UNREACHABLE_URL, "k", "prod-only");

    home.forget(&issuer.url).await.unwrap();

    assert_eq!(issuer.requests.try_iter().count(), 3);
    assert_eq!(home.trusted_names(), ["prod"]);
    let sessions = home.machine.store.sessions().unwrap();
    let profiles: Vec<_> = sessions.iter().map(|name| &name.profile).collect();
    assert_eq!(profiles, ["prod-only"]);
}

#[tokio::test]
async fn keeps_a_session_that_the_issuer_has_not_seen() {
    for last_login in [None, Some(""), Some("an expired session")] {
        let mut home = Home::new();
        home.trust("trial", UNREACHABLE_URL, None, last_login.map(Into::into));

        home.forget(UNREACHABLE_URL).await.unwrap();

        assert!(home.trusted_names().is_empty());
        let session = home.machine.store.load(&home.entry()).unwrap();
        assert!(session.is_some(), "{last_login:?}");
    }
}

#[tokio::test]
async fn revokes_an_unrecorded_session_that_has_a_credential() {
    let mut home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null)]);
    home.trust("trial", &issuer.url, Some(&issuer.ca), None);
    home.store_credential(&issuer.url, 600);

    home.forget(&issuer.url).await.unwrap();

    assert_eq!(issuer.requests.try_iter().count(), 1);
}

#[tokio::test]
async fn leaves_nothing_of_an_unreachable_issuer() {
    let mut home = Home::new();
    let issuer = &format!("{UNREACHABLE_URL}/uninstalled");
    home.trust("trial", issuer, None, Some(home.session.fingerprint()));
    let state_dir = home.machine.paths.state_dir().to_owned();
    let profile = "unrecorded";
    let credential = Entry::Credential { issuer, profile };
    let lease = Entry::HostLease {
        issuer,
        profile,
        host: "bastion",
    };
    for entry in [credential, lease] {
        home.machine.store.save(&entry, b"secret", None).unwrap();
    }
    Attempts::new(&home.machine.store, &credential, SystemClock.now()).record_reported("kubectl");
    Registry::new(&home.machine.store, credential)
        .claim(1)
        .unwrap();

    let output = home.forget(issuer).await.unwrap();

    assert!(
        output.contains("WARNING: the session was not revoked"),
        "{output}"
    );
    assert_eq!(fs::read_dir(state_dir.join("secrets")).unwrap().count(), 0);
    for file in fs::read_dir(state_dir).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap_or_default();
        assert!(!text.contains("uninstalled"), "{text}");
    }
}

#[tokio::test]
async fn fails_if_another_issuer_of_the_session_is_unreachable() {
    let mut home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null)]);
    let fingerprint = Some(home.session.fingerprint());
    home.trust("trial", &issuer.url, Some(&issuer.ca), fingerprint.clone());
    home.trust("prod", UNREACHABLE_URL, None, fingerprint);

    let error = home.forget(&issuer.url).await.unwrap_err();

    assert!(error.to_string().contains("was not revoked"), "{error}");
    assert_eq!(home.trusted_names(), ["prod"]);
}

#[tokio::test]
async fn fails_if_the_issuer_refuses_the_logout() {
    let mut home = Home::new();
    let refusal = problem(401, "login_token_invalid", "2026-11-22T00:00:00Z");
    let issuer = fake_server(vec![refusal]);
    let fingerprint = Some(home.session.fingerprint());
    home.trust("trial", &issuer.url, Some(&issuer.ca), fingerprint);

    let error = home.forget(&issuer.url).await.unwrap_err();

    assert!(error.to_string().contains("login_token_invalid"), "{error}");
}

#[tokio::test]
async fn revokes_a_replaced_session_of_an_earlier_client() {
    let mut home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null)]);
    home.trust("trial", &issuer.url, Some(&issuer.ca), None);

    let now = SystemClock.now();
    let mut session = test_session("s", now, "unused");
    session.replaced =
        test_session("s", now, "used").into_replaced(vec!["id-of-trial".into()], true);
    let entry = Entry::Session {
        idp: IDP,
        client_id: "earlier",
        profile: "work",
    };
    let store = &home.machine.store;
    store.save(&entry, &session.write(), None).unwrap();

    home.forget(&issuer.url).await.unwrap();

    let request = issuer.requests.try_recv().unwrap();
    assert_eq!(request.body, br#"{"token":"used"}"#);
}

#[tokio::test]
async fn keeps_the_leases_and_records_of_other_issuers() {
    let mut home = Home::new();
    home.trust("trial", UNREACHABLE_URL, None, None);

    let issuer = &format!("{UNREACHABLE_URL}/other");
    let profile = "default";
    let lease = Entry::HostLease {
        issuer,
        profile,
        host: "bastion",
    };
    home.machine.store.save(&lease, b"secret", None).unwrap();
    let credential = Entry::Credential { issuer, profile };
    let attempts = Attempts::new(&home.machine.store, &credential, SystemClock.now());
    attempts.record_reported("kubectl");

    home.forget(UNREACHABLE_URL).await.unwrap();

    assert!(home.machine.store.load(&lease).unwrap().is_some());
    assert!(attempts.was_reported("kubectl"));
}

#[cfg(unix)]
#[tokio::test]
async fn keeps_the_trust_if_a_session_cannot_be_read() {
    use std::os::unix::fs::PermissionsExt as _;

    let mut home = Home::new();
    let fingerprint = Some(home.session.fingerprint());
    home.trust("trial", UNREACHABLE_URL, None, fingerprint);

    // The store refuses a file that other users can read.
    for file in fs::read_dir(home.machine.paths.state_dir().join("secrets")).unwrap() {
        fs::set_permissions(file.unwrap().path(), fs::Permissions::from_mode(0o644)).unwrap();
    }

    let error = home.forget(UNREACHABLE_URL).await.unwrap_err();

    let reason = "is still trusted, so that the next logout can revoke its sessions";
    assert!(error.to_string().contains(reason), "{error}");
    assert_eq!(home.trusted_names(), ["trial"]);
}

#[tokio::test(start_paused = true)]
async fn keeps_the_trust_while_a_session_remains() {
    let mut home = Home::new();
    home.trust(
        "trial",
        UNREACHABLE_URL,
        None,
        Some(home.session.fingerprint()),
    );
    let locks = Locks::new(home.machine.store.metadata_dir().join("locks"));
    let _renewal = locks.try_acquire(&home.entry(), LockKind::Refresh).unwrap();

    let error = home.forget(UNREACHABLE_URL).await.unwrap_err();

    assert!(error.to_string().contains("is still trusted"), "{error}");
    assert_eq!(home.trusted_names(), ["trial"]);
}

#[tokio::test]
async fn names_the_settings_that_keep_the_trust() {
    let mut home = Home::new();
    let error = home.forget(UNREACHABLE_URL).await.unwrap_err();
    assert_eq!(error.exit_code(), 2);

    let issuers = json!([{"url": UNREACHABLE_URL}]);
    home.machine.settings.file.issuers = serde_json::from_value(issuers).unwrap();
    let output = home.forget(UNREACHABLE_URL).await.unwrap();

    assert!(output.contains("config.yaml"), "{output}");
    assert!(!output.contains("no longer trusted"), "{output}");
}
