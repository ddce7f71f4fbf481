//! The share coordinator, which persists each share group's progress in each partition for the partition's next
//! leader.
//!
//! One [`ShareStateCoordinator`] runs in a [`CoordinatorShard`](super::CoordinatorShard) for each partition of
//! `__share_group_state`. It makes no decisions about records and stores whatever a leader writes, but it
//! controls which leader may write. A leader *claims* a share partition before reading its state, and receives
//! a new [`OwnerEpoch`]. The coordinator rejects writes with an earlier owner epoch, even from the same leader
//! in the same leader epoch, because a leader that has reloaded the share partition no longer tracks its writes
//! that are still in flight.

pub mod peer;
mod records;
pub mod requests;
mod restore;
mod rewind;

use std::convert::Infallible;
use std::sync::Arc;

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::group::ResumedLog;
use super::{Coordinator, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, ReplayError};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, Token, TopicId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::share::{ShareStateWrite, StateRevision, StateWindow, StoredSharePartition};
use crate::sorted::SortedMap;
use crate::time::Now;
use crate::{guard, planted};

/// The revision of a start offset that a mirror has copied. Counting from zero never reaches it, and any write or
/// reset advances beyond it.
const MIRRORED_REVISION: StateRevision = StateRevision(1 << 48);

/// Identifies a share partition: one topic partition as consumed by one share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShareKey {
    pub group_id: String,
    pub partition: TopicPartition,
}

/// The fencing token for writes to a share partition's state. The share coordinator increments it whenever a
/// partition leader claims the state, or an operator resets or deletes it, and rejects writes that carry
/// another value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OwnerEpoch(pub u64);

/// The state that the share coordinator persists for one share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistedShareState {
    /// The current fencing token for writes to this share partition. The share coordinator rejects a write with
    /// any other value. It increments the token when a partition leader claims the state, and when an operator
    /// resets or deletes it.
    pub owner_epoch: OwnerEpoch,
    /// The leader epoch of the partition leader that last claimed the share partition.
    pub leader_epoch: LeaderEpoch,
    /// The revision (version number) of the share partition's state, and its start offset. `None` after a
    /// deletion, and until the start offset is first set: by a write, by an operator's reset, or when a leader
    /// claims a partition that was added to a consumed topic.
    pub revision_and_start: Option<(StateRevision, Offset)>,
    /// The delivery states of the share partition's records, split into windows (fixed ranges of offsets) and
    /// sorted by window index.
    pub windows: Vec<StateWindow>,
    /// Whether the partition already existed when the share group started to consume its topic, and has no
    /// start offset yet. If so, the group's settings determine the start offset, whereas a partition added
    /// later is read from offset zero. A write, reset or deletion clears the flag. It is not sent to leaders on
    /// other brokers.
    #[serde(skip)]
    pub is_initial_partition: bool,
}

impl PersistedShareState {
    /// Returns the share partition's revision, start offset and record states, or `None` if no state has been
    /// written or it was deleted.
    pub fn state(&self) -> Option<StoredSharePartition> {
        let (revision, start) = self.revision_and_start?;
        Some(StoredSharePartition { revision, start, windows: self.windows.clone() })
    }

    /// Whether this share partition's state shows that its group has started to consume the topic: it has a
    /// start offset, or `is_initial_partition` is set. A deletion of the state clears both.
    const fn is_started(&self) -> bool {
        self.revision_and_start.is_some() || self.is_initial_partition
    }

    /// Whether anything but [`ShareStateRequest::Follow`] has last changed the state.
    pub fn has_local_progress(&self) -> bool {
        ![StateRevision::default(), MIRRORED_REVISION].contains(&self.revision())
    }

    /// Whether an operator or a consumer has certainly changed the state. Unlike [`Self::has_local_progress`], this
    /// is false for a start offset that a mirror copied below metadata format level 8.
    pub fn has_own_position(&self) -> bool {
        self.revision().0 > MIRRORED_REVISION.0
    }

    fn revision(&self) -> StateRevision {
        self.revision_and_start.map_or(StateRevision::default(), |(revision, _)| revision)
    }
}

/// Whether the group in `key` has started to consume any partition of the topic, and its state has not been
/// deleted since.
fn has_started_topic(durable: &SortedMap<ShareKey, PersistedShareState>, key: &ShareKey) -> bool {
    let key_for = |partition| ShareKey {
        group_id: key.group_id.clone(),
        partition: TopicPartition { partition, ..key.partition },
    };
    let mut topic_states = durable.range(key_for(PartitionIndex(0))..=key_for(PartitionIndex(i32::MAX)));
    topic_states.any(|(_, state)| state.is_started())
}

/// Returns the progress of share groups: the state of each share partition that has a start offset.
///
/// `durable` contains the persisted states, of one or more groups. `image` supplies each topic's current
/// partition count. If a group has started to consume a topic, each partition without an entry in `durable` was
/// added later. The result lists it with start offset zero, because the group will read it from the beginning.
pub fn collect_progress<'a>(
    durable: impl Iterator<Item = (&'a ShareKey, &'a PersistedShareState)>,
    image: &MetadataImage,
) -> Vec<(ShareKey, PersistedShareState)> {
    let mut topics: SortedMap<(&str, TopicId), SortedMap<PartitionIndex, &PersistedShareState>> =
        SortedMap::new();
    for (ShareKey { group_id, partition }, states) in durable {
        let topic_states = topics.entry((group_id, partition.topic_id)).or_default();
        topic_states.insert(partition.partition, states);
    }
    let mut progress = Vec::new();
    for ((group_id, topic_id), states) in topics {
        let key = |partition| ShareKey {
            group_id: group_id.to_owned(),
            partition: TopicPartition { topic_id, partition },
        };
        let is_started = states.values().any(|states| states.is_started());
        let count = image.topic_by_id(topic_id).map_or(0, |topic| topic.partition_count());
        let added_partitions =
            (0..count).map(PartitionIndex).filter(|index| is_started && !states.contains_key(index));
        let initial_state = PersistedShareState {
            revision_and_start: Some((StateRevision::default(), Offset::ZERO)),
            ..PersistedShareState::default()
        };
        progress.extend(added_partitions.map(|index| (key(index), initial_state.clone())));
        let stored = states.iter().filter(|(_, states)| states.revision_and_start.is_some());
        progress.extend(stored.map(|(index, states)| (key(*index), (*states).clone())));
    }
    progress
}

/// The share coordinator for one partition of `__share_group_state`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareStateCoordinator;

/// A request from a partition leader or an operator to the share coordinator. Brokers send it to each other, so
/// only add variants at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShareStateRequest {
    /// Loads a share partition's state for its leader, and makes that leader the only writer.
    Claim {
        /// The share partition whose state the partition leader loads and becomes the only writer of.
        key: ShareKey,
        /// The epoch of the partition leader that claims the share partition's state. The claim fails with
        /// `FencedLeaderEpoch` if an earlier claim had a higher epoch.
        leader_epoch: LeaderEpoch,
    },
    /// Persists a leader's update to the state of a share partition.
    Write {
        /// The share partition to update.
        key: ShareKey,
        /// The fencing token that the partition leader received when it claimed the share partition. If it is
        /// no longer current, the write fails with `FencedStateEpoch`.
        owner_epoch: OwnerEpoch,
        /// The changes to the share partition's start offset and record states since the previous write.
        update: ShareStateWrite,
    },
    /// Reads the persisted state of the listed share partitions.
    Read(Vec<ShareKey>),
    /// Resets a share partition to a new start offset for an operator, and discards its record states. Further
    /// writes from the partition leader are rejected until it reloads the state.
    Reset {
        /// The share partition to reset.
        key: ShareKey,
        /// The new start offset of the share partition.
        start: Offset,
    },
    /// Deletes a group's state in all topics or in selected topics.
    Delete {
        group_id: String,
        /// The topics whose state to delete; `None` for all topics.
        topics: Option<Vec<TopicId>>,
    },
    /// Removes the state of all groups for topics that were deleted.
    TopicsDeleted(Vec<TopicId>),
    /// Reads the start offset and record states of each share partition of the group with this id.
    ReadGroup(String),
    /// A partition leader's request to load a share partition's state and become its only writer
    /// ([`ShareStateRequest::Claim`]), after [`ShareStateRequest::resolve`] has added the topic's partition
    /// count. It is never sent between brokers.
    ClaimResolved {
        /// The share partition whose state the partition leader loads and becomes the only writer of.
        key: ShareKey,
        /// The epoch of the partition leader that claims the share partition's state. The claim fails with
        /// `FencedLeaderEpoch` if an earlier claim had a higher epoch.
        leader_epoch: LeaderEpoch,
        /// The number of partitions in the topic. The share coordinator uses it to distinguish the partitions
        /// that exist when a group starts to consume the topic from those added later.
        partitions: i32,
    },
    /// Like `Reset`, for a start offset that a mirror copies. Fails with `FencedStateEpoch` if the group has its own
    /// position. Requires metadata format level 8.
    Follow {
        /// The share partition to reset.
        key: ShareKey,
        /// The start offset in the source cluster.
        start: Offset,
    },
    /// A request for the state of all share partitions of a group ([`ShareStateRequest::ReadGroup`]), after
    /// [`ShareStateRequest::resolve`] has added the metadata image, which reveals newly added partitions. It is
    /// never sent between brokers.
    #[serde(skip)]
    ReadGroupResolved(String, Arc<MetadataImage>),
    /// A `Reset` at metadata format level 8 or higher, where mirrors copy with `Follow`, so that the start offset is
    /// the group's own. [`ShareStateRequest::resolve`] creates it, and it is never sent between brokers.
    #[serde(skip)]
    ResetResolved(ShareKey, Offset),
    /// Discards all groups' state of the records that these logs have lost in a power loss. Brokers send the logs in
    /// a frame of their own.
    #[serde(skip)]
    Rewind(Vec<ResumedLog>),
}

impl ShareStateRequest {
    /// Returns the group that the request concerns, which determines the partition of `__share_group_state`
    /// that handles it. Returns `None` for a request that concerns all groups, and for an empty `Read`.
    pub fn group_id(&self) -> Option<&str> {
        match self {
            Self::Claim { key, .. }
            | Self::ClaimResolved { key, .. }
            | Self::Write { key, .. }
            | Self::Follow { key, .. }
            | Self::ResetResolved(key, _)
            | Self::Reset { key, .. } => Some(&key.group_id),
            Self::Read(keys) => keys.first().map(|key| key.group_id.as_str()),
            Self::Delete { group_id, .. }
            | Self::ReadGroup(group_id)
            | Self::ReadGroupResolved(group_id, _) => Some(group_id),
            Self::TopicsDeleted(_) | Self::Rewind(_) => None,
        }
    }

    /// Converts a `Claim` into a `ClaimResolved` and a `ReadGroup` into a `ReadGroupResolved`, by adding topic
    /// metadata from `image`, the metadata of the coordinator's broker. Leaders of older releases do not send
    /// this information. From level 8, a `Reset` becomes a `ResetResolved`. Other requests are returned unchanged.
    ///
    /// # Errors
    /// Returns an `UnknownTopicOrPartition` reply for a claim of a partition that the image does not contain,
    /// or not yet. The requester retries.
    pub fn resolve(self, image: &Arc<MetadataImage>) -> Result<Self, ShareStateReply> {
        let (key, leader_epoch) = match self {
            Self::Claim { key, leader_epoch } | Self::ClaimResolved { key, leader_epoch, .. } => {
                (key, leader_epoch)
            }
            Self::ReadGroup(group_id) => return Ok(Self::ReadGroupResolved(group_id, image.clone())),
            Self::Reset { key, start } if image.supports_redundancy() => {
                return Ok(Self::ResetResolved(key, start));
            }
            other => return Ok(other),
        };
        let topic = image.topic_by_id(key.partition.topic_id);
        match topic.filter(|topic| topic.partitions.contains_key(&key.partition.partition)) {
            Some(topic) => Ok(Self::ClaimResolved { key, leader_epoch, partitions: topic.partition_count() }),
            None => Err(ShareStateReply::Claimed(Err(ErrorCode::UnknownTopicOrPartition))),
        }
    }

    /// Builds the reply that rejects this request with `error`, for example when no coordinator is available.
    pub fn into_rejection(self, error: ErrorCode) -> ShareStateReply {
        <ShareStateCoordinator as Coordinator>::reject(self, error)
    }
}

/// The share coordinator's reply to a [`ShareStateRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateReply {
    /// The reply to a partition leader that claimed a share partition: the persisted state, including the new
    /// `OwnerEpoch`, the fencing token that the leader's writes must carry.
    Claimed(Result<PersistedShareState, ErrorCode>),
    /// The reply to a write of share partition state: the revision (the state's version number) that is now
    /// persisted.
    Written(Result<StateRevision, ErrorCode>),
    /// The reply to a read: the state of each share partition that has a start offset. `ReadGroup` also reports
    /// start offset zero for partitions that were added to a consumed topic and have no state yet.
    Read(Result<Vec<(ShareKey, PersistedShareState)>, ErrorCode>),
    /// The reply to a reset or deletion, which returns no data.
    Done(Result<(), ErrorCode>),
}

impl ShareStateCoordinator {
    fn claim(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        token: Token,
        (key, leader_epoch, partitions): (ShareKey, LeaderEpoch, i32),
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let existing = durable.get(&key).cloned().unwrap_or_default();
        // SH-03: a deposed leader must not reclaim the share partition.
        if !guard!(ShareClaimNotOlder, leader_epoch >= existing.leader_epoch) {
            let rejection = ShareStateReply::Claimed(Err(ErrorCode::FencedLeaderEpoch));
            return plan.reply_now(token, rejection);
        }
        let mut state = PersistedShareState {
            owner_epoch: OwnerEpoch(existing.owner_epoch.0 + 1),
            leader_epoch,
            ..existing
        };
        if state.revision_and_start.is_none() && !state.is_initial_partition {
            // SH-06: a partition that is added to a topic which the group already consumes is read from its
            // start.
            if planted!(ShareLaterPartitionWhole, false, has_started_topic(durable, &key)) {
                // A group that already consumes the topic must read a newly added partition from its first
                // record.
                state.revision_and_start = Some((state.revision().next(), Offset::ZERO));
            } else {
                state.is_initial_partition = true;
                Self::mark_initial_partitions(durable, &key, partitions, plan);
            }
        }
        plan.append(records::head(&key, &state));
        plan.reply_after_commit(token, ShareStateReply::Claimed(Ok(state)));
    }

    /// Sets `is_initial_partition` for all of a topic's partitions other than `claimed`, when a group first
    /// claims one of them. `partitions` is the topic's partition count. A partition without this flag or a
    /// start offset was added later, and the group reads it from offset zero.
    fn mark_initial_partitions(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        claimed: &ShareKey,
        partitions: i32,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        for index in (0..partitions).map(PartitionIndex).filter(|index| *index != claimed.partition.partition)
        {
            let partition = TopicPartition { partition: index, ..claimed.partition };
            let key = ShareKey { group_id: claimed.group_id.clone(), partition };
            let existing = durable.get(&key).cloned().unwrap_or_default();
            plan.append(records::head(&key, &PersistedShareState { is_initial_partition: true, ..existing }));
        }
    }

    fn write(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        token: Token,
        (key, owner, update): (ShareKey, OwnerEpoch, ShareStateWrite),
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let reject = |plan: &mut CoordinatorPlan<Self>, code| {
            plan.reply_now(token, ShareStateReply::Written(Err(code)));
        };
        let Some(state) = durable.get(&key) else { return reject(plan, ErrorCode::FencedStateEpoch) };
        // SH-03: only the leader that made the latest claim may write.
        if !guard!(ShareWriteByOwner, owner == state.owner_epoch) {
            return reject(plan, ErrorCode::FencedStateEpoch);
        }
        let revision = state.revision();
        if update.revision == revision {
            // A retry after a lost reply: this revision is already written.
            return plan.reply_after_commit(token, ShareStateReply::Written(Ok(revision)));
        }
        if update.revision != revision.next() {
            return reject(plan, ErrorCode::InvalidRequest);
        }
        records::write(&key, state, &update).into_iter().for_each(|record| plan.append(record));
        plan.reply_after_commit(token, ShareStateReply::Written(Ok(update.revision)));
    }

    fn read(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        keys: Vec<ShareKey>,
    ) -> Vec<(ShareKey, PersistedShareState)> {
        let states = keys.into_iter().filter_map(|key| {
            let state = durable.get(&key).filter(|state| state.revision_and_start.is_some())?.clone();
            Some((key, state))
        });
        states.collect()
    }

    fn reset(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        (key, start): (ShareKey, Offset),
        revision: Option<StateRevision>,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let existing = durable.get(&key).cloned().unwrap_or_default();
        records::window_tombstones(&key, &existing).for_each(|record| plan.append(record));
        let revision_and_start = Some((revision.unwrap_or_else(|| existing.revision().next()), start));
        let state = PersistedShareState {
            owner_epoch: OwnerEpoch(existing.owner_epoch.0 + 1),
            revision_and_start,
            is_initial_partition: false,
            ..existing
        };
        plan.append(records::head(&key, &state));
    }

    /// Deletes the start offsets and record states of share partitions, and skips those that have nothing to
    /// delete. Retains and increments the `OwnerEpoch` of the others, the fencing token for writes, so that a
    /// leader's late writes are rejected.
    fn clear_states<'a>(
        states: impl Iterator<Item = (&'a ShareKey, &'a PersistedShareState)>,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        for (key, state) in states.filter(|(_, state)| state.is_started()) {
            records::window_tombstones(key, state).for_each(|record| plan.append(record));
            let owner_epoch = OwnerEpoch(state.owner_epoch.0 + 1);
            plan.append(records::head(
                key,
                &PersistedShareState {
                    owner_epoch,
                    leader_epoch: state.leader_epoch,
                    ..PersistedShareState::default()
                },
            ));
        }
    }
}

impl Coordinator for ShareStateCoordinator {
    type Durable = SortedMap<ShareKey, PersistedShareState>;
    type Volatile = ();
    type Request = ShareStateRequest;
    type Reply = ShareStateReply;
    type Timer = ();
    type Event = Infallible;

    fn owns_record_type(record_type: i16) -> bool {
        records::TYPES.contains(&record_type)
    }

    fn replay(
        durable: &mut Self::Durable,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        logged.record().map_or(Ok(()), |record| records::replay(durable, record))
    }

    fn start(&self, _now: Now, _durable: &Self::Durable, _plan: &mut CoordinatorPlan<Self>) {}

    fn plan(
        &self,
        _now: Now,
        (): &mut (),
        durable: &Self::Durable,
        token: Token,
        request: ShareStateRequest,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        match request {
            // The coordinator's broker must call `resolve` first, so these unresolved requests are rejected.
            ShareStateRequest::Claim { .. } | ShareStateRequest::ReadGroup(_) => {
                return plan.reply_now(token, request.into_rejection(ErrorCode::UnknownTopicOrPartition));
            }
            ShareStateRequest::ClaimResolved { key, leader_epoch, partitions } => {
                return Self::claim(durable, token, (key, leader_epoch, partitions), plan);
            }
            ShareStateRequest::Write { key, owner_epoch, update } => {
                return Self::write(durable, token, (key, owner_epoch, update), plan);
            }
            ShareStateRequest::Read(keys) => {
                let reply = ShareStateReply::Read(Ok(Self::read(durable, keys)));
                return plan.reply_after_commit(token, reply);
            }
            ShareStateRequest::ReadGroupResolved(group_id, image) => {
                let group_states = durable.iter().filter(|(key, _)| key.group_id == group_id);
                let group_progress = collect_progress(group_states, &image);
                return plan.reply_after_commit(token, ShareStateReply::Read(Ok(group_progress)));
            }
            ShareStateRequest::Reset { key, start } => Self::reset(durable, (key, start), None, plan),
            ShareStateRequest::ResetResolved(key, start) => {
                let own = durable.get(&key).filter(|state| state.has_own_position());
                let revision = own.map_or(MIRRORED_REVISION, PersistedShareState::revision).next();
                Self::reset(durable, (key, start), Some(revision), plan);
            }
            ShareStateRequest::Follow { key, start } => {
                // A reset may have arrived since the mirror read the state.
                if durable.get(&key).is_some_and(PersistedShareState::has_own_position) {
                    return plan.reply_now(token, ShareStateReply::Done(Err(ErrorCode::FencedStateEpoch)));
                }
                Self::reset(durable, (key, start), Some(MIRRORED_REVISION), plan);
            }
            ShareStateRequest::Delete { group_id, topics } => {
                let should_delete = |key: &ShareKey| {
                    let contains_topic = |topics: &Vec<TopicId>| topics.contains(&key.partition.topic_id);
                    key.group_id == group_id && topics.as_ref().is_none_or(contains_topic)
                };
                Self::clear_states(durable.iter().filter(|(key, _)| should_delete(key)), plan);
            }
            ShareStateRequest::Rewind(logs) => Self::rewind(durable, &logs, plan),
            ShareStateRequest::TopicsDeleted(topics) => {
                // Topic ids are never reused, so not even the owner epochs need to be retained.
                for (key, state) in durable.iter().filter(|(key, _)| topics.contains(&key.partition.topic_id))
                {
                    records::window_tombstones(key, state).for_each(|record| plan.append(record));
                    plan.append(records::head_tombstone(key));
                }
            }
        }
        plan.reply_after_commit(token, ShareStateReply::Done(Ok(())));
    }

    fn plan_timeout(
        &self,
        _now: Now,
        (): &mut (),
        _durable: &Self::Durable,
        (): (),
        _plan: &mut CoordinatorPlan<Self>,
    ) {
        unreachable!("the share coordinator arms no timers");
    }

    fn abandon((): (), _error: ErrorCode) -> Vec<(Token, ShareStateReply)> {
        Vec::new()
    }

    fn reject(request: ShareStateRequest, error: ErrorCode) -> ShareStateReply {
        match request {
            ShareStateRequest::Claim { .. } | ShareStateRequest::ClaimResolved { .. } => {
                ShareStateReply::Claimed(Err(error))
            }
            ShareStateRequest::Write { .. } => ShareStateReply::Written(Err(error)),
            ShareStateRequest::Read(_)
            | ShareStateRequest::ReadGroup(_)
            | ShareStateRequest::ReadGroupResolved(..) => ShareStateReply::Read(Err(error)),
            ShareStateRequest::Reset { .. }
            | ShareStateRequest::ResetResolved(..)
            | ShareStateRequest::Follow { .. }
            | ShareStateRequest::Delete { .. }
            | ShareStateRequest::Rewind(_)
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
        for (key, state) in durable {
            assert!(
                state.windows.is_sorted_by_key(|window| window.index),
                "{key:?}: windows must be sorted by index"
            );
        }
    }
}
