use data_encoding::BASE64URL_NOPAD;
use gatepass_api::{LOGIN_PARAMETERS, TENANT_PARAMETERS};
use serde_json::{Value, json};

use super::*;
use crate::tenant::Tenant;
use crate::testing::fake_issuer::{FakeServer, OWN_URL, fake_server};
use crate::testing::fixtures::idp as requested_idp;

pub(super) fn idp() -> PinnedIdp {
    PinnedIdp {
        issuer: "https://idp".into(),
        client_id: "k".into(),
        tenant: Tenant::default(),
        scopes: vec![],
        certificate_authority: None,
        max_token_age_seconds: 600,
        client_secret: None,
    }
}

/// The result of a refresh whose ID token has the default claims, with `overrides` applied.
fn refresh_with_claims(overrides: Value) -> CheckedTokens {
    refresh_with(&json!({"alg": "RS256"}), overrides)
}

fn refresh_with(header: &Value, overrides: Value) -> CheckedTokens {
    let mut claims = json!({
        "iss": "https://idp",
        "aud": "k",
        "sub": "s",
        "iat": 1000,
        "exp": 1060,
        "nonce": "n",
    });
    for (name, value) in overrides.as_object().unwrap() {
        claims[name] = value.clone();
    }
    let encode = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let id_token = format!(
        "{}.{}.{}",
        encode(header),
        encode(&claims),
        BASE64URL_NOPAD.encode(b"sig")
    );
    let response = json!({
        "access_token": "a",
        "token_type": "Bearer",
        "refresh_token": "ROTATED",
        "id_token": id_token,
    });
    check_token_response(&idp(), &serde_json::from_value(response).unwrap(), "n")
}

#[test]
fn keeps_rotated_token_despite_invalid_id_token() {
    for invalid_claim in [
        json!({"iss": "https://other"}),
        json!({"aud": "other"}),
        json!({"aud": ["other", "kk"]}),
        json!({"sub": null}),
        json!({"nonce": 7}),
        json!({"nonce": "of another login"}),
    ] {
        let tokens = refresh_with_claims(invalid_claim.clone());
        let kind = tokens.id_token.unwrap().err().map(|error| error.kind);
        assert_eq!(kind, Some(ErrorKind::Token), "{invalid_claim}");
        assert_eq!(tokens.refresh_token.unwrap().expose(), "ROTATED");
    }
}

#[test]
fn leaves_algorithm_check_to_issuer() {
    for alg in ["ML-DSA-65", "Ed25519", "not yet invented"] {
        let header = json!({"alg": alg});
        let checked = refresh_with(&header, json!({})).id_token.unwrap().unwrap();

        let original_header = BASE64URL_NOPAD.encode(header.to_string().as_bytes());
        assert!(checked.token.expose().starts_with(&original_header));
    }
}

#[test]
fn leaves_expiry_check_to_issuer() {
    assert!(
        refresh_with_claims(json!({"exp": 1001}))
            .id_token
            .unwrap()
            .is_ok()
    );
}

#[test]
fn ignores_malformed_unused_claims() {
    for claim in [
        json!({"auth_time": 0}),
        json!({"auth_time": "999"}),
        json!({"updated_at": "2024-01-31 09:00"}),
        json!({"email_verified": 1}),
        json!({"address": "1 Main Street"}),
        json!({"amr": "pwd"}),
        json!({"acr": 2}),
        json!({"locale": ["en"]}),
        json!({"email": ["a@example.com"], "preferred_username": 7}),
    ] {
        let token = refresh_with_claims(claim.clone()).id_token.unwrap().ok();
        assert_eq!(
            token.map(|token| token.display_name),
            Some("s".into()),
            "{claim}"
        );
    }
}

/// Discovers a provider whose metadata has these members in addition to the issuer and two
/// endpoints.
async fn discover(members: Value) -> Result<Provider, OidcError> {
    let mut metadata =
        json!({"issuer": OWN_URL, "authorization_endpoint": OWN_URL, "token_endpoint": OWN_URL});
    for (name, value) in members.as_object().unwrap() {
        metadata[name] = value.clone();
    }
    let server = fake_server(vec![(200, metadata)]);
    let idp = PinnedIdp {
        issuer: server.url.clone(),
        ..idp()
    };
    Provider::discover(&idp, Trust::only(Some(&server.ca))).await
}

#[tokio::test]
async fn ignores_malformed_unused_metadata() {
    let members = json!({
        "jwks_uri": "https://127.0.0.1:1",
        "userinfo_endpoint": "/userinfo",
        "op_policy_uri": "",
        "scopes_supported": "openid",
        "claims_parameter_supported": "false",
        "revocation_endpoint": false,
        "authorization_response_iss_parameter_supported": "true",
    });
    let metadata = discover(members).await.unwrap().metadata;
    assert!(metadata.authorization_response_iss_parameter_supported);
    assert_eq!(metadata.revocation_endpoint, None);
}

#[tokio::test]
async fn rejects_metadata_with_another_issuer_or_without_tls() {
    for members in [
        json!({"issuer": "https://other"}),
        json!({"issuer": format!("{OWN_URL}/")}),
        json!({"authorization_endpoint": "http://idp/auth"}),
        json!({"token_endpoint": "http://idp/token"}),
    ] {
        let kind = discover(members.clone())
            .await
            .err()
            .map(|error| error.kind);
        assert_eq!(kind, Some(ErrorKind::Metadata), "{members}");
    }
}

#[test]
fn tolerates_missing_nonce_or_extra_audience() {
    let id_token = refresh_with_claims(json!({"aud": ["k", "other"], "nonce": null}))
        .id_token
        .unwrap()
        .ok()
        .unwrap();
    assert!(!id_token.has_nonce);
    assert_eq!(
        (id_token.subject.as_str(), id_token.iat.unix_timestamp()),
        ("s", 1000)
    );
}

/// A provider with minimal metadata. `sends_iss` advertises the `iss` response parameter (RFC
/// 9207).
pub(super) fn provider(idp: PinnedIdp, sends_iss: bool) -> Provider {
    let metadata = json!({
        "issuer": "https://idp",
        "authorization_endpoint": "https://idp/auth",
        "token_endpoint": "https://idp/token",
        "authorization_response_iss_parameter_supported": sends_iss,
    });
    let metadata = serde_json::from_value(metadata).unwrap();
    Provider::new(&idp, http::client(Trust::only(None)).unwrap(), metadata).unwrap()
}

fn loopback_url() -> Url {
    Url::parse("http://127.0.0.1:1/callback").unwrap()
}

#[tokio::test]
async fn rejects_redirect_from_another_provider() {
    let (with_iss, without_iss) = (provider(idp(), true), provider(idp(), false));
    for (provider, iss) in [
        (&with_iss, None),
        (&with_iss, Some("https://evil")),
        (&with_iss, Some("https://idp/")),
        (&without_iss, Some("https://evil")),
    ] {
        let authorization = provider.authorize(&loopback_url(), "n", &requested_idp("https://idp"));
        let redirect = Redirect {
            outcome: Ok("code".into()),
            iss: iss.map(str::to_owned),
        };
        let error = provider
            .redeem(authorization, redirect)
            .await
            .err()
            .unwrap();
        assert_eq!(error.kind, ErrorKind::MixUp, "{iss:?}");
        let mentions_setting = error
            .problem
            .contains("Exclude Issuer From Authentication Response");
        assert_eq!(mentions_setting, iss.is_none(), "{error}");
    }
}

#[tokio::test]
async fn issuer_cannot_override_protected_parameters() {
    const PROTECTED: [&str; 16] = [
        "client_id",
        "code_challenge",
        "code_challenge_method",
        "id_token_hint",
        "login_hint",
        "nonce",
        "redirect_uri",
        "registration",
        "request",
        "request_uri",
        "response_mode",
        "response_type",
        "scope",
        "state",
        "Nonce",
        "prompt&nonce",
    ];
    let mut requested = requested_idp("https://idp");
    // Only the pins can select a tenant.
    let forbidden = PROTECTED.into_iter().chain(TENANT_PARAMETERS);
    let names = LOGIN_PARAMETERS.into_iter().chain(forbidden);
    requested.parameters = names
        .map(|name| (name.into(), "the issuer's".into()))
        .collect();
    let authorization = provider(idp(), true).authorize(&loopback_url(), "n0nce", &requested);
    let query = authorization.url.query_pairs().into_owned();
    let (from_issuer, from_plugin): (Vec<_>, Vec<_>) =
        query.partition(|(_, value)| value == "the issuer's");
    assert_eq!(
        from_issuer.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        LOGIN_PARAMETERS
    );
    let from_plugin: std::collections::BTreeMap<_, _> = from_plugin.into_iter().collect();
    let challenge = from_plugin["code_challenge"].clone();
    let expected = [
        ("client_id", "k"),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
        ("nonce", "n0nce"),
        ("redirect_uri", loopback_url().as_str()),
        ("response_type", "code"),
        ("scope", "openid groups"),
        ("state", &authorization.state),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(from_plugin, expected.into());
    assert!(authorization.state.len() >= 22 && challenge.len() == 43);

    requested.parameters = [("prompt".into(), "none".into())].into();
    let url = provider(idp(), true)
        .authorize(&loopback_url(), "n0nce", &requested)
        .url;
    assert!(
        !url.as_str().contains("prompt"),
        "the user must see which account logs in"
    );
}

#[test]
fn ignores_unusable_revocation_endpoint() {
    let validate = |endpoint| revoke::valid_endpoint(Some(endpoint));
    assert_eq!(
        validate("https://idp/revoke").as_deref(),
        Some("https://idp/revoke")
    );
    assert_eq!(
        (
            validate("http://idp/revoke"),
            validate("not a URL"),
            revoke::valid_endpoint(None)
        ),
        (None, None, None)
    );
}

#[tokio::test]
async fn does_not_revoke_over_plain_http() {
    let result = revoke(
        &idp(),
        Trust::only(None),
        "http://127.0.0.1:1/revoke",
        &Token::new("t".into()),
    )
    .await;
    assert_eq!(
        result.err().map(|error| error.kind),
        Some(ErrorKind::Metadata)
    );
}

#[test]
fn says_why_id_token_is_unusable() {
    for (id_token, expected) in [
        ("e30.a2V5.aXY.dGV4dA.dGFn", "turn off ID token encryption"),
        ("e30..aXY.dGV4dA.dGFn", "turn off ID token encryption"),
        ("opaque", "not a signed JWT"),
        ("", "allow the `openid` scope"),
    ] {
        let response =
            serde_json::from_value(json!({"access_token": "a", "id_token": id_token})).unwrap();
        let result =
            provider(idp(), false).validate_tokens(&response, "n", Vec::new(), ErrorKind::Token);
        let error = result.err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn revocation_succeeds_only_with_success_status() {
    for (status, is_revoked) in [(200, true), (204, true), (400, false), (503, false)] {
        let server = fake_server(vec![(status, json!({}))]);
        let trust = Trust::only(Some(&server.ca));

        let result = revoke(&idp(), trust, &server.url, &Token::new("r".into())).await;

        assert_eq!(result.is_ok(), is_revoked, "{status}");
    }
}

async fn refresh_at(server: &FakeServer, secret: Option<&str>) -> Result<(), OidcError> {
    let idp = PinnedIdp {
        client_secret: secret.map(Into::into),
        ..idp()
    };
    let trust = Trust {
        ca: Some(&server.ca),
        proxy_ca: None,
    };

    let (token, timeout) = (Token::new("r".into()), std::time::Duration::from_mins(3));
    refresh(&idp, trust, &server.url, &token, &[], "n", timeout).await?;
    Ok(())
}

#[tokio::test]
async fn failure_names_the_endpoint_and_its_origin() {
    let server = fake_server(vec![(502, json!({}))]);
    let error = refresh_at(&server, None).await.unwrap_err().to_string();
    assert!(
        error.contains(&format!("token response from {}", server.url)),
        "{error}"
    );

    let token = Token::new("r".into());
    let trust = Trust::only(Some(&server.ca));
    let result = revoke(&idp(), trust, "https://127.0.0.1:1/path?key=secret", &token).await;
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains("revocation endpoint on https://127.0.0.1:1: "),
        "{error}"
    );
}

#[tokio::test]
async fn sends_secret_in_form_after_header_is_rejected() {
    for rejection in [
        (400, json!({"error": "invalid_client"})),
        (401, Value::Null),
    ] {
        let server = fake_server(vec![rejection, (200, json!({"access_token": "a"}))]);

        refresh_at(&server, Some("a+b&%41")).await.unwrap();

        let first = server.next();
        assert!(first.authorization.unwrap().starts_with("Basic "));
        assert_eq!(first.body, b"grant_type=refresh_token&refresh_token=r");

        let second = server.next();
        assert_eq!(second.authorization, None);
        assert_eq!(
            second.body,
            b"grant_type=refresh_token&refresh_token=r&client_id=k&client_secret=a%2Bb%26%2541"
        );
    }
}

#[tokio::test]
async fn does_not_repeat_other_refused_requests() {
    for (secret, status, code) in [
        (Some("s"), 400, "invalid_grant"),
        (Some("s"), 401, "authorization_pending"),
        (Some("s"), 401, "slow_down"),
        (None, 400, "invalid_client"),
    ] {
        let server = fake_server(vec![
            (status, json!({"error": code})),
            (200, json!({"access_token": "a"})),
        ]);

        assert_eq!(refresh_at(&server, secret).await.unwrap_err().problem, code);
    }
}

#[tokio::test]
async fn reports_error_of_the_accepted_method() {
    for codes in [
        ["invalid_grant", "invalid_client"],
        ["invalid_client", "invalid_grant"],
    ] {
        let server = fake_server(codes.map(|code| (401, json!({"error": code}))).into());

        let error = refresh_at(&server, Some("s")).await.unwrap_err();

        assert_eq!(error.problem, "invalid_grant");
    }
}

#[tokio::test]
async fn joins_lines_of_error_description() {
    let description = "AADSTS50057: Disabled.\r\nTrace ID: 1\u{1b}\r\n";
    let server = fake_server(vec![(
        400,
        json!({"error": "invalid_grant", "error_description": description}),
    )]);

    let error = refresh_at(&server, None).await.unwrap_err();

    assert_eq!(
        error.problem,
        r"invalid_grant: AADSTS50057: Disabled. Trace ID: 1\u{1b}"
    );
}

#[test]
fn invalid_request_points_at_the_registration_only_at_a_login() {
    for (code, is_refresh, expected) in [
        ("invalid_request", false, "registered"),
        ("invalid_request", true, "right account"),
        ("access_denied", false, "right account"),
    ] {
        let response = OauthError {
            code: code.into(),
            description: None,
        };
        let error = OidcError {
            is_refresh,
            ..OidcError::refused(&idp(), &response)
        };

        assert!(error.hint().contains(expected), "{code}: {}", error.hint());
    }
}
