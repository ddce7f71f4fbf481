//! A share group member whose requests each cover several topics.

use crate::shared::check::records;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_core::batch;
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages as wire;

const GROUP: &str = "group-wide";
const ACCEPT: i8 = 1;

/// Runs one share session after another, until the run stops.
pub(in crate::whole::workload) async fn run(mut client: SimClient, topics: Vec<TopicInfo>) {
    while !client.world.is_stopping() {
        run_session(&mut client, &topics).await;
        client.sleep_between(200, 900).await;
    }
}

/// Runs one share session with one broker: fetches from all partitions, accepts the acquired records, and then
/// removes the partitions from the session.
async fn run_session(client: &mut SimClient, topics: &[TopicInfo]) -> Option<()> {
    let heartbeat = wire::ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: client.name.clone(),
        subscribed_topic_names: Some(topics.iter().map(|topic| topic.name.clone()).collect()),
        ..Default::default()
    };
    let joined = client.send(RequestTarget::Coordinator(GROUP), &heartbeat).await?;
    client.invalidate_routes_on_error(joined.error_code);
    let key = client.rng.pick(topics).key(0);
    let target = RequestTarget::Broker(client.leader(key).await?.0);
    let base = wire::ShareFetchRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(client.name.clone()),
        max_wait_ms: 100,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 500,
        batch_size: 500,
        ..Default::default()
    };
    let fetch_topics = topics.iter().map(|topic| wire::ShareFetchRequestFetchTopic {
        topic_id: topic.id,
        partitions: (0..topic.partitions)
            .map(|partition_index| wire::ShareFetchRequestFetchPartition {
                partition_index,
                ..Default::default()
            })
            .collect(),
    });
    let losses = client.world.history().losses;
    let fetched = client
        .send(target, &wire::ShareFetchRequest { topics: fetch_topics.collect(), ..base.clone() })
        .await?;
    if client.world.history().losses == losses {
        check_records(client, topics, &fetched);
    }
    accept(client, target, &fetched).await?;
    let forgotten = topics.iter().map(|topic| wire::ShareFetchRequestForgottenTopic {
        topic_id: topic.id,
        partitions: (0..topic.partitions).collect(),
    });
    let final_response = client
        .send(
            target,
            &wire::ShareFetchRequest {
                share_session_epoch: 2,
                forgotten_topics_data: forgotten.collect(),
                ..base
            },
        )
        .await?;
    if final_response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|data| !data.acquired_records.is_empty())
    {
        client.world.history().report_violation(
            "O32",
            format_args!("{GROUP} received records of a partition that it had removed from its session"),
        );
    }
    Some(())
}

/// Checks that the fetched records match what other readers saw at the same topic, partition and offset (O2).
fn check_records(client: &SimClient, topics: &[TopicInfo], fetched: &wire::ShareFetchResponse) {
    let mut history = client.world.history();
    for topic in topics {
        for data in fetched
            .responses
            .iter()
            .filter(|entry| entry.topic_id == topic.id)
            .flat_map(|entry| &entry.partitions)
        {
            let batches = batch::complete_batches(data.records.clone());
            for record in
                batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten())
            {
                let partition_history = history.partition(topic.key(data.partition_index));
                let result = records::check_readers_agree(
                    partition_history,
                    record.offset.0,
                    &record.value.unwrap_or_default(),
                );
                history.record_verdict("O2", result);
            }
        }
    }
}

/// Accepts all records acquired in `fetched` with one ShareAcknowledge request, and checks that the response
/// has a result for each acknowledged partition (O34).
async fn accept(
    client: &mut SimClient,
    target: RequestTarget<'_>,
    fetched: &wire::ShareFetchResponse,
) -> Option<()> {
    let mut unanswered = SortedSet::new();
    let mut request = wire::ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(client.name.clone()),
        share_session_epoch: 1,
        ..Default::default()
    };
    for topic in &fetched.responses {
        let mut partitions = Vec::new();
        for data in topic.partitions.iter().filter(|data| !data.acquired_records.is_empty()) {
            let batches = data.acquired_records.iter().map(|range| wire::AcknowledgementBatch {
                first_offset: range.first_offset,
                last_offset: range.last_offset,
                acknowledge_types: vec![ACCEPT],
                ..Default::default()
            });
            partitions.push(wire::AcknowledgePartition {
                partition_index: data.partition_index,
                acknowledgement_batches: batches.collect(),
            });
            unanswered.insert((topic.topic_id, data.partition_index));
        }
        request.topics.push(wire::AcknowledgeTopic { topic_id: topic.topic_id, partitions });
    }
    let response = client.send(target, &request).await.filter(|response| !response.error_code.is_error())?;
    for topic in &response.responses {
        for data in &topic.partitions {
            unanswered.remove(&(topic.topic_id, data.partition_index));
        }
    }
    if !unanswered.is_empty() {
        client.world.history().report_violation(
            "O34",
            format_args!("{GROUP} received no acknowledgement result for {unanswered:?}"),
        );
    }
    Some(())
}
