//! Checks that no admin request can create, delete, expand or weaken the schema registry's topic (O63).

use super::configs::{DELETE, SET, incremental_resource};
use super::topics::{TIMEOUT_MS, new_topic, partition_increase, topic_deletion};
use super::{AdminTool, OK};
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::metadata::resource_type::TOPIC;
use highwater_protocol::ErrorCode::{InvalidConfig, InvalidPartitions, InvalidRequest, TopicAlreadyExists};
use highwater_protocol::{Uuid, messages as wire};

/// Tries to create the topic. If the registry has created it already, also tries the other changes.
pub(super) async fn check_protection(tool: &mut AdminTool) -> Option<()> {
    let topics = vec![new_topic(SCHEMAS_TOPIC.to_owned(), 1, 1)];
    let response = tool
        .send(&wire::CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let code = response.topics.first()?.error_code;
    if code != TopicAlreadyExists {
        return tool.expect_codes("the creation of the registry's topic", [code], &[InvalidRequest]);
    }

    for topic in
        [topic_deletion(Some(SCHEMAS_TOPIC), Uuid::ZERO), topic_deletion(None, Uuid(SCHEMAS_TOPIC_ID.0))]
    {
        let request =
            wire::DeleteTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
        let response = tool.send_in_versions(&request, 6, i16::MAX).await?;
        let actual = response.responses.iter().map(|entry| entry.error_code);
        tool.expect_codes("the deletion of the registry's topic", actual, &[InvalidRequest])?;
    }

    let topics = vec![partition_increase(SCHEMAS_TOPIC, 2, None)];
    let response = tool
        .send(&wire::CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false })
        .await?;
    let actual = response.results.iter().map(|entry| entry.error_code);
    tool.expect_codes("a second partition of the registry's topic", actual, &[InvalidPartitions])?;

    for (change, code) in [
        ((SET, "cleanup.policy", Some("delete")), InvalidConfig),
        ((SET, "remote.storage.enable", Some("true")), InvalidConfig),
        ((DELETE, "highwater.acks.durable", None), InvalidConfig),
        ((SET, "unclean.leader.election.enable", Some("true")), InvalidConfig),
        ((SET, "unclean.leader.election.enable", Some("false")), OK),
    ] {
        let resources = vec![incremental_resource((TOPIC, SCHEMAS_TOPIC), &[change])];
        let response =
            tool.send(&wire::IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
        let actual = response.responses.iter().map(|entry| entry.error_code);
        tool.expect_codes(&format!("{change:?} on the registry's topic"), actual, &[code])?;
    }
    Some(())
}
