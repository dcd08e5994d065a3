//! The state that the routes share, and the part of it that the gateway gets.

mod break_glass;
mod outages;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use gatepass_core::policy::detection::{Analysis, Event, Finding};
use gatepass_core::policy::revocation::{CacheWriter, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::activity::ActivityTracker;
use gatepass_enforcement::audit::AuditLog;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::gateway::{Observation, Services};
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::metrics::Metrics;
use gatepass_enforcement::revocations::{Block, RevocationRecorder, View, Writer};
use tokio::sync::Semaphore;

use crate::accounts::Accounts;
use crate::config::active::SharedConfig;
use crate::detached::DetachedTasks;
use crate::kubernetes::claim::Claims;
use crate::kubernetes::sudo_requests::SudoRequests;
use crate::notifications::{Notifier, Outbox};
use crate::statuses::StatusReporter;
use crate::telemetry::findings::FindingReporter;

/// With bodies of 16 KiB and the largest headers, so many requests hold 24 MiB.
const MAX_SMALL_BODIES: usize = 256;

/// The state that all handlers share. It can read the revocation cache, but not write it.
pub struct App {
    pub config: SharedConfig,
    pub revocations: Arc<RevocationCache>,
    view: Arc<View>,
    pub(crate) revocation_writer: Writer,
    pub(crate) statuses: Arc<StatusReporter>,
    pub(crate) sudo_requests: Arc<SudoRequests>,
    pub(crate) claims: Arc<Claims>,
    /// The logouts whose revocations are being written.
    pub(crate) logouts: Arc<DetachedTasks>,
    pub audit: AuditLog,
    /// The view records changes to the revocations for as long as this exists.
    _revocation_recorder: Arc<RevocationRecorder>,
    pub findings: Arc<FindingReporter>,
    pub notifier: Notifier,
    /// Recent sessions and refusals.
    pub activity: Arc<ActivityTracker>,
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
    pub(crate) started_at: Timestamp,
    pub body_timeout: Duration,
    /// Limits the small request bodies that are read without waiting in their connection's queue.
    pub(crate) small_bodies: Semaphore,
    /// Whether an issuance has failed since the last check for [`outages`].
    has_issuance_failed: AtomicBool,
}

impl App {
    /// Also returns the queue of notifications, which the caller must run.
    pub fn new(
        config: SharedConfig,
        cache: Arc<CacheWriter>,
        clients: &Clients,
        audit: AuditLog,
        clock: Clock,
    ) -> (Self, Outbox) {
        let metrics = Arc::new(Metrics::new(audit.lost.clone()));
        let (notifier, outbox) = Notifier::new(Arc::clone(&config), Arc::clone(&metrics));
        let revocations = cache.as_reader();
        let view = Arc::new(View::new(clients, cache, Arc::clone(&clock)));
        let active = Arc::clone(&config);
        let providers = move || {
            let cluster = &active.load().cluster;
            let with_policy = |url: &str| (url.to_owned(), cluster.policy(url));
            cluster.providers().map(with_policy).collect()
        };
        let accounts = Arc::new(Accounts::new(providers, Arc::clone(&clock)));
        let statuses = StatusReporter::new(
            clients,
            Arc::clone(&revocations),
            accounts,
            Arc::clone(&clock),
        );
        let active = Arc::clone(&config);
        statuses.check_prefixes(Box::new(move || Arc::clone(&active.load().cluster)));
        let recorder = view.record_changes(audit.clone(), config.load().cluster.id.clone());
        let app = Self {
            config,
            revocations,
            revocation_writer: Writer::new(Arc::clone(&view)),
            view,
            statuses: Arc::new(statuses),
            sudo_requests: Arc::new(SudoRequests::new(clients)),
            claims: Arc::new(Claims::new(clients)),
            logouts: Arc::new(DetachedTasks::new()),
            audit,
            _revocation_recorder: recorder,
            findings: Arc::new(FindingReporter::new(Arc::clone(&metrics))),
            notifier,
            activity: Arc::default(),
            metrics,
            started_at: clock(),
            clock,
            body_timeout: Duration::from_secs(10),
            small_bodies: Semaphore::new(MAX_SMALL_BODIES),
            has_issuance_failed: AtomicBool::new(false),
        };
        (app, outbox)
    }

    /// Keeps the revocation cache up to date, writes statuses, and replaces the blocks that end.
    /// Returns only if a task panics.
    pub(crate) fn watch_revocations(&self) -> impl Future<Output = ()> + use<> {
        let watch = Arc::clone(&self.statuses).run(Arc::clone(&self.view));
        let writer = Writer::new(Arc::clone(&self.view));
        async move {
            tokio::select! {
                biased;
                () = watch => {}
                () = writer.store_replacements_forever() => {}
            }
        }
    }

    /// The blocks that refuse logins now.
    pub(crate) fn blocks(&self) -> Vec<Block> {
        self.view.blocks()
    }

    /// Returns the services for a gateway.
    pub fn for_gateway(self: &Arc<Self>) -> Services {
        let config = Arc::clone(&self.config);
        let app = Arc::clone(self);
        Services {
            settings: Arc::new(move || config.load().gateway_settings()),
            revocations: Arc::clone(&self.revocations),
            audit: self.audit.clone(),
            metrics: Arc::clone(&self.metrics),
            activity: Arc::clone(&self.activity),
            clock: Arc::clone(&self.clock),
            observer: Arc::new(move |observation| app.observe(observation)),
        }
    }

    fn observe(&self, observation: Observation<'_>) {
        match observation {
            Observation::NewCredential(credential, cluster) => {
                self.statuses.record_credential(credential, cluster);
            }
            Observation::BreakGlassUse(credential, headers, remote) => {
                break_glass::report_use(self, credential, headers, remote);
            }
        }
    }

    /// Whether the rate limit allows another log line of this kind.
    pub(crate) fn may_log(&self, kind: &'static str) -> bool {
        self.audit
            .rate_limiter
            .allow(kind, (self.clock)())
            .is_some()
    }

    /// Reports the findings in `analysis` that are new, and sends a notification if one of them is
    /// the use of a break-glass certificate.
    pub(crate) fn report_findings(
        &self,
        event: &Event<'_>,
        analysis: &Analysis<'_>,
        now: Timestamp,
    ) {
        if self
            .findings
            .report(event, analysis, now)
            .contains(&Finding::BreakGlassUsed)
        {
            self.notifier
                .break_glass_used(event, analysis.credential_id, now);
        }
    }
}
