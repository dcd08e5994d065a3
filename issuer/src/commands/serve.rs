//! The `serve` command: starts the listeners and background tasks, and shuts them down.
//!
//! The main runtime runs the issuer's API and web pages, health checks, webhooks and the background
//! tasks. A gateway's connections run on [`gatepass_transport::workers`]. Slow work, such as
//! reading the configuration and encrypting recordings, runs on blocking threads. The log and the
//! audit log each have a thread, so that a slow reader blocks no other.
//!
//! The background tasks:
//!
//! - watch the revocations, delete expired ones, and list them while the cluster is slow
//! - close open requests that have lost access, or that stall while memory is short
//! - close the gateway if its impersonation headers do not reach the API server
//! - write the status of revocations, and store which account has which name
//! - keep streams open while an outage prevents renewals
//! - delete old `sudo` requests
//! - activate a changed configuration
//! - follow the keys' Secret, rotate the keys and publish the CAs
//! - sign pod certificates
//! - send notifications
//!
//! If any of these tasks except the last one ends, the replica shuts down with an error. Those
//! that depend on a current configuration pause when a [drain](crate::drain) begins.

mod listeners;
mod tasks;

use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use gatepass_core::policy::revocation::RevocationCache;
use gatepass_enforcement::audit::{AuditFile, AuditLog};
use gatepass_enforcement::clock::{self, Clock};
use gatepass_enforcement::gateway::Gateway;
use gatepass_enforcement::impersonation_probe::monitor::Monitor;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_transport::server::{
    self, Limits, ListenerRole, Readiness, WEBHOOK_SHUTDOWN_TIME, wait_for_stop,
};
use gatepass_transport::workers::Workers;
use gatepass_transport::{api_server, memory};
use listeners::Listeners;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tasks::{DrainSignal, Tasks};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::{CommandError, init, io_error, missing_cas};
use crate::accounts::AccountRecord;
use crate::app::App;
use crate::ca::keys::secret::{self, KeySecret};
use crate::ca::pods::PodSigner;
use crate::ca::publish::CaPublisher;
use crate::config::authenticators::email_scope_warnings;
use crate::config::key_loader::ConfiguredLoader;
use crate::config::reload::{ReloadTargets, Reloader};
use crate::config::{Configuration, RuntimeConfig};
use crate::drain::Drain;
use crate::key_rotation::Installation;
use crate::kubernetes::kubeconfig::{ConnectError, client_config};
use crate::oidc::jwks::JwksSources;
use crate::routes::{self, Health};

/// The timeout for the TLS handshake, and for the request headers.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum age of a connection. Authenticated gateway connections and those from a terminating
/// proxy are exempt.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(5 * 60);
/// Each API server keeps up to 25 idle connections, which must leave room for the other servers.
const MIN_WEBHOOK_CONNECTIONS: usize = 256;
/// How long shutdown waits for queued notifications.
const NOTIFICATION_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the configuration, binds the listeners, and serves until SIGTERM or SIGINT.
pub(super) async fn serve(
    file: PathBuf,
    secret_name: Option<String>,
    publish_ca: Option<String>,
    clock: Clock,
) -> Result<(), CommandError> {
    // Install the handlers first: by default, SIGHUP terminates the process.
    let hangup = signal(SignalKind::hangup()).map_err(io_error("cannot listen for SIGHUP"))?;
    let mut terminate =
        signal(SignalKind::terminate()).map_err(io_error("cannot listen for SIGTERM"))?;
    let mut interrupt =
        signal(SignalKind::interrupt()).map_err(io_error("cannot listen for SIGINT"))?;
    raise_open_file_limit();
    let (key_secret, has_new_keys) = match secret_name {
        Some(name) => {
            let loader = ConfiguredLoader::new(&file, Path::new(secret::DIRECTORY))?;
            let (keys, are_new) =
                KeySecret::start(name, Box::new(loader), Arc::clone(&clock)).await?;
            (Some(keys), are_new)
        }
        None => (None, false),
    };
    missing_cas::create(&file, key_secret.as_ref(), clock())
        .await
        .map_err(CommandError::Ca)?;
    let configuration = Configuration::read(&file)?;
    let serving_ca = configuration.listen.tls.authority.as_ref();
    let publisher =
        publish_ca.map(|name| CaPublisher::new(name, serving_ca.map(|ca| ca.path.clone())));
    let publisher = publisher.transpose()?;

    let mut tasks = Tasks::default();
    let (replica, sinks) = Replica::start(configuration, clock, &mut tasks).await?;
    let keys_changed = key_secret
        .as_ref()
        .map(|secret| Arc::clone(&secret.changed));
    tasks.spawn(
        Reloader::new(replica.targets.clone()).run(hangup, keys_changed.unwrap_or_default()),
    );
    spawn_key_tasks(&replica.app, key_secret, publisher, &mut tasks);

    let shutdown_timeout = replica.targets.startup.limits.shutdown_timeout.0;
    let mut result = Ok(());
    let stop = async || {
        tokio::select! {
            _ = terminate.recv() => return Stop::MayDrain,
            _ = interrupt.recv() => {}
            () = tasks.until_one_ends() => result = Err(CommandError::TaskStopped),
        }
        Stop::Now
    };
    replica.serve_until(stop, has_new_keys).await;
    tasks.shut_down().await;
    sinks.flush(shutdown_timeout).await;
    tracing::info!("shutdown complete");
    result
}

#[derive(PartialEq, Eq)]
enum Stop {
    MayDrain,
    Now,
}

/// A replica whose listeners are bound.
struct Replica {
    app: Arc<App>,
    targets: ReloadTargets,
    gateway: Option<Arc<Gateway>>,
    workers: Workers,
    listeners: Listeners,
    drain: Option<Drain>,
    drain_signal: DrainSignal,
}

impl Replica {
    /// Builds the replica, and spawns its background tasks in `tasks`.
    async fn start(
        configuration: Configuration,
        clock: Clock,
        tasks: &mut Tasks,
    ) -> Result<(Self, Sinks), CommandError> {
        let mut config = RuntimeConfig::new(&configuration, clock())?;
        let (audit, audit_writer) =
            open_audit(&configuration).map_err(io_error("cannot open the audit log"))?;
        log_configuration_warnings(&configuration, &config);
        let jwks = Arc::new(JwksSources::new(config.cluster.idps())?);
        let listeners = Listeners::bind(&configuration).await?;

        let kubeconfig = configuration.revocation.kubeconfig.as_ref();
        let client_config = client_config(kubeconfig.map(|file| file.path.as_path())).await?;
        let namespace = match kubeconfig {
            Some(_) => init::NAMESPACE,
            None => &client_config.default_namespace,
        };
        let (_, cache) = RevocationCache::new(config.mode);
        let clients = Clients::new(client_config.clone()).map_err(ConnectError::from)?;
        if let Some(ca) = config.pod_ca.take() {
            let signer = PodSigner {
                ca,
                client: api_server::client(&client_config).map_err(ConnectError::from)?,
                audit: audit.clone(),
                clock: Arc::clone(&clock),
                cluster_id: config.cluster.id.clone(),
            };
            tasks.spawn_until_drain(signer.run());
        }

        let targets = ReloadTargets::new(configuration, config, jwks, Arc::clone(&clock));
        let (app, outbox) = App::new(
            Arc::clone(&targets.config),
            cache.into(),
            &clients,
            audit,
            clock,
        );
        let app = Arc::new(app);
        if targets.startup.gateway.is_none() {
            let metrics = Arc::clone(&app.metrics);
            app.statuses
                .enable_probes(move |result| metrics.webhook_probed(result.label()));
        }
        tasks.spawn(app.watch_revocations());
        let cluster_id = app.config.load().cluster.id.clone();
        let accounts = AccountRecord::new(clients.slow.client.clone(), namespace, cluster_id);
        tasks.spawn_until_drain(Arc::clone(&app.statuses).sync_accounts_forever(accounts));
        tasks.spawn(Arc::clone(&app.sudo_requests).sweep_forever(Arc::clone(&app.clock)));

        let sinks = Sinks {
            audit_writer,
            delivery: tokio::spawn(outbox.run(Arc::clone(&app.claims), Arc::clone(&app.clock))),
        };
        let (gateway, workers) = match targets.startup.gateway {
            Some(settings) => {
                let max_age = settings.streams.max_age.map(|age| age.0);
                let gateway = Gateway::new(
                    app.for_gateway(),
                    &client_config,
                    settings.max_connections,
                    max_age,
                );
                let gateway = Arc::new(gateway.map_err(ConnectError::from)?);
                app.statuses.mark_enforced();
                tasks.spawn(Arc::clone(&gateway).reauthorize_streams());
                let outages = Arc::clone(&app).bridge_outages_forever(Arc::clone(&gateway));
                tasks.spawn_until_drain(outages);
                spawn_impersonation_probe(&app, &gateway, tasks);
                let workers =
                    Workers::start().map_err(io_error("failed to start the gateway's threads"))?;
                (Some(gateway), workers)
            }
            None => (None, Workers::none()),
        };

        let drain_timeout = targets
            .startup
            .gateway
            .and_then(|it| it.streams.drain_timeout);
        let drain = gateway
            .clone()
            .zip(drain_timeout)
            .map(|(gateway, timeout)| {
                Drain::new(Arc::clone(&app), gateway, timeout.0, &listeners.clients)
            });
        let drain = drain.transpose();
        let drain = drain.map_err(io_error("cannot prepare for gateway.streams.drainTimeout"))?;

        let replica = Self {
            app,
            targets,
            gateway,
            workers,
            listeners,
            drain,
            drain_signal: tasks.drain_signal(),
        };
        Ok((replica, sinks))
    }

    /// Serves until `stop` completes and the requests in flight have ended. A drain lasts at most
    /// until `stop` completes again.
    async fn serve_until(self, mut stop: impl AsyncFnMut() -> Stop, is_new_installation: bool) {
        let Self {
            app,
            targets,
            listeners,
            ..
        } = self;
        let limits = Limits {
            max_connections: targets.startup.limits.max_connections,
            role: ListenerRole::Health,
            handshake_timeout: READ_TIMEOUT,
            header_timeout: READ_TIMEOUT,
            max_connection_age: MAX_CONNECTION_AGE,
            shutdown_timeout: targets.startup.limits.shutdown_timeout.0,
            memory_use: memory::used_share,
            socket_memory: memory::socket_memory,
            clock: clock::system_time,
        };
        let readiness = Readiness::default();
        let health = routes::health_router(Health {
            config: targets.config,
            readiness: readiness.clone(),
            config_status: targets.status,
            revocations: Arc::clone(&app.revocations),
            metrics: Arc::clone(&app.metrics),
            is_new_installation: Arc::new(is_new_installation.into()),
            is_draining: self.drain_signal.subscribe(),
            heartbeats: self.workers.heartbeats.clone(),
            clock: targets.clock,
        });
        // Health checks and webhooks stop last, because API servers still call the webhooks while
        // in-flight requests drain.
        let (stop_auxiliary, stopped) = watch::channel(false);
        let mut auxiliary = JoinSet::new();
        let mut spawn_auxiliary = |listener, tls, router, limits: Limits| {
            let stop = wait_for_stop(stopped.clone());
            let drain = self.drain_signal.wait();
            let stop = async move {
                tokio::select! {
                    () = stop => {}
                    () = drain, if limits.role == ListenerRole::Webhooks => {}
                }
            };
            auxiliary.spawn(server::serve(
                listener,
                tls,
                router,
                limits,
                Workers::none(),
                stop,
            ));
        };
        let health_limits = Limits {
            max_connections: 64,
            ..limits
        };
        spawn_auxiliary(listeners.health, None, health, health_limits);
        if let (Some(listener), Some(tls)) = (listeners.webhooks, targets.webhook_tls) {
            let router = routes::webhooks_router(Arc::clone(&app));
            let limits = Limits {
                max_connections: limits.max_connections.max(MIN_WEBHOOK_CONNECTIONS),
                role: ListenerRole::Webhooks,
                ..limits
            };
            spawn_auxiliary(listener, Some(tls), router, limits);
        }

        let jwks = Arc::clone(&app.config.load().jwks);
        let become_ready = async {
            // Wait for the identity providers' metadata before reporting ready. Until a provider's
            // supported scopes are known, logins would not request the `groups` scope.
            jwks.wait_for_first_fetch().await;
            readiness.set(true);
            pending().await
        };
        let limits = Limits {
            role: ListenerRole::Public,
            ..limits
        };
        let tls = Arc::clone(&targets.tls);
        let mut deadline = Instant::now();
        let mut drain = None;
        let shutdown = async {
            let cause = tokio::select! {
                never = become_ready => never,
                cause = stop() => cause,
            };
            readiness.set(false);
            tracing::info!("shutting down: finishing requests in flight");
            // A download that is slow or paused can be cut when the replica stops.
            deadline = Instant::now() + limits.shutdown_timeout;

            let wanted = self.drain.filter(|_| cause == Stop::MayDrain);
            drain = wanted.map(|drain| drain.start(targets.tls, limits));
        };
        let router = routes::router(Arc::clone(&app), self.gateway.clone());
        let mut unfinished = server::serve(
            listeners.clients,
            Some(tls),
            router,
            limits,
            self.workers,
            shutdown,
        )
        .await;

        match drain {
            _ if unfinished.is_empty() => {}
            Some(drain) => {
                self.drain_signal.send();
                app.statuses.mark_draining();
                drain.finish(&mut unfinished, stop()).await;
            }
            None => tracing::warn!(
                "aborted in-flight requests that did not finish within limits.shutdownTimeout"
            ),
        }

        if let Some(gateway) = self.gateway {
            gateway.close_shells(unfinished.closed()).await;
        }
        drop(unfinished);
        app.logouts.shut_down(deadline).await;
        app.revocation_writer.finish_replacements(deadline).await;

        // Even if a client has used up the timeout, the webhooks must ask for their retries.
        let deadline = deadline.max(Instant::now() + WEBHOOK_SHUTDOWN_TIME);
        stop_auxiliary.send_replace(true);
        let all_stopped = async { while auxiliary.join_next().await.is_some() {} };
        let _timed_out = timeout_at(deadline, all_stopped).await;
    }
}

/// The probe uses the gateway's client, because a new one would run the kubeconfig's credential
/// program again.
fn spawn_impersonation_probe(app: &App, gateway: &Arc<Gateway>, tasks: &mut Tasks) {
    let active = Arc::clone(&app.config);
    let gauge = app.metrics.state.impersonation_denied.clone();
    let gateway = Arc::clone(gateway);

    tasks.spawn_until_drain(Monitor::new(gateway.api_server.clone()).run(
        move || Arc::clone(&active.load().cluster),
        move |state| {
            gateway.set_impersonation_lost(state.is_lost);
            gauge.set((state.is_denied || state.is_lost).into());
        },
    ));
}

/// Spawns the tasks that follow the keys' Secret, rotate the keys and publish the CAs.
fn spawn_key_tasks(
    app: &App,
    secret: Option<KeySecret>,
    publisher: Option<CaPublisher>,
    tasks: &mut Tasks,
) {
    if let Some(secret) = secret {
        let gauge = app.metrics.state.key_sync_failing.clone();
        let drain = tasks.drain_signal();
        tasks.spawn(async move {
            let sync = secret.sync_forever(move |is_failing| {
                gauge.set(is_failing.into());
            });
            drain.switch(sync, secret.follow_forever()).await;
        });
    }
    match Installation::of_this_pod() {
        Ok(installation) => {
            let (config, clock) = (Arc::clone(&app.config), Arc::clone(&app.clock));
            let drain = tasks.drain_signal();
            tasks.spawn(async move {
                let rotate = installation.rotate_forever(&config, &clock);
                drain
                    .switch(rotate, installation.report_forever(&config))
                    .await;
            });
        }
        Err(error) if app.config.load().keys.timing.due_at.is_some() => {
            tracing::error!(%error, "keyRotation has no effect")
        }
        Err(_) => {}
    }
    if let Some(publisher) = publisher {
        tasks.spawn_until_drain(publisher.publish_forever());
    }
}

/// The writers of audit records and notifications. Each exits once the last [`App`] is dropped and
/// its queue is empty.
struct Sinks {
    audit_writer: JoinHandle<()>,
    delivery: tokio::task::JoinHandle<()>,
}

impl Sinks {
    /// The audit log needs a timeout because its writer blocks forever if nothing reads standard
    /// output.
    async fn flush(self, audit_timeout: Duration) {
        let audit_flush = tokio::task::spawn_blocking(move || self.audit_writer.join());
        if timeout(audit_timeout, audit_flush).await.is_err() {
            tracing::error!("timed out flushing the audit log; the last records are lost");
        }
        if timeout(NOTIFICATION_FLUSH_TIMEOUT, self.delivery)
            .await
            .is_err()
        {
            tracing::error!("timed out sending the queued notifications; they are lost");
        }
    }
}

/// Raises the open file limit to the hard limit. Each connection needs a file descriptor, and the
/// usual soft limit is 1024.
fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised_limit = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised_limit) {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
}

fn log_configuration_warnings(configuration: &Configuration, config: &RuntimeConfig) {
    if let Some(webhook) = &config.notifications
        && let Err(error) = webhook.read_secrets()
    {
        tracing::error!(%error, "notifications will fail until this is fixed");
    }

    for problem in &config.ca_problems {
        problem.log();
    }

    if configuration.authentication.jwt.is_empty() {
        tracing::warn!(
            "no identity provider is configured: users cannot log in until you add one to \
             authentication.jwt"
        );
    }

    for warning in email_scope_warnings(&config.cluster.authenticators) {
        tracing::warn!("{warning}");
    }

    if let Some(problem) = configuration.group_prefix_conflict() {
        tracing::error!(%problem, "users may get permissions intended for another provider's \
            groups");
    }

    if configuration.webhooks.is_none() {
        if configuration.gateway.is_none() {
            tracing::warn!(
                "neither `gateway` nor `webhooks` is configured: revoked certificates still work"
            );
        }
    } else if !config.rules.unset_keys().is_empty() {
        tracing::warn!(
            keys = config.rules.unset_keys().join(", "),
            "set these configuration keys to detect certificates with unexpected usernames and \
             groups; until then, only names with a reserved prefix such as `system:` are reported \
             as unexpected"
        );
    }
}

fn open_audit(configuration: &Configuration) -> io::Result<(AuditLog, JoinHandle<()>)> {
    let path = &configuration.audit.file;
    if path == Path::new("-") {
        return AuditLog::start(io::stdout());
    }
    AuditLog::start(AuditFile::open(configuration.directory().join(path))?)
}
