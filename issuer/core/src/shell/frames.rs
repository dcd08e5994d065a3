//! Decodes one direction of an `exec` or `attach` stream: WebSocket frames (RFC 6455) whose payload
//! starts with a channel number.
//!
//! The decoder buffers nothing but an incomplete header, so its memory use does not depend on the
//! size of a frame.

use std::io::Cursor;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

/// The WebSocket subprotocols that [`Decoder`] understands. The server also uses this framing if
/// the client offers no subprotocol.
pub const PROTOCOLS: [&str; 5] = [
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v3.channel.k8s.io",
    "v2.channel.k8s.io",
    "channel.k8s.io",
];

/// A server's (unmasked) frame that closes the connection with status 1000, "normal closure".
pub const CLOSE_FRAME: [u8; 4] = [0x88, 2, 0x03, 0xe8];

/// When the gateway closes a shell, it first completes the current frame, unless more than this
/// many bytes remain. Kubernetes sends frames of at most about 32 KiB.
pub const MAX_LAST_FRAME_LEN: usize = 64 << 10;

/// The size of the chunks in which masked data is unmasked.
const UNMASK_CHUNK_LEN: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    Stdin = 0,
    Stdout = 1,
    Stderr = 2,
    /// The result of the command. See [`super::exit`].
    Status = 3,
    /// The size of the terminal, as JSON.
    Resize = 4,
}

impl Channel {
    const ALL: [Self; 5] = [
        Self::Stdin,
        Self::Stdout,
        Self::Stderr,
        Self::Status,
        Self::Resize,
    ];

    /// Encodes a frame that a server sends on this channel.
    pub fn frame(self, data: &[u8]) -> Vec<u8> {
        let header = FrameHeader {
            opcode: OpCode::Data(Data::Binary),
            ..FrameHeader::default()
        };

        let mut frame = Vec::new();
        header
            .format(data.len() as u64 + 1, &mut frame)
            .expect("writing to a Vec cannot fail");
        frame.push(self as u8);
        frame.extend(data);
        frame
    }
}

/// Encodes the frames that end a stream with an error on the status channel, which clients display.
pub fn error_frames(message: &str) -> Vec<u8> {
    let status = serde_json::json!({"metadata": {}, "status": "Failure", "message": message});
    let status_frame = Channel::Status.frame(status.to_string().as_bytes());

    [status_frame.as_slice(), &CLOSE_FRAME].concat()
}

/// Why a stream is rejected. In each case, Kubernetes might interpret the stream differently than
/// the decoder does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("a WebSocket frame is malformed or uses an extension")]
    Malformed,
    /// Kubernetes never sends fragmented messages. When it receives one, it reads a channel number
    /// from every fragment, although under RFC 6455 only the first fragment would start with one.
    #[error("a WebSocket message is fragmented")]
    Fragmented,
}

#[derive(Debug, Default)]
pub struct Decoder {
    /// The start of a header that is still incomplete.
    header: Vec<u8>,
    /// The number of payload bytes that the current frame still lacks.
    remaining: u64,
    /// The frame's masking key, rotated so that its first byte applies to the next byte of the
    /// payload.
    mask: Option<[u8; 4]>,
    payload: Payload,
    /// The first error. Decoding cannot continue after it, because frame boundaries are unknown.
    error: Option<Error>,
}

/// The meaning of the next byte of the payload.
#[derive(Clone, Copy, Debug, Default)]
enum Payload {
    ChannelNumber,
    Data(Channel),
    /// The byte belongs to a control frame, a message that closes a channel, or an unknown channel.
    /// Such bytes never reach a process or a terminal.
    #[default]
    Ignored,
}

impl Decoder {
    /// Decodes the next bytes of the stream, which may be split anywhere, and passes each chunk of
    /// data to `receive`.
    pub fn decode(
        &mut self,
        mut bytes: &[u8],
        mut receive: impl FnMut(Channel, &[u8]),
    ) -> Result<(), Error> {
        while !bytes.is_empty() && self.error.is_none() {
            if self.remaining == 0 {
                self.header.push(bytes[0]);
                self.error = self.parse_header().err();
                bytes = &bytes[1..];
            } else {
                let (chunk, rest) = bytes.split_at(self.next_chunk_len(bytes));
                self.decode_chunk(chunk, &mut receive);
                bytes = rest;
            }
        }

        match self.error {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// A lower bound on the number of bytes until the current frame ends. It is zero exactly
    /// between two frames.
    pub fn min_bytes_to_frame_end(&self) -> usize {
        if !self.header.is_empty() {
            return 1;
        }

        self.remaining.try_into().unwrap_or(usize::MAX)
    }

    /// How many of `bytes`, which start within a payload, can be decoded in one step.
    fn next_chunk_len(&self, bytes: &[u8]) -> usize {
        let available = bytes.len().min(self.min_bytes_to_frame_end());
        match self.payload {
            Payload::ChannelNumber => 1,
            Payload::Data(_) | Payload::Ignored if self.mask.is_some() => {
                available.min(UNMASK_CHUNK_LEN)
            }
            Payload::Data(_) | Payload::Ignored => available,
        }
    }

    /// Decodes the next part of the payload, which must not be empty.
    fn decode_chunk(&mut self, chunk: &[u8], receive: &mut impl FnMut(Channel, &[u8])) {
        match self.payload {
            Payload::ChannelNumber => {
                let number = chunk[0] ^ self.mask.unwrap_or_default()[0];
                self.payload = match Channel::ALL.get(usize::from(number)) {
                    Some(channel) => Payload::Data(*channel),
                    None => Payload::Ignored,
                };
            }
            Payload::Data(channel) => match self.mask {
                Some(mask) => receive(channel, &unmask(chunk, mask)),
                None => receive(channel, chunk),
            },
            Payload::Ignored => {}
        }

        if let Some(mask) = &mut self.mask {
            mask.rotate_left(chunk.len() % 4);
        }
        self.remaining -= chunk.len() as u64;
    }

    fn parse_header(&mut self) -> Result<(), Error> {
        let parsed = FrameHeader::parse(&mut Cursor::new(&self.header));
        let Some((header, length)) = parsed.map_err(|_| Error::Malformed)? else {
            return Ok(());
        };

        // Reject extensions, and lengths with the highest bit set. Go ignores that bit, so it would
        // parse further frames from bytes that this decoder treats as payload.
        if header.rsv1 || header.rsv2 || header.rsv3 || i64::try_from(length).is_err() {
            return Err(Error::Malformed);
        }
        if !header.is_final || header.opcode == OpCode::Data(Data::Continue) {
            return Err(Error::Fragmented);
        }

        self.payload = match header.opcode {
            OpCode::Data(_) => Payload::ChannelNumber,
            OpCode::Control(_) => Payload::Ignored,
        };
        self.remaining = length;
        self.mask = header.mask;
        self.header.clear();

        Ok(())
    }
}

fn unmask(chunk: &[u8], mask: [u8; 4]) -> Vec<u8> {
    chunk
        .iter()
        .zip(mask.iter().cycle())
        .map(|(byte, key)| byte ^ key)
        .collect()
}

#[cfg(test)]
mod tests;
