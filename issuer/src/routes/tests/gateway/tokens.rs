//! Gateway tokens that are stolen, forged or expired.

use super::*;

#[tokio::test]
async fn rejects_unbound_forged_or_expired_token() {
    let fixture = GatewayFixture::new().await;
    let assert_unauthorized = |outcome: (u16, Value), reason: &str| {
        assert_eq!(
            (outcome.0, &outcome.1["kind"]),
            (401, &json!("Status")),
            "{}",
            outcome.1
        );
        assert!(
            outcome.1["message"].as_str().unwrap().contains(reason),
            "{}",
            outcome.1
        );
    };
    for key in [None, Some("another")] {
        assert_unauthorized(
            fixture.get_with_key("/api/v1/pods", key, &[]).await,
            "only together with its client certificate",
        );
    }
    let (payload, mac) = fixture.gateway_token.split_once('.').unwrap();
    let mut claims: Value = serde_json::from_slice(
        &data_encoding::BASE64URL_NOPAD
            .decode(payload.as_bytes())
            .unwrap(),
    )
    .unwrap();
    claims["groups"] = json!(["admins"]);
    let changed_payload = data_encoding::BASE64URL_NOPAD.encode(claims.to_string().as_bytes());
    let other_cluster = GatewayFixture::new().await;
    for forged in [
        format!("{changed_payload}.{mac}"),
        other_cluster.gateway_token.clone(),
        payload.to_owned(),
        "a.b".into(),
    ] {
        let header = format!("Bearer {forged}");
        assert_unauthorized(
            fixture.list_pods(&[("authorization", &header)]).await,
            "not issued by Gatepass",
        );
    }
    assert_unauthorized(
        fixture
            .get_with_key("/api/v1/pods", None, &[("authorization", "Basic YTpi")])
            .await,
        "neither a token nor a client certificate",
    );
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(600).to_unix(), Ordering::Relaxed);
    fixture.issuer.cache.mark_synced(NOW.add_seconds(600));
    assert_unauthorized(fixture.list_pods(&[]).await, "has expired");
}

#[tokio::test]
async fn browser_token_expires() {
    let fixture = GatewayFixture::with_issuer(browser::issuer(), |_| Router::new()).await;
    let gateway_token = browser::log_in(&fixture.issuer, "one", json!({}), None)
        .await
        .unwrap();
    let mut headers = HeaderMap::new();
    cookie::set_token(&mut headers, &gateway_token);
    let cookie = headers["set-cookie"]
        .to_str()
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let is_authenticated = |seconds| {
        fixture.issuer.set_clock_offset(seconds);
        let request = Request::get("/api").header("cookie", cookie);
        let request = request.extension(Connection::new(None, None, ConnectionHandle::default()));
        let request = request.extension(RemoteAddr("192.0.2.1:1".parse().unwrap()));
        let (head, ()) = request.body(()).unwrap().into_parts();
        fixture
            .gateway
            .authenticate(&head, CredentialSource::Cookie)
            .is_ok()
    };
    assert_eq!([3599, 3600].map(is_authenticated), [true, false]);
}
