//! Starts the background process that keeps the stored session's streams open, and records what it does. There is at most one for each issuer
//! and profile. The process itself is [`crate::commands::renew_streams`].

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    auth::{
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

/// The state of the process for this credential. `None` if none has run, or none is needed any more.
pub fn state(store: &Store, entry: &Entry<'_>) -> Option<Record> {
    let mut record = records(store)
        .read()
        .ok()?
        .remove(&entry.key(&store.metadata_dir()))?;
    let stored = store.load(entry).ok().flatten();
    if stored
        .and_then(|bytes| Credential::read(&bytes))
        .is_some_and(|credential| !credential.requires_renewal())
    {
        return None;
    }
    // A process that was killed has not updated its record, but has released its lock.
    let locks = Locks::new(store.metadata_dir().join("locks"));
    if locks.try_acquire(entry, LockKind::Background).is_some() {
        (record.pid, record.progress.open_requests) = (None, 0);
    }
    Some(record)
}

/// Records the progress of the current process.
pub fn record(ctx: &AuthContext<'_>, progress: &Progress) {
    let key = ctx.credential_entry().key(&ctx.store.metadata_dir());
    let record = Record {
        pid: Some(std::process::id()),
        progress: progress.clone(),
    };
    let file = records(ctx.store);
    if file
        .read()
        .is_ok_and(|records| records.get(&key) == Some(&record))
    {
        return;
    }
    if let Err(error) = file.update(|records| records.insert(key, record)) {
        tracing::info!(%error, "cannot record the state of the background renewal");
    }
}

/// Makes the current process the background process. Returns `None` if there already is one.
pub async fn lock(ctx: &AuthContext<'_>) -> Option<LockGuard> {
    let entry = ctx.credential_entry();
    let locks = ctx.locks();
    locks
        .acquire(&entry, LockKind::Background, HANDOVER_TIMEOUT)
        .await
        .ok()
}

/// The plugin's arguments for the background process.
pub fn arguments<'a>(issuer: &'a str, profile: &'a str) -> [String; 3] {
    [
        "renew-streams".into(),
        format!("--issuer={issuer}"),
        format!("--profile={profile}"),
    ]
}

/// Starts the background process, unless this is that process.
pub fn start(ctx: &AuthContext<'_>) {
    if ctx.purpose != Purpose::Background
        && let Err(error) = spawn_detached(&arguments(ctx.issuer.as_str(), &ctx.settings.profile))
    {
        ctx.say(&format!(
            "cannot start the background process that renews your session, so shells and watches will be closed after a few minutes: {error}"
        ));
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
