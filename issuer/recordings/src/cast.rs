//! The plaintext of a recording: [asciicast v2](https://docs.asciinema.org/manual/asciicast/v2/),
//! with one more header member and three more event types, which players ignore.

use data_encoding::BASE64;
use gatepass_core::timestamp::Timestamp;
use serde::{Deserialize, Serialize};

/// The start of the marker at the beginning of a gap. The reason follows it.
pub const GAP_PREFIX: &str = "gap: ";

/// The first line of a recording.
#[derive(Debug, Deserialize, Serialize)]
pub struct Header<M = Metadata> {
    pub(crate) version: u8,
    pub(crate) width: u16,
    pub(crate) height: u16,
    /// The start of the session.
    pub timestamp: Timestamp,
    #[serde(rename = "gatepass")]
    pub metadata: M,
}

impl<M> Header<M> {
    /// Uses a default size of 80x24. The terminal's actual size follows in a [`Kind::Resize`]
    /// event.
    pub fn new(timestamp: Timestamp, metadata: M) -> Self {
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
pub struct Metadata {
    pub id: String,
    pub cluster: String,
    pub request_id: String,
    pub remote: String,
    pub username: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acting_as: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sudo: Option<Sudo>,
    pub break_glass: bool,
    pub session: String,
    pub credential_id: String,
    pub namespace: String,
    pub pod: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// `None` for `attach`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// Whether the process has a terminal.
    pub tty: bool,
    pub input_recorded: bool,
    /// Whether [`Kind::Stderr`] precedes all data from standard error. A stored recording may
    /// lack that event.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stderr_marked: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Sudo {
    pub role: String,
    pub reason: String,
    pub request: String,
    pub approved_by: Vec<String>,
}

/// A line after the header: the seconds since the start of the session, the event type, and the
/// data.
#[derive(Debug, PartialEq, Deserialize, Serialize)]
pub struct Event(pub f64, pub Kind, pub String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Kind {
    /// Standard output or standard error.
    #[serde(rename = "o")]
    Output,
    #[serde(rename = "i")]
    Input,
    /// `COLUMNSxROWS`.
    #[serde(rename = "r")]
    Resize,
    /// A note for auditors, such as the start of a gap, in which data was forwarded but not
    /// recorded.
    #[serde(rename = "m")]
    Marker,
    /// Marks the next [`Kind::Output`] as standard error. It has no data.
    #[serde(rename = "s")]
    Stderr,
    /// The exact bytes of the next event, in base64, if they are binary. They replace that event's
    /// text, which is only a placeholder or a lossy copy.
    #[serde(rename = "b")]
    Bytes,
    /// An [`End`] as JSON. This event is missing if the session is still open or the replica was
    /// killed.
    #[serde(rename = "e")]
    End,
    /// An event type that a later version of Gatepass has written.
    #[serde(other)]
    Unknown,
}

/// How a session ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct End {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Why the gateway closed the session, or why the session did not start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The total number of bytes in the recording's gaps.
    pub unrecorded_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdStream {
    Stdin,
    Stdout,
    Stderr,
}

impl StdStream {
    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Stdin => Kind::Input,
            Self::Stdout | Self::Stderr => Kind::Output,
        }
    }
}

/// An [`Event`], combined with the [`Kind::Stderr`] and [`Kind::Bytes`] events that describe it.
#[derive(Debug)]
pub struct Entry(pub f64, pub Content);

#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    Data(StdStream, Vec<u8>),
    Resize(String),
    Marker(String),
    End(End),
    Unknown,
}

impl Entry {
    /// Why data was not recorded, if this entry starts a gap.
    pub(crate) fn gap_reason(&self) -> Option<&str> {
        match &self.1 {
            Content::Marker(text) => text.strip_prefix(GAP_PREFIX),
            _ => None,
        }
    }
}

/// Parses a segment that follows the header. Returns `None` if it is empty or any part of it is
/// invalid.
pub fn decode(lines: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut events = serde_json::Deserializer::from_slice(lines).into_iter::<Event>();

    while let Some(event) = events.next() {
        let mut event = event.ok()?;
        let is_stderr = event.1 == Kind::Stderr;
        if is_stderr {
            event = events.next()?.ok()?;
        }
        let mut exact_bytes = None;
        if event.1 == Kind::Bytes {
            exact_bytes = Some(BASE64.decode(event.2.as_bytes()).ok()?);
            event = events.next()?.ok()?;
        }
        let Event(time, kind, data) = event;
        let bytes =
            |text: String, exact: Option<Vec<u8>>| exact.unwrap_or_else(|| text.into_bytes());
        let content = match (kind, is_stderr, exact_bytes) {
            (Kind::Input, false, exact) => Content::Data(StdStream::Stdin, bytes(data, exact)),
            (Kind::Output, false, exact) => Content::Data(StdStream::Stdout, bytes(data, exact)),
            (Kind::Output, true, exact) => Content::Data(StdStream::Stderr, bytes(data, exact)),
            (Kind::Resize, false, None) => Content::Resize(data),
            (Kind::Marker, false, None) => Content::Marker(data),
            (Kind::End, false, None) => Content::End(serde_json::from_str(&data).ok()?),
            (Kind::Unknown, ..) => Content::Unknown,
            _ => return None,
        };
        entries.push(Entry(time, content));
    }

    (!entries.is_empty()).then_some(entries)
}

/// Appends the events for a piece of a stream's data.
pub fn write_data(lines: &mut Vec<u8>, time: f64, stream: StdStream, bytes: &[u8]) {
    if stream == StdStream::Stderr {
        write_line(lines, &(time, Kind::Stderr, ""));
    }

    let text = match str::from_utf8(bytes) {
        Ok(text) if !is_smaller_in_base64(bytes) => Some(text),
        _ => None,
    };
    if text.is_none() {
        // Base64 needs no escaping, so encode it in place. Copies of large files spend most of
        // their time here.
        write_line(lines, &(time, Kind::Bytes, ""));
        let suffix = b"\"]\n";
        let start = lines.len() - suffix.len();
        lines.resize(start + BASE64.encode_len(bytes.len()), 0);
        BASE64.encode_mut(bytes, &mut lines[start..]);
        lines.extend(suffix);
    }

    write_line(lines, &(time, stream.kind(), text.unwrap_or("\u{fffd}")));
}

/// Whether valid UTF-8 has many control characters that terminals do not use, as a file of zeros
/// does. JSON needs six bytes for each.
fn is_smaller_in_base64(bytes: &[u8]) -> bool {
    let controls = bytes
        .iter()
        .filter(|byte| matches!(byte, 0..=6 | 0x0e..=0x1a | 0x1c..=0x1f));
    controls.count() > bytes.len() / 15 + 8
}

/// Appends a header or an event as one line.
pub fn write_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("headers and events are valid JSON");
    lines.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_binary_data_once() {
        let mut random = vec![0; 4096];
        aws_lc_rs::rand::fill(&mut random).unwrap();
        for bytes in [random, vec![0; 4096]] {
            let mut lines = Vec::new();
            write_data(&mut lines, 1.5, StdStream::Stdout, &bytes);
            assert!(lines.len() < bytes.len() * 14 / 10, "{}", lines.len());
            assert_eq!(
                decode(&lines).unwrap()[0].1,
                Content::Data(StdStream::Stdout, bytes)
            );
        }
    }

    /// Players skip unknown events, and expect `b` directly before its event.
    #[test]
    fn standard_error_stays_an_output_event() {
        let mut lines = Vec::new();
        write_data(&mut lines, 1.5, StdStream::Stderr, b"\x1b[1mtext");
        write_data(&mut lines, 2.0, StdStream::Stderr, b"\xff");
        insta::assert_snapshot!(String::from_utf8(lines).unwrap(), @r#"
        [1.5,"s",""]
        [1.5,"o","\u001b[1mtext"]
        [2.0,"s",""]
        [2.0,"b","/w=="]
        [2.0,"o","�"]
        "#);
    }

    #[test]
    fn rejects_invalid_segments() {
        for lines in [
            "",
            r#"[1,"o","a"] [1,"o""#,
            r#"[1,"b","?"] [1,"o","a"]"#,
            r#"[1,"b","/w=="]"#,
            r#"[1,"b","/w=="] [1,"m","a"]"#,
            r#"[1,"s",""] [1,"i","a"]"#,
            r#"[1,"e","{"]"#,
        ] {
            assert!(decode(lines.as_bytes()).is_none(), "{lines}");
        }
    }
}
