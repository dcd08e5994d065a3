//! Pins the wording of errors, with their hints and exit codes, so that other tests can assert on
//! variants. To accept a change, run these tests with `INSTA_UPDATE=always` and review the diff of
//! `snapshots/`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use gatepass_api::{Code, Problem};
use gatepass_client::config::settings::{IssuerUrl, SettingsError};
use gatepass_client::config::trusted_issuers::TrustError;
use gatepass_client::error::{Error, with_hint};
use gatepass_client::issuer::{IssuerError, IssuerRefusal};
use gatepass_client::store::StoreError;
use insta::assert_snapshot;

use crate::break_glass::error::BreakGlassError;
use crate::commands::revocation::RevocationError;
use crate::commands::setup::SetupError;
use crate::error::UsageError;
use crate::kubernetes::kubectl::Failure;

/// Renders each error as the plugin prints it, prefixed with its exit code.
fn render(errors: impl IntoIterator<Item = impl Into<Error>>) -> String {
    let render_one = |error: Error| {
        format!(
            "[{}] {}\n",
            error.exit_code(),
            with_hint(&error, error.hint())
        )
    };
    errors.into_iter().map(Into::into).map(render_one).collect()
}

fn url() -> IssuerUrl {
    IssuerUrl::parse("https://gatepass.example.com").unwrap()
}

fn permission_denied() -> io::Error {
    io::ErrorKind::PermissionDenied.into()
}

fn refusal(code: &Code, login_after: Option<&str>) -> IssuerError {
    let problem = Problem {
        kind: String::new(),
        title: code.title().into(),
        status: code.status(),
        code: code.clone(),
        detail: "DETAIL".into(),
        request_id: "ID".into(),
        server_time: "2026-09-21T14:13:20Z".into(),
        login_after: login_after.map(Into::into),
    };
    IssuerError::Refused(Box::new(IssuerRefusal {
        problem,
        offset: None,
        login_command: None,
    }))
}

#[test]
fn login_errors() {
    use Error::*;
    let errors = [
        LoginRequired {
            issuer: url(),
            profile: "work".into(),
            why: "the session has expired".into(),
            bus_hint: None,
        },
        AccountMismatch {
            account_name: "bob".into(),
            issuer: url(),
            profile: "default".into(),
        },
        ClockSkew {
            server: "the issuer".into(),
            offset_text: "90 s behind".into(),
            reference_clocks: "the identity provider's",
        },
        SessionEnded("you logged out".into()),
        LoginTimeout(300),
        NoGateway(url()),
        RejectedAfterLogin("REASON".into()),
        UsageError::ForbiddenInKubeconfig("logout").into(),
        Listen(":8000".into(), io::ErrorKind::AddrInUse.into()),
        UsageError::NotLoggedOut(url()).into(),
        UsageError::AmbiguousIssuer(vec![
            "https://a.example.com".into(),
            "https://b.example.com".into(),
        ])
        .into(),
        UsageError::AmbiguousSession(vec![
            "https://a.example.com".into(),
            "https://b.example.com".into(),
        ])
        .into(),
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn issuer_error_codes() {
    let unknown_code = Code::Other("from-a-newer-issuer".into());
    assert_snapshot!(render(
        Code::ALL
            .iter()
            .chain([&unknown_code])
            .map(|code| refusal(code, None))
    ));
}

#[test]
fn omits_a_detail_that_only_repeats_the_title() {
    let IssuerError::Refused(mut refusal) = refusal(&Code::Internal, None) else {
        unreachable!()
    };
    refusal.problem.detail = format!("{}; try again later", Code::Internal.title());

    assert_eq!(
        IssuerError::Refused(refusal).login_reason(),
        "the issuer is temporarily unable to issue credentials"
    );
}

#[test]
fn issuer_failures() {
    let errors = [
        IssuerError::Outage(url(), 502),
        IssuerError::InvalidResponse(url(), "the body is not JSON".into()),
        refusal(&Code::Revoked, Some("2026-09-21T14:14:00Z")),
        refusal(&Code::Revoked, Some("2026-09-21T14:13:00Z")),
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn settings_errors() {
    use SettingsError::*;
    let errors = [
        NotAllowed {
            place: "the kubeconfig",
            name: "GATEPASS_STORE".into(),
        },
        Unreadable {
            path: "config.yaml".into(),
            source: permission_denied(),
        },
        NoIssuer,
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn trust_errors() {
    use TrustError::*;
    let errors = [
        NotTrusted(url()),
        Declined(url()),
        PinChanged {
            url: url(),
            what: "the cluster ID",
            was: "prod-1".into(),
            now: "prod-2".into(),
        },
        DuplicateClusterId {
            url: url(),
            id: "prod-1".into(),
            other: "https://old.example.com".into(),
        },
        ClusterMismatch {
            url: url(),
            expected: "prod-1".into(),
            reported: "prod-2".into(),
        },
        AmbiguousIdp {
            url: url(),
            choices: vec![
                "https://a.example.com".into(),
                "https://b.example.com".into(),
            ],
        },
        NoFlow(url()),
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn keyring_errors() {
    use StoreError::*;
    let store = "the kernel keyring";
    let errors = [
        Locked,
        KeychainLocked,
        NoBus,
        NoService,
        NoCollection,
        NeedsPrompt,
        Disconnected,
        Timeout {
            after: Duration::from_secs(5),
        },
        Denied { store },
        Full { store },
        TooLong {
            store,
            bytes: 40_000,
        },
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn setup_errors() {
    use SetupError::*;
    let errors = [
        UnknownCa(url()),
        CaHashMismatch(url()),
        NoApiServer(url()),
        NoEntry("context prod".into()),
        NoTerminal,
        Declined,
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn revocation_errors() {
    use RevocationError::*;
    let path = || PathBuf::from("tls.crt");
    let errors = [
        NoKubectl(permission_denied()),
        Kubectl(Failure::Forbidden),
        NothingMatches,
        NoCertificate(path()),
        NoToken(path()),
        Irrevocable,
    ];
    assert_snapshot!(render(errors));
}

#[test]
fn break_glass_errors() {
    use BreakGlassError::*;
    let errors = [
        InputEnded,
        AgeDebugEnabled,
        Exists("prod.kit".into()),
        NoKit,
        NoShare,
        CertificateExpired,
        NoSessionForCluster("prod".into()),
        Declined,
        NoSession,
        NotClosed,
        SuspiciousLog,
    ];
    assert_snapshot!(render(errors));
}
