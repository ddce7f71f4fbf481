//! The sizes of the local replicas, and the client traffic of each topic.

use super::{MetricsWriter, OTHERS, as_gauge, highest, highest_of_list};
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_broker::runtime::traffic::TopicTraffic;
use highwater_core::sorted::SortedMap;
use std::fmt;
use std::sync::Arc;

impl MetricsWriter<'_> {
    pub(super) fn topics(&mut self, node: &Node) -> fmt::Result {
        let partitions = node.partition_table().all();
        self.logs(&partitions)?;
        let help = "Bytes of record batches that producers sent to a topic on this broker";
        self.traffic("highwater_topic_produced_bytes", help, &partitions, TopicTraffic::produced_bytes)?;
        let help = "Bytes of record batches that consumers read from a topic on this broker";
        self.traffic("highwater_topic_fetched_bytes", help, &partitions, TopicTraffic::fetched_bytes)
    }

    /// Briefly locks every partition's cell, which takes a few milliseconds for 10,000 partitions.
    fn logs(&mut self, partitions: &[Arc<Partition>]) -> fmt::Result {
        let mut by_topic: SortedMap<Arc<str>, u64> = SortedMap::new();
        let mut producer_ids = 0;
        for partition in partitions {
            let seen = partition.inspect(|replica, log| (log.size_bytes(), replica.producers().len()));
            let (bytes, producers) = seen.unwrap_or_default();
            *by_topic.entry(partition.topic().clone()).or_default() += bytes;
            producer_ids += producers;
        }
        let help = "Bytes of a topic's record batches on this node's disk";
        let (mut named, others) = highest(by_topic);
        named.extend(others.map(|bytes| (OTHERS.into(), bytes)));
        self.gauges("highwater_log_bytes", help, "topic", named)?;
        let help = "Producer ids that this node tracks. An id that appears in several partitions is \
            counted once per partition";
        self.gauge("highwater_producer_ids", help, as_gauge(producer_ids))
    }

    fn traffic(
        &mut self,
        name: &str,
        help: &str,
        partitions: &[Arc<Partition>],
        total: fn(&TopicTraffic) -> u64,
    ) -> fmt::Result {
        // The partitions of a topic share their counters, so reading the first is sufficient.
        let topics = partitions.chunk_by(|one, next| one.id().topic_id == next.id().topic_id);
        let by_topic = topics.map(|topic| (topic[0].topic().clone(), total(topic[0].traffic())));
        self.counters(name, help, "topic", highest_of_list(by_topic.collect()).0)
    }
}
