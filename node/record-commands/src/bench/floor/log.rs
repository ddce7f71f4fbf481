//! A partition of the floor: batches in anonymous files, and an index of their positions.

use highwater_core::batch::BatchHeader;
use highwater_os::os;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

/// Long runs must not fill the disk: a partition keeps what the topic of `highwater bench` keeps on a broker.
const SEGMENT_BYTES: u64 = super::super::target::SEGMENT_BYTES;
const SEGMENTS_MAX: usize = (super::super::target::RETENTION_BYTES / SEGMENT_BYTES) as usize + 1;

/// Whole batches in a file.
pub(super) struct FileRange {
    pub(super) file: Arc<File>,
    pub(super) from: u64,
    pub(super) len: usize,
}

#[derive(Default)]
pub(super) struct Log {
    segments: VecDeque<Segment>,
    start: i64,
    end: i64,
}

struct Segment {
    file: Arc<File>,
    /// Where each batch ends: its next offset, and its next byte.
    ends: Vec<(i64, u64)>,
}

impl Segment {
    fn end(&self) -> (i64, u64) {
        self.ends.last().copied().unwrap_or_default()
    }
}

impl Log {
    pub(super) const fn start(&self) -> i64 {
        self.start
    }

    pub(super) const fn end(&self) -> i64 {
        self.end
    }

    /// Appends a batch with one system call, and returns its base offset.
    pub(super) fn append(&mut self, dir: &Path, batch: &[u8]) -> io::Result<i64> {
        let header =
            BatchHeader::parse(batch).map_err(|_| io::Error::other("a record batch has no header"))?;
        if self.segments.back().is_none_or(|last| last.end().1 >= SEGMENT_BYTES) {
            self.roll(dir)?;
        }
        let segment = self.segments.back_mut().expect("one was just added");
        let (base, position) = (self.end, segment.end().1);
        let stamp = base.to_be_bytes();
        let parts = [IoSlice::new(&stamp), IoSlice::new(&batch[stamp.len()..])];
        if os::write_vectored_at(segment.file.as_fd(), &parts, position)? < batch.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.end += i64::from(header.last_offset_delta.max(0)) + 1;
        segment.ends.push((self.end, position + batch.len() as u64));
        Ok(base)
    }

    fn roll(&mut self, dir: &Path) -> io::Result<()> {
        self.segments.push_back(Segment { file: tempfile::tempfile_in(dir)?.into(), ends: Vec::new() });
        if self.segments.len() > SEGMENTS_MAX
            && let Some(oldest) = self.segments.pop_front()
        {
            self.start = oldest.end().0;
        }
        Ok(())
    }

    /// Returns the batch that holds `offset`, and as many following batches of its file as `bytes_max` allows.
    pub(super) fn read(&self, offset: i64, bytes_max: u64) -> Option<FileRange> {
        let Segment { file, ends } = self.segments.iter().find(|segment| offset < segment.end().0)?;
        let first = ends.partition_point(|(next, _)| *next <= offset);
        let from = first.checked_sub(1).map_or(0, |before| ends[before].1);
        let fitting = ends.partition_point(|(_, end)| *end <= from + bytes_max);
        let until = ends[fitting.max(first + 1) - 1].1;
        Some(FileRange { file: file.clone(), from, len: (until - from) as usize })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec, records};
    use highwater_core::time::Timestamp;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_read_gives_whole_batches_with_their_offsets() {
        let dir = tempfile::tempdir().unwrap();
        let mut builder = BatchBuilder::new(Codec::None);
        (0..3).for_each(|_| builder.push(Timestamp(1), None, Some(b"value"), &[]));
        let (batch, mut log) = (builder.build().bytes().clone(), Log::default());
        let bases: Vec<_> = (0..4).map(|_| log.append(dir.path(), &batch).unwrap()).collect();
        assert_eq!((bases, log.end()), (vec![0, 3, 6, 9], 12));

        let size = batch.len() as u64;
        let position =
            |offset, bytes_max| log.read(offset, bytes_max).map(|read| (read.from, read.len as u64));
        assert_eq!(position(4, 3 * size - 1), Some((size, 2 * size)));
        assert_eq!(position(0, 1), Some((0, size)), "the first batch is always whole");
        assert_eq!(position(12, size), None);

        let last = log.read(11, size).unwrap();
        let mut bytes = vec![0; last.len];
        last.file.read_exact_at(&mut bytes, last.from).unwrap();
        let offsets: Vec<_> =
            records(&bytes.into()).unwrap().map(|record| record.unwrap().offset.0).collect();
        assert_eq!(offsets, [9, 10, 11]);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0, "the files have no names");
    }
}
