//! Issuing gateway tokens for browser logins. `tests/e2e/web.rs` tests the pages in a real
//! browser.

use gatepass_api::revocation::Target;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::flows::browser_login::BrowserLogin;
use gatepass_core::flows::credential::{AccessDenied, GatewayCredential, ProofKind};
use gatepass_core::refusal::Refusal;
use gatepass_core::token::csr::VerifiedCsr;
use gatepass_core::token::id_token;
use gatepass_enforcement::audit::{Audited, Event, Record};

use super::*;

pub(super) fn issuer() -> TestIssuer {
    issuer_with(|yaml| yaml)
}

fn issuer_with(change: fn(String) -> String) -> TestIssuer {
    TestIssuer::configured(|yaml| {
        // `web` requires a serving certificate file. Any certificate works here.
        let yaml = yaml.replace("authority: serving-ca.crt", "certificate: serving-ca.crt");
        change(yaml) + "gateway: {}\nweb: {clientId: browsers}\n"
    })
}

/// Writes a record to a log in memory, which is the only way to get the proof.
async fn audited() -> Audited {
    let (log, _writer) = AuditLog::start(MemorySink::default()).unwrap();
    let record = Record {
        time: NOW.to_rfc3339(),
        event: Event::CertificateIssued,
        request_id: "",
        remote: "",
        cluster: "",
        refusal: None,
        context: &AuditContext::default(),
        certificate: None,
        gateway_request: None,
    };
    log.record(&record).await.unwrap()
}

/// Returns the gateway token for a login that started with `nonce`. `changes` is merged into the ID
/// token's claims. `previous` is the credential in the browser's existing cookie.
pub(super) async fn log_in(
    issuer: &TestIssuer,
    nonce: &str,
    changes: Value,
    previous: Option<&GatewayCredential>,
) -> Result<String, Refusal> {
    let mut claims =
        ExchangeRequest::with_claims(json!({"aud": "browsers", "nonce": nonce})).claims;
    merge(&mut claims, &changes);
    let active = issuer.app.config.load_full();
    let browser_auth = active.cluster.browser_auth.as_ref().unwrap();
    let (token, keys) = (IDP.sign("ES256", &claims), active.jwks.snapshot());
    let login = BrowserLogin {
        token: browser_auth.verify(&token, &keys, NOW, &mut AuditContext::default())?,
        nonce,
        previous,
        csr: VerifiedCsr::verify(&CSR, &[]).unwrap(),
    };
    let ca_validity = active.signer.ca().validity();
    let approved = browser_auth.decide(
        &active.cluster,
        login,
        &issuer.app.revocations,
        ca_validity,
        NOW,
    )?;
    Ok(active
        .signer
        .sign(&approved)
        .await?
        .to_token(&audited().await))
}

async fn browser_credential(
    issuer: &TestIssuer,
    nonce: &str,
    changes: Value,
    previous: Option<&GatewayCredential>,
) -> GatewayCredential {
    let token = log_in(issuer, nonce, changes, previous).await.unwrap();
    issuer
        .app
        .config
        .load()
        .cluster
        .authenticate_token(&token)
        .unwrap()
}

#[tokio::test]
async fn cookie_is_valid_only_while_its_client_is_configured() {
    let issuer = issuer();
    let cookie = browser_credential(&issuer, "one", json!({}), None).await;
    let authorize = || {
        let cluster = &issuer.app.config.load().cluster;
        cluster.authorize(&cookie, &issuer.app.revocations, NOW)
    };
    assert_eq!(authorize(), Ok(()));

    issuer.reload(|yaml| yaml.replace("clientId: browsers", "clientId: another"));

    assert_eq!(authorize(), Err(AccessDenied::ClientRemoved));
}

#[tokio::test]
async fn issues_one_hour_token_for_matching_nonce() {
    let issuer = issuer();
    let credential = browser_credential(&issuer, "one", json!({}), None).await;
    assert_eq!(credential.proof(), ProofKind::Cookie);
    assert_eq!(credential.login().unwrap().not_after, NOW.add_seconds(3600));
    let result = log_in(&issuer, "one", json!({"nonce": "two"}), None).await;
    assert!(matches!(
        result,
        Err(Refusal::IdToken(id_token::Error::Claim("nonce")))
    ));
}

#[tokio::test]
async fn login_continues_only_own_unrevoked_session() {
    let issuer = issuer();
    let first = browser_credential(&issuer, "one", json!({}), None).await;
    let continues_session = async |changes| {
        browser_credential(&issuer, "two", changes, Some(&first))
            .await
            .session_id()
            == first.session_id()
    };
    assert!(continues_session(json!({})).await);
    assert!(!continues_session(json!({"sub": "bob"})).await);
    issuer
        .revoke(Target::Session(first.session_id().into()))
        .await;
    assert!(!continues_session(json!({})).await);
}

#[tokio::test]
async fn does_not_request_refresh_token() {
    let active = issuer().app.config.load_full();
    let scopes = active.cluster.browser_auth.as_ref().unwrap().scopes(None);
    assert_eq!(scopes, ["openid", "profile"]);
}

#[tokio::test]
async fn revoked_cookie_does_not_continue_its_session() {
    let issuer = issuer();
    let first = browser_credential(&issuer, "one", json!({}), None).await;
    issuer
        .revoke(Target::CredentialId(first.credential_id().to_owned()))
        .await;
    let second = browser_credential(&issuer, "two", json!({}), Some(&first)).await;
    assert_ne!(second.session_id(), first.session_id());
}

#[tokio::test]
async fn login_obeys_claim_validation_rules() {
    let issuer = issuer_with(|yaml| {
        let rules = "[{claim: tenant, requiredValue: ours}, {expression: '!claims.guest'}]";
        yaml.replacen(
            "    claimMappings:",
            &format!("    claimValidationRules: {rules}\n    claimMappings:"),
            1,
        )
    });

    for (claims, is_accepted) in [
        (json!({"tenant": "ours", "guest": false}), true),
        (json!({"tenant": "theirs", "guest": false}), false),
        (json!({"tenant": "ours", "guest": true}), false),
    ] {
        let login = log_in(&issuer, "one", claims.clone(), None).await;
        assert_eq!(login.is_ok(), is_accepted, "{claims}: {login:?}");
    }
}
