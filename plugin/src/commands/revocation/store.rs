//! One cluster's revocations, as the flows in `creation` and `deletion` need them. A single context
//! is reached through kubectl, and each context of a fleet through HTTP.

mod http;
mod kubectl;

use std::time::Duration;

use gatepass_api::revocation::Revocation;
use gatepass_api::revocation::status::Status;
use gatepass_api::revocation::stored::StoredRevocation;
pub(super) use kubectl::Kubectl;
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;

/// Any user can try to read this. It differs from the path of [`Store::may_list`], because an API
/// server caches its decisions.
const PROBE_PATH: &str = "/api/v1/namespaces/default";

/// A Kubernetes list.
#[derive(Deserialize)]
pub(super) struct ObjectList<T = StoredRevocation> {
    pub(super) items: Vec<T>,
}

pub(super) trait Store {
    type Error;

    async fn create(&self, objects: &[Value], is_dry_run: bool) -> Result<(), Self::Error>;

    /// The API server's time, from a dry run that creates `probe`.
    async fn server_time(&self, probe: &Revocation) -> Result<OffsetDateTime, Self::Error>;

    /// Returns once an issuer has written each status, or after `timeout`.
    async fn wait_for_statuses(
        &self,
        revocations: &[Revocation],
        timeout: Duration,
    ) -> Result<(), String>;

    /// Returns `None` if the revocation cannot be read, and the operator has been told why.
    async fn read(&self, name: &str) -> Result<Option<StoredRevocation>, String>;

    /// The status of a revocation that this command has created.
    async fn status(&self, revocation: &Revocation) -> Result<Status, String> {
        let Some(stored) = self.read(&revocation.metadata.name).await? else {
            return Ok(Status::default());
        };
        if !stored.has_effect_of(&revocation.spec) {
            return Err("the cluster has a different revocation with the same name".into());
        }
        Ok(stored.status)
    }

    async fn list(&self) -> Result<Vec<StoredRevocation>, Self::Error>;

    /// Like [`Self::list`], for an operator who need not have that permission.
    async fn try_list(&self) -> Option<Vec<StoredRevocation>> {
        self.list().await.ok()
    }

    /// Returns the names of the revocations that a finalizer may have kept.
    async fn delete(&self, names: &[String]) -> Result<Vec<String>, Self::Error>;

    /// Selects the deleted revocations that still exist. This repeats the deletion as a dry run,
    /// because the operator may lack permission to `get`.
    async fn existing(&self, names: Vec<String>) -> Result<Vec<String>, Self::Error>;

    async fn may_list(&self) -> bool;

    /// Whether the cluster refuses the operator's credential as revoked.
    async fn refuses_credential(&self) -> bool;
}

fn creation_time(revocation: &StoredRevocation) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp(revocation.created_at?).ok()
}
