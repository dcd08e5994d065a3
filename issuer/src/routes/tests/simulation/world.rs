//! Two clusters with two replicas each. The routers, the view, the gateway and the rules of
//! `revoke` are real. The API servers, the identity providers, the network and the clock are fake.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::request::Builder;
use axum::http::{Request, Response, StatusCode};
use fakes::{ClientSession, Idp};
use futures_util::future::join_all;
use futures_util::{FutureExt as _, stream};
use gatepass_api::gateway::renewal::INTERMEDIATE_SESSIONS_HEADER;
use gatepass_api::revocation::spread::{ReportedAccount, Spread, companion, to_object};
use gatepass_api::revocation::stored::{REPLACEMENT_PREFIX, StoredRevocation};
use gatepass_api::revocation::verdict::Report;
use gatepass_api::revocation::{Revocation, RevocationSpec, Target, lift};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::revocation::{Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::{AuditLog, Sink};
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::gateway::Gateway;
use gatepass_enforcement::kubernetes::fake::FakeApiServer;
use gatepass_transport::api_server::ApiServer;
use gatepass_transport::server::{ClientCertificate, Connection, ConnectionHandle, RemoteAddr};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

use super::event::{ClusterName, ENDLESS, Incident, Policy, Replica, User};
use super::model::{Claims, Command};
use crate::accounts::{AccountRecord, Accounts};
use crate::app::App;
use crate::config::active::ActiveConfig;
use crate::routes::router;
use crate::routes::tests::gateway::csr_key_id;
use crate::routes::tests::{
    CLIENT, CSR, IDP, NOW, OTHER_IDP, TestIssuer, URL, with_second_provider,
};
use crate::statuses::StatusReporter;

/// How long replicas need to confirm their revocations after the clock has jumped, in seconds.
const RESYNC_TIME: i64 = 5;
/// The same once there has been an incident, during which a list can take over 20 seconds.
const SLOW_RESYNC_TIME: i64 = 45;
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// All histories share the configurations and the audit log's thread, which are slow to create.
/// There is one configuration for each cluster and policy.
static CONFIGS: LazyLock<[[Arc<ActiveConfig>; 3]; 2]> = LazyLock::new(|| {
    [
        "{streams: {renewalGrace: 30s}}",
        "{streams: {requireRenewal: false}}",
    ]
    .map(|gateway| {
        let issuer = TestIssuer::configured(|yaml| {
            let yaml = with_second_provider(&yaml)
                .replace("claimMappings:", "claimMappings:\n      uid: {claim: oid}");
            format!("{yaml}gateway: {gateway}\n")
        });
        Policy::ALL.map(|policy| {
            issuer.reload(|yaml| with_policy(yaml, policy));
            issuer.app.config.load_full()
        })
    })
});
static AUDIT_LOG: LazyLock<AuditLog> = LazyLock::new(|| AuditLog::start(Discard).unwrap().0);
static KEY_ID: LazyLock<String> = LazyLock::new(csr_key_id);

fn with_policy(yaml: String, policy: Policy) -> String {
    match policy {
        Policy::Original => yaml,
        Policy::RefusesAnn => {
            let rule = format!("claims.sub != '{}'", User::Ann.subject());
            let rules = format!("claimValidationRules: [{{expression: {rule:?}}}]");
            yaml.replacen("claimMappings:", &format!("{rules}\n    claimMappings:"), 1)
        }
        Policy::PrefixesGroups => yaml.replace(r#"prefix: """#, r#"prefix: "new:""#),
    }
}

fn config(cluster: ClusterName, policy: Policy) -> Arc<ActiveConfig> {
    Arc::clone(&CONFIGS[cluster as usize][policy as usize])
}

struct Discard;

impl Sink for Discard {
    fn write_lines(&mut self, _: &[u8]) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) struct World {
    clock: Clock,
    /// The seconds that the clock has jumped.
    skipped: Arc<AtomicI64>,
    resync_time: i64,
    api_servers: [FakeApiServer; 2],
    replicas: BTreeMap<Replica, Process>,
    revocation_count: usize,
    refusals: RefCell<Vec<(Replica, StatusCode)>>,
}

/// A running replica. Dropping it stops its tasks.
struct Process {
    link: FakeApiServer,
    app: Arc<App>,
    gateway: Arc<Gateway>,
    router: Router,
    _revocation_tasks: JoinSet<()>,
    reauthorization_task: JoinSet<()>,
}

/// A gateway token that a replica has issued.
pub(super) struct Token {
    text: String,
    pub(super) verified: GatewayCredential,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum StreamKind {
    Log,
    Watch,
}

impl StreamKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => "followed log",
            Self::Watch => "watch",
        }
    }

    fn path(self) -> &'static str {
        match self {
            Self::Log => "/api/v1/namespaces/shop/pods/web/log?follow=true",
            Self::Watch => "/api/v1/namespaces/shop/pods?watch=true",
        }
    }
}

/// The client's end of a stream.
pub(super) struct OpenStream {
    pub(super) kind: StreamKind,
    connection: Connection,
    body: Body,
    has_error_event: bool,
}

impl OpenStream {
    /// A followed log is cut off. A watch ends with an event that tells the user why.
    pub(super) fn is_closed(&mut self) -> bool {
        if self.kind == StreamKind::Log {
            return self.connection.handle().is_cancelled();
        }

        if let Some(Some(Ok(frame))) = self.body.frame().now_or_never() {
            let event: Value = serde_json::from_slice(frame.data_ref().unwrap()).unwrap();
            self.has_error_event = event["type"] == "ERROR";
        }
        self.has_error_event
    }
}

fn endless_response() -> Response<Body> {
    let body = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
    let response = Response::builder().header("content-type", "application/json");
    response.body(body).unwrap()
}

pub(super) fn provider(user: User) -> &'static Idp {
    if user == User::Kim { &OTHER_IDP } else { &IDP }
}

impl Process {
    fn start(config: Arc<ActiveConfig>, link: FakeApiServer, clock: &Clock) -> Self {
        let config = Arc::new(ArcSwap::new(config));
        let (_, cache) = RevocationCache::new(Mode::BestEffort);
        let clients = link.clients(clock);
        let (app, _outbox) = App::new(
            config,
            cache.into(),
            &clients,
            AUDIT_LOG.clone(),
            Arc::clone(clock),
        );
        let app = Arc::new(app);
        app.statuses.mark_enforced();
        let gateway = Gateway::with_api_server(
            app.for_gateway(),
            ApiServer::fake(|_| endless_response()),
            1000,
            None,
        );
        let gateway = Arc::new(gateway);
        let record = AccountRecord::new(clients.slow.client, "gatepass", "cluster".into());
        let mut tasks = JoinSet::from_iter([app.watch_revocations()]);
        tasks.spawn(Arc::clone(&app.statuses).sync_accounts_forever(record));
        let mut process = Self {
            router: router(app.clone(), Some(Arc::clone(&gateway))),
            _revocation_tasks: tasks,
            reauthorization_task: JoinSet::new(),
            link,
            app,
            gateway,
        };
        process.start_reauthorization();
        process
    }

    fn start_reauthorization(&mut self) {
        self.reauthorization_task
            .spawn(Arc::clone(&self.gateway).reauthorize_streams());
    }
}

/// The clusters.
impl World {
    /// Requires a runtime whose clock is paused.
    pub(super) fn new() -> Self {
        let start = Instant::now();
        let skipped = Arc::new(AtomicI64::new(0));
        let clock: Clock = Arc::new({
            let skipped = Arc::clone(&skipped);
            move || NOW.add_seconds(skipped.load(Ordering::Relaxed)) + start.elapsed()
        });
        let api_servers = <[FakeApiServer; 2]>::default();
        let replicas = ClusterName::ALL
            .into_iter()
            .flat_map(ClusterName::replicas)
            .map(|replica| {
                let link = api_servers[replica.0 as usize].new_link();
                let config = config(replica.0, Policy::default());
                (replica, Process::start(config, link, &clock))
            });
        Self {
            replicas: replicas.collect(),
            clock,
            skipped,
            resync_time: RESYNC_TIME,
            api_servers,
            revocation_count: 0,
            refusals: RefCell::default(),
        }
    }

    pub(super) fn now(&self) -> i64 {
        (self.clock)().to_unix()
    }

    /// Lets time pass. Most of a long wait is a jump of the clock, during which the replicas would
    /// only have confirmed their revocations.
    pub(super) async fn wait(&mut self, seconds: i64) {
        let run_for = |seconds: i64| sleep(Duration::from_secs(seconds.unsigned_abs()));
        if seconds <= self.resync_time {
            return run_for(seconds).await;
        }
        for process in self.replicas.values_mut() {
            process.reauthorization_task.shutdown().await;
        }
        self.skipped
            .fetch_add(seconds - self.resync_time, Ordering::Relaxed);
        run_for(self.resync_time).await;
        self.replicas
            .values_mut()
            .for_each(Process::start_reauthorization);
    }

    pub(super) fn restart(&mut self, replica: Replica) {
        let link = self.replicas[&replica].link.clone();
        let process = Process::start(self.config_of(replica), link, &self.clock);
        self.replicas.insert(replica, process);
    }

    pub(super) fn reload(&self, replica: Replica, policy: Policy) {
        let active = &self.replicas[&replica].app.config;
        active.store(config(replica.0, policy));
    }

    fn config_of(&self, replica: Replica) -> Arc<ActiveConfig> {
        self.replicas[&replica].app.config.load_full()
    }

    pub(super) fn set_cut_off(&self, replica: Replica, is_cut_off: bool) {
        self.replicas[&replica].link.set_cut_off(is_cut_off);
    }

    pub(super) fn set_incident(&mut self, replica: Replica, incident: Incident) {
        self.resync_time = SLOW_RESYNC_TIME;
        self.replicas[&replica].link.set_incident(incident);
    }
}

/// The users' requests.
impl World {
    pub(super) async fn request_certificate(
        &self,
        key: &ClientSession,
        claims: &Claims,
        replica: Replica,
    ) -> Option<Token> {
        let body = json!({"idToken": id_token(key, claims), "csr": *CSR});
        let issued = self
            .post(replica, "/v1/certificates", &body, Some(key))
            .await?;
        let text = issued["pass"].as_str().unwrap().to_owned();
        let verified = self
            .config_of(replica)
            .cluster
            .authenticate_token(&text)
            .unwrap();
        Some(Token { text, verified })
    }

    /// Renews the streams of the token's session, or of the session of `earlier`. If the replica
    /// accepts that, returns the number of streams that it has renewed.
    pub(super) async fn renew_streams(
        &self,
        token: &Token,
        earlier: Option<&Token>,
        intermediates: &[&Token],
        replica: Replica,
    ) -> Option<usize> {
        let mut body = json!({"token": token.text});
        if let Some(earlier) = earlier {
            body["earlierSession"] = earlier.verified.session_id().into();
        }

        let mut request = Request::post("/v1/renewals/here");
        for token in intermediates {
            request = request.header(INTERMEDIATE_SESSIONS_HEADER, token.verified.session_id());
        }

        let response = self.send_json(replica, request, body.to_string()).await?;
        let (_replica_id, count): (u64, usize) = serde_json::from_value(response).unwrap();
        Some(count)
    }

    /// Returns whether the logout succeeded.
    pub(super) async fn log_out(
        &self,
        key: &ClientSession,
        claims: &Claims,
        replica: Replica,
    ) -> bool {
        let body = json!({"token": id_token(key, claims)});
        self.post(replica, "/v1/logout", &body, Some(key))
            .await
            .is_some()
    }

    pub(super) async fn open_stream(
        &self,
        token: &Token,
        replica: Replica,
        kind: StreamKind,
    ) -> Option<OpenStream> {
        let certificate = ClientCertificate {
            der: Box::default(),
            key_id: KEY_ID.clone(),
        };
        let connection = Connection::new(Some(certificate), None, ConnectionHandle::default());
        let request = Request::get(kind.path())
            .header("authorization", format!("Bearer {}", token.text))
            .extension(connection.clone())
            .extension(RemoteAddr(SocketAddr::from(([203, 0, 113, 9], 1234))));
        let response = self
            .send(replica, request.body(Body::empty()).unwrap())
            .await?;
        Some(OpenStream {
            connection,
            kind,
            body: response.into_body(),
            has_error_event: false,
        })
    }

    /// Whether the gateway would refuse a request. A real one would change the history, because the
    /// replica learns the user from it.
    pub(super) fn would_refuse(&self, token: &Token, replica: Replica) -> bool {
        let app = &self.replicas[&replica].app;
        let cluster = &self.config_of(replica).cluster;
        cluster
            .authorize_new_request(&token.verified, &app.revocations, (self.clock)())
            .is_err()
    }

    /// The status of each request that has failed since the previous call.
    pub(super) fn take_refusals(&self) -> Vec<(Replica, StatusCode)> {
        self.refusals.take()
    }

    async fn post(
        &self,
        replica: Replica,
        path: &str,
        body: &Value,
        key: Option<&ClientSession>,
    ) -> Option<Value> {
        let body = body.to_string();
        let mut request = Request::post(path);
        if let Some(key) = key {
            let cluster_id = &self.config_of(replica).cluster.id;
            let proof = key.proof(
                &format!("{URL}{path}"),
                cluster_id,
                body.as_bytes(),
                self.now(),
            );
            request = request.header("dpop", proof);
        }
        self.send_json(replica, request, body).await
    }

    async fn send_json(&self, replica: Replica, request: Builder, body: String) -> Option<Value> {
        let request = request.header("content-type", "application/json");
        let response = self
            .send(replica, request.body(body.into()).unwrap())
            .await?;
        let body = response.into_body().collect().await.unwrap().to_bytes();
        Some(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Returns the response if it is a success.
    async fn send(&self, replica: Replica, request: Request<Body>) -> Option<Response<Body>> {
        let mut response = pin!(self.replicas[&replica].router.clone().oneshot(request));
        // Keep the runtime busy. An idle one would advance the clock to the request's timeout while
        // the audit log's thread is writing.
        loop {
            if let Some(Ok(response)) = response.as_mut().now_or_never() {
                if response.status().is_success() {
                    return Some(response);
                }
                self.refusals
                    .borrow_mut()
                    .push((replica, response.status()));
                return None;
            }
            yield_now().await;
            std::thread::yield_now();
        }
    }
}

fn id_token(key: &ClientSession, claims: &Claims) -> String {
    let provider = provider(claims.user);
    let (_prefix, name) = claims.name.split_once(':').unwrap();
    let claims = json!({
        "iss": provider.issuer(),
        "aud": CLIENT,
        "sub": claims.user.subject(),
        "iat": claims.issued_at,
        "exp": claims.issued_at + 3600,
        "nonce": key.nonce(),
        "preferred_username": name,
        "groups": claims.groups,
        "oid": claims.user.uid(),
    });
    provider.sign("ES256", &claims)
}

/// The operator's commands. These are the steps of `plugin/src/commands/revocation/fleet.rs`, with
/// the same rules from `gatepass-api`.
impl World {
    /// Returns the clusters in which the command failed, and the accounts for its retry.
    pub(super) async fn revoke(
        &mut self,
        target: Target,
        command: &Command,
        clusters: &[ClusterName],
        accounts: &[ReportedAccount],
    ) -> (Vec<ClusterName>, Vec<ReportedAccount>) {
        self.revocation_count += 1;
        let spec = RevocationSpec {
            target,
            logged_in_before: None,
            block_issuance: command.is_block,
            reason: None,
            expires_at: (command.seconds != ENDLESS)
                .then(|| Timestamp::from_unix(self.now() + command.seconds).to_rfc3339()),
        };
        let revocation = Revocation::new(format!("revocation-{}", self.revocation_count), spec);
        let revocations = [revocation.clone(), companion(&revocation)];
        let reports = clusters
            .iter()
            .map(|cluster| self.create(*cluster, &revocations[..1], &[], command.is_exact));
        let reports = join_all(reports).await;
        let spread = Spread::new(
            &revocation.spec,
            accounts,
            reports.iter().map(|report| ("", report)),
        );
        let accounts = spread.accounts();
        let verdicts = clusters.iter().zip(reports).map(async |(cluster, report)| {
            match spread.is_needed(&report) {
                Ok(true) => {
                    self.create(*cluster, &revocations, &accounts, command.is_exact)
                        .await
                        .verdict
                }
                Ok(false) => report.verdict,
                Err(verdict) => verdict,
            }
        });
        let verdicts = join_all(verdicts).await;
        let failed = clusters
            .iter()
            .zip(verdicts)
            .filter(|(_, verdict)| !verdict.is_success());
        (failed.map(|(cluster, _)| *cluster).collect(), accounts)
    }

    /// Creates the last of `revocations`, and reports on all of them.
    async fn create(
        &self,
        cluster: ClusterName,
        revocations: &[Revocation],
        accounts: &[ReportedAccount],
        is_exact: bool,
    ) -> Report {
        let api_server = &self.api_servers[cluster as usize];
        let new = revocations.last().unwrap();
        api_server
            .state()
            .insert(&new.metadata.name, to_object(new, accounts));
        let (unused_cache, _) = RevocationCache::new(Mode::BestEffort);
        let clients = api_server.clients(&self.clock);
        let unused_accounts = Accounts::new(Vec::new, Arc::clone(&self.clock));
        let reporter = StatusReporter::new(
            &clients,
            unused_cache,
            unused_accounts.into(),
            Arc::clone(&self.clock),
        );
        let statuses = revocations.iter().map(async |revocation| {
            reporter
                .settled_status(&revocation.metadata.name)
                .await
                .unwrap()
        });
        Report::new(revocations, &join_all(statuses).await, accounts, is_exact)
    }

    /// The steps of `plugin/src/commands/revocation/deletion.rs`.
    pub(super) fn unrevoke(&mut self, target: &Target, cluster: ClusterName) {
        let objects = self.revocations_of(target, cluster);
        let now = self.now();
        let mut state = self.api_servers[cluster as usize].state();

        let deleted = Vec::from_iter(objects.iter().map(StoredRevocation::from_object));
        for spec in lift::replacements(&deleted, now) {
            self.revocation_count += 1;
            let name = format!("{REPLACEMENT_PREFIX}{}", self.revocation_count);
            state.insert(&name, json!(Revocation::new(name.clone(), spec)));
        }
        for object in &objects {
            state.delete(name_of(object));
        }
    }

    pub(super) fn end_blocks(&self, target: &Target, cluster: ClusterName, is_edit: bool) {
        let objects = self.revocations_of(target, cluster);
        let mut state = self.api_servers[cluster as usize].state();

        let is_block = |object: &&Value| StoredRevocation::from_object(object).is_block();
        for block in objects.iter().filter(is_block) {
            if is_edit {
                let mut edited = block.clone();
                edited["spec"]["blockIssuance"] = false.into();
                state.insert(name_of(block), edited);
            } else {
                state.delete(name_of(block));
            }
        }
    }

    /// The replicas are told to stop while they still have the blocks' replacements to store.
    pub(super) async fn delete_blocks_and_stop(&self, target: &Target, cluster: ClusterName) {
        let api_server = &self.api_servers[cluster as usize];
        api_server.state().denied = vec!["POST revocations"];
        self.end_blocks(target, cluster, false);
        sleep(Duration::from_secs(1)).await;
        api_server.state().denied.clear();

        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        for replica in cluster.replicas() {
            let writer = &self.replicas[&replica].app.revocation_writer;
            writer.finish_replacements(deadline).await;
        }
    }

    /// The objects of a target, without the replacements of blocks.
    fn revocations_of(&self, target: &Target, cluster: ClusterName) -> Vec<Value> {
        let state = self.api_servers[cluster as usize].state();
        let objects = state.objects.values();
        objects
            .filter(|object| object["spec"]["target"] == json!(target))
            .filter(|object| !name_of(object).starts_with(REPLACEMENT_PREFIX))
            .cloned()
            .collect()
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}
