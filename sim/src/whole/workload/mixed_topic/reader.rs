//! Reads the committed records of the mixed topic, as a consumer and as a member of a share group (O1, O26,
//! O31).

use super::MIXED_TOPIC;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::admin;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::stepwise_member::StepwiseShareMember;
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::share::AcknowledgementKind;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages as wire;

/// The number of attempts, 100 ms apart, to read a partition to its end, after which `read_to_end` reports a
/// violation. An attempt fails if a request fails, a transaction is still open, or a committed record is not
/// readable yet.
const ATTEMPTS_MAX: usize = 300;

/// Repeatedly reads a random partition of `MIXED_TOPIC` from its start with `read_committed` and checks the
/// records, until the run stops.
pub(super) async fn run(mut client: SimClient) {
    while !client.world.is_stopping() {
        if let Some(topic) = admin::find_topic(&mut client, MIXED_TOPIC).await {
            let partition = client.rng.below(topic.partitions as u64) as i32;
            read_partition(&mut client, &topic, partition).await;
        }
        client.sleep_between(100, 400).await;
    }
}

/// Checks that a `read_committed` consumer can read each partition to its end after the faults have stopped,
/// which requires that no transaction stays open (O31).
pub async fn read_to_end(mut client: SimClient, topic: TopicInfo) {
    for partition in 0..topic.partitions {
        let mut attempts = 0;
        while read_partition(&mut client, &topic, partition).await != Some(true) {
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                let message =
                    format_args!("{MIXED_TOPIC} {partition} cannot be read up to its last committed record");
                return client.world.history().report_violation("O31", message);
            }
            client.sleep_between(100, 100).await;
        }
    }
}

/// Reads a partition from its start to its last stable offset, and checks that it receives all committed
/// records and no others (O26) and that no record was deleted without a request (O1).
///
/// Returns whether the whole partition was read, with no open transaction and no committed record remaining.
/// Returns `None` if a request fails.
async fn read_partition(client: &mut SimClient, topic: &TopicInfo, partition: i32) -> Option<bool> {
    let mut position = list_offset(client, topic, partition, EARLIEST).await?.offset;
    let deletable_before = client.world.history().mixed_topic.deletable_before.get(&partition).copied();
    if position > deletable_before.unwrap_or(0) {
        let message = format_args!(
            "{MIXED_TOPIC} {partition} starts at {position}, but no client requested that deletion"
        );
        client.world.history().report_violation("O1", message);
    }
    loop {
        let data = fetch(client, topic, partition, position).await?;
        let (visible, next_offset) = committed_records(&data, position);
        let mut history = client.world.history();
        for (offset, value) in visible.iter() {
            let result = history.mixed_topic.check_visible(&client.name, (partition, *offset), value);
            history.record_verdict("O26", result);
        }
        let mut expected =
            history.mixed_topic.committed.range((partition, position)..(partition, next_offset));
        let missing = expected.find(|((_, offset), value)| visible.get(offset) != Some(*value));
        if let Some(message) =
            missing.map(|missing| format!("{MIXED_TOPIC}: a reader missed the committed record {missing:?}"))
        {
            history.report_violation("O26", message);
        }
        if next_offset == position {
            let has_unread_records = history
                .mixed_topic
                .committed
                .range((partition, next_offset)..(partition, i64::MAX))
                .next()
                .is_some();
            return Some(!has_unread_records && data.last_stable_offset == data.high_watermark);
        }
        position = next_offset;
    }
}

async fn fetch(
    client: &mut SimClient,
    topic: &TopicInfo,
    partition: i32,
    offset: i64,
) -> Option<wire::PartitionData> {
    let partition_max_bytes = *client.rng.pick(&[2000, 1 << 20]);
    let fetch_partition =
        wire::FetchPartition { partition, fetch_offset: offset, partition_max_bytes, ..Default::default() };
    let topics = vec![wire::FetchTopic {
        topic: topic.name.clone(),
        topic_id: topic.id,
        partitions: vec![fetch_partition],
    }];
    let request = wire::FetchRequest { isolation_level: 1, topics, ..Default::default() };
    let data = client
        .send(RequestTarget::Leader(topic.key(partition)), &request)
        .await?
        .responses
        .pop()?
        .partitions
        .pop()?;
    client.check_success(data.error_code).map(|()| data)
}

/// Filters fetched data as Kafka's `read_committed` consumer does, dropping control batches and aborted
/// records. Returns the remaining values by offset, and the next fetch offset, which is at least `position`.
pub(crate) fn committed_records(data: &wire::PartitionData, position: i64) -> (SortedMap<i64, Bytes>, i64) {
    let mut aborted_transactions: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let mut aborted_producers = SortedSet::new();
    let (mut visible, mut next_offset) = (SortedMap::new(), position);
    for (header, batch) in batch::complete_batches(data.records.clone().unwrap_or_default()) {
        let started =
            aborted_transactions.extract_if(.., |aborted| aborted.first_offset <= header.last_offset().0);
        aborted_producers.extend(started.map(|aborted| aborted.producer_id));
        next_offset = next_offset.max(header.next_offset().0);
        let is_aborted =
            header.attributes.is_transactional() && aborted_producers.contains(&header.producer_id.0);
        if header.attributes.is_control() {
            aborted_producers.remove(&header.producer_id.0);
        } else if !is_aborted {
            let records = batch::records(&batch).into_iter().flatten().flatten();
            visible.extend(records.map(|record| (record.offset.0, record.value.unwrap_or_default())));
        }
    }
    (visible, next_offset)
}

/// Runs a member of a `read_committed` share group until the run stops, and checks that it receives no record
/// of an open or aborted transaction (O26).
pub(super) async fn run_share_member(client: SimClient, topic: TopicInfo) {
    let mut member = StepwiseShareMember::new(client, MIXED_TOPIC, topic);
    while !member.client.world.is_stopping() {
        consume_one_session(&mut member).await;
        member.client.sleep_between(100, 500).await;
    }
}

async fn consume_one_session(member: &mut StepwiseShareMember) -> Option<()> {
    member.join().await?;
    let acquired = member.fetch(100).await?;
    for (offset, value) in acquired.iter() {
        let mut history = member.client.world.history();
        let result = history.mixed_topic.check_visible(&member.client.name, (0, *offset), value);
        history.record_verdict("O26", result);
    }
    member.acknowledge(acquired.keys().copied().collect(), AcknowledgementKind::Accept).await
}
