//! An operator that changes the topics of all features, including internal topics, and often requests a restart
//! of the leader right after a change.
//!
//! A node's in-memory state must match what it would recover from its disk. Only a restart soon after a change
//! reveals a difference between the two.

use super::admin::{self, TOPIC_RESOURCE};
use super::mixed_topic::MIXED_TOPIC;
use crate::whole::client::{RequestTarget, SimClient};
use highwater_protocol::messages as wire;

/// Name prefixes of the topics that this operator leaves alone, because other operators delete them or have
/// chosen their replicas.
const EXCLUDED_TOPIC_PREFIXES: [&str; 6] =
    ["edge", "comes-and-goes", "expendable", "idle-", "survey-", "tool-"];

/// The topics to which this operator may add partitions. The clients of other topics cannot handle new
/// partitions.
const GROWABLE_TOPICS: [&str; 2] = [MIXED_TOPIC, super::share_group::DEAD_LETTER_TOPIC];
const PARTITIONS_MAX: usize = 3;

/// Topic settings that affect how a log is stored on disk, but not its contents. No other operator changes
/// them.
const SETTINGS: [(&str, &str); 4] = [
    ("segment.jitter.ms", "100"),
    ("segment.jitter.ms", "0"),
    ("flush.ms", "50"),
    ("file.delete.delay.ms", "100"),
];

const RESTART_PERMILLE: u32 = 500;

/// Makes random changes to topics until the faults end.
pub(super) async fn run(mut client: SimClient) {
    while !client.world.is_stopping() && !client.world.have_faults_ended() {
        make_random_change(&mut client).await;
        client.sleep_between(100, 700).await;
    }
}

async fn make_random_change(client: &mut SimClient) -> Option<()> {
    let request =
        wire::MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let mut topics = client.send(RequestTarget::Any, &request).await?.topics;
    // Only the clients of the mixed topic can handle deleted records, so that topic is chosen more often.
    let should_delete_records = client.rng.happens(400);
    topics.retain(|topic| {
        let name = topic.name.as_deref().unwrap_or_default();
        if should_delete_records {
            name == MIXED_TOPIC
        } else {
            !EXCLUDED_TOPIC_PREFIXES.iter().any(|other| name.starts_with(other))
        }
    });
    if topics.is_empty() {
        return None;
    }
    let topic = client.rng.pick(&topics);
    let (name, partition) = (topic.name.clone()?, client.rng.pick(&topic.partitions));
    let may_grow = GROWABLE_TOPICS.contains(&&*name) && topic.partitions.len() < PARTITIONS_MAX;
    match client.rng.below(3) {
        _ if should_delete_records => delete_records(client, partition).await?,
        0 if may_grow => add_partition(client, name, topic.partitions.len() as i32 + 1).await?,
        1 => reassign(client, name, partition.partition_index).await?,
        _ => {
            let setting = *client.rng.pick(&SETTINGS);
            admin::configure(client, (TOPIC_RESOURCE, &name), &[setting]).await?;
        }
    }
    if client.rng.happens(RESTART_PERMILLE) && partition.leader_id > 0 {
        client.world.history().requested_restart = Some(partition.leader_id);
    }
    Some(())
}

/// Deletes records of `partition` of `MIXED_TOPIC`, which transactional and other producers share, up to a
/// recent offset that often falls inside a transaction. Checks that the returned log start offset is not below
/// that offset (O13).
async fn delete_records(client: &mut SimClient, partition: &wire::MetadataResponsePartition) -> Option<()> {
    let partition_index = partition.partition_index;
    let offset = {
        let history = &mut client.world.history().mixed_topic;
        let offset =
            (history.last_transactional_offsets.get(&partition_index)? - client.rng.below(12) as i64).max(0);
        let removable_before = history.deletable_before.entry(partition_index).or_default();
        *removable_before = offset.max(*removable_before);
        offset
    };
    // The second partition and the second topic do not exist, so the response has errors for them.
    let partitions =
        [partition_index, 99].map(|partition_index| wire::DeleteRecordsPartition { partition_index, offset });
    let topics = [MIXED_TOPIC, "not-there"]
        .map(|name| wire::DeleteRecordsTopic { name: name.into(), partitions: partitions.to_vec() });
    let request = wire::DeleteRecordsRequest { topics: topics.into(), timeout_ms: 2000 };
    let response = client.send(RequestTarget::Broker(partition.leader_id), &request).await?;
    let result = response.topics.iter().find(|topic| topic.name == MIXED_TOPIC)?.partitions.first()?;
    client.record(format_args!("deletes before offset {offset}: {result:?}"));
    client.check_success(result.error_code)?;
    if result.low_watermark < offset {
        client.world.history().report_violation(
            "O13",
            format_args!("{MIXED_TOPIC}: a deletion before {offset} returns {result:?}"),
        );
    }
    Some(())
}

async fn add_partition(client: &mut SimClient, name: String, count: i32) -> Option<()> {
    client.record(format_args!("{name} grows to {count} partitions"));
    let topics = vec![wire::CreatePartitionsTopic { name, count, assignments: None }];
    client
        .send(
            RequestTarget::Controller,
            &wire::CreatePartitionsRequest { topics, timeout_ms: 2000, validate_only: false },
        )
        .await?;
    Some(())
}

/// Reassigns a partition to up to three nodes with consecutive ids, and requests a preferred leader election
/// for it.
async fn reassign(client: &mut SimClient, name: String, partition_index: i32) -> Option<()> {
    let nodes = client.world.hosts.len() as i32;
    let first = client.rng.below(nodes as u64) as i32;
    let replicas: Vec<i32> = (0..nodes.min(3)).map(|step| (first + step) % nodes + 1).collect();
    client.record(format_args!("{name} {partition_index} is reassigned to {replicas:?}"));
    let partitions = vec![wire::ReassignablePartition { partition_index, replicas: Some(replicas) }];
    let topics = vec![wire::ReassignableTopic { name: name.clone(), partitions }];
    let request = wire::AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() };
    client.send(RequestTarget::Controller, &request).await?;
    let elected = wire::ElectLeadersRequestTopicPartitions { topic: name, partitions: vec![partition_index] };
    let request = wire::ElectLeadersRequest {
        election_type: 0,
        topic_partitions: Some(vec![elected]),
        timeout_ms: 2000,
    };
    client.send(RequestTarget::Controller, &request).await.map(drop)
}
