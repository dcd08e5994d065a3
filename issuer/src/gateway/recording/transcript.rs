//! Turns the data of a shell's channels into asciicast events, and buffers them until they are stored.

use std::mem::take;
use std::time::Duration;

use data_encoding::BASE64;
use gatepass_core::shell::frames::Channel;
use serde::Deserialize;

use crate::recordings::cast::{End, Event, Kind, write_line};

/// The maximum length of an incomplete resize message that is buffered, in bytes.
const MAX_RESIZE_LEN: usize = 256;

#[derive(Deserialize)]
struct TerminalSize {
    #[serde(alias = "Width")]
    width: u16,
    #[serde(alias = "Height")]
    height: u16,
}

#[derive(Default)]
pub(super) struct Transcript {
    pub(super) lines: Vec<u8>,
    /// The timestamp for new events, relative to the start of the session.
    pub(super) now: Duration,
    /// For each channel, the bytes of an incomplete UTF-8 character or resize message.
    partial: [Vec<u8>; 5],
    /// The number of bytes in the current gap, if there is one.
    gap_len: Option<u64>,
    unrecorded_bytes: u64,
    /// The number of bytes that were typed into the terminal since the last output.
    pub(super) unechoed_bytes: u64,
}

impl Transcript {
    pub(super) fn record(&mut self, channel: Channel, data: &[u8]) {
        self.end_gap();
        if channel == Channel::Stdout {
            self.unechoed_bytes = 0;
        }
        let mut bytes = take(&mut self.partial[channel as usize]);
        bytes.extend(data);
        let consumed = match channel {
            Channel::Resize => self.record_resizes(&bytes),
            _ => {
                let complete_len = bytes.len() - incomplete_len(&bytes);
                self.record_text(channel, &bytes[..complete_len]);
                complete_len
            }
        };
        self.partial[channel as usize] = bytes[consumed..].to_vec();
    }

    /// Counts bytes that are not recorded. The start of a gap is marked immediately, in case its end is never written.
    pub(super) fn skip(&mut self, len: usize, reason: impl std::fmt::Display) {
        if self.gap_len.is_none() {
            self.flush_partial();
            self.write_event(Kind::Marker, format!("gap: {reason}"));
        }
        *self.gap_len.get_or_insert(0) += len as u64;
    }

    pub(super) fn end(&mut self, exit_code: Option<i32>, error: Option<String>) {
        self.flush_partial();
        self.end_gap();
        if let len @ 1.. = self.unechoed_bytes {
            self.write_event(
                Kind::Marker,
                format!("{len} bytes were typed after the last output"),
            );
        }
        let end = End {
            exit_code,
            error,
            unrecorded_bytes: self.unrecorded_bytes,
        };
        self.write_event(
            Kind::End,
            serde_json::to_string(&end).expect("`End` serializes to JSON"),
        );
    }

    fn end_gap(&mut self) {
        if let Some(len) = self.gap_len.take() {
            self.unrecorded_bytes += len;
            self.write_event(Kind::Marker, format!("end of gap: {len} bytes were not recorded"));
        }
    }

    fn flush_partial(&mut self) {
        let partial = take(&mut self.partial);
        for channel in [Channel::Stdin, Channel::Stdout, Channel::Stderr] {
            self.record_text(channel, &partial[channel as usize]);
        }
    }

    fn record_text(&mut self, channel: Channel, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        // Event text must be UTF-8, so the exact bytes of anything else go into an extra event before the lossy text.
        if str::from_utf8(bytes).is_err() {
            self.write_event(Kind::Bytes, BASE64.encode(bytes));
        }
        let kind = match channel {
            Channel::Stdin => Kind::Input,
            _ => Kind::Output,
        };
        self.write_event(kind, String::from_utf8_lossy(bytes).into_owned());
    }

    /// Records the complete resize messages in `bytes`. Returns the number of bytes that were consumed or discarded.
    fn record_resizes(&mut self, bytes: &[u8]) -> usize {
        let mut sizes = serde_json::Deserializer::from_slice(bytes).into_iter();
        loop {
            let consumed = sizes.byte_offset();
            match sizes.next() {
                Some(Ok(TerminalSize { width, height })) => {
                    self.write_event(Kind::Resize, format!("{width}x{height}"))
                }
                Some(Err(error)) if error.is_eof() && bytes.len() - consumed <= MAX_RESIZE_LEN => {
                    return consumed;
                }
                _ => return bytes.len(),
            }
        }
    }

    fn write_event(&mut self, kind: Kind, data: String) {
        let seconds = self.now.as_micros() as f64 / 1e6;
        write_line(&mut self.lines, &Event(seconds, kind, data));
    }
}

/// The length of the incomplete UTF-8 character at the end of `bytes`, if there is one.
fn incomplete_len(bytes: &[u8]) -> usize {
    let is_incomplete_character = |tail: &[u8]| {
        str::from_utf8(tail).is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    let mut lengths = 1..=bytes.len().min(3);
    lengths
        .find(|len| is_incomplete_character(&bytes[bytes.len() - len..]))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Records `bytes` in pieces of the given sizes, and returns the events before the end.
    fn record_in_pieces(channel: Channel, mut bytes: &[u8], sizes: &[usize]) -> Vec<Event> {
        let mut transcript = Transcript::default();
        for size in sizes.iter().cycle() {
            let (piece, rest) = bytes.split_at(bytes.len().min(*size));
            transcript.record(channel, piece);
            bytes = rest;
            if bytes.is_empty() {
                break;
            }
        }
        transcript.end(None, None);
        let events = serde_json::Deserializer::from_slice(&transcript.lines).into_iter::<Event>();
        events
            .map(Result::unwrap)
            .filter(|event| event.1 != Kind::End)
            .collect()
    }

    proptest! {
        #[test]
        fn preserves_text_across_splits(text in any::<String>(), sizes in vec(1..6_usize, 1..8)) {
            let events = record_in_pieces(Channel::Stdout, text.as_bytes(), &sizes);
            prop_assert!(events.iter().all(|event| event.1 == Kind::Output));
            prop_assert_eq!(events.into_iter().map(|event| event.2).collect::<String>(), text);
        }

        #[test]
        fn keeps_binary_data_exactly(bytes in vec(any::<u8>(), 0..64), sizes in vec(1..6_usize, 1..8)) {
            let (mut events, mut restored) = (record_in_pieces(Channel::Stdin, &bytes, &sizes).into_iter(), Vec::new());
            while let Some(Event(_, kind, data)) = events.next() {
                if kind == Kind::Bytes {
                    restored.extend(BASE64.decode(data.as_bytes()).unwrap());
                    prop_assert_eq!(events.next().unwrap().1, Kind::Input);
                } else {
                    restored.extend(data.bytes());
                }
            }
            prop_assert_eq!(restored, bytes);
        }

        #[test]
        fn parses_resizes_across_splits(sizes in vec(1..70_usize, 1..8)) {
            let messages = b"{\"Width\":100,\"Height\":50}\n{\"height\":7,\"width\":9}";
            let events = record_in_pieces(Channel::Resize, messages, &sizes);
            prop_assert_eq!(events.into_iter().map(|event| event.2).collect::<Vec<_>>(), ["100x50", "9x7"]);
        }
    }

    #[test]
    fn discards_oversized_resize_message() {
        let mut transcript = Transcript::default();
        transcript.record(Channel::Resize, format!("{{\"{}", "a".repeat(1000)).as_bytes());
        assert!(transcript.partial.iter().all(Vec::is_empty));
    }
}
