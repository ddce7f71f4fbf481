//! Creates topics, adds partitions, reassigns replicas and deletes topics, with several topics in each request.

use super::{AdminTool, OK, UNKNOWN_BROKER, UNKNOWN_TOPIC, configs, error_codes, split_cases};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_protocol::ErrorCode::{
    self, InvalidConfig, InvalidPartitions, InvalidReplicaAssignment, InvalidReplicationFactor,
    InvalidRequest, InvalidTopicException, TopicAlreadyExists, UnknownTopicId, UnknownTopicOrPartition,
};
use highwater_protocol::{Uuid, messages as wire};

pub(super) const TIMEOUT_MS: i32 = 2000;

pub(super) fn new_topic(name: String, num_partitions: i32, replication_factor: i16) -> wire::CreatableTopic {
    wire::CreatableTopic { name, num_partitions, replication_factor, ..Default::default() }
}

pub(super) fn topic_with_assignment(name: String, replicas: &[(i32, &[i32])]) -> wire::CreatableTopic {
    let assignments = replicas.iter().map(|(partition_index, brokers)| wire::CreatableReplicaAssignment {
        partition_index: *partition_index,
        broker_ids: brokers.to_vec(),
    });
    wire::CreatableTopic { assignments: assignments.collect(), ..new_topic(name, -1, -1) }
}

pub(super) fn topic_with_config(name: String, setting: &str, value: Option<&str>) -> wire::CreatableTopic {
    let config = wire::CreatableTopicConfig { name: setting.into(), value: value.map(str::to_owned) };
    wire::CreatableTopic { configs: vec![config], ..new_topic(name, -1, -1) }
}

pub(super) fn partition_increase(
    name: &str,
    count: i32,
    replicas: Option<&[&[i32]]>,
) -> wire::CreatePartitionsTopic {
    let assignment = |brokers: &&[i32]| wire::CreatePartitionsAssignment { broker_ids: brokers.to_vec() };
    let assignments = replicas.map(|replicas| replicas.iter().map(assignment).collect());
    wire::CreatePartitionsTopic { name: name.into(), count, assignments }
}

pub(super) fn topic_deletion(name: Option<&str>, topic_id: Uuid) -> wire::DeleteTopicState {
    wire::DeleteTopicState { name: name.map(str::to_owned), topic_id }
}

/// Checks that the controller rejects each of many invalid topics with the expected error.
pub(super) async fn check_invalid_creations(tool: &mut AdminTool) -> Option<()> {
    let name = |suffix: &str| format!("{}-{suffix}", tool.name);
    let (mut topics, expected) = split_cases([
        (new_topic(name("twice"), 1, 1), InvalidRequest),
        (new_topic(tool.topic.name.clone(), 1, 1), TopicAlreadyExists),
        (new_topic(METADATA_TOPIC.into(), 1, 1), InvalidRequest),
        (new_topic(String::new(), 1, 1), InvalidTopicException),
        (new_topic("..".into(), 1, 1), InvalidTopicException),
        (new_topic("x".repeat(250), 1, 1), InvalidTopicException),
        (new_topic("no spaces".into(), 1, 1), InvalidTopicException),
        (new_topic("__consumer.offsets".into(), 1, 1), InvalidTopicException),
        (new_topic(name("empty"), 0, 1), InvalidPartitions),
        (new_topic(name("negative"), -2, 1), InvalidPartitions),
        (new_topic(name("no-copy"), 1, 0), InvalidReplicationFactor),
        (new_topic(name("negative-copies"), 1, -2), InvalidReplicationFactor),
        (new_topic(name("copies"), 1, tool.node_count() as i16 + 1), InvalidReplicationFactor),
        (topic_with_config(name("null"), "retention.ms", None), InvalidConfig),
        (topic_with_config(name("word"), "retention.ms", Some("long")), InvalidConfig),
        (topic_with_config(name("unknown"), "colour", Some("red")), InvalidConfig),
        (
            wire::CreatableTopic { num_partitions: 1, ..topic_with_assignment(name("count"), &[(0, &[1])]) },
            InvalidRequest,
        ),
        (
            wire::CreatableTopic {
                replication_factor: 1,
                ..topic_with_assignment(name("factor"), &[(0, &[1])])
            },
            InvalidRequest,
        ),
        (topic_with_assignment(name("same"), &[(0, &[1]), (0, &[1])]), InvalidReplicaAssignment),
        (topic_with_assignment(name("gap"), &[(0, &[1]), (2, &[1])]), InvalidReplicaAssignment),
        (topic_with_assignment(name("nowhere"), &[(0, &[])]), InvalidReplicaAssignment),
        (topic_with_assignment(name("stranger"), &[(0, &[UNKNOWN_BROKER])]), InvalidReplicaAssignment),
        (topic_with_assignment(name("double"), &[(0, &[1, 1])]), InvalidReplicaAssignment),
    ]);
    // A topic that appears twice in the request gets a single result.
    topics.push(topics[0].clone());
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).take(expected.len()).collect();
    let response = tool
        .send(&wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let code_of = |name: &String| Some(response.topics.iter().find(|topic| topic.name == *name)?.error_code);
    tool.expect_codes("bad topics", names.iter().filter_map(code_of), &expected)?;

    // A request with too many partitions is rejected entirely.
    let topics =
        vec![new_topic(tool.name.clone(), 1, 1), new_topic(format!("{}-huge", tool.name), 100_001, 1)];
    let response = tool
        .send(&wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let actual = response.topics.iter().map(|result| result.error_code);
    tool.expect_codes("too many partitions", actual, &[ErrorCode::PolicyViolation; 2])
}

/// Creates two topics in one request, adds partitions, changes their configs and deletes them. Also checks that
/// dry runs change nothing.
pub(super) async fn topic_lifecycle(tool: &mut AdminTool) -> Option<()> {
    let names = [format!("{}.a", tool.name), format!("{}.b", tool.name)];
    let brokers: Vec<i32> = (1..=tool.node_count().min(3)).collect();
    let topics = vec![
        new_topic(names[0].clone(), -1, -1),
        topic_with_assignment(names[1].clone(), &[(1, &brokers), (0, &brokers)]),
    ];
    let mut request = wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: true };
    // This name collides with the first one, because metric names do not distinguish `.` from `_`.
    request.topics.push(new_topic(format!("{}_a", tool.name), -1, -1));
    let expected = [OK, OK, InvalidTopicException];
    let response = tool.send(&request).await?;
    tool.expect_codes(
        "a dry run",
        collect_codes_unless_brokers_down(response.topics.iter().map(|result| result.error_code))?,
        &expected,
    )?;
    expect_partitions(tool, &names, &[]).await?;

    request.validate_only = false;
    let response = tool.send(&request).await?;
    tool.expect_codes(
        "two topics",
        collect_codes_unless_brokers_down(response.topics.iter().map(|result| result.error_code))?,
        &expected,
    )?;
    expect_partitions(tool, &names, &[1, 2]).await?;

    let topics = vec![
        partition_increase(&names[0], 2, None),
        partition_increase(&names[1], 4, Some(&[&brokers, &brokers])),
    ];
    let response = tool
        .send(&wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let actual = collect_codes_unless_brokers_down(response.results.iter().map(|result| result.error_code))?;
    tool.expect_codes("more partitions", actual, &[OK, OK])?;
    let ids = expect_partitions(tool, &names, &[2, 4]).await?;

    check_invalid_partition_increases(tool, &names, &brokers).await?;
    check_replication_factor_change(tool, &names[1], &brokers).await?;
    configs::check_topic_configs(tool, &names[0]).await?;
    delete(tool, &names, &ids).await?;
    expect_partitions(tool, &names, &[]).await.map(drop)
}

/// Collects the error codes. Returns `None` if one of them indicates that too few brokers were running to place
/// a new partition.
pub(super) fn collect_codes_unless_brokers_down(
    codes: impl Iterator<Item = ErrorCode>,
) -> Option<Vec<ErrorCode>> {
    let codes: Vec<ErrorCode> = codes.collect();
    let has_too_few_brokers =
        codes.contains(&InvalidReplicaAssignment) || codes.contains(&InvalidReplicationFactor);
    (!has_too_few_brokers).then_some(codes)
}

/// Pages through DescribeTopicPartitions for `names`, checks the partition counts against `counts`, and returns
/// the ids of the topics that exist. An empty `counts` means that none of the topics may exist.
pub(super) async fn expect_partitions(
    tool: &mut AdminTool,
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
    let (mut actual, mut ids) = (Vec::new(), Vec::new());
    for _ in 0..=expected.len() {
        let page = tool.send(&request).await?;
        let before = actual.len();
        for topic in page.topics.iter().filter(|topic| topic.error_code != UnknownTopicOrPartition) {
            let name = topic.name.clone().unwrap_or_default();
            actual.extend(topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index)));
            ids.push(topic.topic_id);
        }
        tool.expect(
            "the size of a page",
            actual.len() - before,
            (expected.len() - before).min(limit as usize),
        )?;
        request.cursor = page.next_cursor;
        if request.cursor.is_none() {
            break;
        }
    }
    tool.expect("the partitions of all pages", actual, expected)?;
    ids.dedup();
    Some(ids)
}

/// Checks that invalid CreatePartitions items are rejected. The two topics in `names` must have two and four
/// partitions.
async fn check_invalid_partition_increases(
    tool: &mut AdminTool,
    names: &[String; 2],
    brokers: &[i32],
) -> Option<()> {
    let table = [
        (partition_increase(&names[0], 2, None), InvalidPartitions),
        (partition_increase(&names[1], 3, None), InvalidPartitions),
        (partition_increase(&names[1], 6, Some(&[brokers])), InvalidReplicaAssignment),
        (partition_increase(&names[1], 5, Some(&[&[UNKNOWN_BROKER]])), InvalidReplicaAssignment),
        (partition_increase(&names[1], 5, Some(&[&brokers[1..]])), InvalidReplicaAssignment),
    ];
    let (topic, code) = tool.client.rng.pick(&table).clone();
    let duplicate = partition_increase(&tool.topic.name, 9, None);
    let topics = vec![topic, partition_increase(UNKNOWN_TOPIC, 2, None), duplicate.clone(), duplicate];
    let response = tool
        .send(&wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let actual = response.results.iter().map(|result| result.error_code);
    tool.expect_codes("bad partitions", actual, &[code, UnknownTopicOrPartition, InvalidRequest])
}

async fn delete(tool: &mut AdminTool, names: &[String; 2], ids: &[Uuid]) -> Option<()> {
    let by_name = |index: usize| topic_deletion(Some(&names[index]), Uuid::ZERO);
    let by_id = |index: usize| topic_deletion(None, ids[index]);
    let ambiguous = [
        (vec![topic_deletion(Some(&names[0]), ids[0])], 1),
        (vec![topic_deletion(None, Uuid::ZERO)], 1),
        (vec![by_name(0), by_name(0)], 1),
        (vec![by_id(0), by_id(0)], 1),
        (vec![by_name(0), by_id(0)], 1),
        (vec![by_name(0), by_id(0), by_name(0)], 2),
    ];
    let (topics, error_count) = tool.client.rng.pick(&ambiguous).clone();
    let mut request = wire::DeleteTopicsRequest { topics, topic_names: Vec::new(), timeout_ms: TIMEOUT_MS };
    let response = tool.send_in_versions(&request, 6, i16::MAX).await?;
    tool.expect_codes(
        "an ambiguous deletion",
        response.responses.iter().map(|result| result.error_code),
        &vec![InvalidRequest; error_count],
    )?;

    let uses_old_version = tool.client.rng.happens(500);
    let response = if uses_old_version {
        request.topics.clear();
        request.topic_names = vec![names[0].clone(), names[1].clone(), UNKNOWN_TOPIC.into()];
        tool.send_in_versions(&request, 0, 5).await?
    } else {
        request.topics = vec![by_name(0), by_id(1), topic_deletion(None, Uuid([7; 16]))];
        tool.send_in_versions(&request, 6, i16::MAX).await?
    };
    let unknown = if uses_old_version { UnknownTopicOrPartition } else { UnknownTopicId };
    tool.expect_codes(
        "two deletions",
        response.responses.iter().map(|result| result.error_code),
        &[OK, OK, unknown],
    )?;
    tool.client.world.history().deleted_topics.extend(ids.iter().copied());
    Some(())
}

/// Checks that the controller rejects invalid reassignments and elections, and then checks the list of ongoing
/// reassignments.
pub(super) async fn check_invalid_reassignments(tool: &mut AdminTool) -> Option<()> {
    let reassignment = |partition_index, replicas: &[i32]| wire::ReassignablePartition {
        partition_index,
        replicas: Some(replicas.to_vec()),
    };
    let bad_replicas = tool.client.rng.pick(&[Vec::new(), vec![UNKNOWN_BROKER], vec![1, 1]]).clone();
    let partitions = vec![reassignment(0, &bad_replicas), reassignment(0, &[1]), reassignment(99, &[1])];
    let topics = vec![
        wire::ReassignableTopic { name: tool.topic.name.clone(), partitions },
        wire::ReassignableTopic { name: UNKNOWN_TOPIC.into(), partitions: vec![reassignment(0, &[1])] },
    ];
    let request =
        wire::AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics, ..Default::default() };
    let response = tool.send(&request).await?;
    let actual =
        response.responses.iter().flat_map(|topic| &topic.partitions).map(|result| result.error_code);
    let expected =
        [InvalidReplicaAssignment, InvalidRequest, UnknownTopicOrPartition, UnknownTopicOrPartition];
    tool.expect_codes("bad reassignments", error_codes(response.error_code, actual), &expected)?;

    let election_topic = |topic: &str, partitions: &[i32]| wire::ElectLeadersRequestTopicPartitions {
        topic: topic.into(),
        partitions: partitions.to_vec(),
    };
    let topic_partitions =
        Some(vec![election_topic(UNKNOWN_TOPIC, &[0]), election_topic(&tool.topic.name, &[98, 99])]);
    let mut request =
        wire::ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: TIMEOUT_MS };
    let response = tool.send(&request).await?;
    let actual = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
    let actual = error_codes(response.error_code, actual.map(|result| result.error_code));
    tool.expect_codes("bad elections", actual, &[UnknownTopicOrPartition; 3])?;
    request.election_type = 2;
    let response = tool.send_in_versions(&request, 1, i16::MAX).await?;
    tool.expect_codes("an unknown type of election", [response.error_code], &[InvalidRequest])?;
    list_reassignments(tool).await
}

async fn list_reassignments(tool: &mut AdminTool) -> Option<()> {
    let named_topics = [tool.topic.name.as_str(), UNKNOWN_TOPIC].map(|name| {
        wire::ListPartitionReassignmentsTopics { name: name.into(), partition_indexes: vec![0, 99] }
    });
    let topics = tool.client.rng.happens(500).then(|| named_topics.into());
    let is_filtered = topics.is_some();
    let response =
        tool.send(&wire::ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics }).await?;
    tool.expect_codes("the list of reassignments", [response.error_code], &[OK])?;
    for topic in &response.topics {
        for reassignment in &topic.partitions {
            let mut changed =
                reassignment.adding_replicas.iter().chain(&reassignment.removing_replicas).peekable();
            let is_moving =
                changed.peek().is_some() && changed.all(|broker| reassignment.replicas.contains(broker));
            let matches_filter =
                !is_filtered || (topic.name == tool.topic.name && reassignment.partition_index == 0);
            tool.expect(
                &format!("{} {reassignment:?} is being reassigned and was requested", topic.name),
                is_moving && matches_filter,
                true,
            )?;
        }
    }
    Some(())
}

/// Checks that a reassignment that changes the replication factor succeeds only if the request allows such a
/// change (KIP-860), and that cancelling fails if no reassignment is in progress.
async fn check_replication_factor_change(tool: &mut AdminTool, name: &str, brokers: &[i32]) -> Option<()> {
    let fewer = wire::ReassignablePartition { partition_index: 0, replicas: Some(brokers[1..].to_vec()) };
    let cancelled = wire::ReassignablePartition { partition_index: 1, replicas: None };
    let mut request = wire::AlterPartitionReassignmentsRequest {
        timeout_ms: TIMEOUT_MS,
        allow_replication_factor_change: false,
        topics: vec![wire::ReassignableTopic { name: name.into(), partitions: vec![fewer, cancelled] }],
    };
    let response = tool.send_in_versions(&request, 1, i16::MAX).await?;
    let actual =
        response.responses.iter().flat_map(|topic| &topic.partitions).map(|result| result.error_code);
    let rejection = if brokers.len() > 1 { InvalidReplicationFactor } else { InvalidReplicaAssignment };
    tool.expect_codes(
        "fewer replicas",
        error_codes(response.error_code, actual),
        &[rejection, ErrorCode::NoReassignmentInProgress],
    )?;
    if brokers.len() == 1 {
        return Some(());
    }
    request.allow_replication_factor_change = true;
    let response = tool.send(&request).await?;
    let actual =
        response.responses.iter().flat_map(|topic| &topic.partitions).map(|result| result.error_code);
    let expected = [OK, ErrorCode::NoReassignmentInProgress];
    tool.expect_codes("fewer replicas, allowed", error_codes(response.error_code, actual), &expected)
}

/// Checks a Metadata request that allows automatic topic creation. Entries without a usable name must fail with
/// their expected errors. If the broker reports the entry with a valid name as created, that topic must have
/// the default partitions and replicas, and the tool deletes it again.
pub(super) async fn check_auto_creation(tool: &mut AdminTool) -> Option<()> {
    let request_topic =
        |name: Option<&str>, topic_id| wire::MetadataRequestTopic { name: name.map(str::to_owned), topic_id };
    let (mut topics, expected) = split_cases([
        (request_topic(None, Uuid::ZERO), InvalidRequest),
        (request_topic(None, Uuid([7; 16])), UnknownTopicId),
        (request_topic(Some(METADATA_TOPIC), Uuid::ZERO), UnknownTopicOrPartition),
    ]);
    topics.push(request_topic(Some(&tool.name), Uuid::ZERO));
    let request =
        wire::MetadataRequest { topics: Some(topics), allow_auto_topic_creation: true, ..Default::default() };
    let response = tool.send_in_versions(&request, 12, i16::MAX).await?;
    tool.expect_codes(
        "topics without a usable name",
        response.topics.iter().take(3).map(|result| result.error_code),
        &expected,
    )?;
    // If the controller is unavailable, the creation continues in the background and the round ends here.
    let created = response.topics.last().filter(|topic| !topic.error_code.is_error())?;
    let replicas: Vec<usize> =
        created.partitions.iter().map(|partition| partition.replica_nodes.len()).collect();
    tool.expect("the default partitions and replicas", replicas, [tool.node_count().min(3) as usize])?;
    let request = wire::DeleteTopicsRequest {
        topics: vec![topic_deletion(None, created.topic_id)],
        ..Default::default()
    };
    tool.send_in_versions(&request, 6, i16::MAX).await.map(drop)
}
