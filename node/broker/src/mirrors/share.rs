//! Copies the start offsets of a share group from a mirror's source. The offsets follow the source until the
//! group has had a member in the target cluster.
//!
//! The copy runs on the broker that hosts the group's coordinator and follows the steps of
//! AlterShareGroupOffsets. It never retries a request: the controller resends the offsets anyway, and a late
//! retry could overwrite newer offsets.

use crate::partition::Partition;
use crate::share::Shares;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::questions::{ShareCreate, ShareGroupDescribe};
use highwater_core::coordinator::group::{HeldGroup, REMOVED_OFFSET};
use highwater_core::coordinator::internal_topics::SHARE_STATE;
use highwater_core::coordinator::share_state::peer::ShareQuestion;
use highwater_core::coordinator::share_state::questions::{Delete, ReadGroup, Reset};
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, Offset, TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::{GroupOffsets, GroupOutcome};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ShareGroupDescribeRequest;
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;

/// The initial epoch of a share group. Only a member that joins or leaves raises the epoch, and the epoch is
/// persisted, so a higher value shows that the group has had a member.
const FIRST_EPOCH: i32 = 1;

/// Reads and writes the start offsets of share groups for a mirror, through the group coordinator and the share
/// coordinator.
pub(super) struct ShareOffsets {
    /// The group's partition of `__consumer_offsets`.
    pub(super) coordinator: Weak<Partition>,
    pub(super) shares: Weak<Shares>,
    pub(super) image: Arc<MetadataImage>,
}

impl ShareOffsets {
    /// Sets the group's start offsets that differ from `desired`. Creates the group if it does not exist.
    pub(super) async fn copy(self, wanted: GroupOffsets) -> Result<GroupOutcome, ErrorCode> {
        let group_id = &wanted.group;
        let mut starts = self.starts(group_id).await?;
        // Check this last, to minimize the window in which a first member can join before the offsets change.
        if self.works_here(group_id).await? {
            return Ok(GroupOutcome::WorksHere);
        }
        let (removed, kept): (Vec<_>, Vec<_>) =
            wanted.offsets.into_iter().partition(|(_, start, _)| *start == REMOVED_OFFSET);
        if !removed.is_empty() {
            // Share state can be deleted only for entire topics. The topics' other partitions are set again
            // below.
            let topics = SortedSet::from_iter(removed.iter().map(|(at, ..)| at.topic_id));
            answer(self.ask_state(Delete(group_id.clone(), Some(topics.iter().copied().collect()))))
                .await??;
            starts.retain(|at, _| !topics.contains(&at.topic_id));
            self.tell_leaders(
                removed
                    .iter()
                    .map(|(at, ..)| ShareKey { group_id: group_id.clone(), partition: *at })
                    .collect(),
            );
        }
        let mut resets = Vec::new();
        for (partition, start, _) in kept {
            if starts.get(&partition) != Some(&start) {
                let key = ShareKey { group_id: group_id.clone(), partition };
                resets.push((key.clone(), self.ask_state(Reset(key, start))));
            }
        }
        let mut outcome = Ok(GroupOutcome::Taken);
        let mut moved = Vec::new();
        for (key, reset) in resets {
            if let Err(code) | Ok(Err(code)) = answer(reset).await {
                outcome = Err(code);
            }
            moved.push(key);
        }
        self.tell_leaders(moved);
        outcome
    }

    /// Adds to each share group in `groups` its start offsets in the mirror's `topics`. Removes groups that
    /// have no offsets in those topics.
    pub(super) async fn fill_in(
        &self,
        mut groups: Vec<HeldGroup>,
        topics: &SortedMap<String, TopicId>,
    ) -> Result<Vec<HeldGroup>, ErrorCode> {
        let ids = SortedSet::from_iter(topics.values());
        for group in groups.iter_mut().filter(|group| group.is_share) {
            let (has_had_member, has_members) = self.use_of(&group.id).await?;
            group.has_members = has_members;
            for (at, start) in
                self.starts(&group.id).await?.into_iter().filter(|(at, _)| ids.contains(&at.topic_id))
            {
                let topic = group.topics.entry(at.topic_id).or_default();
                topic.works_here = has_had_member;
                topic.offsets.insert(at.partition, (start, String::new()));
            }
        }
        groups.retain(|group| !group.topics.is_empty());
        Ok(groups)
    }

    async fn starts(&self, group_id: &str) -> Result<SortedMap<TopicPartition, Offset>, ErrorCode> {
        if self.image.topic(SHARE_STATE.name).is_none() {
            return Ok(SortedMap::new());
        }
        let kept = answer(self.ask_state(ReadGroup(group_id.to_owned()))).await??;
        Ok(kept.iter().filter_map(|(key, kept)| Some((key.partition, kept.at?.1))).collect())
    }

    /// Whether the share group has had a member in this cluster, or its id belongs to a group of another type.
    /// Creates the group if it does not exist.
    async fn works_here(&self, group_id: &str) -> Result<bool, ErrorCode> {
        match answer(self.ask_group(ShareCreate(group_id.to_owned()))).await? {
            Ok(0) => {}
            Ok(_) | Err(ErrorCode::GroupIdNotFound) => return Ok(true),
            Err(code) => return Err(code),
        }
        Ok(self.use_of(group_id).await?.0)
    }

    /// Returns whether a share group has ever had a member in this cluster, and whether it has a member now.
    async fn use_of(&self, group_id: &str) -> Result<(bool, bool), ErrorCode> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group_id.to_owned()], ..Default::default() };
        let described = answer(self.ask_group(ShareGroupDescribe(request))).await?;
        let group = described.groups.first().ok_or(ErrorCode::NotCoordinator)?;
        if group.error_code.is_error() {
            return Err(group.error_code);
        }
        let has_members = !group.members.is_empty();
        Ok((group.group_epoch > FIRST_EPOCH || has_members, has_members))
    }

    /// Tells the leaders of the `changed` share partitions to reload their state. If a leader misses the
    /// message, its next state write is rejected.
    fn tell_leaders(&self, moved: Vec<ShareKey>) {
        let Some(shares) = self.shares.upgrade() else { return };
        let mut by_leader: SortedMap<BrokerId, Vec<ShareKey>> = SortedMap::new();
        for key in moved {
            if let Some(leader) = self.image.partition(key.partition).and_then(|state| state.leader) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        for (leader, keys) in by_leader {
            shares.states().ask_broker(leader, ShareQuestion::Moved(keys), drop);
        }
    }

    fn ask_group<Q: Question<Answer: Send>>(&self, question: Q) -> oneshot::Receiver<Q::Answer> {
        let (tell, told) = oneshot::channel();
        if let Some(coordinator) = self.coordinator.upgrade() {
            coordinator.ask(question, |answer| drop(tell.send(answer)));
        }
        told
    }

    fn ask_state<Q, T: Send + 'static>(&self, question: Q) -> oneshot::Receiver<Q::Answer>
    where
        Q: Question<Coordinator = ShareStateCoordinator, Answer = Result<T, ErrorCode>>,
    {
        let (tell, told) = oneshot::channel();
        if let Some(shares) = self.shares.upgrade() {
            shares.states().ask(question.into_request(), |reply| {
                let answer = reply
                    .and_then(|reply| Q::try_answer(reply).unwrap_or(Err(ErrorCode::UnknownServerError)));
                drop(tell.send(answer));
            });
        }
        told
    }
}

/// Awaits a coordinator's reply. Returns NOT_COORDINATOR if the node or the coordinator's partition shuts down
/// before replying.
async fn answer<T>(told: oneshot::Receiver<T>) -> Result<T, ErrorCode> {
    told.await.map_err(|_| ErrorCode::NotCoordinator)
}
