//! Work that is too large for a run with faults: a transaction over many partitions, and a throttled replica
//! reassignment.
//!
//! Each check creates its own topic and deletes it at the end.

use super::configs::{self, DELETE, SET};
use super::topics::{topic_deletion, topic_with_assignment};
use super::{AdminTool, OK};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::machine::rack;
use crate::whole::workload::reading::{LATEST, MAX_TIMESTAMP};
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::metadata::resource_type::{BROKER, TOPIC};
use highwater_protocol::{Uuid, messages as wire};
use std::ops::Range;
use std::time::Duration;

/// The partitions that the 20-partition transaction writes first. Once a transaction has 16 partitions, the
/// coordinator adds further partitions in batches, which the remaining writes exercise.
const FIRST_PARTITIONS: Range<i32> = 0..16;
const LATER_PARTITIONS: Range<i32> = 16..20;

/// The size of the single record in each of the two partitions that are reassigned under a throttle. As in
/// Kafka, the fetch that exceeds the throttle is served in full, so the first reassignment is fast and the
/// second waits two seconds.
const PARTITION_BYTES: usize = 32 << 10;
const BYTES_PER_SECOND: &str = "16384";
const SECOND_REASSIGNMENT_TIME: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);

/// A pause that is long enough for a healthy cluster to act on new metadata.
const SETTLING_MS: u64 = 400;

/// Commits a transaction over 20 partitions. Checks that the coordinator lists all of them and that each
/// receives its commit marker.
pub(super) async fn large_transaction(tool: &mut AdminTool) -> Option<()> {
    let topic = create(tool, "wide", LATER_PARTITIONS.end).await?;
    let outcome = run_transaction(tool, &topic).await;
    delete(tool, &topic).await.and(outcome)
}

async fn run_transaction(tool: &mut AdminTool, topic: &TopicInfo) -> Option<()> {
    let (id, coordinator) = (&topic.name, RequestTarget::Transaction(&topic.name));
    let request = wire::InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: 2000,
        ..Default::default()
    };
    let producer = tool.client.send_with_version(coordinator, &request, 5).await?;
    tool.expect_codes("a producer id", [producer.error_code], &[OK])?;
    let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
    for partitions in [FIRST_PARTITIONS, LATER_PARTITIONS] {
        let builder = || {
            let plain = BatchBuilder::new(Codec::None);
            plain
                .idempotent(ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(0))
                .transactional()
        };
        write(tool, topic, partitions, Some(id), builder, "payment").await?;
    }

    let request = wire::DescribeTransactionsRequest { transactional_ids: vec![id.clone()] };
    let described = tool.client.send(coordinator, &request).await?.transaction_states.pop()?;
    tool.expect_codes("a large transaction", [described.error_code], &[OK])?;
    let partition_count: usize = described.topics.iter().map(|entry| entry.partitions.len()).sum();
    tool.expect("the partitions of a large transaction", partition_count, topic.partitions as usize)?;
    expect_open_transactions(tool, topic, producer_id).await?;

    let request =
        wire::EndTxnRequest { transactional_id: id.clone(), producer_id, producer_epoch, committed: true };
    let ended = tool.client.send_with_version(coordinator, &request, 5).await?;
    tool.expect_codes("the end of a large transaction", [ended.error_code], &[OK])?;
    tool.client.sleep_between(SETTLING_MS, SETTLING_MS).await;
    expect_offsets(tool, topic, LATEST, 2).await
}

async fn expect_open_transactions(tool: &mut AdminTool, topic: &TopicInfo, producer_id: i64) -> Option<()> {
    let partition_indexes = (0..topic.partitions).collect();
    let request_topic =
        wire::DescribeProducersRequestTopicRequest { name: topic.name.clone(), partition_indexes };
    for partition in tool
        .send(&wire::DescribeProducersRequest { topics: vec![request_topic] })
        .await?
        .topics
        .pop()?
        .partitions
    {
        tool.expect_codes("the producers of a partition", [partition.error_code], &[OK])?;
        let open: Vec<_> = partition
            .active_producers
            .iter()
            .map(|producer| (producer.producer_id, producer.current_txn_start_offset))
            .collect();
        tool.expect("the open transactions of a partition", open, [(producer_id, 0)])?;
    }
    Some(())
}

/// Checks that ListOffsets with `read_committed` returns the `expected` offset for `timestamp` in every
/// partition.
async fn expect_offsets(
    tool: &mut AdminTool,
    topic: &TopicInfo,
    timestamp: i64,
    expected: i64,
) -> Option<()> {
    let partitions = (0..topic.partitions).map(|partition_index| wire::ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp,
        ..Default::default()
    });
    let topics = vec![wire::ListOffsetsTopic { name: topic.name.clone(), partitions: partitions.collect() }];
    let request =
        wire::ListOffsetsRequest { replica_id: -1, isolation_level: 1, topics, ..Default::default() };
    for listed in tool.send_in_versions(&request, 7, i16::MAX).await?.topics.pop()?.partitions {
        tool.expect_codes("an offset", [listed.error_code], &[OK])?;
        tool.expect(&format!("the offset of timestamp {timestamp}"), listed.offset, expected)?;
    }
    Some(())
}

/// Checks that a replication throttle, set at random on the leader or the follower, delays a reassignment. A
/// copy that the throttle should delay by two seconds must take between one and ten seconds (O64). Also checks
/// that the leader redirects a consumer in the new replica's rack to that replica, unless the leader is in the
/// same rack.
pub(super) async fn throttled_reassignment(tool: &mut AdminTool) -> Option<()> {
    let topic = create(tool, "moved", 2).await?;
    let target = tool.broker % tool.node_count() + 1;
    let (side, broker) = *tool.client.rng.pick(&[("leader", tool.broker), ("follower", target)]);
    let (rate, broker) = (format!("{side}.replication.throttled.rate"), broker.to_string());
    let replicas = format!("{side}.replication.throttled.replicas");
    configs::alter(tool, (TOPIC, &topic.name), &[(SET, &replicas, Some("*"))]).await?;
    configs::alter(tool, (BROKER, &broker), &[(SET, &rate, Some(BYTES_PER_SECOND))]).await?;
    let outcome = reassign_both_partitions(tool, &topic, target).await;
    configs::alter(tool, (BROKER, &broker), &[(DELETE, &rate, None)]).await?;
    delete(tool, &topic).await.and(outcome)
}

async fn reassign_both_partitions(tool: &mut AdminTool, topic: &TopicInfo, target: i32) -> Option<()> {
    write(tool, topic, 0..2, None, || BatchBuilder::new(Codec::None), &"x".repeat(PARTITION_BYTES)).await?;
    expect_offsets(tool, topic, MAX_TIMESTAMP, 0).await?;
    add_replica(tool, topic, 0, target).await?;
    let elapsed = add_replica(tool, topic, 1, target).await?;
    if !SECOND_REASSIGNMENT_TIME.contains(&elapsed) {
        let message = format_args!("a reassignment that the throttle delays by two seconds took {elapsed:?}");
        tool.client.world.history().report_violation("O64", message);
    }
    expect_nearest_replica(tool, topic, target).await
}

/// Adds a replica on broker `target` and waits for the reassignment. Returns the time until it completed or
/// until the wait timed out after 10 seconds, or `None` if a request fails.
async fn add_replica(
    tool: &mut AdminTool,
    topic: &TopicInfo,
    partition_index: i32,
    target: i32,
) -> Option<Duration> {
    let reassignment =
        wire::ReassignablePartition { partition_index, replicas: Some(vec![tool.broker, target]) };
    let topics = vec![wire::ReassignableTopic { name: topic.name.clone(), partitions: vec![reassignment] }];
    let started_at = tool.client.world.now();
    let response = tool
        .send(&wire::AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() })
        .await?;
    tool.expect_codes("a reassignment", [response.error_code], &[OK])?;
    loop {
        let reassignments = tool.send(&wire::ListPartitionReassignmentsRequest::default()).await?;
        tool.expect_codes("the list of reassignments", [reassignments.error_code], &[OK])?;
        let elapsed = tool.client.world.now().since(started_at);
        if elapsed >= SECOND_REASSIGNMENT_TIME.end
            || reassignments.topics.iter().all(|reassigned| reassigned.name != topic.name)
        {
            return Some(elapsed);
        }
        tool.client.sleep_between(100, 100).await;
    }
}

/// Checks that the leader redirects a consumer in the rack of `follower` to that follower, unless the leader is
/// in the same rack (KIP-392).
async fn expect_nearest_replica(tool: &mut AdminTool, topic: &TopicInfo, follower: i32) -> Option<()> {
    let partition = wire::FetchPartition { partition_max_bytes: 1, ..Default::default() };
    let topics =
        vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![partition] }];
    let request = wire::FetchRequest { rack_id: rack(follower), topics, ..Default::default() };
    let data = tool.send_in_versions(&request, 11, i16::MAX).await?.responses.pop()?.partitions.pop()?;
    tool.expect_codes("a fetch from a rack", [data.error_code], &[OK])?;
    let expected = if rack(follower) == rack(tool.broker) { -1 } else { follower };
    tool.expect("the nearest replica", data.preferred_read_replica, expected)
}

/// Creates a topic with `partitions` partitions whose only replicas are on `tool.broker`, and pauses so that
/// the broker can open them. The topic's name is `tool.name`, a hyphen and `suffix`.
async fn create(tool: &mut AdminTool, suffix: &str, partitions: i32) -> Option<TopicInfo> {
    let name = format!("{}-{suffix}", tool.name);
    let brokers = [tool.broker];
    let replicas: Vec<_> = (0..partitions).map(|index| (index, &brokers[..])).collect();
    let configs = [("min.insync.replicas", "1"), ("segment.bytes", "65536")]
        .map(|(name, value)| wire::CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    let topic =
        wire::CreatableTopic { configs: configs.into(), ..topic_with_assignment(name.clone(), &replicas) };
    let request = wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 2000, validate_only: false };
    // The response contains the topic id from version 7 on.
    let created = tool.send_in_versions(&request, 7, i16::MAX).await?.topics.pop()?;
    tool.expect_codes("a topic on one broker", [created.error_code], &[OK])?;
    tool.client.sleep_between(SETTLING_MS, SETTLING_MS).await;
    Some(TopicInfo { name, id: created.topic_id, partitions })
}

/// Writes one record to each of `partitions`, in a single request.
async fn write(
    tool: &mut AdminTool,
    topic: &TopicInfo,
    partitions: Range<i32>,
    transactional_id: Option<&String>,
    builder: impl Fn() -> BatchBuilder,
    value: &str,
) -> Option<()> {
    let data = |index| {
        let mut history = tool.client.world.history();
        history.partition(topic.key(index)).sent.insert(Bytes::from(value.to_owned()));
        let mut builder = builder();
        builder.push(Clock::wall(), None, Some(value.as_bytes()), &[]);
        wire::PartitionProduceData { index, records: Some(builder.build().bytes().clone()) }
    };
    let partition_data = partitions.clone().map(data).collect();
    let request = wire::ProduceRequest {
        transactional_id: transactional_id.cloned(),
        acks: -1,
        timeout_ms: 2000,
        topic_data: vec![wire::TopicProduceData {
            name: topic.name.clone(),
            topic_id: topic.id,
            partition_data,
        }],
    };
    // From version 12 on, a Produce request implicitly adds its partitions to the transaction.
    let responses = tool.send_in_versions(&request, 12, i16::MAX).await?.responses.pop()?.partition_responses;
    tool.expect_codes(
        "a write",
        responses.iter().map(|response| response.error_code),
        &vec![OK; partitions.len()],
    )
}

async fn delete(tool: &mut AdminTool, topic: &TopicInfo) -> Option<()> {
    let topics = vec![topic_deletion(Some(&topic.name), Uuid::ZERO)];
    let response = tool
        .send_in_versions(
            &wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() },
            6,
            i16::MAX,
        )
        .await?;
    tool.expect_codes("a deletion", response.responses.iter().map(|entry| entry.error_code), &[OK])
}
