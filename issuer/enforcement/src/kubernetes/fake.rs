//! A fake API server for tests. It checks resource versions and preconditions, and serves watches.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod link;

use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::body::Bytes;
use gatepass_api::revocation::{PLURAL, Revocation};
use gatepass_transport::api_server::Connections;
use kube::Client;
use link::Link;
pub use link::{Incident, NewConnections};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::sync::watch;
use tower::util::rng::HasherRng;

use super::clients::{Clients, READ_TIMEOUT};
use crate::clock::Clock;

/// A network link to the server. Clones share the link.
#[derive(Clone, Default)]
pub struct FakeApiServer {
    state: Arc<Mutex<FakeState>>,
    link: Arc<Mutex<Link>>,
}

type OtherClient = Arc<dyn Fn(&mut FakeState, &str) + Send + Sync>;

#[derive(Default)]
pub struct FakeState {
    pub objects: BTreeMap<String, Value>,
    /// The Secret `gatepass-accounts`, or null. It has resource versions of its own.
    pub accounts: Value,
    /// The resource version of the last write.
    pub version: u64,
    pub(crate) requests: Vec<String>,
    /// The total number of objects in all lists.
    pub(crate) listed_objects: usize,
    /// How often a client has discarded its connections.
    pub(crate) reconnects: usize,
    /// Watch events, each with its resource version.
    events: Vec<(u64, Bytes)>,
    new_event: watch::Sender<()>,
    /// The number of upcoming PUT and DELETE requests for which another client updates the object
    /// first.
    pub conflicts: usize,
    /// Fails every request except watches, like an API server that cannot reach etcd.
    pub broken: bool,
    /// Fails every request for these objects, each with its status code.
    pub failures: BTreeMap<&'static str, u16>,
    /// Fails these requests, such as `PUT keys`, as an admission webhook can.
    pub denied: Vec<&'static str>,
    /// Another client, which acts after each request and is given its description.
    pub after_request: Option<OtherClient>,
    /// Rejects watches and selectors, like an API server whose cache is not ready after startup or
    /// after a CRD is installed.
    pub initializing: bool,
    /// Makes reads take two seconds: one before the objects are read, and one before the response
    /// arrives.
    pub slow: bool,
    /// While a test holds this lock, objects are created but the responses are delayed.
    pub create_gate: Arc<tokio::sync::Mutex<()>>,
    /// The status of every SubjectAccessReview.
    pub review_status: Value,
    /// Ends watches with an error.
    pub(crate) interrupts_watches: bool,
    /// The replica's clock, if responses should have a `Date` header. It is `clock_skew` seconds
    /// ahead of the API server's clock.
    pub clock: Option<Clock>,
    pub clock_skew: i64,
}

impl FakeState {
    pub fn insert(&mut self, name: &str, mut object: Value) -> Value {
        object["metadata"]["uid"] = name.into();
        object["metadata"]["creationTimestamp"] = match (self.objects.get(name), &self.clock) {
            (Some(old), _) => old["metadata"]["creationTimestamp"].clone(),
            (None, Some(clock)) => clock().add_seconds(-self.clock_skew).to_rfc3339().into(),
            (None, None) => "2026-09-21T14:13:20Z".into(),
        };
        self.publish("MODIFIED", &mut object);
        self.objects.insert(name.to_owned(), object.clone());
        object
    }

    pub fn delete(&mut self, name: &str) -> Value {
        let mut object = self.objects.remove(name).unwrap();
        self.publish("DELETED", &mut object);
        object
    }

    /// Gives the object the next resource version, and sends it to the watches.
    fn publish(&mut self, kind: &str, object: &mut Value) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        let event = json!({"type": kind, "object": object});
        self.events
            .push((self.version, format!("{event}\n").into()));
        self.new_event.send_replace(());
    }

    fn event_after(&self, version: u64) -> Option<(u64, Bytes)> {
        let index = self.events.partition_point(|(other, _)| *other <= version);
        self.events.get(index).cloned()
    }

    /// The value of the `Date` header, in the format that Go's HTTP server uses.
    fn date(&self) -> Option<String> {
        let time = (self.clock.as_ref()?)().to_unix() - self.clock_skew;
        let time = OffsetDateTime::from_unix_timestamp(time).unwrap();
        Some(time.format(&Rfc2822).unwrap().replace("+0000", "GMT"))
    }

    fn respond(&mut self, method: &str, path: &str, query: &str, body: &[u8]) -> (u16, Value) {
        if self.broken {
            return failure_status(500, "revocations are broken");
        }
        let path = path.trim_end_matches("/status");
        let name = path.rsplit('/').next().unwrap().to_owned();
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let request = format!("{method} {name}");
        self.requests.push(request.clone());
        if self.denied.contains(&request.as_str()) {
            return failure_status(403, "the request was denied");
        }

        let response = self.execute(method, path, name, query, body);
        if let Some(other_client) = self.after_request.clone() {
            other_client(self, &request);
        }
        response
    }

    fn execute(
        &mut self,
        method: &str,
        path: &str,
        name: String,
        query: &str,
        body: Value,
    ) -> (u16, Value) {
        if let Some(&code) = self.failures.get(&*name) {
            return failure_status(code, "the request failed");
        }
        if name == "gatepass-accounts" {
            return self.get_or_apply_accounts(method, body);
        }

        let existing = self.objects.get(&name).cloned();
        match (method, existing) {
            ("GET", _) if name == PLURAL || name == "sudorequests" => {
                let is_listed =
                    |object: &&Value| (object["kind"] == "SudoRequest") == (name != PLURAL);
                let selector = parameter(query, "fieldSelector");
                let is_selected = |name| {
                    selector
                        .as_ref()
                        .is_none_or(|selector| *selector == format!("metadata.name={name}"))
                };
                let selected = self.objects.iter().filter(|(name, _)| is_selected(*name));
                let items: Vec<_> = selected
                    .map(|(_, object)| object)
                    .filter(is_listed)
                    .collect();
                self.listed_objects += items.len();
                (
                    200,
                    json!({"metadata": {"resourceVersion": self.version.to_string()}, "items": items}),
                )
            }
            ("GET", _) if name == "pods" => {
                let items: Vec<_> = self
                    .objects
                    .values()
                    .filter(|object| object["kind"] == "Pod")
                    .collect();
                (200, json!({"metadata": {}, "items": items}))
            }
            ("POST", _) if name == "subjectaccessreviews" => (
                201,
                json!({"spec": body["spec"], "status": self.review_status}),
            ),
            ("POST", _) => {
                let name = body["metadata"]["name"].as_str().unwrap().to_owned();
                if self.objects.contains_key(&name) {
                    return failure_status(409, "AlreadyExists");
                }
                (201, self.insert(&name, body))
            }
            ("GET", Some(existing)) => (200, existing),
            ("PATCH", existing) if path.contains("/configmaps/") => {
                let mut object = existing.unwrap_or_else(|| body.clone());
                for (key, value) in body["data"].as_object().into_iter().flatten() {
                    object["data"][key] = value.clone();
                }
                (200, self.insert(&name, object))
            }
            ("PATCH", Some(mut existing)) => {
                if body["metadata"]["resourceVersion"] != existing["metadata"]["resourceVersion"] {
                    return failure_status(409, "Conflict");
                }
                merge_status(&mut existing, &body);
                (200, self.insert(&name, existing))
            }
            ("PUT" | "DELETE", Some(existing)) => {
                if self.conflicts > 0 {
                    self.conflicts -= 1;
                    self.insert(&name, existing.clone());
                }
                let current = &self.objects[&name]["metadata"];
                let preconditions = if method == "PUT" {
                    &body["metadata"]
                } else {
                    &body["preconditions"]
                };
                if !preconditions.is_null()
                    && (preconditions["resourceVersion"] != current["resourceVersion"]
                        || preconditions["uid"] != current["uid"])
                {
                    return failure_status(409, "Conflict");
                }
                if method == "PUT" {
                    return (200, self.insert(&name, body));
                }
                (200, self.delete(&name))
            }
            _ => failure_status(404, "NotFound"),
        }
    }

    fn get_or_apply_accounts(&mut self, method: &str, mut body: Value) -> (u16, Value) {
        if method == "PATCH" {
            let version = self.accounts["metadata"]["resourceVersion"].as_str();
            let expected = body["metadata"]["resourceVersion"].as_str();
            if expected.is_some() && expected != version {
                return failure_status(409, "Conflict");
            }

            let version: u64 = version.map_or(0, |version| version.parse().unwrap());
            body["metadata"]["resourceVersion"] = (version + 1).to_string().into();
            self.accounts = body;
        }

        match &self.accounts {
            Value::Null => failure_status(404, "NotFound"),
            secret => (200, secret.clone()),
        }
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    let mut parameters = url::form_urlencoded::parse(query.as_bytes());
    Some(parameters.find(|(other, _)| other == name)?.1.into_owned())
}

/// Applies a merge patch to the status, whose fields are all lists.
pub fn merge_status(object: &mut Value, patch: &Value) {
    for (field, value) in patch["status"].as_object().unwrap() {
        object["status"][field] = value.clone();
    }
    let status = object["status"].as_object_mut().unwrap();
    status.retain(|_, value| !value.is_null());
}

fn failure_status(code: u16, reason: &str) -> (u16, Value) {
    let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason});
    (code, status)
}

impl Connections for FakeApiServer {
    fn client(&self) -> Client {
        self.client_with_read_timeout(READ_TIMEOUT)
    }

    fn slow_client(&self, read_timeout: Duration) -> Client {
        self.client_without_pool(read_timeout)
    }

    fn reconnect(&self) {
        self.state().reconnects += 1;
    }

    fn separate_client(&self) -> Client {
        self.client()
    }
}

impl FakeApiServer {
    /// Clients that use this link. The responses have the time of `clock`.
    pub fn clients(&self, clock: &Clock) -> Clients {
        self.state().clock = Some(Arc::clone(clock));
        // The same delays in every run, so that a failure can be repeated.
        let jitter = HasherRng::with_hasher(BuildHasherDefault::<DefaultHasher>::new());
        Clients::with_connections(self.clone(), jitter)
    }

    pub fn state(&self) -> MutexGuard<'_, FakeState> {
        self.state.lock().unwrap()
    }

    /// All revocations, sorted by name.
    pub fn revocations(&self) -> Vec<Revocation> {
        let state = self.state();
        let parse = |object: &Value| serde_json::from_value(object.clone()).unwrap();
        state.objects.values().map(parse).collect()
    }

    /// Returns the requests that were received since the previous call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state().requests)
    }
}
