//! A fake CI platform that issues ID tokens to jobs, like GitHub and GitLab. It serves a JWKS and
//! GitHub's token endpoint, which issues tokens for any audience.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Response;
use serde_json::{Value, json};
use url::form_urlencoded;

use crate::idp::Provider;
use crate::net::pki::TestCa;
use crate::net::server::{listen, serve};
use crate::system::clock::unix_time;

/// The bearer token that authenticates a job to GitHub's token endpoint.
pub const REQUEST_TOKEN: &str = "the-request-token-of-the-job";

pub struct CiPlatform {
    /// The details needed for the issuer's configuration.
    pub provider: Provider,
    idp: Arc<fakes::Idp>,
    job_claims: Arc<Mutex<Value>>,
}

impl CiPlatform {
    /// Starts a platform with its files in `dir`.
    pub fn start(dir: &Path) -> Self {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        let test_ca = TestCa::new("test platform");
        let server = test_ca.server();
        let (ca_file, pin_file) = (dir.join("ca.crt"), dir.join("tls.spki"));
        std::fs::write(&ca_file, test_ca.pem()).expect("the test directory is writable");
        std::fs::write(&pin_file, &server.pin).expect("the test directory is writable");
        let (listener, port) = listen();
        let issuer = format!("https://localhost:{port}");
        let idp = Arc::new(fakes::Idp::new(&issuer));
        let job_claims = Arc::new(Mutex::new(json!({})));
        let (signer, shared_job_claims, key_set) =
            (Arc::clone(&idp), Arc::clone(&job_claims), jwks(&idp));
        let router = Router::new().fallback(move |request: Request| {
            let job_claims = shared_job_claims
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone();
            let (status, body) = respond(&signer, &key_set, &job_claims, &request);
            let response = Response::builder()
                .status(status)
                .header("content-type", "application/json");
            std::future::ready(
                response
                    .body(Body::from(body.to_string()))
                    .expect("a response"),
            )
        });
        serve(
            listener,
            router,
            server.certificate.as_bytes(),
            server.key.as_bytes(),
        );
        let provider = Provider {
            issuer,
            ca: test_ca.pem(),
            ca_file,
            pin_file,
        };
        Self {
            provider,
            idp,
            job_claims,
        }
    }

    /// Sets the job claims for later requests to the token endpoint.
    pub fn set_job_claims(&self, job_claims: &Value) {
        *self
            .job_claims
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = job_claims.clone();
    }

    /// Signs a token for a job. The job's claims override the defaults.
    pub fn token(&self, audience: &str, job_claims: &Value) -> String {
        sign_token(&self.idp, audience, job_claims)
    }

    /// Returns the environment variables that a GitHub job uses to request tokens.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        let url = format!("{}/idtoken?api-version=2.0", self.provider.issuer);
        [
            ("ACTIONS_ID_TOKEN_REQUEST_URL", url),
            ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", REQUEST_TOKEN.into()),
        ]
    }
}

fn sign_token(idp: &fakes::Idp, audience: &str, job_claims: &Value) -> String {
    let now = unix_time();
    let mut claims = json!({
        "iss": idp.issuer(),
        "aud": audience,
        "sub": "job",
        "jti": "token-1",
        "iat": now,
        "nbf": now - 5,
        "exp": now + 300,
    });
    for (name, value) in job_claims.as_object().expect("claims") {
        claims[name] = value.clone();
    }
    idp.sign("RS256", &claims)
}

/// Builds a JWKS with several RSA keys, as GitHub and GitLab publish it. The first key is not in
/// use yet.
fn jwks(idp: &fakes::Idp) -> Value {
    let jwk = |kid: &str, key: &fakes::SigningKey| {
        let mut jwk = key.public_jwk();
        for (name, value) in [("kid", kid), ("alg", "RS256"), ("use", "sig")] {
            jwk[name] = value.into();
        }
        jwk
    };
    let (kid, key) = idp.key("RS256");
    json!({"keys": [jwk("next", &fakes::SigningKey::rsa()), jwk(kid, key)]})
}

fn respond(
    idp: &fakes::Idp,
    key_set: &Value,
    job_claims: &Value,
    request: &Request,
) -> (u16, Value) {
    let path = request.uri().path();
    // Every path prefix is a separate OIDC issuer URL. All share one JWKS.
    if let Some(path_prefix) = path.strip_suffix("/.well-known/openid-configuration") {
        let mut metadata = idp.metadata(&format!("{}/keys", idp.issuer()));
        metadata["issuer"] = format!("{}{path_prefix}", idp.issuer()).into();
        // A CI platform has no login endpoints.
        let members = metadata.as_object_mut().expect("an object");
        members.retain(|name, _| !name.ends_with("_endpoint"));
        return (200, metadata);
    }
    match path {
        "/keys" => (200, key_set.clone()),
        "/idtoken" => {
            let authorization = request.headers().get("authorization");
            if authorization
                .is_none_or(|authorization| authorization != &format!("Bearer {REQUEST_TOKEN}"))
            {
                return (401, json!({"message": "invalid request token"}));
            }
            let query = request.uri().query().unwrap_or_default();
            let mut query = form_urlencoded::parse(query.as_bytes());
            let (_, audience) = query
                .find(|(name, _)| name == "audience")
                .expect("an audience");
            (
                200,
                json!({"count": 1, "value": sign_token(idp, &audience, job_claims)}),
            )
        }
        _ => (404, Value::Null),
    }
}
