//! A replica's background tasks, some of which must not run during a [drain](crate::drain).

use std::future::pending;

use gatepass_transport::server::wait_for_stop;
use tokio::sync::watch;
use tokio::task::JoinSet;

#[derive(Default)]
pub(super) struct Tasks {
    running: JoinSet<()>,
    drain_signal: DrainSignal,
}

/// Announces that only the drain is left of a replica's work.
#[derive(Clone, Default)]
pub(super) struct DrainSignal(watch::Sender<bool>);

impl Tasks {
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.running.spawn(task);
    }

    pub(super) fn spawn_until_drain(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(self.drain_signal().switch(task, pending()));
    }

    pub(super) fn drain_signal(&self) -> DrainSignal {
        self.drain_signal.clone()
    }

    pub(super) async fn until_one_ends(&mut self) {
        self.running.join_next().await;
    }

    pub(super) async fn shut_down(mut self) {
        self.running.shutdown().await;
    }
}

impl DrainSignal {
    pub(super) fn send(&self) {
        self.0.send_replace(true);
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    pub(super) fn wait(&self) -> impl Future<Output = ()> + use<> {
        wait_for_stop(self.subscribe())
    }

    /// Runs `before` until the drain begins, and then `during`.
    pub(super) async fn switch(
        self,
        before: impl Future<Output = ()>,
        during: impl Future<Output = ()>,
    ) {
        tokio::select! {
            () = before => {}
            () = self.wait() => during.await,
        }
    }
}
