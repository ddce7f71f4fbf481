//! Finds the dead-letter topics of groups, and counts their records.

use super::history;
use crate::CliError;
use crate::client::Client;
use crate::groups::settings::{GROUP, read_all as read_group_settings};
use highwater_client::ClientError;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ListConfigResourcesRequest;

/// The setting that names the topic of a group's dead letters.
pub const DEAD_LETTER_TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";

/// A group's dead-letter topic, if it has one, or the error from reading its settings.
pub type DeadLetterTopicResult = Result<Option<String>, CliError>;

/// All groups that have settings, each with its topic for dead letters.
pub async fn topics_of_groups(cluster: &Client) -> Result<Vec<(String, DeadLetterTopicResult)>, CliError> {
    let request = ListConfigResourcesRequest { resource_types: vec![GROUP] };
    let context = "the settings of groups cannot be listed";
    let listed = cluster.send(&request).await.map_err(|error| CliError::call(context, &error))?;
    CliError::unless_ok(context, listed.error_code, None)?;
    topics_of(cluster, listed.config_resources.into_iter().map(|found| found.resource_name)).await
}

/// The topic of one group's dead letters.
pub async fn of_group(cluster: &Client, group: &str) -> DeadLetterTopicResult {
    let topics = topics_of(cluster, [group.to_owned()]).await?;
    topics.into_iter().next().map_or(Ok(None), |(_, topic)| topic)
}

/// The number of dead letters in a topic that have not been redriven; `None` if the query fails.
pub async fn waiting(cluster: &Client, topic: &str) -> Option<i64> {
    Some(count(cluster, topic).await.ok()?.map_or(0, |(waiting, _)| waiting))
}

async fn topics_of(
    cluster: &Client,
    groups: impl IntoIterator<Item = String>,
) -> Result<Vec<(String, DeadLetterTopicResult)>, CliError> {
    let settings = read_group_settings(cluster, groups, &[DEAD_LETTER_TOPIC_SETTING]).await?;
    let topic = |mut settings: SortedMap<String, String>| {
        settings.remove(DEAD_LETTER_TOPIC_SETTING).filter(|topic| !topic.is_empty())
    };
    Ok(settings.into_iter().map(|(group, settings)| (group, settings.map(topic))).collect())
}

/// Returns the number of dead letters not yet redriven, and the total; `None` if the topic does not exist yet.
pub async fn count(cluster: &Client, topic: &str) -> Result<Option<(i64, i64)>, CliError> {
    match cluster.refresh(Some(&[topic])).await {
        Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => Ok(None),
        _ => history::count_pending(cluster, topic).await.map(Some),
    }
}
