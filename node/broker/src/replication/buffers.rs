//! A pool of buffers for batches sent to followers that are catching up. Reuse avoids zeroing a new buffer
//! before the kernel fills it.

use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The buffer sizes that are pooled. Smaller buffers are cheap to allocate, and larger ones are rare.
const POOLED_BYTES: RangeInclusive<usize> = 32 << 10..=2 << 20;
const POOLED_BUFFERS_MAX: usize = 8;

/// A pool of the buffers that no replica fetch reply currently uses. Clones share the pool.
#[derive(Clone, Default)]
pub(super) struct ReplyBufferPool(Arc<Mutex<Vec<Vec<u8>>>>);

/// The first `len` bytes of a buffer that holds record batches for a follower. On drop, the buffer returns to
/// the pool if its size is in `POOLED_BYTES` and the pool is not full.
struct PooledBuffer {
    buffer: Vec<u8>,
    len: usize,
    pool: ReplyBufferPool,
}

impl ReplyBufferPool {
    /// Calls `fill` with a buffer of `len` bytes and returns those bytes. Returns `None` if `fill` returns
    /// `false`, which means that it could not write all of them.
    pub(super) fn fill_buffer(
        &self,
        len: usize,
        fill: impl FnOnce(&mut [u8]) -> io::Result<bool>,
    ) -> io::Result<Option<Bytes>> {
        let reused = if POOLED_BYTES.contains(&len) { self.0.lock().pop() } else { None };
        let buffer = reused.filter(|buffer| buffer.len() >= len).unwrap_or_else(|| vec![0; len]);
        let mut pooled = PooledBuffer { buffer, len, pool: self.clone() };
        Ok(fill(&mut pooled.buffer[..len])?.then(|| Bytes::from_owner(pooled)))
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.len]
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        if POOLED_BYTES.contains(&self.buffer.len()) {
            let mut idle = self.pool.0.lock();
            if idle.len() < POOLED_BUFFERS_MAX {
                idle.push(std::mem::take(&mut self.buffer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_reused_after_drop_without_exposing_old_bytes() {
        let buffers = ReplyBufferPool::default();
        let filled_with = |byte: u8, len: usize| {
            let fill = |buffer: &mut [u8]| {
                buffer.fill(byte);
                Ok(true)
            };
            buffers.fill_buffer(len, fill).unwrap().unwrap()
        };
        let first = filled_with(1, 100_000);
        let (address, part) = (first.as_ptr(), first.slice(..10));
        drop(first);
        let second = filled_with(2, 100_000);
        assert_eq!(part, [1; 10][..], "a part of the first is still in use");
        drop(part);
        let third = filled_with(3, 50_000);
        assert!(third.as_ptr() == address && third == vec![3; 50_000] && second == vec![2; 100_000]);

        drop((0..20).map(|_| filled_with(4, 100_000)).collect::<Vec<_>>());
        assert_eq!(buffers.0.lock().len(), POOLED_BUFFERS_MAX);
        assert_eq!(buffers.fill_buffer(100_000, |_| Ok(false)).unwrap(), None);
    }
}
