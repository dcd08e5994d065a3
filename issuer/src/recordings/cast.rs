//! The plaintext of a recording: [asciicast v2](https://docs.asciinema.org/manual/asciicast/v2/), with one more header member and two more
//! event types, which players ignore.

use serde::{Deserialize, Serialize};

/// The first line of a recording.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Header {
    pub(crate) version: u8,
    pub(crate) width: u16,
    pub(crate) height: u16,
    /// The start of the session, in Unix seconds.
    pub(crate) timestamp: i64,
    #[serde(rename = "gatepass")]
    pub(crate) metadata: Metadata,
}

impl Header {
    /// Uses a default size of 80x24. The terminal's actual size follows in a [`Kind::Resize`] event.
    pub(crate) fn new(timestamp: i64, metadata: Metadata) -> Self {
        Self {
            version: 2,
            width: 80,
            height: 24,
            timestamp,
            metadata,
        }
    }
}

/// Identifies the user and the shell. Members have the same names as in the audit log.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) id: String,
    pub(crate) cluster: String,
    pub(crate) request_id: String,
    pub(crate) remote: String,
    pub(crate) username: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) acting_as: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sudo: Option<Sudo>,
    pub(crate) break_glass: bool,
    pub(crate) session: String,
    pub(crate) credential_id: String,
    pub(crate) namespace: String,
    pub(crate) pod: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) container: Option<String>,
    /// `None` for `attach`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<Vec<String>>,
    /// Whether the process has a terminal.
    pub(crate) tty: bool,
    pub(crate) input_recorded: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Sudo {
    pub(crate) role: String,
    pub(crate) reason: String,
    pub(crate) request: String,
    pub(crate) approved_by: Vec<String>,
}

/// A line after the header: the seconds since the start of the session, the event type, and the data.
#[derive(Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Event(pub(crate) f64, pub(crate) Kind, pub(crate) String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Kind {
    /// Standard output or standard error.
    #[serde(rename = "o")]
    Output,
    #[serde(rename = "i")]
    Input,
    /// `COLUMNSxROWS`.
    #[serde(rename = "r")]
    Resize,
    /// A note for auditors, such as the start of a gap, in which data was forwarded but not recorded.
    #[serde(rename = "m")]
    Marker,
    /// The exact bytes of the next event, in base64. Written only if they are not valid UTF-8, in which case the next event has U+FFFD in
    /// place of the invalid bytes.
    #[serde(rename = "b")]
    Bytes,
    /// An [`End`] as JSON. This event is missing if the session is still open or the replica was killed.
    #[serde(rename = "e")]
    End,
    /// An event type that a later version of Gatepass has written.
    #[serde(other)]
    Unknown,
}

/// How a session ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct End {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exit_code: Option<i32>,
    /// Why the gateway closed the session, or why the session did not start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// The total number of bytes in the recording's gaps.
    pub(crate) unrecorded_bytes: u64,
}

/// Appends a header or an event as one line.
pub(crate) fn write_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("headers and events are valid JSON");
    lines.push(b'\n');
}
