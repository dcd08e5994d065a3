//! The contents of a notification, independent of its format.

use gatepass_api::path;
use gatepass_api::sudo::{State, SudoRequest};
use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::detection::Event;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::marker::MacDomain;
use serde::Serialize;

/// The maximum length, in bytes, of each string that is copied from an audit event.
const MAX_EVENT_FIELD_LEN: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Requested,
    Granted,
    Denied,
    BreakGlassUsed,
}

impl MessageKind {
    /// The value of `type` when `notifications.format` is `json`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Requested => "sudo.requested",
            Self::Granted => "sudo.granted",
            Self::Denied => "sudo.denied",
            Self::BreakGlassUsed => "break_glass.used",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) kind: MessageKind,
    /// The message ID, which is the same on every replica. It is a MAC, so that an attacker cannot
    /// predict the ID and suppress the message by claiming it in advance.
    pub(super) id: String,
    /// When the event happened, in RFC 3339 format.
    pub(super) time: String,
    pub(super) data: Data,
}

/// The value of `data` when `notifications.format` is `json`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Data {
    pub(super) cluster: ClusterData,
    pub(super) user: String,
    #[serde(flatten)]
    pub(super) details: Details,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ClusterData {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) url: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(super) enum Details {
    Role {
        request: String,
        role: String,
        reason: String,
        seconds: u32,
        approvers: Vec<String>,
        approvals_needed: usize,
        approved_by: Vec<String>,
        denied_by: Option<String>,
        until: Option<String>,
        approve_command: Option<String>,
        approve_url: Option<String>,
    },
    BreakGlass {
        credential_id: String,
        source_ip: Option<String>,
    },
}

impl Message {
    /// Returns `None` for changes that are not reported: a withdrawal, an expiry, or an approval
    /// that does not yet grant the role.
    pub(super) fn for_role(
        request: &SudoRequest,
        cluster: &Cluster,
        now: Timestamp,
    ) -> Option<Self> {
        let kind = match request.state {
            State::Waiting if request.approved_by.is_empty() => MessageKind::Requested,
            State::Granted => MessageKind::Granted,
            State::Denied => MessageKind::Denied,
            State::Waiting | State::Withdrawn | State::Ended | State::Expired | State::Unknown => {
                return None;
            }
        };

        let id = &request.id;
        let terms = &request.terms;
        let is_pending = kind == MessageKind::Requested;
        let details = Details::Role {
            request: id.clone(),
            role: terms.role.clone(),
            reason: terms.reason.clone(),
            seconds: terms.seconds,
            approvers: request.approvers.clone(),
            approvals_needed: request.needed,
            approved_by: request.approved_by.clone(),
            denied_by: request.denied_by.clone(),
            until: request.until.clone(),
            approve_command: is_pending.then(|| format!("kubectl gatepass approve {id}")),
            approve_url: (is_pending && request.has_page)
                .then(|| format!("{}{}{id}", cluster.url, path::APPROVE)),
        };

        let event_key = format!("{id} {}", request.asked);
        Some(Self::new(
            kind,
            &event_key,
            terms.user.clone(),
            details,
            cluster,
            now,
        ))
    }

    pub(super) fn for_break_glass(
        event: &Event<'_>,
        credential_id: &str,
        cluster: &Cluster,
        now: Timestamp,
    ) -> Self {
        let sanitize_field = |text: &str| sanitize(text, MAX_EVENT_FIELD_LEN).into_owned();
        let details = Details::BreakGlass {
            credential_id: sanitize_field(credential_id),
            // The API server lists the connection's peer last. The addresses before it come from
            // headers that the client controls.
            source_ip: event.source_ips.last().map(|ip| sanitize_field(ip)),
        };
        let user = sanitize_field(&event.user.username);
        Self::new(
            MessageKind::BreakGlassUsed,
            credential_id,
            user,
            details,
            cluster,
            now,
        )
    }

    fn new(
        kind: MessageKind,
        event_key: &str,
        user: String,
        details: Details,
        cluster: &Cluster,
        now: Timestamp,
    ) -> Self {
        let mac_input = format!("{} {event_key}", kind.name());
        Self {
            kind,
            id: cluster
                .hmac_keys
                .mac(MacDomain::Notification, &cluster.id, &mac_input),
            time: now.to_rfc3339(),
            data: Data {
                cluster: ClusterData {
                    id: cluster.id.clone(),
                    name: cluster.name.clone(),
                    url: cluster.url.clone(),
                },
                user,
                details,
            },
        }
    }
}
