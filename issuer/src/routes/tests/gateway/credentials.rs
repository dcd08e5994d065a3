//! The ways to authenticate: a certificate alone, a gateway token with its certificate, and a
//! bearer token.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use data_encoding::BASE64URL_NOPAD;
use gatepass_algorithm::KeyAlgorithm::{EcdsaP256, EcdsaP384};
use gatepass_core::flows::credential::{AccessDenied, CredentialError, CredentialIds};
use gatepass_core::policy::revocation::ValidRevocation;
use gatepass_core::token::marker::MacDomain;

use super::*;

const PODS: &str = "/api/v1/namespaces/a/pods";
const BEARER_MODES: [&str; 3] = ["off", "whenNeeded", "always"];

/// The credentials that a client received from one exchange.
struct ClientCredential {
    response: Value,
    certificate: Vec<u8>,
}

impl ClientCredential {
    fn from_outcome(outcome: &Outcome) -> Self {
        let response = outcome.assert_issued().clone();
        let (_, pem) =
            parse_x509_pem(response["certificate"].as_str().unwrap().as_bytes()).unwrap();
        Self {
            response,
            certificate: pem.contents,
        }
    }

    fn member(&self, name: &str) -> &str {
        self.response[name].as_str().unwrap()
    }

    fn gateway_token(&self) -> &str {
        self.member("pass")
    }

    fn bearer_token(&self) -> &str {
        self.member("bearerToken")
    }

    fn mtls_connection(&self) -> Connection {
        connection(Some(&self.certificate))
    }
}

fn connection(certificate: Option<&[u8]>) -> Connection {
    let certificate = certificate.map(|der| ClientCertificate::parse(der).unwrap());
    Connection::new(certificate, None, ConnectionHandle::default())
}

fn with_mode(yaml: &str, mode: &str) -> String {
    yaml.replace("bearerTokens: always", &format!("bearerTokens: {mode}"))
}

/// Returns a fixture whose gateway has `bearerTokens` set to `mode`.
async fn fixture_with_mode(mode: &str) -> GatewayFixture {
    let section = "gateway: {bearerTokens: always}\nsudo: [{role: debug, for: [dev]}]\n";
    let issuer = TestIssuer::configured(|yaml| yaml + section);
    issuer.reload(|yaml| with_mode(&yaml, mode));
    GatewayFixture::with_issuer(issuer, |_| authorizing_api_server(|_| true)).await
}

impl GatewayFixture {
    /// Obtains a credential, requesting a bearer token as well.
    async fn obtain_credential(&self, mut request: ExchangeRequest) -> ClientCredential {
        request.proof_claims = json!({"bearerToken": true});
        ClientCredential::from_outcome(&self.issuer.exchange(&request).await)
    }

    async fn start_request_on(
        &self,
        mut request: Builder,
        connection: &Connection,
        token: Option<&str>,
    ) -> Response {
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}").into_bytes());
        }
        self.send_on(request, connection.clone(), Body::empty())
            .await
    }

    /// Lists pods. Returns the status and the body.
    async fn list_pods_on(&self, connection: &Connection, token: Option<&str>) -> (u16, Value) {
        read_json(
            self.start_request_on(Request::get(PODS), connection, token)
                .await,
        )
        .await
    }

    async fn list_pods_as_bearer(&self, token: &str) -> (u16, Value) {
        self.list_pods_on(&connection(None), Some(token)).await
    }

    fn revoke(&self, spec: &Value) {
        let spec = serde_json::from_value(spec.clone()).unwrap();
        let revocation = ValidRevocation::new(&spec, Some(NOW)).unwrap();
        let cache = &self.issuer.cache;
        cache.update(|view| view.insert("revocation", &revocation));
    }

    /// Runs the gateway's periodic check, which closes open requests that are no longer authorized.
    async fn reauthorize_streams(&self) {
        let reauthorization = Arc::clone(&self.gateway).reauthorize_streams();
        tokio::time::pause();
        let _never_returns = tokio::time::timeout(Duration::from_secs(1), reauthorization).await;
        tokio::time::resume();
    }
}

#[track_caller]
fn assert_unauthorized((status, body): (u16, Value), expected: impl ToString) {
    assert_eq!(status, 401, "{body}");
    assert!(
        body["message"]
            .as_str()
            .unwrap()
            .contains(&expected.to_string()),
        "{body}"
    );
}

#[tokio::test]
async fn every_auth_method_yields_the_same_identity() {
    let extra =
        "    claimMappings:\n      extra: [{key: example.com/team, valueExpression: claims.sub}]\n";
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replacen("    claimMappings:\n", extra, 1) + "gateway: {bearerTokens: always}\n"
    });
    let fixture = GatewayFixture::with_issuer(issuer, |_| Router::new()).await;
    let credential = fixture.obtain_credential(ExchangeRequest::new()).await;

    let expected = fixture
        .list_pods_on(
            &credential.mtls_connection(),
            Some(credential.gateway_token()),
        )
        .await;
    assert_eq!(
        (expected.0, &expected.1["impersonate-user"]),
        (200, &json!(["idp:alice"]))
    );
    assert_eq!(
        expected.1["impersonate-extra-example.com%2fteam"],
        json!(["subject-1"])
    );

    assert_eq!(
        fixture
            .list_pods_on(&credential.mtls_connection(), None)
            .await,
        expected
    );
    assert_eq!(
        fixture
            .list_pods_on(&credential.mtls_connection(), Some(""))
            .await,
        expected
    );
    assert_eq!(
        fixture.list_pods_as_bearer(credential.bearer_token()).await,
        expected
    );
}

#[tokio::test]
async fn issuer_advertises_its_auth_methods() {
    let advertised_methods = async |issuer: &TestIssuer| {
        let request = Request::get("/v1/cluster").body(Body::empty()).unwrap();
        let cluster = Outcome::read(issuer.send(request).await).await.body;
        let response = issuer.exchange(&ExchangeRequest::new()).await.body;
        assert_eq!(cluster["gateway"], response["gateway"]);
        response["gateway"].clone()
    };
    assert_eq!(advertised_methods(&TestIssuer::new()).await, Value::Null);
    let default_methods =
        json!({"certificateAlone": true, "bearerTokens": "off", "requiresRenewal": true});
    assert_eq!(advertised_methods(&sudo::issuer()).await, default_methods);
    // Helm turns `off` into `false`.
    assert_eq!(
        advertised_methods(&fixture_with_mode("false").await.issuer).await,
        default_methods
    );
    for mode in BEARER_MODES {
        assert_eq!(
            advertised_methods(&fixture_with_mode(mode).await.issuer).await["bearerTokens"],
            mode
        );
    }
}

#[tokio::test]
async fn expired_certificate_needs_a_current_token() {
    let fixture = fixture_with_mode("off").await;
    let connection = fixture
        .obtain_credential(ExchangeRequest::new())
        .await
        .mtls_connection();
    fixture.issuer.set_clock_offset(599);
    assert_eq!(fixture.list_pods_on(&connection, None).await.0, 200);
    fixture.issuer.set_clock_offset(600);
    let advice = "the client certificate has expired; reload the kubeconfig";
    assert_unauthorized(fixture.list_pods_on(&connection, None).await, advice);

    let mut renewal = ExchangeRequest::with_claims(json!({"iat": NOW.add_seconds(600)}));
    renewal.proof_claims = json!({"iat": NOW.add_seconds(600)});
    let renewed = ClientCredential::from_outcome(&fixture.issuer.exchange(&renewal).await);
    assert_eq!(
        fixture
            .list_pods_on(&connection, Some(renewed.gateway_token()))
            .await
            .0,
        200
    );
    // The token of the previous request does not authenticate the connection.
    assert_unauthorized(fixture.list_pods_on(&connection, None).await, advice);
}

#[tokio::test]
async fn scoped_certificates_need_their_token() {
    let fixture = fixture_with_mode("always").await;
    let mut user = sudo::test_user(&fixture.issuer, "alice", &["dev"]);
    let request_id = user.request_role("debug").await;
    let elevated = ClientCredential::from_outcome(&user.request_token(&request_id).await);
    for scoped in [
        fixture
            .obtain_credential(delegation::delegation_request())
            .await,
        elevated,
    ] {
        assert_eq!(scoped.response["gateway"]["certificateAlone"], false);
        // The gateway token of a scoped credential is itself a certificate for the same key, so a
        // client could present it in the TLS handshake.
        let token = BASE64URL_NOPAD
            .decode(scoped.gateway_token().as_bytes())
            .unwrap();
        for connection in [scoped.mtls_connection(), connection(Some(&token))] {
            assert_unauthorized(
                fixture.list_pods_on(&connection, None).await,
                CredentialError::NeedsToken,
            );
        }
        assert_eq!(
            fixture
                .list_pods_on(&scoped.mtls_connection(), Some(scoped.gateway_token()))
                .await
                .0,
            200
        );
    }
}

#[tokio::test]
async fn gateway_token_needs_its_key_in_every_mode() {
    for mode in BEARER_MODES {
        let fixture = fixture_with_mode(mode).await;
        let (standard, delegated) = (
            fixture.obtain_credential(ExchangeRequest::new()).await,
            fixture
                .obtain_credential(delegation::delegation_request())
                .await,
        );
        let certificate = BASE64URL_NOPAD.encode(&standard.certificate);
        for token in [
            standard.gateway_token(),
            delegated.gateway_token(),
            &certificate,
        ] {
            assert_unauthorized(
                fixture.list_pods_as_bearer(token).await,
                "kubectl gatepass setup",
            );
            let disguised_token = format!("gatepass-bearer.{token}.AA");
            assert_unauthorized(
                fixture.list_pods_as_bearer(&disguised_token).await,
                CredentialError::Forged,
            );
        }
    }
}

#[tokio::test]
async fn credentials_of_another_cluster_are_refused() {
    let (fixture, other_cluster) = (
        fixture_with_mode("always").await,
        fixture_with_mode("always").await,
    );
    let (own_credential, foreign_credential) = (
        fixture.obtain_credential(ExchangeRequest::new()).await,
        other_cluster
            .obtain_credential(ExchangeRequest::new())
            .await,
    );
    let assert_refused = async |credential: &ClientCredential| {
        let certificate_result = fixture
            .list_pods_on(&credential.mtls_connection(), None)
            .await;
        assert_unauthorized(certificate_result, CredentialError::UnknownCertificate);
        let bearer_result = fixture.list_pods_as_bearer(credential.bearer_token()).await;
        assert_unauthorized(bearer_result, CredentialError::Forged);
    };
    assert_refused(&foreign_credential).await;
    // Change the cluster ID to simulate another cluster with the same CA and HMAC key.
    let id = fixture.issuer.cluster_id();
    fixture.issuer.reload(|yaml| yaml.replace(id, "another"));
    assert_refused(&own_credential).await;
}

#[tokio::test]
async fn token_takes_precedence_over_certificate() {
    let fixture = fixture_with_mode("off").await;
    let connection = fixture
        .obtain_credential(ExchangeRequest::new())
        .await
        .mtls_connection();
    assert_eq!(fixture.list_pods_on(&connection, None).await.0, 200);
    let service_account = IDP.sign("ES256", &json!({"sub": "system:serviceaccount:a:deployer"}));
    for token in [&*service_account, "abcdef.0123456789abcdef", "opaque", "é"] {
        let refusal = fixture.list_pods_on(&connection, Some(token)).await;
        assert_unauthorized(refusal, "the API server's own address");
    }
    let delegated = fixture
        .obtain_credential(delegation::delegation_request())
        .await;
    let secrets = Request::get("/api/v1/namespaces/a/secrets");
    let response = fixture
        .start_request_on(secrets, &connection, Some(delegated.gateway_token()))
        .await;
    assert_eq!(response.status(), 403);
}

#[tokio::test]
async fn certificate_alone_can_impersonate_and_list_active_users() {
    let fixture = fixture_with_mode("off").await;
    let connection = fixture
        .obtain_credential(ExchangeRequest::new())
        .await
        .mtls_connection();
    let get = async |request| {
        read_json(fixture.start_request_on(request, &connection, None).await)
            .await
            .1
    };
    let upstream_headers = get(Request::get(PODS).header("impersonate-user", "bob")).await;
    assert_eq!(upstream_headers["impersonate-user"], json!(["bob"]));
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
async fn revocation_applies_to_every_auth_method() {
    for (member, is_alternate) in [
        ("credentialId", false),
        ("credentialId", true),
        ("session", false),
    ] {
        let fixture = fixture_with_mode("always").await;
        let credential = fixture.obtain_credential(ExchangeRequest::new()).await;
        let clients = [
            (credential.mtls_connection(), None),
            (
                credential.mtls_connection(),
                Some(credential.gateway_token()),
            ),
            (connection(None), Some(credential.bearer_token())),
        ];

        let mut watches = Vec::new();
        for (connection, token) in &clients {
            watches.push(
                fixture
                    .start_request_on(Request::get("/api/v1/pods?watch=1"), connection, *token)
                    .await,
            );
        }

        // A watch stays open after its credential expires.
        fixture.issuer.set_clock_offset(600);
        fixture.reauthorize_streams().await;
        assert!(
            clients
                .iter()
                .all(|(connection, _)| !connection.handle().is_cancelled())
        );
        fixture.issuer.set_clock_offset(0);

        let alternate_id = CredentialIds::new(&credential.certificate)
            .alternate
            .unwrap();
        let target = if is_alternate {
            &alternate_id
        } else {
            credential.member(member)
        };
        fixture.revoke(&json!({"target": {member: target}}));
        fixture.reauthorize_streams().await;

        for (connection, token) in &clients {
            assert!(connection.handle().is_cancelled(), "{member} {token:?}");
            assert_unauthorized(
                fixture.list_pods_on(connection, *token).await,
                "access was revoked",
            );
        }
    }
}

#[tokio::test]
async fn revocation_is_401_only_if_the_plugin_can_replace_the_credential() {
    for (request, is_blocked, status) in [
        (ExchangeRequest::new(), false, 401),
        (ExchangeRequest::new(), true, 403),
        (delegation::delegation_request(), false, 403),
    ] {
        let fixture = fixture_with_mode("off").await;
        let credential = fixture.obtain_credential(request).await;
        let reason = "\"stolen\"\n";
        fixture.revoke(&json!({
            "target": {"user": "idp:alice"},
            "blockIssuance": is_blocked,
            "reason": reason,
        }));
        let response = fixture
            .start_request_on(
                Request::get("/api"),
                &credential.mtls_connection(),
                Some(credential.gateway_token()),
            )
            .await;
        assert_eq!(response.status(), status);
        let expected_warning = concat!(
            r#"299 - "Gatepass: access was revoked: \"stolen\"\\u{a}; "#,
            r#"log in again: kubectl gatepass login""#
        );
        let actual_warning = response
            .headers()
            .get("warning")
            .map(|value| value.to_str().unwrap());
        assert_eq!(actual_warning, (status == 401).then_some(expected_warning));
        assert_eq!(fixture.gateway.activity().refused.len(), 1);
    }
}

#[tokio::test]
async fn bearer_token_is_issued_only_if_requested_and_allowed() {
    for (mode, expected) in
        BEARER_MODES
            .into_iter()
            .zip([[false, false], [true, false], [true, true]])
    {
        let fixture = fixture_with_mode(mode).await;
        for (request, is_expected) in [ExchangeRequest::new(), delegation::delegation_request()]
            .into_iter()
            .zip(expected)
        {
            assert!(
                fixture.issuer.exchange(&request).await.assert_issued()["bearerToken"].is_null()
            );
            let credential = fixture.obtain_credential(request).await;
            assert_eq!(
                credential.response["bearerToken"].is_string(),
                is_expected,
                "{mode}"
            );
            let record = fixture.issuer.audit_sink.records().pop().unwrap();
            assert_eq!(record["bearerToken"], json!(is_expected.then_some(true)));
        }
    }
    let malformed = ExchangeRequest::with_proof_claims(json!({"bearerToken": "yes"}));
    assert_refusal(malformed, 400, "malformed_proof").await;
}

#[tokio::test]
async fn bearer_token_keeps_certificate_limits() {
    let fixture = fixture_with_mode("always").await;
    let (standard, delegated) = (
        fixture.obtain_credential(ExchangeRequest::new()).await,
        fixture
            .obtain_credential(delegation::delegation_request())
            .await,
    );
    let (standard_token, delegated_token) = (standard.bearer_token(), delegated.bearer_token());
    assert_eq!(fixture.list_pods_as_bearer(delegated_token).await.0, 200);
    let secrets = Request::get("/api/v1/namespaces/a/secrets");
    assert_eq!(
        fixture
            .start_request_on(secrets, &connection(None), Some(delegated_token))
            .await
            .status(),
        403
    );
    fixture.issuer.set_clock_offset(599);
    assert_eq!(fixture.list_pods_as_bearer(delegated_token).await.0, 401);
    assert_eq!(fixture.list_pods_as_bearer(standard_token).await.0, 200);
    fixture.issuer.set_clock_offset(600);
    assert_unauthorized(
        fixture.list_pods_as_bearer(standard_token).await,
        "bearer token has expired",
    );
}

#[tokio::test]
async fn stricter_mode_invalidates_bearer_tokens() {
    for (request, mode) in [
        (ExchangeRequest::new(), "off"),
        (delegation::delegation_request(), "whenNeeded"),
    ] {
        let fixture = fixture_with_mode("always").await;
        let credential = fixture.obtain_credential(request).await;
        let (mtls_connection, bearer_connection) = (credential.mtls_connection(), connection(None));
        let watch = || Request::get(format!("{PODS}?watch=1"));
        let _watches = [
            fixture
                .start_request_on(watch(), &mtls_connection, Some(credential.gateway_token()))
                .await,
            fixture
                .start_request_on(watch(), &bearer_connection, Some(credential.bearer_token()))
                .await,
        ];
        fixture.issuer.reload(|yaml| with_mode(&yaml, mode));
        let refusal = fixture
            .list_pods_on(&bearer_connection, Some(credential.bearer_token()))
            .await;
        assert_unauthorized(refusal, "no longer allows this bearer token");
        fixture.reauthorize_streams().await;
        assert!(
            bearer_connection.handle().is_cancelled() && !mtls_connection.handle().is_cancelled(),
            "{mode}"
        );
    }
}

#[tokio::test]
async fn removing_a_key_closes_what_it_signed() {
    // The clients use a certificate, a gateway token and a bearer token. This gateway token has
    // only a MAC.
    for (files, expected) in [
        (&["marker.key"][..], [true; 3]),
        (&["ca.crt", "ca.key"], [true, false, true]),
    ] {
        let fixture = fixture_with_mode("always").await;
        let credential = fixture.obtain_credential(ExchangeRequest::new()).await;
        let clients = [
            (credential.mtls_connection(), None),
            (
                credential.mtls_connection(),
                Some(credential.gateway_token()),
            ),
            (connection(None), Some(credential.bearer_token())),
        ];
        let mut watches = Vec::new();
        for (connection, token) in &clients {
            let watch = Request::get("/api/v1/pods?watch=1");
            watches.push(fixture.start_request_on(watch, connection, *token).await);
        }
        let closed = async || {
            fixture.reauthorize_streams().await;
            clients
                .each_ref()
                .map(|(connection, _)| connection.handle().is_cancelled())
        };

        // A routine rotation: the new keys sign, and the old ones are still listed.
        let new_keys = TestIssuer::new();
        let dir = fixture.issuer.dir.path();
        let new_file =
            |name: &str| std::fs::read_to_string(new_keys.dir.path().join(name)).unwrap();
        let old_ca = std::fs::read_to_string(dir.join("ca.crt")).unwrap();
        std::fs::write(dir.join("both.crt"), new_file("ca.crt") + &old_ca).unwrap();
        std::fs::write(dir.join("new-ca.key"), new_file("ca.key")).unwrap();
        std::fs::write(dir.join("new-marker.key"), new_file("marker.key")).unwrap();
        std::fs::set_permissions(dir.join("new-ca.key"), Permissions::from_mode(0o600)).unwrap();
        std::fs::set_permissions(dir.join("new-marker.key"), Permissions::from_mode(0o600))
            .unwrap();
        fixture.issuer.reload(|yaml| {
            let changes = [
                (" ca.crt", " both.crt"),
                (" ca.key", " new-ca.key"),
                ("[marker.key]", "[new-marker.key, marker.key]"),
            ];
            changes.into_iter().fold(yaml, |yaml, (old, new)| {
                assert!(yaml.contains(old), "{yaml}");
                yaml.replace(old, new)
            })
        });
        assert_eq!(closed().await, [false; 3]);

        for name in files {
            std::fs::write(dir.join(name), new_file(name)).unwrap();
        }
        fixture.issuer.reload(|yaml| yaml);
        assert_eq!(closed().await, expected, "{files:?}");
        for ((connection, token), is_closed) in clients.iter().zip(expected) {
            assert_eq!(
                fixture.list_pods_on(connection, *token).await.0 == 401,
                is_closed
            );
        }
    }
}

#[tokio::test]
async fn hmac_key_cannot_forge_a_bearer_token() {
    let fixture = fixture_with_mode("always").await;
    // Distrust tokens that have only a MAC, as an issuer with an external signer does.
    let mut active = ActiveConfig::clone(&fixture.issuer.app.config.load());
    let config = RuntimeConfig::load(&fixture.issuer.dir.path().join("issuer.yaml"), NOW);
    let mut cluster = config.unwrap().cluster;
    cluster.trust.mac_tokens_until = Timestamp::from_unix(0);
    active.cluster = Arc::new(cluster);
    fixture.issuer.app.config.store(Arc::new(active.clone()));

    let genuine_credential = fixture.obtain_credential(ExchangeRequest::new()).await;
    let parts: Vec<_> = genuine_credential.bearer_token().split('.').collect();
    let claims = BASE64URL_NOPAD.decode(parts[1].as_bytes()).unwrap();
    let mut claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(
        claims["credentialId"],
        genuine_credential.member("credentialId")
    );
    claims["groups"] = json!(["admins"]);
    let message = format!(
        "{}.{}",
        parts[0],
        active
            .cluster
            .encode_with_mac(MacDomain::BearerToken, &claims)
    );
    let token_signed_by = async |active: &ActiveConfig| {
        let signature = active
            .signer
            .sign_message(message.as_bytes())
            .await
            .unwrap();
        format!("{message}.{}", BASE64URL_NOPAD.encode(&signature))
    };
    let other_config = TestIssuer::new().app.config.load_full();
    for forged in [
        token_signed_by(&other_config).await,
        format!("{message}.{}", parts[3]),
        format!("{message}."),
        message.clone(),
    ] {
        assert_unauthorized(
            fixture.list_pods_as_bearer(&forged).await,
            CredentialError::Forged,
        );
    }
    // With the CA's signature the same message is accepted, which shows that the forgeries failed
    // only because they lacked it.
    assert_eq!(
        fixture
            .list_pods_as_bearer(&token_signed_by(&active).await)
            .await
            .0,
        200
    );
}

#[tokio::test]
async fn audit_records_include_auth_method() {
    let fixture = fixture_with_mode("always").await;
    let credential = fixture.obtain_credential(ExchangeRequest::new()).await;
    for token in [
        Some(credential.gateway_token()),
        None,
        Some(credential.bearer_token()),
    ] {
        fixture
            .start_request_on(Request::delete(PODS), &credential.mtls_connection(), token)
            .await;
    }
    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    fixture.obtain_credential(ExchangeRequest::new()).await;
    let mut records = fixture.issuer.audit_sink.records();
    records.retain(|record| record["event"] == "gateway.passed");
    let methods: Vec<_> = records.iter().map(|record| &record["authMethod"]).collect();
    assert_eq!(methods, ["boundToken", "certificate", "bearerToken"]);
    for record in &records {
        assert_eq!(record["credentialId"], credential.member("credentialId"));
    }
}

#[tokio::test]
async fn access_reviews_count_as_open_requests() {
    let (arrival_sender, mut arrival_receiver) = tokio::sync::mpsc::unbounded_channel();
    let never_responds = async move || {
        arrival_sender.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let fixture = Arc::new(
        GatewayFixture::with_api_routes(|_| {
            Router::new().route(SELF_ACCESS_REVIEWS, post(never_responds))
        })
        .await,
    );

    let (standard, delegated) = (
        fixture.obtain_credential(ExchangeRequest::new()).await,
        fixture
            .obtain_credential(delegation::delegation_request())
            .await,
    );
    let reviews = [
        (Request::post(SELF_ACCESS_REVIEWS), delegated),
        (
            Request::get(PODS).header("impersonate-user", "bob"),
            standard,
        ),
    ];

    let mut pending_requests = Vec::new();
    for (request, credential) in reviews {
        let fixture = Arc::clone(&fixture);
        pending_requests.push(tokio::spawn(async move {
            let response = fixture
                .start_request_on(
                    request,
                    &credential.mtls_connection(),
                    Some(credential.gateway_token()),
                )
                .await;
            response.status().as_u16()
        }));
        arrival_receiver.recv().await;
    }
    fixture.assert_metric("open_requests 2");

    // Because both requests count as open while their reviews are pending, a revocation closes
    // them.
    fixture.revoke(&json!({"target": {"user": "idp:alice"}, "blockIssuance": true}));
    fixture.reauthorize_streams().await;
    for request in pending_requests {
        assert_eq!(request.await.unwrap(), 403);
    }
    fixture.assert_metric("open_requests 0");
}

#[tokio::test]
async fn rotation_fails_no_request_and_then_ends_the_old_credentials() {
    let fixture = fixture_with_mode("always").await;

    // Each rotation starts where the previous one ended, so these cover all four pairs.
    for algorithm in [EcdsaP384, EcdsaP256, EcdsaP256, EcdsaP384] {
        assert_rotation_fails_no_request(&fixture, algorithm).await;
    }
}

async fn assert_rotation_fails_no_request(fixture: &GatewayFixture, algorithm: KeyAlgorithm) {
    let steps = fixture.issuer.rotation_steps(algorithm);
    let mut credentials = Vec::new();
    for keys in &steps {
        fixture.issuer.load_keys(keys, |_| {});
        credentials.push(fixture.obtain_credential(ExchangeRequest::new()).await);
    }

    // Each row is a replica at one step. Each column is the step of the replica that issued the
    // credential.
    let accepted = [
        [true, true, false, false, false],
        [true; 5],
        [true; 5],
        [true; 5],
        [false, false, true, true, true],
    ];
    for (keys, accepted) in steps.iter().zip(accepted) {
        fixture.issuer.load_keys(keys, |_| {});
        for (credential, is_accepted) in credentials.iter().zip(accepted) {
            for (connection, token) in [
                (credential.mtls_connection(), None),
                (
                    credential.mtls_connection(),
                    Some(credential.gateway_token()),
                ),
                (connection(None), Some(credential.bearer_token())),
            ] {
                let (status, body) = fixture.list_pods_on(&connection, token).await;
                assert_eq!(
                    status,
                    if is_accepted { 200 } else { 401 },
                    "{:?}: {body}",
                    keys.rotation
                );
            }
        }
    }
}

#[tokio::test]
async fn denies_expired_session_or_removed_provider() {
    let fixture = GatewayFixture::new().await;
    let TestIssuer { app, cache, .. } = &fixture.issuer;
    let cluster = Arc::clone(&app.config.load().cluster);
    let credential = cluster.authenticate_token(&fixture.gateway_token).unwrap();
    let authorize_at_age = |seconds| {
        let now = credential.login().unwrap().login_time.add_seconds(seconds);
        cache.mark_synced(now);
        let cluster = &app.config.load().cluster;
        cluster.authorize(&credential, &app.revocations, now)
    };

    assert_eq!(authorize_at_age(12 * 3600 - 1), Ok(()));
    assert_eq!(
        authorize_at_age(12 * 3600),
        Err(AccessDenied::SessionExpired)
    );

    fixture
        .issuer
        .reload(|yaml| yaml.replace(ISSUER, OTHER_ISSUER));
    assert_eq!(authorize_at_age(0), Err(AccessDenied::ProviderRemoved));
}

#[tokio::test]
async fn connection_verifies_its_token_once_for_each_configuration() {
    let fixture = GatewayFixture::new().await;
    let request = Request::get("/api")
        .header("authorization", format!("Bearer {}", fixture.gateway_token))
        .extension(connection_with_key(Some(&fixture.key_id)))
        .extension(RemoteAddr(([192, 0, 2, 1], 1).into()));
    let (head, ()) = request.body(()).unwrap().into_parts();
    let authenticate = || {
        let source = CredentialSource::TokenOrCertificate;
        fixture.gateway.authenticate(&head, source).unwrap()
    };

    let first = authenticate();
    assert!(Arc::ptr_eq(&first, &authenticate()));

    fixture.issuer.reload(|yaml| yaml);
    assert!(!Arc::ptr_eq(&first, &authenticate()));
}
