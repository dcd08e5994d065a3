//! Errors in the Kubernetes format. kubectl displays the message of a `Status` object, but nothing
//! useful for other responses.

use std::fmt::Display;

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_core::flows::credential::{AccessDenied, BreakGlassError, CredentialError};
use serde_json::{Value, json};

use crate::metrics::GatewayLimit;

/// An error that the gateway returns instead of a response from the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub status: StatusCode,
    reason: &'static str,
    pub message: String,
    /// Whether the request has had no effect and may succeed shortly. client-go then retries up to
    /// ten times.
    is_retryable: bool,
    /// Whether an authenticated user was denied. `kubectl gatepass who` lists such requests.
    pub(super) is_denial: bool,
    /// The `reason` of a `gateway.refused` record. `None` if the rejection gets no such record.
    pub(super) audit_reason: Option<&'static str>,
    /// The limit that the request would have exceeded.
    pub(super) limit: Option<GatewayLimit>,
}

impl From<AccessDenied> for Rejection {
    fn from(denied: AccessDenied) -> Self {
        let label = denied.label();
        // Expiry and outages are no sign of what a user tried.
        let is_audited = !matches!(
            denied,
            AccessDenied::RevocationsUnknown(_)
                | AccessDenied::SessionExpired
                | AccessDenied::Credential(
                    CredentialError::Expired
                        | CredentialError::ScopeExpired
                        | CredentialError::BreakGlass(BreakGlassError::Expired)
                )
        );

        let rejection = match denied {
            AccessDenied::RevocationsUnknown(_) => Self::revocations_unknown(&denied),
            // client-go reruns the plugin only after a 401.
            AccessDenied::Revoked {
                is_replaceable: true,
                ..
            } => Self {
                status: StatusCode::UNAUTHORIZED,
                reason: "Unauthorized",
                ..Self::forbidden_verbatim(denied)
            },
            AccessDenied::Revoked { .. } => Self::forbidden_verbatim(denied),
            AccessDenied::Credential(_)
            | AccessDenied::BearerTokensDisabled
            | AccessDenied::BrowsersDisabled
            | AccessDenied::RoleUnavailable
            | AccessDenied::ProviderRemoved
            | AccessDenied::ClientRemoved
            | AccessDenied::RecordingChanged
            | AccessDenied::RecordingRequired
            | AccessDenied::SessionExpired
            | AccessDenied::LostPermissions
            | AccessDenied::NotRenewed
            | AccessDenied::RulesChanged
            | AccessDenied::OpenTooLong => Self::unauthorized(denied.message()),
        };
        Self {
            audit_reason: is_audited.then_some(label),
            ..rejection
        }
    }
}

impl Rejection {
    fn new(status: StatusCode, reason: &'static str, message: impl Display) -> Self {
        let message = format!("{MESSAGE_PREFIX}{message}");
        Self {
            status,
            reason,
            message,
            is_retryable: false,
            is_denial: false,
            audit_reason: None,
            limit: None,
        }
    }

    /// The client needs a new credential. This status makes client-go run the plugin.
    pub(super) fn unauthorized(detail: impl Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized", detail)
    }

    /// The user is authenticated but not allowed to do this.
    pub fn forbidden(detail: impl Display) -> Self {
        Self {
            is_denial: true,
            ..Self::new(StatusCode::FORBIDDEN, "Forbidden", detail)
        }
    }

    /// Like `forbidden`, for a message that already has [`MESSAGE_PREFIX`] or that imitates the API
    /// server's.
    pub(super) fn forbidden_verbatim(message: impl Display) -> Self {
        Self {
            message: message.to_string(),
            ..Self::forbidden("")
        }
    }

    /// A credential from `lend` does not allow the request.
    pub fn outside_delegation(detail: impl Display) -> Self {
        Self {
            audit_reason: Some("outside-delegation"),
            ..Self::forbidden(detail)
        }
    }

    /// Names with this prefix cannot be impersonated.
    pub(super) fn reserved_name(name: &str, prefix: &str) -> Self {
        let message = format!(
            "the gateway cannot impersonate `{prefix}…` names, such as \"{name}\"; use the API \
             server's own address instead"
        );
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    pub(super) fn bad_request(detail: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", detail)
    }

    /// The client stopped sending its request.
    pub(super) fn incomplete_body() -> Self {
        Self::bad_request(
            "the request body did not arrive completely; check your network connection",
        )
    }

    /// `gateway.maxConnections` has been reached.
    pub(super) fn connection_limit() -> Self {
        let detail = "the gateway has reached its connection limit; your platform team can raise \
            gateway.maxConnections";
        Self::at_limit(GatewayLimit::Connections, detail)
    }

    /// The user has too many open requests or connections.
    pub(super) fn user_limit() -> Self {
        let detail =
            "you have reached the limit of 1000 open requests or connections; close some of them";
        Self::at_limit(GatewayLimit::User, detail)
    }

    fn at_limit(limit: GatewayLimit, detail: &str) -> Self {
        Self {
            limit: Some(limit),
            ..Self::new(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", detail).retryable()
        }
    }

    /// The API server did not respond.
    pub(super) fn unreachable() -> Self {
        Self::unavailable("the API server is not responding")
    }

    pub(super) fn review_timed_out() -> Self {
        Self::unreachable().retryable()
    }

    /// The API server rejected the issuer's own credentials.
    pub(super) fn issuer_unauthorized() -> Self {
        Self::unavailable("the API server rejected the issuer's own credentials")
    }

    pub(super) fn impersonation_lost() -> Self {
        Self::unavailable(
            "the gateway is closed, because a proxy in front of the API server drops or replaces \
             the Impersonate-* headers",
        )
    }

    /// The audit log has stalled or failed. After a failure, this refusal's own record shows whether
    /// the log works again, so a retry may succeed.
    pub(super) fn audit_unavailable() -> Self {
        let detail = "this request needs an audit record, and the audit log cannot be written";
        Self {
            audit_reason: Some("audit-unavailable"),
            ..Self::unavailable(detail).retryable()
        }
    }

    fn revocations_unknown(denied: &AccessDenied) -> Self {
        let mut rejection = Self::unavailable(&denied.to_string()).retryable();
        rejection.message.push_str(
            ". To repair the cluster, use break-glass without --as, or an administrator's \
             kubeconfig: docs/troubleshooting.md#the-cluster-is-sick",
        );
        rejection
    }

    pub(super) fn unavailable(detail: &str) -> Self {
        let detail = format!("{detail}; contact your platform team");
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            detail,
        )
    }

    /// Marks the request as safe to retry.
    pub(super) fn retryable(self) -> Self {
        Self {
            is_retryable: true,
            ..self
        }
    }

    /// Marks this as a refusal of `--as`, unless it is a failure.
    pub(super) fn of_impersonation(self) -> Self {
        Self {
            audit_reason: (!self.is_failure()).then_some("impersonation-denied"),
            ..self
        }
    }

    /// Whether this is a server-side failure rather than a deliberate refusal.
    pub fn is_failure(&self) -> bool {
        self.status.is_server_error()
    }

    /// The error as a Kubernetes `Status` object.
    pub(super) fn to_status(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.status.as_u16(),
        })
    }

    /// Builds the response. Discovery requests get plain text, because kubectl shows only "unknown"
    /// for a `Status` during discovery.
    pub fn into_response(self, is_discovery: bool) -> Response {
        let warning = self.warning();
        let mut response = if is_discovery {
            (self.status, self.message).into_response()
        } else {
            (self.status, Json(self.to_status())).into_response()
        };
        if self.is_retryable {
            let seconds = HeaderValue::from_static("1");
            response.headers_mut().insert(header::RETRY_AFTER, seconds);
        }
        response
            .headers_mut()
            .extend(warning.map(|warning| (header::WARNING, warning)));
        response
    }

    /// Repeats the message in a `Warning` header if client-go replaces it with its own during
    /// discovery. kubectl still prints warnings with code 299, unless it retries the request.
    fn warning(&self) -> Option<HeaderValue> {
        let is_message_replaced = matches!(
            self.status,
            StatusCode::UNAUTHORIZED
                | StatusCode::TOO_MANY_REQUESTS
                | StatusCode::SERVICE_UNAVAILABLE
        );
        if !is_message_replaced {
            return None;
        }
        let escaped = self.message.replace('\\', r"\\").replace('"', r#"\""#);
        HeaderValue::from_bytes(format!("299 - \"{escaped}\"").as_bytes()).ok()
    }
}
