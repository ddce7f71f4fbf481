//! Clients that die, stall or stay silent, and checks of the deadlines at which a broker stops waiting for them
//! (O32, O47, O64).
//!
//! The audits compare the timing that a client observes with the settings, so they also verify that each
//! setting reaches its state machine.

use super::consumer::Consumer;
use super::lending::Borrower;
use super::producer::Producer;
use super::reading::{LATEST, list_offset};
use super::sharing::{GROUP_RESOURCE, positions};
use super::{Workload, admin, mortal, writing};
use crate::shared::rng::Rng;
use crate::whole::client::{Client, To, TopicInfo, World};
use bytes::Bytes;
use highwater_core::share::Kind;
use highwater_protocol::{ErrorCode, messages as wire};
use madsim::runtime::NodeHandle;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The node settings that the deadline checks rely on.
pub const CONFIG: [(&str, &str); 1] = [("connections.max.idle.ms", "4000")];
const IDLE_MS_MAX: u128 = 4000;

/// The delay that the network and timers may add to a deadline, in milliseconds.
const SLACK_MS: u128 = 150;

const GROUP: &str = "group-deadlines";
const LOCK_MS: u128 = 1200;
const TRIES_MAX: usize = 100;

/// Starts a producer and a consumer that die, a consumer that stalls, and a client that connects but sends
/// nothing.
pub fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let Some(topic) = workload.topics.first() else { return };
    let mut client = |name: &str| Client::new(world, rng.fork(), name);
    let producer = Producer::new(client("dying"), topic.clone(), true).paced(Duration::from_millis(40));
    let [dying, slow] =
        ["dying-reader", "slow-reader"].map(|name| Consumer::new(client(name), topic.clone(), true));
    workload.tasks.push(clients.spawn(stay_silent(client("silent"))));
    workload.tasks.push(clients.spawn(mortal::live(world.clone(), rng.fork(), producer.run())));
    workload.tasks.push(clients.spawn(mortal::live(world.clone(), rng.fork(), dying.run())));
    workload.tasks.push(clients.spawn(mortal::dawdle(world.clone(), rng.fork(), slow.run())));
}

fn expect_time(client: &Client, oracle: &'static str, what: &str, took: Duration, ms: RangeInclusive<u128>) {
    if !ms.contains(&took.as_millis()) {
        client
            .world
            .history()
            .complain(oracle, format_args!("{what} after {took:?}, expected {ms:?} ms"));
    }
}

/// Opens a connection, sends nothing, and checks that the broker closes it (O64). Faults may close it earlier,
/// and a paused node may close it later.
async fn stay_silent(mut client: Client) {
    let Some(connection) = client.connection(To::Any).await else { return };
    let mut undisturbed_since = client.world.now();
    while !connection.is_closed() && !client.world.is_stopping() {
        if client.world.history().still_nodes > 0 {
            undisturbed_since = client.world.now();
        }
        let open_for = client.world.now().since(undisturbed_since);
        expect_time(&client, "O64", "a silent connection is still open", open_for, 0..=2 * IDLE_MS_MAX);
        client.rest(50, 50).await;
    }
}

/// Checks that a fetch that finds no records waits for its `max_wait_ms` (O64). All producers must have
/// stopped.
pub async fn audit_fetch(mut client: Client, topic: TopicInfo) -> Option<()> {
    let end = list_offset(&mut client, &topic, 0, LATEST).await?.offset;
    let asked =
        wire::FetchPartition { fetch_offset: end, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics =
        vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![asked] }];
    let wait_ms = client.rng.within(100, 400);
    let request =
        wire::FetchRequest { max_wait_ms: wait_ms as i32, min_bytes: 1 << 19, topics, ..Default::default() };
    let sent = client.world.now();
    let answer = client.ask(To::Leader(topic.key(0)), &request).await?;
    client.succeeded(answer.responses.first()?.partitions.first()?.error_code)?;
    let (took, wait_ms) = (client.world.now().since(sent), u128::from(wait_ms));
    expect_time(&client, "O64", "an empty fetch returned", took, wait_ms..=wait_ms + SLACK_MS);
    Some(())
}

/// Checks that partition 0 of `topic` has expired all its producers (O64). The caller ensures that they have
/// been dead for longer than `producer.id.expiration.ms`.
pub async fn audit_producers(mut client: Client, topic: TopicInfo) -> Option<()> {
    let topics = vec![wire::DescribeProducersRequestTopicRequest {
        name: topic.name.clone(),
        partition_indexes: vec![0],
    }];
    let answer = client.ask(To::Leader(topic.key(0)), &wire::DescribeProducersRequest { topics }).await?;
    let producer = answer.topics.first()?.partitions.first()?.active_producers.first()?;
    let what =
        format_args!("{} 0 remembers a producer that has been dead for days: {producer:?}", topic.name);
    client.world.history().complain("O64", what);
    Some(())
}

/// Checks that another share group member acquires a record when a silent member's lock expires, and no earlier
/// (O32). Also checks that the group's lag is exact (O47).
pub async fn audit_lock(mut operator: Client, members: [Client; 2], topic: TopicInfo) -> Option<()> {
    let end = list_offset(&mut operator, &topic, 0, LATEST).await?.offset;
    // The first request of a share group makes the cluster create the share state topic, so retry.
    for tries_left in (0..TRIES_MAX).rev() {
        if begin_at(&mut operator, &topic, end).await.is_some() {
            break;
        }
        if tries_left == 0 {
            operator.world.history().complain("O47", format_args!("{GROUP} cannot be moved to offset {end}"));
            return None;
        }
        operator.rest(100, 100).await;
    }
    let [mut silent, mut next] = members.map(|client| Borrower::new(client, GROUP, topic.clone()));
    let reign = operator.world.history().reigns.get(&topic.key(0)).copied();
    silent.join().await?;
    next.join().await?;
    // A share partition that is already open must also apply the new setting.
    if operator.rng.happens(500) {
        silent.fetch(100).await?;
    }
    let lock_ms = LOCK_MS.to_string();
    let settings = [("share.record.lock.duration.ms", &*lock_ms)];
    let code = admin::configure(&mut operator, (GROUP_RESOURCE, GROUP), &settings).await?;
    operator.succeeded(code)?;
    // Brokers learn of the new setting slightly later.
    operator.rest(300, 300).await;

    operator.world.history().sends(&topic, "locked");
    let offset = writing::write(&mut operator, &topic, 0, &Bytes::from_static(b"locked")).await?;
    expect_position(&mut operator, &topic, Some((end, offset + 1 - end))).await?;
    let mut locked = operator.world.now();
    silent.fetch(500).await?.get(&offset)?;
    if operator.rng.happens(500) {
        operator.rest(600, 600).await;
        locked = operator.world.now();
        silent.acknowledge(vec![offset], Kind::Renew).await?;
    }
    let confirmed_after = operator.world.now().since(locked).as_millis();
    next.fetch(2 * LOCK_MS as i32).await?;
    if operator.world.history().reigns.get(&topic.key(0)).copied() == reign {
        let took = operator.world.now().since(locked);
        expect_time(&operator, "O32", "a lock expired", took, LOCK_MS..=LOCK_MS + confirmed_after + SLACK_MS);
    }
    silent.leave().await?;
    next.leave().await?;
    forget_position(&mut operator, &topic).await
}

/// Sets the share group's start offset in partition 0. Also checks that the unknown partitions in the same
/// request are rejected (O63).
async fn begin_at(client: &mut Client, topic: &TopicInfo, start_offset: i64) -> Option<()> {
    let partitions = [0, 99].map(|partition_index| wire::AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    });
    let topics = [&*topic.name, "not-there"].map(|name| wire::AlterShareGroupOffsetsRequestTopic {
        topic_name: name.into(),
        partitions: partitions.to_vec(),
    });
    let request = wire::AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let answer = client.ask(To::Coordinator(GROUP), &request).await?;
    client.succeeded(answer.error_code)?;
    let codes: Vec<_> =
        answer.responses.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code).collect();
    if codes[1..] != [ErrorCode::UnknownTopicOrPartition; 3] {
        client
            .world
            .history()
            .complain("O63", format_args!("wrong error codes for altering offsets of {GROUP} in unknown partitions: {codes:?}"));
    }
    client.succeeded(codes[0])
}

async fn forget_position(client: &mut Client, topic: &TopicInfo) -> Option<()> {
    let topics = [&*topic.name, "not-there"]
        .map(|name| wire::DeleteShareGroupOffsetsRequestTopic { topic_name: name.into() });
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
    let answer = client.ask(To::Coordinator(GROUP), &request).await?;
    client.succeeded(answer.error_code)?;
    client.succeeded(answer.responses.first()?.error_code)?;
    expect_position(client, topic, None).await
}

/// Checks that the share group's start offset and lag in partition 0 equal `expected` (O47). `None` expects
/// that the group has no start offset.
async fn expect_position(client: &mut Client, topic: &TopicInfo, expected: Option<(i64, i64)>) -> Option<()> {
    let told = positions(client, GROUP, &topic.name).await?;
    let first = told.iter().find(|of| of.partition_index == 0 && of.start_offset >= 0);
    let found = first.map(|of| (of.start_offset, of.lag));
    if found != expected {
        let what = format_args!("{GROUP} has the start offset and lag {found:?}, expected {expected:?}");
        client.world.history().complain("O47", what);
    }
    Some(())
}
