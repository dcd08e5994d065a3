//! Keeps shells and port forwards open after SIGTERM, for `gateway.streams.drainTimeout`.
//!
//! The kubelet no longer updates a terminating pod's files, so the replica's configuration may be
//! hours old. These rules keep a user from gaining anything by that:
//!
//! - The replica accepts no new request, and issues no credential.
//! - It keeps only the streams that depend on renewals, which the serving replicas issue.
//! - It follows the revocations and the keys, as every replica does.
//! - It ends the drain unless a serving replica has a [`StreamPolicy`] that allows the same streams.
//! - It does not bridge an outage of the identity provider, because the outage that it sees may be
//!   the effect of an old proxy, CA or network policy.

mod own_pod;

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use gatepass_enforcement::gateway::Gateway;
use gatepass_transport::server::{self, Limits, SharedListenerConfig, Unfinished};
use gatepass_transport::workers::Workers;
use own_pod::OwnPod;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use crate::app::App;
use crate::config::stream_policy::{KEY_SETTINGS, StreamPolicy};
use crate::peers::Responses;
use crate::routes::{draining_router, query_stream_policies};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a sign that the drain must end has to last. The replicas load new keys at different
/// times, and an API server that has just started may refuse requests.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the serving replicas may be silent. A name server can omit a new one for 30 seconds.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);
/// A connection that has reached the replica by mistake must soon be replaced.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(2);
const CLOSE_INTERVAL: Duration = Duration::from_millis(250);

/// Why a drain has ended while streams were still open.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Interruption {
    #[error("gateway.streams.drainTimeout has passed")]
    Timeout,
    #[error("the replica was told to stop again, or one of its tasks has failed")]
    Stopped,
    #[error("the serving replicas have another value of {0}")]
    StricterSetting(&'static str),
    #[error("no serving replica responds ({0})")]
    Alone(String),
    #[error("the kubelet is stopping the container, but the pod is not being deleted")]
    PodNotDeleted,
    #[error("the pod's grace period is about to end")]
    PodExpires,
    #[error("the pod was deleted, or may no longer read itself: {0}")]
    PodUnreadable(String),
}

/// A drain that can start when the replica gets SIGTERM.
pub(crate) struct Drain {
    app: Arc<App>,
    gateway: Arc<Gateway>,
    timeout: Duration,
    /// Keeps the port open for the other replicas, after the users' listener has closed.
    listener: TcpListener,
    pod: Option<OwnPod>,
}

/// A drain that has started. Dropping it closes the port.
pub(crate) struct RunningDrain {
    gateway: Arc<Gateway>,
    _server: JoinSet<Unfinished>,
    interruptions: JoinSet<Interruption>,
}

impl Drain {
    pub(crate) fn new(
        app: Arc<App>,
        gateway: Arc<Gateway>,
        timeout: Duration,
        listener: &TcpListener,
    ) -> io::Result<Self> {
        let socket = listener.as_fd().try_clone_to_owned()?;
        Ok(Self {
            app,
            gateway,
            timeout,
            listener: TcpListener::from_std(socket.into())?,
            pod: OwnPod::find().map_err(io::Error::other)?,
        })
    }

    /// Starts to serve the other replicas, and to watch for a reason to end the drain.
    pub(crate) fn start(self, tls: SharedListenerConfig, limits: Limits) -> RunningDrain {
        let router = draining_router(Arc::clone(&self.app), Arc::clone(&self.gateway));
        let limits = Limits {
            max_connection_age: MAX_CONNECTION_AGE,
            ..limits
        };
        let mut server = JoinSet::new();
        server.spawn(server::serve(
            self.listener,
            Some(tls),
            router,
            limits,
            Workers::none(),
            std::future::pending(),
        ));

        let mut interruptions = JoinSet::new();
        interruptions.spawn(async move {
            sleep(self.timeout).await;
            Interruption::Timeout
        });
        if let Some(pod) = self.pod {
            interruptions.spawn(pod.until_deleted(Arc::clone(&self.app.clock)));
        }
        interruptions.spawn(async move { until_unconfirmed(|| compare_policies(&self.app)).await });

        RunningDrain {
            gateway: self.gateway,
            _server: server,
            interruptions,
        }
    }
}

impl RunningDrain {
    /// Waits until the last of the `connections` has closed, or until the drain must end.
    pub(crate) async fn finish(mut self, connections: &mut Unfinished, stop: impl Future) {
        tracing::info!(
            "draining: shells and port forwards stay open for up to gateway.streams.drainTimeout"
        );

        // A connection that was idle at SIGTERM can still start one request, so closing the other
        // requests once is not enough.
        let close_others = async {
            let mut timer = interval(CLOSE_INTERVAL);
            loop {
                timer.tick().await;
                self.gateway.close_for_drain();
            }
        };

        let reason = tokio::select! {
            () = connections.closed() => return tracing::info!("the last stream has ended"),
            reason = self.interruptions.join_next() => reason.and_then(Result::ok),
            _ = stop => None,
            never = close_others => never,
        };
        let reason = reason.unwrap_or(Interruption::Stopped);
        tracing::warn!(%reason, "the drain has ended, so the remaining streams are closed");
    }
}

/// Succeeds if a serving replica would keep this replica's streams open. One is enough, because a
/// user could open the same stream there, and another may just be late with a reload.
async fn compare_policies(app: &App) -> Result<(), Interruption> {
    let Responses { others, missing } = query_stream_policies(app).await;
    let own = &app.config.load().stream_policy;
    let now = (app.clock)();

    let stricter_setting = |other: &Option<StreamPolicy>| match other {
        Some(other) => own.stricter_setting(other, now),
        None => Some(KEY_SETTINGS),
    };
    let settings: Option<Vec<_>> = others.values().map(stricter_setting).collect();
    match settings.as_deref() {
        None => Ok(()),
        Some([]) => Err(Interruption::Alone(missing.join(", "))),
        Some([name, ..]) => Err(Interruption::StricterSetting(name)),
    }
}

/// Repeats `confirm`, and returns its error once it has not succeeded for too long.
async fn until_unconfirmed<F>(confirm: impl Fn() -> F) -> Interruption
where
    F: Future<Output = Result<(), Interruption>>,
{
    let mut confirmed_at = Instant::now();
    loop {
        match confirm().await {
            Ok(()) => confirmed_at = Instant::now(),
            Err(reason) if confirmed_at.elapsed() >= reason.tolerance() => return reason,
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Interruption {
    /// How long the drain continues in spite of this reason, which may pass.
    fn tolerance(&self) -> Duration {
        match self {
            Self::Alone(_) => SILENCE_TIMEOUT,
            Self::StricterSetting(_) | Self::PodUnreadable(_) => SETTLE_TIMEOUT,
            Self::Timeout | Self::Stopped | Self::PodNotDeleted | Self::PodExpires => {
                Duration::ZERO
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds after which the drain ends, if `fails` decides each confirmation from
    /// the seconds that have passed.
    async fn end_of_drain(reason: fn() -> Interruption, fails: fn(u64) -> bool) -> u64 {
        let start = Instant::now();
        let confirm = || async {
            let has_failed = fails(start.elapsed().as_secs());
            if has_failed { Err(reason()) } else { Ok(()) }
        };

        assert_eq!(until_unconfirmed(confirm).await, reason());
        start.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn stricter_setting_ends_the_drain_unless_it_passes() {
        let reason = || Interruption::StricterSetting("recording");
        let fails = |seconds| (20..26).contains(&seconds) || seconds > 100;

        assert_eq!(end_of_drain(reason, fails).await, 110);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_the_drain_after_a_minute() {
        let reason = || Interruption::Alone(String::new());
        let fails = |seconds| !(40..=100).contains(&seconds);

        assert_eq!(end_of_drain(reason, fails).await, 160);
    }
}
