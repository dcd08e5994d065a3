//! Stores role requests as `SudoRequest` objects. Nothing is cached: every call goes to the API
//! server.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt as _};
use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::sudo::{Error, REQUEST_RETENTION, RoleRequest, is_request_id};
use gatepass_core::policy::user::UserSession;
use gatepass_core::refusal::Refusal;
use gatepass_core::token::marker::MarkerKeys;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_enforcement::kubernetes::hedge::{CallError as _, HEDGE_DELAY, hedged};
use gatepass_enforcement::kubernetes::lookup::get_if_exists;
use gatepass_enforcement::kubernetes::object::Object;
use gatepass_enforcement::kubernetes::resource::{ResourceClient, WatchChange};
use gatepass_enforcement::kubernetes::server_time::{SweepError, verified_server_time};
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams, ResourceExt as _, WatchParams};
use kube::core::response::reason::CONFLICT;
use tokio::time::{Instant, sleep};

const KIND: &str = "SudoRequest";
/// The label that holds the requester's subject ID.
const REQUESTER_LABEL: &str = "gatepass.dev/asker";
/// How long a call waits for a change, in seconds. It must be shorter than the connection's read
/// timeout.
const WATCH_TIMEOUT: u32 = 3;
/// How long a call pauses if its watch fails, before its caller reads the request again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum length of the API server's reason in a refusal, in bytes. An admission webhook or a proxy
/// can send any text.
const MAX_REASON_LEN: usize = 1024;
const FIRST_SWEEP_DELAY: Duration = Duration::from_mins(1);
const SWEEP_INTERVAL: Duration = Duration::from_hours(1);

pub(crate) struct SudoRequests {
    objects: ResourceClient,
    /// Uses the connections of the watch on revocations.
    watches: ResourceClient,
}

/// A request, and the object that it was read from.
pub(crate) struct StoredRequest {
    pub(crate) request: RoleRequest,
    object: Object,
}

#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum WriteOutcome {
    Done,
    /// Another client modified the object first.
    Conflict,
}

impl SudoRequests {
    pub(crate) fn new(clients: &Clients) -> Self {
        Self {
            objects: ResourceClient::gatepass(clients.slow.client.clone(), KIND),
            watches: ResourceClient::gatepass(clients.quick.client.clone(), KIND),
        }
    }

    pub(crate) async fn get(&self, id: &str, cluster: &Cluster) -> Result<StoredRequest, Refusal> {
        // The ID becomes part of a URL that is requested with the issuer's own credentials.
        if !is_request_id(id) {
            return Err(Error::NotFound.into());
        }
        let object = self.call(|client| get_if_exists(&client.api, id));
        let object = object.await.map_err(to_refusal)?;
        let object = object.ok_or(Error::NotFound)?;
        let request =
            verify_request(&object, cluster, &cluster.hmac_keys).ok_or(Error::NotFound)?;
        Ok(StoredRequest { request, object })
    }

    /// Lists the requests of one user, or of all users. This includes those of retired keys, which
    /// [`Self::get`] rejects, so they can be neither approved nor used.
    pub(crate) async fn list(
        &self,
        requester: Option<&UserSession>,
        cluster: &Cluster,
    ) -> Result<Vec<RoleRequest>, Refusal> {
        let parameters = ListParams {
            label_selector: requester
                .map(|user| format!("{REQUESTER_LABEL}={}", user.subject_id())),
            ..ListParams::default()
        };
        let requests = self.call(|client| list_verified(client, parameters.clone(), cluster));
        requests.await.map_err(to_refusal)
    }

    pub(crate) async fn create(
        &self,
        request: &RoleRequest,
        cluster: &Cluster,
    ) -> Result<(), Refusal> {
        let mut object = to_object(request, ObjectMeta::default(), cluster);
        object.metadata.name = Some(request.id());
        object.labels_mut().insert(
            REQUESTER_LABEL.into(),
            request.requester().subject_id().into(),
        );

        let parameters = PostParams::default();
        let created = self.write(request, cluster, |client| {
            client.api.create(&parameters, &object)
        });
        created.await.map_err(to_refusal)
    }

    pub(crate) async fn replace(
        &self,
        old: StoredRequest,
        new: &RoleRequest,
        cluster: &Cluster,
    ) -> Result<WriteOutcome, Refusal> {
        let object = to_object(new, old.object.metadata, cluster);
        let (id, parameters) = (new.id(), PostParams::default());
        let replaced = self.write(new, cluster, |client| {
            client.api.replace(&id, &parameters, &object)
        });
        match replaced.await {
            Ok(()) => Ok(WriteOutcome::Done),
            Err(kube::Error::Api(status)) if status.reason == CONFLICT => {
                Ok(WriteOutcome::Conflict)
            }
            Err(error) => Err(to_refusal(error)),
        }
    }

    /// Returns when any replica changes the request, or after a few seconds.
    pub(crate) async fn wait_for_change(&self, stored: &StoredRequest) -> Result<(), Refusal> {
        match self.watch_for_change(stored).await {
            Ok(()) => Ok(()),
            Err(error) if is_missing(&error) => Err(to_refusal(error)),
            // With an old etcd, the API server can reject every such watch while reads work. The
            // caller's next read reports a real outage.
            Err(error) => {
                tracing::debug!(
                    error = error_message(&error),
                    "failed to watch a sudo request"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
                Ok(())
            }
        }
    }

    async fn watch_for_change(&self, stored: &StoredRequest) -> Result<(), kube::Error> {
        let parameters =
            WatchParams::default().fields(&format!("metadata.name={}", stored.request.id()));
        // Watch from the current state: after a few minutes, the object's own resource version is
        // too old for the API server.
        let changes = self
            .watches
            .watch(&parameters.timeout(WATCH_TIMEOUT), "0")
            .await?;
        wait_for_newer_generation(&stored.object, changes).await
    }

    /// Stores `request`. Of the two attempts, at most one takes effect, because each either creates
    /// a name or replaces a resource version.
    async fn write<'a, F: Future<Output = kube::Result<Object>>>(
        &'a self,
        request: &RoleRequest,
        cluster: &Cluster,
        attempt: impl Fn(&'a ResourceClient) -> F,
    ) -> kube::Result<()> {
        let start = Instant::now();
        let Err(error) = self.call(attempt).await else {
            return Ok(());
        };

        // If one attempt is stored but loses its response, the other gets a conflict. The caller
        // would then grant a role without a notification. A slow conflict with an equal write of
        // another call looks the same, and costs only a duplicate notification.
        let is_conflict = matches!(&error, kube::Error::Api(status) if status.code == 409);
        let has_sent_both = start.elapsed() >= HEDGE_DELAY;
        if (is_conflict && has_sent_both) || error.is_retryable() {
            // A request in memory has fields that are not stored, so compare the stored forms.
            let keys = &cluster.hmac_keys;
            let stored = self.get(&request.id(), cluster).await;
            if stored.is_ok_and(|stored| stored.request.to_object(keys) == request.to_object(keys))
            {
                return Ok(());
            }
        }
        Err(error)
    }

    /// Makes a [hedged](gatepass_enforcement::kubernetes::hedge) call.
    async fn call<'a, T, F: Future<Output = kube::Result<T>>>(
        &'a self,
        attempt: impl Fn(&'a ResourceClient) -> F,
    ) -> kube::Result<T> {
        hedged(attempt(&self.objects), attempt(&self.watches)).await
    }

    pub(crate) async fn sweep_forever(self: Arc<Self>, clock: Clock) {
        sleep(FIRST_SWEEP_DELAY).await;
        loop {
            if let Err(error) = self.sweep(&clock).await {
                tracing::warn!(%error, "failed to delete old sudo requests");
            }
            sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Deletes old requests.
    pub(crate) async fn sweep(&self, clock: &Clock) -> Result<(), SweepError> {
        let now = verified_server_time(&self.objects.client, clock).await?;
        let mut expired_names = Vec::new();
        let listing = self.objects.list(ListParams::default(), |object: Object| {
            if object
                .creation_timestamp()
                .is_some_and(|created| created.0.as_second() < (now - REQUEST_RETENTION).to_unix())
            {
                expired_names.push(object.name_any());
            }
        });
        listing.await.map(drop).or_else(ignore_missing)?;
        for name in expired_names {
            let deleted = self.objects.delete(&name, &DeleteParams::default()).await;
            deleted.or_else(ignore_missing)?;
        }
        Ok(())
    }
}

/// Returns when the watch ends or delivers a newer generation of the object.
async fn wait_for_newer_generation(
    old: &Object,
    changes: impl Stream<Item = Result<WatchChange, kube::Error>>,
) -> Result<(), kube::Error> {
    let is_newer = |change| matches!(change, WatchChange::Applied(new) if new.metadata.generation > old.metadata.generation);
    changes.map_ok(is_newer).try_any(ready).await.map(drop)
}

async fn list_verified(
    client: &ResourceClient,
    parameters: ListParams,
    cluster: &Cluster,
) -> kube::Result<Vec<RoleRequest>> {
    let mut requests = Vec::new();
    let listing = client.list(parameters, |object: Object| {
        let mut keys = std::iter::once(&cluster.hmac_keys).chain(&cluster.retired_keys);
        requests.extend(keys.find_map(|keys| verify_request(&object, cluster, keys)))
    });
    listing.await?;
    Ok(requests)
}

fn to_object(request: &RoleRequest, metadata: ObjectMeta, cluster: &Cluster) -> Object {
    let mut data = request.to_object(&cluster.hmac_keys);
    data["apiVersion"] = gatepass_api::revocation::API_VERSION.into();
    data["kind"] = KIND.into();
    Object { metadata, data }
}

fn verify_request(object: &Object, cluster: &Cluster, keys: &MarkerKeys) -> Option<RoleRequest> {
    RoleRequest::from_object(&object.name_any(), &object.data, &cluster.id, keys)
}

/// Whether the object, its CRD or the permission to access it is missing. The CRD can be missing
/// after an upgrade, because Helm does not install new CRDs then.
fn is_missing(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if [403, 404].contains(&status.code))
}

fn ignore_missing(error: kube::Error) -> Result<(), kube::Error> {
    is_missing(&error).then_some(()).ok_or(error)
}

fn to_refusal(error: kube::Error) -> Refusal {
    let reason = sanitize(error_message(&error).trim(), MAX_REASON_LEN).into_owned();
    if is_missing(&error) {
        Error::NotInstalled(reason).into()
    } else {
        Refusal::SudoStorage(reason)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream};
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn wakes_on_change_before_watch_ends() {
        let object =
            |generation: &i64| from_value(json!({"metadata": {"generation": generation}})).unwrap();
        let wakes_after = |generations: &[i64]| {
            let changes = stream::iter(generations)
                .map(|generation| Ok(WatchChange::Applied(object(generation))));
            wait_for_newer_generation(&object(&1), changes.chain(stream::pending()))
                .now_or_never()
                .is_some()
        };
        assert!(!wakes_after(&[1]));
        assert!(wakes_after(&[1, 2]));
    }
}
