//! Temporary elevated permissions: who may request a role, who must approve, and the state of a
//! request.
//!
//! [`Roles`] holds the rules, and all state is stored in [`RoleRequest`] objects.
//! [`crate::flows::sudo_action`] authenticates the caller.

mod authn;
mod request;
mod role;
mod step_up;

use std::time::Duration;

pub(crate) use authn::AuthnContext;
use gatepass_api::sudo::{NO_ROLES, State, duration};
pub use request::{RoleRequest, is_request_id};
pub use role::{Approval, Role, Roles};
pub use step_up::{StepUpError, StepUpRule};

pub const REQUEST_RETENTION: Duration = Duration::from_hours(30 * 24);

/// The parts of the current configuration that decide whether a request and its approvals are
/// valid.
#[derive(Debug)]
pub struct SudoPolicy<'a> {
    pub(crate) roles: &'a Roles,
    /// The issuer URLs of the trusted identity providers.
    pub(crate) providers: Vec<&'a str>,
}

/// Why a user may not request a role, approve a request or get its token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "{NO_ROLES} for sudo: ask your platform team to define them under `sudo` in the issuer's \
         configuration"
    )]
    NoRoles,
    #[error("sudo is not available to workloads")]
    Workload,
    #[error(
        "none of your groups may request this role. If you were just added to a group, run: \
         kubectl gatepass login"
    )]
    NotEligible,
    #[error("choose one of these roles with --role: {}", .0.join(", "))]
    UnknownOrAmbiguousRole(Vec<String>),
    #[error(
        "the maximum duration of this role is {}; request a shorter duration with --for",
        duration(*.0)
    )]
    TooLong(u32),
    #[error(
        "the reason must be one line of 1 to 500 bytes, without invisible characters or leading, \
         trailing or repeated spaces"
    )]
    InvalidReason,
    #[error("the reason must match the pattern {0}")]
    ReasonMismatch(String),
    #[error("you have reached the limit of {0} sudo requests in 24 hours; try again later")]
    DailyLimit(usize),
    #[error(
        "this cluster has no such request. If it is for another cluster, select that cluster with \
         --context on the command line"
    )]
    NotFound,
    #[error("cannot continue, because the request is {}", .0.as_str())]
    WrongState(State),
    #[error("you cannot approve your own request")]
    SelfApproval,
    #[error("none of your groups may approve or deny requests for this role")]
    NotAnApprover,
    #[error(
        "this sudo request was made from a different login session or with a different key: \
         request the role again"
    )]
    OtherSession,
    #[error(
        "an approval is no longer valid, because the approver logged out, their access was \
         revoked, or the role's rules changed: request the role again"
    )]
    ApprovalInvalidated,
    #[error(
        "the role's authentication requirements changed after you made this request: request the \
         role again"
    )]
    LoginRuleChanged,
    #[error(
        "the cluster cannot store sudo requests ({0}). Ask your platform team to run `kubectl \
         apply --server-side --force-conflicts -f deploy/chart/crds` and `helm upgrade`, or, \
         without Helm, `gatepass-issuer init --gateway`. To repair the cluster without sudo, use \
         break-glass or an administrator's kubeconfig"
    )]
    NotInstalled(String),
}
