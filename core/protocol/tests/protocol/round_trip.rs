//! Property tests: in every version of every message, decoding and encoding again reproduces the input byte for
//! byte.

use crate::common::{MessageCodec, MessageGenerator, codecs};
use bytes::Bytes;
use proptest::prelude::*;

fn check_round_trip(codec: &MessageCodec, version: i16, choices: &[u8]) {
    let wire = Bytes::from(MessageGenerator::message(codec, version, choices, false));
    let reencoded =
        (codec.reencode)(&wire, version).unwrap_or_else(|e| panic!("{} {version}: {e}", codec.name));
    assert_eq!(reencoded.bytes, wire, "{} version {version}", codec.name);
    assert_eq!(reencoded.trailing_bytes, 0, "{} version {version}", codec.name);
}

fn check_unknown_tags(codec: &MessageCodec, version: i16, choices: &[u8]) {
    let with_unknown_tags = Bytes::from(MessageGenerator::message(codec, version, choices, true));
    let without_unknown_tags = MessageGenerator::message(codec, version, choices, false);
    let reencoded = (codec.reencode)(&with_unknown_tags, version)
        .unwrap_or_else(|e| panic!("{} {version}: {e}", codec.name));
    assert_eq!(reencoded.bytes, without_unknown_tags, "{} version {version}", codec.name);
    assert_eq!(reencoded.trailing_bytes, 0, "{} version {version}", codec.name);
}

fn check_every_truncation(codec: &MessageCodec, version: i16, choices: &[u8]) {
    let wire = Bytes::from(MessageGenerator::message(codec, version, choices, false));
    for n in 0..wire.len() {
        assert!(
            (codec.decode)(&wire.slice(..n), version).is_err(),
            "{} version {version} of {} bytes truncated to {n}",
            codec.name,
            wire.len()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_message_round_trips(choices in prop::collection::vec(any::<u8>(), 0..400)) {
        for codec in codecs() {
            for version in codec.versions.iter() {
                check_round_trip(&codec, version, &choices);
            }
        }
    }

    #[test]
    fn unknown_tagged_fields_are_ignored(choices in prop::collection::vec(any::<u8>(), 0..400)) {
        for codec in codecs() {
            for version in codec.versions.iter() {
                check_unknown_tags(&codec, version, &choices);
            }
        }
    }

    #[test]
    fn a_truncated_message_is_rejected(choices in prop::collection::vec(any::<u8>(), 0..100)) {
        for codec in codecs() {
            for version in codec.versions.iter() {
                check_every_truncation(&codec, version, &choices);
            }
        }
    }
}
