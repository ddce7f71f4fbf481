//! Clients that die, stall or stay silent, and checks of the deadlines at which a broker stops waiting for them
//! (O32, O47, O64).
//!
//! The audits compare the timing that a client observes with the settings, so they also verify that each
//! setting reaches its state machine.

use super::consumer::Consumer;
use super::producer::Producer;
use super::reading::{LATEST, list_offset};
use super::share_group::{GROUP_RESOURCE, describe_share_offsets};
use super::stepwise_member::StepwiseShareMember;
use super::{RunningWorkload, admin, failing_clients, writing};
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use bytes::Bytes;
use highwater_core::share::AcknowledgementKind;
use highwater_protocol::{ErrorCode, messages as wire};
use madsim::runtime::NodeHandle;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The node settings for the deadline checks: an idle timeout short enough for a silent connection to be closed
/// within a run.
pub const CONFIG: [(&str, &str); 1] = [("connections.max.idle.ms", "4000")];
const IDLE_MS_MAX: u128 = 4000;

/// The delay that the network and timers may add to a deadline, in milliseconds.
const SLACK_MS: u128 = 150;

const GROUP: &str = "group-deadlines";
const LOCK_MS: u128 = 1200;
const TRIES_MAX: usize = 100;

/// Starts a producer and a consumer that die, a consumer that stalls, and a client that connects but sends
/// nothing.
pub fn start(world: &Arc<SimWorld>, clients: &NodeHandle, rng: &mut Rng, workload: &mut RunningWorkload) {
    let Some(topic) = workload.topics.first() else { return };
    let mut client = |name: &str| SimClient::new(world, rng.fork(), name);
    let producer = Producer::new(client("dying"), topic.clone(), true).with_pace(Duration::from_millis(40));
    let [dying, slow] =
        ["dying-reader", "slow-reader"].map(|name| Consumer::new(client(name), topic.clone(), true));
    workload.tasks.push(clients.spawn(stay_silent(client("silent"))));
    workload.tasks.push(clients.spawn(failing_clients::run_until_death(
        world.clone(),
        rng.fork(),
        producer.run(),
    )));
    workload.tasks.push(clients.spawn(failing_clients::run_until_death(
        world.clone(),
        rng.fork(),
        dying.run(),
    )));
    workload.tasks.push(clients.spawn(failing_clients::run_with_stalls(
        world.clone(),
        rng.fork(),
        slow.run(),
    )));
}

fn check_duration(
    client: &SimClient,
    oracle: &'static str,
    event: &str,
    elapsed: Duration,
    expected_ms: RangeInclusive<u128>,
) {
    if !expected_ms.contains(&elapsed.as_millis()) {
        client
            .world
            .history()
            .report_violation(oracle, format_args!("{event} after {elapsed:?}, expected {expected_ms:?} ms"));
    }
}

/// Opens a connection, sends nothing, and checks that the broker closes it within twice
/// `connections.max.idle.ms` (O64). Faults may close it earlier. The wait restarts while any node is paused.
async fn stay_silent(mut client: SimClient) {
    let Some(connection) = client.connection(RequestTarget::Any).await else { return };
    let mut undisturbed_since = client.world.now();
    while !connection.is_closed() && !client.world.is_stopping() {
        if client.world.history().suspended_nodes > 0 {
            undisturbed_since = client.world.now();
        }
        let open_for = client.world.now().since(undisturbed_since);
        check_duration(&client, "O64", "a silent connection is still open", open_for, 0..=2 * IDLE_MS_MAX);
        client.sleep_between(50, 50).await;
    }
}

/// Checks that a fetch that finds no records waits for its `max_wait_ms` (O64). All producers must have
/// stopped.
pub async fn audit_fetch(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let end = list_offset(&mut client, &topic, 0, LATEST).await?.offset;
    let partition =
        wire::FetchPartition { fetch_offset: end, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics =
        vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![partition] }];
    let wait_ms = client.rng.within(100, 400);
    let request =
        wire::FetchRequest { max_wait_ms: wait_ms as i32, min_bytes: 1 << 19, topics, ..Default::default() };
    let sent_at = client.world.now();
    let response = client.send(RequestTarget::Leader(topic.key(0)), &request).await?;
    client.check_success(response.responses.first()?.partitions.first()?.error_code)?;
    let (elapsed, wait_ms) = (client.world.now().since(sent_at), u128::from(wait_ms));
    check_duration(&client, "O64", "an empty fetch returned", elapsed, wait_ms..=wait_ms + SLACK_MS);
    Some(())
}

/// Checks that partition 0 of `topic` has expired all its producers (O64). The caller ensures that they have
/// been dead for longer than `producer.id.expiration.ms`.
pub async fn audit_producers(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let topics = vec![wire::DescribeProducersRequestTopicRequest {
        name: topic.name.clone(),
        partition_indexes: vec![0],
    }];
    let response =
        client.send(RequestTarget::Leader(topic.key(0)), &wire::DescribeProducersRequest { topics }).await?;
    let producer = response.topics.first()?.partitions.first()?.active_producers.first()?;
    let description =
        format_args!("{} 0 remembers a producer that has been dead for days: {producer:?}", topic.name);
    client.world.history().report_violation("O64", description);
    Some(())
}

/// Checks that another share group member acquires a record when a silent member's lock expires, and no earlier
/// (O32). Also checks that the group's lag is exact (O47).
pub async fn audit_lock(mut operator: SimClient, members: [SimClient; 2], topic: TopicInfo) -> Option<()> {
    let end = list_offset(&mut operator, &topic, 0, LATEST).await?.offset;
    // The first request of a share group makes the cluster create the share state topic, so retry.
    for tries_left in (0..TRIES_MAX).rev() {
        if set_start_offset(&mut operator, &topic, end).await.is_some() {
            break;
        }
        if tries_left == 0 {
            operator
                .world
                .history()
                .report_violation("O47", format_args!("{GROUP} cannot be moved to offset {end}"));
            return None;
        }
        operator.sleep_between(100, 100).await;
    }
    let [mut silent_member, mut next_member] =
        members.map(|client| StepwiseShareMember::new(client, GROUP, topic.clone()));
    let leadership = operator.world.history().leader_terms.get(&topic.key(0)).copied();
    silent_member.join().await?;
    next_member.join().await?;
    // A share partition that is already open must also apply the new setting.
    if operator.rng.happens(500) {
        silent_member.fetch(100).await?;
    }
    let lock_ms = LOCK_MS.to_string();
    let settings = [("share.record.lock.duration.ms", &*lock_ms)];
    let code = admin::configure(&mut operator, (GROUP_RESOURCE, GROUP), &settings).await?;
    operator.check_success(code)?;
    // Brokers learn of the new setting slightly later.
    operator.sleep_between(300, 300).await;

    operator.world.history().record_send(&topic, "locked");
    let offset = writing::write(&mut operator, &topic, 0, &Bytes::from_static(b"locked")).await?;
    check_start_offset_and_lag(&mut operator, &topic, Some((end, offset + 1 - end))).await?;
    let mut locked_at = operator.world.now();
    silent_member.fetch(500).await?.get(&offset)?;
    if operator.rng.happens(500) {
        operator.sleep_between(600, 600).await;
        locked_at = operator.world.now();
        silent_member.acknowledge(vec![offset], AcknowledgementKind::Renew).await?;
    }
    let confirmed_after = operator.world.now().since(locked_at).as_millis();
    next_member.fetch(2 * LOCK_MS as i32).await?;
    if operator.world.history().leader_terms.get(&topic.key(0)).copied() == leadership {
        let elapsed = operator.world.now().since(locked_at);
        check_duration(
            &operator,
            "O32",
            "a lock expired",
            elapsed,
            LOCK_MS..=LOCK_MS + confirmed_after + SLACK_MS,
        );
    }
    silent_member.leave().await?;
    next_member.leave().await?;
    delete_offsets(&mut operator, &topic).await
}

/// Sets the share group's start offset in partition 0. Also checks that the unknown partitions in the same
/// request are rejected (O63).
async fn set_start_offset(client: &mut SimClient, topic: &TopicInfo, start_offset: i64) -> Option<()> {
    let partitions = [0, 99].map(|partition_index| wire::AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    });
    let topics = [&*topic.name, "not-there"].map(|name| wire::AlterShareGroupOffsetsRequestTopic {
        topic_name: name.into(),
        partitions: partitions.to_vec(),
    });
    let request = wire::AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let response = client.send(RequestTarget::Coordinator(GROUP), &request).await?;
    client.check_success(response.error_code)?;
    let codes: Vec<_> = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect();
    if codes[1..] != [ErrorCode::UnknownTopicOrPartition; 3] {
        client.world.history().report_violation(
            "O63",
            format_args!(
                "wrong error codes for altering offsets of {GROUP} in unknown partitions: {codes:?}"
            ),
        );
    }
    client.check_success(codes[0])
}

async fn delete_offsets(client: &mut SimClient, topic: &TopicInfo) -> Option<()> {
    let topics = [&*topic.name, "not-there"]
        .map(|name| wire::DeleteShareGroupOffsetsRequestTopic { topic_name: name.into() });
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let response = client.send(RequestTarget::Coordinator(GROUP), &request).await?;
    client.check_success(response.error_code)?;
    client.check_success(response.responses.first()?.error_code)?;
    check_start_offset_and_lag(client, topic, None).await
}

/// Checks that the share group's start offset and lag in partition 0 equal `expected` (O47). `None` expects
/// that the group has no start offset.
async fn check_start_offset_and_lag(
    client: &mut SimClient,
    topic: &TopicInfo,
    expected: Option<(i64, i64)>,
) -> Option<()> {
    let reported = describe_share_offsets(client, GROUP, &topic.name).await?;
    let first =
        reported.iter().find(|partition| partition.partition_index == 0 && partition.start_offset >= 0);
    let actual = first.map(|partition| (partition.start_offset, partition.lag));
    if actual != expected {
        let description =
            format_args!("{GROUP} has the start offset and lag {actual:?}, expected {expected:?}");
        client.world.history().report_violation("O47", description);
    }
    Some(())
}
