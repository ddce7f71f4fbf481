//! Tests the peer transport's frames and handshake messages: byte compatibility with released versions, round
//! trips, and the rejection of invalid input.

use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    FORMATS, FRAME_HEADER_BYTES_MAX, FRAME_LENGTH_BYTES, FRAME_PARTS_MAX, FormatRange, Frame, FrameError,
    FrameFormat, FrameKind, HELLO_BYTES_MAX, HandshakeRejection, Hello, HelloError, HelloReply, LinkMessage,
    PeerAddress, PeerIdentity, TrafficClass,
};
use proptest::prelude::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn identity() -> PeerIdentity {
    PeerIdentity { id: BrokerId(3), incarnation: [0xaa; 16], directory_id: [0xbb; 16] }
}

fn fetch_reply() -> Frame {
    let payload = vec![Bytes::from_static(b"batch"), Bytes::new(), Bytes::from_static(b"es")];
    Frame::with_payload(FrameKind::ReplicaFetchReply, 2, &b"header"[..], payload)
}

/// Returns the encoding of `frame` without its length prefix.
fn content(frame: &Frame) -> Bytes {
    FrameFormat::V1.encode(frame).slice(FRAME_LENGTH_BYTES..)
}

fn moved(host: &str) -> LinkMessage {
    LinkMessage::Moved { peer: BrokerId(2), to: PeerAddress { host: host.to_owned(), port: 9192 } }
}

#[test]
fn frames_of_released_versions() {
    let golden = [
        (Frame::new(FrameKind::Quorum, 0, &b"q"[..]), "00000009 01 00 0000 00000001 71"),
        (
            fetch_reply(),
            "00000021 03 02 0003 00000006 00000005 00000000 00000002 686561646572 6261746368 6573",
        ),
        (LinkMessage::KeepAlive.to_frame(), "00000009 00 00 0000 00000001 00"),
        (LinkMessage::Stopping.to_frame(), "00000009 00 00 0000 00000001 01"),
        (
            LinkMessage::Rejected(HandshakeRejection::Malformed).to_frame(),
            "0000000a 00 00 0000 00000002 0204",
        ),
        (moved("h").to_frame(), "0000000e 00 00 0000 00000006 03040168e847"),
    ];
    for (frame, bytes) in golden {
        let encoded = FrameFormat::V1.encode(&frame);
        assert_eq!(hex(&encoded), bytes.replace(' ', ""), "{frame:?}");
        assert_eq!(encoded.len() as u64, frame.wire_bytes(), "{frame:?}");
        assert_eq!(FrameFormat::V1.decode(content(&frame)), Ok(frame));
    }
    for (code, kind) in (1..).zip(FrameKind::ALL) {
        assert_eq!(kind.code(), code, "frame kind codes must not change");
        assert_eq!(FrameKind::from_code(code), Some(kind));
    }
}

#[test]
fn hellos_of_released_versions() {
    let (aa, bb) = ("aa".repeat(16), "bb".repeat(16));
    let hello = Hello {
        formats: FormatRange { min: 1, max: 1 },
        cluster_id: Some("c1".to_owned()),
        from: identity(),
        to: BrokerId(7),
        class: TrafficClass::Bulk,
        address: None,
        has_other_voters: false,
    };
    assert_eq!(hex(&hello.encode()), format!("485750310029 0101 01026331 06{aa}{bb} 0e 01").replace(' ', ""));
    let without_cluster_id = Hello { cluster_id: None, class: TrafficClass::Control, ..hello.clone() };
    assert_eq!(
        hex(&without_cluster_id.encode()),
        format!("485750310026 0101 00 06{aa}{bb} 0e 00").replace(' ', "")
    );
    let address = Some(PeerAddress { host: "h".to_owned(), port: 300 });
    let with_address = Hello { address, ..hello.clone() };
    let bytes = format!("48575031002d 0101 01026331 06{aa}{bb} 0e 01 0168 ac02").replace(' ', "");
    assert_eq!(hex(&with_address.encode()), bytes);
    let with_voters = Hello { has_other_voters: true, ..with_address.clone() };
    let bytes = format!("48575031002e 0101 01026331 06{aa}{bb} 0e 01 0168 ac02 01").replace(' ', "");
    assert_eq!(hex(&with_voters.encode()), bytes);
    for hello in [hello, without_cluster_id, with_address, with_voters] {
        let bytes = hello.encode();
        assert_eq!(Hello::decode(&bytes), Ok(Some((hello, bytes.len()))));
    }
    let rejected = |rejection, bytes: &str| (HelloReply::Rejected(rejection), bytes.to_owned());
    let formats = FormatRange { min: 1, max: 3 };
    let accepted = HelloReply::Accepted { format: 1, cluster_id: Some("c1".into()), from: identity() };
    let golden = [
        (accepted, format!("48575031 0027 00 01 01026331 06{aa}{bb}")),
        rejected(
            HandshakeRejection::ForeignCluster { cluster_id: "c1".into() },
            "48575031 0005 01 00 026331",
        ),
        rejected(
            HandshakeRejection::IdInUse { id: BrokerId(3), directory_id: [0xbb; 16] },
            &format!("48575031 0013 01 01 06{bb}"),
        ),
        rejected(HandshakeRejection::UnsupportedFormat { formats }, "48575031 0004 01 02 0103"),
        rejected(HandshakeRejection::WrongNode { id: BrokerId(2) }, "48575031 0003 01 03 04"),
        rejected(HandshakeRejection::Malformed, "48575031 0002 01 04"),
        rejected(HandshakeRejection::Stopping, "48575031 0002 01 05"),
        rejected(HandshakeRejection::Busy, "48575031 0002 01 06"),
    ];
    for (reply, bytes) in golden {
        let encoded = reply.encode([]);
        assert_eq!(hex(&encoded), bytes.replace(' ', ""), "{reply:?}");
        assert_eq!(HelloReply::decode(&encoded), Ok(Some((reply, Vec::new(), encoded.len()))));
    }
}

#[test]
fn a_wrong_node_rejection_lists_the_addresses_of_other_nodes() {
    let reply = HelloReply::Rejected(HandshakeRejection::WrongNode { id: BrokerId(2) });
    let address = |host: &str, port| PeerAddress { host: host.to_owned(), port };
    let (one, three) = (address("h", 300), address("h", 301));
    let encoded = reply.encode([(BrokerId(1), &one), (BrokerId(3), &three)]);
    assert_eq!(hex(&encoded), "48575031000d010304020168ac02060168ad02");
    let others = vec![(BrokerId(1), one), (BrokerId(3), three)];
    assert_eq!(HelloReply::decode(&encoded), Ok(Some((reply.clone(), others, encoded.len()))));

    // The reply lists as many addresses as fit, and omits host names that are too long for a hello.
    let (long, too_long) = (address(&"x".repeat(200), 1), address(&"x".repeat(256), 1));
    let many = (0..9).flat_map(|id| [(BrokerId(id), &long), (BrokerId(100 + id), &too_long)]);
    let encoded = reply.encode(many);
    let (_, others, bytes) =
        HelloReply::decode(&encoded).expect("the reply is valid").expect("the reply is complete");
    assert!(bytes <= HELLO_BYTES_MAX && bytes > HELLO_BYTES_MAX - 205, "{bytes}");
    assert_eq!(others.iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [0, 1, 2, 3]);
}

#[test]
fn inconsistent_lengths_are_rejected_before_allocating() {
    let decode = |bytes: &[u8]| FrameFormat::V1.decode(Bytes::copy_from_slice(bytes));
    let cases: [(&str, &[u8], FrameError); 8] = [
        ("nothing", &[], FrameError::Truncated),
        ("half of the fixed fields", &[1, 0, 0, 0], FrameError::Truncated),
        ("a kind of a later release", &[200, 0, 0, 0, 0, 0, 0, 0], FrameError::UnknownKind(200)),
        ("65,535 parts of nothing", &[1, 0, 0xff, 0xff, 0, 0, 0, 0], FrameError::TooManyParts(65_535)),
        ("16,384 parts in no bytes", &[1, 0, 0x40, 0, 0, 0, 0, 0], FrameError::Truncated),
        (
            "a header of 4 GiB",
            &[1, 0, 0, 0, 0xff, 0xff, 0xff, 0xff],
            FrameError::HeaderTooLarge(u32::MAX as usize),
        ),
        (
            "two parts of 4 GiB",
            &[1, 0, 0, 2, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 7],
            FrameError::LengthMismatch { declared: 2 * u64::from(u32::MAX) + 1, present: 1 },
        ),
        (
            "a byte too many",
            &[1, 0, 0, 0, 0, 0, 0, 0, 9],
            FrameError::LengthMismatch { declared: 0, present: 1 },
        ),
    ];
    for (case, bytes, error) in cases {
        assert_eq!(decode(bytes), Err(error), "{case}");
    }
}

#[test]
fn frames_beyond_a_limit_are_not_sent() {
    let header = |bytes| Frame::new(FrameKind::Quorum, 0, vec![0; bytes]);
    assert_eq!(header(FRAME_HEADER_BYTES_MAX).check(TrafficClass::Control), Ok(()));
    let long = FRAME_HEADER_BYTES_MAX + 1;
    assert_eq!(header(long).check(TrafficClass::Control), Err(FrameError::HeaderTooLarge(long)));
    let parts =
        |parts| Frame::with_payload(FrameKind::ReplicaFetchReply, 0, Bytes::new(), vec![Bytes::new(); parts]);
    assert_eq!(parts(FRAME_PARTS_MAX).check(TrafficClass::Bulk), Ok(()));
    let many = FRAME_PARTS_MAX + 1;
    assert_eq!(parts(many).check(TrafficClass::Bulk), Err(FrameError::TooManyParts(many)));
    // Sixteen parts that share one buffer of 1 MiB.
    let mebibyte = Bytes::from(vec![0; 1 << 20]);
    let heavy = Frame::with_payload(FrameKind::Quorum, 0, Bytes::new(), vec![mebibyte; 16]);
    assert!(
        matches!(heavy.check(TrafficClass::Control), Err(FrameError::TooLarge(_))),
        "fixed fields count, too"
    );
    assert_eq!(heavy.check(TrafficClass::Bulk), Ok(()));
}

#[test]
fn received_parts_are_slices_of_one_buffer() {
    let bytes = content(&fetch_reply());
    let within = |part: &Bytes| bytes.as_ptr_range().contains(&part.as_ptr());
    let frame = FrameFormat::V1.decode(bytes.clone()).expect("the frame was just encoded");
    assert!(within(&frame.header) && within(&frame.payload[0]) && within(&frame.payload[2]));
}

#[test]
fn hello_decoding_waits_for_more_bytes_only_while_the_prefix_is_valid() {
    let hello = Hello {
        formats: FORMATS,
        cluster_id: None,
        from: identity(),
        to: BrokerId(7),
        class: TrafficClass::Control,
        address: None,
        has_other_voters: false,
    };
    let bytes = hello.encode();
    for length in 0..bytes.len() {
        assert_eq!(Hello::decode(&bytes[..length]), Ok(None), "{length} bytes are not enough");
    }
    // A Kafka client that connects to the wrong port sends a length, then ApiVersions.
    assert_eq!(Hello::decode(&[0, 0, 0, 0x20, 0, 18]), Err(HelloError::Magic([0, 0, 0, 0x20])));
    assert_eq!(
        Hello::decode(b"G"),
        Err(HelloError::Magic([b'G', 0, 0, 0])),
        "an HTTP client, at its first byte"
    );
    assert_eq!(Hello::decode(b"HWP1\xff\xff"), Err(HelloError::Length(6 + 0xffff)));
    assert!(Hello::decode(b"HWP1\x00\x00").is_err(), "complete but empty");
    // A cluster id of 2^63 bytes.
    let too_long = b"HWP1\x00\x0d\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x00";
    assert_eq!(Hello::decode(too_long), Err(HelloError::Malformed));
    assert!(bytes.len() < HELLO_BYTES_MAX / 2, "later releases have space for more fields");
}

#[test]
fn link_messages_of_a_later_release_are_skipped() {
    let later = Frame::new(FrameKind::Link, 0, vec![9, 1, 2]);
    assert_eq!(LinkMessage::decode(&later), Ok(None));
    let newer = Frame::new(FrameKind::Link, 1, vec![0]);
    assert_eq!(LinkMessage::decode(&newer), Ok(None));
    assert_eq!(
        LinkMessage::decode(&Frame::new(FrameKind::Link, 0, Bytes::new())),
        Err(FrameError::MalformedLinkMessage)
    );
    assert_eq!(
        LinkMessage::decode(&Frame::new(FrameKind::Link, 0, vec![2])),
        Err(FrameError::MalformedLinkMessage)
    );
    assert_eq!(LinkMessage::decode(&moved(&"h".repeat(255)).to_frame()), Ok(Some(moved(&"h".repeat(255)))));
    assert_eq!(
        LinkMessage::decode(&moved(&"h".repeat(256)).to_frame()),
        Err(FrameError::MalformedLinkMessage),
        "the host name is too long"
    );
}

fn frames() -> impl Strategy<Value = Frame> {
    let bytes = |max| prop::collection::vec(any::<u8>(), 0..max);
    let kind = prop::sample::select(FrameKind::ALL.to_vec());
    (kind, any::<u8>(), bytes(100), prop::collection::vec(bytes(40), 0..6)).prop_map(
        |(kind, version, header, payload)| {
            Frame::with_payload(kind, version, header, payload.into_iter().map(Bytes::from).collect())
        },
    )
}

proptest! {
    #[test]
    fn frames_round_trip(frame in frames()) {
        prop_assert_eq!(FrameFormat::V1.decode(content(&frame)), Ok(frame));
    }

    #[test]
    fn any_bytes_are_a_frame_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(frame) = FrameFormat::V1.decode(Bytes::from(bytes.clone())) {
            prop_assert_eq!(content(&frame), bytes, "there is one way to write a frame");
        }
    }

    #[test]
    fn a_damaged_frame_is_rejected_or_has_the_same_length(frame in frames(), index in any::<prop::sample::Index>(), new_byte: u8) {
        let mut bytes = content(&frame).to_vec();
        let index = index.index(bytes.len());
        bytes[index] = new_byte;
        if let Ok(damaged) = FrameFormat::V1.decode(Bytes::from(bytes)) {
            prop_assert_eq!(damaged.wire_bytes(), frame.wire_bytes());
        }
    }

    #[test]
    fn a_hello_with_arbitrary_content_is_rejected_or_fully_consumed(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        let mut message = b"HWP1\x00".to_vec();
        message.push(bytes.len() as u8);
        message.extend(bytes);
        if let Ok(decoded) = Hello::decode(&message) {
            prop_assert!(decoded.is_some_and(|(_, consumed)| consumed == message.len()));
        }
        if let Ok(decoded) = HelloReply::decode(&message) {
            prop_assert!(decoded.is_some_and(|(.., consumed)| consumed == message.len()));
        }
    }
}
