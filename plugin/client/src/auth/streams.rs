//! Keeps a session's shells, port forwards and watches open at a gateway that requires renewals.
//!
//! No Kubernetes client runs the plugin while a stream is open, so something else must renew: the
//! [`background`](super::background) process for the stored credential, and `lend` and `ssh` for
//! the tokens that they hand out.

use std::cell::RefCell;
use std::convert::Infallible;

use gatepass_api::gateway::Issued;
use gatepass_api::gateway::renewal::{RenewalRequest, RenewalResponse};
use gatepass_api::{Code, Token};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use tokio::sync::Notify;

use crate::auth::context::AuthContext;
use crate::auth::credential::Credential;
use crate::error::Error;
use crate::http::Route;
use crate::issuer::IssuerError;
use crate::os::clock::{from_rfc3339, sleep};
use crate::ssh_agent::AgentError;

/// The grace period to assume until the gateway has responded.
const DEFAULT_GRACE: Duration = Duration::minutes(2);
const MAX_INTERVAL: Duration = Duration::minutes(1);
/// The interval after a failure. It leaves room for several attempts within the shortest grace
/// period.
const RETRY_INTERVAL: Duration = Duration::seconds(5);
/// How long each renewal process leaves to the one before it.
const TURN_INTERVAL: Duration = Duration::seconds(5);

/// A gateway token that keeps requests open. Times are by the local clock.
#[derive(Clone, Serialize, Deserialize)]
pub struct Lease {
    token: Token,
    route: Option<Route>,
    renew_at: OffsetDateTime,
    expires: OffsetDateTime,
}

impl Lease {
    /// `None` unless the gateway requires renewals for this credential.
    pub fn from_credential(credential: &Credential, now: OffsetDateTime) -> Option<Self> {
        if !credential.requires_renewal() {
            return None;
        }

        let token = credential.gateway_token()?;
        let expires = now.saturating_add(credential.remaining(now));
        Some(Self {
            token: Token::new(token.to_owned()),
            route: credential.route.clone(),
            renew_at: credential.renewal_time(now),
            expires,
        })
    }

    /// Delays the renewal, so that `rank` other processes can try first.
    pub fn after_turns(mut self, rank: usize) -> Self {
        let turns = u8::try_from(rank).unwrap_or(u8::MAX);
        self.renew_at = self.renew_at.saturating_add(TURN_INTERVAL * turns);
        self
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
        })
    }

    pub(crate) async fn present(&self, ctx: &AuthContext<'_>) -> Result<RenewalResponse, Error> {
        let route = self.route.as_ref();
        let ctx = AuthContext { route, ..*ctx }.pinned()?;
        let request = RenewalRequest {
            token: self.token.clone(),
            earlier_session: None,
        };
        Ok(ctx.client()?.present_renewal(&request).await?)
    }
}

/// The result of the latest round of [`keep_open`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    pub open_requests: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

impl Progress {
    /// Whether the round failed in a way that a process with another environment might avoid.
    pub(crate) fn has_own_failure(&self) -> bool {
        self.failure
            .as_ref()
            .is_some_and(|failure| *failure != Failure::missing_replicas())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub message: String,
    pub hint: Option<String>,
}

impl Failure {
    pub(super) fn missing_replicas() -> Self {
        Self::new(
            "the issuer cannot reach all of its replicas",
            "if this persists, ask your platform team to check the issuer's log and \
             `listen.replicas`",
        )
    }

    fn new(message: &str, hint: &str) -> Self {
        Self {
            message: message.into(),
            hint: Some(hint.into()),
        }
    }
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Self {
        Self {
            message: error.to_string(),
            hint: error.hint(),
        }
    }
}

/// Presents the `latest` token regularly, and calls `renew` when that token is due and a request is
/// open. Returns when there is no token, when it has expired and no request is open, or when it
/// cannot be renewed without a login.
pub async fn keep_open(
    ctx: &AuthContext<'_>,
    latest: impl Fn() -> Option<Lease>,
    renew: impl AsyncFn() -> Result<(), Error>,
    mut report: impl FnMut(&Progress),
) {
    let mut progress = Progress::default();
    let mut grace = DEFAULT_GRACE;
    // When the gateway's grace period starts: at the expiry of the last token that it acknowledged,
    // or later if it keeps requests open during an outage of the identity provider.
    let mut acknowledged = OffsetDateTime::UNIX_EPOCH;
    let mut finished: Option<Token> = None;
    // Look for a newer token just before returning, because the command that obtained it relies on
    // this loop.
    let is_finished = |lease: &Lease, finished: &Option<Token>| {
        finished.as_ref().map(Token::expose) == Some(lease.token.expose())
    };

    while let Some(mut lease) = latest().filter(|lease| !is_finished(lease, &finished)) {
        let mut outcome = lease.present(ctx).await;
        // Only the gateway can tell sleep from a forward step of this machine's clock.
        let deadline = lease.expires.max(acknowledged).saturating_add(grace);
        if outcome.is_err() && ctx.clock.now() > deadline {
            if progress.open_requests > 0 {
                progress.open_requests = 0;
                progress.failure.get_or_insert(Failure::new(
                    "this machine was asleep for longer than the credential was valid",
                    "open your shells again",
                ));
                report(&progress);
            }
            finished = Some(lease.token);
            continue;
        }

        let open_requests = match &outcome {
            Ok(response) => {
                acknowledged = match response.open_requests {
                    0 => lease.expires,
                    _ => lease.expires.max(ctx.clock.now()),
                };
                grace = Duration::seconds(response.grace_seconds.into());
                response.open_requests
            }
            Err(_) if ctx.clock.now() <= acknowledged.saturating_add(grace) => {
                progress.open_requests
            }
            Err(_) => 0,
        };

        if open_requests > 0 && ctx.clock.now() >= lease.renew_at {
            outcome = match renew().await {
                Ok(()) => {
                    lease = latest().unwrap_or(lease);
                    lease.present(ctx).await
                }
                Err(error) => {
                    finished = needs_user(&error).then(|| lease.token.clone());
                    Err(error)
                }
            };
        }

        progress = Progress {
            open_requests,
            failure: failure(&outcome),
        };
        // The loop goes on with the old count, because one replica's refusal may be due to a
        // rollout.
        let is_refused = outcome.as_ref().is_err_and(needs_user);
        report(&Progress {
            open_requests: if is_refused { 0 } else { open_requests },
            ..progress.clone()
        });

        let now = ctx.clock.now();
        let remaining = lease.expires - now;
        if progress == Progress::default() && !remaining.is_positive() {
            finished = Some(lease.token.clone());
        }
        if !is_finished(&lease, &finished) {
            let delay = delay_after_decline(&outcome, grace)
                .unwrap_or_else(|| delay(&progress, grace, lease.renew_at - now, remaining));
            sleep(ctx.clock, delay).await;
        }
    }
}

fn failure(outcome: &Result<RenewalResponse, Error>) -> Option<Failure> {
    match outcome {
        Ok(response) if response.missing_replicas == 0 => None,
        Ok(_) => Some(Failure::missing_replicas()),
        // The gateway no longer requires renewals.
        Err(Error::Issuer(error)) if error.code() == Some(&Code::NotFound) => None,
        Err(error) => Some(error.into()),
    }
}

/// Whether only a login or an operator can make a renewal succeed again.
pub fn needs_user(error: &Error) -> bool {
    match error {
        Error::LoginRequired { .. } | Error::SessionEnded(_) | Error::RejectedAfterLogin(_) => true,
        Error::Issuer(error) => error.is_permanent(),
        _ => false,
    }
}

/// The time until the next round. A request that was opened with an older token just after this
/// round must see the next one within the grace period.
fn delay(
    progress: &Progress,
    grace: Duration,
    until_due: Duration,
    remaining: Duration,
) -> Duration {
    let interval = match progress.failure {
        Some(_) => RETRY_INTERVAL,
        None => (grace / 2_i32)
            .min(remaining)
            .clamp(RETRY_INTERVAL, MAX_INTERVAL),
    };

    // Wake when the renewal is due, so that the processes try in their order.
    if until_due.is_positive() {
        return until_due.clamp(Duration::SECOND, interval);
    }
    interval
}

/// The time until the next round if the user has declined to use their key. Each attempt shows
/// that prompt again.
fn delay_after_decline<T>(outcome: &Result<T, Error>, grace: Duration) -> Option<Duration> {
    let is_declined = matches!(
        outcome,
        Err(Error::Issuer(IssuerError::Agent(AgentError::Refused(_))))
    );
    is_declined.then(|| MAX_INTERVAL.min(grace / 2_i32))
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
        self.lease.borrow().clone()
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

    /// Runs [`keep_open`] whenever there is a new token. `renew` must call [`Self::set`].
    pub async fn keep_open(
        &self,
        ctx: &AuthContext<'_>,
        renew: impl AsyncFn() -> Result<(), Error>,
    ) -> Infallible {
        loop {
            self.changed.notified().await;
            keep_open(ctx, || self.lease.borrow().clone(), &renew, |_| {}).await;
        }
    }
}

#[cfg(test)]
mod tests;
