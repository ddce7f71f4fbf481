//! Finds the topics whose records a cluster restore leaves behind on other branches, where they expire.

use super::RestorePlan;
use super::command::Selection;
use super::later_uploads::find_ends_of_uploads;
use crate::history::{History, newest_backup, partitions_of};
use crate::store::{Store, StoreError};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::Topic;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;

/// A branch that has topics or records that the restored cluster may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchAhead {
    /// The branch's id.
    pub branch: u32,
    /// The time that selects all of these records: that of the newest readable backup, or of the last later upload.
    pub time: Timestamp,
    /// The names of the topics.
    pub topics: Vec<String>,
}

/// Compares `plan`, which restores `selection`, with the end of each branch, including its own.
pub(super) async fn find_branches_ahead(
    store: &dyn Store,
    history: &History,
    selection: &Selection,
    plan: &RestorePlan,
) -> Result<Vec<BranchAhead>, StoreError> {
    let ends: SortedMap<_, _> = plan.partitions.iter().map(|end| (end.partition, end.saved)).collect();
    let restored = selection.selected.backup.name;
    let restored_until = selection.point.as_ref().map_or(restored.time, |point| point.at);
    let mut found = Vec::new();
    for branch in &history.branches {
        let first = match branch.backups.iter().position(|name| *name == restored) {
            Some(index) if selection.omits_uploads => index,
            Some(index) => index + 1,
            None => 0,
        };
        let Some(newest) = newest_backup(store, &branch.backups[first..]).await? else { continue };
        let name = newest.backup.name;
        let image = &newest.backup.image;
        let uploads = history.uploads_from(branch.id, name);
        let mut later_uploads = find_ends_of_uploads(store, &newest.backup, &uploads, &[]).await?;
        later_uploads.retain(|_, end| name != restored || *end > restored_until);
        let is_ahead = |partition: TopicPartition| {
            let Some(&own) = ends.get(&partition) else { return true };
            // Branches reuse offsets, so a shorter log is a known prefix only if it ends in the same epoch.
            image.pointer(partition).is_some_and(|other| {
                other.start < other.end
                    && own.is_none_or(|own| other.end > own.end || other.last_epoch != own.last_epoch)
            })
        };
        let has_more = |topic: &Topic| {
            later_uploads.contains_key(&topic.id) || (name != restored && partitions_of(topic).any(is_ahead))
        };
        let ahead = image.topics().filter(|topic| !topic.is_internal() && has_more(topic));
        let topics = Vec::from_iter(ahead.map(|topic| topic.name.to_string()));
        if !topics.is_empty() {
            let time = later_uploads.into_values().max().unwrap_or(name.time);
            found.push(BranchAhead { branch: branch.id, time, topics });
        }
    }
    Ok(found)
}
