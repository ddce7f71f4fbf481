//! Deterministic pseudo-random numbers (SplitMix64) for jitter and ids. Never use them for secrets. A machine
//! receives a seed when it is constructed, and derives its random numbers from that seed.

/// The amount that SplitMix64 adds to its state for each generated number.
pub const STATE_INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the SplitMix64 output for `state`, which is the seed plus a multiple of [`STATE_INCREMENT`]. For
/// callers that store the state themselves, for example in an atomic.
pub const fn mix(state: u64) -> u64 {
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Returns the id at which a process starts to number its requests to other nodes.
///
/// A peer may reply after the requester has restarted. Starting at a random id prevents the new process from
/// mistaking such a reply for the reply to one of its own requests.
pub const fn initial_request_id(seed: u64) -> u64 {
    // A 40-bit value is far from overflowing, and is shorter on the wire.
    mix(seed) >> 24
}

/// A deterministic pseudo-random number generator.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Creates a generator from a seed.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next pseudo-random number.
    pub const fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STATE_INCREMENT);
        mix(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_the_reference_generator() {
        let mut random = SplitMix64::new(1_234_567);
        assert_eq!(random.next_u64(), 6_457_827_717_110_365_317);
        assert_eq!(random.next_u64(), 3_203_168_211_198_807_973);
    }
}
