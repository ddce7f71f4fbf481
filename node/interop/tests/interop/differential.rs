//! Compares Highwater's encoding with that of the `kafka-protocol` crate, for each message that both support.
//!
//! The tests use only well-formed messages, because that crate allocates memory without validating length fields.

use crate::common::{MessageCodec, MessageGenerator, codecs};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use proptest::prelude::*;

/// Decodes and re-encodes `wire` with `kafka-protocol`. Returns `None` if that crate does not support the version.
fn reencode_with_reference(
    codec: &MessageCodec,
    key: ApiKey,
    version: i16,
    wire: &Bytes,
) -> Option<BytesMut> {
    let (mut bytes, mut out) = (wire.clone(), BytesMut::new());
    let result = if codec.is_request {
        RequestKind::decode(key, &mut bytes, version).and_then(|m| m.encode(&mut out, version))
    } else {
        ResponseKind::decode(key, &mut bytes, version).and_then(|m| m.encode(&mut out, version))
    };
    match result.map_err(|e| format!("{e:#}")) {
        Ok(()) => {
            assert!(bytes.is_empty(), "{} version {version}: {} bytes left over", codec.name, bytes.len());
            Some(out)
        }
        Err(e) if e.contains("specified version not supported") => None,
        Err(e) => panic!("{} version {version}: {e}", codec.name),
    }
}

/// Compares the codecs on messages generated from `choices`. Returns the number of message versions compared.
fn compare_all(choices: &[u8]) -> usize {
    let mut compared = 0;
    for codec in codecs() {
        let Some(key) = codec.key.and_then(|key| ApiKey::try_from(key.code()).ok()) else { continue };
        for version in codec.versions.iter() {
            let wire = Bytes::from(MessageGenerator::message(&codec, version, choices, false));
            let Some(reference) = reencode_with_reference(&codec, key, version, &wire) else { continue };
            assert_eq!(reference, wire, "{} version {version}", codec.name);
            let actual = (codec.reencode)(&wire, version).expect("a generated message decodes").bytes;
            assert_eq!(actual, reference, "{} version {version}", codec.name);
            compared += 1;
        }
    }
    compared
}

#[test]
fn the_reference_codec_supports_most_message_versions() {
    let declared: usize =
        codecs().iter().filter(|c| c.key.is_some()).map(|c| c.versions.iter().count()).sum();
    let compared = compare_all(&[]);
    assert!(compared * 10 >= declared * 9, "only {compared} of {declared} are compared");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn both_codecs_produce_the_same_bytes(choices in prop::collection::vec(any::<u8>(), 0..400)) {
        compare_all(&choices);
    }
}
