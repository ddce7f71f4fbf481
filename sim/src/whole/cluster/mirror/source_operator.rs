//! The simulated operator of the source cluster, which creates the topics and changes them while the mirror
//! copies them.

use super::history::{MigrationContext, MigrationStage};
use super::{COMPACTED, LOSSY, ORDERS, RECREATED, RETAINED};
use crate::whole::client::{RequestTarget, SimClient};
use crate::whole::workload::admin::{self, TOPIC_RESOURCE};
use crate::whole::workload::reading::{LATEST, list_offset};
use highwater_protocol::{ErrorCode, messages as wire};
use std::sync::Arc;

pub(super) const MIN_ISR: &str = "min.insync.replicas";

/// Kafka's `ElectionType` code for a preferred leader election.
const PREFERRED: i8 = 0;
/// Kafka's `ElectionType` code for an unclean leader election.
const UNCLEAN: i8 = 1;

pub(super) async fn create_topics(mut client: SimClient, tombstone_retention_ms: u64) -> Option<()> {
    let tombstone_retention_ms = tombstone_retention_ms.to_string();
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0.1"),
        // The lag lets the oracles see each batch before the cleaner compacts it.
        ("min.compaction.lag.ms", "200"),
        ("delete.retention.ms", tombstone_retention_ms.as_str()),
    ];
    admin::create(&mut client, ORDERS, 2, &[]).await?;
    admin::create(&mut client, COMPACTED, 1, &compacted).await?;
    admin::create(&mut client, RETAINED, 1, &[("retention.bytes", "3000"), ("segment.bytes", "1024")])
        .await?;
    admin::create(&mut client, RECREATED, 1, &[]).await?;
    let lossy_topic = wire::CreatableTopic {
        name: LOSSY.to_owned(),
        num_partitions: 1,
        replication_factor: 2,
        configs: vec![wire::CreatableTopicConfig { name: MIN_ISR.to_owned(), value: Some("1".to_owned()) }],
        ..Default::default()
    };
    admin::create_with(&mut client, lossy_topic, 1).await.map(drop)
}

/// Raises `min.insync.replicas` of the `LOSSY` topic to 2, so that the topic becomes as durable as the others.
/// Retries until the change succeeds.
pub(super) async fn raise_min_isr(mut client: SimClient) {
    while admin::configure(&mut client, (TOPIC_RESOURCE, LOSSY), &[(MIN_ISR, "2")]).await
        != Some(ErrorCode::None)
    {
        client.back_off().await;
    }
}

/// Periodically requests an unclean election for the `LOSSY` topic until the stage `until`, so that any replica
/// can take over when the partition has no leader.
pub(super) async fn elect_unclean(
    mut client: SimClient,
    migration: Arc<MigrationContext>,
    until: MigrationStage,
) {
    while migration.is_before(until) {
        client.sleep_between(200, 600).await;
        let lossy_topic =
            wire::ElectLeadersRequestTopicPartitions { topic: LOSSY.to_owned(), partitions: vec![0] };
        elect(&mut client, UNCLEAN, Some(vec![lossy_topic])).await;
    }
}

/// Makes random administrative changes at the source during the fault stage. Each run enables each kind of
/// change with a probability of 60 %.
pub(super) async fn run_random_changes(mut client: SimClient, migration: Arc<MigrationContext>) {
    let kinds = Vec::from_iter((0..4).filter(|_| client.rng.happens(600)));
    if migration.features.must_recreate_topic {
        // The mirror first copies some records and offsets of the old topic.
        client.sleep_between(1000, 1500).await;
        while recreate_topic(&mut client, &migration).await.is_none() && !client.world.is_stopping() {}
    }
    while migration.is_before(MigrationStage::Settling) && !kinds.is_empty() {
        // A failed change is not retried.
        let _ = match *client.rng.pick(&kinds) {
            0 => delete_records(&mut client).await,
            1 => elect(&mut client, PREFERRED, None).await,
            2 => add_partition(&mut client).await,
            _ => recreate_topic(&mut client, &migration).await,
        };
        client.sleep_between(300, 2500).await;
    }
}

async fn elect(
    client: &mut SimClient,
    election_type: i8,
    topic_partitions: Option<Vec<wire::ElectLeadersRequestTopicPartitions>>,
) -> Option<()> {
    let request = wire::ElectLeadersRequest { election_type, topic_partitions, timeout_ms: 2000 };
    let response = client.send(RequestTarget::Controller, &request).await?;
    let mut results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
    if results.any(|result| result.error_code == ErrorCode::None) {
        client.world.record_key_event(format_args!("election of type {election_type} succeeded"));
    }
    Some(())
}

/// Sends DeleteRecords for a random partition of `ORDERS` or `LOSSY`, retaining at most the last 40 offsets.
/// The new log start offset may fall inside a batch.
async fn delete_records(client: &mut SimClient) -> Option<()> {
    let name = *client.rng.pick(&[ORDERS, ORDERS, LOSSY]);
    let topic = admin::find_topic(client, name).await?;
    let partition_index = client.rng.below(topic.partitions as u64) as i32;
    let end = list_offset(client, &topic, partition_index, LATEST).await?.offset;
    let offset = (end - *client.rng.pick(&[0, 1, 5, 40])).max(0);
    let partitions = vec![wire::DeleteRecordsPartition { partition_index, offset }];
    let topics = vec![wire::DeleteRecordsTopic { name: name.to_owned(), partitions }];
    client.world.record_key_event(format_args!("{name} {partition_index} deletes records before {offset}"));
    let request = wire::DeleteRecordsRequest { topics, timeout_ms: 2000 };
    client.send(RequestTarget::Leader(topic.key(partition_index)), &request).await.map(drop)
}

async fn add_partition(client: &mut SimClient) -> Option<()> {
    let topic = wire::CreatePartitionsTopic { name: ORDERS.to_owned(), count: 3, assignments: None };
    let request =
        wire::CreatePartitionsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
    client.send(RequestTarget::Controller, &request).await.map(drop)
}

/// Deletes the `RECREATED` topic, and creates a new topic with the same name.
async fn recreate_topic(client: &mut SimClient, migration: &MigrationContext) -> Option<()> {
    let old = admin::find_topic(client, RECREATED).await?;
    migration.history().record_topic_deletion();
    let topics = vec![wire::DeleteTopicState { name: None, topic_id: old.id }];
    let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
    loop {
        let response = client.send(RequestTarget::Controller, &request).await;
        let code = response.and_then(|mut response| response.responses.pop()).map(|topic| topic.error_code);
        if matches!(code, Some(ErrorCode::None | ErrorCode::UnknownTopicId)) {
            break;
        }
        client.back_off().await;
    }
    client.world.record_key_event(format_args!("{RECREATED} is deleted"));
    client.sleep_between(0, 1000).await;
    admin::create(client, RECREATED, 1, &[]).await.map(drop)
}
