//! A manual client for the certificate exchange. It logs in to the real identity provider with a
//! session key that the test holds, then requests certificates from the real issuer. A test can
//! make any field of a request invalid.
//!
//! This client was written only from the protocol specification (`issuer/api/PROTOCOL.md`), so
//! it is also an independent second client.

use std::process::Command;

use fakes::{CsrKey, SessionKey, b64, sha256};
use gatepass_api::{Code, PROOF_HEADER, path};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use url::Url;

use crate::idp::{CLIENT_ID, Idp, Provider, SCOPES};
use crate::issuer::Issuer;
use crate::net::http::Http;
use crate::net::pki::Identity;
use crate::system::clock::unix_time;
use crate::system::paths::{asset, program};

/// The keys and tokens of one login session.
pub struct ManualLogin {
    /// The session key, and the salt from which the OIDC nonce is derived.
    pub keys: fakes::ClientSession,
    /// The ID token from the login. It contains the nonce, so it also serves as the protocol's
    /// `loginToken`.
    pub id_token: String,
    pub access_token: String,
}

/// An exchange request, which is valid until the test modifies it.
pub struct Request {
    /// The proof's claims. If the `body` claim is null, `signed` sets it to the hash of the request
    /// body.
    pub claims: Value,
    pub body: Value,
}

impl ManualLogin {
    /// Logs `user` in at `idp` with Gatepass's OAuth client ID.
    pub fn new(idp: &Idp, user: &str) -> Self {
        Self::at_time(idp, user, unix_time())
    }

    /// Like `new`, with a chosen login time.
    pub fn at_time(idp: &Idp, user: &str, login_time: i64) -> Self {
        Self::with_client(idp, user, login_time, CLIENT_ID, &SCOPES)
    }

    /// Like `at_time`, with a choice of OAuth client and scopes.
    pub fn with_client(
        idp: &Idp,
        user: &str,
        login_time: i64,
        client_id: &str,
        scopes: &[&str],
    ) -> Self {
        let keys = fakes::ClientSession::new(login_time.unsigned_abs());
        let verifier = b64(fakes::salt(0));
        let redirect_uri = "http://127.0.0.1/callback";
        let challenge = b64(sha256(&verifier));
        let query = [
            ("response_type", "code"),
            ("client_id", client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("prompt", "consent"),
            ("state", "the-test-is-its-own-browser"),
            ("nonce", &keys.nonce()),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        let authorization_url =
            Url::parse_with_params(&format!("{}/auth", idp.issuer), query).expect("a URL");
        let out = Command::new(program("python3"))
            .arg(asset("idp/browser-http.py"))
            .args(["--user", user, "--ca"])
            .arg(&idp.ca_file)
            .args(["--no-deliver", authorization_url.as_str()])
            .output()
            .expect("the browser runs");
        let browser_result: Value = serde_json::from_slice(&out.stdout).unwrap_or_else(|error| {
            panic!(
                "the browser failed ({error}): {}",
                String::from_utf8_lossy(&out.stderr)
            )
        });
        let final_url =
            Url::parse(browser_result["final"].as_str().expect("a final URL")).expect("a URL");
        let code = final_url
            .query_pairs()
            .find(|(name, _)| name == "code")
            .expect("a code")
            .1
            .into_owned();
        let tokens = request_tokens(
            idp,
            &[
                ("grant_type", "authorization_code"),
                ("client_id", client_id),
                ("redirect_uri", redirect_uri),
                ("code", &code),
                ("code_verifier", &verifier),
            ],
        );
        let token_field = |name: &str| {
            tokens[name]
                .as_str()
                .unwrap_or_else(|| panic!("no {name} in {tokens}"))
                .to_owned()
        };
        Self {
            id_token: token_field("id_token"),
            access_token: token_field("access_token"),
            keys,
        }
    }

    /// Builds a valid request to `issuer` for a new credential.
    pub fn request(&self, issuer: &Issuer) -> Request {
        let mut claims = self.keys.proof_claims(
            &certificates_url(&issuer.url),
            &issuer.cluster_id,
            b"",
            unix_time(),
        );
        claims["body"].take();
        Request {
            claims,
            body: json!({"idToken": self.id_token, "csr": fakes::csr(CsrKey::P256)}),
        }
    }

    /// Generates a key and requests a certificate for it from the replica of `issuer` that listens
    /// at `direct_url`.
    pub fn credential_at(
        &self,
        direct_url: &str,
        issuer: &Issuer,
    ) -> Result<Identity, IssuerResponse> {
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key generation succeeds");
        let csr = CertificateParams::default().serialize_request(&key);
        let csr = csr
            .and_then(|csr| csr.pem())
            .expect("the CSR can be encoded");
        let (proof, body) = self
            .request(issuer)
            .with_member("csr", csr)
            .signed(&self.keys.key);
        let response = post(&issuer.http, direct_url, Some(&proof), body);
        match response.body["certificate"].as_str() {
            Some(certificate) => Ok(Identity {
                certificate: certificate.to_owned(),
                key: key.serialize_pem(),
                pin: String::new(),
            }),
            None => Err(response),
        }
    }
}

fn certificates_url(url: &str) -> String {
    format!("{url}{}", path::CERTIFICATES)
}

impl Request {
    /// Changes one claim of the proof.
    #[must_use]
    pub fn with_claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.claims[name] = value.into();
        self
    }

    /// Changes one member of the body.
    #[must_use]
    pub fn with_member(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.body[name] = value.into();
        self
    }

    /// Returns the signed proof and the serialized body.
    pub fn signed(&self, key: &SessionKey) -> (String, Vec<u8>) {
        let body = self.body.to_string().into_bytes();
        let mut claims = self.claims.clone();
        if claims["body"].is_null() {
            claims["body"] = b64(sha256(&body)).into();
        }
        (key.proof(&claims), body)
    }

    /// Signs with `key` and sends to `issuer`.
    pub fn send(&self, key: &SessionKey, issuer: &Issuer) -> IssuerResponse {
        let (proof, body) = self.signed(key);
        post(&issuer.http, &issuer.url, Some(&proof), body)
    }
}

#[derive(Debug)]
pub struct IssuerResponse {
    pub status: u16,
    /// The error code, or empty if a certificate was issued.
    pub code: String,
    pub body: Value,
}

/// POSTs `body` verbatim to the certificates endpoint under `url`.
pub fn post(http: &Http, url: &str, proof: Option<&str>, body: Vec<u8>) -> IssuerResponse {
    let mut headers = vec![("content-type", "application/json")];
    headers.extend(proof.map(|proof| (PROOF_HEADER, proof)));
    let response = http
        .send("POST", &certificates_url(url), &headers, body)
        .expect("the issuer responds");
    let body = response.json();
    IssuerResponse {
        status: response.status,
        code: body["code"].as_str().unwrap_or_default().to_owned(),
        body,
    }
}

impl IssuerResponse {
    /// Asserts that a certificate was issued.
    #[track_caller]
    pub fn expect_issued(&self) -> &Value {
        assert_eq!(self.status, 201, "{}", self.body);
        &self.body
    }

    /// Asserts that the request was rejected with `code` and its documented status.
    #[track_caller]
    pub fn expect_refused(&self, code: &Code) {
        assert_eq!(
            (self.code.as_str(), self.status),
            (code.as_str(), code.status()),
            "{}",
            self.body
        );
        assert!(
            self.body.get("certificate").is_none(),
            "an error response must not contain a certificate"
        );
    }
}

/// Redeems a refresh token. Returns new tokens or an OAuth error.
pub fn refresh(idp: &Provider, refresh_token: &str) -> Value {
    let form = [
        ("grant_type", "refresh_token"),
        ("client_id", CLIENT_ID),
        ("refresh_token", refresh_token),
    ];
    request_tokens(idp, &form)
}

/// Posts a form to the token endpoint.
pub fn request_tokens(idp: &Provider, form: &[(&str, &str)]) -> Value {
    let body = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(form)
        .finish();
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let http = Http::trusting(&idp.ca);
    let response = http.send(
        "POST",
        &format!("{}/token", idp.issuer),
        &headers,
        body.into_bytes(),
    );
    response.expect("the identity provider responds").json()
}
