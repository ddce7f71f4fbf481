//! Replays the saved partitions of internal topics with the coordinators' own code, to find what has to change in them.

use super::LoweredOffset;
use super::torn::TransactionLog;
use bytes::Bytes;
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::{records_of, replay_own};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use highwater_core::coordinator::share_state::{Kept, ShareKey, ShareStateCoordinator};
use highwater_core::coordinator::{Logged, Record, ReplayError};
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;

/// The state of a partition, as far as its pieces were read.
pub(super) enum Replay {
    /// Its records need no repair.
    Nothing,
    Groups(Box<GroupDurable>),
    ShareStates(SortedMap<ShareKey, Kept>),
    Transactions(TransactionLog),
}

impl Replay {
    pub(super) fn of(topic: &Topic) -> Self {
        match &*topic.name {
            OFFSETS_TOPIC => Self::Groups(Box::default()),
            SHARE_STATE_TOPIC => Self::ShareStates(SortedMap::new()),
            TRANSACTIONS_TOPIC => Self::Transactions(TransactionLog::default()),
            _ => Self::Nothing,
        }
    }

    /// Takes the batches of the next piece. Fails with the reason why a coordinator could not load them.
    pub(super) fn batches(&mut self, batches: &Bytes, image: &MetadataImage) -> Result<(), String> {
        if matches!(self, Self::Nothing) {
            return Ok(());
        }
        let (entries, _) = records_of(batches, Offset::ZERO).map_err(|error| error.to_string())?;
        for logged in &entries {
            let replayed = match self {
                Self::Nothing => Ok(()),
                Self::Groups(groups) => replay_own::<GroupCoordinator>(groups, logged),
                Self::ShareStates(states) => replay_own::<ShareStateCoordinator>(states, logged),
                Self::Transactions(log) => logged.record().map_or(Ok(()), |record| log.replay(record, image)),
            };
            // Coordinators pass over records of types that they do not know.
            if let Err(ReplayError::Malformed(what)) = replayed {
                return Err(format!("it has {what}"));
            }
        }
        Ok(())
    }

    /// Takes a marker that a repair writes. Only groups have transactional records.
    pub(super) fn marker(&mut self, marker: &Logged) {
        if let Self::Groups(groups) = self {
            replay_own::<GroupCoordinator>(groups, marker).expect("a marker has no bytes to read");
        }
    }

    /// The records that make the state fit the partitions of the backup, and the positions that they move.
    pub(super) fn repairs(&self, image: &MetadataImage, now: Timestamp) -> (Vec<Record>, Vec<LoweredOffset>) {
        match self {
            Self::Groups(groups) => {
                let end_of = |name: &str, id: Option<TopicId>, partition: PartitionIndex| {
                    // An offset of a deleted topic does not count for a later one of its name.
                    let topic = image.topic(name).filter(|topic| id.is_none_or(|id| id == topic.id))?;
                    Some(end_of(image, TopicPartition { topic_id: topic.id, partition }))
                };
                let (mut records, lowered): (Vec<_>, Vec<_>) =
                    groups.lower_offsets(end_of).into_iter().unzip();
                records.extend(groups.remove_members(now));
                (records, lowered)
            }
            Self::ShareStates(states) => cut_share_states(states, image),
            Self::Nothing | Self::Transactions(_) => (Vec::new(), Vec::new()),
        }
    }
}

fn cut_share_states(
    states: &SortedMap<ShareKey, Kept>,
    image: &MetadataImage,
) -> (Vec<Record>, Vec<LoweredOffset>) {
    let mut records = Vec::new();
    let mut lowered = Vec::new();
    for (key, kept) in states {
        let Some(topic) = image.topic_by_id(key.partition.topic_id) else { continue };
        let end = end_of(image, key.partition);
        records.extend(kept.cut_at(key, end));
        if let Some((_, start)) = kept.at.filter(|(_, start)| *start > end) {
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

/// Where the saved records of a partition end. One that has no pointer begins anew at 0.
fn end_of(image: &MetadataImage, partition: TopicPartition) -> Offset {
    image.pointer(partition).map_or(Offset::ZERO, |pointer| pointer.end)
}
