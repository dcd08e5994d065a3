//! Sends notifications about role requests and break-glass use to a webhook.
//!
//! Request handlers only put a message into a bounded queue, so a failing webhook cannot delay or
//! block access.
//!
//! Only one replica sends each message. For a role request, it is the replica whose write to the
//! API server succeeded. Several replicas may see the same break-glass certificate, so each first
//! tries to claim the message by creating a Kubernetes Event.
//!
//! | module | contents |
//! |---|---|
//! | `message` | the contents of a notification, independent of its format |
//! | `format` | builds request bodies, and neutralizes markup in untrusted strings |
//! | `webhook` | one delivery attempt |
//! | `delivery` | the queue, the rate limit and retries |

mod delivery;
mod format;
mod message;
mod webhook;

use std::sync::Arc;

pub use delivery::Outbox;
use gatepass_api::sudo::SudoRequest;
use gatepass_core::cluster::Cluster;
use gatepass_core::policy::detection::Event;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::metrics::{Metrics, NotificationOutcome};
use message::Message;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::config::active::SharedConfig;

/// The capacity of each of the two queues.
const QUEUE_SIZE: usize = 256;

/// Queues notifications without blocking. Does nothing unless a webhook is configured.
#[derive(Clone)]
pub struct Notifier {
    config: SharedConfig,
    metrics: Arc<Metrics>,
    sudo_queue: mpsc::Sender<(Instant, Message)>,
    /// Break-glass messages have a separate queue, so that a flood of role requests cannot displace
    /// them.
    break_glass_queue: mpsc::Sender<(Instant, Message)>,
}

impl Notifier {
    /// Messages are delivered once [`Outbox::run`] is called.
    pub fn new(config: SharedConfig, metrics: Arc<Metrics>) -> (Self, Outbox) {
        let (sudo_queue, sudo_receiver) = mpsc::channel(QUEUE_SIZE);
        let (break_glass_queue, break_glass_receiver) = mpsc::channel(QUEUE_SIZE);
        let outbox = Outbox {
            config: Arc::clone(&config),
            metrics: Arc::clone(&metrics),
            sudo_queue: sudo_receiver,
            break_glass_queue: break_glass_receiver,
        };
        let notifier = Self {
            config,
            metrics,
            sudo_queue,
            break_glass_queue,
        };
        (notifier, outbox)
    }

    /// Queues a notification for a role request that this replica has just stored as new, granted
    /// or denied. Other changes are ignored.
    pub(crate) fn role_request_stored(&self, request: &SudoRequest, now: Timestamp) {
        self.enqueue(&self.sudo_queue, |cluster| {
            Message::for_role(request, cluster, now)
        });
    }

    /// Queues a notification for a break-glass certificate. Call it only when this replica first
    /// sees the certificate in use.
    pub(crate) fn break_glass_used(&self, event: &Event<'_>, credential_id: &str, now: Timestamp) {
        self.enqueue(&self.break_glass_queue, |cluster| {
            Some(Message::for_break_glass(event, credential_id, cluster, now))
        });
    }

    fn enqueue(
        &self,
        queue: &mpsc::Sender<(Instant, Message)>,
        build_message: impl FnOnce(&Cluster) -> Option<Message>,
    ) {
        let active = self.config.load();
        if active.notifications.is_some()
            && let Some(message) = build_message(&active.cluster)
            && let Err(error) = queue.try_send((Instant::now(), message))
        {
            let (_, message) = error.into_inner();
            self.metrics.notification(NotificationOutcome::Failed);
            tracing::error!(
                notification = message.kind.name(),
                id = message.id,
                "dropped a notification because the queue is full; check that the webhook is \
                 responding"
            );
        }
    }
}
