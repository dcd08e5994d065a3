//! Repeats the tests of impersonation while the gateway runs.

use std::sync::Arc;
use std::time::Duration;

use gatepass_core::cluster::Cluster;
use gatepass_transport::api_server::ApiServer;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::arrival::{self, Arrival};
use super::{Probe, is_limited_to_other_names, mapped_extra_keys};

const INTERVAL: Duration = Duration::from_secs(30);
/// Each refused review is a denial in the API server's audit log, which may raise an alert.
const REFUSED_REVIEW_INTERVAL: Duration = Duration::from_hours(1);

/// The latest conclusive results. An outage changes neither.
#[derive(Clone, Copy, Default)]
pub struct State {
    /// The API server refuses the impersonation.
    pub is_denied: bool,
    /// The impersonation is proven not to reach the API server.
    pub is_lost: bool,
}

pub struct Monitor {
    api_server: ApiServer,
    state: State,
    next_review_at: Instant,
}

impl Monitor {
    pub fn new(api_server: ApiServer) -> Self {
        Self {
            api_server,
            state: State::default(),
            next_review_at: Instant::now(),
        }
    }

    /// Starts the first round at once, and tells `observer` the state after each. Never returns.
    pub async fn run(
        mut self,
        current_cluster: impl Fn() -> Arc<Cluster>,
        observer: impl Fn(State),
    ) {
        let mut timer = interval(INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            timer.tick().await;
            let cluster = current_cluster();
            let state = self.round(&mapped_extra_keys(&cluster)).await;
            observer(state);
        }
    }

    async fn round(&mut self, extra_keys: &[&str]) -> State {
        let probe = Probe::send(&self.api_server, extra_keys).await;
        if probe.has_response() {
            self.test_permission(&probe, extra_keys).await;
            self.test_arrival(&probe).await;
        }
        self.state
    }

    async fn test_permission(&mut self, probe: &Probe, extra_keys: &[&str]) {
        self.state.is_denied = match probe.result() {
            Ok(()) => false,
            Err(kube::Error::Api(status))
                if status.code == 403
                    && is_limited_to_other_names(&self.api_server, extra_keys).await =>
            {
                false
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => {
                tracing::error!(
                    error = status.message,
                    "the API server does not let the gateway impersonate users; run \
                     `gatepass-issuer check --online`"
                );
                true
            }
            Err(_) => return,
        };
    }

    async fn test_arrival(&mut self, probe: &Probe) {
        if arrival::is_evident(probe, &self.api_server).await {
            self.mark_arrived();
            return;
        }
        if !self.state.is_lost && Instant::now() < self.next_review_at {
            return;
        }

        let review = arrival::review(&self.api_server).await;
        self.next_review_at = Instant::now();
        if review.as_ref().is_err_and(|error| is_refusal(error, probe)) {
            self.next_review_at += REFUSED_REVIEW_INTERVAL;
        }

        match review {
            Ok(Arrival::Lost(username)) => self.mark_lost(&username),
            Ok(Arrival::Unchanged | Arrival::Renamed(_)) => self.mark_arrived(),
            Err(error) if arrival::names_test_user(&error) => self.mark_arrived(),
            Err(_) => {}
        }
    }

    fn mark_lost(&mut self, username: &str) {
        tracing::error!(
            username,
            next = arrival::REMEDY,
            "the gateway is closed, because all users' requests reach the API server under one \
             username"
        );
        self.state.is_lost = true;
    }

    fn mark_arrived(&mut self) {
        if self.state.is_lost {
            tracing::info!("impersonation reaches the API server again, so the gateway is open");
        }
        self.state.is_lost = false;
    }
}

/// Whether a review will keep failing. An admission webhook chooses its own status code.
fn is_refusal(error: &kube::Error, probe: &Probe) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };

    // A server that is starting can refuse every request.
    let is_serving = probe.result().is_ok() || arrival::names_test_user(error);
    let is_transient = !is_serving || matches!(status.code, 401 | 408 | 429);
    (400..500).contains(&status.code) && !is_transient
}

#[cfg(test)]
mod tests;
