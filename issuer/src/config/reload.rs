//! Applies configuration changes without a restart and without failing requests.
//!
//! - The configuration and all referenced files are read every few seconds, and immediately on
//!   SIGHUP.
//! - A change takes effect once two consecutive reads return the same contents, because the files
//!   may be partially written. After SIGHUP, one read is enough.
//! - A configuration that is invalid, changes `cluster.id` or introduces a group prefix conflict is
//!   rejected as a whole, and the old one stays active.
//! - So is one with a new provider URL or CA, until that provider's keys can be fetched. A typo
//!   would otherwise close every stream and lock out every user.
//! - Some keys require a restart. They are logged, and all other changes take effect.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_transport::server::SharedListenerConfig;
use serde::{Deserialize, Serialize, Serializer};
use tokio::signal::unix::Signal;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::config::active::{ActiveConfig, SharedConfig};
use crate::config::sections::signer::SignerConfig;
use crate::config::{
    ConfigError, Configuration, InvalidSetting, RuntimeConfig, ServingValidity, at_key, expiry,
};
use crate::oidc::jwks::JwksSources;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before the second read that confirms a change.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// The error for a configuration that causes a panic. The panic is caught so that one bad file
/// cannot crash every replica.
const PANIC_MESSAGE: &str =
    "panicked while loading the configuration: this is a bug, please report it";

/// How the active configuration differs from the one on disk, for `/readyz`. Error details are only
/// logged, because they may quote sensitive parts of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigurationStatus {
    /// When the active configuration was loaded.
    #[serde(serialize_with = "as_rfc3339")]
    pub loaded_at: Timestamp,
    /// Whether the configuration on disk was rejected, or a serving certificate is outside its
    /// validity period.
    pub refused: bool,
    /// Keys whose new value takes effect only after a restart.
    pub needs_restart: Vec<&'static str>,
    #[serde(flatten)]
    pub digests: Digests,
}

/// Which versions of the configuration file a replica has read: see [`Configuration::digest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Digests {
    #[serde(rename = "digest")]
    pub active: String,
    /// The digest of the file on disk, while it is rejected.
    #[serde(rename = "refusedDigest")]
    pub refused: Option<String>,
}

impl Digests {
    fn of_active(configuration: &Configuration) -> Self {
        Self {
            active: configuration.digest.clone(),
            refused: None,
        }
    }
}

fn as_rfc3339<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    time.to_rfc3339().serialize(serializer)
}

/// The parts of a running issuer that a reload reads and replaces.
#[derive(Clone)]
pub struct ReloadTargets {
    pub clock: Clock,
    /// The configuration at startup. Some of its keys stay in effect until a restart.
    pub startup: Configuration,
    pub validities: Vec<ServingValidity>,
    /// The active configuration, which every request reads.
    pub config: SharedConfig,
    /// TLS settings for new connections from users' clients.
    pub tls: SharedListenerConfig,
    /// TLS settings for new connections from API servers. `None` if `webhooks` is not configured.
    pub webhook_tls: Option<SharedListenerConfig>,
    /// The status that `/readyz` reports.
    pub status: Arc<ArcSwap<ConfigurationStatus>>,
}

impl ReloadTargets {
    /// Activates the first configuration. `config` is built from `startup`.
    pub fn new(
        startup: Configuration,
        config: RuntimeConfig,
        jwks: Arc<JwksSources>,
        clock: Clock,
    ) -> Self {
        let share = |tls| Arc::new(ArcSwap::new(Arc::clone(tls)));
        Self {
            status: Arc::new(ArcSwap::from_pointee(ConfigurationStatus {
                loaded_at: clock(),
                refused: false,
                needs_restart: Vec::new(),
                digests: Digests::of_active(&startup),
            })),
            validities: config.serving_validities(),
            tls: share(&config.tls),
            webhook_tls: config
                .webhooks
                .as_ref()
                .map(|webhooks| share(&webhooks.tls)),
            config: Arc::new(ArcSwap::from_pointee(ActiveConfig::new(config, jwks))),
            startup,
            clock,
        }
    }
}

/// Reloads the configuration and refreshes the identity providers' keys.
pub struct Reloader {
    targets: ReloadTargets,
    /// The last configuration that was accepted, including changes that still need a restart.
    active: Configuration,
    /// The `signer` section that is in effect.
    signer: SignerConfig,
    last_read: Result<Configuration, ConfigError>,
    is_rejected: bool,
    /// The last warning about a serving certificate, so that it is logged once.
    warning: Option<String>,
    /// Whether clients could not verify the serving certificate at the last poll.
    is_untrusted: bool,
    /// The task that refreshes the identity providers' signing keys. It is aborted when this set is
    /// dropped.
    jwks_refresh: JoinSet<()>,
}

impl Reloader {
    /// Spawns the key refresh task, so it must be called in a Tokio runtime.
    pub fn new(targets: ReloadTargets) -> Self {
        let mut reloader = Self {
            active: targets.startup.clone(),
            signer: targets.startup.signer.clone(),
            last_read: Ok(targets.startup.clone()),
            targets,
            is_rejected: false,
            warning: None,
            is_untrusted: false,
            jwks_refresh: JoinSet::new(),
        };
        reloader.restart_jwks_refresh();
        reloader
    }

    /// Polls the configuration forever. `changed` announces new files, so that they do not wait for
    /// the next poll.
    pub async fn run(mut self, mut hangup: Signal, changed: Arc<Notify>) {
        let mut delay = Duration::ZERO;
        loop {
            let is_sighup = tokio::select! {
                Some(()) = hangup.recv() => true,
                // These files are complete, so the read that confirms them need not wait.
                () = changed.notified() => {
                    self.read_once(false).await;
                    false
                }
                () = tokio::time::sleep(delay) => false,
            };
            delay = self.read_once(is_sighup).await;
        }
    }

    /// Reads the configuration once. Returns how long to wait before the next read.
    async fn read_once(&mut self, is_sighup: bool) -> Duration {
        let file = self.active.file.clone();
        // Read on a blocking thread, because the files may be on a slow disk.
        let read_result = tokio::task::spawn_blocking(move || Configuration::read(&file)).await;
        let read_result = read_result.unwrap_or_else(|_| {
            Err(ConfigError::new(
                &self.active.file,
                InvalidSetting::without_key(PANIC_MESSAGE),
            ))
        });

        let is_settled = is_sighup || read_result == self.last_read;
        self.is_rejected &= read_result == self.last_read;
        self.last_read = read_result.clone();
        if !is_settled {
            return SETTLE_INTERVAL;
        }

        let now = (self.targets.clock)();
        // A rejection is logged once, and again on each SIGHUP. The configuration is retried every
        // time, because a certificate may have become valid since, or a provider reachable.
        let is_already_logged = self.is_rejected && !is_sighup;
        let digest = match &read_result {
            Ok(configuration) => Some(configuration.digest.clone()),
            Err(error) => error.digest.clone(),
        };
        let result = match read_result {
            Ok(new) => self.activate(new, is_sighup, now).await,
            Err(error) => Err(error),
        };
        self.is_rejected = result.is_err();
        if let Err(error) = result
            && !is_already_logged
        {
            self.update_status(|status| {
                status.refused = true;
                status.digests.refused = digest;
            });
            tracing::error!(%error, "reload failed: the previous configuration stays active");
        }

        self.check_serving_certificates(now);
        self.check_serving_chain(now);
        POLL_INTERVAL
    }

    /// Activates `new`, unless it is already active.
    async fn activate(
        &mut self,
        new: Configuration,
        is_sighup: bool,
        now: Timestamp,
    ) -> Result<(), ConfigError> {
        if new == self.active {
            self.update_status(|status| {
                status.refused = false;
                status.digests.refused = None;
            });
            if is_sighup {
                tracing::info!("reload requested: nothing has changed");
            }
            return Ok(());
        }

        let reject = |problem| ConfigError::new(&new.file, problem);
        if new.cluster.id != self.active.cluster.id {
            let (old, new) = (&self.active.cluster.id, &new.cluster.id);
            return Err(reject(InvalidSetting::new(
                "cluster.id",
                format!(
                    "cannot change to {new:?} on reload: this issuer serves {old:?} until it is \
                     restarted"
                ),
            )));
        }
        if self.active.group_prefix_conflict().is_none()
            && let Some(problem) = new.group_prefix_conflict()
        {
            return Err(reject(problem));
        }

        // A reload cannot start or stop the gateway, so keep the `gateway` section from startup,
        // apart from `bearerTokens`. The TLS settings and the advertised API server address are
        // derived from it.
        let mut effective = new.clone();
        effective.gateway = self.targets.startup.gateway_after_reload(&new);
        // Switching to another key service requires a restart, so keep signing with the current
        // key. Reload only the CA certificates, so that this replica accepts gateway tokens from
        // replicas that have already switched.
        if !self.signer.can_reload_to(&new.signer) {
            effective.signer = self.signer.reload_certificates().map_err(reject)?;
        }
        effective
            .signer
            .check_successor_of(&self.signer)
            .map_err(reject)?;

        let config = std::panic::catch_unwind(|| RuntimeConfig::new(&effective, now))
            .unwrap_or_else(|_| Err(reject(InvalidSetting::without_key(PANIC_MESSAGE))))?;
        let jwks = self.jwks_for(&config).await.map_err(reject)?;
        for problem in &config.ca_problems {
            problem.log();
        }
        self.apply(config, jwks);
        self.signer = effective.signer;

        let needs_restart = self.targets.startup.keys_needing_restart(&new);
        let keys = needs_restart.join(", ");
        self.active = new;
        // Update the status before logging, so that `/readyz` is current by the time the log line
        // appears.
        self.update_status(|status| {
            *status = ConfigurationStatus {
                loaded_at: now,
                refused: false,
                needs_restart,
                digests: Digests::of_active(&self.active),
            }
        });

        tracing::info!(
            identity_providers = self.active.authentication.jwt.len(),
            "reloaded"
        );
        if !keys.is_empty() {
            tracing::warn!(
                keys,
                "changes to these keys require a restart; all other changes were applied"
            );
        }
        Ok(())
    }

    /// Keeps the keys of the providers that have not changed, and fetches those of the others.
    async fn jwks_for(&self, config: &RuntimeConfig) -> Result<JwksSources, InvalidSetting> {
        const KEY: &str = "authentication.jwt";
        let old = Arc::clone(&self.targets.config.load().jwks);

        let new = JwksSources::reusing(config.cluster.idps(), &old).map_err(at_key(KEY))?;
        new.fetch_new(&old).await.map_err(at_key(KEY))?;
        Ok(new)
    }

    fn apply(&mut self, config: RuntimeConfig, jwks: JwksSources) {
        let targets = &mut self.targets;
        targets.validities = config.serving_validities();
        targets.tls.store(Arc::clone(&config.tls));
        if let (Some(tls), Some(webhooks)) = (&targets.webhook_tls, &config.webhooks) {
            tls.store(Arc::clone(&webhooks.tls));
        }
        let has_webhooks = config.webhooks.is_some();
        let mut active = ActiveConfig::new(config, Arc::new(jwks));
        active.expiries = expiry::after_reload(&targets.config.load().expiries, &active.expiries);
        // If the `webhooks` section was removed, the listener runs until a restart and must keep
        // accepting the API servers. Rejecting them would lock out every user whose requests depend
        // on the authorization webhook.
        if !has_webhooks {
            active.webhook_clients = Arc::clone(&targets.config.load().webhook_clients);
        }
        targets.config.store(Arc::new(active));
        self.restart_jwks_refresh();
    }

    fn update_status(&self, change: impl FnOnce(&mut ConfigurationStatus)) {
        let mut status = ConfigurationStatus::clone(&self.targets.status.load());
        change(&mut status);
        self.targets.status.store(Arc::new(status));
    }

    /// Restarts the key refresh task. Providers that were just queried are not queried again.
    fn restart_jwks_refresh(&mut self) {
        let jwks = Arc::clone(&self.targets.config.load().jwks);
        self.jwks_refresh = JoinSet::new();
        self.jwks_refresh.spawn(jwks.refresh_forever());
    }

    /// Logs one warning when clients can no longer verify the serving certificate.
    fn check_serving_chain(&mut self, now: Timestamp) {
        let active = self.targets.config.load();
        let chain = active.serving_chain.as_ref();
        let problem = chain.and_then(|chain| chain.verify(now).err());

        if let Some(problem) = &problem
            && !self.is_untrusted
        {
            tracing::warn!(%problem, "clients may be unable to verify the serving certificate");
        }
        self.is_untrusted = problem.is_some();
    }

    /// Logs one warning before a serving certificate expires, and another after it has expired.
    /// Also reports an expired one in `/readyz`.
    fn check_serving_certificates(&mut self, now: Timestamp) {
        let validities = &self.targets.validities;
        let validity_error = validities
            .iter()
            .find_map(|validity| validity.check(now).err());
        if validity_error.is_some() {
            self.update_status(|status| status.refused = true);
        }

        let expiry = || {
            validities
                .iter()
                .find_map(|validity| validity.upcoming_expiry(now))
        };
        let warning = validity_error
            .or_else(|| expiry().map(|end| format!("the certificate expires at {end}")));
        if warning != self.warning {
            self.warning = warning;
            if let Some(warning) = &self.warning {
                tracing::warn!(
                    warning,
                    "replace the serving certificate: the issuer loads the new one within seconds"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
