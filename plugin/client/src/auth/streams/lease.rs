//! The gateway tokens that keep requests open.

use std::cell::RefCell;

use gatepass_api::Token;
use gatepass_api::gateway::Issued;
use gatepass_api::gateway::renewal::{RenewalRequest, RenewalResponse};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use tokio::sync::Notify;

use crate::auth::context::AuthContext;
use crate::auth::credential::Credential;
use crate::error::Error;
use crate::http::Route;
use crate::os::clock::from_rfc3339;

/// A gateway token that keeps requests open. Times are by the local clock.
#[derive(Clone, Serialize, Deserialize)]
pub struct Lease {
    pub(super) token: Token,
    pub(super) route: Option<Route>,
    pub(super) renew_at: OffsetDateTime,
    pub(super) expires: OffsetDateTime,
    /// The session whose requests the token keeps open, if that is not the token's own.
    #[serde(skip)]
    pub(super) earlier_session: Option<String>,
    /// The sessions between that one and the token's own.
    #[serde(skip)]
    pub(super) intermediate_sessions: Vec<String>,
}

impl Lease {
    /// A lease that is presented by the credential's own route. `None` unless the gateway requires
    /// renewals for this credential.
    pub fn from_credential(credential: &Credential, now: OffsetDateTime) -> Option<Self> {
        if !credential.requires_renewal() {
            return None;
        }

        Some(Self {
            token: Token::new(credential.gateway_token()?.to_owned()),
            route: credential.route.clone(),
            renew_at: credential.renewal_time(now),
            expires: credential.local_not_after(),
            earlier_session: None,
            intermediate_sessions: Vec::new(),
        })
    }

    fn from_response(ctx: &AuthContext<'_>, issued: &Issued) -> Option<Self> {
        let lifetime =
            from_rfc3339(&issued.response.not_after)? - from_rfc3339(&issued.response.server_time)?;
        let now = ctx.clock.now();
        Some(Self {
            token: Token::new(issued.response.pass.clone()?),
            route: ctx.route.cloned(),
            renew_at: now.saturating_add(lifetime * 3 / 4),
            expires: now.saturating_add(lifetime),
            earlier_session: None,
            intermediate_sessions: Vec::new(),
        })
    }

    pub fn with_route(self, route: Option<Route>) -> Self {
        Self { route, ..self }
    }

    /// Makes the token keep the requests of an earlier session open, instead of its own. That
    /// session must have been [handed over](crate::auth::handover).
    pub fn with_earlier_session(self, earlier_session: Option<String>) -> Self {
        Self {
            earlier_session,
            ..self
        }
    }

    pub fn with_intermediate_sessions(self, intermediate_sessions: Vec<String>) -> Self {
        Self {
            intermediate_sessions,
            ..self
        }
    }

    pub(super) fn is_due(&self, now: OffsetDateTime) -> bool {
        now >= self.renew_at
    }

    pub(crate) fn is_valid(&self, now: OffsetDateTime) -> bool {
        now < self.expires
    }

    pub(crate) async fn present(&self, ctx: &AuthContext<'_>) -> Result<RenewalResponse, Error> {
        let route = self.route.as_ref();
        let ctx = AuthContext { route, ..*ctx }.pinned()?;
        let request = RenewalRequest {
            token: self.token.clone(),
            earlier_session: self.earlier_session.clone(),
        };
        Ok(ctx
            .client()?
            .present_renewal(&request, &self.intermediate_sessions)
            .await?)
    }
}

/// The newest token that a running command has handed out.
#[derive(Default)]
pub struct HeldLease {
    lease: RefCell<Option<Lease>>,
    changed: Notify,
}

impl HeldLease {
    /// Returns the new lease. Does nothing unless the gateway requires renewals for this token.
    pub fn set(&self, ctx: &AuthContext<'_>, issued: &Issued) -> Option<Lease> {
        issued
            .gateway
            .as_ref()
            .filter(|gateway| gateway.requires_renewal)?;
        self.lease.replace(Lease::from_response(ctx, issued));
        self.changed.notify_one();
        self.get()
    }

    /// Takes over another command's lease if that is newer, and this command has no valid one.
    /// Returns whether it did.
    pub fn adopt(&self, other: Lease, now: OffsetDateTime) -> bool {
        let is_adopted = self
            .lease
            .borrow()
            .as_ref()
            .is_none_or(|own| own.expires < now.min(other.expires));
        if is_adopted {
            self.lease.replace(Some(other));
            self.changed.notify_one();
        }
        is_adopted
    }

    pub(super) fn get(&self) -> Option<Lease> {
        self.lease.borrow().clone()
    }

    /// Returns once the lease has changed since the last call.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use gatepass_api::gateway::{Authentication, BearerTokens};
    use serde_json::json;
    use time::Duration;

    use super::*;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use crate::testing::fixtures::issuer_response;

    #[test]
    fn adopts_newer_lease_only_after_own_has_expired() {
        let at = |seconds| OffsetDateTime::UNIX_EPOCH + Duration::seconds(seconds);
        let expiring_at = |seconds| Lease {
            token: Token::new("token".into()),
            route: None,
            renew_at: at(0),
            expires: at(seconds),
            earlier_session: None,
            intermediate_sessions: Vec::new(),
        };
        let held = HeldLease::default();
        assert!(held.adopt(expiring_at(100), at(0)));
        assert!(!held.adopt(expiring_at(200), at(50)), "its own is valid");
        assert!(
            !held.adopt(expiring_at(100), at(150)),
            "the other is no newer"
        );
        assert!(held.adopt(expiring_at(200), at(150)));
    }

    #[test]
    fn held_lease_is_due_after_three_quarters_of_its_lifetime() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let mut response = issuer_response("alice");
        response.pass = Some("token".into());
        response.server_time = "2026-01-01T00:00:00Z".into();
        response.not_after = "2026-01-01T00:08:00Z".into();
        let mut issued: Issued = serde_json::from_value(json!(response)).unwrap();
        assert!(HeldLease::default().set(&home.context(), &issued).is_none());

        let mut gateway = Authentication::new(true, BearerTokens::Always);
        gateway.requires_renewal = true;
        issued.gateway = Some(gateway);
        let lease = HeldLease::default().set(&home.context(), &issued).unwrap();

        assert_eq!(lease.expires - lease.renew_at, Duration::minutes(2));
    }
}
