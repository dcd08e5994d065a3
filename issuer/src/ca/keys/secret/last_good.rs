//! A second Secret, in which the replicas share their last good set of keys. No other tool writes
//! it, so they agree even while one keeps reverting the keys' Secret.
//!
//! Earlier charts lack this Secret. Whenever it is unavailable, each replica uses its own copy.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gatepass_enforcement::kubernetes::failure::error_message;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ResourceExt as _};
use tokio::time::timeout;

use super::entries::Entries;
use super::replace;

/// Holds the UID of the keys' Secret that the set was saved for.
const SOURCE_ANNOTATION: &str = "gatepass.dev/source-uid";
/// Short, because a replica may be waiting to give up stolen keys.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct LastGood {
    secrets: Api<Secret>,
    name: String,
    has_warned: AtomicBool,
}

/// One version of the second Secret.
pub(crate) struct SavedSet(Secret);

impl SavedSet {
    pub(crate) fn entries(&self) -> Entries {
        Entries::of(&self.0)
    }

    pub(super) fn belongs_to(&self, source: &Secret) -> bool {
        self.0.annotations().get(SOURCE_ANNOTATION) == source.metadata.uid.as_ref()
    }

    pub(super) fn is_copy_of(&self, source: &Secret) -> bool {
        self.belongs_to(source) && self.0.data == source.data
    }
}

pub(crate) enum LastGoodError {
    /// The Secret is missing or forbidden, as it may be without the chart.
    NotInstalled,
    /// The Secret may hold keys.
    RequestFailed,
}

#[derive(PartialEq)]
pub(super) enum SaveOutcome {
    Saved,
    /// Another replica has saved a set first.
    Conflict,
    Unavailable,
}

impl LastGood {
    pub(crate) fn new(secrets: Api<Secret>, source_name: &str) -> Self {
        Self {
            secrets,
            name: format!("{source_name}-last-good"),
            has_warned: AtomicBool::new(false),
        }
    }

    pub(crate) async fn read(&self) -> Result<SavedSet, LastGoodError> {
        self.attempt(self.secrets.get(&self.name))
            .await
            .map(SavedSet)
    }

    /// Replaces `previous` with the entries of `source`.
    pub(super) async fn save(&self, previous: &SavedSet, source: &Secret) -> SaveOutcome {
        if previous.is_copy_of(source) {
            return SaveOutcome::Saved;
        }

        let mut secret = previous.0.clone();
        secret.data.clone_from(&source.data);
        let uid = source.uid().unwrap_or_default();
        secret
            .annotations_mut()
            .insert(SOURCE_ANNOTATION.into(), uid);

        match self.attempt(replace(&self.secrets, &secret)).await {
            Ok(true) => {
                self.has_warned.store(false, Ordering::Relaxed);
                SaveOutcome::Saved
            }
            Ok(false) => SaveOutcome::Conflict,
            Err(_) => SaveOutcome::Unavailable,
        }
    }

    async fn attempt<T>(
        &self,
        request: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, LastGoodError> {
        let (cause, error) = match timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(kube::Error::Api(status))) if matches!(status.code, 403 | 404) => {
                (LastGoodError::NotInstalled, status.message)
            }
            Ok(Err(error)) => (LastGoodError::RequestFailed, error_message(&error)),
            Err(_) => (
                LastGoodError::RequestFailed,
                "the request timed out".to_owned(),
            ),
        };

        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                secret = self.name,
                error,
                "failed to share the last good keys with the other replicas; retrying. If this \
                 Secret is missing or forbidden, apply the current chart"
            );
        }
        Err(cause)
    }
}
