//! Finds the dead-letter topics of groups, and counts their records.

use super::history;
use crate::CliError;
use crate::client::Client;
use crate::groups::list::listing;
use crate::groups::settings::{GROUP, Settings, read_all as read_group_settings};
use highwater_client::ClientError;
use highwater_core::share::{dead_letter_label, dead_letter_owner};
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ListConfigResourcesRequest;

/// The setting that names the topic of a group's dead letters.
pub const DEAD_LETTER_TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";

/// A group's dead-letter topics, or the error from reading its settings. They are the topic that the settings name,
/// followed by the default topics that exist. A group has one of those for each topic in which a record has failed.
pub type DeadLetterTopicResult = Result<Vec<String>, CliError>;

/// All groups that have settings or a default dead-letter topic, each with its topics for dead letters.
pub async fn topics_of_groups(cluster: &Client) -> Result<Vec<(String, DeadLetterTopicResult)>, CliError> {
    let request = ListConfigResourcesRequest { resource_types: vec![GROUP] };
    let context = "the settings of groups cannot be listed";
    let listed = cluster.send(&request).await.map_err(|error| CliError::call(context, &error))?;
    CliError::unless_ok(context, listed.error_code, None)?;
    let mut groups =
        SortedSet::from_iter(listed.config_resources.into_iter().map(|found| found.resource_name));
    let topics = topic_names(cluster).await?;
    let known = listing(cluster, None, drop).await?;
    for label in topics.iter().filter_map(|topic| dead_letter_owner(topic)) {
        // Dead letters outlive their group, for which the label then stands.
        let group = known.iter().find(|known| dead_letter_label(&known.group) == label);
        groups.insert(group.map_or(label, |known| &known.group).to_owned());
    }
    topics_of(cluster, groups, &topics).await
}

/// The topics of one group's dead letters.
pub async fn of_group(cluster: &Client, group: &str) -> DeadLetterTopicResult {
    let topics = topics_of(cluster, [group.to_owned()], &topic_names(cluster).await?).await?;
    topics.into_iter().next().map_or(Ok(Vec::new()), |(_, topics)| topics)
}

async fn topic_names(cluster: &Client) -> Result<SortedSet<String>, CliError> {
    let metadata =
        cluster.refresh(None).await.map_err(|error| CliError::call("the topics cannot be listed", &error))?;
    Ok(metadata.topics.into_iter().filter_map(|topic| topic.name).collect())
}

/// The number of dead letters in a topic that have not been redriven; `None` if the query fails.
pub async fn waiting(cluster: &Client, topic: &str) -> Option<i64> {
    Some(count(cluster, topic).await.ok()?.map_or(0, |(waiting, _)| waiting))
}

async fn topics_of(
    cluster: &Client,
    groups: impl IntoIterator<Item = String>,
    existing: &SortedSet<String>,
) -> Result<Vec<(String, DeadLetterTopicResult)>, CliError> {
    let settings = read_group_settings(cluster, groups, &[DEAD_LETTER_TOPIC_SETTING]).await?;
    let with_topics = |(group, settings): (String, Settings)| {
        let label = dead_letter_label(&group);
        let defaults = existing.iter().filter(|topic| dead_letter_owner(topic) == Some(&label)).cloned();
        let topics = settings
            .map(|named| named.into_values().filter(|topic| !topic.is_empty()).chain(defaults).collect());
        (group, topics)
    };
    Ok(settings.into_iter().map(with_topics).collect())
}

/// Returns the number of dead letters not yet redriven, and the total; `None` if the topic does not exist yet.
pub async fn count(cluster: &Client, topic: &str) -> Result<Option<(i64, i64)>, CliError> {
    match cluster.refresh(Some(&[topic])).await {
        Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => Ok(None),
        _ => history::count_pending(cluster, topic).await.map(Some),
    }
}
