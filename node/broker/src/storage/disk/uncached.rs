//! A file wrapper for large background reads, which keeps them from evicting other data from the page cache.

use super::{DiskFile, Submitted};
use std::io::{self, IoSlice};
use std::sync::Arc;

/// Wraps `file` so that every read uses [`DiskFile::read_passing_at`] and adds nothing to the page cache. The
/// file should have its own descriptor, because the read hints apply to all users of a descriptor.
pub(crate) fn with_uncached_reads(file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
    Arc::new(UncachedReadFile(file))
}

#[derive(Debug)]
struct UncachedReadFile(Arc<dyn DiskFile>);

impl DiskFile for UncachedReadFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        self.0.append(position, parts)
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_passing_at(buf, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn sync(&self) -> Submitted<()> {
        self.0.sync()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.truncate(len)
    }
}
