//! A client that sends the requests of admin tools: it describes metadata and configs, commits and deletes the
//! offsets of groups without members, and creates and deletes topics by name.

use super::random_version;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::{READERS, admin, group};
use highwater_protocol::messages as wire;
use highwater_protocol::{ErrorCode, Message};

/// Sends rounds of admin requests until the run stops. Each round uses its own group and topic names, so that
/// an unanswered request cannot disturb a later round.
pub(in crate::whole::workload) async fn run(mut client: SimClient, topics: Vec<TopicInfo>) {
    for round in 0_u64.. {
        if client.world.is_stopping() {
            return;
        }
        describe(&mut client, &topics).await;
        commit_and_delete(&mut client, &topics, &format!("group-survey-{round}")).await;
        if round % 16 == 0 {
            create_and_delete(&mut client, &format!("survey-{round}")).await;
        }
        client.sleep_between(50, 400).await;
    }
}

/// Sends a series of describe and list requests, and one InitProducerId. Checks only that Metadata lists each
/// of `topics` with an error or with all its known partitions (O46). The broker's metadata may lag, so the
/// other responses only have to decode.
async fn describe(client: &mut SimClient, topics: &[TopicInfo]) -> Option<()> {
    let names = || topics.iter().map(|topic| topic.name.clone());
    let named_topics =
        names().map(|name| wire::MetadataRequestTopic { name: Some(name), ..Default::default() });
    let request = wire::MetadataRequest { topics: Some(named_topics.collect()), ..Default::default() };
    let version = random_version::<wire::MetadataRequest>(client);
    let response = client.send_with_version(RequestTarget::Any, &request, version).await?;
    for topic in topics {
        let described = response.topics.iter().find(|described| described.name.as_ref() == Some(&topic.name));
        if described.is_none_or(|described| {
            !described.error_code.is_error() && described.partitions.len() < topic.partitions as usize
        }) {
            client.world.history().report_violation(
                "O46",
                format_args!("Metadata v{version} returned {described:?} for {topic:?}"),
            );
        }
    }
    let by_id = topics.iter().map(|topic| wire::MetadataRequestTopic { name: None, topic_id: topic.id });
    client
        .send(
            RequestTarget::Any,
            &wire::MetadataRequest { topics: Some(by_id.collect()), ..Default::default() },
        )
        .await?;
    let request = wire::ApiVersionsRequest {
        client_software_name: "survey".into(),
        client_software_version: "1".into(),
    };
    client.send(RequestTarget::Any, &request).await?;
    client.send(RequestTarget::Any, &wire::DescribeClusterRequest::default()).await?;
    client.send(RequestTarget::Any, &wire::ListGroupsRequest::default()).await?;
    let request =
        wire::DescribeGroupsRequest { groups: vec![READERS.into(), "nobody".into()], ..Default::default() };
    client.send(RequestTarget::Coordinator(READERS), &request).await?;
    // A producer may send its previous id and epoch when it reinitializes (KIP-360).
    let request = wire::InitProducerIdRequest { producer_id: 1, producer_epoch: 1, ..Default::default() };
    client.send(RequestTarget::Any, &request).await?;
    let named_topics = names().map(|name| wire::DescribeTopicPartitionsRequestTopicRequest { name });
    let request =
        wire::DescribeTopicPartitionsRequest { topics: named_topics.collect(), ..Default::default() };
    client.send(RequestTarget::Any, &request).await?;
    let resources = names().map(|resource_name| wire::DescribeConfigsResource {
        resource_type: admin::TOPIC_RESOURCE,
        resource_name,
        configuration_keys: None,
    });
    let request = wire::DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: true,
        include_documentation: false,
    };
    client.send(RequestTarget::Any, &request).await.map(drop)
}

/// Commits offsets for several topics, and then deletes either the offsets or the entire group. Checks after
/// each step that OffsetFetch reflects the acknowledged change (O20).
async fn commit_and_delete(client: &mut SimClient, topics: &[TopicInfo], group: &str) -> Option<()> {
    let coordinator = RequestTarget::Coordinator(group);
    let offsets: Vec<i64> = (1..).take(topics.len()).collect();
    let commits = topics.iter().zip(&offsets).map(|(topic, offset)| {
        let partition = wire::OffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: *offset,
            committed_leader_epoch: 1,
            committed_metadata: Some("survey".into()),
        };
        wire::OffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: topic.id,
            partitions: vec![partition],
        }
    });
    let request = wire::OffsetCommitRequest {
        group_id: group.into(),
        retention_time_ms: 86_400_000,
        topics: commits.collect(),
        ..Default::default()
    };
    let response = client.send(coordinator, &request).await?;
    require_success(
        client,
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|result| result.error_code),
    )?;
    expect_offsets(client, topics, group, &offsets).await?;
    if client.rng.happens(500) {
        let named_topics = topics.iter().map(|topic| wire::OffsetDeleteRequestTopic {
            name: topic.name.clone(),
            partitions: (0..topic.partitions)
                .map(|partition_index| wire::OffsetDeleteRequestPartition { partition_index })
                .collect(),
        });
        let request = wire::OffsetDeleteRequest { group_id: group.into(), topics: named_topics.collect() };
        let response = client.send(coordinator, &request).await?;
        let codes =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|result| result.error_code);
        require_success(client, codes.chain([response.error_code]))?;
    } else {
        let response =
            client.send(coordinator, &wire::DeleteGroupsRequest { groups_names: vec![group.into()] }).await?;
        require_success(client, response.results.iter().map(|result| result.error_code))?;
    }
    expect_offsets(client, topics, group, &vec![-1; topics.len()]).await
}

fn require_success(client: &mut SimClient, mut codes: impl Iterator<Item = ErrorCode>) -> Option<()> {
    let code = codes.find(|code| code.is_error()).unwrap_or_default();
    client.invalidate_routes_on_error(code);
    (!code.is_error()).then_some(())
}

async fn expect_offsets(
    client: &mut SimClient,
    topics: &[TopicInfo],
    group: &str,
    expected: &[i64],
) -> Option<()> {
    let actual = group::fetch_committed_offsets(client, group, topics, &[0]).await?;
    if !actual.iter().map(|(_, offset)| offset).eq(expected) {
        client.world.history().report_violation(
            "O20",
            format_args!("{group}: fetched {actual:?} after {expected:?} was acknowledged"),
        );
    }
    Some(())
}

/// Commits an offset for `old`, sends `deletion`, recreates the topic, and checks that the new topic does not
/// inherit the offset (O20). Returns the new topic.
async fn recreate_topic(
    client: &mut SimClient,
    old: TopicInfo,
    deletion: &wire::DeleteTopicsRequest,
) -> Option<TopicInfo> {
    let group = format!("group-{}", old.name);
    client
        .send(RequestTarget::Coordinator(&group), &group::commit_request(&group, &old, &[(0, 1)], -1, ""))
        .await?;
    client.send(RequestTarget::Controller, deletion).await?;
    let new = admin::create(client, &old.name, 1, &[]).await?;
    // Fetch by topic id, because the coordinator's broker may still resolve the name to the old topic.
    let topic =
        wire::OffsetFetchRequestTopics { topic_id: new.id, partition_indexes: vec![0], ..Default::default() };
    let request_group = wire::OffsetFetchRequestGroup {
        group_id: group.clone(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = wire::OffsetFetchRequest { groups: vec![request_group], ..Default::default() };
    let response = client.send_with_version(RequestTarget::Coordinator(&group), &request, 10).await?;
    let mut partitions =
        response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
    if new.id != old.id && partitions.any(|partition| partition.committed_offset == 1) {
        client.world.history().report_violation(
            "O20",
            format_args!("the new {} inherited the offset of the deleted topic", new.name),
        );
    }
    Some(new)
}

/// Creates a topic and checks that a `validate_only` CreatePartitions request changes nothing (O46). Then
/// recreates the topic and deletes it by name: first in a random version of DeleteTopics, and then again in
/// every version.
async fn create_and_delete(client: &mut SimClient, name: &str) -> Option<()> {
    let topic = admin::create(client, name, 1, &[]).await?;
    let partition_increase = wire::CreatePartitionsTopic { name: name.into(), count: 2, assignments: None };
    let request = wire::CreatePartitionsRequest {
        topics: vec![partition_increase],
        timeout_ms: 2000,
        validate_only: true,
    };
    for version in wire::CreatePartitionsRequest::VERSIONS.iter() {
        client.send_with_version(RequestTarget::Controller, &request, version).await?;
    }
    if admin::find_topic(client, name).await.is_some_and(|current| current.partitions > 1) {
        client
            .world
            .history()
            .report_violation("O46", format_args!("{name} gained partitions from a validate-only request"));
    }
    let topic_by_name = wire::DeleteTopicState { name: Some(name.into()), ..Default::default() };
    let request = wire::DeleteTopicsRequest {
        topics: vec![topic_by_name],
        topic_names: vec![name.into()],
        timeout_ms: 2000,
    };
    let topic = recreate_topic(client, topic, &request).await?;
    let first_version = random_version::<wire::DeleteTopicsRequest>(client);
    for version in std::iter::once(first_version).chain(wire::DeleteTopicsRequest::VERSIONS.iter()) {
        if !client
            .send_with_version(RequestTarget::Controller, &request, version)
            .await?
            .responses
            .first()?
            .error_code
            .is_error()
        {
            client.world.history().deleted_topics.insert(topic.id);
        }
    }
    Some(())
}
