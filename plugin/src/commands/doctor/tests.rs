use std::fs;

use gatepass_client::config::settings::{ConfigFile, Environment, IssuerUrl, TargetOptions};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::os::clock::{Clock as _, SystemClock};
use gatepass_client::os::runtime::block_on;
use gatepass_client::store::StoreKind;
use gatepass_client::testing::fake_issuer::{FakeServer, OWN_URL, fake_server};
use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;

use super::*;
use crate::break_glass::session::tests::paths_and_stores;

fn discovery_response() -> (u16, Value) {
    let now = SystemClock.now().format(&Rfc3339).unwrap();
    let body = json!({
        "clusterId": "c",
        "name": "prod",
        "url": OWN_URL,
        "serverTime": now,
        "identityProviders": [],
        "certificate": {"maxTtlSeconds": 600}, "session": {"maxSeconds": 43200},
    });
    (200, body)
}

/// Trusts an issuer and its identity provider, and returns settings that select the issuer.
fn trust_issuer(paths: &Paths, issuer: &FakeServer, idp: &FakeServer) -> Settings {
    let settings = settings_for(&issuer.url);
    let trusted = json!({
        "url": issuer.url,
        "certificateAuthority": issuer.ca,
        "clusterId": "c",
        "clusterName": "prod",
        "identityProvider": {
            "issuer": idp.url,
            "clientId": "k",
            "scopes": [],
            "certificateAuthority": idp.ca,
            "maxTokenAgeSeconds": 600,
        },
    });
    let trusted = serde_json::from_value(trusted).unwrap();
    let url = IssuerUrl::parse(&issuer.url).unwrap();
    TrustedIssuersFile::new(paths.state_dir())
        .save(trusted, &url, None)
        .unwrap();
    settings
}

fn settings_for(issuer: &str) -> Settings {
    let target = TargetOptions {
        issuer: Some(issuer.into()),
        ..TargetOptions::default()
    };
    Settings::for_user(&target, &Environment::default(), ConfigFile::default()).unwrap()
}

#[test]
fn keyring_check_leaves_no_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = || Store::new(StoreKind::File, Some(false), dir.path(), CHECK_TIMEOUT);
    let line = check_keyring(store(), &[]);
    assert_eq!((line.state, line.hint), (CheckStatus::Ok, None));
    let secrets = dir.path().join("secrets");
    assert_eq!(fs::read_dir(&secrets).unwrap().count(), 0);
    fs::remove_dir(&secrets).unwrap();
    fs::write(&secrets, "").unwrap();
    let line = check_keyring(store(), &[]);
    assert_eq!(line.state, CheckStatus::Failed);
    assert!(line.hint.is_some(), "{line:?}");
    assert_eq!(
        check_keyring(Err(StoreError::Locked), &[]).state,
        CheckStatus::Failed
    );
}

#[test]
fn prints_one_escaped_line_per_check() {
    let lines = [
        CheckResult::ok("keyring", "well"),
        CheckResult::failed("issuer", "a\u{1b}[2J\nb", "try\nthat"),
        CheckResult::unknown("clock", "not reported", None),
    ];
    let mut text = Vec::new();
    print(&lines, OutputFormat::Text, None, &mut text).unwrap();
    let text = String::from_utf8(text).unwrap();
    assert_eq!(
        text,
        "ok       keyring      well\n\
         FAILED   issuer       a\\u{1b}[2J b; next: try that\n\
         unknown  clock        not reported\n"
    );
    let mut json = Vec::new();
    print(&lines, OutputFormat::Json, None, &mut json).unwrap();
    let json: Value = serde_json::from_slice(&json).unwrap();
    assert_eq!(
        json[0],
        serde_json::json!({"check": "keyring", "state": "ok", "says": "well"})
    );
    assert_eq!(
        (&json[1]["state"], &json[1]["next"]),
        (&"failed".into(), &"try that".into())
    );
}

#[test]
fn reports_changed_issuer_or_provider_outage() {
    let dir = tempfile::tempdir().unwrap();
    let (paths, _, _) = paths_and_stores(dir.path());
    let (issuer, idp) = (
        fake_server(vec![discovery_response()]),
        fake_server(vec![(503, Value::Null)]),
    );
    let settings = trust_issuer(&paths, &issuer, &idp);
    let trusted = TrustedIssuersFile::new(paths.state_dir()).all().unwrap();
    let unused = UnusedIssuers::find(&trusted, &Contexts::default());

    let lines = block_on(issuers::check(
        &trusted,
        &unused,
        &Contexts::default(),
        &settings,
        None,
        &SystemClock,
        &|_| Some("use the kit".into()),
    ))
    .unwrap()
    .results;

    let [issuer, clock, idp] = &lines[..] else {
        panic!("{lines:?}")
    };
    // The issuer check fails, because the discovery response does not list the pinned identity
    // provider.
    assert_eq!(
        (issuer.check, issuer.state),
        ("issuer", CheckStatus::Failed)
    );
    assert!(
        issuer.message.contains("has changed since") && issuer.hint.is_some(),
        "{issuer:?}"
    );
    assert_eq!((clock.check, clock.state), ("clock", CheckStatus::Ok));
    assert_eq!((idp.check, idp.state), ("idp", CheckStatus::Failed));

    // Only an outage suggests break-glass.
    let suggests_kit = |line: &CheckResult| line.hint.as_ref().unwrap().ends_with("; use the kit");
    assert!(suggests_kit(idp) && !suggests_kit(issuer), "{lines:?}");
}
