//! Copies the start offsets of a share group from a mirror's source. The offsets follow the source until the
//! group consumes their topic in the target cluster, or an operator resets them there.
//!
//! The copy runs on the broker that hosts the group's coordinator and follows the steps of
//! AlterShareGroupOffsets. It never retries a request: the controller resends the offsets anyway, and a late
//! retry could overwrite newer offsets.

use crate::partition::Partition;
use crate::share::ShareService;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::requests::{ShareCreate, ShareGroupDescribe};
use highwater_core::coordinator::group::{MirroredGroupStatus, REMOVED_OFFSET};
use highwater_core::coordinator::internal_topics::SHARE_STATE;
use highwater_core::coordinator::share_state::peer::SharePeerRequest;
use highwater_core::coordinator::share_state::requests::{
    DeleteShareState, FollowShareState, ReadGroup, ResetShareState,
};
use highwater_core::coordinator::share_state::{PersistedShareState, ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, Offset, TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::{GroupCommitOutcome, GroupOffsets, OffsetWriteMode};
use highwater_mirror::share_usage::ShareGroupUsage;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ShareGroupDescribeRequest;
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;

/// The initial epoch of a share group. Only a member that joins or leaves raises the epoch, and the epoch is
/// persisted, so a higher value shows that the group has had a member.
const FIRST_EPOCH: i32 = 1;

/// Reads and writes the start offsets of share groups for a mirror, through the group coordinator and the share
/// coordinator.
pub(super) struct ShareOffsetCopier {
    /// The group's partition of `__consumer_offsets`.
    pub(super) coordinator: Weak<Partition>,
    pub(super) shares: Weak<ShareService>,
    pub(super) image: Arc<MetadataImage>,
}

impl ShareOffsetCopier {
    /// Sets those start offsets of a share group in the mirror's target cluster that differ from `desired`, and
    /// deletes those marked `REMOVED_OFFSET`. Creates the group if it does not exist. Changes no offset and
    /// returns `ActiveInTarget` if the group is active in one of these topics or is not a share group.
    pub(super) async fn copy(
        self,
        desired: GroupOffsets,
        mode: OffsetWriteMode,
    ) -> Result<GroupCommitOutcome, ErrorCode> {
        let group_id = &desired.group;
        let states = self.read_states(group_id).await?;
        let mut current = start_offsets(&states);
        // Check this last, to minimize the window in which a first member can join before the offsets change.
        if self.is_used_locally(&desired, &states, mode).await? {
            return Ok(GroupCommitOutcome::ActiveInTarget);
        }
        let (removed, retained): (Vec<_>, Vec<_>) =
            desired.offsets.into_iter().partition(|(_, start, _)| *start == REMOVED_OFFSET);
        if !removed.is_empty() {
            // Share state can be deleted only for entire topics. The topics' other partitions are set again
            // below.
            let topics = SortedSet::from_iter(removed.iter().map(|(id, ..)| id.topic_id));
            await_reply(self.request_share_coordinator(DeleteShareState(
                group_id.clone(),
                Some(topics.iter().copied().collect()),
            )))
            .await??;
            current.retain(|id, _| !topics.contains(&id.topic_id));
            self.notify_leaders(
                removed
                    .iter()
                    .map(|(id, ..)| ShareKey { group_id: group_id.clone(), partition: *id })
                    .collect(),
            );
        }
        let mut resets = Vec::new();
        for (partition, start, _) in retained {
            // A restore also writes an equal offset, which makes it the group's own.
            if mode == OffsetWriteMode::Restore || current.get(&partition) != Some(&start) {
                let key = ShareKey { group_id: group_id.clone(), partition };
                let reset = if mode != OffsetWriteMode::Restore && self.image.supports_redundancy() {
                    self.request_share_coordinator(FollowShareState(key.clone(), start))
                } else {
                    self.request_share_coordinator(ResetShareState(key.clone(), start))
                };
                resets.push((key, reset));
            }
        }
        let mut outcome = Ok(GroupCommitOutcome::Committed);
        let mut changed = Vec::new();
        for (key, reset) in resets {
            if let Err(code) | Ok(Err(code)) = await_reply(reset).await {
                outcome = Err(code);
            }
            changed.push(key);
        }
        self.notify_leaders(changed);
        outcome
    }

    /// Completes the status of each share group in `groups`: adds its start offsets in the mirror's `topics`,
    /// and in which of them it is active. Returns `groups` without the groups, of any type, whose status
    /// then lists none of those topics.
    pub(super) async fn fill_start_offsets(
        &self,
        mut groups: Vec<MirroredGroupStatus>,
        topics: &SortedMap<String, TopicId>,
    ) -> Result<Vec<MirroredGroupStatus>, ErrorCode> {
        let ids = SortedSet::from_iter(topics.values());
        for group in groups.iter_mut().filter(|group| group.is_share) {
            let states = self.read_states(&group.id).await?;
            let usage = self.usage(&group.id, &states).await?;
            group.has_members = usage.has_members;
            for id in usage.topics.iter().filter(|id| ids.contains(id)) {
                group.topics.entry(*id).or_default().is_active_locally = usage.is_active_in(&self.image, *id);
            }
            for (partition, start) in
                start_offsets(&states).into_iter().filter(|(partition, _)| ids.contains(&partition.topic_id))
            {
                let topic = group.topics.entry(partition.topic_id).or_default();
                topic.is_active_locally = usage.is_active_in(&self.image, partition.topic_id);
                topic.offsets.insert(partition.partition, (start, String::new()));
            }
        }
        groups.retain(|group| !group.topics.is_empty());
        Ok(groups)
    }

    async fn read_states(&self, group_id: &str) -> Result<Vec<(ShareKey, PersistedShareState)>, ErrorCode> {
        if self.image.topic(SHARE_STATE.name).is_none() {
            return Ok(Vec::new());
        }
        await_reply(self.request_share_coordinator(ReadGroup(group_id.to_owned()))).await?
    }

    /// Whether the share group is active in a topic of `desired`, or its id belongs to a group of another type.
    /// Creates the group if it does not exist.
    async fn is_used_locally(
        &self,
        desired: &GroupOffsets,
        states: &[(ShareKey, PersistedShareState)],
        mode: OffsetWriteMode,
    ) -> Result<bool, ErrorCode> {
        let group_id = desired.group.as_str();
        match await_reply(self.request_group_coordinator(ShareCreate(group_id.to_owned()))).await? {
            // Restored offsets are the group's own, so its members are no obstacle.
            Ok(_) if mode == OffsetWriteMode::Restore => return Ok(false),
            Ok(_) => {}
            Err(ErrorCode::GroupIdNotFound) => return Ok(true),
            Err(code) => return Err(code),
        }
        let usage = self.usage(group_id, states).await?;
        Ok(desired.offsets.iter().any(|(id, ..)| usage.is_active_in(&self.image, id.topic_id)))
    }

    async fn usage(
        &self,
        group_id: &str,
        states: &[(ShareKey, PersistedShareState)],
    ) -> Result<ShareGroupUsage, ErrorCode> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group_id.to_owned()], ..Default::default() };
        let described = await_reply(self.request_group_coordinator(ShareGroupDescribe(request))).await?;
        let group = described.groups.first().ok_or(ErrorCode::NotCoordinator)?;
        if group.error_code.is_error() {
            return Err(group.error_code);
        }
        let has_members = !group.members.is_empty();
        let subscribed = group.members.iter().flat_map(|member| &member.subscribed_topic_names);
        let mut topics = SortedSet::from_iter(subscribed.filter_map(|name| Some(self.image.topic(name)?.id)));
        let consumed = states.iter().filter(|(_, state)| state.has_local_progress());
        topics.extend(consumed.map(|(key, _)| key.partition.topic_id));
        let positioned = states.iter().filter(|(_, state)| state.has_own_position());
        Ok(ShareGroupUsage {
            has_had_member: group.group_epoch > FIRST_EPOCH || has_members,
            has_members,
            topics,
            positioned_topics: positioned.map(|(key, _)| key.partition.topic_id).collect(),
        })
    }

    /// Notifies the leaders of the `changed` share partitions that they must reload their state. If a leader
    /// misses the message, its next state write is rejected.
    fn notify_leaders(&self, changed: Vec<ShareKey>) {
        let Some(shares) = self.shares.upgrade() else { return };
        let mut by_leader: SortedMap<BrokerId, Vec<ShareKey>> = SortedMap::new();
        for key in changed {
            if let Some(leader) = self.image.partition(key.partition).and_then(|state| state.leader) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        for (leader, keys) in by_leader {
            shares.state_client().send_to_broker(leader, SharePeerRequest::OffsetsReset(keys), drop);
        }
    }

    fn request_group_coordinator<Q: CoordinatorRequest<Reply: Send>>(
        &self,
        request: Q,
    ) -> oneshot::Receiver<Q::Reply> {
        let (sender, receiver) = oneshot::channel();
        if let Some(coordinator) = self.coordinator.upgrade() {
            coordinator.request_coordinator(request, |result| drop(sender.send(result)));
        }
        receiver
    }

    fn request_share_coordinator<Q, T: Send + 'static>(&self, request: Q) -> oneshot::Receiver<Q::Reply>
    where
        Q: CoordinatorRequest<Coordinator = ShareStateCoordinator, Reply = Result<T, ErrorCode>>,
    {
        let (sender, receiver) = oneshot::channel();
        if let Some(shares) = self.shares.upgrade() {
            shares.state_client().request_state(request.into_request(), |reply| {
                let result = reply
                    .and_then(|reply| Q::try_from_reply(reply).unwrap_or(Err(ErrorCode::UnknownServerError)));
                drop(sender.send(result));
            });
        }
        receiver
    }
}

fn start_offsets(states: &[(ShareKey, PersistedShareState)]) -> SortedMap<TopicPartition, Offset> {
    states.iter().filter_map(|(key, state)| Some((key.partition, state.revision_and_start?.1))).collect()
}

/// Awaits a coordinator's reply. Returns NOT_COORDINATOR if the node or the coordinator's partition shuts down
/// before replying.
async fn await_reply<T>(receiver: oneshot::Receiver<T>) -> Result<T, ErrorCode> {
    receiver.await.map_err(|_| ErrorCode::NotCoordinator)
}
