//! Replays the saved partitions of internal topics with the coordinators' own code, to determine the repair
//! records that a restore must append.

use super::LoweredOffset;
use super::torn::TransactionLog;
use bytes::Bytes;
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::{decode_log_entries, replay_if_owned};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::coordinator::share_state::{PersistedShareState, ShareKey, ShareStateCoordinator};
use highwater_core::coordinator::{CoordinatorLogEntry, CoordinatorRecord, ReplayError};
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;

/// The coordinator state (groups, share states or transactions) that a restore rebuilds by replaying the stored
/// records of one partition of an internal topic.
pub(super) enum CoordinatorReplay {
    /// The partition belongs to no group, share or transaction coordinator, so its records are not replayed.
    NoCoordinator,
    Groups(Box<GroupDurable>),
    ShareStates(SortedMap<ShareKey, PersistedShareState>),
    Transactions(TransactionLog),
}

impl CoordinatorReplay {
    pub(super) fn for_topic(topic: &Topic) -> Self {
        match &*topic.name {
            OFFSETS_TOPIC => Self::Groups(Box::default()),
            SHARE_STATE_TOPIC => Self::ShareStates(SortedMap::new()),
            TRANSACTIONS_TOPIC => Self::Transactions(TransactionLog::default()),
            _ => Self::NoCoordinator,
        }
    }

    /// Applies the batches of the partition's next stored chunk to the coordinator state. The error describes
    /// why a coordinator could not load them.
    pub(super) fn replay_batches(&mut self, batches: &Bytes, image: &MetadataImage) -> Result<(), String> {
        if matches!(self, Self::NoCoordinator) {
            return Ok(());
        }
        let (entries, _) = decode_log_entries(batches, Offset::ZERO).map_err(|error| error.to_string())?;
        for logged in &entries {
            let replayed = match self {
                Self::NoCoordinator => Ok(()),
                Self::Groups(groups) => replay_if_owned::<GroupCoordinator>(groups, logged),
                Self::ShareStates(states) => replay_if_owned::<ShareStateCoordinator>(states, logged),
                Self::Transactions(log) => logged.record().map_or(Ok(()), |record| log.replay(record, image)),
            };
            // Coordinators skip records of unknown types.
            if let Err(ReplayError::Malformed(description)) = replayed {
                return Err(format!("it has {description}"));
            }
        }
        Ok(())
    }

    /// Applies a commit or abort marker that the restore appends to end an open transaction. Only the group
    /// coordinator has transactional records, so other states ignore it.
    pub(super) fn replay_marker(&mut self, marker: &CoordinatorLogEntry) {
        if let Self::Groups(groups) = self {
            replay_if_owned::<GroupCoordinator>(groups, marker).expect("a marker has no payload to decode");
        }
    }

    /// Calls `visit` with each group's offset in each partition of `topic`. For a share group, that is its start offset.
    pub(super) fn visit_offsets(&self, topic: &Topic, mut visit: impl FnMut(&str, PartitionIndex, Offset)) {
        match self {
            Self::Groups(groups) => {
                for (group_id, topics) in &groups.offsets {
                    for (partition, commit) in topics.get(&*topic.name).into_iter().flatten() {
                        // An offset committed for a deleted topic does not apply to a later topic with the same name.
                        if commit.topic_id.is_zero() || commit.topic_id.0 == topic.id.0 {
                            visit(group_id, *partition, Offset(commit.offset));
                        }
                    }
                }
            }
            Self::ShareStates(states) => {
                for (key, state) in states.iter().filter(|(key, _)| key.partition.topic_id == topic.id) {
                    if let Some((_, start)) = state.revision_and_start {
                        visit(&key.group_id, key.partition.partition, start);
                    }
                }
            }
            Self::NoCoordinator | Self::Transactions(_) => {}
        }
    }

    /// Returns the records that a restore must append to this coordinator's partition. They lower committed
    /// offsets and share group states that lie beyond the end of a partition in the backup `image`, and remove
    /// the offsets of other topics and the members of all groups.
    /// The second value lists each lowered offset, for the report to the operator.
    pub(super) fn repair_records(
        &self,
        image: &MetadataImage,
        now: Timestamp,
    ) -> (Vec<CoordinatorRecord>, Vec<LoweredOffset>) {
        match self {
            Self::Groups(groups) => {
                // An offset committed for a deleted topic does not apply to a later topic with the same name.
                let find_topic = |name: &str, id: Option<TopicId>| {
                    image.topic(name).filter(|topic| id.is_none_or(|id| id == topic.id))
                };
                let end_offset_of = |name: &str, id: Option<TopicId>, partition: PartitionIndex| {
                    Some(saved_end_offset(
                        image,
                        TopicPartition { topic_id: find_topic(name, id)?.id, partition },
                    ))
                };
                let (mut records, lowered): (Vec<_>, Vec<_>) =
                    groups.lower_offsets(end_offset_of).into_iter().unzip();
                records.extend(groups.remove_orphaned_offsets(|name, id| find_topic(name, id).is_some()));
                records.extend(groups.remove_members(now));
                (records, lowered)
            }
            Self::ShareStates(states) => truncate_share_states(states, image),
            Self::NoCoordinator | Self::Transactions(_) => (Vec::new(), Vec::new()),
        }
    }
}

fn truncate_share_states(
    states: &SortedMap<ShareKey, PersistedShareState>,
    image: &MetadataImage,
) -> (Vec<CoordinatorRecord>, Vec<LoweredOffset>) {
    let mut records = Vec::new();
    let mut lowered = Vec::new();
    for (key, state) in states {
        let Some(topic) = image.topic_by_id(key.partition.topic_id) else { continue };
        let end = saved_end_offset(image, key.partition);
        records.extend(state.truncation_records(key, end));
        if let Some((_, start)) = state.revision_and_start.filter(|(_, start)| *start > end) {
            lowered.push(LoweredOffset {
                group_id: key.group_id.clone(),
                topic: topic.name.to_string(),
                partition: key.partition.partition,
                from: start,
                to: end,
            });
        }
    }
    (records, lowered)
}

/// Returns the end offset of a partition's records in the backup, or 0 if nothing of the partition was saved.
fn saved_end_offset(image: &MetadataImage, partition: TopicPartition) -> Offset {
    image.pointer(partition).map_or(Offset::ZERO, |pointer| pointer.end)
}
