//! An operator that adds a partition to a share group's topic, and a producer that immediately writes to it.
//!
//! The group starts at the earliest offset of the existing partitions. The operator then sets
//! `share.auto.offset.reset` to `latest`. The group must still consume the added partition from its first
//! record (SH-06); otherwise O35 reports the skipped records.

use super::producer::Producer;
use super::share_group::{SHARE_GROUP, describe_share_offsets, set_auto_offset_reset};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatePartitionsRequest, CreatePartitionsTopic};

/// Waits until the share group has start offsets, sets its `share.auto.offset.reset` to `latest`, adds a
/// partition to `topic`, and produces to the enlarged topic until the run stops. The group must still consume
/// the new partition from its first record (SH-06).
pub async fn add_partition_and_produce(mut client: SimClient, producer: SimClient, topic: TopicInfo) {
    while !has_start_offsets(&mut client, &topic).await {
        if client.world.is_stopping() {
            return;
        }
        client.sleep_between(100, 300).await;
    }
    set_auto_offset_reset(&mut client, "latest").await;
    let grown = TopicInfo { partitions: topic.partitions + 1, ..topic };
    if add_partition(&mut client, &grown).await.is_some() {
        client.world.history().partition(grown.key(topic.partitions)).topic.clone_from(&grown.name);
        Producer::new(producer, grown, false).run().await;
    }
}

/// Whether the share group has a stored start offset for every partition of `topic`. Also `false` if the
/// request fails.
async fn has_start_offsets(client: &mut SimClient, topic: &TopicInfo) -> bool {
    let offsets = describe_share_offsets(client, SHARE_GROUP, &topic.name).await.unwrap_or_default();
    offsets.iter().filter(|partition| partition.start_offset >= 0).count() == topic.partitions as usize
}

async fn add_partition(client: &mut SimClient, grown: &TopicInfo) -> Option<()> {
    let topic =
        CreatePartitionsTopic { name: grown.name.clone(), count: grown.partitions, ..Default::default() };
    let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
    while !client.world.is_stopping() {
        let response = client.send(RequestTarget::Controller, &request).await;
        let code = response.and_then(|response| Some(response.results.first()?.error_code));
        client.record(format_args!(
            "{SHARE_GROUP}: {} grows to {} partitions: {code:?}",
            grown.name, grown.partitions
        ));
        // If an earlier response was lost, the topic already has the requested number of partitions.
        if matches!(code, Some(ErrorCode::None | ErrorCode::InvalidPartitions)) {
            return Some(());
        }
        client.back_off().await;
    }
    None
}
