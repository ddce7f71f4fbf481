//! Tests of log compaction on real files: which records are retained, at which offsets, and for how long.

use highwater_broker::storage::disk::{RealDisk, Submitted};
use highwater_broker::storage::log::{
    CleaningPass, CleaningRules, CleaningStep, DataDir, DataDirConfig, FileRegion, Log, LogConfig, LogContext,
};
use highwater_core::batch::{BatchBuilder, BatchContent, BatchHeader, Codec, records, stamp};
use highwater_core::ids::{
    BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId,
    TopicPartition,
};
use highwater_core::replica::Producers;
use highwater_core::replica::producers::BatchCheckResult;
use highwater_core::time::Timestamp;
use std::sync::Arc;

const TP: TopicPartition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(0) };

fn compacted_config() -> LogConfig {
    LogConfig {
        segment_bytes: 600,
        index_interval_bytes: 100,
        is_compact_policy: true,
        is_delete_policy: false,
        dirty_billionths_min: 10_000_000,
        delete_retention_ms: 1000,
        ..LogConfig::default()
    }
}

fn open(root: &std::path::Path, config: LogConfig) -> (DataDir, Log) {
    let context = LogContext::new(Arc::new(RealDisk), 32);
    let dir_config = DataDirConfig {
        path: root.to_owned(),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("c".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    };
    let dir = DataDir::open(context, &dir_config).unwrap();
    let log = dir.open_log("t", TP, config, Timestamp(0)).unwrap().0;
    (dir, log)
}

/// Appends one batch with a record for each key and value in `pairs`.
fn append_records(log: &mut Log, codec: Codec, pairs: &[(&str, Option<&str>)]) {
    let mut builder = BatchBuilder::new(codec);
    for (key, value) in pairs {
        builder.push(Timestamp(1), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    }
    append_batch(log, builder);
}

fn append_batch(log: &mut Log, builder: BatchBuilder) {
    let batch = stamp(&builder.build(), log.end(), LeaderEpoch(0), None);
    let appended = log.append(&batch.header, batch.head(), batch.rest(), Timestamp(0));
    assert!(matches!(appended, Submitted::Done(Ok(_))));
}

fn rules(log: &Log) -> CleaningRules {
    CleaningRules { bound: log.end(), producer_batches: Default::default(), keys_max: 1000 }
}

/// Runs one complete compaction pass in small steps. Returns `false` if the log needed no compaction.
fn clean_with(log: &mut Log, rules: CleaningRules, now: i64) -> bool {
    let Some(cleaning) = log.plan_cleaning(rules, Timestamp(now)) else { return false };
    run_pass(log, cleaning);
    true
}

fn run_pass(log: &mut Log, mut cleaning: CleaningPass) {
    loop {
        match cleaning.step(100).unwrap() {
            CleaningStep::More => {}
            CleaningStep::Swap => assert!(log.swap_cleaned(&mut cleaning).unwrap()),
            CleaningStep::Done => break,
        }
    }
    log.finish_cleaning(cleaning);
}

fn clean(log: &mut Log, now: i64) -> bool {
    let rules = rules(log);
    clean_with(log, rules, now)
}

/// Returns the offset, key and value of every record in the log.
fn contents(log: &Log) -> Vec<(i64, String, Option<String>)> {
    let plan = log.read(log.log_start(), 1 << 20, log.end(), true).unwrap();
    decode_records(&plan.regions)
}

fn decode_records(regions: &[FileRegion]) -> Vec<(i64, String, Option<String>)> {
    let mut found = Vec::new();
    let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    for region in regions {
        let mut buffer = vec![0; region.len];
        region.read_into(&mut buffer).unwrap();
        let mut bytes = bytes::Bytes::from(buffer);
        while let Ok(batch) = records(&bytes) {
            let size = batch.batch().size_bytes();
            assert!(highwater_core::batch::is_crc_valid(&bytes[..size]));
            found.extend(
                batch.map(Result::unwrap).map(|r| (r.offset.0, text(r.key.unwrap()), r.value.map(text))),
            );
            bytes = bytes.slice(size..);
        }
    }
    found
}

#[test]
fn newest_record_of_each_key_is_retained_at_its_offset() {
    for codec in [Codec::None, Codec::Gzip, Codec::Lz4, Codec::Snappy, Codec::Zstd] {
        let root = tempfile::tempdir().unwrap();
        let (dir, mut log) = open(root.path(), compacted_config());
        for round in 0..10 {
            let value = format!("round {round}");
            let value = value.as_str();
            append_records(
                &mut log,
                codec,
                &[("a", Some(value)), ("b", Some(value)), ("once", Some("x"))][..2 + usize::from(round == 3)],
            );
        }
        log.roll(Timestamp(0)).unwrap();
        append_records(&mut log, codec, &[("a", Some("active"))]);
        let end = log.end();
        let before = log.read(Offset(0), 1 << 20, end, true).unwrap();
        let all = decode_records(&before.regions);
        assert!(clean(&mut log, 0));
        let expected = [
            (8, "once".to_owned(), Some("x".to_owned())),
            (19, "a".to_owned(), Some("round 9".to_owned())),
            (20, "b".to_owned(), Some("round 9".to_owned())),
            (21, "a".to_owned(), Some("active".to_owned())),
        ];
        assert_eq!(contents(&log), expected, "{codec:?}");
        assert_eq!((log.end(), log.cleaned_through()), (end, Offset(21)));
        assert_eq!(
            decode_records(&before.regions),
            all,
            "a read planned before the compaction still sees the old records"
        );
        assert!(!clean(&mut log, 0), "a clean log is not compacted again");
        log.close().unwrap();
        drop(log);
        dir.close().unwrap();
        let (_dir, log) = open(root.path(), compacted_config());
        assert_eq!(contents(&log), expected);
        assert_eq!((log.end(), log.cleaned_through()), (end, Offset(21)));
    }
}

#[test]
fn reads_start_at_the_next_retained_record() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    for _ in 0..30 {
        append_records(&mut log, Codec::None, &[("k", Some("v"))]);
    }
    append_records(&mut log, Codec::None, &[("active", Some("v"))]);
    log.roll(Timestamp(0)).unwrap();
    assert!(clean(&mut log, 0));
    for from in 0..30 {
        let plan = log.read(Offset(from), 1 << 20, log.end(), true).unwrap();
        let found: Vec<i64> = decode_records(&plan.regions).into_iter().map(|r| r.0).collect();
        assert_eq!(found, [29, 30], "from {from}");
    }
}

#[test]
fn tombstone_removes_its_key_and_expires_after_delete_retention() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    append_records(&mut log, Codec::None, &[("gone", Some("1")), ("kept", Some("2"))]);
    append_records(&mut log, Codec::None, &[("gone", None)]);
    log.roll(Timestamp(0)).unwrap();
    assert!(clean(&mut log, 5000));
    let keys = |log: &Log| contents(log).into_iter().map(|r| (r.0, r.1)).collect::<Vec<_>>();
    assert_eq!(
        keys(&log),
        [(1, "kept".to_owned()), (2, "gone".to_owned())],
        "readers may still need the tombstone"
    );
    for (now, has_tombstone) in [(5999, true), (6000, false)] {
        append_records(&mut log, Codec::None, &[("end", Some("x"))]);
        log.roll(Timestamp(0)).unwrap();
        assert!(clean(&mut log, now));
        assert_eq!(keys(&log).iter().any(|(_, key)| key == "gone"), has_tombstone, "at {now}");
    }
    assert!(log.read_batch(Offset(1)).unwrap().is_some());
}

#[test]
fn tombstone_neither_ages_nor_expires_while_a_replica_is_out_of_sync() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    append_records(&mut log, Codec::None, &[("gone", Some("1"))]);
    append_records(&mut log, Codec::None, &[("gone", None)]);
    // The first pass with all replicas in sync sets the delete horizon, to 6000.
    for (now, are_all_in_sync, remaining) in
        [(0, false, 1), (5000, true, 1), (7000, false, 1), (7000, true, 0)]
    {
        append_records(&mut log, Codec::None, &[("end", Some("x"))]);
        log.roll(Timestamp(0)).unwrap();
        let cleaning = log.plan_cleaning(rules(&log), Timestamp(now)).unwrap();
        run_pass(&mut log, cleaning.with_tombstone_removal(are_all_in_sync));
        assert_eq!(contents(&log).iter().filter(|record| record.1 == "gone").count(), remaining, "at {now}");
    }
}

#[test]
fn records_at_or_above_the_bound_or_within_the_compaction_lag_are_not_compacted() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), LogConfig { compaction_lag_ms_min: 100, ..compacted_config() });
    for _ in 0..4 {
        append_records(&mut log, Codec::None, &[("k", Some("v"))]);
        log.roll(Timestamp(0)).unwrap();
    }
    assert!(!clean(&mut log, 100), "records with timestamp 1 are not old enough");
    let bounded_rules = CleaningRules { bound: Offset(2), ..rules(&log) };
    assert!(clean_with(&mut log, bounded_rules, 101));
    assert_eq!(contents(&log).iter().map(|r| r.0).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn markers_and_last_producer_batches_are_retained() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    let mut idempotent =
        BatchBuilder::new(Codec::None).idempotent(ProducerId(4), ProducerEpoch(1), Sequence(9));
    idempotent.push(Timestamp(1), Some(b"k"), Some(b"old"), &[]);
    append_batch(&mut log, idempotent);
    let mut marker = BatchBuilder::new(Codec::None)
        .idempotent(ProducerId(5), ProducerEpoch(0), Sequence(-1))
        .transactional()
        .control();
    marker.push(Timestamp(1), Some(&[0, 0, 0, 1]), Some(&[0, 0, 0, 0, 0, 0]), &[]);
    append_batch(&mut log, marker);
    append_records(&mut log, Codec::None, &[("other", Some("old"))]);
    append_records(&mut log, Codec::None, &[("k", Some("new")), ("other", Some("new"))]);
    append_records(&mut log, Codec::None, &[("last", Some("old"))]);
    log.roll(Timestamp(0)).unwrap();
    append_records(&mut log, Codec::None, &[("last", Some("new"))]);
    log.roll(Timestamp(0)).unwrap();
    let rules =
        CleaningRules { producer_batches: producers_of(&log).batches_to_keep(log.end()), ..rules(&log) };
    assert!(clean_with(&mut log, rules, 0));
    let batches: Vec<_> = log.batches_from(Offset(0)).map(|b| b.unwrap().header).collect();
    let seen: Vec<_> = batches.iter().map(|b| (b.base_offset.0, b.last_offset().0, b.record_count)).collect();
    assert_eq!(seen[..3], [(0, 0, 0), (1, 1, 1), (3, 4, 2)], "emptied, marker, data: {seen:?}");
    assert_eq!((batches[0].producer_id, batches[0].base_sequence), (ProducerId(4), Sequence(9)));
}

/// Appends twelve batches of one idempotent producer, each in its own segment, and returns their headers. Only
/// the first batch has a key that no later record supersedes.
fn append_sequenced_batches(log: &mut Log) -> Vec<BatchHeader> {
    for sequence in 0..12 {
        let mut builder =
            BatchBuilder::new(Codec::None).idempotent(ProducerId(4), ProducerEpoch(1), Sequence(sequence));
        builder.push(Timestamp(1), Some(if sequence == 0 { b"a" } else { b"k" }), Some(b"old"), &[]);
        append_batch(log, builder);
        append_records(log, Codec::None, &[("k", Some("new"))]);
        log.roll(Timestamp(0)).unwrap();
    }
    log.batches_from(Offset(0))
        .map(|batch| batch.unwrap().header)
        .filter(BatchHeader::has_producer_id)
        .collect()
}

fn producers_of(log: &Log) -> Producers {
    let mut producers = Producers::new();
    for batch in log.batches_from(Offset(0)) {
        producers.observe(&batch.unwrap().header, BatchContent::Records);
    }
    producers
}

/// Checks that producer state rebuilt from a compacted and truncated log recognises retried batches as
/// duplicates, and accepts the next batch. The producer has received no acknowledgement for its last five
/// batches. Any number of them may be committed, and the rest are truncated.
#[test]
fn producer_state_rebuilt_from_a_compacted_log_lets_the_producer_continue() {
    for committed in 7..=12 {
        let temp = tempfile::tempdir().unwrap();
        let (_dir, mut log) = open(temp.path(), compacted_config());
        let sent = append_sequenced_batches(&mut log);
        let bound = sent.get(committed).map_or(log.end(), |batch| batch.base_offset);
        let producers = producers_of(&log);
        let rules =
            CleaningRules { bound, producer_batches: producers.batches_to_keep(bound), ..rules(&log) };
        let cleaning = log.plan_cleaning(rules, Timestamp(0)).expect("the entire log is dirty");
        run_pass(&mut log, cleaning);
        log.truncate_to(bound, Timestamp(0)).unwrap();

        let rebuilt = producers_of(&log);
        for batch in &sent[7..committed] {
            let Ok(BatchCheckResult::Duplicate(first)) = rebuilt.check(batch) else {
                panic!("{committed} are committed, and {batch:?} is not recognised");
            };
            assert_eq!(first.base_offset, batch.base_offset);
        }
        if let Some(next) = sent.get(committed) {
            assert_eq!(rebuilt.check(next), Ok(BatchCheckResult::Append), "{committed} are committed");
        }
        let headers = log.batches_from(Offset(0)).map(|batch| batch.unwrap().header);
        let emptied = headers.filter(|header| header.has_producer_id() && header.record_count == 0);
        assert_eq!(
            emptied.count(),
            (committed - 7).max(1),
            "no other empty batch of the producer is retained"
        );
    }
}

/// Checks that a batch that compaction empties but retains has no compression codec. Otherwise consumers would
/// try to decompress an empty payload and stall at that batch forever.
#[test]
fn retained_empty_batch_has_no_codec() {
    let temp = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(temp.path(), compacted_config());
    let mut builder =
        BatchBuilder::new(Codec::Snappy).idempotent(ProducerId(7), ProducerEpoch(0), Sequence(0));
    builder.push(Timestamp(5), Some(b"a"), Some(b"old"), &[]);
    append_batch(&mut log, builder);
    append_records(&mut log, Codec::None, &[("a", Some("new"))]);
    log.roll(Timestamp(0)).unwrap();
    append_records(&mut log, Codec::None, &[("b", Some("active"))]);
    let mut rules = rules(&log);
    rules.producer_batches = producers_of(&log).batches_to_keep(log.end());
    assert!(clean_with(&mut log, rules, 10_000));
    let retained = log.batches_from(Offset(0)).next().expect("the producer's last batch").unwrap().header;
    assert_eq!((retained.base_offset, retained.record_count), (Offset(0), 0));
    assert_eq!(retained.attributes.codec(), Ok(Codec::None));
    assert_eq!(
        retained.max_timestamp,
        Timestamp(5),
        "the timestamp is retained, because the producer's expiry counts from it"
    );
}

/// Checks that a minimum dirty ratio of 1 prevents compaction: as in Kafka, the dirty ratio must strictly
/// exceed the minimum.
#[test]
fn log_at_or_below_the_dirty_ratio_is_not_compacted() {
    let temp = tempfile::tempdir().unwrap();
    let config = LogConfig { dirty_billionths_min: 1_000_000_000, ..compacted_config() };
    let (_dir, mut log) = open(temp.path(), config);
    for _ in 0..20 {
        append_records(&mut log, Codec::None, &[("a", Some("again and again"))]);
    }
    assert!(!clean(&mut log, 10_000));
}

#[test]
fn more_keys_than_the_key_limit_need_several_passes() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    for round in 0..3 {
        for key in 0..50 {
            append_records(&mut log, Codec::None, &[(&format!("key {key}"), Some(&format!("{round}")))]);
        }
    }
    log.roll(Timestamp(0)).unwrap();
    let mut passes = 0;
    let rules = CleaningRules { keys_max: 20, ..rules(&log) };
    while clean_with(&mut log, rules.clone(), 0) {
        passes += 1;
        assert!(passes < 50, "each pass makes progress");
    }
    assert!(passes > 3);
    let found = contents(&log);
    assert_eq!(found.iter().map(|r| r.0).collect::<Vec<_>>(), (100..150).collect::<Vec<_>>());
}

#[test]
fn small_segments_are_merged() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    for _ in 0..20 {
        append_records(&mut log, Codec::None, &[("k", Some("v"))]);
        log.roll(Timestamp(0)).unwrap();
    }
    assert!(clean(&mut log, 0));
    append_records(&mut log, Codec::None, &[("k", Some("v"))]);
    log.roll(Timestamp(0)).unwrap();
    assert!(clean(&mut log, 0));
    assert!(log.segments().len() <= 3, "{:?}", log.segments().collect::<Vec<_>>());
}

#[test]
fn compaction_output_is_discarded_after_a_concurrent_truncation() {
    let root = tempfile::tempdir().unwrap();
    let (_dir, mut log) = open(root.path(), compacted_config());
    for _ in 0..20 {
        append_records(&mut log, Codec::None, &[("k", Some("v"))]);
    }
    log.roll(Timestamp(0)).unwrap();
    let rules = rules(&log);
    let mut cleaning = log.plan_cleaning(rules, Timestamp(0)).unwrap();
    while cleaning.step(100).unwrap() != CleaningStep::Swap {}
    log.truncate_to(Offset(3), Timestamp(0)).unwrap();
    assert!(!log.swap_cleaned(&mut cleaning).unwrap());
    assert_eq!(contents(&log).len(), 3);
    let entries = std::fs::read_dir(root.path().join("t-0")).unwrap();
    assert!(entries.flatten().all(|e| !e.file_name().to_string_lossy().contains("cleaned")));
}

#[test]
fn segments_that_return_after_they_were_merged_are_set_aside() {
    let root = tempfile::tempdir().unwrap();
    let log_dir = root.path().join("t-0");
    let (dir, mut log) = open(root.path(), compacted_config());
    for key in ["kept", "a", "a", "a"] {
        append_records(&mut log, Codec::None, &[(key, Some("sealed"))]);
        log.roll(Timestamp(0)).unwrap();
    }
    append_records(&mut log, Codec::None, &[("b", Some("active"))]);
    let paths = std::fs::read_dir(&log_dir).unwrap().map(|entry| entry.unwrap().path());
    let old_files = Vec::from_iter(paths.map(|path| (std::fs::read(&path).unwrap(), path)));
    assert!(clean(&mut log, 0));
    let compacted = contents(&log);
    log.close().unwrap();
    drop(log);
    dir.close().unwrap();
    for (bytes, path) in old_files.iter().filter(|(_, path)| !path.exists()) {
        std::fs::write(path, bytes).unwrap();
    }

    let (_dir, log) = open(root.path(), compacted_config());
    assert_eq!(contents(&log), compacted);
    assert!((1..4).all(|base| log_dir.join(format!("{base:020}.merged")).exists()));
}
