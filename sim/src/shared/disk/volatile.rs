//! Simulated files that exist only in the page cache
//! ([`Disk::open_volatile`](highwater_broker::storage::disk::Disk::open_volatile)).
//!
//! Their operations suffer no injected faults and are not counted, because nothing waits for them.

use super::state::SimDisk;
use highwater_broker::storage::disk::{DiskFile, Submitted};
use std::io::{self, IoSlice};
use std::path::PathBuf;

/// A handle to a simulated file that is never synced. Its operations bypass fault injection.
#[derive(Debug)]
pub(super) struct VolatileFile {
    pub(super) disk: SimDisk,
    pub(super) path: PathBuf,
}

impl DiskFile for VolatileFile {
    fn append(&self, position: u64, parts: &[IoSlice<'_>]) -> Submitted<()> {
        self.disk.with_volatile(&self.path, |bytes| {
            let mut cursor = position as usize;
            for part in parts {
                bytes.resize(bytes.len().max(cursor + part.len()), 0);
                bytes[cursor..cursor + part.len()].copy_from_slice(part);
                cursor += part.len();
            }
        });
        Submitted::Done(Ok(()))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        Ok(self.disk.with_volatile(&self.path, |bytes| {
            let rest = bytes.get(position as usize..).unwrap_or_default();
            let count = rest.len().min(buf.len());
            buf[..count].copy_from_slice(&rest[..count]);
            count
        }))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.with_volatile(&self.path, |bytes| bytes.len() as u64))
    }

    fn sync(&self) -> Submitted<()> {
        Submitted::Done(Err(io::ErrorKind::Unsupported.into()))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.disk.with_volatile(&self.path, |bytes| bytes.resize(len as usize, 0));
        Ok(())
    }
}
