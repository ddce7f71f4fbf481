//! Event ids.

use highwater_core::batch::Record;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::random::SplitMix64;
use highwater_core::time::Timestamp;
use highwater_rest::QueryParameters;
use highwater_rest::events::{
    IdScope, PARTITIONS_MAX, PartitionSelection, PrecedingRecord, RecordFingerprint, StreamCursor,
    StreamPosition, StreamRequest,
};

fn scope(cluster: &str, topic: &str, incarnation: u8) -> IdScope {
    IdScope::new(cluster, topic, TopicId([incarnation; 16]), &PartitionSelection::default())
}

fn partitions(count: usize) -> Vec<PartitionIndex> {
    PartitionSelection::default().partitions(count).collect()
}

fn cursor(positions: impl IntoIterator<Item = StreamPosition>) -> StreamCursor {
    StreamCursor((0..).map(PartitionIndex).zip(positions).collect())
}

#[test]
fn an_id_has_a_stable_encoding_and_is_valid_only_intact_and_in_its_scope() {
    // Clients keep ids across upgrades.
    const ID: &str = "AUWc_8IEAAEDA_3__________wEO8___________AQP3YgwV";
    let far = StreamPosition::at(Offset(i64::MAX), LeaderEpoch(7));
    let cursor =
        cursor([StreamPosition::ZERO, StreamPosition::EARLIEST, far, StreamPosition::Lookup(Timestamp(5))]);
    let own = scope("c", "t", 1);
    assert_eq!(own.encode_id(&cursor), ID);
    assert_eq!(own.decode_id(ID, &partitions(5)), Ok(Some(cursor)));
    assert_eq!(own.decode_id(ID, &partitions(3)).unwrap_err().status, 503);
    assert_eq!(scope("c", "t", 2).decode_id(ID, &partitions(1)), Ok(None));

    let is_refused =
        |scope: IdScope, id: &str| scope.decode_id(id, &partitions(4)).is_err_and(|it| it.status == 400);
    assert!(is_refused(scope("d", "t", 1), ID) && is_refused(scope("c", "u", 1), ID));
    for at in 0..ID.len() {
        let other = if ID[at..].starts_with('A') { 'B' } else { 'A' };
        assert!(
            is_refused(own, &ID[..at]) && is_refused(own, &format!("{}{other}{}", &ID[..at], &ID[at + 1..]))
        );
    }
    assert!(is_refused(own, &own.encode_id(&self::cursor([StreamPosition::at(Offset(-1), LeaderEpoch(0))]))));
}

#[test]
fn fingerprints_have_a_stable_encoding_and_never_make_an_id_too_long() {
    // A change to the hash would send every stored id back to the start of the log.
    const ID: &str = "AUWc_8IDAwMSAg0BAAA1sibpz8U";
    let record = Record {
        offset: Offset(6),
        timestamp: Timestamp(5),
        key: Some("key".into()),
        value: Some("value".into()),
        headers: Vec::new(),
    };
    let expected = PrecedingRecord::Expected(RecordFingerprint::of_record(TopicId([1; 16]), &record));
    let position = |offset| StreamPosition::At(Offset(offset), LeaderEpoch(1), expected);
    let scope = scope("c", "t", 1);
    let narrow = cursor([StreamPosition::EARLIEST, position(7), StreamPosition::ZERO]);
    assert_eq!(scope.encode_id(&narrow), ID);
    assert_eq!(scope.decode_id(ID, &partitions(3)), Ok(Some(narrow)));

    let wide = cursor((0..PARTITIONS_MAX as i64).map(|index| position(index % 2 * 100_000_000)));
    let id = scope.encode_id(&wide);
    assert!(id.len() < 8000, "{} bytes", id.len());
    let decoded = scope.decode_id(&id, &partitions(PARTITIONS_MAX)).unwrap().unwrap();
    assert_eq!(decoded.0[..400], wide.0[..400]);
}

#[test]
fn the_id_of_the_largest_stream_fits_into_a_header() {
    let mut random = SplitMix64::new(1);
    let offsets = (0..PARTITIONS_MAX).map(|_| Offset((random.next_u64() % 1_000_000_000) as i64));
    let cursor = cursor(offsets.map(|offset| StreamPosition::at(offset, LeaderEpoch(20))));
    let id = scope("c", "t", 1).encode_id(&cursor);
    assert!(id.len() < 8000, "{} bytes", id.len());
    assert_eq!(scope("c", "t", 1).decode_id(&id, &partitions(PARTITIONS_MAX)), Ok(Some(cursor)));
}

#[test]
fn a_resumed_or_recent_start_is_not_a_history_search() {
    let searches = |query: &str, id| {
        let at = |text: &str| text.strip_prefix('@')?.parse().ok().map(Timestamp);
        StreamRequest::parse(&QueryParameters::parse(query), id, at)
            .unwrap()
            .is_history_search(Timestamp(1_000_000))
    };
    for query in ["from=earliest", "from=7", "from=-10001", "from=@1"] {
        assert!(searches(query, None) && !searches(query, Some("id")), "{query}");
    }
    for query in ["", "from=-10", "from=@940000"] {
        assert!(!searches(query, None), "{query}");
    }
}
