//! Turns the data of a shell's channels into asciicast events, and buffers them until they are
//! stored.

use std::mem::take;
use std::time::Duration;

use gatepass_core::shell::frames::Channel;
use gatepass_recordings::cast::{End, Event, GAP_PREFIX, Kind, StdStream, write_data, write_line};
use serde::Deserialize;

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

    /// Counts bytes that are not recorded. The start of a gap is marked immediately, in case its
    /// end is never written.
    pub(super) fn skip(&mut self, len: usize, reason: impl std::fmt::Display) {
        if self.gap_len.is_none() {
            self.flush_partial();
            self.write_event(Kind::Marker, format!("{GAP_PREFIX}{reason}"));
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
            self.write_event(
                Kind::Marker,
                format!("end of gap: {len} bytes were not recorded"),
            );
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
        let stream = match channel {
            Channel::Stdin => StdStream::Stdin,
            Channel::Stderr => StdStream::Stderr,
            _ => StdStream::Stdout,
        };
        let seconds = self.seconds();
        write_data(&mut self.lines, seconds, stream, bytes);
    }

    /// Records the complete resize messages in `bytes`. Returns the number of bytes that were
    /// consumed or discarded.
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
        let event = Event(self.seconds(), kind, data);
        write_line(&mut self.lines, &event);
    }

    fn seconds(&self) -> f64 {
        self.now.as_micros() as f64 / 1e6
    }
}

/// The length of the incomplete UTF-8 character at the end of `bytes`, if there is one.
fn incomplete_len(bytes: &[u8]) -> usize {
    let is_incomplete_character = |tail: &[u8]| {
        str::from_utf8(tail)
            .is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    let mut lengths = 1..=bytes.len().min(3);
    lengths
        .find(|len| is_incomplete_character(&bytes[bytes.len() - len..]))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use gatepass_recordings::cast::{Content, decode};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Records `bytes` in pieces of the given sizes, and returns the events before the end.
    fn record_in_pieces(channel: Channel, mut bytes: &[u8], sizes: &[usize]) -> Vec<Content> {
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
        let mut entries = decode(&transcript.lines).unwrap();
        entries.pop();
        entries.into_iter().map(|entry| entry.1).collect()
    }

    fn data_of(content: Content, expected: StdStream) -> Vec<u8> {
        match content {
            Content::Data(stream, bytes) if stream == expected => bytes,
            other => panic!("{other:?}"),
        }
    }

    proptest! {
        #[test]
        fn preserves_text_across_splits(text in any::<String>(), sizes in vec(1..6_usize, 1..8)) {
            let pieces = record_in_pieces(Channel::Stdout, text.as_bytes(), &sizes).into_iter();
            let pieces =
                pieces.map(|piece| String::from_utf8(data_of(piece, StdStream::Stdout)).unwrap());
            prop_assert_eq!(pieces.collect::<String>(), text);
        }

        #[test]
        fn keeps_binary_data_and_its_stream(
            bytes in vec(any::<u8>(), 0..64),
            sizes in vec(1..6_usize, 1..8),
        ) {
            for (channel, stream) in [
                (Channel::Stdin, StdStream::Stdin),
                (Channel::Stderr, StdStream::Stderr),
            ] {
                let pieces = record_in_pieces(channel, &bytes, &sizes).into_iter();
                prop_assert_eq!(
                    &pieces
                        .flat_map(|piece| data_of(piece, stream))
                        .collect::<Vec<_>>(),
                    &bytes
                );
            }
        }

        #[test]
        fn parses_resizes_across_splits(sizes in vec(1..70_usize, 1..8)) {
            let messages = b"{\"Width\":100,\"Height\":50}\n{\"height\":7,\"width\":9}";
            let resizes = record_in_pieces(Channel::Resize, messages, &sizes);
            prop_assert_eq!(resizes, ["100x50", "9x7"].map(|size| Content::Resize(size.into())));
        }
    }

    #[test]
    fn discards_oversized_resize_message() {
        let mut transcript = Transcript::default();
        transcript.record(
            Channel::Resize,
            format!("{{\"{}", "a".repeat(1000)).as_bytes(),
        );
        assert!(transcript.partial.iter().all(Vec::is_empty));
    }
}
