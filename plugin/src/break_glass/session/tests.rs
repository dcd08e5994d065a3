use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use gatepass_client::config::ca_bundle::share_a_ca;
use gatepass_client::error::CommandError as _;
use gatepass_client::os::paths::Paths;
use gatepass_client::store::{Store, StoreError};
use rcgen::{CertificateParams, KeyPair};
use time::macros::datetime;

use super::*;
use crate::break_glass::health;

pub(crate) const NOW: OffsetDateTime = datetime!(2026-11-22 12:00:00 UTC);
const CA: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
const OTHER_CA: &str = "-----BEGIN CERTIFICATE-----\nBBBB\n-----END CERTIFICATE-----\n";

/// Returns a certificate that is valid for one hour from `not_before`, and its key, both as PEM.
pub(crate) fn certificate_and_key(not_before: OffsetDateTime) -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.not_before = not_before;
    params.not_after = not_before + Duration::hours(1);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

pub(crate) fn test_kit_hash(digit: char) -> Hash {
    Hash::try_from(digit.to_string().repeat(64)).unwrap()
}

/// Alice's session for `prod`, opened at `NOW`.
pub(crate) fn session_for(certificate: &str) -> EmergencySession {
    session_at(certificate, NOW, Duration::ZERO)
}

pub(crate) fn session_at(
    certificate: &str,
    now: OffsetDateTime,
    offset: Duration,
) -> EmergencySession {
    let session = EmergencySession::new(&health::tests::kit(), "alice", certificate, now, offset);
    EmergencySession {
        kit_hash: test_kit_hash('a'),
        issuer: Some("https://issuer.example.com".into()),
        server_ca: Some(CA.into()),
        ..session.unwrap()
    }
}

/// A session that starts five minutes before `NOW` by the API server's clock, opened while the
/// local clock was behind by `offset`.
fn session_with_offset(offset: Duration) -> EmergencySession {
    let (certificate, _) = certificate_and_key(NOW - Duration::minutes(5));
    session_at(&certificate, NOW - offset, offset)
}

fn state_after_minutes(session: &EmergencySession, minutes: i64) -> State {
    session.state(NOW - session.offset + Duration::minutes(minutes))
}

pub(crate) fn paths_and_stores(dir: &Path) -> (Paths, EmergencySessionStore, Store) {
    let paths = Paths::from_env(|_| Some(dir.to_path_buf())).unwrap();
    let store = Store::files(paths.state_dir());
    let sessions = EmergencySessionStore::new(&paths);
    (paths, sessions, store)
}

#[test]
fn clock_offset_does_not_change_lifetime() {
    for offset in [0, 20, -20, 26 * 60, -26 * 60, 366 * 24 * 60] {
        let session = session_with_offset(Duration::minutes(offset));
        assert_eq!(
            state_after_minutes(&session, 0),
            State::Open(Duration::minutes(55)),
            "{offset}"
        );
        assert_eq!(
            state_after_minutes(&session, 54),
            State::Open(Duration::minutes(1)),
            "{offset}"
        );
        assert_eq!(
            state_after_minutes(&session, 55),
            State::Expired,
            "{offset}"
        );
        let local_now = NOW - Duration::minutes(offset);
        assert_eq!(
            session.cache_until(local_now),
            local_now + Duration::minutes(5),
            "{offset}"
        );
        let near_expiry = local_now + Duration::minutes(54);
        assert_eq!(
            session.cache_until(near_expiry),
            near_expiry + Duration::seconds(55),
            "{offset}"
        );
    }
}

#[test]
fn stays_open_after_clock_is_corrected() {
    for offset in [26, -26, 48, -48] {
        let session = session_with_offset(Duration::hours(offset));
        let corrected_now = NOW + Duration::minutes(10);
        assert_eq!(
            session.state(corrected_now),
            State::Open(Duration::minutes(45)),
            "{offset}"
        );
        let after_expiry = NOW + Duration::minutes(56);
        assert!(
            !matches!(session.state(after_expiry), State::Open(_)),
            "{offset}"
        );
    }
}

#[test]
fn detects_clock_set_back() {
    let session = session_with_offset(Duration::ZERO);
    assert_eq!(session.state(NOW - Duration::hours(5)), State::ClockSetBack);
    assert!(matches!(
        session.state(NOW - Duration::seconds(59)),
        State::Open(_)
    ));
}

#[test]
fn extreme_timestamps_do_not_panic() {
    for offset in [Duration::MIN, Duration::MAX] {
        let extreme = NOW.saturating_add(offset);
        let mut session = session_with_offset(Duration::ZERO);
        (session.not_before, session.not_after) = (extreme, extreme);
        (session.opened, session.offset) = (extreme, offset);
        let _ = (
            session.state(NOW),
            session.cache_until(NOW),
            session.announcement(),
        );
    }
}

#[test]
fn fleet_session_is_stored_with_empty_strings() {
    let session = EmergencySession {
        server: None,
        server_ca: None,
        ..session_with_offset(Duration::ZERO)
    };
    let stored = serde_json::to_value(&session).unwrap();
    assert_eq!([&stored["server"], &stored["serverCa"]], ["", ""]);
    assert_eq!(
        serde_json::from_value::<EmergencySession>(stored).unwrap(),
        session
    );
}

#[test]
fn matches_by_issuer_or_any_server_ca() {
    let session = session_with_offset(Duration::ZERO);
    assert!(session.is_for_issuer("https://issuer.example.com"));
    assert!(!session.is_for_issuer("https://issuer.example.com:444"));
    let reformatted = format!("# the CA\r\n{}{OTHER_CA}", CA.replace('\n', "\r\n"));
    assert!(share_a_ca(CA, CA) && share_a_ca(CA, &reformatted));
    assert!(!share_a_ca(CA, OTHER_CA) && !share_a_ca(CA, ""));
    assert!(
        !EmergencySession {
            issuer: None,
            ..session
        }
        .is_for_issuer("")
    );
}

#[test]
fn finds_session_until_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, store) = paths_and_stores(dir.path());
    assert!(sessions.list(NOW).is_empty());
    let (certificate, key) = certificate_and_key(NOW);
    let session = open_session(&sessions, &store, &session_for(&certificate), &key);
    let listed = sessions.list(NOW);
    assert_eq!(listed.open, std::slice::from_ref(&session));
    assert_eq!(*sessions.load_key(&session, Ok(&store)).unwrap(), key);
    for file in fs::read_dir(&sessions.dir).unwrap().flatten() {
        let text = fs::read_to_string(file.path()).unwrap();
        assert!(!text.contains("PRIVATE"), "{:?}", file.path());
    }
    let after_expiry = sessions.list(NOW + Duration::hours(1));
    assert_eq!(
        (after_expiry.open, after_expiry.expired),
        (Vec::new(), vec![session.clone()])
    );
    sessions.close(&session, Ok(&store)).unwrap();
    assert!(sessions.list(NOW).is_empty());
    let error = sessions.load_key(&session, Ok(&store)).unwrap_err();
    assert!(
        matches!(error, EmergencySessionError::KeyMissing),
        "{error}"
    );
}

#[test]
fn closing_one_session_keeps_others() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, store) = paths_and_stores(dir.path());
    let [(first, _), (second, key)] = [(); 2].map(|()| {
        let (certificate, key) = certificate_and_key(NOW);
        (
            open_session(&sessions, &store, &session_for(&certificate), &key),
            key,
        )
    });
    sessions.close(&first, Ok(&store)).unwrap();
    assert_eq!(sessions.list(NOW).open, std::slice::from_ref(&second));
    let result = sessions.load_key(&first, Ok(&store));
    assert!(matches!(result, Err(EmergencySessionError::KeyMissing)));
    assert_eq!(*sessions.load_key(&second, Ok(&store)).unwrap(), key);
}

#[test]
fn locked_keyring_allows_retry_with_file_store() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, file_store) = paths_and_stores(dir.path());
    let (certificate, key) = certificate_and_key(NOW);
    let session = session_for(&certificate);
    let locked_keyring = Err(&StoreError::Locked);
    let error = sessions.open(&session, &key, locked_keyring).unwrap_err();
    assert!(matches!(
        error,
        EmergencySessionError::KeyNotSaved(StoreError::Locked)
    ));
    assert!(error.hint().unwrap().contains("unlock it"), "{error}");
    assert!(sessions.list(NOW).is_empty());

    sessions.open(&session, &key, Ok(&file_store)).unwrap();
    assert_eq!(*sessions.load_key(&session, locked_keyring).unwrap(), key);
    sessions.close(&session, locked_keyring).unwrap();
    assert!(sessions.list(NOW).is_empty());
    let result = sessions.load_key(&session, Ok(&file_store));
    assert!(matches!(result, Err(EmergencySessionError::KeyMissing)));
}

#[test]
fn close_deletes_key_from_both_stores() {
    let (dir, keyring_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (_, sessions, file_store) = paths_and_stores(dir.path());
    let keyring = Store::files(keyring_dir.path());
    let (certificate, key) = certificate_and_key(NOW);
    let session = open_session(&sessions, &keyring, &session_for(&certificate), &key);
    sessions.open(&session, &key, Ok(&file_store)).unwrap();
    sessions.close(&session, Ok(&keyring)).unwrap();
    let result = sessions.load_key(&session, Ok(&keyring));
    assert!(matches!(result, Err(EmergencySessionError::KeyMissing)));
}

#[test]
fn failed_session_write_leaves_no_key() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, store) = paths_and_stores(dir.path());
    let (certificate, key) = certificate_and_key(NOW);
    let session = open_session(&sessions, &store, &session_for(&certificate), &key);
    let mut files = fs::read_dir(&sessions.dir).unwrap();
    let file = files.next().unwrap().unwrap().path();
    sessions.close(&session, Ok(&store)).unwrap();
    fs::create_dir(&file).unwrap();
    let error = sessions.open(&session, &key, Ok(&store)).unwrap_err();
    assert!(
        matches!(error, EmergencySessionError::File { .. }),
        "{error}"
    );
    let error = sessions.load_key(&session, Ok(&store)).unwrap_err();
    assert!(
        matches!(error, EmergencySessionError::KeyMissing),
        "{error}"
    );
}

#[test]
fn rejects_key_of_another_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, store) = paths_and_stores(dir.path());
    let ((certificate, key), (_, other_key)) = (certificate_and_key(NOW), certificate_and_key(NOW));
    let session = open_session(&sessions, &store, &session_for(&certificate), &key);
    let entry = gatepass_client::store::Entry::BreakGlass {
        credential: &session.credential_id,
    };
    store.save(&entry, other_key.as_bytes(), None).unwrap();
    let result = sessions.load_key(&session, Ok(&store));
    assert!(matches!(result, Err(EmergencySessionError::KeyMissing)));
}

#[test]
fn warns_about_unreadable_session_files() {
    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, store) = paths_and_stores(dir.path());
    let (certificate, key) = certificate_and_key(NOW);
    open_session(&sessions, &store, &session_for(&certificate), &key);
    let path = fs::read_dir(&sessions.dir)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let valid_json = fs::read_to_string(&path).unwrap();

    for damaged in [
        "",
        "null",
        "{\"version\":1}",
        &valid_json[..valid_json.len() / 2],
        &valid_json.replace("\"version\": 1", "\"version\": 2"),
        &valid_json.replace("X509SHA256=", "X509SHA256=0"),
        &"x".repeat(1 << 20),
    ] {
        fs::write(&path, damaged).unwrap();
        let listed = sessions.list(NOW);
        assert!(
            listed.open.is_empty() && listed.expired.is_empty(),
            "{damaged}"
        );
        assert!(
            listed
                .warnings
                .join("\n")
                .contains("json: it is corrupted or comes from")
        );
    }

    fs::remove_dir_all(&sessions.dir).unwrap();
    fs::write(&sessions.dir, "").unwrap();
    assert!(
        sessions
            .list(NOW)
            .warnings
            .join("\n")
            .contains("failed to list")
    );
}

#[test]
#[cfg(unix)]
fn warns_about_pipe_without_blocking() {
    use crate::break_glass::files::tests::{make_fifo, without_blocking};

    let dir = tempfile::tempdir().unwrap();
    let (_, sessions, _) = paths_and_stores(dir.path());
    fs::create_dir_all(&sessions.dir).unwrap();
    make_fifo(&sessions.dir.join("window-x.json"));
    fs::write(sessions.dir.join("window-x\nbob: .json"), "{").unwrap();
    let warnings = without_blocking(move || sessions.list(NOW)).warnings;
    // A file name must not be able to start a new line.
    assert!(
        warnings
            .iter()
            .all(|warning| gatepass_client::text::escape::is_plain(warning)),
        "{warnings:?}"
    );
    assert!(
        warnings[0].contains("window-x\\u{a}bob: .json: it is corrupted"),
        "{warnings:?}"
    );
    assert!(
        warnings[1].contains("window-x.json: it is a pipe"),
        "{warnings:?}"
    );
}

#[test]
fn announcement_escapes_control_characters() {
    let mut session = session_with_offset(Duration::ZERO);
    session.cluster = "prod\u{1b}[2J\u{202e}\n".into();
    let line = session.announcement();
    assert!(gatepass_client::text::escape::is_plain(&line), "{line}");
    assert!(
        line.starts_with("BREAK-GLASS: prod")
            && line.contains("as break-glass:alice until 12:55 UTC")
    );
}

/// Opens a session and saves its key in `store`.
pub(crate) fn open_session(
    sessions: &EmergencySessionStore,
    store: &Store,
    session: &EmergencySession,
    key: &str,
) -> EmergencySession {
    sessions.open(session, key, Ok(store)).unwrap();
    session.clone()
}

#[test]
fn serialized_format_is_stable() {
    let session = session_with_offset(Duration::seconds(3));
    let json = serde_json::to_value(&session).unwrap();
    let names: Vec<_> = json.as_object().unwrap().keys().cloned().collect();
    let expected = [
        "version",
        "kitHash",
        "cluster",
        "issuer",
        "server",
        "serverCa",
        "who",
        "notBefore",
        "notAfter",
        "opened",
        "offset",
        "credentialId",
        "certificate",
    ];
    assert_eq!(
        names.iter().map(String::as_str).collect::<BTreeSet<_>>(),
        BTreeSet::from(expected)
    );
    assert_eq!(json["version"], 1);
}
