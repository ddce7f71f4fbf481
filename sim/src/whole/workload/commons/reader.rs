//! Reads the committed records of the mixed topic, as a consumer and as a member of a share group (O1, O26,
//! O31).

use super::COMMONS;
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::workload::admin;
use crate::whole::workload::lending::Borrower;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::share::Kind;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages as wire;

/// The maximum number of attempts, 100 ms apart, to read a partition to its end while transactions are still
/// open.
const LOOKS_MAX: usize = 300;

/// Repeatedly reads a random partition from its start, until the run stops.
pub(super) async fn run(mut client: Client) {
    while !client.world.is_stopping() {
        if let Some(topic) = admin::look_up(&mut client, COMMONS).await {
            let partition = client.rng.below(topic.partitions as u64) as i32;
            read_partition(&mut client, &topic, partition).await;
        }
        client.rest(100, 400).await;
    }
}

/// O31: checks that each partition can be read to its end after the faults have stopped.
pub async fn read_to_the_end(mut client: Client, topic: TopicInfo) {
    for partition in 0..topic.partitions {
        let mut looks = 0;
        while read_partition(&mut client, &topic, partition).await != Some(true) {
            looks += 1;
            if looks == LOOKS_MAX {
                let what =
                    format_args!("{COMMONS} {partition} cannot be read up to its last committed record");
                return client.world.history().complain("O31", what);
            }
            client.rest(100, 100).await;
        }
    }
}

/// Reads a partition up to its last stable offset and checks the records. Returns `Some(true)` if no open
/// transaction and no committed record follows that offset, and `None` if a request fails.
async fn read_partition(client: &mut Client, topic: &TopicInfo, partition: i32) -> Option<bool> {
    let mut position = list_offset(client, topic, partition, EARLIEST).await?.offset;
    let removable_before = client.world.history().commons.removable_before.get(&partition).copied();
    if position > removable_before.unwrap_or(0) {
        let what = format_args!("{COMMONS} {partition} starts at {position}, but no client requested that deletion");
        client.world.history().complain("O1", what);
    }
    loop {
        let data = fetch(client, topic, partition, position).await?;
        let (seen, next) = committed_records(&data, position);
        let mut history = client.world.history();
        for (offset, value) in seen.iter() {
            let verdict = history.commons.judge_seen(&client.name, (partition, *offset), value);
            history.judge("O26", verdict);
        }
        let mut expected = history.commons.committed.range((partition, position)..(partition, next));
        let missing = expected.find(|((_, offset), value)| seen.get(offset) != Some(*value));
        if let Some(what) =
            missing.map(|missing| format!("{COMMONS}: a reader missed the committed record {missing:?}"))
        {
            history.complain("O26", what);
        }
        if next == position {
            let is_left =
                history.commons.committed.range((partition, next)..(partition, i64::MAX)).next().is_some();
            return Some(!is_left && data.last_stable_offset == data.high_watermark);
        }
        position = next;
    }
}

async fn fetch(
    client: &mut Client,
    topic: &TopicInfo,
    partition: i32,
    offset: i64,
) -> Option<wire::PartitionData> {
    let partition_max_bytes = *client.rng.pick(&[2000, 1 << 20]);
    let asked =
        wire::FetchPartition { partition, fetch_offset: offset, partition_max_bytes, ..Default::default() };
    let topics =
        vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![asked] }];
    let request = wire::FetchRequest { isolation_level: 1, topics, ..Default::default() };
    let data =
        client.ask(To::Leader(topic.key(partition)), &request).await?.responses.pop()?.partitions.pop()?;
    client.succeeded(data.error_code).map(|()| data)
}

/// Filters fetched data as Kafka's `read_committed` consumer does, dropping control batches and aborted
/// records. Returns the remaining values by offset, and the next fetch offset, which is at least `position`.
pub(crate) fn committed_records(data: &wire::PartitionData, position: i64) -> (SortedMap<i64, Bytes>, i64) {
    let mut announced: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let mut aborting = SortedSet::new();
    let (mut seen, mut next) = (SortedMap::new(), position);
    for (header, batch) in batch::whole_batches(data.records.clone().unwrap_or_default()) {
        let begun = announced.extract_if(.., |aborted| aborted.first_offset <= header.last_offset().0);
        aborting.extend(begun.map(|aborted| aborted.producer_id));
        next = next.max(header.next_offset().0);
        let is_aborted = header.attributes.is_transactional() && aborting.contains(&header.producer_id.0);
        if header.attributes.is_control() {
            aborting.remove(&header.producer_id.0);
        } else if !is_aborted {
            let records = batch::records(&batch).into_iter().flatten().flatten();
            seen.extend(records.map(|record| (record.offset.0, record.value.unwrap_or_default())));
        }
    }
    (seen, next)
}

/// O26: runs a member of a `read_committed` share group until the run stops, and checks that it receives only
/// committed records.
pub(super) async fn share(client: Client, topic: TopicInfo) {
    let mut member = Borrower::new(client, COMMONS, topic);
    while !member.client.world.is_stopping() {
        work_in_a_session(&mut member).await;
        member.client.rest(100, 500).await;
    }
}

async fn work_in_a_session(member: &mut Borrower) -> Option<()> {
    member.join().await?;
    let acquired = member.fetch(100).await?;
    for (offset, value) in acquired.iter() {
        let mut history = member.client.world.history();
        let verdict = history.commons.judge_seen(&member.client.name, (0, *offset), value);
        history.judge("O26", verdict);
    }
    member.acknowledge(acquired.keys().copied().collect(), Kind::Accept).await
}
