//! Starts the background process that keeps a program's streams open, and reads its reports. The
//! process itself is the plugin's `renew-streams` command.
//!
//! A process serves one session of one *owner*: either a single program, with which it ends, or all
//! programs with the same environment. It has the owner's variables and route, so a stream
//! never depends on another command's proxy, tunnel or container.
//!
//! A process of the second kind cannot tell its owner's streams from the session's other streams,
//! so it could run all day. It exits once it is [redundant](Claim::role).
//!
//! A process that is killed is not replaced until its owner asks for a credential again.

mod owner;
mod registry;
mod variables;

use data_encoding::BASE64URL_NOPAD;
pub(crate) use registry::FILE_NAME;
pub use registry::{Claim, Registry, Standing};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::auth::context::AuthContext;
use crate::auth::credential::{Credential, Freshness, Origin};
use crate::auth::streams::RenewalStatus;
use crate::config::settings::Environment;
use crate::os::clock::seconds;
use crate::os::platform::{parent_pid, spawn_detached};
use crate::os::process::Process;
use crate::store::{Entry, Store};

/// What a process is started for. This is on its command line, so it must contain no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The ID of the program with which the process ends.
    pub caller: Option<u32>,
    /// The ID of the program that has run the plugin, even if it may leave its streams to another.
    pub parent: u32,
    /// Whether the owner's server and proxy lead to the issuer. The proxy's URL may contain a
    /// password, so the process reads both from the `KUBERNETES_EXEC_INFO` that it inherits.
    pub has_route: bool,
    /// The [fingerprint](crate::session::Session::fingerprint) of the owner's login.
    pub login: String,
    /// That login's session ID at this issuer.
    pub session: String,
    /// The credential that the owner has received.
    pub credential_id: String,
    /// The expiry of that credential, by the local clock.
    #[serde(with = "seconds")]
    pub expires: OffsetDateTime,
}

impl Job {
    /// `None` if no process on this machine has to renew the credential.
    pub fn new(
        ctx: &AuthContext<'_>,
        credential: &Credential,
        caller: Option<&Process>,
    ) -> Option<Self> {
        let Origin::Login(login) = credential.origin() else {
            return None;
        };

        credential.requires_renewal().then(|| Self {
            caller: caller.map(|caller| caller.pid),
            parent: parent_pid(),
            has_route: ctx.route.is_some(),
            login: login.to_owned(),
            session: credential.session.clone(),
            credential_id: credential.credential_id.clone(),
            expires: credential.local_not_after(),
        })
    }

    /// Identifies the owner and the session. At most one process runs for each key.
    ///
    /// The process computes its key itself. On its command line, the key would let other users test
    /// guesses of a proxy's password.
    pub fn key(&self, ctx: &AuthContext<'_>, env: &Environment, caller: Option<&Process>) -> u64 {
        let owners_route = ctx.route.filter(|_| self.has_route);
        owner::key(&self.session, caller, owners_route, env)
    }

    /// Starts a process for this job, unless one is running.
    pub fn start(&self, ctx: &AuthContext<'_>, env: &Environment, caller: Option<&Process>) {
        let key = self.key(ctx, env, caller);
        let registry = Registry::new(ctx.store, ctx.credential_entry());
        if registry.is_running(key) {
            if caller.is_none() {
                registry.add_sharer(key, self.parent);
            }
            return;
        }

        let arguments = [
            "renew-streams".into(),
            format!("--issuer={}", ctx.issuer.as_str()),
            format!("--profile={}", ctx.settings.profile),
            format!("--job={}", self.encode()),
        ];
        let is_inherited = |name: &str| caller.is_some() || variables::is_needed(name, env);
        if let Err(error) = spawn_detached(&arguments, is_inherited) {
            ctx.say(&format!(
                "cannot start the background process that renews your session, so shells and \
                 watches will be closed after a few minutes: {error}"
            ));
        }
    }

    /// The result needs no quoting on a command line, whatever session ID the issuer has chosen.
    fn encode(&self) -> String {
        BASE64URL_NOPAD.encode(&serde_json::to_vec(self).expect("a job is plain JSON"))
    }

    /// Parses the value of `--job`.
    pub fn decode(argument: &str) -> Result<Self, &'static str> {
        let json = BASE64URL_NOPAD.decode(argument.as_bytes()).ok();
        let job = json.and_then(|json| serde_json::from_slice(&json).ok());
        job.ok_or("only get-credential can start this command")
    }
}

/// The latest state of one process. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Record {
    /// `None` if the process has exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    #[serde(flatten)]
    pub progress: RenewalStatus,
}

/// The state of the process that says most about this credential's streams: a running one, or else
/// one that has exited after a failure to renew the stored credential.
pub fn state(store: &Store, entry: &Entry<'_>, now: OffsetDateTime) -> Option<Record> {
    let (running, exited) = Registry::new(store, *entry).reports();
    if running.is_empty() && exited.is_empty() {
        return None;
    }

    let stored = store.load(entry).ok().flatten();
    let stored = stored.and_then(|bytes| Credential::read(&bytes));
    if stored
        .as_ref()
        .is_some_and(|stored| !stored.requires_renewal())
    {
        return None;
    }

    // One process that works keeps all streams of its session open. If none has renewed in time,
    // those that have not failed are only waiting for their turn.
    let is_overdue = stored
        .as_ref()
        .is_some_and(|stored| stored.freshness(now) != Freshness::Fresh);
    let most_telling = running.into_iter().max_by_key(|report| {
        let progress = &report.progress;
        (
            progress.failure.is_some() == is_overdue,
            progress.open_requests,
        )
    });
    if let Some(report) = most_telling {
        return Some(Record {
            pid: Some(report.pid),
            progress: report.progress,
        });
    }

    let stored_id = stored?.credential_id;
    let failure = exited
        .into_iter()
        .filter(|report| report.credential_id == stored_id)
        .find_map(|report| report.progress.failure)?;
    Some(Record {
        pid: None,
        progress: RenewalStatus {
            open_requests: Some(0),
            failure: Some(failure),
        },
    })
}

#[cfg(test)]
mod tests;
