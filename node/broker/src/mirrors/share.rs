//! The start offsets that a mirror brings for a share group. They follow the source until the group has had a member here.
//!
//! This runs on the broker of the group's coordinator, and takes the steps of AlterShareGroupOffsets. It asks everything once:
//! the controller sends the offsets again, and a late repetition could overwrite newer ones.

use crate::partition::Partition;
use crate::share::Shares;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::questions::{ShareCreate, ShareGroupDescribe};
use highwater_core::coordinator::share_state::peer::ShareQuestion;
use highwater_core::coordinator::share_state::questions::{ReadGroup, Reset};
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{GroupOffsets, GroupOutcome};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ShareGroupDescribeRequest;
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;

/// The epoch in which a share group begins. Only a member that joins or leaves takes it beyond, and the log keeps it.
const FIRST_EPOCH: i32 = 1;

/// Whom the copy of one group's offsets asks.
pub(super) struct ShareOffsets {
    /// The group's partition of `__consumer_offsets`.
    pub(super) coordinator: Weak<Partition>,
    pub(super) shares: Weak<Shares>,
    pub(super) image: Arc<MetadataImage>,
}

impl ShareOffsets {
    /// Sets the start offsets that differ. A group that does not exist is created.
    pub(super) async fn copy(self, wanted: GroupOffsets) -> Result<GroupOutcome, ErrorCode> {
        let group_id = &wanted.group;
        let kept = answer(self.ask_state(ReadGroup(group_id.clone()))).await??;
        let starts: SortedMap<TopicPartition, Offset> =
            kept.iter().filter_map(|(key, kept)| Some((key.partition, kept.at?.1))).collect();
        // This comes last, so that a first member has as little time as possible to slip in before the change.
        if self.works_here(group_id).await? {
            return Ok(GroupOutcome::WorksHere);
        }
        let mut resets = Vec::new();
        for (partition, start, _) in wanted.offsets {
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

    /// Whether the group has had a member here, or the name belongs to a group of another kind.
    async fn works_here(&self, group_id: &str) -> Result<bool, ErrorCode> {
        match answer(self.ask_group(ShareCreate(group_id.to_owned()))).await? {
            Ok(0) => {}
            Ok(_) | Err(ErrorCode::GroupIdNotFound) => return Ok(true),
            Err(code) => return Err(code),
        }
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group_id.to_owned()], ..Default::default() };
        let described = answer(self.ask_group(ShareGroupDescribe(request))).await?;
        let group = described.groups.first().ok_or(ErrorCode::NotCoordinator)?;
        if group.error_code.is_error() {
            return Err(group.error_code);
        }
        Ok(group.group_epoch > FIRST_EPOCH || !group.members.is_empty())
    }

    /// Has the leaders of these partitions read the state again. One that does not hear of it is refused when it writes.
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

/// No answer comes if the node or the coordinator's partition ends meanwhile.
async fn answer<T>(told: oneshot::Receiver<T>) -> Result<T, ErrorCode> {
    told.await.map_err(|_| ErrorCode::NotCoordinator)
}
