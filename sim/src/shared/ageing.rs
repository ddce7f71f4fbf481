//! Faults that make things look old: wall clocks that jump, and nodes that stay away for longer than tombstones are kept.
//!
//! Both simulators draw them from a stream of their own, so that a seed without them runs as it always did.

use crate::shared::rng::Rng;

/// Tells these draws from all others of a seed.
const DRAWS: u64 = 0x4147_4549_4e47_0000;

const HOUR_MS: i64 = 3_600_000;

/// Errors of a clock: beyond the time for which producers are kept, beyond retention, and backwards. A node that is more than an
/// hour behind rightly refuses the timestamps of producers.
const ERRORS_MS: [i64; 4] = [25 * HOUR_MS, 8 * 24 * HOUR_MS, 4000 * 24 * HOUR_MS, -HOUR_MS / 2];

/// Nodes look for silent producers this often, so that a wrong clock meets a check.
pub(crate) const PRODUCER_CHECK_MS: u64 = 700;

/// One fault, with its beginning and end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Episode {
    /// The node's id.
    pub(crate) node: usize,
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) kind: Ageing,
}

/// What happens to the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ageing {
    /// Its wall clock is ahead by so much.
    WrongClock { ahead_ms: i64 },
    /// It is killed, and nobody starts it.
    Absence,
}

/// The episodes of a seed that begin within these milliseconds of the run.
pub(crate) fn draw(seed: u64, nodes: usize, (first_ms, end_ms): (u64, u64)) -> Vec<Episode> {
    let mut rng = Rng::new(seed ^ DRAWS);
    let mut episodes = Vec::new();
    let mut add = |rng: &mut Rng, from_ms, lasts_ms: u64, kind| {
        let node = 1 + rng.below(nodes as u64) as usize;
        episodes.push(Episode { node, from_ms, until_ms: from_ms + lasts_ms, kind });
    };
    if nodes >= 3 && rng.happens(400) {
        let (from_ms, lasts_ms) = (first_ms + rng.within(0, 2000), rng.within(6000, 12_000));
        add(&mut rng, from_ms, lasts_ms, Ageing::Absence);
    }
    let mut from_ms = first_ms + rng.within(0, 2000);
    while from_ms < end_ms && rng.happens(750) {
        let (ahead_ms, lasts_ms) = (*rng.pick(&ERRORS_MS), rng.within(100, 6000));
        add(&mut rng, from_ms, lasts_ms, Ageing::WrongClock { ahead_ms });
        from_ms += rng.within(200, 4000);
    }
    episodes.retain(|episode| episode.from_ms < end_ms);
    episodes
}
