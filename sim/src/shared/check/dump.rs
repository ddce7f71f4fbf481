//! Logs as the oracles read them.
//!
//! A run reads each log many times, and most of it stays the same. So a [`LogReader`] remembers the batches that it has decoded, and
//! only compares their bytes with the segment file. A batch that is new, has moved or differs in any byte goes through the log's
//! index, its checksum and the decoder.

use super::records::ProducerOrder;
use crate::shared::disk::SimDisk;
use bytes::Bytes;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch::{self, BatchHeader};
use highwater_core::ids::Offset;
use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// One batch as it lies in a log.
#[derive(Clone, Debug)]
pub struct DumpedBatch {
    pub header: BatchHeader,
    /// All of it, header included.
    pub bytes: Bytes,
    /// The records' offsets and values.
    pub records: Vec<(i64, Bytes)>,
    /// The key and offset of each record that has a key, and whether it is a tombstone. Markers have none.
    pub keys: Vec<(Bytes, i64, bool)>,
}

impl PartialEq for DumpedBatch {
    /// The header and the records follow from the bytes.
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl DumpedBatch {
    pub(crate) fn read(log: &Log, header: BatchHeader) -> Result<Self, Box<dyn Error>> {
        let bytes =
            Bytes::from(log.read_batch(header.base_offset)?.ok_or("a batch that was listed is gone")?);
        Self::of(header, bytes)
    }

    pub(crate) fn of(header: BatchHeader, bytes: Bytes) -> Result<Self, Box<dyn Error>> {
        if !batch::crc_holds(&bytes) {
            return Err(format!("O41: the batch at offset {} has a bad checksum", header.base_offset).into());
        }
        let mut records = Vec::new();
        let mut keys = Vec::new();
        for record in batch::records(&bytes)? {
            let record = record?;
            if let Some(key) = record.key
                && !header.attributes.is_control()
            {
                keys.push((key, record.offset.0, record.value.is_none()));
            }
            records.push((record.offset.0, record.value.unwrap_or_default()));
        }
        Ok(Self { header, bytes, records, keys })
    }
}

/// A log at one moment.
#[derive(Clone, Debug, Default)]
pub struct LogDump {
    /// The log start.
    pub start: i64,
    /// The log end.
    pub end: i64,
    /// What the log says is flushed.
    pub flushed: i64,
    /// Whether a write or sync has failed, or the outcome of an append is owed: what lies behind the end is unknown.
    pub is_tail_unknown: bool,
    /// The batches that reach into the log, in order.
    pub batches: Vec<Arc<DumpedBatch>>,
}

impl LogDump {
    /// The offsets and values of the records from the log start on.
    pub fn records(&self) -> impl Iterator<Item = &(i64, Bytes)> {
        let records = self.batches.iter().flat_map(|batch| &batch.records);
        records.filter(|(offset, _)| *offset >= self.start)
    }

    /// The batches that begin at one of these offsets.
    pub fn batches_within(&self, offsets: Range<i64>) -> &[Arc<DumpedBatch>] {
        let place = |offset: i64| self.batches.partition_point(|batch| batch.header.base_offset.0 < offset);
        &self.batches[place(offsets.start)..place(offsets.end.max(offsets.start))]
    }
}

/// A batch with its position in its segment.
type PlacedBatch = (u64, Arc<DumpedBatch>);

/// Reads one log of one process again and again.
#[derive(Debug, Default)]
pub struct LogReader {
    /// The batches of the last dump.
    known: Vec<PlacedBatch>,
    /// How many of them [`LogReader::unjudged`] has handed out.
    judged: usize,
    /// What those say about the producers.
    order: ProducerOrder,
}

impl LogReader {
    /// Reads a partition's log.
    pub fn dump(&mut self, partition: &Partition, disk: &SimDisk) -> Result<LogDump, String> {
        let dump = partition.inspect(|_, log| self.read(log, disk)).map_err(|broken| broken.to_string())?;
        dump.map_err(|error| format!("{}: the log does not read: {error}", partition.topic()))
    }

    /// Reads the metadata log.
    pub fn dump_metadata(&mut self, log: &Log, disk: &SimDisk) -> Result<LogDump, String> {
        self.read(log, disk).map_err(|error| format!("the metadata log does not read: {error}"))
    }

    /// The batches that were appended since the last call, and what the batches before them say about the producers. After any
    /// other change of the log, these are all batches. `dump` is the last one that this reader has made.
    pub fn unjudged<'a>(&mut self, dump: &'a LogDump) -> (&'a [Arc<DumpedBatch>], &mut ProducerOrder) {
        assert_eq!(dump.batches.len(), self.known.len(), "the dump is the last one");
        let judged = std::mem::replace(&mut self.judged, dump.batches.len());
        (&dump.batches[judged..], &mut self.order)
    }

    fn read(&mut self, log: &Log, disk: &SimDisk) -> Result<LogDump, Box<dyn Error>> {
        let end = log.settled_end();
        let found = self.batches(log, disk, end)?;
        let unchanged = self.known.iter().zip(&found).take_while(|(old, new)| Arc::ptr_eq(&old.1, &new.1));
        if unchanged.count() < self.judged {
            self.judged = 0;
            self.order = ProducerOrder::default();
        }
        self.known = found;
        Ok(LogDump {
            start: log.log_start().0,
            end: end.0,
            flushed: log.flushed_through().0,
            is_tail_unknown: log.poisoned().is_some() || log.pending().is_some(),
            batches: self.known.iter().map(|(_, batch)| batch.clone()).collect(),
        })
    }

    fn batches(&self, log: &Log, disk: &SimDisk, end: Offset) -> Result<Vec<PlacedBatch>, Box<dyn Error>> {
        let mut found: Vec<PlacedBatch> = Vec::with_capacity(self.known.len());
        let mut known = self.known.iter().peekable();
        let mut bases = log.segments().map(|segment| segment.base).peekable();
        let mut file = Vec::new();
        for located in log.batches_from(log.log_start()) {
            let located = located?;
            let offset = located.header.base_offset;
            if offset >= end {
                break;
            }
            if found.last().is_some_and(|(_, last)| last.header.last_offset() >= offset) {
                return Err(format!("O41: the batch at offset {offset} is out of order").into());
            }
            if let Some(base) = std::iter::from_fn(|| bases.next_if(|base| *base <= offset)).last() {
                disk.peek(&segment_path(log, base), &mut file);
            }
            while known.next_if(|(_, batch)| batch.header.base_offset < offset).is_some() {}
            let on_disk = file.get(located.position as usize..located.end() as usize);
            let same =
                known.next_if(|(at, batch)| *at == located.position && on_disk == Some(&batch.bytes[..]));
            found.push(match same {
                Some(same) => same.clone(),
                None => (located.position, Arc::new(DumpedBatch::read(log, located.header)?)),
            });
        }
        Ok(found)
    }
}

/// The file of the segment that begins at `base`.
pub fn segment_path(log: &Log, base: Offset) -> PathBuf {
    log.dir().join(format!("{:020}.log", base.0))
}
