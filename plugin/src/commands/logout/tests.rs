mod forget;

use data_encoding::BASE64URL_NOPAD;
use gatepass_client::auth::credential::Credential;
use gatepass_client::config::settings::{ConfigFile, Environment, TargetOptions};
use gatepass_client::keys::sha256_base64url;
use gatepass_client::os::clock::SystemClock;
use gatepass_client::os::runtime::block_on;
use gatepass_client::session::IdToken;
use gatepass_client::store::Entry;
use gatepass_client::testing::fake_home;
use gatepass_client::testing::fake_issuer::{NO_RESPONSE, fake_server, problem, time_out_requests};
use gatepass_client::testing::fixtures::{issuer_response, test_id_token, test_session};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::*;
use crate::break_glass::session::EmergencySessionStore;
use crate::break_glass::session::tests::{certificate_and_key, open_session, session_at};
use crate::error::UsageError;
use crate::system::tests::system_of;

const IDP: &str = "https://127.0.0.1:1";

/// A home directory with a session in its keyring.
struct Home {
    machine: fake_home::FakeHome,
    session: Session,
}

impl Home {
    fn new() -> Self {
        let now = SystemClock.now();
        let mut session = test_session("s", now, "login-token");
        let refreshed = IdToken {
            has_nonce: false,
            ..test_id_token("s", now, "refreshed-token")
        };
        session.apply_refresh(Some(refreshed), None);
        let home = Self {
            machine: fake_home::FakeHome::for_target(&TargetOptions::default()),
            session,
        };
        home.machine
            .store
            .save(&home.entry(), &home.session.write(), None)
            .unwrap();
        home
    }

    fn entry(&self) -> Entry<'_> {
        Entry::Session {
            idp: IDP,
            client_id: "k",
            profile: "default",
        }
    }

    /// Trusts an issuer. `fingerprint` identifies the session that was used there.
    fn trust(&self, name: &str, url: &str, ca: Option<&str>, fingerprint: Option<String>) {
        let trusted = TrustedIssuer {
            url: url.into(),
            certificate_authority: ca.map(str::to_owned),
            cluster_id: format!("id-of-{name}"),
            cluster_name: name.into(),
            identity_provider: PinnedIdp::unpinned(IDP, "k"),
            measured_offset: time::Duration::ZERO,
            longest_session: None,
            shown: fingerprint
                .map(|fingerprint| ("default".to_owned(), fingerprint))
                .into_iter()
                .collect(),
            logins: Vec::new(),
            hosts: [].into(),
        };
        let url = gatepass_client::config::settings::IssuerUrl::parse(url).unwrap();
        TrustedIssuersFile::new(self.machine.paths.state_dir())
            .save(trusted, &url, None)
            .unwrap();
    }

    fn store_credential(&self, issuer: &str, seconds: i64) {
        let now = SystemClock.now();
        let issued = gatepass_api::CertificateResponse {
            session: format!("{0}-{0}", "a".repeat(26)),
            ..issuer_response("alice")
        };
        let (expiry, key) = (
            now + time::Duration::seconds(seconds),
            Zeroizing::new("K".into()),
        );
        let credential = Credential::new(issued, expiry, key, now, time::Duration::ZERO, 0);
        let entry = Entry::Credential {
            issuer,
            profile: "default",
        };
        self.machine
            .store
            .save(&entry, &credential.write(), None)
            .unwrap();
    }

    fn logout(&self) -> (Result<(), Error>, String) {
        self.logout_during(async {})
    }

    fn logout_during(
        &self,
        concurrent_task: impl Future<Output = ()>,
    ) -> (Result<(), Error>, String) {
        let contexts = Contexts::default();
        let system = system_of(&self.machine);
        let result = logout(
            Scope::Unspecified,
            &contexts,
            &self.machine.settings,
            &system,
        );
        let (result, ()) = block_on(async { tokio::join!(result, concurrent_task) }).unwrap();
        assert!(
            self.machine.store.load(&self.entry()).unwrap().is_none(),
            "nothing remains on this machine"
        );
        (result, self.machine.ui.output())
    }
}

#[test]
fn rejects_untrusted_issuer() {
    let target = TargetOptions {
        issuer: Some("https://tpyo.example".into()),
        ..TargetOptions::default()
    };
    let settings =
        Settings::for_user(&target, &Environment::default(), ConfigFile::default()).unwrap();
    let error = choose_sessions(Scope::Named, &settings, &[]).err().unwrap();
    let expected = UsageError::NotLoggedOut(settings.issuer().unwrap().clone());
    assert_eq!(error.to_string(), expected.to_string());
    assert_eq!(error.exit_code(), 2);
    assert!(
        choose_sessions(Scope::All, &settings, &[])
            .unwrap()
            .is_empty()
    );
}

#[test]
fn revokes_session_only_where_it_was_used() {
    let home = Home::new();
    let (with_login, with_credential, unused) = (
        fake_server(vec![(204, Value::Null)]),
        fake_server(vec![(204, Value::Null)]),
        fake_server(vec![(204, Value::Null)]),
    );

    let fingerprint = home.session.fingerprint();
    home.trust(
        "with-login",
        &with_login.url,
        Some(&with_login.ca),
        Some(fingerprint),
    );
    home.trust(
        "with-credential",
        &with_credential.url,
        Some(&with_credential.ca),
        None,
    );
    home.store_credential(&with_credential.url, 600);
    home.trust(
        "other",
        &unused.url,
        Some(&unused.ca),
        Some("another login".into()),
    );

    let (result, output) = home.logout();
    result.unwrap();
    assert!(
        output.contains("revoked in these clusters: with-credential, with-login"),
        "{output}"
    );
    assert_eq!(output.lines().count(), 2, "{output}");

    for (fake, cluster) in [
        (with_login, "id-of-with-login"),
        (with_credential, "id-of-with-credential"),
    ] {
        let request = fake.next();
        assert_eq!(request.path, "/v1/logout");
        assert_eq!(request.body, br#"{"token":"login-token"}"#);
        let proof = request.proof;
        assert_eq!(proof["htm"], "POST");
        assert_eq!(proof["htu"], format!("{}/v1/logout", fake.url));
        assert_eq!(proof["cluster"], cluster);
        assert_eq!(proof["body"], sha256_base64url(&request.body));
        assert_eq!(
            proof["salt"],
            BASE64URL_NOPAD.encode(home.session.salt().as_bytes())
        );
    }

    assert!(
        unused.requests.try_recv().is_err(),
        "an issuer where the session was not used receives no request"
    );
}

#[test]
fn revokes_replaced_sessions_where_used() {
    let mut home = Home::new();
    let now = SystemClock.now();
    let replaced_session =
        |token| test_session("s", now, token).into_replaced(vec!["id-of-used".into()], true);
    home.session.replaced = [replaced_session("first"), replaced_session("second")].concat();
    home.machine
        .store
        .save(&home.entry(), &home.session.write(), None)
        .unwrap();
    let refusal = problem(401, "login_token_invalid", "2026-11-22T00:00:00Z");
    let (used, unused) = (
        fake_server(vec![refusal, (204, Value::Null)]),
        fake_server(vec![(204, Value::Null)]),
    );
    home.trust("used", &used.url, Some(&used.ca), Some(String::new()));
    home.trust("other", &unused.url, Some(&unused.ca), None);

    let error = home.logout().0.unwrap_err();
    assert!(error.hint().unwrap().contains("revoke --user"), "{error}");
    assert_eq!(used.next().body, br#"{"token":"second"}"#);
    assert_eq!(
        used.next().body,
        br#"{"token":"first"}"#,
        "the remaining sessions are revoked after a rejection"
    );
    assert!(unused.requests.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn abandoned_login_does_not_block_logout() {
    let home = Home::new();
    let fake_home::FakeHome {
        settings,
        store,
        ui,
        ..
    } = &home.machine;
    let locks = Locks::new(store.metadata_dir().join("locks"));
    let _login = locks.try_acquire(&home.entry(), LockKind::Login).unwrap();
    logout(
        Scope::Unspecified,
        &Contexts::default(),
        settings,
        &system_of(&home.machine),
    )
    .await
    .unwrap();
    assert!(store.load(&home.entry()).unwrap().is_none());
    assert!(
        ui.output().contains("still waiting for a login"),
        "{}",
        ui.output()
    );
}

#[test]
fn revokes_at_the_issuer_while_a_slow_refresh_holds_the_lock() {
    let home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null); 2]);
    let fingerprint = Some(home.session.fingerprint());
    home.trust("prod", &issuer.url, Some(&issuer.ca), fingerprint);
    let locks = Locks::new(home.machine.store.metadata_dir().join("locks"));
    let slow_refresh = locks.try_acquire(&home.entry(), LockKind::Refresh);

    let (result, output) = home.logout_during(async {
        let revocation = tokio::task::spawn_blocking(move || (issuer.next(), issuer));
        let (_request, _issuer) = revocation.await.unwrap();
        drop(slow_refresh);
    });

    result.unwrap();
    assert!(output.contains("prod"), "{output}");
}

#[test]
fn keeps_other_machines_login_in_shared_home() {
    let home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null)]);
    home.trust("shared", &issuer.url, Some(&issuer.ca), None);
    let file = TrustedIssuersFile::new(home.machine.paths.state_dir());
    for login in [&home.session.fingerprint(), "the other machine's"] {
        file.update(&issuer.url, |trusted| {
            trusted.record_login("default", login)
        })
        .unwrap();
    }
    let (result, output) = home.logout();
    result.unwrap();
    assert!(
        output.contains("revoked in these clusters: shared"),
        "{output}"
    );
    let trusted = file.all().unwrap().remove(0);
    assert_eq!(trusted.logins, ["the other machine's"]);
    assert_eq!(trusted.shown["default"], "the other machine's");
}

#[test]
fn maps_issuer_response_to_outcome() {
    let now = "2026-11-22T00:00:00Z";
    for (response, should_fail, expected) in [
        (
            problem(404, "not_found", now),
            true,
            "the session was not revoked",
        ),
        (
            problem(405, "method_not_allowed", now),
            true,
            "the session was not revoked",
        ),
        (
            problem(403, "revoked", now),
            false,
            "revoked in these clusters",
        ),
        (
            problem(401, "session_ended", now),
            false,
            "revoked in these clusters",
        ),
        (
            problem(401, "login_token_invalid", now),
            true,
            "login_token_invalid",
        ),
        ((200, json!({})), true, "HTTP status 200"),
    ] {
        let home = Home::new();
        let issuer = fake_server(vec![response]);
        home.trust(
            "c",
            &issuer.url,
            Some(&issuer.ca),
            Some(home.session.fingerprint()),
        );

        let (result, output) = home.logout();
        let message = match &result {
            Ok(()) => output,
            Err(error) => error.to_string(),
        };
        assert_eq!(result.is_err(), should_fail, "{message}");
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn unresponsive_issuers_time_out_in_parallel() {
    let home = Home::new();
    let unresponsive = [(); 2].map(|()| fake_server(vec![NO_RESPONSE]));
    for (number, fake) in unresponsive.iter().enumerate() {
        let fingerprint = Some(home.session.fingerprint());
        home.trust(
            &format!("silent-{number}"),
            &fake.url,
            Some(&fake.ca),
            fingerprint,
        );
    }
    let (result, output) =
        home.logout_during(time_out_requests(&unresponsive, Duration::from_secs(15)));
    assert!(output.contains("logged out of"), "{output}");
    let text = result.unwrap_err().to_string();
    assert_eq!(
        text.matches("did not respond within 15 s; ").count(),
        2,
        "{text}"
    );
    assert_eq!(text.matches("until they expire").count(), 2, "{text}");
}

#[test]
fn reports_remaining_access_at_unreachable_issuer() {
    let (home, url) = (Home::new(), "https://127.0.0.1:1");
    home.trust("unreachable", url, None, Some(home.session.fingerprint()));
    home.store_credential(url, 330);
    let (result, output) = home.logout();
    assert!(output.contains("logged out of"), "{output}");
    let error = result.unwrap_err();
    let (text, hint) = (error.to_string(), error.hint().unwrap());
    assert!(
        text.contains(&format!("was not revoked at the issuer {url}: ")),
        "{text}"
    );
    assert!(text.contains("at most 6 min"), "{text}");
    assert!(
        hint.contains(&format!("revoke --session {0}-{0}", "a".repeat(26))),
        "{hint}"
    );
}

#[cfg(target_os = "linux")]
#[test]
fn writes_trusted_issuers_once() {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    let home = Home::new();
    for number in 0..20 {
        let url = format!("{IDP}/{number}");
        home.trust(&number.to_string(), &url, None, Some(String::new()));
    }
    // Each write renames a temporary file. The kernel merges equal events in a row, so watch both
    // ends of a rename.
    let watch = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&watch, home.machine.paths.state_dir(), WatchFlags::MOVE).unwrap();
    home.logout().0.unwrap();
    let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
    let mut events = inotify::Reader::new(watch, &mut buffer);
    let mut writes = 0;
    while let Ok(event) = events.next() {
        writes += usize::from(event.file_name() == Some(c"accepted.json"));
    }
    assert_eq!(writes, 1);
}

#[test]
fn deletes_ssh_leases_of_session() {
    let home = Home::new();
    let issuer = fake_server(vec![(204, Value::Null)]);
    home.trust(
        "prod",
        &issuer.url,
        Some(&issuer.ca),
        Some(home.session.fingerprint()),
    );
    let store = &home.machine.store;
    let leases = [
        (issuer.url.as_str(), "default", "alice@bastion read=false "),
        (
            issuer.url.as_str(),
            "default",
            "alice@vm:2222 read=true dev",
        ),
        (issuer.url.as_str(), "work", "alice@bastion read=false "),
        ("https://other.test", "default", "alice@bastion read=false "),
    ]
    .map(|(issuer, profile, host)| Entry::HostLease {
        issuer,
        profile,
        host,
    });
    for lease in &leases {
        store.save(lease, b"token", None).unwrap();
    }

    home.logout().0.unwrap();
    let remains = leases.map(|lease| store.load(&lease).unwrap().is_some());
    assert_eq!(remains, [false, false, true, true]);
}

#[test]
fn finds_what_an_interrupted_login_left() {
    let home = Home::new();
    home.trust("unrecorded", "https://127.0.0.1:1", None, None);
    let unfinished = home.machine.paths.state_dir().join("secrets/.unfinished-x");
    std::fs::write(&unfinished, "key").unwrap();

    let (result, output) = home.logout();

    result.unwrap();
    assert!(output.contains("logged out of"), "{output}");
    assert!(!unfinished.exists());
}

#[test]
fn names_an_emergency_session_but_leaves_it_open() {
    let home = Home::new();
    let now = SystemClock.now();
    let emergencies = EmergencySessionStore::new(&home.machine.paths);
    let (certificate, key) = certificate_and_key(now);
    let session = session_at(&certificate, now, time::Duration::ZERO);
    open_session(&emergencies, &home.machine.store, &session, &key);

    let (result, output) = home.logout();

    result.unwrap();
    assert!(output.contains("break-glass close"), "{output}");
    assert_eq!(emergencies.list(now).open.len(), 1);
}
