//! An operator who gives the topic of a share group more partitions, and a producer that writes to them at once.
//!
//! The group begins with the first record of the partitions that it finds. Then new ones are to begin with the next record: a
//! partition that comes later is worked on from its first record all the same (SH-06), or O35 finds what was left out.

use super::producer::Producer;
use super::sharing::{SHARERS, begin_with, positions};
use crate::whole::client::{Client, To, TopicInfo};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatePartitionsRequest, CreatePartitionsTopic};

/// Works until the run stops.
pub async fn grow(mut client: Client, producer: Client, topic: TopicInfo) {
    while !has_begun(&mut client, &topic).await {
        if client.world.is_stopping() {
            return;
        }
        client.rest(100, 300).await;
    }
    begin_with(&mut client, "latest").await;
    let grown = TopicInfo { partitions: topic.partitions + 1, ..topic };
    if add_partition(&mut client, &grown).await.is_some() {
        client.world.history().partition(grown.key(topic.partitions)).topic.clone_from(&grown.name);
        Producer::new(producer, grown, false).run().await;
    }
}

/// Whether it is kept for every partition where the group is.
async fn has_begun(client: &mut Client, topic: &TopicInfo) -> bool {
    let known = positions(client, SHARERS, &topic.name).await.unwrap_or_default();
    known.iter().filter(|partition| partition.start_offset >= 0).count() == topic.partitions as usize
}

async fn add_partition(client: &mut Client, grown: &TopicInfo) -> Option<()> {
    let topic =
        CreatePartitionsTopic { name: grown.name.clone(), count: grown.partitions, ..Default::default() };
    let request = CreatePartitionsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
    while !client.world.is_stopping() {
        let answer = client.ask(To::Controller, &request).await;
        let code = answer.and_then(|answer| Some(answer.results.first()?.error_code));
        client.note(format_args!("{SHARERS}: {} gets {} partitions: {code:?}", grown.name, grown.partitions));
        // The last answer may have been lost: then the topic has as many already.
        if matches!(code, Some(ErrorCode::None | ErrorCode::InvalidPartitions)) {
            return Some(());
        }
        client.pause().await;
    }
    None
}
