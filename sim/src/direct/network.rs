//! The simulated network, which decides when each message arrives and whether it is dropped or duplicated.
//!
//! Each direction of a link is independent. Messages between nodes can be reordered and duplicated, whereas a
//! client's connection preserves order, as TCP does.

use super::queue::{MICRO, MILLI, SimTime};
use crate::shared::rng::Rng;

/// The address of a node or client on the simulated network. Nodes are numbered from 0, and clients follow
/// after the last node.
pub(crate) type EndpointId = u16;

/// The background fault rates of a run's network, which apply in addition to the planned faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkFaults {
    /// The probability, in permille, that a message between nodes is dropped.
    pub drop_permille: u32,
    /// The probability, in permille, that a message between nodes is duplicated. The duplicate may arrive much
    /// later.
    pub duplicate_permille: u32,
    /// The probability, in permille, that a message takes 10, 100 or 1,000 times the normal latency.
    pub tail_permille: u32,
    /// The probability, in permille, that a response to a client is lost.
    #[serde(rename = "lost_answer_permille")]
    pub lost_response_permille: u32,
}

/// The maximum latency of a message. It is bounded because all later messages on a client's connection wait for
/// a delayed message.
const DELAY_MAX: SimTime = 3_000 * MILLI;

/// The network's decision about one message: whether and when it arrives.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MessageOutcome {
    /// The message's arrival time, or `None` if the message is dropped.
    pub(crate) arrives_at: Option<SimTime>,
    /// The arrival time of a duplicate, or `None` if the message is not duplicated.
    pub(crate) duplicate_at: Option<SimTime>,
}

#[derive(Debug)]
pub(crate) struct SimNetwork {
    rng: Rng,
    endpoints: usize,
    nodes: usize,
    faults: NetworkFaults,
    is_healed: bool,
    latency: SimTime,
    /// For each ordered pair of endpoints, whether that direction of the link is disconnected.
    disconnected: Vec<bool>,
    /// For each node, the factor by which the latency of its links is multiplied.
    latency_factors: Vec<u32>,
    /// For each link from or to a client, the arrival time of the latest message. Later messages arrive after
    /// that time, which preserves their order.
    last_arrival: Vec<SimTime>,
    pub(crate) sent: u64,
    pub(crate) lost: u64,
}

impl SimNetwork {
    pub(crate) fn new(mut rng: Rng, nodes: usize, endpoints: usize, faults: NetworkFaults) -> Self {
        let latency = *rng.pick(&[100 * MICRO, 300 * MICRO, MILLI]);
        Self {
            rng,
            endpoints,
            nodes,
            faults,
            is_healed: false,
            latency,
            disconnected: vec![false; endpoints * endpoints],
            latency_factors: vec![1; nodes],
            last_arrival: vec![0; endpoints * endpoints],
            sent: 0,
            lost: 0,
        }
    }

    const fn link_index(&self, from: EndpointId, to: EndpointId) -> usize {
        from as usize * self.endpoints + to as usize
    }

    /// Disconnects or restores one direction of a link.
    pub(crate) fn set_disconnected(&mut self, from: EndpointId, to: EndpointId, is_disconnected: bool) {
        let link = self.link_index(from, to);
        self.disconnected[link] = is_disconnected;
    }

    pub(crate) fn is_disconnected(&self, from: EndpointId, to: EndpointId) -> bool {
        self.disconnected[self.link_index(from, to)]
    }

    /// Multiplies the latency of all messages from and to `node` by `factor`.
    pub(crate) fn set_latency_factor(&mut self, node: usize, factor: u32) {
        self.latency_factors[node] = factor;
    }

    /// Ends all network faults permanently.
    pub(crate) fn heal(&mut self) {
        self.is_healed = true;
        self.disconnected.fill(false);
        self.latency_factors.fill(1);
    }

    /// Randomly decides whether and when a message that is sent at `now` arrives, and whether it is duplicated.
    pub(crate) fn draw_outcome(&mut self, now: SimTime, from: EndpointId, to: EndpointId) -> MessageOutcome {
        self.sent += 1;
        let link = self.link_index(from, to);
        let is_client = from as usize >= self.nodes || to as usize >= self.nodes;
        let draw = self.rng.next_u64();
        let (delay, spare_bits) = self.delay(draw, from, to);
        if self.disconnected[link] {
            self.lost += 1;
            return MessageOutcome::default();
        }
        if is_client {
            let is_lost = !self.is_healed
                && to as usize >= self.nodes
                && (spare_bits % 1000) < u64::from(self.faults.lost_response_permille);
            if is_lost {
                self.lost += 1;
                return MessageOutcome::default();
            }
            let arrives_at = (now + delay).max(self.last_arrival[link] + 1);
            self.last_arrival[link] = arrives_at;
            return MessageOutcome { arrives_at: Some(arrives_at), duplicate_at: None };
        }
        if self.is_healed {
            return MessageOutcome { arrives_at: Some(now + delay), duplicate_at: None };
        }
        let (drop, duplicate) = (spare_bits % 1000, (spare_bits >> 12) % 1000);
        if drop < u64::from(self.faults.drop_permille) {
            self.lost += 1;
            return MessageOutcome::default();
        }
        let duplicate_at = (duplicate < u64::from(self.faults.duplicate_permille)).then(|| {
            let scale = *self.rng.pick(&[MILLI, 30 * MILLI, 3000 * MILLI]);
            now + delay + self.rng.below(scale)
        });
        MessageOutcome { arrives_at: Some(now + delay), duplicate_at }
    }

    /// Computes a message's latency from the random number `draw`: a base, an exponential part, and
    /// occasionally a heavy tail, multiplied by the endpoints' latency factors and capped at `DELAY_MAX`. Also
    /// returns the unused bits of `draw`.
    fn delay(&mut self, draw: u64, from: EndpointId, to: EndpointId) -> (SimTime, u64) {
        // The number of trailing zeros of a random integer is geometrically distributed, which approximates an
        // exponential distribution.
        let geometric = u64::from((draw as u16).trailing_zeros());
        let fraction = (draw >> 16) & 0xff;
        let mut delay = self.latency / 2 + self.latency * geometric / 4 + self.latency * fraction / 1024;
        let tail = (draw >> 24) % 1000;
        if !self.is_healed && tail < u64::from(self.faults.tail_permille) {
            delay *= *self.rng.pick(&[10, 100, 1000]);
        }
        for endpoint in [from, to] {
            delay *= u64::from(self.latency_factors.get(endpoint as usize).copied().unwrap_or(1));
        }
        (delay.min(DELAY_MAX), draw >> 36)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnect_is_one_way_and_healing_ends_all_faults() {
        let faults = NetworkFaults { drop_permille: 1000, ..NetworkFaults::default() };
        let mut network = SimNetwork::new(Rng::new(1), 2, 3, faults);
        assert!(network.draw_outcome(0, 0, 1).arrives_at.is_none(), "everything between nodes is dropped");
        assert!(network.draw_outcome(0, 2, 0).arrives_at.is_some(), "a client's connection only delays");
        network.set_disconnected(2, 0, true);
        assert!(network.draw_outcome(0, 2, 0).arrives_at.is_none());
        assert!(network.draw_outcome(0, 0, 2).arrives_at.is_some());
        network.heal();
        assert!(
            network.draw_outcome(0, 2, 0).arrives_at.is_some()
                && network.draw_outcome(0, 0, 1).arrives_at.is_some()
        );
    }

    #[test]
    fn a_clients_messages_keep_their_order() {
        let faults = NetworkFaults { tail_permille: 300, ..NetworkFaults::default() };
        let mut network = SimNetwork::new(Rng::new(7), 1, 2, faults);
        let arrivals: Vec<_> =
            (0..500).filter_map(|now| network.draw_outcome(now, 1, 0).arrives_at).collect();
        assert!(arrivals.is_sorted() && arrivals.len() == 500);
    }
}
