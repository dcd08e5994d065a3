//! How a request ends when the gateway closes it. [`action`] has the whole rule.

use gatepass_core::flows::credential::AccessDenied;

/// Why the gateway closes a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    Denied(AccessDenied),
    /// The replica is short of memory, and the request holds buffers that nobody reads.
    Stalled {
        /// Whether the client's socket has been blocked for too long, and not just this request.
        is_socket_blocked: bool,
    },
    /// The request has outlasted `limits.shutdownTimeout`, or the replica's drain.
    Shutdown,
}

impl CloseReason {
    /// The kind of reason, for audit records and metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Denied(denied) => denied.label(),
            Self::Stalled { .. } => "stalled",
            Self::Shutdown => "shutdown",
        }
    }

    /// For a reader who asks later, and so needs no advice about the command.
    pub(super) fn reason(&self) -> String {
        match self {
            Self::Denied(denied) => denied.reason(),
            Self::Stalled { .. } | Self::Shutdown => self.message(),
        }
    }

    pub(super) fn message(&self) -> String {
        match self {
            Self::Denied(denied) => denied.message(),
            Self::Stalled { .. } => {
                "the request had stalled, and the replica was short of memory".to_owned()
            }
            Self::Shutdown => "the replica is restarting; open a new shell".to_owned(),
        }
    }
}

/// How far a request has got, which decides what its client can still be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The API server has not responded yet.
    AwaitingResponse,
    /// The gateway relays a response or a tunnel into which it can insert nothing.
    Relaying,
    /// A watch that is compressed, or whose events are not JSON.
    OpaqueWatch,
    JsonWatch,
    /// An `exec` or `attach` over WebSocket.
    Shell,
    /// The request was closed earlier, and has missed its chance to end itself.
    Overdue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Respond with an error status.
    Reject,
    /// Send the reason as the last event or message, which kubectl prints.
    Explain,
    /// End the response as the API server does when a watch times out. After a reset, client-go
    /// would log an error and list everything again.
    EndCleanly,
    /// Reset the HTTP/2 stream, or close the HTTP/1.1 connection.
    CancelRequest,
    /// Close the connection, unless other users share it.
    CancelConnection,
    /// Reset the HTTP/2 stream, or the socket of the HTTP/1.1 connection.
    ResetRequest,
    /// Reset the socket, even if other users share it.
    ResetConnection,
}

pub(super) fn action(stage: Stage, reason: &CloseReason) -> Action {
    use CloseReason::{Denied, Shutdown, Stalled};

    match (stage, reason) {
        // A stalled client would not read a reason, and its response must not look complete.
        (_, Stalled { is_socket_blocked }) if *is_socket_blocked => Action::ResetConnection,
        (_, Stalled { .. }) => Action::ResetRequest,

        (Stage::Shell, Shutdown) => Action::Explain,
        (_, Shutdown) => Action::CancelRequest,

        (Stage::AwaitingResponse, Denied(_)) => Action::Reject,
        (Stage::JsonWatch | Stage::Shell, Denied(_)) => Action::Explain,
        (Stage::OpaqueWatch, Denied(denied)) if is_routine(denied) => Action::EndCleanly,
        (_, Denied(denied)) if is_routine(denied) => Action::CancelRequest,
        (_, Denied(_)) => Action::CancelConnection,
    }
}

/// Whether the reason concerns only this request. The user may repeat it, and their newer requests
/// on the same connection continue.
fn is_routine(reason: &AccessDenied) -> bool {
    matches!(
        reason,
        AccessDenied::OpenTooLong
            | AccessDenied::LostPermissions
            | AccessDenied::NotRenewed
            | AccessDenied::RecordingChanged
            | AccessDenied::RecordingRequired
            | AccessDenied::RulesChanged
    )
}

#[cfg(test)]
mod tests {
    use Action::*;
    use CloseReason::*;
    use Stage::*;

    use super::*;

    #[test]
    fn stage_and_reason_decide_how_a_request_ends() {
        let stages = [
            AwaitingResponse,
            Relaying,
            OpaqueWatch,
            JsonWatch,
            Shell,
            Overdue,
        ];
        let routine = [
            Reject,
            CancelRequest,
            EndCleanly,
            Explain,
            Explain,
            CancelRequest,
        ];
        let lost_access = [
            Reject,
            CancelConnection,
            CancelConnection,
            Explain,
            Explain,
            CancelConnection,
        ];
        let shutdown = [
            CancelRequest,
            CancelRequest,
            CancelRequest,
            CancelRequest,
            Explain,
            CancelRequest,
        ];

        for (reason, actions) in [
            (Denied(AccessDenied::OpenTooLong), routine),
            (Denied(AccessDenied::LostPermissions), routine),
            (Denied(AccessDenied::NotRenewed), routine),
            (Denied(AccessDenied::RecordingChanged), routine),
            (Denied(AccessDenied::RecordingRequired), routine),
            (Denied(AccessDenied::RulesChanged), routine),
            (Denied(AccessDenied::SessionExpired), lost_access),
            (Denied(AccessDenied::ProviderRemoved), lost_access),
            (
                Denied(AccessDenied::RevocationsUnknown("outage")),
                lost_access,
            ),
            (
                Stalled {
                    is_socket_blocked: false,
                },
                [ResetRequest; 6],
            ),
            (
                Stalled {
                    is_socket_blocked: true,
                },
                [ResetConnection; 6],
            ),
            (Shutdown, shutdown),
        ] {
            assert_eq!(
                stages.map(|stage| action(stage, &reason)),
                actions,
                "{reason:?}"
            );
        }
    }
}
