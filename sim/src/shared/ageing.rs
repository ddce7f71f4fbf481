//! Faults that make data appear to have expired: wall clock jumps, and node outages that last longer than the
//! tombstone retention.
//!
//! Both drivers generate these faults from a separate random stream, so enabling them does not shift a seed's
//! other random choices.

use crate::shared::rng::Rng;

/// XORed into the run's seed to give the ageing faults their own random stream.
const RNG_SALT: u64 = 0x4147_4549_4e47_0000;

const HOUR_MS: i64 = 3_600_000;

/// The wall clock skews to choose from: beyond the producer id expiration, beyond the log retention, and
/// backwards. The backward skew is only half an hour, because a node that lags by more than an hour correctly
/// rejects producers' timestamps.
const CLOCK_SKEWS_MS: [i64; 4] = [25 * HOUR_MS, 8 * 24 * HOUR_MS, 4000 * 24 * HOUR_MS, -HOUR_MS / 2];

/// The interval at which nodes check for expired producer ids. It is short so that a check is likely to run
/// while a clock is skewed.
pub(crate) const PRODUCER_CHECK_MS: u64 = 700;

/// A period during which one node has a skewed wall clock or is offline, so that data appear to expire. The
/// start and end are in milliseconds of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgeingEpisode {
    /// The id of the affected node.
    pub(crate) node: usize,
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) kind: AgeingFault,
}

/// The kind of fault that a node suffers during an `AgeingEpisode`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AgeingFault {
    /// The node's wall clock is ahead by `ahead_ms` milliseconds, or lags if the value is negative.
    ClockSkew { ahead_ms: i64 },
    /// The node is killed, and is not restarted until the episode ends.
    LongOutage,
}

/// Generates the periods of clock skew and long outage for `seed`. All of them start in `first_ms..end_ms`, in
/// milliseconds of the run. At most one is an outage, and only if there are at least three `nodes`.
pub(crate) fn generate_episodes(
    seed: u64,
    nodes: usize,
    (first_ms, end_ms): (u64, u64),
) -> Vec<AgeingEpisode> {
    let mut rng = Rng::new(seed ^ RNG_SALT);
    let mut episodes = Vec::new();
    let mut add = |rng: &mut Rng, from_ms, duration_ms: u64, kind| {
        let node = 1 + rng.below(nodes as u64) as usize;
        episodes.push(AgeingEpisode { node, from_ms, until_ms: from_ms + duration_ms, kind });
    };
    if nodes >= 3 && rng.happens(400) {
        let (from_ms, duration_ms) = (first_ms + rng.within(0, 2000), rng.within(6000, 12_000));
        add(&mut rng, from_ms, duration_ms, AgeingFault::LongOutage);
    }
    let mut from_ms = first_ms + rng.within(0, 2000);
    while from_ms < end_ms && rng.happens(750) {
        let (ahead_ms, duration_ms) = (*rng.pick(&CLOCK_SKEWS_MS), rng.within(100, 6000));
        add(&mut rng, from_ms, duration_ms, AgeingFault::ClockSkew { ahead_ms });
        from_ms += rng.within(200, 4000);
    }
    episodes.retain(|episode| episode.from_ms < end_ms);
    episodes
}
