//! Limits on the work that one request may give the controller. All other requests wait while the controller
//! plans a request and applies the plan, so a mistyped number must not keep a cluster busy for minutes. The
//! limit and its error code are the same as Kafka's.
//!
//! Elections and reassignments have no limit. They concern only existing partitions, and moving all partitions
//! of a broker is routine.

use crate::forward::RequestRejection;
use crate::node::Node;
use highwater_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};
use highwater_protocol::{ErrorCode, RequestBody};

/// The maximum number of partitions that one request may create, and of resources that it may change. Leader
/// elections and reassignments have no limit.
const CHANGES_MAX: usize = 10_000;

/// The maximum number of resources in one DescribeConfigs request. The response lists all settings of each
/// resource.
const DESCRIBED_RESOURCES_MAX: usize = 100_000;

/// Returns a `PolicyViolation` rejection if `request` exceeds its limit on partitions or resources, and
/// otherwise `None`.
pub(super) fn limit_violation(node: &Node, request: &RequestBody) -> Option<RequestRejection> {
    let (count, limit, verb, noun) = match request {
        RequestBody::CreateTopics(request) => {
            let default_partitions = node.broker_config().num_partitions;
            (created_partition_count(request, default_partitions), CHANGES_MAX, "create", "partitions")
        }
        RequestBody::CreatePartitions(request) => {
            (added_partition_count(node, request), CHANGES_MAX, "create", "partitions")
        }
        RequestBody::DeleteTopics(request) => {
            (request.topics.len() + request.topic_names.len(), CHANGES_MAX, "delete", "topics")
        }
        RequestBody::AlterConfigs(request) => {
            (request.resources.len(), CHANGES_MAX, "change the settings of", "resources")
        }
        RequestBody::IncrementalAlterConfigs(request) => {
            (request.resources.len(), CHANGES_MAX, "change the settings of", "resources")
        }
        RequestBody::DescribeConfigs(request) => {
            (request.resources.len(), DESCRIBED_RESOURCES_MAX, "ask for the settings of", "resources")
        }
        RequestBody::AlterClientQuotas(request) => (request.entries.len(), CHANGES_MAX, "change", "quotas"),
        RequestBody::CreateAcls(request) => (request.creations.len(), CHANGES_MAX, "create", "rules"),
        RequestBody::DeleteAcls(request) => (request.filters.len(), CHANGES_MAX, "have", "filters"),
        RequestBody::AlterUserScramCredentials(request) => {
            (request.deletions.len() + request.upsertions.len(), CHANGES_MAX, "change", "passwords")
        }
        _ => return None,
    };
    (count > limit).then(|| {
        let reason =
            format!("One request may {verb} at most {limit} {noun}, and this one has {count}. Send several.");
        RequestRejection::new(ErrorCode::PolicyViolation, reason)
    })
}

/// Returns the total number of partitions that a CreateTopics request would create.
fn created_partition_count(request: &CreateTopicsRequest, default_partitions: i32) -> usize {
    let counts = request.topics.iter().map(|topic| match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => usize::try_from(default_partitions).unwrap_or(1),
        // An invalid count is rejected later with its own error.
        (0, count) => usize::try_from(count).unwrap_or(0),
        (assigned, _) => assigned,
    });
    counts.fold(0, usize::saturating_add)
}

/// Returns the total number of partitions that a CreatePartitions request would add to its topics.
fn added_partition_count(node: &Node, request: &CreatePartitionsRequest) -> usize {
    let image = node.image();
    let counts = request.topics.iter().map(|topic| {
        let current_count = image.topic(&topic.name).map_or(0, |existing| existing.partition_count());
        usize::try_from(topic.count.saturating_sub(current_count)).unwrap_or(0)
    });
    counts.fold(0, usize::saturating_add)
}
