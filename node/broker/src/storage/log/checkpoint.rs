//! Recovery points: how much of each log is known to be durable, stored in one checksummed file for each data
//! directory.
//!
//! The file is also the clean-shutdown marker. It records whether the last process shut down cleanly, and which
//! page cache it wrote to. It is rewritten as "not clean" before any log is opened (ST-02). Every write
//! replaces the entire file atomically: write a new file, sync, rename, sync the directory. A lost file does
//! not reset the points to zero; it is [rebuilt](super::rebuilding) from the logs.

use super::data_dir::LOCK_FILE;
use super::error::{Corruption, LogError};
use super::log_ends::LogEnds;
use crate::storage::disk::{Disk, read_all, replace_file};
use highwater_core::batch::crc32c;
use highwater_core::ids::{BrokerEpoch, Offset, TopicPartition};
use highwater_core::journal::LogPosition;
use highwater_core::sorted::SortedMap;
use highwater_core::{guard, planted};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The name of the recovery points file in the data directory.
pub(crate) const RECOVERY_POINTS_FILE: &str = "recovery-points";

const MAGIC: &[u8; 8] = b"HWPOINTS";
/// The format version of the recovery points file. Version 2 added the broker epoch at the end.
const VERSION: u8 = 2;
const HEADER_BYTES: usize = 13;
/// The maximum size of the recovery points file that is read, enough for about 5 million partitions.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The placeholder that a rebuilt recovery points file stores instead of a page cache id. The next start then
/// reports damage in a log instead of truncating it as the result of a power loss.
const REBUILT_PAGE_CACHE_ID: &str = "rebuilt";

/// The persisted state of one log: its start offset, and how far it is flushed and compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPoint {
    /// The log start offset. Records below it were deleted.
    pub log_start: Offset,
    /// The offset below which all records are durable. Missing or invalid data below it is corruption, never a
    /// torn tail.
    pub flushed: Offset,
    /// The file position up to which the log is durable. It is stored in addition to the flushed offset because
    /// batch checksums do not cover offsets, so an offset on disk may be corrupt undetected.
    pub position: LogPosition,
    /// The offset below which the log has been compacted, if the topic's cleanup policy includes compaction.
    pub cleaned: Offset,
}

impl RecoveryPoint {
    /// Whether any retained record is known to be synced. A reset raises `flushed` without a sync.
    pub(super) fn has_flushed_records(&self) -> bool {
        self.flushed > self.log_start
    }
}

/// Describes how the previous process on this data directory ended, and whether its writes can have been lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastRun {
    /// Whether the previous process shut down cleanly, after flushing everything.
    pub was_clean: bool,
    /// Whether the page cache that the previous process wrote to is known to still exist: the machine did not
    /// reboot, the volume stayed mounted, and this directory is not a copy. `false` if the system cannot
    /// identify its page cache, or if recovery from an earlier power loss did not finish. Always `true` if the
    /// recovery points were rebuilt.
    pub is_page_cache_intact: bool,
    /// The broker epoch under which the directory's data was written, or `None` if some of that data may have
    /// been lost (KIP-966).
    pub broker_epoch: Option<BrokerEpoch>,
    /// The broker epoch stored in the recovery points file, even if data may have been lost since it was
    /// stored.
    pub known_epoch: Option<BrokerEpoch>,
}

impl LastRun {
    /// Returns whether everything that the previous process wrote is still present, because it shut down
    /// cleanly or its page cache is intact.
    pub(crate) const fn are_writes_intact(&self) -> bool {
        self.was_clean || self.is_page_cache_intact
    }
}

/// The decoded content of the recovery points file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct RecoveryPointsFile {
    is_clean: bool,
    page_cache_id: String,
    points: SortedMap<TopicPartition, RecoveryPoint>,
    /// The epoch of this broker's last registration. Cleared when unflushed data may have been lost.
    broker_epoch: Option<BrokerEpoch>,
}

/// The recovery points of all logs in a data directory, shared by those logs. No lock outside this type is
/// acquired while one of its locks is held.
#[derive(Debug)]
pub struct RecoveryPoints {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The id of the operating system's page cache that this process writes to. If the next start finds the
    /// same id, no unsynced write was lost.
    page_cache_id: String,
    content: Mutex<RecoveryPointsFile>,
    /// The flushed offset of each log as last written to the file. The lock is held during a write, so that
    /// older content never replaces newer content.
    persisted_flushed: Mutex<SortedMap<TopicPartition, Offset>>,
    /// Whether the file may still contain the recovery point of a deleted log.
    has_unsaved_removal: AtomicBool,
    /// The end offsets that the logs are known to have reached, which may be after their recovery points.
    pub(super) log_ends: LogEnds,
}

impl RecoveryPoints {
    /// Writes the initial recovery points file of a new data directory.
    pub(super) fn create(disk: Arc<dyn Disk>, dir: &Path) -> Result<(), LogError> {
        let path = dir.join(RECOVERY_POINTS_FILE);
        let bytes = encode(&RecoveryPointsFile { is_clean: true, ..RecoveryPointsFile::default() });
        replace_file(&*disk, &path, &bytes).map_err(LogError::io("write", &path))
    }

    /// Writes a recovery points file with the rebuilt `points`, to replace a lost file. It contains no broker
    /// epoch, so the cluster treats the last shutdown as unclean.
    pub(super) fn create_with(
        disk: &dyn Disk,
        dir: &Path,
        points: SortedMap<TopicPartition, RecoveryPoint>,
    ) -> Result<(), LogError> {
        let path = dir.join(RECOVERY_POINTS_FILE);
        let bytes = encode(&RecoveryPointsFile {
            page_cache_id: REBUILT_PAGE_CACHE_ID.to_owned(),
            points,
            ..RecoveryPointsFile::default()
        });
        replace_file(disk, &path, &bytes).map_err(LogError::io("write", &path))
    }

    /// Reads the previous version of the recovery points, which [`replace_file`] leaves in the `.new` file.
    /// Returns an empty map if that file is missing or damaged.
    pub(super) fn read_previous(disk: &dyn Disk, dir: &Path) -> SortedMap<TopicPartition, RecoveryPoint> {
        let path = dir.join(RECOVERY_POINTS_FILE).with_extension("new");
        read_content(disk, &path).map(|content| content.points).unwrap_or_default()
    }

    /// Reads the recovery points file and immediately rewrites it as "not clean". Also returns how the previous
    /// process ended.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<(Arc<Self>, LastRun), LogError> {
        let path = dir.join(RECOVERY_POINTS_FILE);
        let mut content = read_content(&*disk, &path)?;
        let page_cache_id = disk
            .page_cache_id_beside(&dir.join(LOCK_FILE))
            .map_err(LogError::io("identify the page cache of", dir))?;
        let mut last_run = LastRun {
            was_clean: content.is_clean,
            is_page_cache_intact: !page_cache_id.is_empty() && page_cache_id == content.page_cache_id,
            broker_epoch: content.broker_epoch,
            known_epoch: content.broker_epoch,
        };
        let was_killed = !last_run.was_clean && last_run.is_page_cache_intact;
        let log_ends = LogEnds::open(&*disk, dir, was_killed);
        // A rebuilt file gives no evidence of a power loss, so damage in a log is reported instead of truncated
        // as a torn tail.
        last_run.is_page_cache_intact |= content.page_cache_id == REBUILT_PAGE_CACHE_ID;
        let is_complete = guard!(LostTailEndsLife, last_run.are_writes_intact());
        if !is_complete {
            // Unflushed data may be lost, and that remains true however this process ends.
            (content.broker_epoch, last_run.broker_epoch) = (None, None);
        }
        let needs_recovery =
            planted!(PageCacheAfterRecovery, false, !content.is_clean && !last_run.is_page_cache_intact);
        content.is_clean = false;
        if !needs_recovery {
            content.page_cache_id.clone_from(&page_cache_id);
        }
        let content = Mutex::new(content);
        let points = Self {
            disk,
            path,
            page_cache_id,
            content,
            persisted_flushed: Mutex::default(),
            has_unsaved_removal: AtomicBool::new(false),
            log_ends,
        };
        points.write()?;
        Ok((Arc::new(points), last_run))
    }

    /// Reads each log's recovery point, and whether the last shutdown was clean. Modifies nothing, so it can
    /// inspect a directory that another process is using.
    pub fn read(
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<(SortedMap<TopicPartition, RecoveryPoint>, bool), LogError> {
        let content = read_content(disk, &dir.join(RECOVERY_POINTS_FILE))?;
        Ok((content.points, content.is_clean))
    }

    /// Records that every log has been opened and its torn tail truncated.
    ///
    /// Later writes of the `recovery-points` file then store the id of the operating system's current page
    /// cache. If the next start finds the same id, it concludes that no unsynced write was lost, and treats a
    /// damaged tail as corruption. So do not call this earlier: a crash during recovery leaves torn tails that
    /// the next start must still truncate.
    pub(crate) fn mark_logs_recovered(&self) {
        self.content.lock().page_cache_id.clone_from(&self.page_cache_id);
    }

    /// Persists the broker epoch under which this process writes from now on. The epoch is durable on return. A
    /// crash before that counts as an unclean shutdown.
    pub(crate) fn persist_broker_epoch(&self, epoch: BrokerEpoch) -> Result<(), LogError> {
        if self.content.lock().broker_epoch.replace(epoch) == Some(epoch) {
            return Ok(());
        }
        self.write()
    }

    /// Returns the recovery point of a log, or `None` if it has none, for example because the previous process
    /// created the log after its last write of the file.
    pub(crate) fn point(&self, tp: TopicPartition) -> Option<RecoveryPoint> {
        self.content.lock().points.get(&tp).copied()
    }

    /// Returns the recovery points of all logs.
    pub fn all(&self) -> Vec<(TopicPartition, RecoveryPoint)> {
        self.content.lock().points.iter().map(|(tp, point)| (*tp, *point)).collect()
    }

    /// Sets a log's recovery point in memory. [`RecoveryPoints::write`] persists it.
    pub fn set(&self, tp: TopicPartition, point: RecoveryPoint) {
        self.content.lock().points.insert(tp, point);
    }

    /// Sets a log's recovery point and writes the file. If the write fails, the previous point stays in effect, so
    /// that a reopened log creates no segment at an offset that the file does not record.
    pub(super) fn set_durably(&self, tp: TopicPartition, point: RecoveryPoint) -> Result<(), LogError> {
        let mut persisted_flushed = self.persisted_flushed.lock();
        let previous = self.content.lock().points.insert(tp, point);
        self.write_locked(&mut persisted_flushed).inspect_err(|_| self.set(tp, previous.unwrap_or_default()))
    }

    /// Removes the recovery point and the recorded end offset of a deleted log.
    pub fn remove(&self, tp: TopicPartition) {
        if self.content.lock().points.remove(&tp).is_some() {
            self.has_unsaved_removal.store(true, SeqCst);
        }
        self.log_ends.remove(tp);
    }

    /// Writes the file if it may still contain the recovery point of a deleted log. After a crash, such a point
    /// would make a new, empty log of the same partition look corrupt. A full disk is no error, because deleting
    /// logs must be able to free it.
    pub(super) fn save_removals(&self) -> Result<(), LogError> {
        // Lock first, so that a concurrent caller does not return before this write is durable.
        let mut persisted_flushed = self.persisted_flushed.lock();
        if !self.has_unsaved_removal.swap(false, SeqCst) {
            return Ok(());
        }
        let written = self
            .write_locked(&mut persisted_flushed)
            .inspect_err(|_| self.has_unsaved_removal.store(true, SeqCst));
        written.or_else(|error| if error.is_disk_full() { Ok(()) } else { Err(error) })
    }

    /// Like [`RecoveryPoints::save_removals`], but only if the file contains a recovery point of `tp`.
    pub(super) fn save_removal_of(&self, tp: TopicPartition) -> Result<(), LogError> {
        let is_in_file = self.persisted_flushed.lock().contains_key(&tp);
        if is_in_file { self.save_removals() } else { Ok(()) }
    }

    /// Replaces the file with the recovery points in memory. The file is durable on return.
    pub fn write(&self) -> Result<(), LogError> {
        self.write_locked(&mut self.persisted_flushed.lock())
    }

    fn write_locked(
        &self,
        persisted_flushed: &mut SortedMap<TopicPartition, Offset>,
    ) -> Result<(), LogError> {
        let (bytes, flushed) = {
            let content = self.content.lock();
            let flushed = content.points.iter().map(|(tp, point)| (*tp, point.flushed)).collect();
            (encode(&content), flushed)
        };
        replace_file(&*self.disk, &self.path, &bytes).map_err(LogError::io("write", &self.path))?;
        *persisted_flushed = flushed;
        Ok(())
    }

    /// Writes the recovery points file, unless it already records that the log is flushed up to `end`.
    pub(super) fn ensure_flushed(&self, tp: TopicPartition, end: Offset) -> Result<(), LogError> {
        let mut persisted_flushed = self.persisted_flushed.lock();
        if persisted_flushed.get(&tp).is_some_and(|flushed| *flushed >= end) {
            return Ok(());
        }
        self.write_locked(&mut persisted_flushed)
    }

    /// Writes the file with the clean-shutdown marker set. This is the last write of a process, after it has
    /// flushed every log and updated its recovery point.
    pub(super) fn write_clean(&self) -> Result<(), LogError> {
        self.content.lock().is_clean = true;
        let written = self.write();
        self.content.lock().is_clean = false;
        written
    }

    /// Durably lowers a log's recovery point: its flushed offset to at most `flushed`, and its start and
    /// compacted offsets to at most `end`. Does nothing if neither the flushed offset nor the start offset is
    /// higher. Must be called before the log is truncated below the point, so that a crash between the two
    /// steps does not look like lost records.
    pub(super) fn lower(&self, tp: TopicPartition, flushed: Offset, end: Offset) -> Result<(), LogError> {
        {
            let mut content = self.content.lock();
            match content.points.get_mut(&tp) {
                Some(point) if point.flushed > flushed || point.log_start > end => {
                    point.flushed = point.flushed.min(flushed);
                    point.position = point.position.min(LogPosition::start_of(flushed));
                    point.log_start = point.log_start.min(end);
                    point.cleaned = point.cleaned.min(end);
                }
                _ => return Ok(()),
            }
        }
        self.write()
    }
}

fn read_content(disk: &dyn Disk, path: &Path) -> Result<RecoveryPointsFile, LogError> {
    let bytes = match read_all(disk, path, FILE_BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(corrupt(path, "the file is gone"));
        }
        Err(e) => return Err(LogError::unreadable(path, 0, Offset(-1), e)),
    };
    decode(&bytes).map_err(|cause| corrupt(path, cause))
}

fn corrupt(path: &Path, cause: &str) -> LogError {
    LogError::Corrupt(Corruption {
        path: path.to_owned(),
        position: 0,
        offset: Offset(-1),
        cause: cause.to_owned(),
    })
}

fn encode(content: &RecoveryPointsFile) -> Vec<u8> {
    let body = postcard::to_vec(content).expect("maps, numbers and strings always encode");
    let mut out = Vec::with_capacity(HEADER_BYTES + body.len());
    out.extend_from_slice(MAGIC);
    out.push(VERSION);
    out.extend_from_slice(&crc32c(&body).to_be_bytes());
    out.extend_from_slice(&body);
    out
}

fn decode(bytes: &[u8]) -> Result<RecoveryPointsFile, &'static str> {
    let Some((header, body)) = bytes.split_at_checked(HEADER_BYTES) else {
        return Err("the file is too short");
    };
    if header[..8] != MAGIC[..] {
        return Err("the file is of another kind");
    }
    if !matches!(header[8], 1 | VERSION) {
        return Err("the file is of another version");
    }
    if header[9..] != crc32c(body).to_be_bytes() {
        return Err("the checksum does not match");
    }
    let content = match header[8] {
        1 => postcard::from_bytes(&[body, &[0]].concat()),
        _ => postcard::from_bytes(body),
    };
    content.map_err(|_| "the content does not parse")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use highwater_core::ids::{PartitionIndex, TopicId};

    fn tp(n: u8) -> TopicPartition {
        TopicPartition { topic_id: TopicId([n; 16]), partition: PartitionIndex(i32::from(n)) }
    }

    fn point(offset: i64) -> RecoveryPoint {
        RecoveryPoint { flushed: Offset(offset), ..RecoveryPoint::default() }
    }

    #[test]
    fn only_an_orderly_shutdown_is_clean() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let _lock = disk.lock(&dir.path().join(LOCK_FILE)).unwrap();
        RecoveryPoints::create(disk.clone(), dir.path()).unwrap();
        let (points, last) = RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        assert!(last.was_clean);
        points.set(tp(1), point(10));
        points.write().unwrap();

        let (points, last) = RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        assert!(!last.was_clean, "the marker is cleared before any log is opened");
        assert!(last.is_page_cache_intact);
        assert_eq!(points.point(tp(1)), Some(point(10)));
        points.write_clean().unwrap();

        let (_, last) = RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        assert!(last.was_clean);
        let (_, last) = RecoveryPoints::open(disk, dir.path()).unwrap();
        assert!(!last.was_clean);
    }

    #[test]
    fn broker_epoch_is_retained_until_data_may_be_lost() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let _lock = disk.lock(&dir.path().join(LOCK_FILE)).unwrap();
        RecoveryPoints::create(disk.clone(), dir.path()).unwrap();
        let open = || RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        let (points, last) = open();
        assert_eq!(last.broker_epoch, None);
        points.persist_broker_epoch(BrokerEpoch(7)).unwrap();
        let (points, last) = open();
        assert_eq!(last.broker_epoch, Some(BrokerEpoch(7)), "the process died, the machine did not");
        points.write_clean().unwrap();
        assert_eq!(open().1.broker_epoch, Some(BrokerEpoch(7)));

        // Simulate a machine crash: the next boot has a different page cache.
        points.content.lock().page_cache_id = "another boot".to_owned();
        points.write().unwrap();
        assert_eq!(open().1.broker_epoch, None);
        assert_eq!(open().1.broker_epoch, None, "a cleared epoch stays cleared");
    }

    #[test]
    fn files_of_version_1_are_read() {
        let mut old = encode(&RecoveryPointsFile { is_clean: true, ..RecoveryPointsFile::default() });
        assert_eq!(old.pop(), Some(0), "no broker epoch");
        old[8] = 1;
        let crc = crc32c(&old[HEADER_BYTES..]).to_be_bytes();
        old[9..HEADER_BYTES].copy_from_slice(&crc);
        assert!(decode(&old).is_ok_and(|content| content.is_clean && content.broker_epoch.is_none()));
    }

    #[test]
    fn a_lost_or_damaged_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let missing = RecoveryPoints::open(disk.clone(), dir.path()).unwrap_err();
        assert!(missing.to_string().contains("the file is gone"), "{missing}");

        RecoveryPoints::create(disk.clone(), dir.path()).unwrap();
        let (points, _) = RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        points.set(tp(1), point(10));
        points.write().unwrap();
        let path = dir.path().join(RECOVERY_POINTS_FILE);
        let good = std::fs::read(&path).unwrap();
        for index in 0..good.len() {
            let mut bad = good.clone();
            bad[index] ^= 0x10;
            assert!(decode(&bad).is_err(), "a flipped bit in byte {index} is not detected");
            assert!(decode(&good[..index]).is_err(), "a file truncated at {index} is not detected");
        }
    }

    #[test]
    fn lowering_a_recovery_point_is_durable() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        RecoveryPoints::create(disk.clone(), dir.path()).unwrap();
        let (points, _) = RecoveryPoints::open(disk.clone(), dir.path()).unwrap();
        points.set(tp(1), point(10));
        points.set(tp(2), point(20));
        points.write().unwrap();
        points.lower(tp(2), Offset(15), Offset(17)).unwrap();
        let (points, _) = RecoveryPoints::open(disk, dir.path()).unwrap();
        assert_eq!(points.all(), [(tp(1), point(10)), (tp(2), point(15))]);
    }
}
