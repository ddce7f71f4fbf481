//! Creates topics, adds partitions, reassigns replicas and deletes topics, with several topics in each request.

use super::{NO_BROKER, NO_TOPIC, OK, Tool, codes, configs, split};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_protocol::ErrorCode::{
    self, InvalidConfig, InvalidPartitions, InvalidReplicaAssignment, InvalidReplicationFactor,
    InvalidRequest, InvalidTopicException, TopicAlreadyExists, UnknownTopicId, UnknownTopicOrPartition,
};
use highwater_protocol::{Uuid, messages as wire};

pub(super) const TIMEOUT_MS: i32 = 2000;

pub(super) fn placed(name: String, num_partitions: i32, replication_factor: i16) -> wire::CreatableTopic {
    wire::CreatableTopic { name, num_partitions, replication_factor, ..Default::default() }
}

pub(super) fn assigned(name: String, replicas: &[(i32, &[i32])]) -> wire::CreatableTopic {
    let assignments = replicas.iter().map(|(partition_index, brokers)| wire::CreatableReplicaAssignment {
        partition_index: *partition_index,
        broker_ids: brokers.to_vec(),
    });
    wire::CreatableTopic { assignments: assignments.collect(), ..placed(name, -1, -1) }
}

fn configured(name: String, setting: &str, value: Option<&str>) -> wire::CreatableTopic {
    let config = wire::CreatableTopicConfig { name: setting.into(), value: value.map(str::to_owned) };
    wire::CreatableTopic { configs: vec![config], ..placed(name, -1, -1) }
}

pub(super) fn grown(name: &str, count: i32, replicas: Option<&[&[i32]]>) -> wire::CreatePartitionsTopic {
    let assignment = |brokers: &&[i32]| wire::CreatePartitionsAssignment { broker_ids: brokers.to_vec() };
    let assignments = replicas.map(|replicas| replicas.iter().map(assignment).collect());
    wire::CreatePartitionsTopic { name: name.into(), count, assignments }
}

pub(super) fn deleted(name: Option<&str>, topic_id: Uuid) -> wire::DeleteTopicState {
    wire::DeleteTopicState { name: name.map(str::to_owned), topic_id }
}

/// Checks that the controller rejects each of many invalid topics with the expected error.
pub(super) async fn refused_creations(tool: &mut Tool) -> Option<()> {
    let name = |suffix: &str| format!("{}-{suffix}", tool.name);
    let (mut topics, expected) = split([
        (placed(name("twice"), 1, 1), InvalidRequest),
        (placed(tool.topic.name.clone(), 1, 1), TopicAlreadyExists),
        (placed(METADATA_TOPIC.into(), 1, 1), InvalidRequest),
        (placed(String::new(), 1, 1), InvalidTopicException),
        (placed("..".into(), 1, 1), InvalidTopicException),
        (placed("x".repeat(250), 1, 1), InvalidTopicException),
        (placed("no spaces".into(), 1, 1), InvalidTopicException),
        (placed("__consumer.offsets".into(), 1, 1), InvalidTopicException),
        (placed(name("empty"), 0, 1), InvalidPartitions),
        (placed(name("negative"), -2, 1), InvalidPartitions),
        (placed(name("no-copy"), 1, 0), InvalidReplicationFactor),
        (placed(name("negative-copies"), 1, -2), InvalidReplicationFactor),
        (placed(name("copies"), 1, tool.nodes() as i16 + 1), InvalidReplicationFactor),
        (configured(name("null"), "retention.ms", None), InvalidConfig),
        (configured(name("word"), "retention.ms", Some("long")), InvalidConfig),
        (configured(name("unknown"), "colour", Some("red")), InvalidConfig),
        (wire::CreatableTopic { num_partitions: 1, ..assigned(name("count"), &[(0, &[1])]) }, InvalidRequest),
        (
            wire::CreatableTopic { replication_factor: 1, ..assigned(name("factor"), &[(0, &[1])]) },
            InvalidRequest,
        ),
        (assigned(name("same"), &[(0, &[1]), (0, &[1])]), InvalidReplicaAssignment),
        (assigned(name("gap"), &[(0, &[1]), (2, &[1])]), InvalidReplicaAssignment),
        (assigned(name("nowhere"), &[(0, &[])]), InvalidReplicaAssignment),
        (assigned(name("stranger"), &[(0, &[NO_BROKER])]), InvalidReplicaAssignment),
        (assigned(name("double"), &[(0, &[1, 1])]), InvalidReplicaAssignment),
    ]);
    // A topic that appears twice in the request gets a single result.
    topics.push(topics[0].clone());
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).take(expected.len()).collect();
    let answer =
        tool.ask(&wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false }).await?;
    let code_of = |name: &String| Some(answer.topics.iter().find(|topic| topic.name == *name)?.error_code);
    tool.expect_codes("bad topics", names.iter().filter_map(code_of), &expected)?;

    // A request with too many partitions is rejected entirely.
    let topics = vec![placed(tool.name.clone(), 1, 1), placed(format!("{}-huge", tool.name), 100_001, 1)];
    let answer =
        tool.ask(&wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false }).await?;
    let found = answer.topics.iter().map(|of| of.error_code);
    tool.expect_codes("too many partitions", found, &[ErrorCode::PolicyViolation; 2])
}

/// Creates two topics in one request, adds partitions, changes their configs and deletes them. Also checks that
/// dry runs change nothing.
pub(super) async fn life_of_two_topics(tool: &mut Tool) -> Option<()> {
    let names = [format!("{}.a", tool.name), format!("{}.b", tool.name)];
    let brokers: Vec<i32> = (1..=tool.nodes().min(3)).collect();
    let topics =
        vec![placed(names[0].clone(), -1, -1), assigned(names[1].clone(), &[(1, &brokers), (0, &brokers)])];
    let mut request = wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: true };
    // This name collides with the first one, because metric names do not distinguish `.` from `_`.
    request.topics.push(placed(format!("{}_a", tool.name), -1, -1));
    let expected = [OK, OK, InvalidTopicException];
    let answer = tool.ask(&request).await?;
    tool.expect_codes(
        "a dry run",
        with_running_brokers(answer.topics.iter().map(|of| of.error_code))?,
        &expected,
    )?;
    expect_partitions(tool, &names, &[]).await?;

    request.validate_only = false;
    let answer = tool.ask(&request).await?;
    tool.expect_codes(
        "two topics",
        with_running_brokers(answer.topics.iter().map(|of| of.error_code))?,
        &expected,
    )?;
    expect_partitions(tool, &names, &[1, 2]).await?;

    let topics = vec![grown(&names[0], 2, None), grown(&names[1], 4, Some(&[&brokers, &brokers]))];
    let answer = tool
        .ask(&wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let found = with_running_brokers(answer.results.iter().map(|of| of.error_code))?;
    tool.expect_codes("more partitions", found, &[OK, OK])?;
    let ids = expect_partitions(tool, &names, &[2, 4]).await?;

    refused_growth(tool, &names, &brokers).await?;
    keep_replication_factor(tool, &names[1], &brokers).await?;
    configs::of_topic(tool, &names[0]).await?;
    delete(tool, &names, &ids).await?;
    expect_partitions(tool, &names, &[]).await.map(drop)
}

/// Collects the error codes. Returns `None` if one of them indicates that too few brokers were running to place
/// a new partition.
pub(super) fn with_running_brokers(codes: impl Iterator<Item = ErrorCode>) -> Option<Vec<ErrorCode>> {
    let codes: Vec<ErrorCode> = codes.collect();
    let lacks_brokers =
        codes.contains(&InvalidReplicaAssignment) || codes.contains(&InvalidReplicationFactor);
    (!lacks_brokers).then_some(codes)
}

/// Pages through DescribeTopicPartitions for `names`, checks the partition counts against `counts`, and returns
/// the topic ids.
pub(super) async fn expect_partitions(
    tool: &mut Tool,
    names: &[String],
    counts: &[i32],
) -> Option<Vec<Uuid>> {
    let topics =
        names.iter().map(|name| wire::DescribeTopicPartitionsRequestTopicRequest { name: name.clone() });
    let limit = tool.client.rng.within(1, 4) as i32;
    let mut request = wire::DescribeTopicPartitionsRequest {
        topics: topics.collect(),
        response_partition_limit: limit,
        cursor: None,
    };
    let expected =
        names.iter().zip(counts).flat_map(|(name, count)| (0..*count).map(|index| (name.clone(), index)));
    let expected: Vec<(String, i32)> = expected.collect();
    let (mut found, mut ids) = (Vec::new(), Vec::new());
    for _ in 0..=expected.len() {
        let page = tool.ask(&request).await?;
        let before = found.len();
        for topic in page.topics.iter().filter(|topic| topic.error_code != UnknownTopicOrPartition) {
            let name = topic.name.clone().unwrap_or_default();
            found.extend(topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index)));
            ids.push(topic.topic_id);
        }
        tool.expect(
            "the size of a page",
            found.len() - before,
            (expected.len() - before).min(limit as usize),
        )?;
        request.cursor = page.next_cursor;
        if request.cursor.is_none() {
            break;
        }
    }
    tool.expect("the partitions of all pages", found, expected)?;
    ids.dedup();
    Some(ids)
}

/// Checks that invalid CreatePartitions items are rejected. The two topics in `names` must have two and four
/// partitions.
async fn refused_growth(tool: &mut Tool, names: &[String; 2], brokers: &[i32]) -> Option<()> {
    let table = [
        (grown(&names[0], 2, None), InvalidPartitions),
        (grown(&names[1], 3, None), InvalidPartitions),
        (grown(&names[1], 6, Some(&[brokers])), InvalidReplicaAssignment),
        (grown(&names[1], 5, Some(&[&[NO_BROKER]])), InvalidReplicaAssignment),
        (grown(&names[1], 5, Some(&[&brokers[1..]])), InvalidReplicaAssignment),
    ];
    let (topic, code) = tool.client.rng.pick(&table).clone();
    let twice = grown(&tool.topic.name, 9, None);
    let topics = vec![topic, grown(NO_TOPIC, 2, None), twice.clone(), twice];
    let answer = tool
        .ask(&wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let found = answer.results.iter().map(|of| of.error_code);
    tool.expect_codes("bad partitions", found, &[code, UnknownTopicOrPartition, InvalidRequest])
}

async fn delete(tool: &mut Tool, names: &[String; 2], ids: &[Uuid]) -> Option<()> {
    let by_name = |at: usize| deleted(Some(&names[at]), Uuid::ZERO);
    let by_id = |at: usize| deleted(None, ids[at]);
    let ambiguous = [
        vec![deleted(Some(&names[0]), ids[0])],
        vec![deleted(None, Uuid::ZERO)],
        vec![by_name(0), by_name(0)],
        vec![by_id(0), by_id(0)],
        vec![by_name(0), by_id(0)],
    ];
    let topics = tool.client.rng.pick(&ambiguous).clone();
    let mut request = wire::DeleteTopicsRequest { topics, topic_names: Vec::new(), timeout_ms: TIMEOUT_MS };
    let answer = tool.ask_in(&request, 6, i16::MAX).await?;
    tool.expect_codes(
        "an ambiguous deletion",
        answer.responses.iter().map(|of| of.error_code),
        &[InvalidRequest],
    )?;

    let is_old = tool.client.rng.happens(500);
    let answer = if is_old {
        request.topics.clear();
        request.topic_names = vec![names[0].clone(), names[1].clone(), NO_TOPIC.into()];
        tool.ask_in(&request, 0, 5).await?
    } else {
        request.topics = vec![by_name(0), by_id(1), deleted(None, Uuid([7; 16]))];
        tool.ask_in(&request, 6, i16::MAX).await?
    };
    let unknown = if is_old { UnknownTopicOrPartition } else { UnknownTopicId };
    tool.expect_codes("two deletions", answer.responses.iter().map(|of| of.error_code), &[OK, OK, unknown])?;
    tool.client.world.history().deleted.extend(ids.iter().copied());
    Some(())
}

/// Checks that the controller rejects invalid reassignments and elections, and then checks the list of ongoing
/// reassignments.
pub(super) async fn refused_moves(tool: &mut Tool) -> Option<()> {
    let moved = |partition_index, replicas: &[i32]| wire::ReassignablePartition {
        partition_index,
        replicas: Some(replicas.to_vec()),
    };
    let bad_replicas = tool.client.rng.pick(&[Vec::new(), vec![NO_BROKER], vec![1, 1]]).clone();
    let partitions = vec![moved(0, &bad_replicas), moved(0, &[1]), moved(99, &[1])];
    let topics = vec![
        wire::ReassignableTopic { name: tool.topic.name.clone(), partitions },
        wire::ReassignableTopic { name: NO_TOPIC.into(), partitions: vec![moved(0, &[1])] },
    ];
    let request =
        wire::AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics, ..Default::default() };
    let answer = tool.ask(&request).await?;
    let found = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code);
    let expected =
        [InvalidReplicaAssignment, InvalidRequest, UnknownTopicOrPartition, UnknownTopicOrPartition];
    tool.expect_codes("bad reassignments", codes(answer.error_code, found), &expected)?;

    let asked = |topic: &str, partitions: &[i32]| wire::ElectLeadersRequestTopicPartitions {
        topic: topic.into(),
        partitions: partitions.to_vec(),
    };
    let topic_partitions = Some(vec![asked(NO_TOPIC, &[0]), asked(&tool.topic.name, &[98, 99])]);
    let mut request =
        wire::ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: TIMEOUT_MS };
    let answer = tool.ask(&request).await?;
    let found = answer.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
    let found = codes(answer.error_code, found.map(|of| of.error_code));
    tool.expect_codes("bad elections", found, &[UnknownTopicOrPartition; 3])?;
    request.election_type = 2;
    let answer = tool.ask_in(&request, 1, i16::MAX).await?;
    tool.expect_codes("an unknown type of election", [answer.error_code], &[InvalidRequest])?;
    list_moves(tool).await
}

async fn list_moves(tool: &mut Tool) -> Option<()> {
    let named = [tool.topic.name.as_str(), NO_TOPIC].map(|name| wire::ListPartitionReassignmentsTopics {
        name: name.into(),
        partition_indexes: vec![0, 99],
    });
    let topics = tool.client.rng.happens(500).then(|| named.into());
    let is_filtered = topics.is_some();
    let answer =
        tool.ask(&wire::ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics }).await?;
    tool.expect_codes("the list of reassignments", [answer.error_code], &[OK])?;
    for topic in &answer.topics {
        for moved in &topic.partitions {
            let mut changed = moved.adding_replicas.iter().chain(&moved.removing_replicas).peekable();
            let is_moving = changed.peek().is_some() && changed.all(|broker| moved.replicas.contains(broker));
            let is_wanted = !is_filtered || (topic.name == tool.topic.name && moved.partition_index == 0);
            tool.expect(
                &format!("{} {moved:?} is being reassigned and was requested", topic.name),
                is_moving && is_wanted,
                true,
            )?;
        }
    }
    Some(())
}

/// Checks that a reassignment request can forbid a change of the replication factor (KIP-860), and that
/// cancelling fails if no reassignment is in progress.
async fn keep_replication_factor(tool: &mut Tool, name: &str, brokers: &[i32]) -> Option<()> {
    let fewer = wire::ReassignablePartition { partition_index: 0, replicas: Some(brokers[1..].to_vec()) };
    let cancelled = wire::ReassignablePartition { partition_index: 1, replicas: None };
    let mut request = wire::AlterPartitionReassignmentsRequest {
        timeout_ms: TIMEOUT_MS,
        allow_replication_factor_change: false,
        topics: vec![wire::ReassignableTopic { name: name.into(), partitions: vec![fewer, cancelled] }],
    };
    let answer = tool.ask_in(&request, 1, i16::MAX).await?;
    let found = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code);
    let refusal = if brokers.len() > 1 { InvalidReplicationFactor } else { InvalidReplicaAssignment };
    tool.expect_codes(
        "fewer replicas",
        codes(answer.error_code, found),
        &[refusal, ErrorCode::NoReassignmentInProgress],
    )?;
    if brokers.len() == 1 {
        return Some(());
    }
    request.allow_replication_factor_change = true;
    let answer = tool.ask(&request).await?;
    let found = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code);
    let expected = [OK, ErrorCode::NoReassignmentInProgress];
    tool.expect_codes("fewer replicas, allowed", codes(answer.error_code, found), &expected)
}

/// Checks that a Metadata request auto-creates a topic with a valid name, and returns errors for entries
/// without a usable name.
pub(super) async fn created_on_demand(tool: &mut Tool) -> Option<()> {
    let asked =
        |name: Option<&str>, topic_id| wire::MetadataRequestTopic { name: name.map(str::to_owned), topic_id };
    let (mut topics, expected) = split([
        (asked(None, Uuid::ZERO), InvalidRequest),
        (asked(None, Uuid([7; 16])), UnknownTopicId),
        (asked(Some(METADATA_TOPIC), Uuid::ZERO), UnknownTopicOrPartition),
    ]);
    topics.push(asked(Some(&tool.name), Uuid::ZERO));
    let request =
        wire::MetadataRequest { topics: Some(topics), allow_auto_topic_creation: true, ..Default::default() };
    let answer = tool.ask_in(&request, 12, i16::MAX).await?;
    tool.expect_codes(
        "topics without a usable name",
        answer.topics.iter().take(3).map(|of| of.error_code),
        &expected,
    )?;
    // If the controller is unavailable, the creation continues in the background and the round ends here.
    let created = answer.topics.last().filter(|topic| !topic.error_code.is_error())?;
    let replicas: Vec<usize> =
        created.partitions.iter().map(|partition| partition.replica_nodes.len()).collect();
    tool.expect("the default partitions and replicas", replicas, [tool.nodes().min(3) as usize])?;
    let request =
        wire::DeleteTopicsRequest { topics: vec![deleted(None, created.topic_id)], ..Default::default() };
    tool.ask_in(&request, 6, i16::MAX).await.map(drop)
}
