//! Fuzzes the WebSocket frames that a client and a container exchange in `exec` and `attach`.

use gatepass_core::shell::exit::ExitStatusReader;
use gatepass_core::shell::frames::{CLOSE_FRAME, Channel, Decoder, Error};

use crate::Target;

/// The first byte selects the size of each read, and the rest is the stream. The decoded result
/// must not depend on the read size.
pub(crate) const FRAMES: Target = Target {
    name: "shell-frames",
    seeds: || {
        let status =
            br#"{"status":"Failure","details":{"causes":[{"reason":"ExitCode","message":"7"}]}}"#;
        let masked_stdin = vec![0x82, 0x83, 1, 2, 3, 4, 1, b'l' ^ 2, b's' ^ 3];
        let frames = [
            Channel::Stdout.frame(&[b'x'; 300]),
            Channel::Status.frame(status),
            masked_stdin,
            CLOSE_FRAME.into(),
        ];
        vec![[&[3][..], &frames.concat()].concat()]
    },
    run: |input| {
        let [read_size, stream @ ..] = input else {
            return;
        };
        let unchunked = decode(stream, usize::MAX);
        assert!(unchunked.0.len() <= stream.len());
        assert_eq!(decode(stream, usize::from(*read_size) + 1), unchunked);
    },
};

/// Each payload byte with its channel, the exit code, and the decoder's error or its final
/// `min_bytes_to_frame_end`.
type Decoded = (Vec<(Channel, u8)>, Option<i32>, Result<usize, Error>);

fn decode(stream: &[u8], read_size: usize) -> Decoded {
    let (mut decoder, mut status, mut bytes) =
        (Decoder::default(), ExitStatusReader::default(), Vec::new());
    let result = stream.chunks(read_size).try_for_each(|chunk| {
        status.inspect(chunk);
        decoder.decode(chunk, |channel, data| {
            bytes.extend(data.iter().map(|byte| (channel, *byte)));
        })
    });
    (
        bytes,
        status.code(),
        result.map(|()| decoder.min_bytes_to_frame_end()),
    )
}
