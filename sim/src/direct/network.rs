//! The simulated network, which decides when each message arrives and whether it is dropped or duplicated.
//!
//! Each direction of a link is independent. Messages between nodes can be reordered and duplicated, whereas a
//! client's connection preserves order, as TCP does.

use super::queue::{MICRO, MILLI, Time};
use crate::shared::rng::Rng;

/// The address of a node or client on the simulated network. Nodes are numbered from 0, and clients follow
/// after the last node.
pub(crate) type Place = u16;

/// The background fault rates of a run's network, which apply in addition to the planned faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkFaults {
    /// The probability, in permille, that a message between nodes is dropped.
    pub drop_permille: u32,
    /// The probability, in permille, that a message between nodes is duplicated. The duplicate may arrive much
    /// later.
    pub duplicate_permille: u32,
    /// The probability, in permille, that a message takes 10 to 1,000 times the normal latency.
    pub tail_permille: u32,
    /// The probability, in permille, that a response to a client is lost.
    pub lost_answer_permille: u32,
}

/// The maximum latency of a message. It is bounded because all later messages on a client's connection wait for
/// a delayed message.
const DELAY_MAX: Time = 3_000 * MILLI;

/// The network's decision about one message: whether and when it arrives.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fate {
    /// The message's arrival time, or `None` if the message is dropped.
    pub(crate) at: Option<Time>,
    /// The arrival time of a duplicate, or `None` if the message is not duplicated.
    pub(crate) again: Option<Time>,
}

#[derive(Debug)]
pub(crate) struct Network {
    rng: Rng,
    places: usize,
    nodes: usize,
    faults: NetworkFaults,
    is_healed: bool,
    latency: Time,
    /// For each ordered pair of endpoints, whether that direction of the link is disconnected.
    cut: Vec<bool>,
    /// For each node, the factor by which the latency of its links is multiplied.
    slow: Vec<u32>,
    /// For each link from or to a client, the arrival time of the latest message. Later messages arrive after
    /// it, which preserves order.
    last: Vec<Time>,
    pub(crate) sent: u64,
    pub(crate) lost: u64,
}

impl Network {
    pub(crate) fn new(mut rng: Rng, nodes: usize, places: usize, faults: NetworkFaults) -> Self {
        let latency = *rng.pick(&[100 * MICRO, 300 * MICRO, MILLI]);
        Self {
            rng,
            places,
            nodes,
            faults,
            is_healed: false,
            latency,
            cut: vec![false; places * places],
            slow: vec![1; nodes],
            last: vec![0; places * places],
            sent: 0,
            lost: 0,
        }
    }

    const fn link(&self, from: Place, to: Place) -> usize {
        from as usize * self.places + to as usize
    }

    /// Disconnects or restores one direction of a link.
    pub(crate) fn set_cut(&mut self, from: Place, to: Place, is_cut: bool) {
        let link = self.link(from, to);
        self.cut[link] = is_cut;
    }

    pub(crate) fn is_cut(&self, from: Place, to: Place) -> bool {
        self.cut[self.link(from, to)]
    }

    /// Multiplies the latency of all messages from and to `node` by `factor`.
    pub(crate) fn set_slow(&mut self, node: usize, factor: u32) {
        self.slow[node] = factor;
    }

    /// Ends all network faults permanently.
    pub(crate) fn heal(&mut self) {
        self.is_healed = true;
        self.cut.fill(false);
        self.slow.fill(1);
    }

    /// Randomly decides whether and when a message that is sent at `now` arrives, and whether it is duplicated.
    pub(crate) fn fate(&mut self, now: Time, from: Place, to: Place) -> Fate {
        self.sent += 1;
        let link = self.link(from, to);
        let is_client = from as usize >= self.nodes || to as usize >= self.nodes;
        let draw = self.rng.next_u64();
        let (delay, rest) = self.delay(draw, from, to);
        if self.cut[link] {
            self.lost += 1;
            return Fate::default();
        }
        if is_client {
            let is_lost = !self.is_healed
                && to as usize >= self.nodes
                && (rest % 1000) < u64::from(self.faults.lost_answer_permille);
            if is_lost {
                self.lost += 1;
                return Fate::default();
            }
            let at = (now + delay).max(self.last[link] + 1);
            self.last[link] = at;
            return Fate { at: Some(at), again: None };
        }
        if self.is_healed {
            return Fate { at: Some(now + delay), again: None };
        }
        let (drop, duplicate) = (rest % 1000, (rest >> 12) % 1000);
        if drop < u64::from(self.faults.drop_permille) {
            self.lost += 1;
            return Fate::default();
        }
        let again = (duplicate < u64::from(self.faults.duplicate_permille)).then(|| {
            let scale = *self.rng.pick(&[MILLI, 30 * MILLI, 3000 * MILLI]);
            now + delay + self.rng.below(scale)
        });
        Fate { at: Some(now + delay), again }
    }

    /// Computes a message's latency from the random number `draw`: a base, an exponential part, and
    /// occasionally a heavy tail. Also returns the unused bits of `draw`.
    fn delay(&mut self, draw: u64, from: Place, to: Place) -> (Time, u64) {
        // The number of trailing zeros of a random integer is geometrically distributed, which approximates an
        // exponential distribution.
        let geometric = u64::from((draw as u16).trailing_zeros());
        let fraction = (draw >> 16) & 0xff;
        let mut delay = self.latency / 2 + self.latency * geometric / 4 + self.latency * fraction / 1024;
        let tail = (draw >> 24) % 1000;
        if !self.is_healed && tail < u64::from(self.faults.tail_permille) {
            delay *= *self.rng.pick(&[10, 100, 1000]);
        }
        for place in [from, to] {
            delay *= u64::from(self.slow.get(place as usize).copied().unwrap_or(1));
        }
        (delay.min(DELAY_MAX), draw >> 36)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_is_one_way_and_healing_ends_all_faults() {
        let faults = NetworkFaults { drop_permille: 1000, ..NetworkFaults::default() };
        let mut network = Network::new(Rng::new(1), 2, 3, faults);
        assert!(network.fate(0, 0, 1).at.is_none(), "everything between nodes is dropped");
        assert!(network.fate(0, 2, 0).at.is_some(), "a client's connection only delays");
        network.set_cut(2, 0, true);
        assert!(network.fate(0, 2, 0).at.is_none());
        assert!(network.fate(0, 0, 2).at.is_some());
        network.heal();
        assert!(network.fate(0, 2, 0).at.is_some() && network.fate(0, 0, 1).at.is_some());
    }

    #[test]
    fn a_clients_messages_keep_their_order() {
        let faults = NetworkFaults { tail_permille: 300, ..NetworkFaults::default() };
        let mut network = Network::new(Rng::new(7), 1, 2, faults);
        let arrivals: Vec<_> = (0..500).filter_map(|now| network.fate(now, 1, 0).at).collect();
        assert!(arrivals.is_sorted() && arrivals.len() == 500);
    }
}
