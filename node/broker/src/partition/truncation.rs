//! Rebuilds the producer state after a truncation, starting from a snapshot shortly before the truncation
//! point.
//!
//! The latest checkpoint is often useless for this, because it covers the truncated records. A log that has
//! grown enough therefore keeps copies of two checkpoints. The older copy is replaced only once the records of
//! the newer copy are committed, and only an unclean election or an operator truncates committed records. If
//! neither copy matches the log, the entire log is read.

use super::open::{self, BatchFingerprint, PartitionOpenError, ReplicaCheckpoint};
use super::replay::scan_producers;
use crate::storage::log::Log;
use highwater_core::ids::Offset;
use highwater_core::replica::{LeaderEpochIndex, LostOffsets, Producers};

/// The log growth, in bytes, after which a partition saves another snapshot of its producer state for use after
/// a truncation. The segment size applies instead if it is smaller. Smaller logs have no snapshot files.
const GROWTH_BYTES_MAX: u64 = 8 << 20;

/// Decides when a partition saves a snapshot of its producer state, and into which file. A log has up to two
/// such files, from which the partition rebuilds that state after a truncation without reading the entire log.
#[derive(Debug)]
pub(super) struct TruncationSnapshots {
    /// The end offsets of the producer snapshots in the log's two snapshot files. An entry is `None` if its
    /// file is missing, damaged or does not match the log, or if the last write to it failed. The outer `None`
    /// means that the files have not been read since the log was opened, truncated or reset.
    ends: Option<[Option<Offset>; 2]>,
    /// The bytes appended to the log since the last producer snapshot was saved. Starts at the size of the
    /// entire log when the log is opened, truncated or reset.
    pub(super) uncovered_bytes: u64,
}

impl TruncationSnapshots {
    pub(super) fn new(log: &Log) -> Self {
        Self { ends: None, uncovered_bytes: log.size_bytes() }
    }

    /// Saves `checkpoint`, which ends at the log end offset, as a producer snapshot for use after a truncation.
    /// Does nothing unless the log has grown enough since the last snapshot.
    ///
    /// A log has two snapshot files, and this method normally overwrites the older one. If the newer one ends
    /// beyond the high watermark, a truncation may still need a valid older one, so the method overwrites the
    /// newer one instead.
    pub(super) fn save_if_due(&mut self, log: &Log, checkpoint: &ReplicaCheckpoint) {
        if self.uncovered_bytes < GROWTH_BYTES_MAX.min(log.config().segment_bytes.into()) {
            return;
        }
        let ends =
            self.ends.get_or_insert_with(|| [0, 1].map(|slot| Some(read_valid_snapshot(log, slot)?.end)));
        let (older, newer) = if ends[0] <= ends[1] { (0, 1) } else { (1, 0) };
        let needs_older = ends[older].is_some() && ends[newer] > Some(checkpoint.high_watermark);
        let slot = if needs_older { newer } else { older };
        // Omit the epochs: a truncation keeps the replica's own, and a checkpoint's may include an election
        // that no batch followed.
        let copy = ReplicaCheckpoint { epochs: LeaderEpochIndex::new(), ..checkpoint.clone() };
        match log.write_snapshot(slot, &copy.encode()) {
            Ok(()) => {
                ends[slot] = Some(copy.end);
                self.uncovered_bytes = 0;
            }
            Err(error) => {
                ends[slot] = None;
                tracing::warn!(%error, "a producer snapshot was not stored; a truncation will read more of the log");
            }
        }
    }

    /// Resets this state after a truncation or reset of the log, because the saved producer snapshots may no
    /// longer match the log. The next save reads the snapshot files again to find their end offsets.
    pub(super) fn invalidate(&mut self, log: &Log) {
        *self = Self::new(log);
    }
}

/// Reads one of the log's two producer snapshot files; `slot` is 0 or 1. Returns `None` if the file is missing
/// or damaged, or if the log no longer contains the snapshot's last batch.
fn read_valid_snapshot(log: &Log, slot: usize) -> Option<ReplicaCheckpoint> {
    let snapshot = ReplicaCheckpoint::decode(&log.read_snapshot(slot)?)?;
    let is_within = snapshot.end > log.log_start() && snapshot.end <= log.end();
    (is_within && BatchFingerprint::ending_at(log, snapshot.end) == Some(snapshot.tail)).then_some(snapshot)
}

/// Rebuilds the producer state at the log end offset, from the newest snapshot that matches the log. Scans the
/// entire log if no snapshot matches, or if the replay after the snapshot fails. Either way, the result must
/// match a replay of the entire log (O15).
pub(super) fn rebuild_producers(log: &mut Log, lost: &LostOffsets) -> Result<Producers, PartitionOpenError> {
    let newest = [0, 1]
        .into_iter()
        .filter_map(|slot| read_valid_snapshot(log, slot))
        .max_by_key(|snapshot| snapshot.end);
    match newest.and_then(|snapshot| replay_after_snapshot(&snapshot, log)) {
        Some(producers) => Ok(producers),
        // The full scan also reports any damage.
        None => scan_producers(log, lost),
    }
}

/// Rebuilds the producer state by replaying the log from the end of `snapshot`. Returns `None` if any offset
/// after the snapshot is missing or unreadable.
///
/// A gap matters because compaction may have removed the marker of a transaction that is open in the snapshot.
/// That transaction would then stay open forever.
fn replay_after_snapshot(snapshot: &ReplicaCheckpoint, log: &mut Log) -> Option<Producers> {
    let (mut recovery, mut next) = open::resume_recovery(snapshot, log)?;
    if next < log.end() {
        for batch in log.verified_batches_from(next) {
            let header = batch.ok()?.header;
            if header.base_offset != next {
                return None;
            }
            recovery.observe(&header, log.content_of(&header).ok()?).ok()?;
            next = header.next_offset();
        }
    }
    (next == log.end()).then(|| recovery.finish(log.flushed_through(), log.log_start()).producers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::Submitted;
    use crate::storage::log::{DataDir, LogConfig};
    use highwater_core::batch::{BatchBuilder, Codec, stamp};
    use highwater_core::ids::{
        LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
    };
    use highwater_core::time::Timestamp;

    const NOW: Timestamp = Timestamp(1_000);
    /// A producer id that appears only in the snapshots, never in the log. Its presence in rebuilt state shows
    /// that a snapshot was used.
    const SENTINEL_PRODUCER: ProducerId = ProducerId(1000);

    fn log(path: &std::path::Path) -> Log {
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
        DataDir::for_test(path).open_log("t", id, config, NOW).expect("a new log").0
    }

    /// Appends one batch per offset from three alternating producers. Each producer writes two records and then
    /// ends its transaction; the first producer aborts, and the others commit.
    fn append_transactions(log: &mut Log, offsets: std::ops::Range<i32>, epoch: i32) {
        for offset in offsets {
            let (producer, is_marker) = (offset % 3, offset / 3 % 3 == 2);
            let builder = BatchBuilder::new(Codec::None).transactional();
            let builder = builder.idempotent(ProducerId(producer.into()), ProducerEpoch(0), Sequence(offset));
            let mut builder = if is_marker { builder.control() } else { builder };
            builder.push(NOW, Some(&[0, 0, 0, u8::from(producer > 0)]), Some(&[0; 6]), &[]);
            let batch = stamp(&builder.build(), Offset(offset.into()), LeaderEpoch(epoch), None);
            let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
            assert!(matches!(appended, Submitted::Done(Ok(_))), "the disk works");
        }
    }

    fn save_snapshot(snapshots: &mut TruncationSnapshots, log: &mut Log, high_watermark: i64) {
        let (mut producers, end) = (scan_producers(log, &LostOffsets::default()).unwrap(), log.end());
        let mut builder =
            BatchBuilder::new(Codec::None).idempotent(SENTINEL_PRODUCER, ProducerEpoch(0), Sequence(0));
        builder.push(NOW, None, None, &[]);
        producers.observe(builder.build().header(), highwater_core::batch::BatchContent::Records);
        let checkpoint = ReplicaCheckpoint {
            start: log.log_start(),
            end,
            high_watermark: Offset(high_watermark),
            durable_batches: Default::default(),
            epochs: LeaderEpochIndex::new(),
            producers: producers.snapshot(end),
            tail: BatchFingerprint::ending_at(log, end).unwrap(),
            aborted: log.save_aborted(producers.aborted()).unwrap(),
        };
        snapshots.uncovered_bytes = u64::MAX;
        snapshots.save_if_due(log, &checkpoint);
    }

    /// Returns whether rebuilding the producer state used a snapshot, and asserts that the state equals that of
    /// a full log scan.
    fn uses_snapshot(log: &mut Log) -> bool {
        let lost = LostOffsets::default();
        let (rebuilt, scanned) =
            (rebuild_producers(log, &lost).unwrap(), scan_producers(log, &lost).unwrap());
        assert!(
            rebuilt.iter().filter(|(id, _)| *id != SENTINEL_PRODUCER).eq(scanned.iter()),
            "at {}",
            log.end()
        );
        assert_eq!(rebuilt.aborted(), scanned.aborted(), "at {}", log.end());
        assert_eq!(rebuilt.first_unstable_offset(), scanned.first_unstable_offset());
        rebuilt.get(SENTINEL_PRODUCER).is_some()
    }

    #[test]
    fn truncating_uncommitted_records_always_rebuilds_from_a_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path());
        for (offsets, high_watermark) in [(0..5, 5), (5..13, 13), (13..20, 14), (20..31, 14), (31..40, 14)] {
            append_transactions(&mut log, offsets, 1);
            // Use a new instance each time, as after a restart.
            save_snapshot(&mut TruncationSnapshots::new(&log), &mut log, high_watermark);
        }
        for end in (0..=40).rev() {
            log.truncate_to(Offset(end), NOW).unwrap();
            assert_eq!(uses_snapshot(&mut log), end >= 13, "at {end}");
        }
    }

    #[test]
    fn a_snapshot_is_ignored_if_stale_corrupt_or_followed_by_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path());
        append_transactions(&mut log, 0..13, 1);
        save_snapshot(&mut TruncationSnapshots::new(&log), &mut log, 0);
        // Skip the markers at offsets 15 to 17, as if compaction had removed them.
        append_transactions(&mut log, 18..20, 1);
        assert!(!uses_snapshot(&mut log));
        log.truncate_to(Offset(13), NOW).unwrap();
        assert!(uses_snapshot(&mut log));

        let path = log.dir().join("producers-a.snapshot");
        let intact = std::fs::read(&path).unwrap();
        for position in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[position] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(!uses_snapshot(&mut log), "byte {position}");
        }
        std::fs::write(&path, intact).unwrap();

        log.truncate_to(Offset(10), NOW).unwrap();
        append_transactions(&mut log, 10..15, 2);
        assert!(!uses_snapshot(&mut log));
    }
}
