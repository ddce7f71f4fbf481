//! A pool of buffers for batches sent to followers that are catching up. Reuse avoids zeroing a new buffer
//! before the kernel fills it.

use bytes::Bytes;
use highwater_core::sync::Mutex;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The buffer sizes that are pooled. Smaller buffers are cheap to allocate, and larger ones are rare.
const KEPT_BYTES: RangeInclusive<usize> = 32 << 10..=2 << 20;
const KEPT_MAX: usize = 8;

/// A pool of the buffers that no replica fetch reply currently uses. Clones share the pool.
#[derive(Clone, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// The first `len` bytes of a buffer from the pool. The buffer returns to the pool on drop, after the reply was
/// sent.
struct Lent {
    buffer: Vec<u8>,
    len: usize,
    home: Buffers,
}

impl Buffers {
    /// Calls `fill` with a buffer of `len` bytes and returns those bytes. Returns `None` if `fill` returns
    /// `false`, which means that it could not write all of them.
    pub(super) fn filled(
        &self,
        len: usize,
        fill: impl FnOnce(&mut [u8]) -> io::Result<bool>,
    ) -> io::Result<Option<Bytes>> {
        let kept = if KEPT_BYTES.contains(&len) { self.0.lock().pop() } else { None };
        let buffer = kept.filter(|buffer| buffer.len() >= len).unwrap_or_else(|| vec![0; len]);
        let mut lent = Lent { buffer, len, home: self.clone() };
        Ok(fill(&mut lent.buffer[..len])?.then(|| Bytes::from_owner(lent)))
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.len]
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if KEPT_BYTES.contains(&self.buffer.len()) {
            let mut kept = self.home.0.lock();
            if kept.len() < KEPT_MAX {
                kept.push(std::mem::take(&mut self.buffer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_once_its_bytes_are_gone_and_shows_nothing_of_them() {
        let buffers = Buffers::default();
        let of = |byte: u8, len: usize| {
            let fill = |buffer: &mut [u8]| {
                buffer.fill(byte);
                Ok(true)
            };
            buffers.filled(len, fill).unwrap().unwrap()
        };
        let first = of(1, 100_000);
        let (place, part) = (first.as_ptr(), first.slice(..10));
        drop(first);
        let second = of(2, 100_000);
        assert_eq!(part, [1; 10][..], "a part of the first is still in use");
        drop(part);
        let third = of(3, 50_000);
        assert!(third.as_ptr() == place && third == vec![3; 50_000] && second == vec![2; 100_000]);

        drop((0..20).map(|_| of(4, 100_000)).collect::<Vec<_>>());
        assert_eq!(buffers.0.lock().len(), KEPT_MAX);
        assert_eq!(buffers.filled(100_000, |_| Ok(false)).unwrap(), None);
    }
}
