//! A gateway with every feature turned on, and one open stream of each kind. No stream is renewed.
//! Regular credentials expire after 600 s, and the grace period is 30 s.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use fakes::quorum::Quorum;
use gatepass_enforcement::gateway::Rejection;

use super::super::recording::LEAVER;
use super::super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    JobWatch,
    RecordedShell,
    UnrecordedShell,
    BearerWatch,
    SudoShell,
    BrowserWatch,
    EmergencyShell,
}

/// The names that `revoke` takes as seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    User,
    Group,
    Job,
    JobUid,
}

/// The path of a key, in which a list without an index stands for its first item, and a new value.
pub(super) type Edit = (&'static str, Value);

pub(super) struct Scene {
    fixture: GatewayFixture,
    pub(super) original: Value,
    original_config: Arc<ActiveConfig>,
    clients: Vec<Client>,
    /// An installation with other keys and certificates.
    pub(super) other: TestIssuer,
}

struct Client {
    stream: Stream,
    token: Option<String>,
    certificate: Option<Vec<u8>>,
    connection: Connection,
    open_response: Option<Response>,
}

impl Stream {
    fn path(self) -> String {
        let namespace = match self {
            Self::JobWatch | Self::BearerWatch | Self::BrowserWatch => {
                return "/api/v1/pods?watch=1".into();
            }
            Self::RecordedShell => "recorded",
            Self::UnrecordedShell => "unrecorded",
            Self::SudoShell | Self::EmergencyShell => "other",
        };
        format!("/api/v1/namespaces/{namespace}/pods/web/exec?command=sh")
    }
}

fn with_every_feature(yaml: &str, kit: &Path) -> String {
    let mut config: Value = serde_saphyr::from_str(yaml).unwrap();
    let streams = json!({"requireRenewal": false, "renewalGrace": "30s"});
    merge(
        &mut config,
        &json!({
            "gateway": {"bearerTokens": "always", "streams": streams},
            "sudo": [{"role": "debug", "for": ["dev"]}],
            "breakGlass": [{"kit": kit}],
            "web": {"clientId": "browsers"},
            "recording": {
                "storage": "store",
                "recipients": [LEAVER],
                "only": {"namespaces": ["recorded"]},
                "mode": "bestEffort",
            },
        }),
    );
    config["listen"]["tls"]["certificate"] = "serving-ca.crt".into();

    let provider = &mut config["authentication"]["jwt"][0];
    provider["claimMappings"]["uid"] = json!({"expression": "'' + claims.sub"});
    provider["issuer"]["audiences"] = json!([CLIENT, "jobs", "spare", "unused"]);
    merge(
        provider,
        &json!({
            "clients": [
                {"clientId": CLIENT},
                {"clientId": "jobs", "flows": ["workload"], "binding": "off"},
                {"clientId": "spare"},
            ],
            "claimValidationRules": [
                {"claim": "iss", "requiredValue": ISSUER},
                {"expression": "has(claims.sub)"},
            ],
            "userValidationRules": [{"expression": "user.username != 'root'"}],
        }),
    );
    config.to_string()
}

impl Scene {
    pub(super) async fn open() -> Self {
        let (other, quorum) = (TestIssuer::new(), Quorum::new(URL, None));
        let kit = other.dir.path().join("prod.kit");
        std::fs::write(&kit, quorum.kit.file_contents()).unwrap();
        let issuer = TestIssuer::configured(|yaml| with_every_feature(&yaml, &kit));
        let original = std::fs::read_to_string(issuer.config_path()).unwrap();
        let fixture = GatewayFixture::with_connection_limit(issuer, 100, |_| Router::new()).await;

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let emergency = quorum.sign(key.public_key_raw(), NOW.add_seconds(3000).to_unix());
        let (_, emergency) = parse_x509_pem(emergency.pem.as_bytes()).unwrap();
        let mut clients = Vec::from(
            log_in(&fixture)
                .await
                .map(|(stream, token)| Client::new(stream, Some(token), None)),
        );
        clients.push(Client::new(
            Stream::EmergencyShell,
            None,
            Some(emergency.contents),
        ));

        Self {
            original_config: fixture.issuer.app.config.load_full(),
            fixture,
            original: serde_json::from_str(&original).unwrap(),
            clients,
            other,
        }
    }

    /// Writes a file beside the other installation's, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.other_file(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    pub(super) fn other_file(&self, name: &str) -> PathBuf {
        self.other.dir.path().join(name)
    }

    /// Starts a replica with the original file, and opens every stream there.
    pub(super) async fn reopen(&mut self) {
        let original = Arc::clone(&self.original_config);
        self.fixture.issuer.app.config.store(original);
        self.restart();

        for client in &mut self.clients {
            let response = client.request(&self.fixture, &client.stream.path()).await;
            client.open_response = Some(response.unwrap());
        }
    }

    pub(super) fn restart(&mut self) {
        self.fixture.issuer.restart();
        self.set_clock(0);
        let services = self.fixture.issuer.app.for_gateway();
        let gateway = Gateway::new(services, &self.fixture.client_config, 100, None);
        self.fixture.gateway = Arc::new(gateway.unwrap());

        for client in &mut self.clients {
            *client = Client::new(
                client.stream,
                client.token.take(),
                client.certificate.take(),
            );
        }
    }

    pub(super) fn reload(&self, edits: &[Edit]) {
        let mut config = self.original.clone();
        for (path, value) in edits {
            *path.split('.').fold(&mut config, child) = value.clone();
        }

        let issuer = &self.fixture.issuer;
        std::fs::write(issuer.config_path(), config.to_string()).unwrap();
        let config = RuntimeConfig::load(&issuer.config_path(), NOW);
        let config = config.unwrap_or_else(|error| panic!("{edits:?}: {error}"));
        let jwks = Arc::clone(&issuer.app.config.load().jwks);
        let active = ActiveConfig::new(config, jwks);
        issuer.app.config.store(Arc::new(active));
    }

    /// The setting for which a draining replica with the original file would end its drain.
    pub(super) fn stricter_setting(&self) -> Option<&'static str> {
        let current = &self.fixture.issuer.app.config.load().stream_policy;
        let original = &self.original_config.stream_policy;
        original.stricter_setting(current, NOW)
    }

    /// The streams that are closed so many seconds after their credentials were issued.
    pub(super) fn closed_after(&self, seconds: i64) -> BTreeSet<Stream> {
        self.set_clock(seconds);
        self.fixture.gateway.reauthorize();

        let clients = self.clients.iter();
        let closed = clients.filter(|client| client.connection.handle().is_cancelled());
        closed.map(|client| client.stream).collect()
    }

    /// What the gateway does with each client's next request, on the connection that it has.
    pub(super) async fn decisions(&self) -> Vec<Option<Rejection>> {
        let mut decisions = Vec::new();
        for client in &self.clients {
            decisions.push(client.request(&self.fixture, "/api").await.err());
        }
        decisions
    }

    pub(super) fn remembered_names(&self) -> BTreeSet<Name> {
        let names = [
            (Name::User, Target::User("idp:alice".into())),
            (Name::Group, Target::Group("sre".into())),
            (Name::Job, Target::User("idp:job".into())),
            (Name::JobUid, Target::Uid("job".into())),
        ];

        let statuses = &self.fixture.issuer.app.statuses;
        let seen = names.iter().filter(|(_, name)| statuses.has_seen(name));
        seen.map(|(name, _)| *name).collect()
    }

    fn set_clock(&self, seconds: i64) {
        let (issuer, now) = (&self.fixture.issuer, NOW.add_seconds(seconds));
        issuer.clock.store(now.to_unix(), Ordering::Relaxed);
        issuer.cache.mark_synced(now);
    }
}

fn child<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    match name.parse::<usize>() {
        Ok(index) => &mut parent[index],
        Err(_) if parent.is_array() => &mut parent[0][name],
        Err(_) => &mut parent[name],
    }
}

/// Returns a token for each stream that needs a login.
async fn log_in(fixture: &GatewayFixture) -> [(Stream, String); 6] {
    let issuer = &fixture.issuer;
    let member = |outcome: Outcome, name| outcome.assert_issued()[name].as_str().unwrap().into();

    let job = json!({"aud": "jobs", "sub": "job", "preferred_username": "job", "nonce": null});
    let job = issuer.exchange(&ExchangeRequest::with_claims(job)).await;

    let with_bearer_token = ExchangeRequest::with_proof_claims(json!({"bearerToken": true}));
    let bearer = issuer.exchange(&with_bearer_token).await;

    let mut requester = sudo::test_user(issuer, "bob", &["dev"]);
    let request_id = requester.request_role("debug").await;
    let elevated = requester.request_token(&request_id).await;

    let cookie = browser::log_in(issuer, "nonce", json!({}), None).await;

    [
        (Stream::JobWatch, member(job, "pass")),
        (Stream::RecordedShell, fixture.gateway_token.clone()),
        (Stream::UnrecordedShell, fixture.gateway_token.clone()),
        (Stream::BearerWatch, member(bearer, "bearerToken")),
        (Stream::SudoShell, member(elevated, "pass")),
        (Stream::BrowserWatch, cookie.unwrap()),
    ]
}

impl Client {
    fn new(stream: Stream, token: Option<String>, certificate: Option<Vec<u8>>) -> Self {
        let connection = match &certificate {
            Some(der) => Connection::new(
                ClientCertificate::parse(der),
                None,
                ConnectionHandle::default(),
            ),
            None => connection_with_key(Some(&csr_key_id())),
        };

        Self {
            stream,
            token,
            certificate,
            connection,
            open_response: None,
        }
    }

    async fn request(&self, fixture: &GatewayFixture, path: &str) -> Result<Response, Rejection> {
        let remote = RemoteAddr(SocketAddr::from(([203, 0, 113, 9], 1234)));
        let mut request = Request::get(path)
            .extension(self.connection.clone())
            .extension(remote);
        if path.contains("/exec") {
            request = request.header("upgrade", "websocket");
        }

        let mut source = CredentialSource::TokenOrCertificate;
        match &self.token {
            Some(token) if self.stream == Stream::BrowserWatch => {
                source = CredentialSource::Cookie;
                request = request.header("cookie", cookie_with(token));
            }
            Some(token) => request = request.header("authorization", format!("Bearer {token}")),
            None => {}
        }

        let request = request.body(Body::empty()).unwrap();
        Arc::clone(&fixture.gateway).forward(request, source).await
    }
}

fn cookie_with(token: &str) -> String {
    let mut headers = HeaderMap::new();
    cookie::set_token(&mut headers, token);

    let with_attributes = headers["set-cookie"].to_str().unwrap();
    with_attributes.split(';').next().unwrap().to_owned()
}
