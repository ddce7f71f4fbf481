//! Deterministic, seeded randomness for the quorum's timeouts and its choice of peers to probe.

use crate::random::SplitMix64;
use std::time::Duration;

/// A pseudo-random generator whose output is determined by its seed.
#[derive(Clone, Debug)]
pub(super) struct JitterSource(SplitMix64);

impl JitterSource {
    pub(super) const fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// Returns a random duration below `max`, or zero if `max` is zero.
    pub(super) fn duration_below(&mut self, max: Duration) -> Duration {
        let max = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(if max == 0 { 0 } else { self.0.next_u64() % max })
    }

    /// Returns a random index below `len`, which must not be zero.
    pub(super) fn index_below(&mut self, len: usize) -> usize {
        (self.0.next_u64() % len as u64) as usize
    }
}
