//! Checks the state of the nodes at the end of a run against the final metadata, in which operators may have
//! added partitions and changed settings.

use super::SimCluster;
use crate::whole::client::TopicInfo;
use crate::whole::machine::SimMachine;
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_protocol::Uuid;

impl SimCluster {
    /// Looks a workload topic up in the newest metadata of any running node. If the topic is missing, reports a
    /// violation (O46) and returns `None`, because no client deletes these topics. Also returns `None`, without
    /// a violation, if no node is running.
    pub(super) fn current_topic(&self, name: &str) -> Option<TopicInfo> {
        let image = self.newest_image()?;
        let Some(topic) = image.topic(name) else {
            self.world
                .history()
                .report_violation("O46", format_args!("{name} is missing although no client deleted it"));
            return None;
        };
        Some(TopicInfo { name: name.to_owned(), id: Uuid(topic.id.0), partitions: topic.partition_count() })
    }

    /// O46: checks that each node hosts exactly the replicas that its metadata assign to it, with the right
    /// roles and settings.
    pub(super) fn check_replicas_match_metadata(&self) -> Result<(), String> {
        self.machines.iter().filter_map(SimMachine::node).try_for_each(|node| {
            check_node_matches_metadata(node, &node.image())
                .map_err(|reason| format!("node {}: {reason}", node.id()))
        })
    }
}

fn check_node_matches_metadata(node: &Node, image: &MetadataImage) -> Result<(), String> {
    let mut assigned = 0;
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter().filter(|(_, state)| state.replicas.contains(&node.id()))
        {
            assigned += 1;
            let name = format!("{} {index}", topic.name);
            let id = TopicPartition { topic_id: topic.id, partition: *index };
            let partition = node.partition_table().get(id).ok_or_else(|| format!("{name} is not open"))?;
            let leader_epoch =
                partition.inspect(|replica, _| replica.leader_epoch()).map_err(|error| error.to_string())?;
            if leader_epoch != (state.leader == Some(node.id())).then_some(state.leader_epoch) {
                return Err(format!("{name} leads in {leader_epoch:?}, but the metadata contain {state:?}"));
            }
            if let Some(mismatch) = find_outdated_settings(node, image, topic.id, &partition) {
                return Err(format!("{name} {mismatch}"));
            }
        }
    }
    let open = node.partition_table().all().len();
    if open != assigned {
        return Err(format!("it hosts {open} replicas, but the metadata assign it {assigned}"));
    }
    Ok(())
}

/// Describes how the settings of `partition` differ from those that `image` specifies, if they do.
fn find_outdated_settings(
    node: &Node,
    image: &MetadataImage,
    topic: TopicId,
    partition: &Partition,
) -> Option<String> {
    let config = image.topic_config(node.id(), node.static_config(), topic);
    if *partition.config() != config {
        return Some(format!(
            "has the settings {:?}, but the metadata specify {config:?}",
            partition.config()
        ));
    }
    let expected = (
        (config.insync_replicas_min, config.acks_durable, config.flush_messages.unwrap_or(i64::MAX)),
        (i64::from(config.segment_bytes), i64::from(config.index_interval_bytes), config.retention_ms),
    );
    let actual = partition.inspect(|replica, log| {
        let (settings, log) = (replica.settings(), log.config());
        (
            (settings.min_isr, settings.acks_durable, settings.flush_messages),
            (i64::from(log.segment_bytes), i64::from(log.index_interval_bytes), log.retention_ms),
        )
    });
    let actual = actual.ok()?;
    (actual != expected).then(|| format!("uses {actual:?}, but its settings specify {expected:?}"))
}
