//! Opens a partition from its log directory. Recovery replays the log to rebuild the replica's state, and a
//! checkpoint shortens the replay.

use super::damage::report_undecided;
use super::replay::replay_batches;
use super::state::LockedPartitionState;
use super::{Partition, PartitionShell};
use crate::partition::settings;
use crate::runtime::cell::CellLock;
use crate::storage::log::{DataDir, Log, LogDamage, LogError, RecoveryReport, TxnIndexChecksum};
use highwater_core::config::{BrokerConfig, TopicConfig};
use highwater_core::coordinator::Coordinators;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::replica::{
    CorruptLog, DurableBatchEnds, EpochStart, LeaderEpochIndex, LostOffsets, Producers, RecoveredLog,
    Replica, ReplicaInput, ReplicaRecovery,
};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_core::{guard, planted};
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The reason why a partition cannot be opened. The partition stays offline with its files untouched, and the
/// node continues without it.
#[derive(Debug)]
pub(crate) enum PartitionOpenError {
    /// Opening or reading the log failed.
    Log(LogError),
    /// The log's batches are inconsistent with each other.
    Corrupt(CorruptLog),
}

impl PartitionOpenError {
    /// Whether the log's contents are corrupt, so that a copy from another replica would repair it. Returns
    /// `false` for failures of the device.
    pub(crate) const fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::Log(LogError::Corrupt(_)))
    }

    /// Whether the cause is a full disk or quota.
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Log(error) if error.is_disk_full())
    }
}

impl fmt::Display for PartitionOpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => error.fmt(f),
            Self::Corrupt(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for PartitionOpenError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Log(error) => Some(error),
            Self::Corrupt(error) => Some(error),
        }
    }
}

impl From<LogError> for PartitionOpenError {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}

/// A checkpoint of the state that a replica derived from its log before `end`. If the checkpoint is missing or
/// does not match the log, the state is rebuilt from the log.
#[derive(Clone, Debug)]
pub struct ReplicaCheckpoint {
    /// The first offset on the local disk when the checkpoint was made. A crash may restore records that were
    /// deleted shortly before it, and the checkpoint lacks the leader epochs of those records.
    pub start: Offset,
    /// The log end offset when the checkpoint was made.
    pub end: Offset,
    /// The high watermark when the checkpoint was made. Without it, a restarted leader could serve no record
    /// until its ISR reaches the minimum size again.
    pub high_watermark: Offset,
    /// The last batches that the replica must flush before it confirms them.
    pub durable_batches: DurableBatchEnds,
    /// The leader epoch index.
    pub epochs: LeaderEpochIndex,
    /// The producer state, as encoded by [`Replica::producers_snapshot`].
    pub producers: Vec<u8>,
    /// Identifies the last batch that the checkpoint covers.
    pub tail: BatchFingerprint,
    /// The checksums that identify the files in which the checkpoint's aborted transactions are stored.
    pub aborted: Vec<TxnIndexChecksum>,
}

/// The base offset, leader epoch and checksum of the last batch that a checkpoint covers. It distinguishes the
/// checkpointed log from a log that lost its tail in a power loss and has grown again since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchFingerprint {
    base_offset: i64,
    epoch: i32,
    crc: u32,
}

impl BatchFingerprint {
    /// Returns the fingerprint of the batch that ends right before `end`. Returns `None` if there is no such
    /// batch, in which case no checkpoint can be verified.
    pub fn ending_at(log: &Log, end: Offset) -> Option<Self> {
        // Recovery then reads the log, and reports an unreadable batch.
        let header = log.batch_before(end).ok()??;
        Some(Self { base_offset: header.base_offset.0, epoch: header.leader_epoch.0, crc: header.crc })
    }
}

/// The stored form of a [`ReplicaCheckpoint`]. In the encoding, the list of aborted-transaction files, the high
/// watermark and the durable batches follow it. Earlier releases omit these, and ignore what they do not know.
#[derive(Serialize, Deserialize)]
struct StoredCheckpoint {
    version: u8,
    start: i64,
    end: i64,
    epochs: Vec<(i32, i64)>,
    producers: Vec<u8>,
    tail: BatchFingerprint,
}

const CHECKPOINT_VERSION: u8 = 3;

impl ReplicaCheckpoint {
    /// Encodes the checkpoint for the node's store of rebuildable state.
    pub fn encode(&self) -> Vec<u8> {
        let epochs = self.epochs.entries().iter().map(|e| (e.epoch.0, e.start.0)).collect();
        let stored = StoredCheckpoint {
            version: CHECKPOINT_VERSION,
            start: self.start.0,
            end: self.end.0,
            epochs,
            producers: self.producers.clone(),
            tail: self.tail,
        };
        postcard::to_vec(&(stored, &self.aborted, self.high_watermark.0, self.durable_batches))
            .expect("numbers and bytes always encode")
    }

    /// Decodes the output of [`ReplicaCheckpoint::encode`]. Returns `None` for invalid bytes or another
    /// version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut stored, rest) = postcard::take_from_bytes::<StoredCheckpoint>(bytes).ok()?;
        let (aborted, rest) = take_trailing_field(rest)?;
        let (high_watermark, rest) = take_trailing_field(rest)?;
        let (durable_batches, _) = take_trailing_field(rest)?;
        if stored.version != CHECKPOINT_VERSION {
            return None;
        }
        let mut epochs = LeaderEpochIndex::new();
        for (epoch, start) in std::mem::take(&mut stored.epochs) {
            let entry = EpochStart { epoch: highwater_core::ids::LeaderEpoch(epoch), start: Offset(start) };
            if !epochs.assign(entry.epoch, entry.start) {
                return None;
            }
        }
        let StoredCheckpoint { start, end, producers, tail, .. } = stored;
        Some(Self {
            start: Offset(start),
            end: Offset(end),
            high_watermark: Offset(high_watermark),
            durable_batches,
            epochs,
            producers,
            tail,
            aborted,
        })
    }
}

/// Decodes a field that earlier releases omit, and returns it with the remaining bytes.
fn take_trailing_field<T: Default + DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    if bytes.is_empty() { Some((T::default(), bytes)) } else { postcard::take_from_bytes(bytes).ok() }
}

/// The parameters for opening a partition with [`PartitionOpener::open`].
#[derive(Debug)]
pub(crate) struct PartitionOpener<'a> {
    /// The data directory that holds the logs.
    pub(crate) data_dir: &'a DataDir,
    /// The node-wide services that the partition will use.
    pub(crate) shell: &'a Arc<PartitionShell>,
    /// The id of this node.
    pub(crate) broker: BrokerId,
    /// The topic's name.
    pub(crate) topic: Arc<str>,
    /// The topic id and partition index.
    pub(crate) id: TopicPartition,
    /// The topic's effective settings.
    pub(crate) config: Arc<TopicConfig>,
    /// The broker's effective settings.
    pub(crate) broker_config: Arc<BrokerConfig>,
    /// The partition's latest checkpoint, if one was stored.
    pub(crate) checkpoint: Option<ReplicaCheckpoint>,
    /// The metadata entry that names the partition's current manifest, the list of its records in the object
    /// store. `None` if the metadata have no such entry.
    pub(crate) pointer: Option<ManifestPointer>,
    /// The coordinators that the partition hosts, if it belongs to an internal topic.
    pub(crate) coordinators: Coordinators<()>,
    /// Whether to serve the log even if it is corrupt, because no other copy exists.
    pub(crate) keep_damaged: bool,
}

/// A newly opened partition, with a report of its recovery.
#[derive(Debug)]
pub(crate) struct OpenedPartition {
    pub(crate) partition: Arc<Partition>,
    /// The changes that recovery made to the log.
    pub(crate) report: RecoveryReport,
    /// The total size of the batches that were replayed to rebuild the replica's state. Only their headers were
    /// read, not their records.
    pub(crate) replayed_bytes: u64,
}

impl PartitionOpener<'_> {
    /// Opens or creates the log, and rebuilds the state that the replica derives from it.
    pub(crate) fn open(self) -> Result<OpenedPartition, PartitionOpenError> {
        let now = self.shell.clock.now();
        let log_config = settings::log_config(&self.config, &self.broker_config, self.id);
        let (mut log, mut report) = match self.keep_damaged {
            true => self.data_dir.open_damaged_log(&self.topic, self.id, log_config, now.wall)?,
            false => self.data_dir.open_log(&self.topic, self.id, log_config, now.wall)?,
        };
        if let Some(truncation) = &report.truncated_tail {
            tracing::warn!(topic = %self.topic, partition = self.id.partition.0, "{truncation}");
        }
        let LogReplay { recovery, from, replayed_bytes } = loop {
            match replay(self.checkpoint.as_ref(), &mut log, &report.lost) {
                Err(PartitionOpenError::Log(LogError::Corrupt(suspect))) if self.keep_damaged => {
                    // Record the damage, and replay again without the unreadable range.
                    let Some(damage) = log.confirm_damage(&suspect) else {
                        return Err(LogError::Corrupt(suspect).into());
                    };
                    report.lost.push(damage);
                }
                replayed => break replayed?,
            }
        };
        let mut recovered = finish_recovery(recovery, &log);
        // The replay starts at the checkpoint's end only if the log still has the records that were committed then.
        if let Some(checkpoint) = self.checkpoint.as_ref().filter(|checkpoint| checkpoint.end == from) {
            recovered.high_watermark = checkpoint.high_watermark;
        }
        if self.config.cleanup_policy.compact && log.log_start() < log.end() {
            // A log whose last batch is gone or unreadable can be of any age.
            let last_batch = log.batch_before(log.end()).ok().flatten();
            recovered.tail_timestamp = Some(last_batch.map_or(Timestamp(0), |header| header.max_timestamp));
        }
        report_undecided(&self.topic, self.id, recovered.producers.undecided());
        let settings = settings::replica_settings(&self.config, &self.broker_config);
        let replica = Replica::new(self.id, self.broker, settings, recovered);
        let producer_snapshot =
            self.pointer.filter(ManifestPointer::is_tiered).and_then(|_| log.producer_snapshot_file().read());
        let mut state = LockedPartitionState::new(replica, log, self.coordinators);
        if report.lost.iter().any(|damage| damage.next_offset > from) {
            state.disable_checkpoints();
        }
        if let Some(pointer) = self.pointer {
            state.cell.handle_input(now, ReplicaInput::Pointer(pointer));
        }
        if let Some(producer_snapshot) = producer_snapshot {
            state.cell.handle_input(now, ReplicaInput::ProducerSnapshot(Arc::new(producer_snapshot)));
        }
        for damage in &report.lost {
            state.cell.handle_input(now, ReplicaInput::Damaged(damage.offsets()));
        }
        let partition = Arc::new_cyclic(|me| Partition {
            id: self.id,
            topic: self.topic,
            traffic: self.shell.traffic.for_topic(self.id.topic_id),
            shell: self.shell.clone(),
            me: me.clone(),
            spare_space: self.data_dir.spare_space().clone(),
            config: RwLock::new(self.config),
            cell: CellLock::nonessential(state),
            is_panic_reported: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        });
        Ok(OpenedPartition { partition, report, replayed_bytes })
    }
}

/// The state that a replay of a log has rebuilt.
struct LogReplay {
    recovery: ReplicaRecovery,
    /// The offset at which the replay started. A checkpoint supplied the state before it.
    from: Offset,
    replayed_bytes: u64,
}

/// Rebuilds the replica's state from the checkpoint and the log, in which `damage` is unreadable.
fn replay(
    checkpoint: Option<&ReplicaCheckpoint>,
    log: &mut Log,
    damage: &[LogDamage],
) -> Result<LogReplay, PartitionOpenError> {
    let mut lost = LostOffsets::default();
    damage.iter().for_each(|damage| lost.add(damage.offsets()));
    let (mut recovery, from) = start_recovery(checkpoint, log);
    let replayed_bytes = replay_batches(&mut recovery, log, from, &lost)?;
    Ok(LogReplay { recovery, from, replayed_bytes })
}

/// Returns the initial recovery state and the offset at which replay starts: the end of the checkpoint if it
/// matches the log, otherwise the log start offset.
fn start_recovery(checkpoint: Option<&ReplicaCheckpoint>, log: &mut Log) -> (ReplicaRecovery, Offset) {
    let log_start = log.log_start();
    let resumed = checkpoint.and_then(|checkpoint| resume_recovery(checkpoint, log));
    resumed.unwrap_or_else(|| (ReplicaRecovery::from_log_start(log_start), log_start))
}

/// Returns the recovery state in a checkpoint and the offset at which replay continues. Returns `None` if the
/// checkpoint does not match the log, or if its producer state or aborted transactions cannot be loaded.
pub(super) fn resume_recovery(
    checkpoint: &ReplicaCheckpoint,
    log: &mut Log,
) -> Option<(ReplicaRecovery, Offset)> {
    let log_start = log.log_start();
    // A checkpoint that ends beyond the log, or with a different batch, predates a power loss that dropped the
    // log's tail.
    if checkpoint.end > log.end() || checkpoint.end < log_start || !matches_log(checkpoint, log) {
        return None;
    }
    let (mut producers, end) = Producers::from_snapshot(&checkpoint.producers).ok()?;
    if end != checkpoint.end {
        return None;
    }
    let aborted = log.load_aborted(&checkpoint.aborted)?;
    if planted!(AbortedKeptAfterDeletion, log_start == Offset::ZERO, true) {
        *producers.aborted_mut() = aborted;
    }
    let recovery =
        ReplicaRecovery::from_checkpoint(log_start, end, checkpoint.epochs.clone(), (producers, end));
    Some((recovery.with_durable_batches(checkpoint.durable_batches), end))
}

/// Whether the log still contains the checkpoint's last batch, and does not start before the checkpoint's start
/// offset.
fn matches_log(checkpoint: &ReplicaCheckpoint, log: &Log) -> bool {
    let has_same_tail = BatchFingerprint::ending_at(log, checkpoint.end) == Some(checkpoint.tail);
    guard!(SnapshotFitsLog, has_same_tail && checkpoint.start <= log.log_start())
}

/// Completes a replay. Compaction or damage may have removed the last batches, so only the log knows where it ends
/// and how far it is flushed (ST-10).
fn finish_recovery(recovery: ReplicaRecovery, log: &Log) -> RecoveredLog {
    let flushed = log.flushed_through().min(log.end());
    RecoveredLog { log_end: log.end(), flushed, ..recovery.finish(flushed, log.log_start()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::replay::scan_producers;
    use crate::storage::disk::Submitted;
    use crate::storage::log::LogConfig;
    use highwater_core::batch::{BatchBuilder, Codec, TransactionMarker, stamp};
    use highwater_core::ids::{LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId};
    use highwater_core::time::Timestamp;

    const NOW: Timestamp = Timestamp(1_000);

    /// Creates a log with three records: the first in leader epoch 1, and the others in epoch 2.
    fn log(path: &std::path::Path) -> Log {
        let dir = DataDir::for_test(path);
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let (mut log, _) = dir.open_log("t", id, LogConfig::default(), NOW).expect("a new log");
        for (offset, epoch) in [(0, 1), (1, 2), (2, 2)] {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(NOW, None, Some(b"value"), &[]);
            let batch = stamp(&builder.build(), Offset(offset), LeaderEpoch(epoch), None);
            let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
            assert!(matches!(appended, Submitted::Done(Ok(_))), "the disk works");
        }
        log
    }

    #[test]
    fn a_checkpoint_is_ignored_if_a_crash_restored_deleted_records() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut log = log(dir.path());
        let end = log.end();
        let tail = BatchFingerprint::ending_at(&log, end).expect("there are batches");
        let checkpoint = |start: i64, entries: &[(i32, i64)]| {
            let mut epochs = LeaderEpochIndex::new();
            entries.iter().for_each(|(e, s)| assert!(epochs.assign(LeaderEpoch(*e), Offset(*s))));

            let producers = Producers::new().snapshot(end);
            let original = ReplicaCheckpoint {
                aborted: Vec::new(),
                start: Offset(start),
                end,
                high_watermark: end,
                durable_batches: DurableBatchEnds::default(),
                epochs,
                producers,
                tail,
            };
            ReplicaCheckpoint::decode(&original.encode()).expect("the encoding round-trips")
        };
        let (_, from) = start_recovery(Some(&checkpoint(0, &[(1, 0), (2, 1)])), &mut log);
        assert_eq!(from, log.end(), "the checkpoint covers the entire log");
        // Records 0 and 1 had been deleted when the checkpoint was made, but a crash came before the deletion
        // was persisted.
        let (_, from) = start_recovery(Some(&checkpoint(2, &[(2, 2)])), &mut log);
        assert_eq!(from, Offset(0), "the epochs of records 0 and 1 must be read from the log");
    }

    #[test]
    fn a_checkpoint_keeps_the_durable_batches_that_it_covers() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut log = log(dir.path());
        let mut builder = {
            use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
            BatchBuilder::new(Codec::None)
                .idempotent(ProducerId(7), ProducerEpoch(0), Sequence(0))
                .transactional()
        };
        builder.push(NOW, None, Some(b"commit"), &[]);
        let batch = stamp(&builder.build(), log.end(), LeaderEpoch(2), None);
        let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
        assert!(matches!(appended, Submitted::Done(Ok(_))), "the disk works");
        let scanned = finish_recovery(replay(None, &mut log, &[]).unwrap().recovery, &log);
        assert_ne!(scanned.durable_batches, DurableBatchEnds::default());

        let end = log.end();
        let checkpoint = ReplicaCheckpoint {
            start: Offset::ZERO,
            end,
            high_watermark: Offset::ZERO,
            durable_batches: scanned.durable_batches,
            epochs: scanned.epochs,
            producers: scanned.producers.snapshot(end),
            tail: BatchFingerprint::ending_at(&log, end).expect("there are batches"),
            aborted: Vec::new(),
        };
        let resumed =
            replay(ReplicaCheckpoint::decode(&checkpoint.encode()).as_ref(), &mut log, &[]).unwrap();
        assert_eq!(resumed.from, end, "the recovery reads no batch");
        assert_eq!(finish_recovery(resumed.recovery, &log).durable_batches, scanned.durable_batches);
    }

    #[test]
    fn checkpoints_with_and_without_a_high_watermark_are_compatible() {
        type ReleasedLayout = (StoredCheckpoint, Vec<TxnIndexChecksum>);
        let checkpoint = ReplicaCheckpoint {
            start: Offset(1),
            end: Offset(3),
            high_watermark: Offset(2),
            durable_batches: DurableBatchEnds::default(),
            epochs: LeaderEpochIndex::new(),
            producers: Vec::new(),
            tail: BatchFingerprint { base_offset: 2, epoch: 0, crc: 0 },
            aborted: Vec::new(),
        };
        let offsets_of =
            |bytes: &[u8]| ReplicaCheckpoint::decode(bytes).map(|it| (it.end.0, it.high_watermark.0));
        assert_eq!(offsets_of(&checkpoint.encode()), Some((3, 2)));
        let released: ReleasedLayout = postcard::from_bytes(&checkpoint.encode()).unwrap();
        assert_eq!(offsets_of(&postcard::to_vec(&released).unwrap()), Some((3, 0)));
    }

    #[test]
    fn a_log_stays_flushed_if_the_replay_misses_its_last_batches() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut log = log(dir.path());
        log.close().expect("the disk works");
        let recovered = finish_recovery(ReplicaRecovery::from_log_start(Offset::ZERO), &log);
        assert_eq!((recovered.log_end, recovered.flushed), (Offset(3), Offset(3)));
    }

    #[test]
    fn replay_derives_transaction_outcomes_from_markers() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut log = log(dir.path());
        // From offset 3 on, three producers begin transactions. Producer 7 aborts, and producer 8 commits.
        for (producer, marker) in [(7, None), (8, None), (9, None), (7, Some(0)), (8, Some(1))] {
            let builder = BatchBuilder::new(Codec::None).transactional();
            let builder = builder.idempotent(ProducerId(producer), ProducerEpoch(0), Sequence(0));
            let mut builder = if marker.is_some() { builder.control() } else { builder };
            builder.push(NOW, Some(&[0, 0, 0, marker.unwrap_or(0)]), Some(&[0; 6]), &[]);
            let batch = stamp(&builder.build(), log.end(), LeaderEpoch(2), None);
            let appended = log.append(&batch.header, batch.head(), batch.rest(), NOW);
            assert!(matches!(appended, Submitted::Done(Ok(_))), "the disk works");
        }
        let mut producers = Producers::new();
        let ended = log.batches_from(Offset::ZERO).filter_map(|batch| {
            let header = batch.unwrap().header;
            let ended = producers.observe(&header, log.content_of(&header).unwrap())?;
            Some((ended.producer_id.0, ended.first_offset.0..=ended.last_offset.0, ended.marker))
        });
        assert_eq!(
            ended.collect::<Vec<_>>(),
            [(7, 3..=6, TransactionMarker::Abort), (8, 4..=7, TransactionMarker::Commit)]
        );
        assert_eq!(producers.first_unstable_offset(), Some(Offset(5)));
        assert_eq!(scan_producers(&log, &LostOffsets::default()).unwrap(), producers);
        assert_eq!(
            replay(None, &mut log, &[]).unwrap().recovery.finish(log.end(), log.end()).producers,
            producers
        );
    }
}
