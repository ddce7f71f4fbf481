//! Sends each change twice, as a client or a forwarding broker does after a lost response. The second execution
//! must return the response that the protocol specifies, and must change nothing further.

use super::configs::{self, APPEND, FROM_TOPIC, SUBTRACT};
use super::topics::{self, TIMEOUT_MS};
use super::{AdminTool, OK, acls, users};
use highwater_core::metadata::resource_type::TOPIC;
use highwater_core::security::scram::Hash;
use highwater_core::security::{PatternType, Permission};
use highwater_protocol::ErrorCode::{
    self, InvalidPartitions, ResourceNotFound, TopicAlreadyExists, UnknownTopicId,
};
use highwater_protocol::{Request, Uuid, messages as wire};

/// Sends a request that must succeed. If the broker may have forwarded it to the controller twice,
/// `duplicate_code` is also accepted. Returns `None` without a violation after a retriable error, or if too few
/// brokers are running to place a partition.
pub(super) async fn send_expecting_success<R: Request<Response: Send> + Sync>(
    tool: &mut AdminTool,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
    duplicate_code: ErrorCode,
) -> Option<()> {
    let version = tool.client.pick_version::<R>();
    let code = code_of(&tool.send_in_versions(request, version, version).await?);
    let may_have_executed_twice = tool.ambiguous_response_at.take().is_some();
    let expected = if may_have_executed_twice && code == duplicate_code { duplicate_code } else { OK };
    tool.expect_codes(
        R::KEY.name(),
        topics::collect_codes_unless_brokers_down([code].into_iter())?,
        &[expected],
    )
}

/// Resends a request that has already been executed, and expects the error `duplicate_code`.
async fn send_duplicate<R: Request<Response: Send> + Sync>(
    tool: &mut AdminTool,
    request: &R,
    code_of: fn(&R::Response) -> ErrorCode,
    duplicate_code: ErrorCode,
) -> Option<()> {
    let version = tool.client.pick_version::<R>();
    let code = code_of(&tool.send_in_versions(request, version, version).await?);
    tool.ambiguous_response_at = None;
    tool.expect_codes(&format!("a second {}", R::KEY), [code], &[duplicate_code])
}

fn creation(name: &str) -> wire::CreateTopicsRequest {
    let topics = vec![topics::new_topic(name.to_owned(), 1, -1)];
    wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false }
}

fn deletion(id: Uuid) -> wire::DeleteTopicsRequest {
    let topics = vec![topics::topic_deletion(None, id)];
    wire::DeleteTopicsRequest { topics, topic_names: Vec::new(), timeout_ms: TIMEOUT_MS }
}

/// Creates a topic named `tool.name` with one partition, and returns its id.
pub(super) async fn create_topic(tool: &mut AdminTool) -> Option<Uuid> {
    let name = tool.name.clone();
    send_expecting_success(
        tool,
        &creation(&name),
        |response| response.topics[0].error_code,
        TopicAlreadyExists,
    )
    .await?;
    topics::expect_partitions(tool, &[name], &[1]).await?.pop()
}

pub(super) async fn delete_topic(tool: &mut AdminTool, id: Uuid) -> Option<()> {
    send_expecting_success(tool, &deletion(id), |response| response.responses[0].error_code, UnknownTopicId)
        .await?;
    tool.client.world.history().deleted_topics.insert(id);
    Some(())
}

/// Sends the requests to create, expand, configure and delete a topic twice each. The second deletion must not
/// affect a new topic with the same name.
pub(super) async fn repeat_topic_changes(tool: &mut AdminTool) -> Option<()> {
    let names = [tool.name.clone()];
    let id = create_topic(tool).await?;
    send_duplicate(tool, &creation(&names[0]), |response| response.topics[0].error_code, TopicAlreadyExists)
        .await?;

    let topics = vec![topics::partition_increase(&names[0], 2, None)];
    let partition_request =
        wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false };
    send_expecting_success(
        tool,
        &partition_request,
        |response| response.results[0].error_code,
        InvalidPartitions,
    )
    .await?;
    send_duplicate(tool, &partition_request, |response| response.results[0].error_code, InvalidPartitions)
        .await?;
    let ids = topics::expect_partitions(tool, &names, &[2]).await?;
    tool.expect("the id after a second creation", ids, [id])?;

    let (topic, setting) = ((TOPIC, &*names[0]), "leader.replication.throttled.replicas");
    for (operation, values, expected) in [(APPEND, "0:1,1:1", "0:1,1:1"), (SUBTRACT, "0:1", "1:1")] {
        for _ in 0..2 {
            configs::alter(tool, topic, &[(operation, setting, Some(values))]).await?;
            configs::expect_settings(tool, topic, FROM_TOPIC, &[(setting, expected)]).await?;
        }
    }

    delete_topic(tool, id).await?;
    let new_id = create_topic(tool).await?;
    send_duplicate(tool, &deletion(id), |response| response.responses[0].error_code, UnknownTopicId).await?;
    let ids = topics::expect_partitions(tool, &names, &[1]).await?;
    tool.expect("the new topic after a second deletion of the old one", ids, [new_id])?;
    configs::expect_settings(tool, topic, FROM_TOPIC, &[]).await?;
    delete_topic(tool, new_id).await
}

/// Creates an ACL and a user twice each, and checks that a single deletion removes each of them.
pub(super) async fn repeat_acl_and_user_changes(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    let creations = vec![acls::acl_creation(&name, PatternType::Literal, "*", Permission::Allow)];
    let creation = wire::CreateAclsRequest { creations };
    for _ in 0..2 {
        send_expecting_success(tool, &creation, |response| response.results[0].error_code, OK).await?;
        acls::expect_count(tool, &acls::describe_request(&name, acls::ANY), 1).await?;
    }
    let deletion = wire::DeleteAclsRequest { filters: vec![acls::deletion_filter(&name)] };
    for _ in 0..2 {
        send_expecting_success(tool, &deletion, |response| response.filter_results[0].error_code, OK).await?;
        acls::expect_count(tool, &acls::describe_request(&name, acls::ANY), 0).await?;
    }

    for _ in 0..2 {
        users::add(tool, users::upsertion(&name, Hash::Sha256)).await?;
        users::expect_mechanisms(tool, &[Hash::Sha256]).await?;
    }
    users::remove(tool, Hash::Sha256).await?;
    let removal = users::removal(&name, Hash::Sha256);
    send_duplicate(tool, &removal, |response| response.results[0].error_code, ResourceNotFound).await?;
    users::expect_mechanisms(tool, &[]).await
}
