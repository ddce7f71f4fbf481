//! The keeper of share groups' states: how far each group is in each partition, for the partition's next leader.
//!
//! One [`ShareStateCoordinator`] keeps what belongs to one partition of `__share_group_state`, inside of a
//! [`CoordinatorShard`](super::CoordinatorShard). It decides nothing about records: what a leader writes, it keeps.
//! But it decides who writes. A leader *claims* a share partition before it reads it, and gets an owner number of its own.
//! Writes of earlier owners are refused, also those of the same leader in the same epoch: whoever began anew has forgotten
//! what is still on its way.

pub mod peer;
pub mod questions;
mod records;
mod restore;

use std::convert::Infallible;
use std::sync::Arc;

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::{Coordinator, Logged, Plan, Record, ReplayError};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, Token, TopicId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::share::{Revision, Store, StoredState, Window};
use crate::sorted::SortedMap;
use crate::time::Now;
use crate::{guard, planted};

/// A partition as one group sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareKey {
    pub group_id: String,
    pub partition: TopicPartition,
}

/// Numbers those who claimed a share partition, one after the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(pub u64);

/// What is kept of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// Who may write.
    pub owner: Owner,
    /// In which epoch it leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// Revision and start of the state. `None` before the first write.
    pub at: Option<(Revision, Offset)>,
    /// The state's windows, in order.
    pub windows: Vec<Window>,
    /// The partition was there when the group began with its topic. Until something is written, the group's settings say where
    /// it begins here. Leaders have no use for it.
    #[serde(skip)]
    pub is_expected: bool,
}

impl Kept {
    /// The state, if there is one.
    pub fn state(&self) -> Option<StoredState> {
        let (revision, start) = self.at?;
        Some(StoredState { revision, start, windows: self.windows.clone() })
    }

    /// Whether the group has begun with the topic, and has not forgotten it since.
    const fn is_begun(&self) -> bool {
        self.at.is_some() || self.is_expected
    }

    fn revision(&self) -> Revision {
        self.at.map_or(Revision::default(), |(revision, _)| revision)
    }
}

/// Whether the group has begun with the partition's topic, and has not forgotten it since.
fn works_on_topic(durable: &SortedMap<ShareKey, Kept>, key: &ShareKey) -> bool {
    let at = |partition| ShareKey {
        group_id: key.group_id.clone(),
        partition: TopicPartition { partition, ..key.partition },
    };
    let mut of_topic = durable.range(at(PartitionIndex(0))..=at(PartitionIndex(i32::MAX)));
    of_topic.any(|(_, kept)| kept.is_begun())
}

/// Where groups are: what is kept of them, and the first record of each partition that came later, in which nobody has worked yet.
pub fn progress<'a>(
    durable: impl Iterator<Item = (&'a ShareKey, &'a Kept)>,
    image: &MetadataImage,
) -> Vec<(ShareKey, Kept)> {
    let mut topics: SortedMap<(&str, TopicId), SortedMap<PartitionIndex, &Kept>> = SortedMap::new();
    for (ShareKey { group_id, partition }, kept) in durable {
        let of_topic = topics.entry((group_id, partition.topic_id)).or_default();
        of_topic.insert(partition.partition, kept);
    }
    let mut found = Vec::new();
    for ((group_id, topic_id), kept) in topics {
        let key = |partition| ShareKey {
            group_id: group_id.to_owned(),
            partition: TopicPartition { topic_id, partition },
        };
        let is_begun = kept.values().any(|kept| kept.is_begun());
        let count = image.topic_by_id(topic_id).map_or(0, |topic| topic.partition_count());
        let later = (0..count).map(PartitionIndex).filter(|index| is_begun && !kept.contains_key(index));
        let first = Kept { at: Some((Revision::default(), Offset::ZERO)), ..Kept::default() };
        found.extend(later.map(|index| (key(index), first.clone())));
        let stored = kept.iter().filter(|(_, kept)| kept.at.is_some());
        found.extend(stored.map(|(index, kept)| (key(*index), (*kept).clone())));
    }
    found
}

/// Keeps the states of one partition of `__share_group_state`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareStateCoordinator;

/// What leaders and operators ask. Brokers send it to each other: it grows at the end only.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShareStateRequest {
    /// A leader begins: it wants the state, and to be the only one who writes.
    Claim {
        /// Which share partition.
        key: ShareKey,
        /// The epoch in which it leads.
        leader_epoch: LeaderEpoch,
    },
    /// A leader writes.
    Write {
        /// Which share partition.
        key: ShareKey,
        /// The number that it got.
        owner: Owner,
        /// What has changed.
        store: Store,
    },
    /// Somebody wants to know where groups are.
    Read(Vec<ShareKey>),
    /// An operator moves a group: its leader is to begin anew there.
    Reset {
        /// Which share partition.
        key: ShareKey,
        /// The offset.
        start: Offset,
    },
    /// A group, or its part of a topic, is no more.
    Delete {
        group_id: String,
        /// The topics; none for all.
        topics: Option<Vec<TopicId>>,
    },
    /// The node learned that topics were deleted.
    TopicsDeleted(Vec<TopicId>),
    /// Somebody wants to know all that a group has read.
    ReadGroup(String),
    /// [`ShareStateRequest::Claim`] as the coordinator gets it, from [`ShareStateRequest::known`]. It is never sent.
    ClaimKnown {
        /// Which share partition.
        key: ShareKey,
        /// The epoch in which it leads.
        leader_epoch: LeaderEpoch,
        /// How many partitions the topic has.
        partitions: i32,
    },
    /// [`ShareStateRequest::ReadGroup`] likewise.
    #[serde(skip)]
    ReadGroupKnown(String, Arc<MetadataImage>),
}

impl ShareStateRequest {
    /// The group that it is about; it says which partition of the topic is asked.
    pub fn group_id(&self) -> Option<&str> {
        match self {
            Self::Claim { key, .. }
            | Self::ClaimKnown { key, .. }
            | Self::Write { key, .. }
            | Self::Reset { key, .. } => Some(&key.group_id),
            Self::Read(keys) => keys.first().map(|key| key.group_id.as_str()),
            Self::Delete { group_id, .. } | Self::ReadGroup(group_id) | Self::ReadGroupKnown(group_id, _) => {
                Some(group_id)
            }
            Self::TopicsDeleted(_) => None,
        }
    }

    /// Adds what the coordinator is to know of topics, from the metadata of its broker. Leaders of older releases do not say it.
    ///
    /// # Errors
    /// A claim of a partition that the metadata do not have, or not yet: whoever asks comes again.
    pub fn known(self, image: &Arc<MetadataImage>) -> Result<Self, ShareStateReply> {
        let (key, leader_epoch) = match self {
            Self::Claim { key, leader_epoch } | Self::ClaimKnown { key, leader_epoch, .. } => {
                (key, leader_epoch)
            }
            Self::ReadGroup(group_id) => return Ok(Self::ReadGroupKnown(group_id, image.clone())),
            other => return Ok(other),
        };
        let topic = image.topic_by_id(key.partition.topic_id);
        match topic.filter(|topic| topic.partitions.contains_key(&key.partition.partition)) {
            Some(topic) => Ok(Self::ClaimKnown { key, leader_epoch, partitions: topic.partition_count() }),
            None => Err(ShareStateReply::Claimed(Err(ErrorCode::UnknownTopicOrPartition))),
        }
    }

    /// The answer where no coordinator is.
    pub fn refused(self, error: ErrorCode) -> ShareStateReply {
        <ShareStateCoordinator as Coordinator>::refuse(self, error)
    }
}

/// What they are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateReply {
    /// The share partition is the leader's.
    Claimed(Result<Kept, ErrorCode>),
    /// What was written is kept.
    Written(Result<Revision, ErrorCode>),
    /// Where groups are; nothing for a share partition without a state.
    Read(Result<Vec<(ShareKey, Kept)>, ErrorCode>),
    /// The rest needs no more than this.
    Done(Result<(), ErrorCode>),
}

impl ShareStateCoordinator {
    fn claim(
        durable: &SortedMap<ShareKey, Kept>,
        token: Token,
        (key, leader_epoch, partitions): (ShareKey, LeaderEpoch, i32),
        plan: &mut Plan<Self>,
    ) {
        let known = durable.get(&key).cloned().unwrap_or_default();
        // SH-03: a leader that was deposed must not take the share partition back
        if !guard!(ShareClaimNotOlder, leader_epoch >= known.leader_epoch) {
            let refused = ShareStateReply::Claimed(Err(ErrorCode::FencedLeaderEpoch));
            return plan.reply_now(token, refused);
        }
        let mut kept = Kept { owner: Owner(known.owner.0 + 1), leader_epoch, ..known };
        if kept.at.is_none() && !kept.is_expected {
            // SH-06
            if planted!(ShareLaterPartitionWhole, false, works_on_topic(durable, &key)) {
                // Whoever works on a topic wants all that comes to it, from its first record on.
                kept.at = Some((kept.revision().next(), Offset::ZERO));
            } else {
                kept.is_expected = true;
                Self::expect_others(durable, &key, partitions, plan);
            }
        }
        plan.append(records::head(&key, &kept));
        plan.reply_committed(token, ShareStateReply::Claimed(Ok(kept)));
    }

    /// A group begins with a topic: notes the partitions that are there now, so that later ones are known as such.
    fn expect_others(
        durable: &SortedMap<ShareKey, Kept>,
        first: &ShareKey,
        partitions: i32,
        plan: &mut Plan<Self>,
    ) {
        for index in (0..partitions).map(PartitionIndex).filter(|index| *index != first.partition.partition) {
            let partition = TopicPartition { partition: index, ..first.partition };
            let key = ShareKey { group_id: first.group_id.clone(), partition };
            let known = durable.get(&key).cloned().unwrap_or_default();
            plan.append(records::head(&key, &Kept { is_expected: true, ..known }));
        }
    }

    fn write(
        durable: &SortedMap<ShareKey, Kept>,
        token: Token,
        (key, owner, store): (ShareKey, Owner, Store),
        plan: &mut Plan<Self>,
    ) {
        let refuse = |plan: &mut Plan<Self>, code| plan.reply_now(token, ShareStateReply::Written(Err(code)));
        let Some(kept) = durable.get(&key) else { return refuse(plan, ErrorCode::FencedStateEpoch) };
        // SH-03
        if !guard!(ShareWriteByOwner, owner == kept.owner) {
            return refuse(plan, ErrorCode::FencedStateEpoch);
        }
        let revision = kept.revision();
        if store.revision == revision {
            // The answer was lost; it was written.
            return plan.reply_committed(token, ShareStateReply::Written(Ok(revision)));
        }
        if store.revision != revision.next() {
            return refuse(plan, ErrorCode::InvalidRequest);
        }
        records::write(&key, kept, &store).into_iter().for_each(|record| plan.append(record));
        plan.reply_committed(token, ShareStateReply::Written(Ok(store.revision)));
    }

    fn read(durable: &SortedMap<ShareKey, Kept>, keys: Vec<ShareKey>) -> Vec<(ShareKey, Kept)> {
        let found = keys.into_iter().filter_map(|key| {
            let kept = durable.get(&key).filter(|kept| kept.at.is_some())?.clone();
            Some((key, kept))
        });
        found.collect()
    }

    fn reset(durable: &SortedMap<ShareKey, Kept>, (key, start): (ShareKey, Offset), plan: &mut Plan<Self>) {
        let known = durable.get(&key).cloned().unwrap_or_default();
        records::windows(&key, &known).for_each(|record| plan.append(record));
        let at = Some((known.revision().next(), start));
        let kept = Kept { owner: Owner(known.owner.0 + 1), at, is_expected: false, ..known };
        plan.append(records::head(&key, &kept));
    }

    /// Forgets states, but not who had claimed them: a late write must find that it is not the owner.
    fn forget<'a>(gone: impl Iterator<Item = (&'a ShareKey, &'a Kept)>, plan: &mut Plan<Self>) {
        for (key, kept) in gone.filter(|(_, kept)| kept.is_begun()) {
            records::windows(key, kept).for_each(|record| plan.append(record));
            let owner = Owner(kept.owner.0 + 1);
            plan.append(records::head(
                key,
                &Kept { owner, leader_epoch: kept.leader_epoch, ..Kept::default() },
            ));
        }
    }
}

impl Coordinator for ShareStateCoordinator {
    type Durable = SortedMap<ShareKey, Kept>;
    type Volatile = ();
    type Request = ShareStateRequest;
    type Reply = ShareStateReply;
    type Timer = ();
    type Event = Infallible;

    fn is_own(record_type: i16) -> bool {
        records::TYPES.contains(&record_type)
    }

    fn replay(durable: &mut Self::Durable, logged: Logged<&Record>) -> Result<(), ReplayError> {
        logged.record().map_or(Ok(()), |record| records::replay(durable, record))
    }

    fn start(&self, _now: Now, _durable: &Self::Durable, _plan: &mut Plan<Self>) {}

    fn plan(
        &self,
        _now: Now,
        (): &mut (),
        durable: &Self::Durable,
        token: Token,
        request: ShareStateRequest,
        plan: &mut Plan<Self>,
    ) {
        match request {
            // The broker of this coordinator has added what it knows.
            ShareStateRequest::Claim { .. } | ShareStateRequest::ReadGroup(_) => {
                return plan.reply_now(token, request.refused(ErrorCode::UnknownTopicOrPartition));
            }
            ShareStateRequest::ClaimKnown { key, leader_epoch, partitions } => {
                return Self::claim(durable, token, (key, leader_epoch, partitions), plan);
            }
            ShareStateRequest::Write { key, owner, store } => {
                return Self::write(durable, token, (key, owner, store), plan);
            }
            ShareStateRequest::Read(keys) => {
                let reply = ShareStateReply::Read(Ok(Self::read(durable, keys)));
                return plan.reply_committed(token, reply);
            }
            ShareStateRequest::ReadGroupKnown(group_id, image) => {
                let of_group = durable.iter().filter(|(key, _)| key.group_id == group_id);
                let found = progress(of_group, &image);
                return plan.reply_committed(token, ShareStateReply::Read(Ok(found)));
            }
            ShareStateRequest::Reset { key, start } => Self::reset(durable, (key, start), plan),
            ShareStateRequest::Delete { group_id, topics } => {
                let is_gone = |key: &ShareKey| {
                    let is_topic = |topics: &Vec<TopicId>| topics.contains(&key.partition.topic_id);
                    key.group_id == group_id && topics.as_ref().is_none_or(is_topic)
                };
                Self::forget(durable.iter().filter(|(key, _)| is_gone(key)), plan);
            }
            ShareStateRequest::TopicsDeleted(topics) => {
                // No topic ever has their ids again: nothing of them is worth keeping.
                for (key, kept) in durable.iter().filter(|(key, _)| topics.contains(&key.partition.topic_id))
                {
                    records::windows(key, kept).for_each(|record| plan.append(record));
                    plan.append(records::head_tombstone(key));
                }
            }
        }
        plan.reply_committed(token, ShareStateReply::Done(Ok(())));
    }

    fn plan_timeout(&self, _now: Now, (): &mut (), _durable: &Self::Durable, (): (), _plan: &mut Plan<Self>) {
        unreachable!("nothing here has a deadline");
    }

    fn abandon((): (), _error: ErrorCode) -> Vec<(Token, ShareStateReply)> {
        Vec::new()
    }

    fn refuse(request: ShareStateRequest, error: ErrorCode) -> ShareStateReply {
        match request {
            ShareStateRequest::Claim { .. } | ShareStateRequest::ClaimKnown { .. } => {
                ShareStateReply::Claimed(Err(error))
            }
            ShareStateRequest::Write { .. } => ShareStateReply::Written(Err(error)),
            ShareStateRequest::Read(_)
            | ShareStateRequest::ReadGroup(_)
            | ShareStateRequest::ReadGroupKnown(..) => ShareStateReply::Read(Err(error)),
            ShareStateRequest::Reset { .. }
            | ShareStateRequest::Delete { .. }
            | ShareStateRequest::TopicsDeleted(_) => ShareStateReply::Done(Err(error)),
        }
    }

    fn fail(reply: ShareStateReply, error: ErrorCode) -> ShareStateReply {
        match reply {
            ShareStateReply::Claimed(_) => ShareStateReply::Claimed(Err(error)),
            ShareStateReply::Written(_) => ShareStateReply::Written(Err(error)),
            ShareStateReply::Read(_) => ShareStateReply::Read(Err(error)),
            ShareStateReply::Done(_) => ShareStateReply::Done(Err(error)),
        }
    }

    fn assert_invariants(&self, (): &(), durable: &Self::Durable) {
        for (key, kept) in durable {
            assert!(kept.windows.is_sorted_by_key(|window| window.index), "{key:?}: windows are in order");
        }
    }
}
