//! Snapshots the issuer's error messages, so that other tests can assert on error codes instead of
//! wording. To accept a change, run this test with `INSTA_UPDATE=always` and review the diff of
//! `snapshots/`.

use std::time::Duration;

use gatepass_api::sudo::State;
use gatepass_core::encoding::{request_body, strict_json};
use gatepass_core::flows::credential::{BreakGlassError, CredentialError};
use gatepass_core::policy::authorize::DenyReason;
use gatepass_core::policy::mapping::{self, EvalError, NameKind};
use gatepass_core::policy::revocation::StaleView;
use gatepass_core::policy::sudo::StepUpError;
use gatepass_core::policy::{delegation, sudo};
use gatepass_core::refusal::Refusal;
use gatepass_core::token::id_token::LoginTokenError;
use gatepass_core::token::{binding, csr, id_token, logout_token, proof};
use insta::assert_snapshot;

/// Renders one line for each refusal: the HTTP status, the code and the message.
fn render(refusals: impl IntoIterator<Item = impl Into<Refusal>>) -> String {
    let line = |refusal: Refusal| {
        format!(
            "{} {}: {refusal}\n",
            refusal.code().status(),
            refusal.code()
        )
    };
    refusals.into_iter().map(Into::into).map(line).collect()
}

#[test]
fn malformed_requests() {
    use request_body::Error::*;
    let duplicate = Json(strict_json::Error::Duplicate);
    let bodies = render([
        duplicate,
        Null,
        Members,
        LogoutMembers,
        SudoMembers,
        LastCutMembers,
        LogoutForm,
    ]);
    let csrs = render([
        csr::Error::BadSignature,
        csr::Error::UnsupportedKey,
        csr::Error::SessionKey,
    ]);
    assert_snapshot!(bodies + &csrs);
}

#[test]
fn id_tokens() {
    use id_token::Error::*;
    let refusals = [
        Claim("exp"),
        UnknownIdp,
        KeysUnavailable,
        UnsupportedAlgorithm,
        UnknownKey,
        BadSignature,
        NotAnIdToken("header `typ`"),
        WrongAudience,
        WrongParty,
        Expired(Duration::from_secs(90)),
        NotYetValid(Duration::from_secs(90)),
        NotFresh {
            age: Duration::from_secs(900),
            max: Duration::from_secs(600),
        },
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn logout_tokens() {
    use logout_token::Error::*;
    let refusals = [
        Type,
        Event,
        Nonce,
        Subject,
        TooOld(Duration::from_secs(900)),
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn proofs() {
    use proof::Error::*;
    let refusals = [
        Missing,
        MultipleHeaders,
        TooLarge,
        IdTooLarge,
        Header("jwk"),
        Claim("iat"),
        BadSignature,
        WrongMethod,
        WrongUrl,
        WrongCluster,
        WrongBody,
        NotFresh,
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn key_binding() {
    use binding::Error::*;
    let token = "the ID token";
    let binding = render([
        Missing(token),
        Mismatch(token),
        LoginTime,
        SessionExpired(Duration::from_secs(90)),
    ]);
    let login_token = [
        LoginTokenError::Token(id_token::Error::BadSignature),
        LoginTokenError::Mismatch("sub"),
    ];
    assert_snapshot!(binding + &render(login_token.map(Refusal::LoginToken)));
}

#[test]
fn claim_mapping() {
    use mapping::Error::*;
    let refusals = [
        Missing {
            kind: NameKind::Username,
            claim: "email".into(),
            hint: "HINT".into(),
        },
        NotAString(NameKind::Group),
        Expression {
            location: "the username".into(),
            fault: EvalError::TooExpensive,
        },
        EmailNotVerified,
        Rule("hd".into()),
        RuleType {
            claim: "email_verified".into(),
            found: "a boolean",
        },
        Condition {
            location: "claimValidationRules[0]".into(),
            message: "use your work account".into(),
        },
        ExtraTooLarge,
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn lend() {
    use delegation::Error::*;
    let refusals = [NoGateway, InvalidDelegate, Expired, Namespaces];
    assert_snapshot!(render(refusals));
}

#[test]
fn sudo_requests() {
    use sudo::Error::*;
    let refusals = [
        NoRoles,
        Workload,
        NotEligible,
        UnknownOrAmbiguousRole(vec!["admin".into(), "debug".into()]),
        TooLong(1800),
        InvalidReason,
        ReasonMismatch(r"INC-\d+".into()),
        DailyLimit(200),
        NotFound,
        WrongState(State::Waiting),
        SelfApproval,
        NotAnApprover,
        OtherSession,
        ApprovalInvalidated,
        LoginRuleChanged,
        NotInstalled("the CRD is missing".into()),
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn reauthentication() {
    use StepUpError::*;
    let refusals = [
        Token(id_token::Error::Expired(Duration::from_secs(90))),
        OtherAccount,
        NonceMismatch,
        MissingAuthTime,
        TooOld(Duration::from_secs(600)),
        InsufficientAcr {
            required: vec!["phr".into(), "mfa".into()],
            reported: vec!["pwd".into()],
        },
    ];
    assert_snapshot!(render(refusals));
}

#[test]
fn revocations_and_limits() {
    use Refusal::*;
    let user = r#"{"user": "alice", "uid": "", "groups": [], "session": "", "loginTime": 0}"#;
    let revoked = |reason: Option<&str>| Revoked {
        reason: reason.map(str::to_owned),
        login_after: None,
        user: serde_json::from_str(user).unwrap(),
        token: None,
    };
    let refusals = [
        revoked(None),
        revoked(Some("laptop stolen")),
        TooManyGroups {
            count: 2000,
            kib: 70,
        },
        ForeignToken,
        TooManyLogouts,
        SessionExpiring,
        CaExpired,
        Audit,
        Stale(StaleView::NotLoaded),
        Stale(StaleView::TooOld(Duration::from_secs(31))),
    ];
    assert_snapshot!(render(refusals));
}

/// kubectl prints these messages exactly as the gateway or the API server returns them, without a
/// hint from the plugin.
#[test]
fn gateway_credentials() {
    use CredentialError::*;
    let credentials = [
        Missing,
        Forged,
        UnknownCertificate,
        NeedsToken,
        KeyMismatch,
        Expired,
        NotRenewed("client certificate"),
        RetiredSigner,
        ScopeExpired,
        BreakGlass(BreakGlassError::UnknownKit),
        BreakGlass(BreakGlassError::NotYetValid),
        BreakGlass(BreakGlassError::Expired),
    ];
    let denials = [
        DenyReason::Forged,
        DenyReason::Expired(Duration::from_secs(90)),
        DenyReason::TooLong,
    ];
    let messages = credentials.map(|error| format!("{error}\n")).concat()
        + &denials.map(|reason| format!("{reason}\n")).concat();
    assert_snapshot!(messages);
}
