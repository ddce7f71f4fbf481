//! Tests `IncomingProduce`, which parses a Produce request as its bytes arrive and discards all but a prefix of
//! any oversized `records` field.

use bytes::Bytes;
use highwater_protocol::incoming_produce::{Cut, IncomingProduce};
use highwater_protocol::messages::*;
use highwater_protocol::produce::ProduceView;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{Message, Reader, Uuid};
use proptest::prelude::*;

const KEPT: usize = 7;
const MAX: usize = 100;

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

/// Simulates a connection that receives the request body `sent` in fixed-size reads and discards oversized
/// records. Returns the bytes that remain.
fn receive(
    version: i16,
    sent: &[u8],
    piece: usize,
    records_bytes_max: impl Fn(TopicRef<'_>, i32) -> usize,
) -> Vec<u8> {
    let mut walk = IncomingProduce::new(version);
    let (mut kept, mut left_out) = (Vec::new(), 0);
    for piece in sent.chunks(piece) {
        let dropped = piece.len().min(left_out);
        left_out -= dropped;
        kept.extend_from_slice(&piece[dropped..]);
        while left_out == 0
            && let Some(Cut { at, bytes }) = walk.next_cut(&mut kept, KEPT, &records_bytes_max)
        {
            let here = bytes.min(kept.len() - at);
            kept.drain(at..at + here);
            left_out = bytes - here;
        }
    }
    assert_eq!(left_out, 0, "the range to discard extends past the end of the request");
    kept
}

fn records(version: i16, body: Vec<u8>) -> Vec<(i32, Option<Bytes>)> {
    let frame = Bytes::from(body);
    let mut r = Reader::new(&frame);
    let view = ProduceView::decode(&mut r, version).expect("the remaining bytes are a valid produce request");
    assert_eq!(r.remaining(), 0);
    view.partitions().map(|p| (p.partition.index, p.partition.records)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Oversized records are truncated to a prefix and all other bytes are preserved, regardless of the read
    /// size.
    #[test]
    fn only_long_records_are_cut(
        version in 3..=13_i16,
        topics in prop::collection::vec(prop::collection::vec(prop::option::of(0..400_usize), 0..4), 0..4),
        piece in 1..600_usize,
    ) {
        let sent = request(version, &topics).to_bytes(version).unwrap();
        let kept = receive(version, &sent, piece, |_, _| MAX);
        let expected: Vec<_> = records(version, sent.to_vec())
            .into_iter()
            .map(|(index, records)| (index, records.map(|r| if r.len() > MAX { r.slice(..KEPT) } else { r })))
            .collect();
        prop_assert_eq!(records(version, kept), expected);
    }

    /// Arbitrary input causes no panic, and a discarded range never starts before the retained prefix ends.
    #[test]
    fn garbage_is_passed_on(version in 3..=13_i16, sent in prop::collection::vec(any::<u8>(), 0..300), piece in 1..64_usize) {
        let mut walk = IncomingProduce::new(version);
        let mut kept = Vec::new();
        for piece in sent.chunks(piece) {
            kept.extend_from_slice(piece);
            if let Some(cut) = walk.next_cut(&mut kept, KEPT, |_, _| MAX) {
                prop_assert!(cut.at >= KEPT);
                break;
            }
        }
    }
}

#[test]
fn each_partition_has_its_own_limit() {
    for version in [8, 12, 13] {
        let sent = request(version, &[vec![Some(50), Some(50)], vec![Some(50)]]).to_bytes(version).unwrap();
        let kept = receive(version, &sent, 16, |topic, partition| {
            let is_first = matches!(topic, TopicRef::Name("topic-0") | TopicRef::Id(Uuid::ZERO));
            if is_first && partition == 1 { 49 } else { 50 }
        });
        let lengths: Vec<_> = records(version, kept).into_iter().map(|(_, r)| r.unwrap().len()).collect();
        assert_eq!(lengths, [50, KEPT, 50], "version {version}");
    }
}
