//! Rebuilds the producer state after a truncation, starting from a snapshot shortly before the truncation
//! point.
//!
//! The latest checkpoint is often useless for this, because it covers the truncated records. A log that has
//! grown enough therefore keeps copies of two checkpoints. The older copy is replaced only once the records of
//! the newer copy are committed, and only an unclean election or an operator truncates committed records. If
//! neither copy matches the log, the entire log is read.

use super::open::{self, OpenError, Snapshot, Tail};
use crate::storage::log::Log;
use highwater_core::ids::Offset;
use highwater_core::replica::{Epochs, Producers};

/// A checkpoint is copied to a snapshot file once the log has grown by this many bytes, or by the segment size
/// if that is smaller. Smaller logs have no snapshot files.
const GROWTH_BYTES_MAX: u64 = 8 << 20;

/// Tracks the two snapshot files from which a partition rebuilds its producer state after a truncation.
#[derive(Debug)]
pub(super) struct ProducerSnapshots {
    /// The end offset of the snapshot in each of the two files, or an inner `None` if the file does not match
    /// the log. The outer `None` means that the files have not been read yet.
    ends: Option<[Option<Offset>; 2]>,
    /// The bytes appended to the log since the last snapshot was saved. Starts at the size of the entire log.
    pub(super) uncovered_bytes: u64,
}

impl ProducerSnapshots {
    pub(super) fn new(log: &Log) -> Self {
        Self { ends: None, uncovered_bytes: log.size_bytes() }
    }

    /// Saves a copy of `checkpoint`, which ends at the log end offset, if the log has grown enough since the
    /// last copy.
    pub(super) fn offer(&mut self, log: &Log, checkpoint: &Snapshot, high_watermark: Offset) {
        if self.uncovered_bytes < GROWTH_BYTES_MAX.min(log.config().segment_bytes.into()) {
            return;
        }
        let ends = self.ends.get_or_insert_with(|| [0, 1].map(|slot| Some(read(log, slot)?.end)));
        let (older, newer) = if ends[0] <= ends[1] { (0, 1) } else { (1, 0) };
        let needs_older = ends[older].is_some() && ends[newer] > Some(high_watermark);
        let slot = if needs_older { newer } else { older };
        // Omit the epochs: a truncation keeps the replica's own, and a checkpoint's may include an election
        // that no batch followed.
        let copy = Snapshot { epochs: Epochs::new(), ..checkpoint.clone() };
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

    /// Forgets the cached end offsets after a truncation or reset of the log, because the snapshot files may no
    /// longer match it.
    pub(super) fn doubt(&mut self, log: &Log) {
        *self = Self::new(log);
    }
}

/// Reads the snapshot file in `slot`. Returns `None` unless the log still contains the snapshot's last batch.
fn read(log: &Log, slot: usize) -> Option<Snapshot> {
    let snapshot = Snapshot::decode(&log.read_snapshot(slot)?)?;
    let is_within = snapshot.end > log.log_start() && snapshot.end <= log.end();
    (is_within && Tail::of(log, snapshot.end) == Some(snapshot.tail)).then_some(snapshot)
}

/// Rebuilds the producer state at the log end offset (O15), from the newest usable snapshot or else from the
/// entire log.
pub(super) fn producers_of(log: &mut Log) -> Result<Producers, OpenError> {
    let newest = [0, 1].into_iter().filter_map(|slot| read(log, slot)).max_by_key(|snapshot| snapshot.end);
    match newest.and_then(|snapshot| producers_behind(&snapshot, log)) {
        Some(producers) => Ok(producers),
        // The full scan also reports any damage.
        None => open::producers_of(log),
    }
}

/// Rebuilds the producer state by replaying the log from the end of `snapshot`. Returns `None` if any offset
/// after the snapshot is missing or unreadable.
///
/// A gap matters because compaction may have removed the marker of a transaction that is open in the snapshot.
/// That transaction would then stay open forever.
fn producers_behind(snapshot: &Snapshot, log: &mut Log) -> Option<Producers> {
    let (mut recovery, mut next) = open::resume(snapshot, log)?;
    if next < log.end() {
        for batch in log.placed_batches_from(next) {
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
    use highwater_core::batch::{Builder, Codec, stamp};
    use highwater_core::ids::{
        LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
    };
    use highwater_core::time::Timestamp;

    const NOW: Timestamp = Timestamp(1_000);
    /// A producer id that appears only in the snapshots, never in the log. Its presence in rebuilt state shows
    /// that a snapshot was used.
    const WITNESS: ProducerId = ProducerId(1000);

    fn log(path: &std::path::Path) -> Log {
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let config = LogConfig { segment_bytes: 300, ..LogConfig::default() };
        DataDir::of_a_test(path).open_log("t", id, config, NOW).expect("a new log").0
    }

    /// Appends one batch per offset from three alternating producers. Each producer writes two records and then
    /// ends its transaction; the first producer aborts, and the others commit.
    fn grow(log: &mut Log, offsets: std::ops::Range<i32>, epoch: i32) {
        for offset in offsets {
            let (producer, is_marker) = (offset % 3, offset / 3 % 3 == 2);
            let builder = Builder::new(Codec::None).transactional();
            let builder = builder.idempotent(ProducerId(producer.into()), ProducerEpoch(0), Sequence(offset));
            let mut builder = if is_marker { builder.control() } else { builder };
            builder.push(NOW, Some(&[0, 0, 0, u8::from(producer > 0)]), Some(&[0; 6]), &[]);
            let batch = stamp(&builder.build(), Offset(offset.into()), LeaderEpoch(epoch), None);
            let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
            assert!(matches!(appended, Submitted::Done(Ok(_))), "the disk works");
        }
    }

    fn offer(snapshots: &mut ProducerSnapshots, log: &mut Log, high_watermark: i64) {
        let (mut producers, end) = (open::producers_of(log).unwrap(), log.end());
        let mut builder = Builder::new(Codec::None).idempotent(WITNESS, ProducerEpoch(0), Sequence(0));
        builder.push(NOW, None, None, &[]);
        producers.observe(builder.build().header(), highwater_core::batch::Content::Records);
        let checkpoint = Snapshot {
            start: log.log_start(),
            end,
            epochs: Epochs::new(),
            producers: producers.snapshot(end),
            tail: Tail::of(log, end).unwrap(),
            aborted: log.save_aborted(producers.aborted()).unwrap(),
        };
        snapshots.uncovered_bytes = u64::MAX;
        snapshots.offer(log, &checkpoint, Offset(high_watermark));
    }

    /// Returns whether rebuilding the producer state used a snapshot, and asserts that the state equals that of
    /// a full log scan.
    fn uses_snapshot(log: &mut Log) -> bool {
        let (found, scanned) = (producers_of(log).unwrap(), open::producers_of(log).unwrap());
        assert!(found.iter().filter(|(id, _)| *id != WITNESS).eq(scanned.iter()), "at {}", log.end());
        assert_eq!(found.aborted(), scanned.aborted(), "at {}", log.end());
        assert_eq!(found.first_unstable_offset(), scanned.first_unstable_offset());
        found.get(WITNESS).is_some()
    }

    #[test]
    fn each_cut_of_uncommitted_records_begins_at_a_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path());
        for (offsets, high_watermark) in [(0..5, 5), (5..13, 13), (13..20, 14), (20..31, 14), (31..40, 14)] {
            grow(&mut log, offsets, 1);
            // Use a new instance each time, as after a restart.
            offer(&mut ProducerSnapshots::new(&log), &mut log, high_watermark);
        }
        for end in (0..=40).rev() {
            log.truncate_to(Offset(end), NOW).unwrap();
            assert_eq!(uses_snapshot(&mut log), end >= 13, "at {end}");
        }
    }

    #[test]
    fn a_snapshot_of_other_records_or_before_a_gap_or_with_a_flipped_bit_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path());
        grow(&mut log, 0..13, 1);
        offer(&mut ProducerSnapshots::new(&log), &mut log, 0);
        // Skip the markers at offsets 15 to 17, as if compaction had removed them.
        grow(&mut log, 18..20, 1);
        assert!(!uses_snapshot(&mut log));
        log.truncate_to(Offset(13), NOW).unwrap();
        assert!(uses_snapshot(&mut log));

        let path = log.dir().join("producers-a.snapshot");
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(!uses_snapshot(&mut log), "byte {at}");
        }
        std::fs::write(&path, whole).unwrap();

        log.truncate_to(Offset(10), NOW).unwrap();
        grow(&mut log, 10..15, 2);
        assert!(!uses_snapshot(&mut log));
    }
}
