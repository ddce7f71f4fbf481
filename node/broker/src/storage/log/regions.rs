//! Reads the file regions of a [`ReadPlan`](super::ReadPlan) into memory, and verifies the batches there.

use super::error::Corruption;
use super::file::FileRegion;
use bytes::{Bytes, BytesMut};
use highwater_core::batch::parse_replicated_batches;
use highwater_core::ids::Offset;
use std::io;

/// Whether a client waits for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPriority {
    Foreground,
    /// The read yields the device and the page cache to clients.
    Background,
}

/// Reads `regions` into one buffer, without verifying them. May block on disk I/O. A region whose data is lost
/// becomes unverified, so that its next reader reports the damage.
pub(crate) fn read_regions(regions: &[FileRegion], priority: ReadPriority) -> io::Result<Bytes> {
    let mut bytes = BytesMut::zeroed(regions.iter().map(|region| region.len).sum());
    let mut filled = 0;
    for region in regions {
        let buf = &mut bytes[filled..filled + region.len];
        let read = match priority {
            ReadPriority::Foreground => region.read_into(buf),
            ReadPriority::Background => region.read_in_background(buf),
        };
        read.inspect_err(|error| region.report_read_error(error))?;
        filled += region.len;
    }
    Ok(bytes.freeze())
}

/// Returns the location of the first corrupt batch in `bytes`, which [`read_regions`] has read from `regions`.
/// The result is only a suspicion until [`Log::confirm_damage`](super::Log::confirm_damage) confirms it and
/// determines the lost offsets.
pub(crate) fn find_corruption(regions: &[FileRegion], bytes: &Bytes) -> Option<Corruption> {
    let error = parse_replicated_batches(bytes).err()?;
    let mut index = error.position;
    for region in regions {
        if index < region.len {
            return Some(Corruption {
                path: region.file.path(),
                position: region.from + index as u64,
                offset: Offset(-1),
                cause: error.reason.to_owned(),
            });
        }
        index -= region.len;
    }
    unreachable!("the regions cover all bytes that were read from them")
}
