//! Finds the running consumers that would read a new copy before the mirror has copied their offsets.
//!
//! A consumer that has moved in an earlier stage may also subscribe to a later stage's topic. It is assigned that topic
//! as soon as the copy exists, starts by its `auto.offset.reset`, and so skips or repeats records.

use super::controller;
use highwater_core::sorted::SortedSet;
use highwater_mirror::message::DryRunRequest;
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::MirrorSelection;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::subscribers::subscriptions;

const REMEDY: &str = "stop their consumers until `mirror create --wait` has ended; if a group needs no offsets from \
    the source, list it in --exclude-groups";

/// Refuses a `selection` that adds a topic to which a selected group already subscribes here. `previous` is the
/// selection of the mirror that the command changes. Returns the selected groups that have members here.
pub(super) async fn check_none_wait(
    client: &Client,
    selection: &MirrorSelection,
    previous: Option<&MirrorSelection>,
) -> Result<Vec<String>, CliError> {
    let mut groups = subscriptions(client).await?;
    groups.retain(|(group, _)| selection.is_group_selected(group));
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let metadata =
        client.refresh(None).await.map_err(|error| CliError::call("the topics cannot be listed", &error))?;
    let existing = SortedSet::from_iter(metadata.topics.into_iter().filter_map(|topic| topic.name));
    let is_added = |topic: &&String| selection.adds_topic(topic, previous) && !existing.contains(*topic);
    let mut waiting = Vec::new();
    for (group, subscription) in &groups {
        let matched = selection.named_topics.iter().filter(|topic| subscription.includes(topic));
        let topics = SortedSet::from_iter(subscription.topics.iter().chain(matched).filter(is_added));
        if !topics.is_empty() {
            waiting
                .push(format!("{group}: {}", format_name_list(&Vec::from_iter(topics.into_iter().cloned()))));
        }
    }
    if waiting.is_empty() {
        return Ok(groups.into_iter().map(|(group, _)| group).collect());
    }
    Err(CliError::new(format!(
        "nothing is changed, because these groups already subscribe to topics that the mirror would copy, and would \
         start before their offsets arrive:\n  {}\n  {REMEDY}",
        waiting.join("\n  ")
    )))
}

/// Refuses if the controller's reply to `query`, a [`DryRunRequest::MovedConsumers`], names any group. If the controller
/// cannot read the source, the command itself reports that.
pub(super) async fn check_none_may_wait(client: &Client, query: DryRunRequest) -> Result<(), CliError> {
    let groups = controller::dry_run_notes(client, query).await?;
    if groups.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "nothing is changed, because these groups run here and have offsets at the source in topics that the mirror \
         would copy; if they subscribe to those, they start before their offsets arrive:\n  {}\n  {REMEDY}; if they \
         do not subscribe to those topics yet, add --force",
        groups.join("\n  ")
    )))
}
