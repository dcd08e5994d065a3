//! Calls a cluster's API directly, because starting kubectl for each of hundreds of clusters would
//! take longer than the requests.

use std::time::Duration;

use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::Revocation;
use gatepass_api::revocation::status::ACCEPTED;
use gatepass_api::revocation::stored::{self, StoredRevocation};
use reqwest::{Method, StatusCode};
use serde::de::{Error as _, IgnoredAny};
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use super::{ObjectList, PROBE_PATH, Store, creation_time};
use crate::kubernetes::api::{Api, ApiError, revocations_path};
use crate::kubernetes::refusal::says_revoked;

/// The interval between polls of a revocation's status starts at this value, and doubles up to
/// [`MAX_POLL_INTERVAL`].
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Store for Api {
    type Error = ApiError;

    async fn create(&self, objects: &[Value], is_dry_run: bool) -> Result<(), ApiError> {
        let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
        let path = revocations_path(&format!("?fieldValidation=Strict{dry_run}"));

        for object in objects {
            match self.send(Method::POST, &path, Some(object)).await {
                Ok(_) => {}
                // The name is random, so a conflict means that this command already created the
                // object, in an earlier attempt or through another context for the same cluster.
                Err(error) if error.has_status(StatusCode::CONFLICT) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn server_time(&self, probe: &Revocation) -> Result<OffsetDateTime, ApiError> {
        let path = revocations_path("?dryRun=All");
        let response = self.send(Method::POST, &path, Some(&json!(probe))).await?;

        let time = creation_time(&serde_json::from_slice(&response)?);
        Ok(time.ok_or(serde_json::Error::missing_field("creationTimestamp"))?)
    }

    /// This polls, because some proxies buffer watches.
    async fn wait_for_statuses(
        &self,
        revocations: &[Revocation],
        timeout: Duration,
    ) -> Result<(), String> {
        let deadline = Instant::now() + timeout;
        let mut interval = MIN_POLL_INTERVAL;

        for revocation in revocations {
            while self.status(revocation).await?.condition(ACCEPTED).is_none()
                && Instant::now() < deadline
            {
                sleep(interval).await;
                interval = MAX_POLL_INTERVAL.min(interval * 2);
            }
        }
        Ok(())
    }

    async fn read(&self, name: &str) -> Result<Option<StoredRevocation>, String> {
        let stored = self.get(&revocations_path(&format!("/{name}"))).await;
        stored.map(Some).map_err(|error| error.to_string())
    }

    async fn list(&self) -> Result<Vec<StoredRevocation>, ApiError> {
        let ObjectList { items } = self.get(&revocations_path("")).await?;
        Ok(items)
    }

    async fn delete(&self, names: &[String]) -> Result<Vec<String>, ApiError> {
        let mut kept = Vec::new();
        for name in names {
            let response = send_delete(self, name, "").await?;
            if response.as_deref().is_some_and(has_finalizer) {
                kept.push(name.clone());
            }
        }
        Ok(kept)
    }

    async fn existing(&self, names: Vec<String>) -> Result<Vec<String>, ApiError> {
        let mut found = Vec::new();
        for name in names {
            if send_delete(self, &name, "?dryRun=All").await?.is_some() {
                found.push(name);
            }
        }
        Ok(found)
    }

    async fn may_list(&self) -> bool {
        let path = revocations_path("?limit=1");
        self.get::<IgnoredAny>(&path).await.is_ok()
    }

    async fn refuses_credential(&self) -> bool {
        let result = self.get::<IgnoredAny>(PROBE_PATH).await;
        matches!(result, Err(ApiError::Status { message, .. }) if says_revoked(&message))
    }
}

/// Returns the response, or `None` if the revocation does not exist.
async fn send_delete(api: &Api, name: &str, query: &str) -> Result<Option<Vec<u8>>, ApiError> {
    let path = revocations_path(&format!("/{name}{query}"));
    match api.send(Method::DELETE, &path, None).await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(None),
        result => result.map(Some),
    }
}

fn has_finalizer(response: &[u8]) -> bool {
    let PrunedJson(object) = serde_json::from_slice(response).unwrap_or_default();
    stored::has_finalizer(&object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::api::tests::fake_api;

    #[tokio::test]
    async fn creation_tolerates_only_a_conflict() {
        for (code, is_ok) in [(409, true), (403, false), (422, false)] {
            let (api, _fake) = fake_api(vec![(code, json!({}))]);

            assert_eq!(api.create(&[json!({})], false).await.is_ok(), is_ok);
        }
    }

    #[tokio::test]
    async fn malformed_list_is_not_reported_as_empty() {
        let (api, _fake) = fake_api(vec![(200, json!({"hello": "world"}))]);

        assert!(matches!(api.list().await, Err(ApiError::Malformed(_))));
    }

    #[tokio::test]
    async fn reads_a_revocation_with_deep_metadata() {
        let fields = (0..150).fold(json!({}), |inner, _| json!({"f:a": inner}));
        let object = json!({"metadata": {
            "name": "deep",
            "finalizers": ["example.com/hold"],
            "managedFields": [{"fieldsV1": fields}],
        }});
        let list = (200, json!({"items": [object]}));
        let (api, _fake) = fake_api(vec![list.clone(), list, (200, object)]);

        assert!(api.may_list().await);
        assert_eq!(api.list().await.unwrap().len(), 1);
        assert_eq!(api.delete(&["deep".into()]).await.unwrap(), ["deep"]);
    }
}
