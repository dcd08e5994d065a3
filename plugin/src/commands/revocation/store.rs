//! One cluster's revocations, as the flows in `creation` and `deletion` need them. A single context
//! is reached through kubectl, and each context of a fleet through HTTP.

mod http;
mod kubectl;

use std::time::Duration;

use gatepass_api::revocation::Revocation;
use gatepass_api::revocation::status::Status;
pub(super) use kubectl::Kubectl;
use serde_json::Value;
use time::OffsetDateTime;

/// Any user can try to read this. It differs from the path of [`Store::may_list`], because an API
/// server caches its decisions.
const PROBE_PATH: &str = "/api/v1/namespaces/default";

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

    async fn status(&self, revocation: &Revocation) -> Result<Status, String>;

    async fn list(&self) -> Result<Vec<Value>, Self::Error>;

    /// Like [`Self::list`], for an operator who need not have that permission.
    async fn try_list(&self) -> Option<Vec<Value>> {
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
