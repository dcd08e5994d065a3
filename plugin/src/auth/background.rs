//! Starts the background process that keeps the stored session's streams open, and records what it does. There is at most one for each issuer
//! and profile. The process itself is [`crate::commands::renew_streams`].

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    auth::{
        cache::Cached,
        context::{AuthContext, Purpose, TrustedContext},
        credential::Credential,
        streams::{Lease, Progress, needs_user},
    },
    config::{settings::IssuerUrl, trusted_issuers::TrustedIssuer},
    os::{files::LockGuard, parallel::MAX_CONCURRENCY, platform::spawn_detached, state_file::StateFile},
    store::{
        Entry, Store,
        lock::{LockKind, Locks},
    },
    text::escape::Escaped,
};

/// How long a new process waits for its predecessor, which may be about to exit.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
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

fn records(store: &Store) -> StateFile<BTreeMap<String, Record>> {
    StateFile::new(store.metadata_dir().join("renewals.json"))
}

fn read_record(store: &Store, entry: &Entry<'_>) -> Option<Record> {
    records(store)
        .read()
        .ok()?
        .remove(&entry.key(&store.metadata_dir()))
}

/// The state of the process for this credential. `None` if none has run, or none is needed any more.
pub fn state(store: &Store, entry: &Entry<'_>) -> Option<Record> {
    let mut record = read_record(store, entry)?;
    let credential = store
        .load(entry)
        .ok()
        .flatten()
        .and_then(|bytes| Credential::read(&bytes));
    if credential.is_some_and(|credential| !credential.requires_renewal()) {
        return None;
    }
    // A process that was killed has not updated its record, but has released its lock.
    let locks = Locks::new(store.metadata_dir().join("locks"));
    if [LockKind::Background, LockKind::Retry]
        .iter()
        .all(|kind| locks.try_acquire(entry, *kind).is_some())
    {
        (record.pid, record.progress.open_requests) = (None, 0);
    }
    Some(record)
}

/// The current process's role as the background process.
///
/// A failing process may have an outdated environment, such as yesterday's proxy. It keeps trying, but gives up its lock, so that the next
/// command starts a successor. Nothing signals it: its PID may be from another container, and a kill could lose a rotated refresh token.
pub struct Role<'a> {
    ctx: &'a AuthContext<'a>,
    lock: Option<(LockKind, LockGuard)>,
    /// Until this process has written the record, as on a full disk, another PID in it is a predecessor's.
    has_recorded: bool,
}

impl<'a> Role<'a> {
    /// Returns `None` if a working background process exists.
    pub async fn claim(ctx: &'a AuthContext<'a>) -> Option<Self> {
        let kind = LockKind::Background;
        let guard = ctx
            .locks()
            .acquire(&ctx.credential_entry(), kind, HANDOVER_TIMEOUT)
            .await
            .ok()?;
        Some(Self {
            ctx,
            lock: Some((kind, guard)),
            has_recorded: false,
        })
    }

    /// Records the result of a round, unless a successor has taken over.
    pub fn report(&mut self, progress: &Progress) -> ControlFlow<()> {
        let store = self.ctx.store;
        let entry = self.ctx.credential_entry();
        let record = Record {
            pid: Some(std::process::id()),
            progress: progress.clone(),
        };
        let recorded = read_record(store, &entry);
        let held = self.lock.as_ref().map(|(kind, _)| *kind);
        if self.has_recorded
            && held != Some(LockKind::Background)
            && recorded.as_ref().is_some_and(|other| other.pid != record.pid)
        {
            return ControlFlow::Break(());
        }
        // The lock changes first, so that a command that follows a reported failure always starts a successor.
        let kind = if progress.failure.is_some() {
            LockKind::Retry
        } else {
            LockKind::Background
        };
        if held != Some(kind) {
            let guard = self.ctx.locks().try_acquire(&entry, kind);
            self.lock = guard.map(|guard| (kind, guard));
        }
        if recorded.as_ref() != Some(&record)
            && let Err(error) =
                records(store).update(|records| records.insert(entry.key(&store.metadata_dir()), record))
        {
            tracing::info!(%error, "cannot record the state of the background renewal");
        } else {
            self.has_recorded = true;
        }
        ControlFlow::Continue(())
    }
}

/// Starts the background process, unless this is that process.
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
            "cannot start the background process that renews your session, so shells and watches will be closed after a few minutes: {error}"
        ));
    }
}

/// Starts the background process if a cached credential needs one, and it is failing or gone, as after a reboot.
pub fn restart_if_needed(ctx: &AuthContext<'_>, cached: &Cached) {
    let (Cached::Fresh(credential) | Cached::RenewalDue(credential)) = cached else {
        return;
    };
    let is_vacant = || {
        let lock = ctx
            .locks()
            .try_acquire(&ctx.credential_entry(), LockKind::Background);
        // Where locks do not work, every command would start another process.
        lock.is_some_and(|guard| guard.0.is_some())
    };
    if credential.requires_renewal() && !credential.is_forwarded() && is_vacant() {
        start(ctx);
    }
}

/// Warns that a login replaces a session that has open requests. They are not handed over to the new session, because that would also keep
/// a thief's requests open.
pub async fn warn_before_login(ctx: &TrustedContext<'_>) {
    let issuers = ctx.issuers_sharing_session().unwrap_or_default();
    let count_open = async |trusted: &TrustedIssuer| {
        let issuer = &IssuerUrl::parse(&trusted.url).ok()?;
        let ctx = AuthContext { issuer, ..**ctx };
        let record = state(ctx.store, &ctx.credential_entry()).filter(|record| record.pid.is_some())?;
        // Ask the gateway, because the record does not include the requests of the last minute.
        let lease = Lease::from_credential(&ctx.credential()?, ctx.clock.now())?;
        let count = match timeout(WARNING_TIMEOUT, lease.present(&ctx)).await {
            Ok(Ok(response)) => response.open_requests,
            Ok(Err(error)) if needs_user(&error) => 0,
            _ => record.progress.open_requests,
        };
        (count > 0).then(|| format!("{count} in cluster {}", Escaped(&trusted.cluster_name)))
    };
    let counts = stream::iter(&issuers).map(count_open).buffered(MAX_CONCURRENCY);
    let counts: Vec<_> = counts.collect::<Vec<_>>().await.into_iter().flatten().collect();
    if !counts.is_empty() {
        ctx.say(&format!(
            "this login replaces your session, so its open shells, port forwards and watches will be closed within minutes: {}\n  \
             next: to keep them, press Ctrl-C instead of logging in",
            counts.join(", ")
        ));
    }
}
