//! The state that every simulated client has: its network endpoint, its own random stream, its connections and
//! its cached metadata.

use crate::direct::env::SimEnv;
use crate::direct::message::{RequestSequence, SimEvent, SimMessage, SimRequest};
use crate::direct::network::EndpointId;
use crate::direct::node::step_context::node_of;
use crate::direct::queue::{MILLI, SimTime};
use crate::shared::rng::Rng;
use highwater_core::ids::{LeaderEpoch, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use std::sync::Arc;

/// How long a client waits for a response before it retries, like `request.timeout.ms`.
pub(crate) const REQUEST_TIMEOUT: SimTime = 2_000 * MILLI;

/// The minimum interval between a client's metadata requests.
const METADATA_REFRESH_BACKOFF: SimTime = 50 * MILLI;

/// The state common to all simulated clients: the endpoint, random stream, cached metadata and connection to
/// each node.
#[derive(Clone, Debug)]
pub(crate) struct ClientContext {
    pub(crate) endpoint: EndpointId,
    pub(crate) rng: Rng,
    nodes: usize,
    image: Option<Arc<MetadataImage>>,
    refreshed_at: Option<SimTime>,
    /// For each node, the connection number and request number that the next request will carry.
    next_sequences: Vec<RequestSequence>,
    /// For each node, the send time of the first request since the node's last message or the last reconnect,
    /// or `None` if no request was sent since then. The client uses it to time out the connection.
    silent_since: Vec<Option<SimTime>>,
}

impl ClientContext {
    pub(crate) fn new(endpoint: EndpointId, nodes: usize, rng: Rng) -> Self {
        Self {
            endpoint,
            rng,
            nodes,
            image: None,
            refreshed_at: None,
            next_sequences: vec![RequestSequence::default(); nodes],
            silent_since: vec![None; nodes],
        }
    }

    /// Records that a message from `node` has arrived, which resets the timeout of that connection.
    pub(crate) fn on_message_received(&mut self, node: EndpointId) {
        self.silent_since[node as usize] = None;
    }

    /// Replaces the connection to `node` with a new one, abandoning all requests in flight on the old
    /// connection.
    pub(crate) fn reconnect(&mut self, node: EndpointId) {
        let sequence = &mut self.next_sequences[node as usize];
        *sequence = RequestSequence { connection: sequence.connection + 1, number: 0 };
        self.silent_since[node as usize] = None;
    }

    /// Returns the newest metadata image that this client has received, or `None` before the first one.
    pub(crate) fn image(&self) -> Option<&Arc<MetadataImage>> {
        self.image.as_ref()
    }

    /// Caches `image`, unless the cached metadata is at least as new.
    pub(crate) fn update_metadata(&mut self, image: Arc<MetadataImage>) {
        if self.image.as_ref().is_none_or(|current| current.offset() < image.offset()) {
            self.image = Some(image);
        }
    }

    /// Requests metadata from a random node, at most once per `METADATA_REFRESH_BACKOFF`.
    pub(crate) fn refresh_metadata(&mut self, env: &mut SimEnv) {
        if self.refreshed_at.is_some_and(|at| env.now < at + METADATA_REFRESH_BACKOFF) {
            return;
        }
        self.refreshed_at = Some(env.now);
        let to = self.random_node();
        self.send_request(env, to, SimRequest::Metadata);
    }

    pub(crate) fn random_node(&mut self) -> EndpointId {
        self.rng.below(self.nodes as u64) as EndpointId
    }

    /// Returns the leader and leader epoch of `partition` according to the cached metadata, or `None` if no
    /// leader is known.
    pub(crate) fn leader(&self, partition: TopicPartition) -> Option<(EndpointId, LeaderEpoch)> {
        let state = self.image.as_ref()?.partition(partition)?;
        Some((node_of(state.leader?) as EndpointId, state.leader_epoch))
    }

    /// Sends a request to the node `to`, and returns the request's id.
    pub(crate) fn send_request(&mut self, env: &mut SimEnv, to: EndpointId, body: SimRequest) -> u64 {
        let id = env.next_id();
        let next = &mut self.next_sequences[to as usize];
        let sequence = *next;
        next.number += 1;
        self.silent_since[to as usize].get_or_insert(env.now);
        env.send(self.endpoint, to, SimMessage::SimRequest { id, sequence, body });
        id
    }

    /// Schedules the client's timer to fire after `delay`. Also replaces the connections to nodes that have not
    /// responded within the request timeout.
    pub(crate) fn set_timer(&mut self, env: &mut SimEnv, delay: SimTime) {
        for node in 0..self.nodes {
            if self.silent_since[node].is_some_and(|since| env.now >= since + REQUEST_TIMEOUT) {
                self.reconnect(node as EndpointId);
            }
        }
        let client = self.endpoint;
        env.queue.push(env.now + delay, SimEvent::Client { client, alarm: 0 });
    }
}

/// A node's side of its client connections. As with TCP, no request is delivered after an earlier request on
/// the same connection was lost.
#[derive(Debug, Default)]
pub(crate) struct ClientConnections {
    next: SortedMap<EndpointId, RequestSequence>,
}

impl ClientConnections {
    /// Returns whether the node should receive a request from `client`, and if so advances the expected request
    /// number. `sequence` must be the next number on the client's current connection, or number 0 on that or a
    /// newer connection. A gap means that an earlier request was lost.
    pub(crate) fn accept(&mut self, client: EndpointId, sequence: RequestSequence) -> bool {
        let next = self.next.entry(client).or_default();
        let is_new = sequence.number == 0 && sequence.connection >= next.connection;
        let is_accepted = is_new || sequence == *next;
        if is_accepted {
            *next = RequestSequence { connection: sequence.connection, number: sequence.number + 1 };
        }
        is_accepted
    }
}
