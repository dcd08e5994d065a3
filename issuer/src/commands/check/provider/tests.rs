use std::time::Duration;

use gatepass_api::Binding;
use gatepass_core::policy::mapping::{Mapping, NameSource, PrefixedClaim};
use gatepass_core::token::idp::IdentityProvider;
use serde_json::json;

use super::*;
use crate::oidc::jwks::tests::{FakeProvider, METADATA};

/// Runs the check against a provider whose metadata also has the members in `more`, and returns the output.
async fn report(provider: &FakeProvider, more: Value) -> String {
    let issuer = provider.idp.issuer();
    let mut metadata = provider.idp.metadata(&format!("{issuer}/jwks"));
    let members = metadata.as_object_mut().unwrap();
    members.extend(more.as_object().unwrap().clone());
    provider.respond(METADATA, &metadata.to_string());
    let claim = |claim: &str| {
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
    let authenticator = JwtAuthenticator {
        idp: IdentityProvider {
            issuer: issuer.to_owned(),
            clients: vec![client],
            max_token_age: Duration::from_secs(600),
            certificate_authority: Some(provider.ca.clone()),
        },
        mapping: Mapping {
            groups: Some(claim("groups")),
            ..Mapping::new(claim("preferred_username"))
        },
    };
    let findings = check("jwt[0]".into(), &authenticator).await;
    let lines: Vec<_> = findings.iter().map(CheckResult::to_string).collect();
    lines.join("\n")
}

#[tokio::test]
async fn predicts_login_outcome() {
    let provider = FakeProvider::start().await;
    let to = |url: &str| Some(("location", url.to_owned()));
    let back = |error: &str| to(&format!("http://127.0.0.1:{ANY_PORT}/callback?error={error}"));
    let invalid_grant = (400, r#"{"error": "invalid_grant"}"#);
    for (silent, page, token, expected) in [
        (
            (302, back("login_required")),
            (200, None),
            invalid_grant,
            "ok       login with client ID gatepass: the provider accepts",
        ),
        (
            (500, None),
            (302, to("/login")),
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
            (302, to("/oops?error=invalid_client")),
            (200, None),
            invalid_grant,
            "FAILED   login with client ID gatepass: the provider rejected the login request (invalid_client",
        ),
        (
            (302, back("invalid_scope")),
            (200, None),
            invalid_grant,
            "FAILED   login with client ID gatepass: the provider rejected the login request (invalid_scope",
        ),
        // The next two cases are the responses of Keycloak with *Client authentication* on, and of Google.
        (
            (302, back("login_required")),
            (200, None),
            (401, r#"{"error": "unauthorized_client"}"#),
            "FAILED   login with client ID gatepass: the provider requires a client secret",
        ),
        (
            (302, back("login_required")),
            (200, None),
            (
                400,
                r#"{"error": "invalid_request", "error_description": "client_secret is missing."}"#,
            ),
            "FAILED   login with client ID gatepass: the provider requires a client secret",
        ),
    ] {
        provider.respond_with("/auth?prompt=none", silent.0, silent.1, "");
        provider.respond_with("/auth", page.0, page.1, "");
        provider.respond_with("/token", token.0, None, token.1);
        let report = report(&provider, json!({})).await;
        assert!(report.contains(expected), "{expected}:\n{report}");
    }
}

#[tokio::test]
async fn distinguishes_custom_claims_from_typos() {
    let provider = FakeProvider::start().await;
    let listed = async |claims: Value| report(&provider, json!({"claims_supported": claims})).await;
    let keycloak = listed(json!(["sub", "preferred_username", "email"])).await;
    assert!(
        keycloak.contains("ok       claim groups: ") && !keycloak.contains("WARNING"),
        "{keycloak}"
    );
    let misspelt = listed(json!(["sub", "prefered_username", "group"])).await;
    for similar in ["`prefered_username`", "`group`"] {
        assert!(
            misspelt.contains(&format!("Did you mean {similar}?")),
            "{misspelt}"
        );
    }
}
