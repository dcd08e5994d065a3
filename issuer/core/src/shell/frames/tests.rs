use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::Control;

use super::*;

/// A frame, with payload lengths that cover all three WebSocket length encodings.
fn arbitrary_frame() -> impl Strategy<Value = (FrameHeader, Vec<u8>)> {
    let opcodes = vec![
        OpCode::Data(Data::Binary),
        OpCode::Data(Data::Text),
        OpCode::Control(Control::Ping),
    ];
    let length = prop_oneof![8 => 0..8_usize, 4 => 120..130_usize, 1 => 65_534..65_538_usize];
    let channel = prop_oneof![5 => 0..5_u8, 1 => any::<u8>()];
    let parts = (
        select(opcodes),
        any::<Option<[u8; 4]>>(),
        length,
        channel,
        vec(any::<u8>(), 7),
    );
    parts.prop_map(|(opcode, mask, length, channel, pattern)| {
        let payload = [channel].into_iter().chain(pattern.into_iter().cycle());
        let header = FrameHeader {
            opcode,
            mask,
            ..FrameHeader::default()
        };
        (header, payload.take(length).collect())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn decodes_frames_split_anywhere(
        frames in vec(arbitrary_frame(), 0..8),
        cuts in vec((any::<Index>(), 0..16_usize), 0..24),
    ) {
        let (mut wire, mut boundaries, mut expected) = (Vec::new(), vec![0], Vec::new());
        for (header, payload) in frames {
            if let (OpCode::Data(_), [channel @ 0..5, data @ ..]) = (header.opcode, &payload[..]) {
                expected.extend(data.iter().map(|byte| (*channel, *byte)));
            }
            Frame::from_payload(header, payload.into())
                .format(&mut wire)
                .unwrap();
            boundaries.push(wire.len());
        }
        // Split the stream at random positions, and also just after the start of frames, because
        // random positions rarely fall inside a header.
        let cuts = cuts.iter().flat_map(|(index, offset)| {
            [
                index.index(wire.len() + 1),
                wire.len().min(index.get(&boundaries) + offset),
            ]
        });
        let mut cuts: Vec<_> = cuts.chain([0, wire.len()]).collect();
        cuts.sort_unstable();

        let (mut decoder, mut decoded) = (Decoder::default(), Vec::new());
        for cut in cuts.windows(2) {
            let receive = |channel, data: &[u8]| {
                decoded.extend(data.iter().map(|byte| (channel as u8, *byte)))
            };
            decoder.decode(&wire[cut[0]..cut[1]], receive).unwrap();
            let left_in_frame = boundaries
                .iter()
                .find_map(|boundary| boundary.checked_sub(cut[1]))
                .unwrap();
            prop_assert!(
                (left_in_frame.min(1)..=left_in_frame).contains(&decoder.min_bytes_to_frame_end())
            );
        }
        prop_assert!(decoded == expected);
    }
}

#[test]
fn rejects_ambiguous_frames() {
    for (wire, error) in [
        (&[0x02, 1, 4][..], Error::Fragmented),
        (&[0x80, 2, 0, b'x'], Error::Fragmented),
        (&[0xc2, 2, 0, b'x'], Error::Malformed),
        (&[0x83, 2, 0, b'x'], Error::Malformed),
        (&[0x82, 127, 0x80, 0, 0, 0, 0, 0, 0, 1, 9], Error::Malformed),
    ] {
        let mut decoder = Decoder::default();
        for bytes in [wire, &Channel::Stdin.frame(b"ls")] {
            assert_eq!(
                decoder.decode(bytes, |_, _| panic!()),
                Err(error),
                "{wire:?}"
            );
        }
    }
}
