//! Client for the user's SSH agent, which can hold a session key that cannot be copied.

use std::collections::HashSet;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gatepass_agent::Key;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use crate::config::settings::Settings;
use crate::os::terminal::Ui;
use crate::store::Entry;
use crate::store::lock::{LockError, LockKind, Locks};
use crate::text::escape;

/// Time allowed for entering a PIN or touching a hardware token.
pub(crate) const SIGN_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before telling the user that the command is waiting for the agent.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

/// SSH agent errors. A new login does not fix any of them.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("your session key is in an SSH agent, but SSH_AUTH_SOCK is not set")]
    NoSocket,
    #[error("the SSH agent at {0} {1}")]
    Failed(String, #[source] gatepass_agent::Error),
    #[error(
        "your SSH agent has no P-256 or P-384 key with the fingerprint {0}: is the hardware \
         token unplugged?"
    )]
    NoKey(String),
    #[error(
        "your SSH agent did not sign with the key {0}: the hardware token is unplugged, the PIN \
         was wrong, or the request was not confirmed"
    )]
    Refused(String),
    #[error("your SSH agent did not respond within {} s", SIGN_TIMEOUT.as_secs())]
    Timeout,
    #[error(
        "this cluster was skipped, because your SSH agent just failed to sign the request for \
         another cluster"
    )]
    Skipped,
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl AgentError {
    pub fn hint(&self) -> &'static str {
        match self {
            Self::NoSocket | Self::Failed(..) => {
                "start the agent, and set `sshAgent` to its socket in \
                 ~/.config/gatepass/config.yaml"
            }
            Self::NoKey(_) => {
                "plug in the hardware token and add its key to the agent. `kubectl gatepass \
                 doctor` lists the usable keys"
            }
            Self::Refused(_) => {
                "try again. If the hardware token was unplugged, reload its PKCS#11 module with \
                 `ssh-add -e MODULE` and `ssh-add -s MODULE`. OpenSSH's agent cannot use a key \
                 that needs the PIN for every signature, as in PIV slot 9c: use slot 9a"
            }
            Self::Skipped => "fix that cluster's error, then try again",
            Self::Timeout | Self::Lock(_) => {
                "look for a PIN prompt or touch the hardware token, then try again"
            }
        }
    }
}

tokio::task_local! {
    /// The fingerprints of the keys that have failed to sign within [`with_signing_queue`].
    static FAILED_KEYS: Arc<Mutex<HashSet<String>>>;
}

/// Runs `work` with a queue that serializes its signing requests. Each request gets the full
/// [`SIGN_TIMEOUT`]. After a key fails to sign, its other requests are skipped, because repeating a
/// wrong PIN for every cluster would lock the hardware token.
pub fn with_signing_queue<F: Future>(work: F) -> impl Future<Output = F::Output> {
    FAILED_KEYS.scope(Arc::default(), work)
}

/// A guard that holds the signing queue for one request. Dropping it without calling
/// [`Self::succeed`] records a failure.
pub(crate) struct SigningTurn {
    failed_keys: OwnedMutexGuard<HashSet<String>>,
    fingerprint: String,
}

impl SigningTurn {
    /// Waits for earlier requests in the signing queue. `fingerprint` identifies the key in the
    /// agent, and is `None` for a key in the keyring. Returns immediately if it is `None`, or if
    /// called outside [`with_signing_queue`].
    pub(crate) async fn wait(fingerprint: Option<String>) -> Result<Self, AgentError> {
        let queue = match fingerprint {
            Some(_) => FAILED_KEYS.try_with(Arc::clone).unwrap_or_default(),
            None => Arc::default(),
        };
        let mut failed_keys = queue.lock_owned().await;

        let fingerprint = fingerprint.unwrap_or_default();
        // The key counts as failed until `succeed` removes it.
        if failed_keys.insert(fingerprint.clone()) {
            Ok(Self {
                failed_keys,
                fingerprint,
            })
        } else {
            Err(AgentError::Skipped)
        }
    }

    pub(crate) fn succeed(mut self) {
        self.failed_keys.remove(&self.fingerprint);
    }
}

pub struct SshAgent<'a> {
    pub settings: &'a Settings,
    pub locks: Locks,
    pub ui: &'a dyn Ui,
}

impl SshAgent<'_> {
    /// Returns the public point of the key with this fingerprint.
    pub async fn find(&self, fingerprint: &str) -> Result<Vec<u8>, AgentError> {
        let keys = self.with_timeout(list_keys(self.settings)).await?;
        let found = keys.into_iter().find(|key| key.fingerprint == fingerprint);
        found
            .and_then(|key| key.point)
            .ok_or_else(|| AgentError::NoKey(fingerprint.into()))
    }

    /// Signs `message`. A hardware token locks after a few wrong PINs, so this never retries, and
    /// only one plugin process signs at a time.
    pub async fn sign(&self, point: &[u8], message: &[u8]) -> Result<Vec<u8>, AgentError> {
        let socket = socket(self.settings)?;
        self.with_timeout(async {
            // All sessions share this lock. `Entry::Probe` serves only as a fixed name for it.
            let _lock = self
                .locks
                .acquire(&Entry::Probe, LockKind::Sign, 2 * SIGN_TIMEOUT)
                .await?;
            gatepass_agent::sign(socket, point, message)
                .await
                .map_err(|error| match error {
                    gatepass_agent::Error::Refused => {
                        AgentError::Refused(gatepass_agent::fingerprint(point).unwrap_or_default())
                    }
                    other => AgentError::Failed(escape::path(socket), other),
                })
        })
        .await
    }

    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, AgentError>>,
    ) -> Result<T, AgentError> {
        let mut work = pin!(work);
        if let Ok(result) = timeout(NOTICE_DELAY, &mut work).await {
            return result;
        }
        self.ui.prompt(
            "kubectl-gatepass: waiting for your SSH agent: you may need to enter a PIN or \
                  touch your hardware token",
        );
        timeout(SIGN_TIMEOUT - NOTICE_DELAY, work)
            .await
            .map_err(|_| AgentError::Timeout)?
    }
}

/// Lists the agent's keys, without a timeout.
pub async fn list_keys(settings: &Settings) -> Result<Vec<Key>, AgentError> {
    let socket = socket(settings)?;
    gatepass_agent::keys(socket)
        .await
        .map_err(|error| AgentError::Failed(escape::path(socket), error))
}

/// The additional time that a request may take when the session key is in an agent.
pub fn extra_timeout(settings: &Settings) -> Duration {
    settings
        .file
        .session_key
        .as_ref()
        .map_or(Duration::ZERO, |_| SIGN_TIMEOUT)
}

fn socket(settings: &Settings) -> Result<&Path, AgentError> {
    settings.ssh_agent.as_deref().ok_or(AgentError::NoSocket)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn queue_serializes_requests_and_skips_failed_key() {
        let turn = |key: &str| SigningTurn::wait(Some(key.into()));
        with_signing_queue(async {
            let first = turn("a").await.unwrap();
            assert!(turn("b").now_or_never().is_none());
            assert!(SigningTurn::wait(None).now_or_never().is_some());
            first.succeed();
            drop(turn("a").await.unwrap());
            assert!(matches!(turn("a").await, Err(AgentError::Skipped)));
            assert!(turn("b").await.is_ok());
        })
        .await;
        assert!(turn("a").await.is_ok());
    }
}
