//! The `serve` command: starts the listeners and background tasks, and shuts them down.

use std::fs::OpenOptions;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use aws_lc_rs::rand::SystemRandom;
use gatepass_core::policy::detection::DetectionRules;
use gatepass_core::policy::revocation::RevocationCache;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{CommandError, io_error, missing_cas};
use crate::app::App;
use crate::ca::keys::secret::KeySecret;
use crate::ca::pods::PodSigner;
use crate::ca::publish::CaPublisher;
use crate::clock::Clock;
use crate::config::active::ActiveConfig;
use crate::config::reload::{ConfigurationStatus, ReloadTargets, Reloader};
use crate::config::{Configuration, RuntimeConfig};
use crate::gateway::Gateway;
use crate::key_rotation::Installation;
use crate::kubernetes::api_server;
use crate::kubernetes::store::{self, ConnectError, Store};
use crate::notifications::Notifier;
use crate::oidc::jwks::JwksSources;
use crate::routes::{self, Health};
use crate::server::{self, Limits, Readiness, wait_for_stop};
use crate::telemetry::audit::AuditLog;
use crate::telemetry::findings::FindingReporter;
use crate::telemetry::metrics::Metrics;
use crate::workers::Workers;

/// The timeout for each of the TLS handshake, the request headers and the request body.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum age of a connection. Authenticated gateway connections and those from a terminating proxy are exempt.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(5 * 60);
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
    let mut terminate = signal(SignalKind::terminate()).map_err(io_error("cannot listen for SIGTERM"))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(io_error("cannot listen for SIGINT"))?;
    raise_open_file_limit();
    let loaded_at = clock();
    let (key_secret, has_new_keys) = match secret_name {
        Some(name) => {
            let (keys, are_new) = KeySecret::start(name, loaded_at, &SystemRandom::new()).await?;
            (Some(keys), are_new)
        }
        None => (None, false),
    };
    missing_cas::create(&file, key_secret.as_ref(), loaded_at)
        .await
        .map_err(CommandError::Ca)?;
    let configuration = Configuration::read(&file)?;
    let config = RuntimeConfig::new(&configuration, loaded_at)?;
    let serving_ca = configuration
        .listen
        .tls
        .authority
        .as_ref()
        .map(|ca| ca.path.clone());
    let publisher = publish_ca
        .map(|name| CaPublisher::new(name, serving_ca))
        .transpose()?;
    let (audit, audit_writer) = open_audit(&configuration).map_err(io_error("cannot open the audit log"))?;
    log_configuration_warnings(&configuration, &config.rules);
    if let Some(Err(error)) = config
        .notifications
        .as_ref()
        .map(|webhook| webhook.read_secrets())
    {
        tracing::error!(%error, "notifications will fail until this is fixed");
    }
    let jwks = Arc::new(JwksSources::new(config.cluster.idps())?);
    let listeners = Listeners::bind(&configuration).await?;

    let revocations = Arc::new(RevocationCache::new(config.mode));
    let kubeconfig = configuration.revocation.kubeconfig.as_ref();
    let kubeconfig = kubeconfig.map(|file| file.path.as_path());
    let client_config = store::client_config(kubeconfig).await?;
    let store = Store::new(
        client_config.clone(),
        Arc::clone(&revocations),
        Arc::clone(&clock),
    )?;
    let store = Arc::new(store);
    let (mut validities, tls) = (vec![config.validity], Arc::new(ArcSwap::new(config.tls)));
    let (mut webhook_clients, mut webhook_tls) = (Arc::default(), None);
    if let Some(webhooks) = config.webhooks {
        validities.push(webhooks.validity);
        webhook_clients = webhooks.client_names;
        webhook_tls = Some(Arc::new(ArcSwap::new(webhooks.tls)));
    }
    let active_config = Arc::new(ArcSwap::from_pointee(ActiveConfig {
        cluster: Arc::new(config.cluster),
        signer: config.signer,
        keys: config.keys,
        web: Arc::new(config.web),
        recording: config.recording,
        notifications: config.notifications,
        jwks: Arc::clone(&jwks),
        webhook_clients,
        rules: Arc::new(config.rules),
    }));
    let status = Arc::new(ArcSwap::from_pointee(ConfigurationStatus {
        loaded_at,
        refused: false,
        needs_restart: Vec::new(),
    }));
    let metrics = Arc::new(Metrics::new(audit.lost.clone()));
    let readiness = Readiness::default();
    let (limits, gateway) = (configuration.limits, configuration.gateway);
    let reloader = Reloader::new(ReloadTargets {
        clock: Arc::clone(&clock),
        startup: configuration,
        validities,
        config: Arc::clone(&active_config),
        tls: Arc::clone(&tls),
        webhook_tls: webhook_tls.clone(),
        status: Arc::clone(&status),
    });
    let mut background_tasks = JoinSet::new();
    let keys_changed = key_secret.as_ref().map(|secret| Arc::clone(&secret.changed));
    background_tasks.spawn(reloader.run(hangup, keys_changed.unwrap_or_default()));
    background_tasks.spawn(Arc::clone(&store).watch_forever());
    if let Some(key_secret) = key_secret {
        background_tasks.spawn(key_secret.sync_forever());
    }
    match Installation::of_this_pod() {
        Ok(installation) => {
            background_tasks
                .spawn(installation.rotate_forever(Arc::clone(&active_config), Arc::clone(&clock)));
        }
        Err(error) if active_config.load().keys.timing.due_at.is_some() => {
            tracing::error!(%error, "keyRotation has no effect")
        }
        Err(_) => {}
    }
    if let Some(publisher) = publisher {
        background_tasks.spawn(publisher.publish_forever());
    }

    if let Some(pod_ca) = config.pod_ca {
        let client = api_server::client(&client_config).map_err(ConnectError::from)?;
        let signer = PodSigner {
            ca: pod_ca,
            client,
            audit: audit.clone(),
            clock: Arc::clone(&clock),
            cluster_id: active_config.load().cluster.id.clone(),
        };
        background_tasks.spawn(signer.run());
    }

    let health = routes::health_router(Health {
        config: Arc::clone(&active_config),
        readiness: readiness.clone(),
        config_status: status,
        revocations: Arc::clone(&revocations),
        metrics: Arc::clone(&metrics),
        is_new_installation: Arc::new(has_new_keys.into()),
        clock: Arc::clone(&clock),
    });
    let (notifier, outbox) = Notifier::new(Arc::clone(&active_config), Arc::clone(&metrics));
    let delivery = tokio::spawn(outbox.run(Arc::clone(&store), Arc::clone(&clock)));
    let app = App {
        notifier,
        config: active_config,
        findings: Arc::new(FindingReporter::new(Arc::clone(&metrics))),
        activity: Arc::default(),
        metrics,
        revocations,
        store,
        audit,
        clock,
        body_timeout: READ_TIMEOUT,
    };
    let gateway = gateway.map(|settings| {
        let max_age = settings.streams.max_age.map(|age| age.0);
        let gateway = Gateway::new(app.clone(), &client_config, settings.max_connections, max_age)?;
        let gateway = Arc::new(gateway);
        background_tasks.spawn(Arc::clone(&gateway).reauthorize_streams());
        Ok::<_, ConnectError>(gateway)
    });
    let gateway = gateway.transpose()?;
    let workers = match gateway {
        Some(_) => Workers::start().map_err(io_error("failed to start the gateway's threads"))?,
        None => Workers::none(),
    };
    let connection_limits = Limits {
        max_connections: limits.max_connections,
        evicts_unauthenticated: false,
        handshake_timeout: READ_TIMEOUT,
        header_timeout: READ_TIMEOUT,
        max_connection_age: MAX_CONNECTION_AGE,
        shutdown_timeout: limits.shutdown_timeout.0,
    };
    // Health checks and webhooks stop last, because API servers still call the webhooks while in-flight requests drain.
    let (stop_sender, stop_receiver) = watch::channel(false);
    let health_limits = Limits {
        max_connections: 64,
        ..connection_limits
    };
    let mut auxiliary_servers = JoinSet::new();
    auxiliary_servers.spawn(server::serve(
        listeners.health,
        None,
        health,
        health_limits,
        Workers::none(),
        wait_for_stop(stop_receiver.clone()),
    ));
    if let (Some(listener), Some(tls)) = (listeners.webhooks, webhook_tls) {
        let router = routes::webhooks_router(app.clone());
        auxiliary_servers.spawn(server::serve(
            listener,
            Some(tls),
            router,
            connection_limits,
            Workers::none(),
            wait_for_stop(stop_receiver),
        ));
    }
    let become_ready = async {
        // Wait for the identity providers' metadata before reporting ready. Until a provider's supported scopes are known, logins would not
        // request the `groups` scope.
        jwks.wait_for_first_fetch().await;
        readiness.set(true);
        pending().await
    };
    let mut has_task_stopped = false;
    let shutdown = async {
        tokio::select! {
            () = become_ready => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = background_tasks.join_next() => has_task_stopped = true,
        }
        readiness.set(false);
        tracing::info!("shutting down: finishing requests in flight");
    };
    server::serve(
        listeners.clients,
        Some(tls),
        routes::router(app, gateway),
        Limits {
            evicts_unauthenticated: true,
            ..connection_limits
        },
        workers,
        shutdown,
    )
    .await;
    stop_sender.send_replace(true);
    while auxiliary_servers.join_next().await.is_some() {}
    background_tasks.shutdown().await;
    // The last clone of the audit log has been dropped, so the writer exits once its queue is empty. The timeout is needed because the
    // writer blocks forever if nothing reads standard output.
    let audit_flush = tokio::task::spawn_blocking(move || audit_writer.join());
    if tokio::time::timeout(connection_limits.shutdown_timeout, audit_flush)
        .await
        .is_err()
    {
        tracing::error!("timed out flushing the audit log; the last records are lost");
    }
    if tokio::time::timeout(NOTIFICATION_FLUSH_TIMEOUT, delivery)
        .await
        .is_err()
    {
        tracing::error!("timed out sending the queued notifications; they are lost");
    }
    tracing::info!("shutdown complete");
    if has_task_stopped {
        return Err(CommandError::TaskStopped);
    }
    Ok(())
}

/// Raises the open file limit to the hard limit. Each connection needs a file descriptor, and the usual soft limit is 1024.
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

fn log_configuration_warnings(configuration: &Configuration, rules: &DetectionRules) {
    if configuration.authentication.jwt.is_empty() {
        tracing::warn!(
            "no identity provider is configured: users cannot log in until you add one to authentication.jwt"
        );
    }
    if let Some(problem) = configuration.group_prefix_conflict() {
        tracing::error!(%problem, "users may get permissions intended for another provider's groups");
    }
    if configuration.webhooks.is_none() {
        if configuration.gateway.is_none() {
            tracing::warn!("neither `gateway` nor `webhooks` is configured: revoked certificates still work");
        }
    } else if !rules.unset_keys().is_empty() {
        tracing::warn!(
            keys = rules.unset_keys().join(", "),
            "set these configuration keys to detect certificates with unexpected usernames and groups; until then, only names with a \
             reserved prefix such as `system:` are reported as unexpected"
        );
    }
}

fn open_audit(configuration: &Configuration) -> io::Result<(AuditLog, JoinHandle<()>)> {
    let path = &configuration.audit.file;
    if path == Path::new("-") {
        return AuditLog::start(io::stdout());
    }
    let path = configuration.directory().join(path);
    let mut options = OpenOptions::new();
    AuditLog::start(options.append(true).create(true).mode(0o600).open(path)?)
}

struct Listeners {
    clients: TcpListener,
    health: TcpListener,
    webhooks: Option<TcpListener>,
}

impl Listeners {
    async fn bind(configuration: &Configuration) -> Result<Self, CommandError> {
        let listen = &configuration.listen;
        let (clients, address) = bind("listen.address", listen.address).await?;
        let (health, health_address) = bind("listen.healthAddress", listen.health_address).await?;
        let (mut webhooks, mut webhooks_address) = (None, None);
        if let Some(section) = &configuration.webhooks {
            let (listener, address) = bind("webhooks.address", section.address).await?;
            (webhooks, webhooks_address) = (Some(listener), Some(tracing::field::display(address)));
        }
        let cluster = &configuration.cluster;
        tracing::info!(
            %address, health = %health_address, webhooks = webhooks_address, url = cluster.url, cluster = cluster.id,
            identity_providers = configuration.authentication.jwt.len(), version = env!("CARGO_PKG_VERSION"), "listening"
        );
        Ok(Self {
            clients,
            health,
            webhooks,
        })
    }
}

/// Binds a listener and returns its actual address, because port 0 selects any free port.
async fn bind(key: &str, address: SocketAddr) -> Result<(TcpListener, SocketAddr), CommandError> {
    let attempt = async {
        let listener = match TcpListener::bind(address).await {
            // Fall back to the IPv4 wildcard address on hosts without IPv6.
            Err(error)
                if error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error())
                    && address.ip().is_unspecified() =>
            {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?
            }
            result => result?,
        };
        let address = listener.local_addr()?;
        Ok((listener, address))
    };
    attempt
        .await
        .map_err(io_error(format!("cannot listen on {key} {address}")))
}
