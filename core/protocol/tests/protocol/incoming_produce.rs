//! Tests `IncomingProduce`, which parses a Produce request as its bytes arrive and discards all but a prefix of
//! any oversized `records` field.

use bytes::Bytes;
use highwater_protocol::incoming_produce::{DiscardRange, IncomingProduce};
use highwater_protocol::messages::*;
use highwater_protocol::produce::ProduceView;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{Message, Reader, Uuid};
use proptest::prelude::*;

const RETAINED_PREFIX_BYTES: usize = 7;
const RECORDS_BYTES_MAX: usize = 100;

/// Builds a Produce request. `topics` lists the length of each partition's `records` field per topic; `None`
/// makes the field null.
fn request(version: i16, topics: &[Vec<Option<usize>>]) -> ProduceRequest {
    let by_id = version >= 13;
    let topic = |(index, partitions): (usize, &Vec<Option<usize>>)| TopicProduceData {
        name: if by_id { String::new() } else { format!("topic-{index}") },
        topic_id: if by_id { Uuid([index as u8; 16]) } else { Uuid::ZERO },
        partition_data: (0..)
            .zip(partitions)
            .map(|(index, len)| PartitionProduceData {
                index,
                records: len.map(|len| (0..len).map(|n| (n + 7 * index as usize) as u8).collect()),
            })
            .collect(),
    };
    ProduceRequest {
        transactional_id: Some("tx".into()),
        acks: -1,
        timeout_ms: 1500,
        topic_data: topics.iter().enumerate().map(topic).collect(),
    }
}

/// Simulates a connection that receives the Produce request body `sent` in reads of `read_size` bytes. Each
/// `records` field longer than its partition's `records_bytes_max` is truncated to `RETAINED_PREFIX_BYTES`.
/// Returns the request body that remains.
fn receive(
    version: i16,
    sent: &[u8],
    read_size: usize,
    records_bytes_max: impl Fn(TopicRef<'_>, i32) -> usize,
) -> Vec<u8> {
    let mut parser = IncomingProduce::new(version);
    let (mut retained, mut bytes_to_discard) = (Vec::new(), 0);
    for chunk in sent.chunks(read_size) {
        let dropped = chunk.len().min(bytes_to_discard);
        bytes_to_discard -= dropped;
        retained.extend_from_slice(&chunk[dropped..]);
        while bytes_to_discard == 0
            && let Some(DiscardRange { position, bytes }) =
                parser.next_discard_range(&mut retained, RETAINED_PREFIX_BYTES, &records_bytes_max)
        {
            let buffered = bytes.min(retained.len() - position);
            retained.drain(position..position + buffered);
            bytes_to_discard = bytes - buffered;
        }
    }
    assert_eq!(bytes_to_discard, 0, "the range to discard extends past the end of the request");
    retained
}

fn decode_records(version: i16, body: Vec<u8>) -> Vec<(i32, Option<Bytes>)> {
    let frame = Bytes::from(body);
    let mut r = Reader::new(&frame);
    let view = ProduceView::decode(&mut r, version).expect("the remaining bytes are a valid produce request");
    assert_eq!(r.remaining(), 0);
    view.partitions().map(|p| (p.partition.index, p.partition.records)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Checks that each oversized `records` field is truncated to a prefix and that all others are preserved,
    /// regardless of the read size.
    #[test]
    fn only_oversized_records_are_truncated(
        version in 3..=13_i16,
        topics in prop::collection::vec(prop::collection::vec(prop::option::of(0..400_usize), 0..4), 0..4),
        read_size in 1..600_usize,
    ) {
        let sent = request(version, &topics).to_bytes(version).unwrap();
        let retained = receive(version, &sent, read_size, |_, _| RECORDS_BYTES_MAX);
        let expected: Vec<_> = decode_records(version, sent.to_vec())
            .into_iter()
            .map(|(index, records)| (index, records.map(|r| if r.len() > RECORDS_BYTES_MAX { r.slice(..RETAINED_PREFIX_BYTES) } else { r })))
            .collect();
        prop_assert_eq!(decode_records(version, retained), expected);
    }

    /// Checks that the streaming parser `IncomingProduce` does not panic on arbitrary bytes. If the parser
    /// reports a byte range to discard from an oversized `records` field, at least `RETAINED_PREFIX_BYTES` of
    /// the input must precede that range.
    #[test]
    fn arbitrary_input_causes_no_panic(version in 3..=13_i16, sent in prop::collection::vec(any::<u8>(), 0..300), read_size in 1..64_usize) {
        let mut parser = IncomingProduce::new(version);
        let mut retained = Vec::new();
        for chunk in sent.chunks(read_size) {
            retained.extend_from_slice(chunk);
            if let Some(discarded) = parser.next_discard_range(&mut retained, RETAINED_PREFIX_BYTES, |_, _| RECORDS_BYTES_MAX) {
                prop_assert!(discarded.position >= RETAINED_PREFIX_BYTES);
                break;
            }
        }
    }
}

#[test]
fn each_partition_has_its_own_limit() {
    for version in [8, 12, 13] {
        let sent = request(version, &[vec![Some(50), Some(50)], vec![Some(50)]]).to_bytes(version).unwrap();
        let retained = receive(version, &sent, 16, |topic, partition| {
            let is_first = matches!(topic, TopicRef::Name("topic-0") | TopicRef::Id(Uuid::ZERO));
            if is_first && partition == 1 { 49 } else { 50 }
        });
        let lengths: Vec<_> =
            decode_records(version, retained).into_iter().map(|(_, r)| r.unwrap().len()).collect();
        assert_eq!(lengths, [50, RETAINED_PREFIX_BYTES, 50], "version {version}");
    }
}
