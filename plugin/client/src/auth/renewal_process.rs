//! The newest renewal process tries first, and an older one renews if it fails or exits. A command
//! starts one with each new credential, and with a cached credential only if none works.
//!
//! There are several because each has the environment of the command that started it, which may
//! name yesterday's proxy or end with a container. The [`roster`] orders and limits them, and the
//! process itself is the plugin's `renew-streams` command.

pub mod roster;
pub mod turn;

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use roster::Roster;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::auth::cache::Cached;
use crate::auth::context::{AuthContext, Purpose, TrustedContext};
use crate::auth::credential::Credential;
use crate::auth::streams::{Lease, Progress, needs_user};
use crate::config::settings::IssuerUrl;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::http::MAX_CONCURRENCY;
use crate::os::platform::spawn_detached;
use crate::store::{Entry, Store};
use crate::text::escape::Escaped;

/// How long a login waits for an issuer to report open requests.
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// The latest state of one background process. It contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// `None` if the process has exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    #[serde(flatten)]
    pub progress: Progress,
}

/// The state of the process that tries first. `None` if none has run, or none is needed any more.
pub fn state(store: &Store, entry: &Entry<'_>) -> Option<Record> {
    let roster = Roster::new(store, *entry);
    let exited = || {
        let failure = roster.newest()?.progress.failure;
        Some(Record {
            pid: None,
            progress: Progress {
                open_requests: 0,
                failure,
            },
        })
    };
    let record = roster.first().or_else(exited)?;

    let credential = store
        .load(entry)
        .ok()
        .flatten()
        .and_then(|bytes| Credential::read(&bytes));
    if credential.is_some_and(|credential| !credential.requires_renewal()) {
        return None;
    }
    Some(record)
}

/// Starts a renewal process, unless this is one.
pub fn start(ctx: &AuthContext<'_>) {
    let arguments = [
        "renew-streams".into(),
        format!("--issuer={}", ctx.issuer.as_str()),
        format!("--profile={}", ctx.settings.profile),
    ];
    if ctx.purpose != Purpose::Background
        && let Err(error) = spawn_detached(&arguments)
    {
        ctx.say(&format!(
            "cannot start the background process that renews your session, so shells and watches \
             will be closed after a few minutes: {error}"
        ));
    }
}

/// Starts a renewal process if a cached credential needs one and none works, as after a reboot.
pub fn restart_if_needed(ctx: &AuthContext<'_>, cached: &Cached) {
    if lacks_process(ctx, cached) {
        start(ctx);
    }
}

fn lacks_process(ctx: &AuthContext<'_>, cached: &Cached) -> bool {
    let (Cached::Fresh(credential) | Cached::RenewalDue(credential)) = cached else {
        return false;
    };

    let needs_process = credential.requires_renewal() && !credential.is_forwarded();
    needs_process && !Roster::new(ctx.store, ctx.credential_entry()).any_works()
}

/// Warns that a login replaces a session that has open requests. They are not handed over to the
/// new session, because that would also keep a thief's requests open.
pub(crate) async fn warn_before_login(ctx: &TrustedContext<'_>) {
    let issuers = ctx.issuers_sharing_session().unwrap_or_default();
    let count_open = async |trusted: &TrustedIssuer| {
        let issuer = &IssuerUrl::parse(&trusted.url).ok()?;
        let ctx = AuthContext { issuer, ..**ctx };
        let record =
            state(ctx.store, &ctx.credential_entry()).filter(|record| record.pid.is_some())?;
        // Ask the gateway, because the record does not include the requests of the last minute.
        let lease = Lease::from_credential(&ctx.credential()?, ctx.clock.now())?;
        let count = match timeout(WARNING_TIMEOUT, lease.present(&ctx)).await {
            Ok(Ok(response)) => response.open_requests,
            Ok(Err(error)) if needs_user(&error) => 0,
            _ => record.progress.open_requests,
        };
        (count > 0).then(|| format!("{count} in cluster {}", Escaped(&trusted.cluster_name)))
    };

    let counts = stream::iter(&issuers)
        .map(count_open)
        .buffered(MAX_CONCURRENCY);
    let counts: Vec<_> = counts
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .flatten()
        .collect();

    if !counts.is_empty() {
        ctx.say(&format!(
            "this login replaces your session, so its open shells, port forwards and watches will \
             be closed within minutes: {}\n  next: to keep them, press Ctrl-C instead of logging \
             in",
            counts.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use gatepass_api::gateway::{Authentication, BearerTokens};

    use super::*;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL, fresh_credential};

    #[test]
    fn restarts_only_if_required_and_no_process_works() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.context();
        let restarts = |requires_renewal| {
            let mut gateway = Authentication::new(true, BearerTokens::Always);
            gateway.requires_renewal = requires_renewal;
            let mut credential = fresh_credential("alice");
            credential.gateway = Some(gateway);
            lacks_process(&ctx, &Cached::Fresh(credential))
        };

        assert!(restarts(true));
        assert!(!restarts(false));

        let _process = Roster::new(ctx.store, ctx.credential_entry()).join(None);
        assert!(!restarts(true));
    }
}
