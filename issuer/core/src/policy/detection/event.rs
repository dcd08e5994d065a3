use std::borrow::Cow;
use std::collections::HashMap;

use gatepass_api::revocation::CREDENTIAL_ID_PREFIX;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::encoding::json_scanner::JsonScanner;
use crate::policy::authorize::EXTRA_CREDENTIAL_ID;
use crate::timestamp::Timestamp;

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
    /// When the API server received the request, by its clock.
    pub fn received_at(&self) -> Option<Timestamp> {
        Timestamp::parse_rfc3339(&self.request_received_timestamp)
    }
}

/// The maximum size of an event. An API server accepts 1 MiB of headers, and escaping can turn each
/// byte into six. Audit policies that include bodies can produce larger events. Analysis of a list
/// stops at the first such event.
const MAX_EVENT_BYTES: usize = 32 * 1024 * 1024;
/// The JSON nesting depth inside the `items` array.
const ITEMS_DEPTH: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventListError {
    #[error("the body is not an EventList")]
    Malformed,
    #[error("the body must have kind EventList and apiVersion audit.k8s.io/v1")]
    Kind,
    #[error(
        "an audit event is larger than 32 MiB; use the level Metadata in the API server's audit \
         policy"
    )]
    TooLong,
}

/// A streaming parser for an event list. It holds one event in memory at a time.
///
/// The length of a list is not limited. Users can make their own events large, and rejecting the
/// list would hide other users' events.
#[derive(Debug, Default)]
pub struct EventListParser {
    scanner: JsonScanner,
    /// The JSON of the list, with `0` in place of each event.
    envelope: Vec<u8>,
    /// The part of the current event that has arrived.
    event: Vec<u8>,
    position: Position,
    event_count: usize,
}

#[derive(Debug, Default)]
enum Position {
    #[default]
    InEnvelope,
    InItems,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    kind: String,
    api_version: String,
    /// Go writes an empty list as `null`.
    #[serde(default, rename = "items")]
    _items: Option<Vec<IgnoredAny>>,
}

impl EventListParser {
    /// Consumes the next chunk of the body, and calls `on_event` for every event that is now
    /// complete. A malformed event is passed as `None` and parsing continues, so that it cannot
    /// hide other users' events.
    pub fn feed(&mut self, chunk: &[u8], on_event: &mut dyn FnMut(Option<Event<'_>>)) {
        for &byte in chunk {
            if self.is_too_long() {
                return;
            }

            match self.position {
                Position::InEnvelope => self.read_envelope(byte),
                Position::InItems => self.read_items(byte, on_event),
            }
        }
    }

    fn read_envelope(&mut self, byte: u8) {
        let delimiter = self.scanner.step(byte);
        self.envelope.push(byte);

        let opens_items = delimiter == Some(b'[')
            && self.scanner.depth == ITEMS_DEPTH
            && self.scanner.last_string == b"items";
        if opens_items {
            self.position = Position::InItems;
        }
    }

    fn read_items(&mut self, byte: u8, on_event: &mut dyn FnMut(Option<Event<'_>>)) {
        let delimiter = self.scanner.step(byte);
        let separates_events = delimiter == Some(b',') && self.scanner.depth == ITEMS_DEPTH;
        let closes_items = delimiter == Some(b']') && self.scanner.depth < ITEMS_DEPTH;
        if !separates_events && !closes_items {
            self.event.push(byte);
            return;
        }

        if !self.event.trim_ascii().is_empty() {
            self.event_count += 1;
            on_event(serde_json::from_slice(&self.event).ok());
            self.event.clear();
            self.envelope.push(b'0');
        }

        self.envelope.push(byte);
        if closes_items {
            self.position = Position::InEnvelope;
        }
    }

    fn is_too_long(&self) -> bool {
        self.event.len().max(self.envelope.len()) > MAX_EVENT_BYTES
    }

    /// Checks that the body was a complete list. Returns the number of events.
    pub fn finish(self) -> Result<usize, EventListError> {
        if self.is_too_long() {
            return Err(EventListError::TooLong);
        }

        let envelope: Envelope =
            serde_json::from_slice(&self.envelope).map_err(|_| EventListError::Malformed)?;
        if envelope.kind != "EventList" || envelope.api_version != "audit.k8s.io/v1" {
            return Err(EventListError::Kind);
        }

        Ok(self.event_count)
    }
}
