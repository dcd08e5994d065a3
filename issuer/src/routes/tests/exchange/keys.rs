//! Identity provider outages and signing key rotation, tested over real TLS.

use fakes::SigningKey;

use super::*;
use crate::oidc::jwks::tests::{FakeProvider, METADATA, advance_time};

/// An issuer that trusts this provider but has not contacted it yet.
fn issuer_trusting(provider: &FakeProvider) -> TestIssuer {
    issuer_trusting_with(provider, "")
}

/// `settings` are added to the configuration.
pub(in crate::routes::tests) fn issuer_trusting_with(
    provider: &FakeProvider,
    settings: &str,
) -> TestIssuer {
    let issuer = TestIssuer::configured(|yaml| {
        let ca: String = provider
            .ca
            .lines()
            .map(|line| format!("        {line}\n"))
            .collect();
        let issuer_with_ca = format!(
            "\"{}\"\n      certificateAuthority: |\n{ca}",
            provider.idp.issuer()
        );
        yaml.replacen(&format!("\"{ISSUER}\"\n"), &issuer_with_ca, 1) + settings
    });
    let active = issuer.app.config.load_full();
    let keys = Arc::new(JwksSources::new(active.cluster.idps()).unwrap());
    issuer.app.config.store(Arc::new(ActiveConfig {
        jwks: keys,
        ..ActiveConfig::clone(&active)
    }));
    issuer
}

pub(in crate::routes::tests) fn request_from(provider: &FakeProvider) -> ExchangeRequest {
    let mut exchange_request = ExchangeRequest::with_claims(json!({"iss": provider.idp.issuer()}));
    exchange_request.token = Some(provider.idp.sign("ES256", &exchange_request.claims));
    exchange_request
}

/// A request whose token is signed by a key that was not published initially.
fn request_signed_by_new_key(provider: &FakeProvider, key: &SigningKey) -> ExchangeRequest {
    request_signed_by(provider, key, &json!({"alg": "ES256", "kid": "new"}))
}

fn request_signed_by(provider: &FakeProvider, key: &SigningKey, header: &Value) -> ExchangeRequest {
    let mut exchange_request = ExchangeRequest::with_claims(json!({"iss": provider.idp.issuer()}));
    let token = fakes::compact(
        &header.to_string(),
        &exchange_request.claims.to_string(),
        |message| key.sign("ES256", message),
    );
    exchange_request.token = Some(token);
    exchange_request
}

/// Publishes these keys under the given key IDs.
fn publish(provider: &FakeProvider, keys: &[(&str, &SigningKey)]) {
    let jwk = |(kid, key): &(&str, &SigningKey)| {
        let mut jwk = key.public_jwk();
        jwk["kid"] = json!(kid);
        jwk
    };
    let keys: Vec<_> = keys.iter().map(jwk).collect();
    provider.respond("/jwks", &json!({"keys": keys}).to_string());
}

#[tokio::test]
async fn recovers_from_provider_outage_at_startup() {
    let provider = FakeProvider::start().await;
    provider.respond_with(METADATA, 503, None, "");
    let issuer = issuer_trusting(&provider);
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_refused(503, "idp_unavailable");
    let metadata = provider
        .idp
        .metadata(&format!("{}/jwks", provider.idp.issuer()));
    provider.respond(METADATA, &metadata.to_string());
    advance_time(Duration::from_secs(11)).await;
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
}

#[tokio::test]
async fn reload_does_not_affect_request_in_flight() {
    let provider = FakeProvider::start().await;
    let mut issuer = issuer_trusting(&provider);
    let active_config = Arc::clone(&issuer.app.config);
    let config_without_provider = TestIssuer::new().app.config.load_full();
    // Reload when the request first reads the clock, which is before it waits for the keys.
    Arc::get_mut(&mut issuer.app).unwrap().clock = Arc::new(move || {
        active_config.store(Arc::clone(&config_without_provider));
        NOW
    });
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_refused(401, "unknown_idp");
}

#[tokio::test]
async fn refreshes_keys_on_unknown_kid() {
    let provider = FakeProvider::start().await;
    let issuer = issuer_trusting(&provider);
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
    let key = SigningKey::p256();
    issuer
        .exchange(&request_signed_by_new_key(&provider, &key))
        .await
        .assert_refused(401, "unknown_key");
    publish(&provider, &[("new", &key)]);
    issuer
        .exchange(&request_signed_by_new_key(&provider, &key))
        .await
        .assert_refused(401, "unknown_key");
    assert_eq!(
        provider.discovery_request_count(),
        1,
        "no second fetch within 10 s"
    );
    advance_time(Duration::from_secs(11)).await;
    issuer
        .exchange(&request_signed_by_new_key(&provider, &key))
        .await
        .assert_issued();
    assert_eq!(provider.discovery_request_count(), 2);
}

#[tokio::test]
async fn refreshes_keys_on_bad_signature() {
    let provider = FakeProvider::start().await;
    let (old_key, new_key) = (SigningKey::p256(), SigningKey::p256());
    let request_with_key =
        |key| request_signed_by(&provider, key, &json!({"alg": "ES256", "kid": "only"}));
    publish(&provider, &[("only", &old_key)]);
    let issuer = issuer_trusting(&provider);
    issuer
        .exchange(&request_with_key(&old_key))
        .await
        .assert_issued();
    publish(&provider, &[("only", &new_key)]);
    for _ in 0..3 {
        issuer
            .exchange(&request_with_key(&new_key))
            .await
            .assert_refused(401, "bad_signature");
    }
    assert_eq!(
        provider.discovery_request_count(),
        1,
        "no second fetch within 10 s"
    );
    advance_time(Duration::from_secs(11)).await;
    issuer
        .exchange(&request_with_key(&new_key))
        .await
        .assert_issued();
    issuer
        .exchange(&request_with_key(&old_key))
        .await
        .assert_refused(401, "bad_signature");
    assert_eq!(provider.discovery_request_count(), 2);
}

#[tokio::test]
async fn tries_all_keys_if_token_has_no_kid() {
    let provider = FakeProvider::start().await;
    let (first_key, second_key) = (SigningKey::p256(), SigningKey::p256());
    publish(&provider, &[("one", &first_key), ("two", &second_key)]);
    let issuer = issuer_trusting(&provider);
    let request_with_key = |key| request_signed_by(&provider, key, &json!({"alg": "ES256"}));
    issuer
        .exchange(&request_with_key(&first_key))
        .await
        .assert_issued();
    issuer
        .exchange(&request_with_key(&second_key))
        .await
        .assert_issued();
    let unknown_key_request = request_with_key(&SigningKey::p256());
    issuer
        .exchange(&unknown_key_request)
        .await
        .assert_refused(401, "bad_signature");
}

#[tokio::test]
async fn fetches_keys_for_logouts() {
    let provider = FakeProvider::start().await;
    let mut exchange_request = request_from(&provider);
    exchange_request.raw_body = Some(json!({"token": exchange_request.token}).to_string());
    let response = issuer_trusting(&provider)
        .post_to("/v1/logout", &exchange_request)
        .await;
    assert_eq!(response.status, StatusCode::NO_CONTENT, "{}", response.body);

    let claims = json!({
        "iss": provider.idp.issuer(), "aud": CLIENT, "sub": "subject-1", "iat": NOW, "jti": "j-1",
        "events": {"http://schemas.openid.net/event/backchannel-logout": {}},
    });
    let request = Request::post("/v1/backchannel-logout")
        .header("Content-Type", "application/x-www-form-urlencoded");
    let body = format!("logout_token={}", provider.idp.sign("ES256", &claims));
    let response = issuer_trusting(&provider)
        .send(request.body(Body::from(body)).unwrap())
        .await;
    assert_eq!(response.status(), StatusCode::OK);
}

#[tokio::test]
async fn uses_only_cached_keys_during_outage() {
    let provider = FakeProvider::start().await;
    let issuer = issuer_trusting(&provider);
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
    provider.respond_with(METADATA, 503, None, "");
    advance_time(Duration::from_secs(11)).await;
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
    let key = SigningKey::p256();
    issuer
        .exchange(&request_signed_by_new_key(&provider, &key))
        .await
        .assert_refused(503, "idp_unavailable");
}

#[tokio::test]
async fn unrelated_refusal_does_not_refresh_keys() {
    let provider = FakeProvider::start().await;
    let issuer = issuer_trusting(&provider);
    issuer
        .exchange(&request_from(&provider))
        .await
        .assert_issued();
    advance_time(Duration::from_secs(11)).await;
    issuer.set_clock_offset(86_400);
    assert_eq!(issuer.exchange(&request_from(&provider)).await.status, 401);
    assert_eq!(provider.discovery_request_count(), 1);
}
