//! Fixtures for tests that go through the real router. Each way to reject a request has one test,
//! which checks the exact status and error code. Checks that several routes share are tested
//! through `/v1/certificates`: ID tokens in `exchange/token.rs`, and proofs of possession in
//! `exchange/proof.rs`. The JWS parser's unit tests cover JWS syntax in detail.

mod audit;
mod authorize;
mod backchannel;
mod browser;
mod exchange;
mod gateway;
mod http;
mod incidents;
mod logout;
mod simulation;
mod sudo;
mod web;

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use fakes::{ClientSession, CsrKey, Idp};
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::revocation::Revocation;
use gatepass_core::policy::key_rotation::{self, Keys, Rotation, VerifyingKeys};
use gatepass_core::policy::revocation::{CacheWriter, Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::id_token::KeySet;
use gatepass_enforcement::audit::AuditLog;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::fake::FakeApiServer;
use gatepass_enforcement::testing::MemorySink;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::*;
use crate::cli::{Cli, Command};
use crate::config::active::ActiveConfig;
use crate::config::{Configuration, LoadedKeys, RuntimeConfig};
use crate::notifications::Outbox;
use crate::oidc::jwks::JwksSources;

pub(crate) const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
pub(super) const ISSUER: &str = "https://idp.test";
pub(super) const OTHER_ISSUER: &str = "https://other-idp.test";
pub(super) const URL: &str = "https://gatepass.test:8443";
pub(super) const CLIENT: &str = "gatepass";

pub(super) static IDP: LazyLock<Idp> = LazyLock::new(|| Idp::new(ISSUER));
pub(super) static OTHER_IDP: LazyLock<Idp> = LazyLock::new(|| Idp::new(OTHER_ISSUER));
static CSR: LazyLock<String> = LazyLock::new(|| fakes::csr(CsrKey::P256));

/// An issuer as `init` configures it, with the changes a test makes to `issuer.yaml`.
pub(crate) struct TestIssuer {
    pub(crate) app: Arc<App>,
    pub(crate) cache: Arc<CacheWriter>,
    pub(super) audit_sink: MemorySink,
    pub(crate) clock: Arc<AtomicI64>,
    pub(super) ca_pem: String,
    pub(crate) outbox: Outbox,
    pub(crate) api_server: FakeApiServer,
    cluster_id: String,
    dir: tempfile::TempDir,
}

impl TestIssuer {
    pub(crate) fn new() -> Self {
        Self::configured(|yaml| yaml)
    }

    pub(crate) fn configured(change: impl Fn(String) -> String) -> Self {
        Self::with_sink(change, MemorySink::default())
    }

    pub(super) fn with_sink(change: impl Fn(String) -> String, audit_sink: MemorySink) -> Self {
        // Ignore the error if another test has already installed the rustls crypto provider.
        drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let arguments = [
            "gatepass-issuer",
            "init",
            "--dir",
            path,
            "--url",
            URL,
            "--idp",
            ISSUER,
            "--client-id",
            CLIENT,
            "--username-claim",
            "preferred_username",
            "--username-prefix",
            "idp:",
            "--groups-claim",
            "groups",
        ];
        let Command::Init(options) = <Cli as clap::Parser>::parse_from(arguments).command else {
            panic!()
        };
        crate::commands::init::init(&options, NOW).unwrap();
        let config_path = dir.path().join("issuer.yaml");
        std::fs::write(
            &config_path,
            change(std::fs::read_to_string(&config_path).unwrap()),
        )
        .unwrap();
        let config = RuntimeConfig::load(&config_path, NOW).unwrap();
        let keys = JwksSources::with_keys(config.cluster.idps(), |issuer| {
            let idp = if issuer == ISSUER { &*IDP } else { &*OTHER_IDP };
            Some(KeySet::parse(idp.jwks().to_string().as_bytes()).unwrap())
        });
        let cluster_id = config.cluster.id.clone();
        let cache = Arc::new(RevocationCache::new(config.mode).1);
        let active = ActiveConfig {
            webhook_clients: ["kube-apiserver".to_owned()].into(),
            ..ActiveConfig::new(config, Arc::new(keys))
        };
        cache.mark_synced(NOW);
        let clock = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&clock);
        let clock_fn: Clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::Relaxed)));
        let api_server = FakeApiServer::default();
        let clients = api_server.clients(&clock_fn);
        let shared_config = Arc::new(ArcSwap::from_pointee(active));
        let audit = AuditLog::start(audit_sink.clone()).unwrap().0;
        let (mut app, outbox) =
            App::new(shared_config, Arc::clone(&cache), &clients, audit, clock_fn);
        app.body_timeout = Duration::from_secs(1);
        let ca_pem = std::fs::read_to_string(dir.path().join("ca.crt")).unwrap();
        Self {
            app: Arc::new(app),
            cache,
            audit_sink,
            clock,
            ca_pem,
            outbox,
            api_server,
            cluster_id,
            dir,
        }
    }

    /// Replaces the replica with one that has not read the revocations yet.
    pub(super) fn restart(&mut self) {
        self.restart_with_clock(Arc::clone(&self.app.clock));
    }

    pub(super) fn restart_with_clock(&mut self, clock: Clock) {
        self.cache = Arc::new(RevocationCache::new(Mode::BestEffort).1);
        let (app, outbox) = App::new(
            Arc::clone(&self.app.config),
            Arc::clone(&self.cache),
            &self.api_server.clients(&self.app.clock),
            self.app.audit.clone(),
            clock,
        );
        (self.app, self.outbox) = (Arc::new(app), outbox);
    }

    /// Activates the cluster settings of a modified `issuer.yaml`. Each call starts from the
    /// original file.
    pub(crate) fn reload(&self, change: impl Fn(String) -> String) {
        let (original_path, changed_path) = (
            self.dir.path().join("issuer.yaml"),
            self.dir.path().join("changed.yaml"),
        );
        std::fs::write(
            &changed_path,
            change(std::fs::read_to_string(original_path).unwrap()),
        )
        .unwrap();
        let mut active = ActiveConfig::clone(&self.app.config.load());
        active.cluster = Arc::new(RuntimeConfig::load(&changed_path, NOW).unwrap().cluster);
        self.app.config.store(Arc::new(active));
    }

    pub(crate) fn config_path(&self) -> std::path::PathBuf {
        self.dir.path().join("issuer.yaml")
    }

    /// The keys in the issuer's files, without a rotation.
    pub(crate) fn keys(&self) -> Keys {
        let read = |name| std::fs::read_to_string(self.dir.path().join(name)).unwrap();
        let verifying = VerifyingKeys {
            ca_certificate: read("ca.crt"),
            marker_key: read("marker.key"),
        };
        Keys {
            signing: key_rotation::IssuerKeySet {
                ca_key: read("ca.key"),
                verifying,
            },
            rotation: Rotation::default(),
        }
    }

    /// The keys at each step of a rotation to `algorithm`, from `idle` to `remove`.
    pub(super) fn rotation_steps(&self, algorithm: KeyAlgorithm) -> [Keys; 5] {
        let new = crate::ca::keys::generate_key_set(algorithm, NOW).unwrap();
        let trust = self.keys().start(new).unwrap();
        let sign = trust.clone().advance(NOW);
        let overlap = sign.clone().advance(NOW);
        [
            self.keys(),
            trust,
            sign,
            overlap.clone(),
            overlap.advance(NOW),
        ]
    }

    /// Activates `keys` as a gateway in a pod does, with the issuer's directory as the copy of the
    /// Secret.
    pub(crate) fn load_keys(
        &self,
        keys: &Keys,
        change: impl FnOnce(&mut Configuration),
    ) -> LoadedKeys {
        for (name, text) in [
            ("ca.crt", &keys.signing.verifying.ca_certificate),
            ("ca.key", &keys.signing.ca_key),
            ("marker.key", &keys.signing.verifying.marker_key),
            ("rotation.json", &keys.stored_rotation()),
        ] {
            let path = self.dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
                .unwrap();
        }
        let mut configuration = Configuration::read(&self.config_path()).unwrap();
        configuration.read_rotation(self.dir.path()).unwrap();
        configuration.webhooks = None;
        configuration.cluster.api_server = None;
        change(&mut configuration);
        let config = RuntimeConfig::new(&configuration, (self.app.clock)()).unwrap();
        self.app.config.store(Arc::new(ActiveConfig {
            cluster: Arc::new(config.cluster),
            signer: config.signer,
            keys: config.keys.clone(),
            ..ActiveConfig::clone(&self.app.config.load())
        }));
        config.keys
    }

    /// Returns the revocations stored in the fake API server.
    pub(super) fn stored_revocations(&self) -> Vec<Revocation> {
        self.api_server.revocations()
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Response {
        router(self.app.clone(), None)
            .oneshot(request)
            .await
            .unwrap()
    }

    /// Posts a request with its proof to `/v1/certificates`, as a client would.
    pub(super) async fn exchange(&self, exchange_request: &ExchangeRequest) -> Outcome {
        self.post_to("/v1/certificates", exchange_request).await
    }

    /// Posts a request with its proof to `path`.
    pub(super) async fn post_to(&self, path: &str, exchange_request: &ExchangeRequest) -> Outcome {
        let body = exchange_request.body();
        let mut request = Request::post(path).header("Content-Type", "application/json");
        for proof in exchange_request.proofs_for(path, self.cluster_id(), &body) {
            request = request.header("DPoP", proof);
        }
        Outcome::read(self.send(request.body(Body::from(body)).unwrap()).await).await
    }
}

pub(super) struct Outcome {
    pub(super) status: StatusCode,
    pub(super) body: Value,
}

impl Outcome {
    pub(super) async fn read(response: Response) -> Self {
        let status = response.status();
        assert_eq!(response.headers()["cache-control"], "no-store");
        if status == StatusCode::NO_CONTENT {
            let body = Value::Null;
            return Self { status, body };
        }
        let media_type = if status.is_success() {
            "application/json"
        } else {
            "application/problem+json"
        };
        assert_eq!(response.headers()["content-type"], media_type);
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        Self {
            status,
            body: serde_json::from_slice(&bytes).unwrap(),
        }
    }

    #[track_caller]
    pub(super) fn assert_refused(&self, status: u16, code: &str) {
        assert_eq!(
            (self.status.as_u16(), &self.body["code"]),
            (status, &json!(code)),
            "{}",
            self.body
        );
        assert_eq!(self.body["type"], format!("urn:gatepass:problem:{code}"));
        assert_eq!(self.body["status"], status);
        assert_eq!(self.body["requestId"].as_str().unwrap().len(), 32);
        assert_eq!(self.body["serverTime"], "2026-09-21T14:13:20Z");
        assert!(self.body["title"].is_string() && self.body["detail"].is_string());
    }

    #[track_caller]
    pub(super) fn assert_issued(&self) -> &Value {
        assert_eq!(self.status, StatusCode::CREATED, "{}", self.body);
        &self.body
    }
}

/// A request for a certificate. It is valid unless a test modifies it.
pub(super) struct ExchangeRequest {
    /// The session key, and the salt from which the nonce is derived.
    pub(super) login: ClientSession,
    /// Claims of the ID token.
    pub(super) claims: Value,
    pub(super) alg: &'static str,
    /// If set, sent instead of a token signed over `claims`.
    pub(super) token: Option<String>,
    /// Claims of the login token, which is the session's first ID token and contains the nonce.
    pub(super) login_claims: Option<Value>,
    /// If set, sent instead of a token signed over `login_claims`.
    pub(super) login_token: Option<String>,
    /// Merged into the body; `null` removes a member.
    pub(super) members: Value,
    /// If set, sent instead of the generated body.
    pub(super) raw_body: Option<String>,
    /// Merged into the proof's claims; `null` removes a claim.
    pub(super) proof_claims: Value,
    /// Merged into the proof's header; `null` removes a member.
    pub(super) proof_header: Value,
    /// If set, sent instead of the generated proof.
    pub(super) raw_proofs: Option<Vec<String>>,
}

pub(super) fn claims(login: &ClientSession) -> Value {
    json!({
        "iss": ISSUER, "aud": CLIENT, "sub": "subject-1", "iat": NOW, "exp": NOW.add_seconds(3600),
        "nonce": login.nonce(), "preferred_username": "alice", "groups": ["sre", "dev"],
    })
}

impl ExchangeRequest {
    pub(super) fn new() -> Self {
        let login = ClientSession::new(NOW.to_unix().unsigned_abs());
        Self {
            claims: claims(&login),
            login,
            alg: "ES256",
            token: None,
            login_claims: None,
            login_token: None,
            members: json!({}),
            raw_body: None,
            proof_claims: json!({}),
            proof_header: json!({}),
            raw_proofs: None,
        }
    }

    /// A valid request with `changes` merged into the ID token's claims; `null` removes a claim.
    pub(super) fn with_claims(changes: Value) -> Self {
        let mut exchange_request = Self::new();
        merge(&mut exchange_request.claims, &changes);
        exchange_request
    }

    /// A valid request for an identity provider that omits the nonce from refreshed ID tokens. Only
    /// the login token is then bound to the session key. `changes` is merged into the login token's
    /// claims.
    pub(super) fn with_login_token(changes: Value) -> Self {
        let mut exchange_request = Self::with_claims(json!({"nonce": null}));
        let mut login_claims = claims(&exchange_request.login);
        merge(&mut login_claims, &changes);
        exchange_request.login_claims = Some(login_claims);
        exchange_request
    }

    pub(super) fn with_proof_claims(changes: Value) -> Self {
        Self {
            proof_claims: changes,
            ..Self::new()
        }
    }

    pub(super) fn with_members(members: Value) -> Self {
        Self {
            members,
            ..Self::new()
        }
    }

    pub(super) fn with_token(token: String) -> Self {
        Self {
            token: Some(token),
            ..Self::new()
        }
    }

    pub(super) fn body(&self) -> String {
        if let Some(raw) = &self.raw_body {
            return raw.clone();
        }
        let token = self
            .token
            .clone()
            .unwrap_or_else(|| IDP.sign(self.alg, &self.claims));
        let mut body = json!({"idToken": token, "csr": *CSR});
        let login_token = self
            .login_claims
            .as_ref()
            .map(|claims| IDP.sign(self.alg, claims));
        if let Some(token) = self.login_token.clone().or(login_token) {
            body["loginToken"] = token.into();
        }
        merge(&mut body, &self.members);
        body.to_string()
    }

    fn proofs(&self, cluster_id: &str, body: &str) -> Vec<String> {
        self.proofs_for("/v1/certificates", cluster_id, body)
    }

    fn proofs_for(&self, path: &str, cluster_id: &str, body: &str) -> Vec<String> {
        if let Some(raw) = &self.raw_proofs {
            return raw.clone();
        }
        let url = format!("{URL}{path}");
        let mut claims = self
            .login
            .proof_claims(&url, cluster_id, body.as_bytes(), NOW.to_unix());
        merge(&mut claims, &self.proof_claims);
        let mut header = self.login.key.proof_header();
        merge(&mut header, &self.proof_header);
        vec![self.login.key.proof_with_header(&header, &claims)]
    }
}

/// Merges `changes` into `target`; `null` removes a member.
pub(super) fn merge(target: &mut Value, changes: &Value) {
    for (name, value) in changes.as_object().unwrap() {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(name);
        } else {
            target[name] = value.clone();
        }
    }
}

/// Sends one request to a fresh issuer and expects a refusal.
pub(super) async fn assert_refusal(exchange_request: ExchangeRequest, status: u16, code: &str) {
    TestIssuer::new()
        .exchange(&exchange_request)
        .await
        .assert_refused(status, code);
}

/// An issuer with a second provider, whose usernames have the prefix `other:`.
pub(super) fn issuer_with_two_providers() -> TestIssuer {
    TestIssuer::configured(|yaml| with_second_provider(&yaml))
}

pub(super) fn with_second_provider(yaml: &str) -> String {
    let second_provider = format!(
        "  - issuer: {{url: {OTHER_ISSUER}, audiences: [{CLIENT}]}}\n    claimMappings:\n      \
         username: {{claim: preferred_username, prefix: 'other:'}}\n\n# Signs client"
    );
    yaml.replacen("\n# Signs client", &second_provider, 1)
}
