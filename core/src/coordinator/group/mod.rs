//! The group coordinator: who is a member of a consumer group, and how far the group has read.
//!
//! One [`GroupCoordinator`] serves the groups of one partition of `__consumer_offsets`, inside a
//! [`CoordinatorShard`](super::CoordinatorShard). This file has its timers and events, and passes each of its
//! [`questions`] on. Groups of the classic protocol are in [`classic`], committed offsets in `offsets`, share groups in
//! [`share`], and their records in `records`. Consumer and streams groups are in [`assigned`].
//!
//! It knows topics and clients only from what requests and connections say of them.

pub mod assigned;
mod audit;
pub mod classic;
mod config;
mod describe;
mod groups;
mod history;
mod offsets;
pub mod questions;
mod records;
mod reply;
mod restore;
pub mod share;
mod state;
mod testing;

use highwater_protocol::{ErrorCode, Uuid};

use super::{Coordinator, Logged, Plan, Record, ReplayError};
use crate::guard;
use crate::ids::Token;
use crate::time::Now;
use assigned::AssignedGroup;
use classic::ClassicGroup;
use groups::{Group, Groups};
use share::ShareGroup;

pub use config::GroupConfig;
pub use offsets::copied::{HeldGroup, HeldTopic, OffsetsCopied, REMOVED_OFFSET};
pub use offsets::pending::PendingOffsets;
pub use questions::{GroupReply, GroupRequest};
pub use restore::LoweredOffset;
pub use state::{GroupDurable, TopicOffsets};

/// Decides for the groups of one partition.
#[derive(Clone, Debug, Default)]
pub struct GroupCoordinator {
    config: GroupConfig,
}

/// The groups with all that is not logged: waiting requests, half-formed generations, pending members.
#[derive(Debug, Default)]
pub struct GroupVolatile {
    groups: Groups,
}

/// Who sent a JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinContext {
    /// The version of the request.
    pub api_version: i16,
    /// From the request header; empty if the client has none.
    pub client_id: String,
    /// Where the client connected from, as `/address`.
    pub client_host: String,
    /// Fresh randomness, for the member's id if it needs one.
    pub member_uuid: Uuid,
    /// Without it a classic member cannot join a consumer group (KIP-848).
    pub environment: Option<std::sync::Arc<assigned::Environment>>,
}

/// A topic that is no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its name, which another topic may have by now.
    pub name: String,
    /// Its id, which no other topic ever has.
    pub topic_id: Uuid,
}

/// Whether a coordinator may tell committed offsets. A broker that stood still, or is cut off, does not know of commits that its
/// successor took: it has no lease any more.
pub fn may_tell_offsets(holds_lease: bool) -> bool {
    guard!(CoordinatorLease, holds_lease)
}

/// What the coordinator waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupTimer {
    /// A member's heartbeat, or a pending member's join.
    Session { group_id: String, member_id: String },
    /// The members of a group to join.
    Join { group_id: String },
    /// The members of a group to ask for their assignment.
    Sync { group_id: String },
    /// The next look for expired offsets.
    OffsetExpiry,
    /// A member to let go of partitions, or to join again.
    Release { group_id: String, member_id: String },
}

/// What an operator wants to know of groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A group rebalances.
    RebalanceStarted {
        group_id: String,
        /// The state it was in.
        state: &'static str,
        /// The generation that ends.
        generation: i32,
        /// How many members it had.
        members: usize,
        /// Who is the reason.
        member_id: String,
        /// Why.
        cause: String,
    },
    /// A generation is complete.
    Stabilized {
        group_id: String,
        generation: i32,
        /// How many members it has.
        members: usize,
        /// Who assigned.
        leader: String,
    },
    /// The last member is gone.
    Emptied {
        group_id: String,
        /// The generation without members.
        generation: i32,
    },
    /// A group was deleted by request.
    Deleted { group_id: String },
    /// A share group has other members, or reads other topics.
    ShareChanged {
        group_id: String,
        /// The epoch that begins.
        epoch: i32,
        /// How many members it has.
        members: usize,
        /// Who is the reason.
        member_id: String,
        /// Why.
        cause: String,
    },
    /// A share group was created without members, because somebody set where it begins.
    ShareCreated { group_id: String },
    /// A group that the broker assigns has other members or topics.
    Changed {
        group_id: String,
        /// The epoch that begins.
        epoch: i32,
        /// How many members it has.
        members: usize,
        /// Why.
        cause: String,
    },
    /// Each member of such a group has its target.
    Settled {
        group_id: String,
        /// In which epoch.
        epoch: i32,
        /// How many members it has.
        members: usize,
    },
    /// A group without members lost its last offset.
    Expired { group_id: String },
}

impl std::fmt::Display for GroupEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::RebalanceStarted { group_id, state, generation, members, member_id, cause } => write!(
                f,
                "group {group_id} rebalances from {state}, generation {generation}, {}: \
                 {member_id} {cause}",
                Members(*members)
            ),
            Self::Stabilized { group_id, generation, members, leader } => {
                write!(
                    f,
                    "group {group_id} is stable, generation {generation}, {}, leader {leader}",
                    Members(*members)
                )
            }
            Self::Emptied { group_id, generation } => {
                write!(f, "group {group_id} is empty, generation {generation}")
            }
            Self::Changed { group_id, epoch, members, cause } => {
                write!(f, "group {group_id} has {}, epoch {epoch}: {cause}", Members(*members))
            }
            Self::Settled { group_id, epoch, members } => {
                write!(f, "group {group_id} is stable, epoch {epoch}, {}", Members(*members))
            }
            Self::Deleted { group_id } => write!(f, "group {group_id} was deleted"),
            Self::ShareChanged { group_id, epoch, members, member_id, cause } => {
                write!(
                    f,
                    "share group {group_id} has {}, epoch {epoch}: {member_id} {cause}",
                    Members(*members)
                )
            }
            Self::ShareCreated { group_id } => {
                write!(f, "share group {group_id} was created: somebody set where it begins")
            }
            Self::Expired { group_id } => write!(f, "group {group_id} expired with its last offset"),
        }
    }
}

/// A number of members, in words.
struct Members(usize);

impl std::fmt::Display for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.0, if self.0 == 1 { "member" } else { "members" })
    }
}

/// One decision: what it may look at, and the plan it writes.
pub(crate) struct GroupPlanner<'a> {
    config: &'a GroupConfig,
    now: Now,
    durable: &'a GroupDurable,
    plan: &'a mut Plan<GroupCoordinator>,
}

impl GroupPlanner<'_> {
    /// Drops a group that has come to nothing: no members, none announced, nothing in the log.
    fn forget_unused(&self, groups: &mut Groups, group_id: &str) {
        let unused = groups.get(group_id).is_some_and(ClassicGroup::is_unused);
        if unused && !self.durable.knows(group_id) && self.plan.records().is_empty() {
            groups.remove(group_id);
        }
    }
}

impl GroupCoordinator {
    /// A coordinator with these limits.
    pub fn new(config: GroupConfig) -> Self {
        Self { config }
    }
}

impl GroupVolatile {
    /// A group as it is now.
    pub fn group(&self, group_id: &str) -> Option<&ClassicGroup> {
        self.groups.get(group_id)
    }

    /// The groups of the classic protocol, in order.
    pub fn group_ids(&self) -> impl Iterator<Item = &str> {
        self.groups.of_type::<ClassicGroup>().map(|(group_id, _)| group_id)
    }
}

impl Coordinator for GroupCoordinator {
    type Durable = GroupDurable;
    type Volatile = GroupVolatile;
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Timer = GroupTimer;
    type Event = GroupEvent;

    fn is_own(record_type: i16) -> bool {
        records::is_own(record_type)
    }

    fn follow_retention(&mut self, config: &super::CoordinatorConfig) {
        self.config.offsets_retention = config.group.offsets_retention;
    }

    fn replay(durable: &mut GroupDurable, logged: Logged<&Record>) -> Result<(), ReplayError> {
        durable.replay(logged)
    }

    fn start(&self, now: Now, durable: &GroupDurable, plan: &mut Plan<Self>) -> GroupVolatile {
        let mut groups = Groups::default();
        // A member without its group is what compaction may leave of one that is gone.
        for (group_id, share) in durable.shares.iter().filter(|(_, share)| share.metadata.is_some()) {
            groups.get_or_create(group_id, || ShareGroup::from_durable(share));
        }
        for (group_id, value) in &durable.groups {
            groups.get_or_create(group_id, || ClassicGroup::from_record(group_id, value));
        }
        for group_id in
            durable.offsets.keys().chain(durable.pending.newest().map(|((group_id, ..), _)| group_id))
        {
            groups.get_or_create(group_id, || ClassicGroup::new(group_id));
        }
        let mut planner = GroupPlanner { config: &self.config, now, durable, plan };
        planner.arm_expiry();
        planner.resume_assigned(&mut groups);
        for (group_id, logged) in &durable.groups {
            if let Some(group) = groups.get_mut(group_id) {
                planner.resume(group, logged);
            }
        }
        groups.of_type().for_each(|(group_id, group)| planner.resume_share_group(group_id, group));
        GroupVolatile { groups }
    }

    fn plan(
        &self,
        now: Now,
        volatile: &mut GroupVolatile,
        durable: &GroupDurable,
        token: Token,
        request: GroupRequest,
        plan: &mut Plan<Self>,
    ) {
        let groups = &mut volatile.groups;
        if let Some((group_id, error)) = not_for_share_groups(&request)
            && groups.get::<ShareGroup>(group_id).is_some()
        {
            return plan.reply_now(token, reply::refusal(request, error));
        }
        let mut planner = GroupPlanner { config: &self.config, now, durable, plan };
        match request {
            GroupRequest::JoinGroup(context, request) => planner.join(groups, token, &context, request),
            GroupRequest::SyncGroup(version, request) => planner.sync(groups, token, version, request),
            GroupRequest::Heartbeat(image, request) => planner.heartbeat(groups, token, image, &request),
            GroupRequest::LeaveGroup(version, request) => planner.leave(groups, token, version, request),
            GroupRequest::OffsetCommit(version, request) => {
                planner.commit_offsets(groups, token, version, &request);
            }
            GroupRequest::OffsetFetch(request) => planner.fetch_offsets(groups, token, request),
            GroupRequest::TxnOffsetCommit(producer, version, request) => {
                planner.hold_offsets(groups, token, producer, version, &request);
            }
            GroupRequest::StableOffsetFetch(request) => planner.fetch_stable_offsets(groups, token, request),
            GroupRequest::OffsetDelete(request) => planner.delete_offsets(groups, token, &request),
            GroupRequest::DescribeGroups(version, image, request) => {
                planner.describe(groups, token, version, &image, request);
            }
            GroupRequest::ListGroups(request) => planner.list(groups, token, &request),
            GroupRequest::DeleteGroups(asked) => planner.delete(groups, token, asked),
            GroupRequest::TopicsDeleted(topics) => planner.delete_offsets_of_topics(token, &topics),
            GroupRequest::ShareHeartbeat(context, request) => {
                planner.share_heartbeat(groups, token, &context, request);
            }
            GroupRequest::ConsumerHeartbeat(context, request) => {
                planner.consumer_heartbeat(groups, token, &context, request);
            }
            GroupRequest::StreamsHeartbeat(context, request) => {
                planner.streams_heartbeat(groups, token, &context, &request);
            }
            GroupRequest::ConsumerDescribe(image, ids) => {
                planner.describe_consumer_groups(groups, token, &image, &ids);
            }
            GroupRequest::StreamsDescribe(ids) => planner.describe_streams_groups(groups, token, &ids),
            GroupRequest::ShareGroupDescribe(request) => {
                planner.describe_share_groups(groups, token, request);
            }
            GroupRequest::ShareMembers(group_id) => planner.count_share_members(groups, token, &group_id),
            GroupRequest::ShareCreate(group_id) => planner.create_share_group(groups, token, &group_id),
            GroupRequest::CopyOffsets(request) => planner.copy_offsets(groups, token, &request),
            GroupRequest::AttachOffsets(request) => planner.attach_offsets(groups, token, &request),
            GroupRequest::MirroredOffsets(topics) => planner.tell_mirrored_offsets(groups, token, &topics),
            GroupRequest::Skip(time) => planner.skip(token, time),
            GroupRequest::Expire(group_id, member_id) => planner.expire(groups, token, &group_id, &member_id),
        }
    }

    fn plan_timeout(
        &self,
        now: Now,
        volatile: &mut GroupVolatile,
        durable: &GroupDurable,
        timer: GroupTimer,
        plan: &mut Plan<Self>,
    ) {
        let groups = &mut volatile.groups;
        let mut planner = GroupPlanner { config: &self.config, now, durable, plan };
        let group_id = match &timer {
            GroupTimer::OffsetExpiry => return planner.expire_offsets(groups),
            GroupTimer::Session { group_id, .. }
            | GroupTimer::Release { group_id, .. }
            | GroupTimer::Join { group_id }
            | GroupTimer::Sync { group_id } => group_id,
        };
        let Some(group) = groups.any_mut(group_id) else { return };
        match (group, &timer) {
            (Group::Assigned(group), timer) => planner.assigned_timeout(group, timer),
            (Group::Classic(group), GroupTimer::Session { member_id, .. }) => {
                planner.session_expired(group, member_id);
            }
            (Group::Classic(group), GroupTimer::Join { .. }) => planner.join_expired(group),
            (Group::Classic(group), GroupTimer::Sync { .. }) => planner.sync_expired(group),
            (Group::Share(group), GroupTimer::Session { member_id, .. }) => {
                planner.share_session_expired(group, group_id, member_id);
            }
            // The deadline of an earlier group with this id.
            (Group::Share(_), GroupTimer::Join { .. } | GroupTimer::Sync { .. })
            | (_, GroupTimer::Release { .. }) => {}
            (_, GroupTimer::OffsetExpiry) => unreachable!("returned above"),
        }
        planner.forget_unused(groups, group_id);
    }

    fn expires(timer: &GroupTimer) -> bool {
        *timer == GroupTimer::OffsetExpiry
    }

    fn abandon(volatile: GroupVolatile, error: ErrorCode) -> Vec<(Token, GroupReply)> {
        let waiting = volatile.groups.into_groups().filter_map(|group| match group {
            Group::Classic(group) => Some(group.into_waiting()),
            Group::Share(_) | Group::Assigned(_) => None,
        });
        waiting
            .flatten()
            .flat_map(|(member_id, join, sync)| reply::abandoned(&member_id, join, sync, error))
            .collect()
    }

    fn refuse(request: GroupRequest, error: ErrorCode) -> GroupReply {
        reply::refusal(request, error)
    }

    fn fail(reply: GroupReply, error: ErrorCode) -> GroupReply {
        reply.failed(error)
    }

    fn audit(
        _durable: &GroupDurable,
        held: &GroupVolatile,
        reloaded: &GroupVolatile,
        is_armed: &dyn Fn(&GroupTimer) -> bool,
    ) -> Result<(), String> {
        audit::groups(&held.groups, &reloaded.groups, is_armed)
    }

    fn assert_invariants(&self, volatile: &GroupVolatile, durable: &GroupDurable) {
        for (group_id, group) in volatile.groups.iter() {
            match group {
                Group::Classic(group) => {
                    assert_eq!(group_id, group.group_id);
                    group.assert_invariants();
                    group.assert_logged(durable.groups.get(group_id));
                }
                Group::Assigned(group) => group.assert_logged(durable.assigned.get(group_id)),
                Group::Share(group) => group.assert_logged(durable.shares.get(group_id)),
            }
        }
        for group_id in durable.groups.keys().chain(durable.offsets.keys()) {
            assert!(
                volatile.group(group_id).is_some()
                    || volatile.groups.get::<AssignedGroup>(group_id).is_some(),
                "what is logged of {group_id} has a group"
            );
        }
    }
}

/// The group of a request that no share group serves, and the error if it is one.
const fn not_for_share_groups(request: &GroupRequest) -> Option<(&String, ErrorCode)> {
    match request {
        GroupRequest::JoinGroup(_, request) => {
            Some((&request.group_id, ErrorCode::InconsistentGroupProtocol))
        }
        GroupRequest::SyncGroup(_, request) => Some((&request.group_id, ErrorCode::UnknownMemberId)),
        GroupRequest::Heartbeat(_, request) => Some((&request.group_id, ErrorCode::UnknownMemberId)),
        GroupRequest::LeaveGroup(_, request) => Some((&request.group_id, ErrorCode::UnknownMemberId)),
        GroupRequest::OffsetCommit(_, request) | GroupRequest::TxnOffsetCommit(.., request) => {
            Some((&request.group_id, ErrorCode::GroupIdNotFound))
        }
        GroupRequest::OffsetDelete(request) => Some((&request.group_id, ErrorCode::GroupIdNotFound)),
        _ => None,
    }
}
