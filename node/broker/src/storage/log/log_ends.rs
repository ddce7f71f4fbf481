//! How far each log has reached at least, for a start after a killed process: the file `log-ends`.
//!
//! Such a start counts as complete, because the page cache has kept all that was written. But behind its recovery point, a log
//! that somebody has removed or shortened looks as if it never had more. It would lead, and its followers would cut their
//! copies. This file tells the two cases apart.
//!
//! The file is never synced, and is believed only while its page cache is still there. Each log has a slot in it, which is
//! written over after an append. To keep that cheap, all logs together get about one write in a millisecond.

use crate::storage::disk::{Disk, DiskFile, read_exact_at};
use highwater_core::batch::crc32c;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The file's name within the data directory.
pub(super) const LOG_ENDS_FILE: &str = "log-ends";

/// Topic id, partition, end and checksum. No slot spans two pages, so a killed process leaves none half written.
const SLOT_BYTES: usize = 32;
const CHECKSUM_AT: usize = 28;

/// About 8 million partitions.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// After a quiet time, so many appends in a row are noted.
const BURST: i64 = 1000;

/// See the [module](self). A leaf lock.
#[derive(Debug, Default)]
pub(super) struct LogEnds {
    table: Mutex<Table>,
    /// The millisecond up to which the notes so far have used the rate.
    used_until: AtomicI64,
}

#[derive(Debug, Default)]
struct Table {
    /// `None` if the disk refuses the file.
    file: Option<Arc<dyn DiskFile>>,
    slots: SortedMap<TopicPartition, Slot>,
    free: Vec<u64>,
    slot_count: u64,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    number: u64,
    end: Offset,
}

impl LogEnds {
    /// Opens the file. It is emptied unless the process that wrote it was killed, and has left its page cache.
    pub(super) fn open(disk: &dyn Disk, dir: &Path, is_believed: bool) -> Self {
        let path = dir.join(LOG_ENDS_FILE);
        let table = disk.open_volatile(&path).and_then(|file| Table::read(file, is_believed));
        let table = table.unwrap_or_else(|error| {
            tracing::debug!(path = %path.display(), %error, "the ends of logs are not noted");
            // What stays in it would be out of date at the next start.
            let _ = disk.remove(&path);
            Table::default()
        });
        Self { table: Mutex::new(table), used_until: AtomicI64::new(0) }
    }

    /// The offset that a log is known to have reached.
    pub(super) fn reached(&self, tp: TopicPartition) -> Option<Offset> {
        self.table.lock().slots.get(&tp).map(|slot| slot.end)
    }

    /// Whether the rate allows another note now. Two threads may take the same turn, which costs one write more.
    pub(super) fn take_turn(&self, now: Timestamp) -> bool {
        let used_until = self.used_until.load(Relaxed);
        let has_clock_gone_back = used_until > now.0 + BURST;
        if used_until >= now.0 && !has_clock_gone_back {
            return false;
        }
        self.used_until.store(used_until.clamp(now.0 - BURST, now.0) + 1, Relaxed);
        true
    }

    /// An append up to `end` has succeeded.
    pub(super) fn note(&self, tp: TopicPartition, end: Offset) {
        let mut table = self.table.lock();
        if table.file.is_none() {
            return;
        }
        let number = match table.slots.get(&tp) {
            Some(slot) => slot.number,
            None => table.take_slot(),
        };
        table.slots.insert(tp, Slot { number, end });
        table.write(number, &encode(tp, end));
    }

    /// To be called before a log is cut.
    pub(super) fn lower(&self, tp: TopicPartition, end: Offset) {
        if self.reached(tp).is_some_and(|reached| reached > end) {
            self.note(tp, end);
        }
    }

    /// To be called before a log is deleted or emptied.
    pub(super) fn forget(&self, tp: TopicPartition) {
        let mut table = self.table.lock();
        if let Some(slot) = table.slots.remove(&tp) {
            table.free.push(slot.number);
            table.write(slot.number, &[0; SLOT_BYTES]);
        }
    }
}

impl Table {
    fn read(file: Arc<dyn DiskFile>, is_believed: bool) -> io::Result<Self> {
        let mut len = file.len()?;
        if len > 0 && (!is_believed || len > FILE_BYTES_MAX) {
            file.truncate(0)?;
            len = 0;
        }
        let mut bytes = vec![0; usize::try_from(len).expect("at most FILE_BYTES_MAX")];
        read_exact_at(&*file, &mut bytes, 0)?;
        let mut table = Self { file: Some(file), ..Self::default() };
        for (number, bytes) in (0..).zip(bytes.as_chunks::<SLOT_BYTES>().0) {
            table.slot_count += 1;
            match decode(bytes) {
                Some((tp, end)) => drop(table.slots.insert(tp, Slot { number, end })),
                None => table.free.push(number),
            }
        }
        Ok(table)
    }

    fn take_slot(&mut self) -> u64 {
        self.free.pop().unwrap_or_else(|| {
            self.slot_count += 1;
            self.slot_count - 1
        })
    }

    /// After an error the file might claim more than a log has. So it is emptied, which needs no room, and begins anew.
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
    bytes[20..CHECKSUM_AT].copy_from_slice(&end.0.to_be_bytes());
    let checksum = crc32c(&bytes[..CHECKSUM_AT]);
    bytes[CHECKSUM_AT..].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// `None` for a slot that is free or damaged.
fn decode(bytes: &[u8; SLOT_BYTES]) -> Option<(TopicPartition, Offset)> {
    if bytes[CHECKSUM_AT..] != crc32c(&bytes[..CHECKSUM_AT]).to_be_bytes() {
        return None;
    }
    let topic_id = TopicId(bytes[..16].try_into().ok()?);
    let partition = PartitionIndex(i32::from_be_bytes(bytes[16..20].try_into().ok()?));
    let end = Offset(i64::from_be_bytes(bytes[20..CHECKSUM_AT].try_into().ok()?));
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
    fn notes_outlive_a_killed_process_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let open = |is_believed| LogEnds::open(&RealDisk, dir.path(), is_believed);
        let ends = open(false);
        (1..=3).for_each(|n| ends.note(tp(n), Offset(10)));
        ends.lower(tp(1), Offset(20));
        ends.lower(tp(2), Offset(5));
        ends.forget(tp(3));
        let reached = |ends: &LogEnds| [1, 2, 3].map(|n| ends.reached(tp(n)).map(|end| end.0));
        assert_eq!(reached(&open(true)), [Some(10), Some(5), None]);

        open(true).note(tp(4), Offset(1));
        let len = std::fs::metadata(dir.path().join(LOG_ENDS_FILE)).unwrap().len();
        assert_eq!(len, 3 * SLOT_BYTES as u64, "a free slot is used again");
        assert_eq!(reached(&open(false)), [None; 3]);
        assert_eq!(reached(&open(true)), [None; 3]);
    }

    #[test]
    fn a_burst_is_noted_whole_and_then_one_append_in_a_millisecond() {
        let ends = LogEnds::default();
        let turns = |at| (0..5000).filter(|_| ends.take_turn(Timestamp(at))).count();
        assert_eq!([turns(1_000_000), turns(1_000_000), turns(1_000_003)], [1000, 0, 3]);
        assert_eq!([turns(5000), turns(5002)], [1, 1], "a clock that went back stops no notes");
    }
}
