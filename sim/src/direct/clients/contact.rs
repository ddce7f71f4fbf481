//! The state that every simulated client has: its network endpoint, its own random stream, its connections and
//! its cached metadata.

use crate::direct::env::Env;
use crate::direct::message::{Event, Message, Order, Request};
use crate::direct::network::Place;
use crate::direct::node::here::node_of;
use crate::direct::queue::{MILLI, Time};
use crate::shared::rng::Rng;
use highwater_core::ids::{LeaderEpoch, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use std::sync::Arc;

/// How long a client waits for a response before it retries, like `request.timeout.ms`.
pub(crate) const REQUEST_TIMEOUT: Time = 2_000 * MILLI;

/// The minimum interval between a client's metadata requests.
const REFRESH_PAUSE: Time = 50 * MILLI;

/// The state common to all simulated clients: the endpoint, random stream, cached metadata and connection to
/// each node.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    pub(crate) place: Place,
    pub(crate) rng: Rng,
    nodes: usize,
    image: Option<Arc<MetadataImage>>,
    refreshed_at: Option<Time>,
    /// For each node, the connection number and request number that the next request will carry.
    orders: Vec<Order>,
    /// For each node, the send time of the first request since the node's last message, or `None` if no request
    /// was sent since then.
    silent_since: Vec<Option<Time>>,
}

impl Contact {
    pub(crate) fn new(place: Place, nodes: usize, rng: Rng) -> Self {
        Self {
            place,
            rng,
            nodes,
            image: None,
            refreshed_at: None,
            orders: vec![Order::default(); nodes],
            silent_since: vec![None; nodes],
        }
    }

    /// Records that a message from `node` has arrived, which resets the timeout of that connection.
    pub(crate) fn heard(&mut self, node: Place) {
        self.silent_since[node as usize] = None;
    }

    /// Replaces the connection to `node` with a new one, abandoning all requests in flight on the old
    /// connection.
    pub(crate) fn reconnect(&mut self, node: Place) {
        let order = &mut self.orders[node as usize];
        *order = Order { connection: order.connection + 1, number: 0 };
        self.silent_since[node as usize] = None;
    }

    /// Returns the newest metadata image that this client has received, or `None` before the first one.
    pub(crate) fn image(&self) -> Option<&Arc<MetadataImage>> {
        self.image.as_ref()
    }

    /// Caches `image`, unless the cached metadata is at least as new.
    pub(crate) fn learn(&mut self, image: Arc<MetadataImage>) {
        if self.image.as_ref().is_none_or(|known| known.offset() < image.offset()) {
            self.image = Some(image);
        }
    }

    /// Requests metadata from a random node, at most once per `METADATA_REFRESH_BACKOFF`.
    pub(crate) fn refresh(&mut self, env: &mut Env) {
        if self.refreshed_at.is_some_and(|at| env.now < at + REFRESH_PAUSE) {
            return;
        }
        self.refreshed_at = Some(env.now);
        let to = self.any_node();
        self.ask(env, to, Request::Metadata);
    }

    pub(crate) fn any_node(&mut self) -> Place {
        self.rng.below(self.nodes as u64) as Place
    }

    /// Returns the leader and leader epoch of `partition` according to the cached metadata, or `None` if no
    /// leader is known.
    pub(crate) fn leader(&self, partition: TopicPartition) -> Option<(Place, LeaderEpoch)> {
        let state = self.image.as_ref()?.partition(partition)?;
        Some((node_of(state.leader?) as Place, state.leader_epoch))
    }

    /// Sends a request to the node `to`, and returns the request's id.
    pub(crate) fn ask(&mut self, env: &mut Env, to: Place, body: Request) -> u64 {
        let id = env.fresh();
        let next = &mut self.orders[to as usize];
        let order = *next;
        next.number += 1;
        self.silent_since[to as usize].get_or_insert(env.now);
        env.send(self.place, to, Message::Request { id, order, body });
        id
    }

    /// Schedules the client's timer to fire after `delay`. Also replaces the connections to nodes that have not
    /// responded within the request timeout.
    pub(crate) fn alarm(&mut self, env: &mut Env, after: Time) {
        for node in 0..self.nodes {
            if self.silent_since[node].is_some_and(|since| env.now >= since + REQUEST_TIMEOUT) {
                self.reconnect(node as Place);
            }
        }
        let client = self.place;
        env.queue.push(env.now + after, Event::Client { client, alarm: 0 });
    }
}

/// A node's side of its client connections. As with TCP, no request is delivered after an earlier request on
/// the same connection was lost.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    next: SortedMap<Place, Order>,
}

impl Connections {
    /// Returns whether the request with this sequence is delivered, and if so expects the following one. A
    /// request is delivered if it opens a connection or is the next on the current connection.
    pub(crate) fn takes(&mut self, client: Place, order: Order) -> bool {
        let next = self.next.entry(client).or_default();
        let is_new = order.number == 0 && order.connection >= next.connection;
        let takes = is_new || order == *next;
        if takes {
            *next = Order { connection: order.connection, number: order.number + 1 };
        }
        takes
    }
}
