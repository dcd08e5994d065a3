//! The ways to authenticate: a certificate alone, a key-bound token with its certificate, and a bearer token.

use data_encoding::BASE64URL_NOPAD;
use gatepass_core::flows::credential::CredentialError;
use gatepass_core::policy::revocation::ValidRevocation;
use gatepass_core::token::marker::MacDomain;

use super::*;

const PODS: &str = "/api/v1/namespaces/a/pods";
const MODES: [&str; 3] = ["off", "whenNeeded", "always"];

/// The credentials that a client received from one exchange.
struct ClientCredential {
    response: Value,
    certificate: Vec<u8>,
}

impl ClientCredential {
    fn of(outcome: &Outcome) -> Self {
        let response = outcome.assert_issued().clone();
        let (_, pem) = parse_x509_pem(response["certificate"].as_str().unwrap().as_bytes()).unwrap();
        Self {
            response,
            certificate: pem.contents,
        }
    }

    fn text(&self, member: &str) -> &str {
        self.response[member].as_str().unwrap()
    }

    fn alone(&self) -> Connection {
        connection(Some(&self.certificate))
    }
}

fn connection(certificate: Option<&[u8]>) -> Connection {
    let certificate = certificate.map(|der| ClientCertificate::parse(der).unwrap());
    Connection::new(certificate, None, CancelHandle::default())
}

fn with_mode(yaml: &str, mode: &str) -> String {
    yaml.replace("bearerTokens: always", &format!("bearerTokens: {mode}"))
}

/// Returns a fixture whose gateway has `bearerTokens` set to `mode`.
async fn gateway(mode: &str) -> GatewayFixture {
    let section = "gateway: {bearerTokens: always}\nsudo: [{role: debug, for: [dev]}]\n";
    let issuer = TestIssuer::configured(|yaml| yaml + section);
    issuer.reload(|yaml| with_mode(&yaml, mode));
    GatewayFixture::with_issuer(issuer, |_| authorizing_api_server(|_| true)).await
}

impl GatewayFixture {
    /// Obtains a credential, requesting a bearer token as well.
    async fn obtain(&self, mut post: ExchangeRequest) -> ClientCredential {
        post.proof_claims = json!({"bearerToken": true});
        ClientCredential::of(&self.issuer.exchange(&post).await)
    }

    async fn open(&self, mut request: Builder, connection: &Connection, token: Option<&str>) -> Response {
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        self.respond_on(request, connection.clone(), Body::empty()).await
    }

    /// Lists pods. Returns the status and the body.
    async fn list(&self, connection: &Connection, token: Option<&str>) -> (u16, Value) {
        read(self.open(Request::get(PODS), connection, token).await).await
    }

    async fn list_as_bearer(&self, token: &str) -> (u16, Value) {
        self.list(&connection(None), Some(token)).await
    }

    fn revoke(&self, spec: &Value) {
        let spec = serde_json::from_value(spec.clone()).unwrap();
        let checked = ValidRevocation::new(&spec, Some(NOW)).unwrap();
        let revocations = &self.issuer.app.revocations;
        revocations.update(|view| view.insert("revocation", &checked));
    }

    /// Runs the gateway's periodic check, which closes open requests that are no longer authorized.
    async fn sweep(&self) {
        let watching = Arc::clone(&self.gateway).reauthorize_streams();
        tokio::time::pause();
        let _never_returns = tokio::time::timeout(Duration::from_secs(1), watching).await;
        tokio::time::resume();
    }
}

#[track_caller]
fn assert_unauthorized((status, body): (u16, Value), expected: impl ToString) {
    assert_eq!(status, 401, "{body}");
    assert!(
        body["message"].as_str().unwrap().contains(&expected.to_string()),
        "{body}"
    );
}

#[tokio::test]
async fn every_method_yields_the_same_identity() {
    let extra = "    claimMappings:\n      extra: [{key: example.com/team, valueExpression: claims.sub}]\n";
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replacen("    claimMappings:\n", extra, 1) + "gateway: {bearerTokens: always}\n"
    });
    let alice = GatewayFixture::with_issuer(issuer, |_| Router::new()).await;
    let issued = alice.obtain(ExchangeRequest::new()).await;
    let both = alice.list(&issued.alone(), Some(issued.text("pass"))).await;
    assert_eq!(
        (both.0, &both.1["impersonate-user"]),
        (200, &json!(["idp:alice"]))
    );
    assert_eq!(
        both.1["impersonate-extra-example.com%2fteam"],
        json!(["subject-1"])
    );
    assert_eq!(alice.list(&issued.alone(), None).await, both);
    assert_eq!(alice.list(&issued.alone(), Some("")).await, both);
    assert_eq!(alice.list_as_bearer(issued.text("bearerToken")).await, both);
}

#[tokio::test]
async fn issuer_advertises_its_methods() {
    let advertised = async |issuer: &TestIssuer| {
        let request = Request::get("/v1/cluster").body(Body::empty()).unwrap();
        let cluster = Outcome::read(issuer.send(request).await).await.body;
        let issued = issuer.exchange(&ExchangeRequest::new()).await.body;
        assert_eq!(cluster["gateway"], issued["gateway"]);
        issued["gateway"].clone()
    };
    assert_eq!(advertised(&TestIssuer::new()).await, Value::Null);
    let default = json!({"certificateAlone": true, "bearerTokens": "off"});
    assert_eq!(advertised(&sudo::issuer()).await, default);
    // Helm turns `off` into `false`.
    assert_eq!(advertised(&gateway("false").await.issuer).await, default);
    for mode in MODES {
        assert_eq!(
            advertised(&gateway(mode).await.issuer).await["bearerTokens"],
            mode
        );
    }
}

#[tokio::test]
async fn expired_certificate_needs_a_current_token() {
    let alice = gateway("off").await;
    let connection = alice.obtain(ExchangeRequest::new()).await.alone();
    alice.issuer.advance_clock(599);
    assert_eq!(alice.list(&connection, None).await.0, 200);
    alice.issuer.advance_clock(600);
    let advice = "the client certificate has expired; reload the kubeconfig";
    assert_unauthorized(alice.list(&connection, None).await, advice);

    let mut renewal = ExchangeRequest::with_claims(json!({"iat": NOW + 600}));
    renewal.proof_claims = json!({"iat": NOW + 600});
    let renewed = ClientCredential::of(&alice.issuer.exchange(&renewal).await);
    assert_eq!(alice.list(&connection, Some(renewed.text("pass"))).await.0, 200);
    // The token of the previous request does not authenticate the connection.
    assert_unauthorized(alice.list(&connection, None).await, advice);
}

#[tokio::test]
async fn scoped_certificates_need_their_token() {
    let alice = gateway("always").await;
    let mut user = sudo::test_user(&alice.issuer, "alice", &["dev"]);
    let request = user.request_role("debug").await;
    let elevated = ClientCredential::of(&user.request_token(&request).await);
    for scoped in [alice.obtain(delegation::delegation_request()).await, elevated] {
        assert_eq!(scoped.response["gateway"]["certificateAlone"], false);
        // The gateway token of a scoped credential is itself a certificate for the same key, so a client could present it in the TLS
        // handshake.
        let token = BASE64URL_NOPAD.decode(scoped.text("pass").as_bytes()).unwrap();
        for connection in [scoped.alone(), connection(Some(&token))] {
            assert_unauthorized(alice.list(&connection, None).await, CredentialError::NeedsToken);
        }
        assert_eq!(
            alice.list(&scoped.alone(), Some(scoped.text("pass"))).await.0,
            200
        );
    }
}

#[tokio::test]
async fn key_bound_token_needs_its_key_in_every_mode() {
    for mode in MODES {
        let alice = gateway(mode).await;
        let (standard, delegated) = (
            alice.obtain(ExchangeRequest::new()).await,
            alice.obtain(delegation::delegation_request()).await,
        );
        let certificate = BASE64URL_NOPAD.encode(&standard.certificate);
        for token in [standard.text("pass"), delegated.text("pass"), &certificate] {
            assert_unauthorized(alice.list_as_bearer(token).await, "kubectl gatepass setup");
            let disguised = format!("gatepass-bearer.{token}.AA");
            assert_unauthorized(alice.list_as_bearer(&disguised).await, CredentialError::Forged);
        }
    }
}

#[tokio::test]
async fn credentials_of_another_cluster_are_refused() {
    let (alice, other) = (gateway("always").await, gateway("always").await);
    let (own, foreign) = (
        alice.obtain(ExchangeRequest::new()).await,
        other.obtain(ExchangeRequest::new()).await,
    );
    let assert_refused = async |credential: &ClientCredential| {
        let alone = alice.list(&credential.alone(), None).await;
        assert_unauthorized(alone, CredentialError::UnknownCertificate);
        let bearer = alice.list_as_bearer(credential.text("bearerToken")).await;
        assert_unauthorized(bearer, CredentialError::Forged);
    };
    assert_refused(&foreign).await;
    // Change the cluster ID to simulate another cluster with the same CA and marker key.
    let id = alice.issuer.cluster_id();
    alice.issuer.reload(|yaml| yaml.replace(id, "another"));
    assert_refused(&own).await;
}

#[tokio::test]
async fn token_decides_over_a_valid_certificate() {
    let alice = gateway("off").await;
    let connection = alice.obtain(ExchangeRequest::new()).await.alone();
    assert_eq!(alice.list(&connection, None).await.0, 200);
    let service_account = IDP.sign("ES256", &json!({"sub": "system:serviceaccount:a:deployer"}));
    for token in [&*service_account, "abcdef.0123456789abcdef", "opaque", "é"] {
        let refused = alice.list(&connection, Some(token)).await;
        assert_unauthorized(refused, "the API server's own address");
    }
    let delegated = alice.obtain(delegation::delegation_request()).await;
    let secrets = Request::get("/api/v1/namespaces/a/secrets");
    let response = alice
        .open(secrets, &connection, Some(delegated.text("pass")))
        .await;
    assert_eq!(response.status(), 403);
}

#[tokio::test]
async fn certificate_alone_works_for_impersonation_and_who() {
    let alice = gateway("off").await;
    let connection = alice.obtain(ExchangeRequest::new()).await.alone();
    let get = async |request| read(alice.open(request, &connection, None).await).await.1;
    let sent = get(Request::get(PODS).header("impersonate-user", "bob")).await;
    assert_eq!(sent["impersonate-user"], json!(["bob"]));
    assert_eq!(
        get(Request::get("/")).await["impersonate-user"],
        json!(["idp:alice"])
    );
    assert_eq!(
        get(Request::get("/v1/people")).await["sessions"][0]["user"],
        "idp:alice"
    );
}

#[tokio::test]
async fn revocation_applies_to_every_method() {
    for member in ["credentialId", "session"] {
        let alice = gateway("always").await;
        let issued = alice.obtain(ExchangeRequest::new()).await;
        let clients = [
            (issued.alone(), None),
            (issued.alone(), Some(issued.text("pass"))),
            (connection(None), Some(issued.text("bearerToken"))),
        ];
        let mut watches = Vec::new();
        for (connection, token) in &clients {
            watches.push(
                alice
                    .open(Request::get("/api/v1/pods?watch=1"), connection, *token)
                    .await,
            );
        }
        // A watch stays open after its credential expires.
        alice.issuer.advance_clock(600);
        alice.sweep().await;
        assert!(
            clients
                .iter()
                .all(|(connection, _)| !connection.cancel_handle().is_cancelled())
        );
        alice.issuer.advance_clock(0);
        alice.revoke(&json!({"target": {member: issued.text(member)}}));
        alice.sweep().await;
        for (connection, token) in &clients {
            assert!(connection.cancel_handle().is_cancelled(), "{member} {token:?}");
            assert_unauthorized(alice.list(connection, *token).await, "access was revoked");
        }
    }
}

#[tokio::test]
async fn revocation_is_401_only_if_the_plugin_can_replace_the_credential() {
    for (post, is_blocked, status) in [
        (ExchangeRequest::new(), false, 401),
        (ExchangeRequest::new(), true, 403),
        (delegation::delegation_request(), false, 403),
    ] {
        let alice = gateway("off").await;
        let issued = alice.obtain(post).await;
        let reason = "\"stolen\"\n";
        alice
            .revoke(&json!({"target": {"user": "idp:alice"}, "blockIssuance": is_blocked, "reason": reason}));
        let response = alice
            .open(Request::get("/api"), &issued.alone(), Some(issued.text("pass")))
            .await;
        assert_eq!(response.status(), status);
        let warning = r#"299 - "Gatepass: access was revoked: \"stolen\"\\u{a}""#;
        let sent = response
            .headers()
            .get("warning")
            .map(|value| value.to_str().unwrap());
        assert_eq!(sent, (status == 401).then_some(warning));
        assert_eq!(alice.gateway.activity().refused.len(), 1);
    }
}

#[tokio::test]
async fn bearer_token_is_issued_only_if_requested_and_allowed() {
    for (mode, expected) in MODES
        .into_iter()
        .zip([[false, false], [true, false], [true, true]])
    {
        let alice = gateway(mode).await;
        for (post, is_expected) in [ExchangeRequest::new(), delegation::delegation_request()]
            .into_iter()
            .zip(expected)
        {
            assert!(alice.issuer.exchange(&post).await.assert_issued()["bearerToken"].is_null());
            let issued = alice.obtain(post).await;
            assert_eq!(issued.response["bearerToken"].is_string(), is_expected, "{mode}");
            let record = alice.issuer.memory.records().pop().unwrap();
            assert_eq!(record["bearerToken"], json!(is_expected.then_some(true)));
        }
    }
    let malformed = ExchangeRequest::with_proof_claims(json!({"bearerToken": "yes"}));
    assert_refusal(malformed, 400, "malformed_proof").await;
}

#[tokio::test]
async fn bearer_token_keeps_certificate_limits() {
    let alice = gateway("always").await;
    let (standard, delegated) = (
        alice.obtain(ExchangeRequest::new()).await,
        alice.obtain(delegation::delegation_request()).await,
    );
    let (standard, delegated) = (standard.text("bearerToken"), delegated.text("bearerToken"));
    assert_eq!(alice.list_as_bearer(delegated).await.0, 200);
    let secrets = Request::get("/api/v1/namespaces/a/secrets");
    assert_eq!(
        alice
            .open(secrets, &connection(None), Some(delegated))
            .await
            .status(),
        403
    );
    alice.issuer.advance_clock(599);
    assert_eq!(alice.list_as_bearer(delegated).await.0, 401);
    assert_eq!(alice.list_as_bearer(standard).await.0, 200);
    alice.issuer.advance_clock(600);
    assert_unauthorized(alice.list_as_bearer(standard).await, "bearer token has expired");
}

#[tokio::test]
async fn stricter_mode_invalidates_bearer_tokens() {
    for (post, mode) in [
        (ExchangeRequest::new(), "off"),
        (delegation::delegation_request(), "whenNeeded"),
    ] {
        let alice = gateway("always").await;
        let issued = alice.obtain(post).await;
        let (bound, bearer) = (issued.alone(), connection(None));
        let watch = || Request::get(format!("{PODS}?watch=1"));
        let _watches = [
            alice.open(watch(), &bound, Some(issued.text("pass"))).await,
            alice
                .open(watch(), &bearer, Some(issued.text("bearerToken")))
                .await,
        ];
        alice.issuer.reload(|yaml| with_mode(&yaml, mode));
        let refused = alice.list(&bearer, Some(issued.text("bearerToken"))).await;
        assert_unauthorized(refused, "no longer allows this bearer token");
        alice.sweep().await;
        assert!(
            bearer.cancel_handle().is_cancelled() && !bound.cancel_handle().is_cancelled(),
            "{mode}"
        );
    }
}

#[tokio::test]
async fn marker_key_cannot_forge_a_bearer_token() {
    let alice = gateway("always").await;
    // Distrust tokens that have only the marker key's MAC, as an issuer with an external signer does.
    let mut active = ActiveConfig::clone(&alice.issuer.app.config.load());
    let config = RuntimeConfig::load(&alice.issuer.dir.path().join("issuer.yaml"), NOW);
    let mut cluster = config.unwrap().cluster;
    cluster.trust.mac_tokens_until = 0;
    active.cluster = Arc::new(cluster);
    alice.issuer.app.config.store(Arc::new(active.clone()));

    let genuine = alice.obtain(ExchangeRequest::new()).await;
    let parts: Vec<_> = genuine.text("bearerToken").split('.').collect();
    let claims = BASE64URL_NOPAD.decode(parts[1].as_bytes()).unwrap();
    let mut claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims["credentialId"], genuine.text("credentialId"));
    claims["groups"] = json!(["admins"]);
    let message = format!(
        "{}.{}",
        parts[0],
        active.cluster.encode_with_mac(MacDomain::BearerToken, &claims)
    );
    let signed_by = async |active: &ActiveConfig| {
        let signature = active.signer.signature(message.as_bytes()).await.unwrap();
        format!("{message}.{}", BASE64URL_NOPAD.encode(&signature))
    };
    let other_ca = TestIssuer::new().app.config.load_full();
    for forged in [
        signed_by(&other_ca).await,
        format!("{message}.{}", parts[3]),
        format!("{message}."),
        message.clone(),
    ] {
        assert_unauthorized(alice.list_as_bearer(&forged).await, CredentialError::Forged);
    }
    // With the CA's signature the same message is accepted, which shows that the forgeries failed only because they lacked it.
    assert_eq!(alice.list_as_bearer(&signed_by(&active).await).await.0, 200);
}

#[tokio::test]
async fn audit_records_name_the_method() {
    let alice = gateway("always").await;
    let issued = alice.obtain(ExchangeRequest::new()).await;
    for token in [Some(issued.text("pass")), None, Some(issued.text("bearerToken"))] {
        alice.open(Request::delete(PODS), &issued.alone(), token).await;
    }
    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    alice.obtain(ExchangeRequest::new()).await;
    let mut records = alice.issuer.memory.records();
    records.retain(|record| record["event"] == "gateway.passed");
    let methods: Vec<_> = records.iter().map(|record| &record["authMethod"]).collect();
    assert_eq!(methods, ["boundToken", "certificate", "bearerToken"]);
    for record in &records {
        assert_eq!(record["credentialId"], issued.text("credentialId"));
    }
}

#[tokio::test]
async fn access_reviews_count_as_open_requests() {
    let (arrived, mut has_arrived) = tokio::sync::mpsc::unbounded_channel();
    let silent = async move || {
        arrived.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let alice = Arc::new(
        GatewayFixture::in_front_of(|_| Router::new().route(SELF_ACCESS_REVIEWS, post(silent))).await,
    );
    let (standard, delegated) = (
        alice.obtain(ExchangeRequest::new()).await,
        alice.obtain(delegation::delegation_request()).await,
    );
    let reviews = [
        (Request::post(SELF_ACCESS_REVIEWS), delegated),
        (Request::get(PODS).header("impersonate-user", "bob"), standard),
    ];
    let mut waiting = Vec::new();
    for (request, credential) in reviews {
        let alice = Arc::clone(&alice);
        waiting.push(tokio::spawn(async move {
            let response = alice
                .open(request, &credential.alone(), Some(credential.text("pass")))
                .await;
            response.status().as_u16()
        }));
        has_arrived.recv().await;
    }
    alice.assert_metric("open_requests 2");
    // A revocation can only close requests that are registered.
    alice.revoke(&json!({"target": {"user": "idp:alice"}, "blockIssuance": true}));
    alice.sweep().await;
    for request in waiting {
        assert_eq!(request.await.unwrap(), 403);
    }
    alice.assert_metric("open_requests 0");
}
