//! Files stored by the first release must keep working, so that an upgrade requires no new login or
//! setup. The fixtures are that release's own files, with URLs, tokens and keys replaced.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::renewal_process::{Registry, Standing};
use gatepass_client::auth::streams::{RenewalStatus, Role};
use gatepass_client::config::settings::{ConfigFile, Environment, Settings};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::keys::SessionKey;
use gatepass_client::os::paths::{Paths, create_private_dir};
use gatepass_client::session::Session;
use gatepass_client::testing::fake_home::{FakeHome, FakeUi, UNREACHABLE_URL};
use gatepass_client::testing::fixtures::FixedClock;
use serde_json::{Value, json};
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

use crate::cli::{GetCredentialArgs, TargetArgs};
use crate::commands::get_credential::get_credential;
use crate::system::System;
use crate::system::tests::system_at;

const LOGIN_TIME: OffsetDateTime = datetime!(2026-12-22 16:17:48 UTC);
const CONFIG: &str = r#"
identityProviders: [{issuer: 'https://idp.example.com', certificateAuthority: /home/alice/ca.crt}]
browserCommand: [/home/alice/browser]
store: file
"#;
const TRUSTED_ISSUERS: &str = r#"{"issuers": [{
    "url": "https://gatepass.example.com", "certificateAuthority": "CA", "clusterId": "lite-gley22c46ys45xnw", "clusterName": "lite",
    "identityProvider": {
        "issuer": "https://idp.example.com", "clientId": "gatepass", "scopes": ["openid", "offline_access", "profile", "groups"],
        "maxTokenAgeSeconds": 600
    },
    "clockOffsetSeconds": 0, "shown": {"default": "aXmcr-DFupnOLIWp7jzEumB6zngB8DZAuUlQMXUBCY0"}
}]}"#;
const ATTEMPTS: &str = r#"{
    "credential:https%3A//gatepass.example.com:default:STATE": {
        "failure": null, "told": {}, "useless": null, "asked": [2026, 356, 16, 17, 48, 597614546, 0, 0, 0], "login": null
    },
    "session:https%3A//idp.example.com:gatepass:default:STATE": {
        "failure": null, "told": {}, "useless": null, "asked": null,
        "login": {"time": 1797956268, "account": "IUVNxSrZHp0S5z9397I7U-q7KcyrlxVzNpIFFcbphfk"}
    }
}"#;
const SESSION: &str = r#"{"version":1,"subject":"id-of-alice","key":"KEY","salt":[0,0,0,0,107,42,162,172,125,169,253,101,155,208,131,2,149,199,79,156,226,161,102,200,149,4,240,7,31,68,51,135],"loginToken":"login-token","loginTokenIat":1797956269,"loginTokenExp":1797956869,"scopes":["openid","offline_access","profile","groups"],"refreshToken":"refresh-token","tokenEndpoint":"https://idp.example.com/token"}"#;
const CREDENTIAL: &str = r#"{"version":1,"certificate":"CERTIFICATE","key":"KEY","pass":null,"firstCertificate":null,"login":"aXmcr-DFupnOLIWp7jzEumB6zngB8DZAuUlQMXUBCY0","notAfter":1797956869,"obtained":1797956269,"renewAt":1797956750,"offset":0,"credentialId":"X509SHA256=c4e04bad20a3eda488581f0eb12b3a7d8e737e4de25bac905bc9d77eb0ec53fb","username":"alice","uid":"ovnvyrey4cxc5fdnrczljh3lbq","groups":["dev"],"session":"ovnvyrey4cxc5fdnrczljh3lbq-x2qg6z2stp4bfjpe5meugrhvia","sessionEnd":"2026-12-23T04:17:48Z","clusters":[]}"#;

/// One report in `renewals.json`. Release 0.10.0 wrote neither `standing` nor `sharers`.
const RENEWAL_REPORT: &str = r#"{
    "pid": 4242, "credentialId": "X509SHA256=c4e0", "progress": {"openRequests": 1},
    "standing": {"session": "ovnv-x2qg", "firstExpiry": 1797956869, "isParentRunning": true}, "sharers": [4243]
}"#;

#[test]
fn reads_the_standing_of_other_renewal_processes() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    let [mut own, _others @ ..] = [0, 1, 2, 3, 4].map(|key| registry.claim(key).unwrap());
    let progress = RenewalStatus {
        open_requests: Some(1),
        failure: None,
    };
    own.report("id", &progress);
    let standing = Standing {
        session: "ovnv-x2qg".into(),
        first_expiry: LOGIN_TIME,
        is_parent_running: true,
    };

    let path = ctx.store.metadata_dir().join("renewals.json");
    let mut file: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let reports = file.as_object_mut().unwrap().values_mut().next().unwrap();
    for key in ["1", "2", "3", "4"] {
        reports[key] = RENEWAL_REPORT.parse().unwrap();
    }
    let expected = reports["1"].clone();
    fs::write(&path, file.to_string()).unwrap();

    let role = own.role(&standing, LOGIN_TIME + Duration::HOUR);

    assert_eq!(role, Role::Redundant);
    let file: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let reports = file.as_object().unwrap().values().next().unwrap();
    assert_eq!(reports["1"], expected);
}

#[test]
fn reads_the_tenant_of_a_session_and_of_a_trusted_issuer() {
    const TENANT: &str = r#""tenant":{"hd":"example.com","organization":"org_1"},"scopes""#;
    let (_, key) = SessionKey::generate().unwrap();
    let session = SESSION.replace("KEY", &BASE64.encode(&key));
    let session = session.replace(r#""scopes""#, TENANT);
    let issuers = TRUSTED_ISSUERS.replace(r#""scopes""#, TENANT);

    let session = Session::read(session.as_bytes(), LOGIN_TIME).unwrap();
    let mut issuers: Value = serde_json::from_str(&issuers).unwrap();
    let issuer: TrustedIssuer = serde_json::from_value(issuers["issuers"][0].take()).unwrap();

    assert_eq!(
        session.tenant.to_string(),
        "hd=example.com&organization=org_1"
    );
    assert_eq!(issuer.identity_provider.tenant, session.tenant);
}

#[test]
fn reads_which_replaced_sessions_were_handed_over() {
    let (_, key) = SessionKey::generate().unwrap();
    let earlier = SESSION.replace("KEY", &BASE64.encode(&key));
    let fingerprint = "aXmcr-DFupnOLIWp7jzEumB6zngB8DZAuUlQMXUBCY0";

    for (member, is_handed_over) in [(r#","isHandedOver":true"#, true), ("", false)] {
        let replaced = format!(r#""replaced":[{{"session":{earlier},"clusters":[]{member}}}]"#);
        let session = earlier.replace(r#""scopes""#, &format!(r#"{replaced},"scopes""#));

        let session = Session::read(session.as_bytes(), LOGIN_TIME).unwrap();

        assert_eq!(session.has_taken_over(fingerprint), is_handed_over);
    }
}

#[test]
fn reads_files_from_first_release() {
    let home = tempfile::tempdir().unwrap();
    let paths = Paths::from_env(|_| Some(home.path().to_path_buf())).unwrap();
    let state_dir = paths.state_dir().display().to_string();
    let secrets_dir = paths.state_dir().join("secrets");
    create_private_dir(&secrets_dir).unwrap();
    let write = |name: &str, content: &str| {
        let path = paths.state_dir().join(name);
        fs::write(&path, content.replace("STATE", &state_dir)).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    };
    write("config.yaml", CONFIG);
    write("accepted.json", TRUSTED_ISSUERS);
    write("attempts.json", ATTEMPTS);
    let (_, key) = SessionKey::generate().unwrap();
    let session = SESSION.replace("KEY", &BASE64.encode(&key));
    for (name, secret) in [
        (
            "session:https%3A//idp.example.com:gatepass:default",
            session.as_str(),
        ),
        (
            "credential:https%3A//gatepass.example.com:default",
            CREDENTIAL,
        ),
    ] {
        let name = format!("gatepass:{name}:{state_dir}");
        let file_name = HEXLOWER.encode(digest(&SHA256, name.as_bytes()).as_ref());
        let content = format!("gatepass 1\n{name}\n{}\n{secret}", secret.len());
        write(&format!("secrets/{file_name}"), &content);
    }

    let target = TargetArgs {
        issuer: Some("https://gatepass.example.com".into()),
        ..TargetArgs::default()
    };
    let exec_info =
        json!({"apiVersion": "client.authentication.k8s.io/v1", "spec": {"interactive": false}});
    let env = Environment::new([("KUBERNETES_EXEC_INFO".into(), exec_info.to_string().into())]);
    let (minute_after_login, hour_after_login) = (
        FixedClock(LOGIN_TIME + Duration::MINUTE),
        FixedClock(LOGIN_TIME + Duration::HOUR),
    );
    let mut out = Vec::new();
    let args = GetCredentialArgs {
        target: target.clone(),
        ..GetCredentialArgs::default()
    };
    let system = System {
        env: &env,
        clock: &minute_after_login,
        ..system_at(&paths)
    };
    get_credential(&args, &system, &mut out).unwrap();
    let response: Value = serde_json::from_slice(&out).unwrap();
    assert_eq!(response["status"]["clientCertificateData"], "CERTIFICATE");

    let config_file = ConfigFile::read(&paths.config_file()).unwrap();
    let settings = Settings::for_user(&target.options(), &env, config_file).unwrap();
    let store = settings.store(&paths).unwrap();
    let issuer = settings.issuer().unwrap();
    let ui = FakeUi::default();
    let context = AuthContext::new(issuer, &settings, &paths, &store, &hour_after_login, &ui);
    let context = context.pinned().unwrap();
    let session = context
        .session()
        .unwrap()
        .expect("the stored session is readable");
    assert_eq!(
        session.refresh_token.as_ref().unwrap().expose(),
        "refresh-token"
    );
    assert_eq!(
        context.pins.shown["default"],
        session.fingerprint(),
        "the stored fingerprint must still match, so that logout finds the issuers that used the \
         session"
    );
    let opened_browser = context.attempts().opened_browser_recently();
    assert!(opened_browser, "the recent browser launch is remembered");
}

/// Every release stores a sentence in `cannotRefresh`. Only a refusal stops the session's ID tokens
/// from being exchanged.
#[test]
fn reads_why_session_cannot_be_refreshed() {
    let session = SESSION.replace("KEY", &BASE64.encode(&SessionKey::generate().unwrap().1));
    for (sentence, is_refusal) in [
        (
            "your session at the identity provider has ended: disabled",
            true,
        ),
        (
            "the identity provider returns no ID token for a refresh token",
            false,
        ),
        (
            "the identity provider returns no ID token when refreshing",
            false,
        ),
    ] {
        let mut stored: Value = serde_json::from_str(&session).unwrap();
        stored["cannotRefresh"] = sentence.into();
        stored["idpCa"] = "".into();
        let session = Session::read(stored.to_string().as_bytes(), LOGIN_TIME).unwrap();
        assert!(!session.can_refresh());
        assert_eq!(session.refusal().is_some(), is_refusal, "{sentence}");
        let rewritten: Value = serde_json::from_slice(&session.write()).unwrap();
        assert!(rewritten == stored || sentence.ends_with("when refreshing"));
    }
}
