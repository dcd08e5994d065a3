//! How a request ends when the gateway closes it. [`action`] has the whole rule.

use gatepass_core::flows::credential::AccessDenied;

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
}

pub(super) fn action(stage: Stage, reason: &AccessDenied) -> Action {
    match stage {
        Stage::AwaitingResponse => Action::Reject,
        Stage::JsonWatch | Stage::Shell => Action::Explain,
        Stage::OpaqueWatch if is_routine(reason) => Action::EndCleanly,
        Stage::Relaying | Stage::Overdue if is_routine(reason) => Action::CancelRequest,
        Stage::OpaqueWatch | Stage::Relaying | Stage::Overdue => Action::CancelConnection,
    }
}

/// Whether the reason concerns only this request. The user may repeat it, and their newer requests
/// on the same connection continue.
fn is_routine(reason: &AccessDenied) -> bool {
    matches!(
        reason,
        AccessDenied::OpenTooLong | AccessDenied::LostPermissions | AccessDenied::NotRenewed
    )
}

#[cfg(test)]
mod tests {
    use Action::*;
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

        for (reason, actions) in [
            (AccessDenied::OpenTooLong, routine),
            (AccessDenied::LostPermissions, routine),
            (AccessDenied::NotRenewed, routine),
            (AccessDenied::SessionExpired, lost_access),
            (AccessDenied::ProviderRemoved, lost_access),
            (AccessDenied::RevocationsUnknown("outage"), lost_access),
        ] {
            assert_eq!(
                stages.map(|stage| action(stage, &reason)),
                actions,
                "{reason:?}"
            );
        }
    }
}
