//! Tests the repair of lost chunks, and the merging of small ones.

use super::*;
use crate::manifest::ManifestEntry;
use crate::upload::merge::{MergeLimits, plan_merge};
use crate::upload::{RepairRequest, RepairState};
use highwater_core::tier::ObjectId;
use highwater_core::time::Timestamp;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn delete_chunk(harness: &UploadHarness, chunk: ManifestEntry) -> RepairRequest {
    run_ready(harness.store.delete(&chunk.name(PARTITION).to_string())).unwrap();
    RepairRequest::Offsets(Vec::from_iter(Some(chunk.start..chunk.end)))
}

#[test]
fn a_repair_survives_an_upload_that_is_in_flight() {
    for (steps, is_full) in (0..6).flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut harness = UploadHarness::leader(backup_settings());
        harness.produce_records(8);
        harness.run();
        let repair = delete_chunk(&harness, harness.manifest().entries[0]);
        harness.produce_records(2);
        for _ in 0..steps {
            harness.step();
        }
        harness
            .uploader
            .add_repair(if is_full { RepairRequest::Everything } else { repair }, &harness.pointer());
        harness.run();
        assert_eq!(harness.uploader.repair_state(), RepairState::Complete);
        assert_eq!(harness.uploaded_offsets(), offsets(0..10));
    }
}

#[test]
fn a_tiered_log_replaces_the_chunks_that_its_disk_still_has() {
    let mut harness = UploadHarness::leader(UploaderSettings { page_entries: 128, ..tiered_settings() });
    harness.produce_records(10);
    harness.run();
    assert_eq!(harness.tier_offsets(), (0, 8, 10));
    let chunks = harness.manifest().entries;

    harness.uploader.add_repair(delete_chunk(&harness, chunks[4]), &harness.pointer());
    harness.run();
    assert_eq!(
        (harness.uploader.repair_state(), harness.uploaded_offsets()),
        (RepairState::Complete, offsets(0..10))
    );
    assert_eq!(harness.manifest().entries[..4], chunks[..4]);

    harness.uploader.add_repair(delete_chunk(&harness, chunks[0]), &harness.pointer());
    harness.run();
    assert_eq!(harness.uploader.repair_state(), RepairState::DiskLacksRecords);
}

#[test]
fn a_slow_partition_keeps_few_chunks_and_its_aborted_transactions() {
    let mut harness = UploadHarness::leader(UploaderSettings {
        chunk_bytes: 1 << 20,
        page_entries: 128,
        ..backup_settings()
    });
    harness.log.arrival_time = Some(Timestamp(9_000));
    harness.produce(transactional_batch(7, 0));
    harness.produce(marker(7, TransactionMarker::Abort));
    for _ in 0..100 {
        harness.produce_records(1);
        harness.advance_seconds(harness.settings.interval.as_secs());
        harness.run();
        assert!(harness.pointer().chunks <= 8);
    }
    assert_eq!(harness.uploaded_offsets(), offsets(0..102));
    assert_eq!(harness.chunks()[0].0.aborted_within(Offset(0), Offset(1)).len(), 1);
    assert_eq!(
        harness.pointer().oldest.retention_timestamp,
        Timestamp(9_000),
        "a merge keeps the arrival time"
    );
}

/// Returns the entry of a chunk with the single offset `offset`, which is also its timestamp.
const fn chunk(offset: i64, bytes: u64) -> ManifestEntry {
    ManifestEntry {
        id: ObjectId {
            generation: 0,
            version: 1,
            leader_epoch: LeaderEpoch(0),
            metadata_offset: Offset(0),
            random: 0,
        },
        height: 0,
        start: Offset(offset),
        end: Offset(offset + 1),
        bytes,
        footer_bytes: 1,
        chunks: 1,
        max_timestamp: Timestamp(offset),
        retention_timestamp: Timestamp(offset),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(76), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn merges_respect_their_limits_and_bound_both_chunks_and_writes(
        sizes in prop::collection::vec(prop_oneof![1 => Just(0), 60 => 1..40_000u64], 1..300),
        start in 0..10i64,
        window_ms in 50..400i64,
    ) {
        let limits = MergeLimits { start: Offset(start), bytes_max: 4 << 20, window_ms };
        let mut entries = Vec::new();
        let mut written = 0;
        for (offset, bytes) in (0..).zip(&sizes) {
            entries.push(chunk(offset, *bytes));
            while let Some(run) = plan_merge(&entries, &limits) {
                let merged = ManifestEntry { height: 0, ..ManifestEntry::from_children(run[0].id, run) };
                prop_assert!(run.iter().all(|entry| entry.bytes > 0), "a placeholder must stay visible");
                prop_assert!(merged.start >= limits.start && merged.bytes <= limits.bytes_max);
                prop_assert_eq!(merged.start.0 / window_ms, (merged.end.0 - 1) / window_ms);
                written += merged.bytes;
                let first = entries.partition_point(|entry| entry.start < merged.start);
                entries.splice(first..first + run.len(), [merged]);
            }
        }
        let total: u64 = sizes.iter().sum();
        let stretches = 1 + sizes.len() / window_ms as usize + sizes.iter().filter(|bytes| **bytes == 0).count();
        prop_assert!(entries.len() <= start as usize + 12 * stretches, "{} chunks", entries.len());
        prop_assert!(written <= 10 * total, "{written} bytes were written for {total}");
    }
}
