//! Segment files as parts of answers.

use crate::storage::log::{FileRegion, ReadPlan};
use highwater_net_tcp::FilePart;
use std::any::Any;
use std::io;

/// A stretch of a segment file that the connection reads when its peer can take it.
#[derive(Debug)]
pub struct RegionPart(pub FileRegion);

impl FilePart for RegionPart {
    fn len(&self) -> u64 {
        self.0.len as u64
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        read_at(&self.0, pos, buf)
    }
}

/// Batches for a follower, which the link reads when its peer can take them.
///
/// They are not committed, so the log may be cut while they wait. That voids the part: the rest of it is sent as zeroes, as it
/// is if the file cannot be read. The follower refuses those and asks again, and the other partitions of the reply go on.
#[derive(Debug)]
pub struct FollowerPart(ReadPlan);

impl FollowerPart {
    /// Gives the plan back unless it lies in one file.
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
        let is_void = self.0.is_void();
        match read {
            Ok(read @ 1..) if !is_void => return Ok(read),
            Err(error) if !is_void => tracing::error!(%error, "a segment cannot be read for a follower"),
            _ => {}
        }
        let zeroes = wanted(&self.0.regions[0], pos, buf);
        buf[..zeroes].fill(0);
        Ok(zeroes)
    }
}

/// Where a part lies, if the kernel may send it from there.
pub fn sendable(part: &dyn FilePart) -> Option<&FileRegion> {
    let part: &dyn Any = part;
    let region = match (part.downcast_ref(), part.downcast_ref()) {
        (Some(RegionPart(region)), _) => region,
        (_, Some(FollowerPart(plan))) if !plan.is_void() => &plan.regions[0],
        _ => return None,
    };
    region.is_local().then_some(region)
}

/// How much of `buf` the region can fill from `pos` on.
fn wanted(region: &FileRegion, pos: u64, buf: &[u8]) -> usize {
    let left = (region.len as u64).saturating_sub(pos);
    buf.len().min(usize::try_from(left).unwrap_or(0))
}

fn read_at(region: &FileRegion, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
    let wanted = wanted(region, pos, buf);
    let read = region.file.handle()?.read_at(&mut buf[..wanted], region.from + pos);
    read.inspect_err(|error| region.read_failed(error))
}
