//! A server that acts as both an issuer and its identity provider, so that a unit test can complete
//! a login or a renewal. It verifies nothing.

use std::collections::HashMap;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use data_encoding::BASE64URL_NOPAD;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::{CertificateRequest, CertificateResponse, Flow, Token, path};
use rcgen::{CertificateParams, Issuer, KeyPair, PublicKeyData, SignatureAlgorithm};
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;
use url::form_urlencoded;
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};

use super::fake_home::FakeHome;
use super::fake_issuer::{NO_RESPONSE, RecordedRequest, problem, read_request, tls_config};
use super::fixtures::{info, issuer_response};
use super::revoked::{seconds_ago, session};
use crate::auth::certificate::credential_id;
use crate::keys::x509_algorithm;
use crate::session::Session;

pub(crate) const TOKEN_PATH: &str = "/token";

pub(crate) struct FakeCluster {
    pub(crate) url: String,
    pub(crate) ca: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The account that the next ID token and certificate are for.
    pub(crate) account: &'static str,
    /// The account that replaces `account` when the next login begins.
    pub(crate) next_account: Option<&'static str>,
    pub(crate) nonce: Option<String>,
    /// The age of new ID tokens, in seconds.
    pub(crate) token_age: i64,
    /// Responses that each replace one normal response for their path.
    overrides: Vec<(&'static str, (u16, Value))>,
    requests: Vec<RecordedRequest>,
    url: String,
}

impl FakeCluster {
    pub(crate) fn start() -> Self {
        let (config, ca) =
            tls_config(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State {
            account: "alice",
            url: url.clone(),
            ..State::default()
        }));

        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let _ = tcp.set_nodelay(true);
                let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
                let state = Arc::clone(&shared);
                thread::spawn(move || serve(StreamOwned::new(tls, tcp), &state));
            }
        });
        Self { url, ca, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn respond_once(&self, path: &'static str, response: (u16, Value)) {
        self.state().overrides.push((path, response));
    }

    pub(crate) fn refuse_once(&self, code: &str) {
        self.respond_once(path::CERTIFICATES, problem(403, code, ""));
    }

    /// The bodies of the requests for this path so far.
    pub(crate) fn requests(&self, path: &str) -> Vec<String> {
        let state = self.state();
        let requests = state.requests.iter().filter(|request| request.path == path);
        requests
            .map(|request| String::from_utf8_lossy(&request.body).into())
            .collect()
    }

    /// A machine that has a terminal but no browser, and trusts this cluster.
    pub(crate) fn home(&self) -> FakeHome {
        let mut home = FakeHome::new(&self.url, true);
        home.settings.has_browser = false;
        home.trust(|trusted| {
            trusted.certificate_authority = Some(self.ca.clone());
            trusted.identity_provider.issuer = self.url.clone();
            trusted.identity_provider.certificate_authority = Some(self.ca.clone());
        });
        home
    }

    /// Alice's session from `age` seconds ago, with the refresh token `first`.
    pub(crate) fn session(&self, age: i64) -> Session {
        let mut session = session(age);
        session.refresh_token = Some(Token::new("first".into()));
        session.token_endpoint = format!("{}{TOKEN_PATH}", self.url);
        session
    }
}

fn serve(mut stream: StreamOwned<ServerConnection, TcpStream>, state: &Mutex<State>) {
    while let Some(request) = read_request(&mut stream) {
        let (status, body) = state.lock().unwrap().respond(request);
        if status != NO_RESPONSE.0 {
            let body = body.to_string();
            let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}", body.len());
            let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
        }
    }
}

impl State {
    fn respond(&mut self, request: RecordedRequest) -> (u16, Value) {
        let position = self
            .overrides
            .iter()
            .position(|(path, _)| *path == request.path);
        let response = match (position, request.path.as_str()) {
            (Some(index), _) => self.overrides.remove(index).1,
            (None, path::CLUSTER) => (200, self.cluster_info()),
            (None, path::CERTIFICATES) => (201, self.certificate(&request.body)),
            (None, "/.well-known/openid-configuration") => (200, self.metadata()),
            (None, "/device") => (200, self.device_code(&request.body)),
            (None, TOKEN_PATH) => (200, self.tokens()),
            (None, _) => problem(404, "not_found", ""),
        };

        self.requests.push(request);
        response
    }

    pub(crate) fn cluster_info(&self) -> Value {
        let mut info = info();
        info.url.clone_from(&self.url);
        info.server_time = seconds_ago(0).format(&Rfc3339).unwrap();
        info.purposes = vec!["read".into()];
        info.identity_providers[0].issuer.clone_from(&self.url);
        info.identity_providers[0].flows = vec![Flow::Browser, Flow::Device, Flow::Workload];
        json!(info)
    }

    fn metadata(&self) -> Value {
        json!({
            "issuer": self.url,
            "authorization_endpoint": format!("{}/authorize", self.url),
            "device_authorization_endpoint": format!("{}/device", self.url),
            "token_endpoint": format!("{}{TOKEN_PATH}", self.url),
        })
    }

    fn device_code(&mut self, body: &[u8]) -> Value {
        let mut form: HashMap<_, _> = form_urlencoded::parse(body).into_owned().collect();
        self.nonce = form.remove("nonce");
        self.account = self.next_account.take().unwrap_or(self.account);
        json!({
            "device_code": "d",
            "user_code": "u",
            "verification_uri": self.url,
            "expires_in": 600,
        })
    }

    fn tokens(&mut self) -> Value {
        let iat = seconds_ago(self.token_age).unix_timestamp();
        let claims = json!({
            "iss": self.url, "aud": "gatepass", "sub": self.account,
            "iat": iat, "exp": iat + 3600, "nonce": self.nonce.take(),
        });
        let parts = [json!({"alg": "RS256"}), claims, json!("signature")];
        let parts = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));

        json!({
            "access_token": "a", "token_type": "Bearer",
            "refresh_token": "rotated", "id_token": parts.join("."),
        })
    }

    fn certificate(&self, body: &[u8]) -> Value {
        let request: CertificateRequest = serde_json::from_slice(body).unwrap();
        let csr = pem::parse(request.csr).unwrap();
        let (_, csr) = X509CertificationRequest::from_der(csr.contents()).unwrap();
        let key = csr
            .certification_request_info
            .subject_pki
            .subject_public_key;

        let mut params = CertificateParams::default();
        params.not_after = seconds_ago(-600);
        let ca = Issuer::new(
            CertificateParams::default(),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        );
        let certificate = params.signed_by(&Point(&key.data), &ca).unwrap();

        json!(CertificateResponse {
            certificate: certificate.pem(),
            credential_id: credential_id(certificate.der()),
            pass: Some("gateway token".into()),
            server_time: seconds_ago(0).format(&Rfc3339).unwrap(),
            session_end: seconds_ago(-3600).format(&Rfc3339).unwrap(),
            ..issuer_response(self.account)
        })
    }
}

struct Point<'a>(&'a [u8]);

impl PublicKeyData for Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        x509_algorithm(KeyAlgorithm::of_point(self.0).unwrap())
    }
}
