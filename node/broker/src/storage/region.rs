//! Adapters that let a connection send ranges of segment files as parts of a response, without reading them
//! into memory first.

use crate::storage::log::{FileRegion, ReadPlan};
use highwater_net_tcp::FilePart;
use std::any::Any;
use std::io;

/// A range of a segment file in a response. The connection reads the range only when the socket is ready for
/// it.
#[derive(Debug)]
pub struct RegionPart(pub FileRegion);

impl FilePart for RegionPart {
    fn len(&self) -> u64 {
        self.0.len as u64
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        read_at(&self.0, pos, buf).inspect_err(|error| self.0.report_read_error(error))
    }
}

/// Record batches in a reply to a follower. The peer connection reads them from the segment file only when the
/// follower is ready for them.
///
/// The batches are not committed, so the log may be truncated while they wait. That invalidates the part, and
/// the rest of it is sent as zeroes, as after a read error. The follower rejects the zeroes and fetches again.
/// The other partitions in the reply are not affected.
#[derive(Debug)]
pub struct FollowerPart(ReadPlan);

impl FollowerPart {
    /// Wraps a planned log read for sending to a follower, if it consists of exactly one file region. Returns
    /// any other plan as the error.
    pub fn new(plan: ReadPlan) -> Result<Self, ReadPlan> {
        if plan.regions.len() == 1 { Ok(Self(plan)) } else { Err(plan) }
    }
}

impl FilePart for FollowerPart {
    fn len(&self) -> u64 {
        self.0.bytes as u64
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        let read = read_at(&self.0.regions[0], pos, buf);
        let is_invalidated = self.0.is_invalidated();
        match read {
            Ok(read @ 1..) if !is_invalidated => return Ok(read),
            Err(error) if !is_invalidated => {
                self.0.regions[0].report_read_error(&error);
                tracing::error!(%error, "a segment cannot be read for a follower");
            }
            _ => {}
        }
        let zeroes = readable_len(&self.0.regions[0], pos, buf);
        buf[..zeroes].fill(0);
        Ok(zeroes)
    }
}

/// Returns the file region of `part` if the kernel can send it with `sendfile`: the file must be local, and a
/// follower's read plan must still be valid.
pub fn sendfile_region(part: &dyn FilePart) -> Option<&FileRegion> {
    let part: &dyn Any = part;
    let region = match (part.downcast_ref(), part.downcast_ref()) {
        (Some(RegionPart(region)), _) => region,
        (_, Some(FollowerPart(plan))) if !plan.is_invalidated() => &plan.regions[0],
        _ => return None,
    };
    region.is_local().then_some(region)
}

/// Returns how many bytes of `buf` the region can fill, starting at `pos` within the region.
fn readable_len(region: &FileRegion, pos: u64, buf: &[u8]) -> usize {
    let remaining = (region.len as u64).saturating_sub(pos);
    buf.len().min(usize::try_from(remaining).unwrap_or(0))
}

/// Reads from `pos` within the region. Fails if the file ends inside the region.
fn read_at(region: &FileRegion, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
    let len = readable_len(region, pos, buf);
    match region.file.handle()?.read_at(&mut buf[..len], region.from + pos)? {
        0 if len > 0 => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("{} ends before byte {}", region.file.path().display(), region.from + pos + 1),
        )),
        read => Ok(read),
    }
}
