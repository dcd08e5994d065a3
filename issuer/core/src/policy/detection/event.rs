use std::borrow::Cow;
use std::collections::HashMap;

use gatepass_api::revocation::CREDENTIAL_ID_PREFIX;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::encoding::json_scanner::JsonScanner;
use crate::encoding::timestamp::parse_rfc3339;
use crate::policy::authorize::EXTRA_CREDENTIAL_ID;

/// The fields of an audit.k8s.io/v1 event that Gatepass uses. All others are ignored.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Event<'a> {
    /// The event's ID in the API server's audit log.
    #[serde(borrow, rename = "auditID")]
    pub audit_id: Cow<'a, str>,
    /// Path and query.
    #[serde(borrow, rename = "requestURI")]
    pub request_uri: Cow<'a, str>,
    /// The verb, such as `get`.
    #[serde(borrow)]
    pub verb: Cow<'a, str>,
    /// The authenticated user; empty if there is none. Impersonated users are ignored.
    #[serde(borrow)]
    pub user: User<'a>,
    #[serde(borrow, rename = "sourceIPs")]
    pub source_ips: Vec<Cow<'a, str>>,
    #[serde(borrow)]
    pub user_agent: Cow<'a, str>,
    #[serde(borrow)]
    request_received_timestamp: Cow<'a, str>,
}

/// The user of an event.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct User<'a> {
    #[serde(borrow)]
    pub username: Cow<'a, str>,
    /// The UID; empty if there is none.
    #[serde(borrow)]
    pub uid: Cow<'a, str>,
    #[serde(borrow)]
    pub groups: Vec<Cow<'a, str>>,
    #[serde(borrow)]
    extra: HashMap<Cow<'a, str>, Vec<Cow<'a, str>>>,
}

impl User<'_> {
    /// Credential IDs of X.509 certificates.
    pub(super) fn credential_ids(&self) -> impl Iterator<Item = &str> {
        let ids = self.extra.get(EXTRA_CREDENTIAL_ID);
        ids.into_iter()
            .flatten()
            .map(|id| &**id)
            .filter(|id| id.starts_with(CREDENTIAL_ID_PREFIX))
    }
}

impl Event<'_> {
    /// When the API server received the request, by its clock, in Unix seconds.
    pub fn received_at(&self) -> Option<i64> {
        parse_rfc3339(&self.request_received_timestamp)
    }
}

/// The maximum size of an event. An API server accepts 1 MiB of headers, and escaping can turn each byte into six. Audit policies that
/// include bodies can produce larger events. Analysis of a list stops at the first such event.
const MAX_EVENT: usize = 32 * 1024 * 1024;
/// The JSON nesting depth inside the `items` array.
const ITEMS_DEPTH: usize = 2;

/// Why an event list is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventListError {
    #[error("the body is not an EventList")]
    Malformed,
    #[error("the body must have kind EventList and apiVersion audit.k8s.io/v1")]
    Kind,
    #[error("an audit event is larger than 32 MiB; use the level Metadata in the API server's audit policy")]
    TooLong,
}

/// A streaming parser for an event list. It holds one event in memory at a time.
///
/// The length of a list is not limited. Users can make their own events large, and rejecting the list would hide other users' events.
#[derive(Debug, Default)]
pub struct EventList {
    scanner: JsonScanner,
    /// The JSON of the list, with `0` in place of each event.
    frame: Vec<u8>,
    /// The part of the current event that has arrived.
    event: Vec<u8>,
    is_in_items: bool,
    count: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Frame {
    kind: String,
    api_version: String,
    /// Go writes an empty list as `null`.
    #[serde(default, rename = "items")]
    _items: Option<Vec<IgnoredAny>>,
}

impl EventList {
    /// Consumes the next chunk of the body, and calls `each` for every event that is now complete. A malformed event is passed as `None`
    /// and parsing continues, so that it cannot hide other users' events.
    pub fn feed(&mut self, part: &[u8], each: &mut dyn FnMut(Option<Event<'_>>)) {
        for byte in part {
            if self.event.len().max(self.frame.len()) > MAX_EVENT {
                return;
            }
            let token = self.scanner.step(*byte);
            let ends = self.is_in_items
                && match token {
                    Some(b',') => self.scanner.depth == ITEMS_DEPTH,
                    Some(b']') => self.scanner.depth < ITEMS_DEPTH,
                    _ => false,
                };
            if ends && !self.event.trim_ascii().is_empty() {
                self.count += 1;
                each(serde_json::from_slice(&self.event).ok());
                self.event.clear();
                self.frame.push(b'0');
            }
            if self.is_in_items && !ends {
                self.event.push(*byte);
            } else {
                self.frame.push(*byte);
            }
            match token {
                Some(b'[') if self.scanner.depth == ITEMS_DEPTH && self.scanner.string == b"items" => {
                    self.is_in_items = true
                }
                Some(b']') if ends => self.is_in_items = false,
                _ => {}
            }
        }
    }

    /// Checks that the body was a complete list. Returns the number of events.
    pub fn finish(self) -> Result<usize, EventListError> {
        if self.event.len().max(self.frame.len()) > MAX_EVENT {
            return Err(EventListError::TooLong);
        }
        let frame: Frame = serde_json::from_slice(&self.frame).map_err(|_| EventListError::Malformed)?;
        if frame.kind != "EventList" || frame.api_version != "audit.k8s.io/v1" {
            return Err(EventListError::Kind);
        }
        Ok(self.count)
    }
}
