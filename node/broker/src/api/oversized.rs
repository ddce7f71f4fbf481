//! Discards batches above `max.message.bytes` while a produce request is still being received. Only the header
//! of such a batch is kept, because the header is enough to reject the batch
//! ([`highwater_core::batch::validate`]).

use crate::node::Node;
use highwater_core::batch::HEADER_BYTES;
use highwater_core::ids::TopicId;
use highwater_net_tcp::RequestFilter;
use highwater_protocol::incoming_produce::{DiscardRange, IncomingProduce};
use highwater_protocol::topics::TopicRef;
use std::cell::OnceCell;
use std::sync::Arc;

/// A filter that discards the contents of batches above `max.message.bytes` while one produce request is still
/// arriving, so that the broker need not buffer them. It keeps each batch's header, which is enough to reject
/// the batch.
pub(super) struct OversizedBatches {
    node: Arc<Node>,
    request: IncomingProduce,
    /// The default `max.message.bytes`, computed on first use. It applies to partitions that this node does not
    /// host, or does not host yet.
    default_max: OnceCell<i32>,
}

impl OversizedBatches {
    /// Creates a filter that discards the contents of batches above `max.message.bytes` from one arriving
    /// produce request. `version` is the request's API version.
    pub(super) fn new(node: Arc<Node>, version: i16) -> Self {
        Self { node, request: IncomingProduce::new(version), default_max: OnceCell::new() }
    }
}

impl RequestFilter for OversizedBatches {
    fn next_discard(&mut self, body: &mut [u8]) -> Option<DiscardRange> {
        let (node, default_max) = (&self.node, &self.default_max);
        let default_limit = || {
            let topic = TopicId([0; 16]);
            node.image().topic_config(node.id(), node.static_config(), topic).message_bytes_max
        };
        let batch_bytes_max = |topic: TopicRef<'_>, partition: i32| {
            let lookup = node.partition_table().find(topic, partition);
            let max = lookup.map_or_else(
                |_| *default_max.get_or_init(default_limit),
                |local| local.config().message_bytes_max,
            );
            usize::try_from(max).unwrap_or(0)
        };
        self.request.next_discard_range(body, HEADER_BYTES, batch_bytes_max)
    }
}
