//! The `log-ends` file: a lower bound on each log's end offset, for recovery after a killed process.
//!
//! After a kill, the logs count as complete, because the page cache still has everything that was written. But
//! if a log's files were deleted or shortened after its recovery point, the log looks as if it never had those
//! records. The replica could become leader, and its followers would truncate their copies. This file lets
//! recovery detect that case.
//!
//! The file is never synced, and is trusted only while its page cache is intact. Each log has one slot, which
//! is overwritten after an append. To keep this cheap, all logs together are limited to about one write per
//! millisecond.

use crate::storage::disk::{Disk, DiskFile, read_exact_at};
use highwater_core::batch::crc32c;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The name of the log end offsets file in the data directory.
pub(super) const LOG_ENDS_FILE: &str = "log-ends";

/// The size of one log's slot in the `log-ends` file: topic id, partition, end offset and checksum. No slot
/// spans two pages, so a killed process cannot leave one partly written.
const SLOT_BYTES: usize = 32;
const CHECKSUM_POSITION: usize = 28;

/// The maximum size of the `log-ends` file that is read, enough for about 8 million partitions.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The burst size of the rate limit on writes to the `log-ends` file: the number of consecutive appends that
/// are recorded after an idle period.
const BURST_WRITES: i64 = 1000;

/// The `log-ends` file, which records a lower bound on each log's end offset. After a process is killed,
/// recovery uses it to detect segment files that were removed or shortened. See the [module](self). No other
/// lock of the log layer is acquired while its lock is held.
#[derive(Debug, Default)]
pub(super) struct LogEnds {
    table: Mutex<LogEndTable>,
    /// The state of the rate limit: the Unix millisecond up to which earlier writes have used the budget of one
    /// write per millisecond.
    used_until: AtomicI64,
}

/// The open `log-ends` file and the assignment of its slots to logs.
#[derive(Debug, Default)]
struct LogEndTable {
    /// The open `log-ends` file, or `None` if a disk error has disabled it.
    file: Option<Arc<dyn DiskFile>>,
    slots: SortedMap<TopicPartition, LogEndSlot>,
    free_slots: Vec<u64>,
    slot_count: u64,
}

/// One log's slot in the `log-ends` file: the slot's index, and the end offset last written to it.
#[derive(Clone, Copy, Debug)]
struct LogEndSlot {
    number: u64,
    end: Offset,
}

impl LogEnds {
    /// Opens the `log-ends` file, and clears it unless `is_trusted`. The file is trusted only if the previous
    /// process was killed and its page cache is intact.
    pub(super) fn open(disk: &dyn Disk, dir: &Path, is_trusted: bool) -> Self {
        let path = dir.join(LOG_ENDS_FILE);
        let table = disk.open_volatile(&path).and_then(|file| LogEndTable::read(file, is_trusted));
        let table = table.unwrap_or_else(|error| {
            tracing::debug!(path = %path.display(), %error, "log end offsets will not be recorded");
            // The file's content would be stale at the next start.
            let _ = disk.remove(&path);
            LogEndTable::default()
        });
        Self { table: Mutex::new(table), used_until: AtomicI64::new(0) }
    }

    /// Returns the end offset that the log is known to have reached, if one is recorded.
    pub(super) fn recorded_end(&self, tp: TopicPartition) -> Option<Offset> {
        self.table.lock().slots.get(&tp).map(|slot| slot.end)
    }

    /// Returns whether the rate limit allows another write to the `log-ends` file now, and consumes one permit
    /// if so. Two threads may get the same permit, which only costs an extra write.
    pub(super) fn try_acquire_permit(&self, now: Timestamp) -> bool {
        let used_until = self.used_until.load(Relaxed);
        let has_clock_regressed = used_until > now.0 + BURST_WRITES;
        if used_until >= now.0 && !has_clock_regressed {
            return false;
        }
        self.used_until.store(used_until.clamp(now.0 - BURST_WRITES, now.0) + 1, Relaxed);
        true
    }

    /// Records that the log has reached the offset `end`, after a successful append or a recovery.
    pub(super) fn record(&self, tp: TopicPartition, end: Offset) {
        let mut table = self.table.lock();
        if table.file.is_none() {
            return;
        }
        let number = match table.slots.get(&tp) {
            Some(slot) => slot.number,
            None => table.allocate_slot(),
        };
        table.slots.insert(tp, LogEndSlot { number, end });
        table.write(number, &encode(tp, end));
    }

    /// Lowers the log's recorded end offset to at most `end`. Must be called before the log is truncated.
    pub(super) fn lower(&self, tp: TopicPartition, end: Offset) {
        if self.recorded_end(tp).is_some_and(|recorded| recorded > end) {
            self.record(tp, end);
        }
    }

    /// Removes the log's recorded end offset from the `log-ends` file, and frees its space for another log.
    /// Must be called before the log is deleted or emptied.
    pub(super) fn remove(&self, tp: TopicPartition) {
        let mut table = self.table.lock();
        if let Some(slot) = table.slots.remove(&tp) {
            table.free_slots.push(slot.number);
            table.write(slot.number, &[0; SLOT_BYTES]);
        }
    }
}

impl LogEndTable {
    fn read(file: Arc<dyn DiskFile>, is_trusted: bool) -> io::Result<Self> {
        let mut len = file.len()?;
        if len > 0 && (!is_trusted || len > FILE_BYTES_MAX) {
            file.truncate(0)?;
            len = 0;
        }
        let mut bytes = vec![0; usize::try_from(len).expect("at most FILE_BYTES_MAX")];
        read_exact_at(&*file, &mut bytes, 0)?;
        let mut table = Self { file: Some(file), ..Self::default() };
        for (number, bytes) in (0..).zip(bytes.as_chunks::<SLOT_BYTES>().0) {
            table.slot_count += 1;
            match decode(bytes) {
                Some((tp, end)) => drop(table.slots.insert(tp, LogEndSlot { number, end })),
                None => table.free_slots.push(number),
            }
        }
        Ok(table)
    }

    fn allocate_slot(&mut self) -> u64 {
        self.free_slots.pop().unwrap_or_else(|| {
            self.slot_count += 1;
            self.slot_count - 1
        })
    }

    /// Writes one log's entry, `bytes`, at index `number` of the `log-ends` file. After a write error the file
    /// could overstate a log's end, so this discards the recorded ends of all logs. It truncates the file to
    /// zero, which needs no free space, and stops using the file if that fails too.
    fn write(&mut self, number: u64, bytes: &[u8; SLOT_BYTES]) {
        let Some(file) = &self.file else { return };
        if file.write_now(number * SLOT_BYTES as u64, bytes).is_err() {
            let emptied = file.truncate(0).is_ok().then(|| file.clone());
            *self = Self { file: emptied, ..Self::default() };
        }
    }
}

fn encode(tp: TopicPartition, end: Offset) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    bytes[..16].copy_from_slice(&tp.topic_id.0);
    bytes[16..20].copy_from_slice(&tp.partition.0.to_be_bytes());
    bytes[20..CHECKSUM_POSITION].copy_from_slice(&end.0.to_be_bytes());
    let checksum = crc32c(&bytes[..CHECKSUM_POSITION]);
    bytes[CHECKSUM_POSITION..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Decodes one log's entry in the `log-ends` file into its partition and end offset. Returns `None` if the
/// entry is unused or damaged.
fn decode(bytes: &[u8; SLOT_BYTES]) -> Option<(TopicPartition, Offset)> {
    if bytes[CHECKSUM_POSITION..] != crc32c(&bytes[..CHECKSUM_POSITION]).to_be_bytes() {
        return None;
    }
    let topic_id = TopicId(bytes[..16].try_into().ok()?);
    let partition = PartitionIndex(i32::from_be_bytes(bytes[16..20].try_into().ok()?));
    let end = Offset(i64::from_be_bytes(bytes[20..CHECKSUM_POSITION].try_into().ok()?));
    Some((TopicPartition { topic_id, partition }, end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;

    fn tp(n: u8) -> TopicPartition {
        TopicPartition { topic_id: TopicId([n; 16]), partition: PartitionIndex(i32::from(n)) }
    }

    #[test]
    fn recorded_ends_survive_only_a_killed_process() {
        let dir = tempfile::tempdir().unwrap();
        let open = |is_trusted| LogEnds::open(&RealDisk, dir.path(), is_trusted);
        let ends = open(false);
        (1..=3).for_each(|n| ends.record(tp(n), Offset(10)));
        ends.lower(tp(1), Offset(20));
        ends.lower(tp(2), Offset(5));
        ends.remove(tp(3));
        let recorded = |ends: &LogEnds| [1, 2, 3].map(|n| ends.recorded_end(tp(n)).map(|end| end.0));
        assert_eq!(recorded(&open(true)), [Some(10), Some(5), None]);

        open(true).record(tp(4), Offset(1));
        let len = std::fs::metadata(dir.path().join(LOG_ENDS_FILE)).unwrap().len();
        assert_eq!(len, 3 * SLOT_BYTES as u64, "a free slot is used again");
        assert_eq!(recorded(&open(false)), [None; 3]);
        assert_eq!(recorded(&open(true)), [None; 3]);
    }

    #[test]
    fn rate_limit_allows_a_burst_and_then_one_write_per_millisecond() {
        let ends = LogEnds::default();
        let permits = |now_ms| (0..5000).filter(|_| ends.try_acquire_permit(Timestamp(now_ms))).count();
        assert_eq!([permits(1_000_000), permits(1_000_000), permits(1_000_003)], [1000, 0, 3]);
        assert_eq!(
            [permits(5000), permits(5002)],
            [1, 1],
            "a clock that jumps backwards does not block writes"
        );
    }
}
