//! Copies the start offsets of a share group from a mirror's source. The offsets follow the source until the
//! group has had a member in the target cluster.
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
use highwater_core::coordinator::share_state::requests::{DeleteShareState, ReadGroup, ResetShareState};
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, Offset, TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::{GroupCommitOutcome, GroupOffsets, OffsetWriteMode};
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
    /// returns `ActiveInTarget` if the group has had a member in the target cluster or is not a share group.
    pub(super) async fn copy(
        self,
        desired: GroupOffsets,
        mode: OffsetWriteMode,
    ) -> Result<GroupCommitOutcome, ErrorCode> {
        let group_id = &desired.group;
        let mut current = self.start_offsets(group_id).await?;
        // Check this last, to minimize the window in which a first member can join before the offsets change.
        if self.is_used_locally(group_id, mode).await? {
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
            if current.get(&partition) != Some(&start) {
                let key = ShareKey { group_id: group_id.clone(), partition };
                resets.push((key.clone(), self.request_share_coordinator(ResetShareState(key, start))));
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
    /// and whether it has or has had members. Returns `groups` without the groups, of any type, whose status
    /// then lists none of those topics.
    pub(super) async fn fill_start_offsets(
        &self,
        mut groups: Vec<MirroredGroupStatus>,
        topics: &SortedMap<String, TopicId>,
    ) -> Result<Vec<MirroredGroupStatus>, ErrorCode> {
        let ids = SortedSet::from_iter(topics.values());
        for group in groups.iter_mut().filter(|group| group.is_share) {
            let (has_had_member, has_members) = self.member_status(&group.id).await?;
            group.has_members = has_members;
            for (partition, start) in self
                .start_offsets(&group.id)
                .await?
                .into_iter()
                .filter(|(partition, _)| ids.contains(&partition.topic_id))
            {
                let topic = group.topics.entry(partition.topic_id).or_default();
                topic.is_active_locally = has_had_member;
                topic.offsets.insert(partition.partition, (start, String::new()));
            }
        }
        groups.retain(|group| !group.topics.is_empty());
        Ok(groups)
    }

    async fn start_offsets(&self, group_id: &str) -> Result<SortedMap<TopicPartition, Offset>, ErrorCode> {
        if self.image.topic(SHARE_STATE.name).is_none() {
            return Ok(SortedMap::new());
        }
        let persisted = await_reply(self.request_share_coordinator(ReadGroup(group_id.to_owned()))).await??;
        Ok(persisted
            .iter()
            .filter_map(|(key, persisted)| Some((key.partition, persisted.revision_and_start?.1)))
            .collect())
    }

    /// Whether the share group has had a member in this cluster, or its id belongs to a group of another type.
    /// Creates the group if it does not exist.
    async fn is_used_locally(&self, group_id: &str, mode: OffsetWriteMode) -> Result<bool, ErrorCode> {
        match await_reply(self.request_group_coordinator(ShareCreate(group_id.to_owned()))).await? {
            // Restored offsets are the group's own, so its members are no obstacle.
            Ok(_) if mode == OffsetWriteMode::Restore => return Ok(false),
            Ok(0) => {}
            Ok(_) | Err(ErrorCode::GroupIdNotFound) => return Ok(true),
            Err(code) => return Err(code),
        }
        Ok(self.member_status(group_id).await?.0)
    }

    /// Returns whether a share group has ever had a member in this cluster, and whether it has a member now.
    async fn member_status(&self, group_id: &str) -> Result<(bool, bool), ErrorCode> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group_id.to_owned()], ..Default::default() };
        let described = await_reply(self.request_group_coordinator(ShareGroupDescribe(request))).await?;
        let group = described.groups.first().ok_or(ErrorCode::NotCoordinator)?;
        if group.error_code.is_error() {
            return Err(group.error_code);
        }
        let has_members = !group.members.is_empty();
        Ok((group.group_epoch > FIRST_EPOCH || has_members, has_members))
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

/// Awaits a coordinator's reply. Returns NOT_COORDINATOR if the node or the coordinator's partition shuts down
/// before replying.
async fn await_reply<T>(receiver: oneshot::Receiver<T>) -> Result<T, ErrorCode> {
    receiver.await.map_err(|_| ErrorCode::NotCoordinator)
}
