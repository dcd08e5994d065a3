use std::time::Duration;

use gatepass_api::Binding;
use gatepass_core::policy::mapping::{Expression, Mapping, NameSource, PrefixedClaim};
use gatepass_core::token::idp::IdentityProvider;
use serde_json::json;

use super::*;
use crate::oidc::jwks::tests::{FakeProvider, METADATA};

/// Runs the check against a provider whose metadata also has the members in `extra_metadata`, and
/// returns the output.
async fn run_check(provider: &FakeProvider, extra_metadata: Value) -> String {
    run_check_with(provider, extra_metadata, |_| {}).await
}

async fn run_check_with(
    provider: &FakeProvider,
    extra_metadata: Value,
    configure: impl FnOnce(&mut JwtAuthenticator),
) -> String {
    let issuer = provider.idp.issuer();
    let mut metadata = provider.idp.metadata(&format!("{issuer}/jwks"));
    let members = metadata.as_object_mut().unwrap();
    members.extend(extra_metadata.as_object().unwrap().clone());
    provider.respond(METADATA, &metadata.to_string());
    let claim_source = |claim: &str| {
        NameSource::Claim(PrefixedClaim {
            claim: claim.into(),
            prefix: String::new(),
        })
    };
    let client = Client {
        id: "gatepass".into(),
        scopes: None,
        parameters: Default::default(),
        redirect_port: None,
        public_secret: None,
        flows: vec![Flow::Browser],
        binding: Binding::Required,
    };
    let mut authenticator = JwtAuthenticator::new(
        IdentityProvider {
            issuer: issuer.to_owned(),
            clients: vec![client],
            max_token_age: Duration::from_secs(600),
            certificate_authority: Some(provider.ca.clone()),
        },
        Mapping {
            groups: Some(claim_source("groups")),
            ..Mapping::new(claim_source("preferred_username"))
        },
    );
    configure(&mut authenticator);

    let results = check("jwt[0]".into(), &authenticator).await;
    let lines: Vec<_> = results.iter().map(CheckResult::to_string).collect();
    lines.join("\n")
}

#[tokio::test]
async fn names_an_unusable_endpoint_and_its_origin() {
    let provider = FakeProvider::start().await;

    for (url, problem) in [
        (
            "http://127.0.0.1:1/auth",
            "is on http://127.0.0.1:1, which is not https",
        ),
        ("https://127.0.0.1:1/auth", "on https://127.0.0.1:1: "),
    ] {
        let output = run_check(&provider, json!({"authorization_endpoint": url})).await;

        assert!(
            output.contains(&format!("`authorization_endpoint` {problem}")),
            "{output}"
        );
    }
}

#[tokio::test]
async fn names_the_chain_if_the_certificate_cannot_be_verified() {
    let provider = FakeProvider::start().await;
    let other_ca = FakeProvider::start().await.ca.clone();

    let output = run_check_with(&provider, json!({}), |authenticator| {
        authenticator.idp.certificate_authority = Some(other_ca);
    })
    .await;

    assert!(output.starts_with("FAILED"), "{output}");
    assert!(output.contains("chain of intermediate CAs"), "{output}");
}

#[tokio::test]
async fn predicts_login_outcome() {
    let provider = FakeProvider::start().await;
    let redirect_to = |url: &str| Some(("location", url.to_owned()));
    let callback_with_error =
        |error: &str| redirect_to(&format!("{}?error={error}", loopback_redirect_uri(None)));
    let invalid_grant = (400, r#"{"error": "invalid_grant"}"#);

    for (prompt_none_response, authorize_response, token_response, expected) in [
        (
            (302, callback_with_error("login_required")),
            (200, None),
            invalid_grant,
            "ok       login with client ID gatepass: the provider accepts",
        ),
        (
            (500, None),
            (302, redirect_to("/login")),
            invalid_grant,
            "ok       login with client ID gatepass: the provider shows a page",
        ),
        (
            (400, None),
            (400, None),
            invalid_grant,
            "FAILED   login with client ID gatepass: the provider returned 400",
        ),
        (
            (302, redirect_to("/oops?error=invalid_client")),
            (200, None),
            invalid_grant,
            "FAILED   login with client ID gatepass: the provider rejected the login request \
             (invalid_client",
        ),
        (
            (302, callback_with_error("invalid_scope")),
            (200, None),
            invalid_grant,
            "FAILED   login with client ID gatepass: the provider rejected the login request \
             (invalid_scope",
        ),
        (
            (302, callback_with_error("login_required")),
            (200, None),
            (401, ""),
            "ok       login with client ID gatepass: the provider accepts",
        ),
        // The next two cases are the responses of Keycloak with *Client authentication* on, and of
        // Google.
        (
            (302, callback_with_error("login_required")),
            (200, None),
            (401, r#"{"error": "unauthorized_client"}"#),
            "FAILED   login with client ID gatepass: the provider requires a client secret",
        ),
        (
            (302, callback_with_error("login_required")),
            (200, None),
            (
                400,
                r#"{"error": "invalid_request", "error_description": "client_secret is missing."}"#,
            ),
            "FAILED   login with client ID gatepass: the provider requires a client secret",
        ),
    ] {
        provider.respond_with(
            "/auth?prompt=none",
            prompt_none_response.0,
            prompt_none_response.1,
            "",
        );
        provider.respond_with("/auth", authorize_response.0, authorize_response.1, "");
        provider.respond_with("/token", token_response.0, None, token_response.1);
        let report = run_check(&provider, json!({})).await;
        assert!(report.contains(expected), "{expected}:\n{report}");
    }
}

#[tokio::test]
async fn reports_a_refusal_behind_one_redirect() {
    let provider = FakeProvider::start().await;
    let redirect = Some(("location", "/auth/ldap?redirect_uri=a".to_owned()));
    provider.respond_with("/auth", 302, redirect.clone(), "");

    for (status, header, expected) in [
        (400, None, "the client ID or the redirect URI"),
        (404, None, "the client ID or the redirect URI"),
        (200, None, "shows a page"),
        (401, None, "shows a page"),
        (302, redirect, "shows a page"),
    ] {
        provider.respond_with("/auth/ldap", status, header, "");
        let report = run_check(&provider, json!({})).await;
        assert!(report.contains(expected), "{status}: {report}");
    }
}

#[tokio::test]
async fn suspects_a_client_id_that_the_provider_has_not_confirmed() {
    let provider = FakeProvider::start().await;
    provider.respond("/auth", "");
    provider.respond_with("/token", 401, None, r#"{"error": "invalid_client"}"#);

    let report = run_check(&provider, json!({})).await;

    assert!(report.contains("unknown client ID"), "{report}");
}

#[tokio::test]
async fn secret_fails_only_if_header_and_form_are_rejected() {
    let provider = FakeProvider::start().await;
    provider.respond("/auth", "");
    provider.respond_with("/token with Basic", 401, None, "");

    for (error, is_rejected) in [
        ("invalid_grant", false),
        ("invalid_client", true),
        ("invalid_request", true),
    ] {
        provider.respond_with("/token", 400, None, &json!({"error": error}).to_string());

        let report = run_check_with(&provider, json!({}), |authenticator| {
            authenticator.idp.clients[0].public_secret = Some("s".into());
        })
        .await;

        assert_eq!(
            report.contains("rejected the client secret"),
            is_rejected,
            "{report}"
        );
    }
}

#[tokio::test]
async fn distinguishes_custom_claims_from_typos() {
    let provider = FakeProvider::start().await;
    let report_for =
        async |claims: Value| run_check(&provider, json!({"claims_supported": claims})).await;
    let keycloak_report = report_for(json!(["sub", "preferred_username", "email"])).await;
    assert!(
        keycloak_report.contains("ok       claim groups: ") && !keycloak_report.contains("WARNING"),
        "{keycloak_report}"
    );
    let typo_report = report_for(json!(["sub", "prefered_username", "group"])).await;
    for similar in ["`prefered_username`", "`group`"] {
        assert!(
            typo_report.contains(&format!("Did you mean {similar}?")),
            "{typo_report}"
        );
    }
}

#[tokio::test]
async fn says_why_id_tokens_cannot_be_verified() {
    let provider = FakeProvider::start().await;
    for (algorithms, status, keys, expected) in [
        (json!(["HS256"]), 200, "{}", r#"only with "HS256""#),
        (json!(["none"]), 200, "{}", r#"only with "none""#),
        (json!(["HS256", "RS256"]), 200, "{}", "no signing key"),
        (
            json!(null),
            200,
            r#"{"keys": [{"kty": "oct"}]}"#,
            "no signing key",
        ),
        (json!(["RS256"]), 404, "", "`jwks_uri`"),
    ] {
        provider.respond_with("/jwks", status, None, keys);
        let report = run_check(
            &provider,
            json!({"id_token_signing_alg_values_supported": algorithms}),
        )
        .await;
        let line = report.lines().next().unwrap();
        assert!(
            line.starts_with("FAILED") && line.contains(expected),
            "{line}"
        );
        assert!(!line.contains("idp.ca"), "{line}");
    }
}

#[tokio::test]
async fn advertised_encryption_fails_only_at_authentik() {
    let provider = FakeProvider::start().await;
    let issuer = provider.idp.issuer();
    let fetcher = Fetcher::new(issuer, Some(&provider.ca)).unwrap();
    let mut metadata = fetcher.metadata().await.unwrap();
    metadata.insert(
        "id_token_encryption_alg_values_supported".into(),
        json!(["RSA-OAEP-256"]),
    );

    check_id_tokens(issuer, &metadata, &fetcher).await.unwrap();
    let at_authentik =
        check_id_tokens(&format!("{issuer}/application/o/k8s/"), &metadata, &fetcher).await;
    assert!(
        at_authentik
            .unwrap_err()
            .to_string()
            .contains("Encryption Key")
    );
}

#[tokio::test]
async fn warns_if_scope_of_email_verified_is_not_advertised() {
    let provider = FakeProvider::start().await;
    let read_email = |authenticator: &mut JwtAuthenticator| {
        let username = Expression::new("claims.email_verified ? claims.email : ''", "claims");
        authenticator.mapping.username = NameSource::Expression(username.unwrap());
    };

    for (scope, expects_warning) in [("profile", true), ("email", false)] {
        let metadata = json!({"scopes_supported": ["openid", scope]});

        let report = run_check_with(&provider, metadata, read_email).await;

        let has_warning = report.contains("WARNING  claim email_verified");
        assert_eq!(has_warning, expects_warning, "{report}");
    }
}

fn enable_device_flow(authenticator: &mut JwtAuthenticator) {
    authenticator.idp.clients[0].flows.push(Flow::Device);
}

/// Returns the line about the device flow, at a provider whose device endpoint sends this response.
async fn check_device_flow(provider: &FakeProvider, status: u16, body: &Value) -> String {
    provider.respond_with("/device", status, None, &body.to_string());
    let endpoint = format!("{}/device", provider.idp.issuer());
    let metadata = json!({"device_authorization_endpoint": endpoint});

    let report = run_check_with(provider, metadata, enable_device_flow).await;

    let line = report.lines().find(|line| line.contains("device flow"));
    line.expect(&report).to_owned()
}

/// A code that the plugin accepts, although its lifetime is a string.
fn device_code(provider: &FakeProvider) -> Value {
    json!({
        "device_code": "d",
        "user_code": "u",
        "verification_uri": provider.idp.issuer(),
        "expires_in": "600",
    })
}

#[tokio::test]
async fn accepts_device_code_that_plugin_accepts() {
    let provider = FakeProvider::start().await;

    let line = check_device_flow(&provider, 200, &device_code(&provider)).await;

    assert!(line.starts_with("ok"), "{line}");
}

#[tokio::test]
async fn warns_of_device_page_that_plugin_refuses() {
    let provider = FakeProvider::start().await;
    for (member, url) in [
        ("verification_uri", "https://other.test/device"),
        ("verification_uri", "http://127.0.0.1/device"),
        ("verification_uri_complete", "https://other.test/device"),
    ] {
        let mut code = device_code(&provider);
        code[member] = url.into();

        let line = check_device_flow(&provider, 200, &code).await;

        assert!(line.starts_with("WARNING"), "{line}");
        assert!(line.contains("not an https URL on its own host"), "{line}");
    }
}

#[tokio::test]
async fn silent_device_endpoint_has_one_timeout_for_both_attempts() {
    let provider = FakeProvider::start().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let metadata = json!({"device_authorization_endpoint": endpoint});
    let stall = async {
        let connection = listener.accept().await;
        tokio::time::pause();
        connection
    };

    let (report, _connection) = tokio::join!(
        run_check_with(&provider, metadata, enable_device_flow),
        stall
    );

    assert!(
        report.contains("the request for a code timed out"),
        "{report}"
    );
}

#[tokio::test]
async fn warns_if_provider_issues_no_device_code() {
    let provider = FakeProvider::start().await;
    for (status, body, reason) in [
        (400, json!({"error": "invalid_client"}), "invalid_client"),
        (503, json!("unavailable"), "neither a device code"),
    ] {
        let line = check_device_flow(&provider, status, &body).await;

        assert!(line.starts_with("WARNING"), "{line}");
        assert!(line.contains(reason), "{line}");
    }
}

#[tokio::test]
async fn warns_of_missing_device_endpoint_only_if_flow_is_enabled() {
    let provider = FakeProvider::start().await;
    let warning = "WARNING  device flow with client ID gatepass: the provider's metadata has no";

    let enabled = run_check_with(&provider, json!({}), enable_device_flow).await;
    let disabled = run_check(&provider, json!({})).await;

    assert!(enabled.contains(warning), "{enabled}");
    assert!(!disabled.contains("device"), "{disabled}");
}

#[test]
fn warns_of_claims_that_google_never_sends() {
    let check = |claim| check_claim("https://accounts.google.com", claim, &["email", "sub"]);

    for claim in ["groups", "preferred_username"] {
        let Some(Warning(message)) = check(claim) else {
            panic!("no warning for {claim}");
        };
        assert!(
            message.ends_with("docs/google-github-and-ldap.md"),
            "{message}"
        );
    }
    assert!(matches!(check("hd"), Some(Passed(_))));
    assert!(check("email").is_none());
}
