//! The group coordinator, which manages the membership and the committed offsets of groups.
//!
//! One [`GroupCoordinator`] serves the groups of one partition of `__consumer_offsets`, inside a
//! [`CoordinatorShard`](super::CoordinatorShard). This file defines the coordinator's timers and events, and
//! dispatches its [`requests`] to these modules:
//!
//! - [`classic`]: groups of the classic protocol.
//! - [`assigned`]: consumer groups and streams groups, whose assignment the broker computes.
//! - [`share`]: share groups.
//! - `offsets`: committed offsets.
//!
//! The module `records` defines the format of the log. The coordinator has no access to metadata or connections
//! of its own: all information about topics and clients arrives with the requests.

pub mod assigned;
mod audit;
pub mod classic;
mod config;
mod describe;
mod groups;
mod history;
mod offsets;
mod records;
mod reply;
pub mod requests;
mod restore;
pub mod share;
mod state;
mod testing;

use highwater_protocol::{ErrorCode, Uuid};

use super::{Coordinator, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, ReplayError};
use crate::guard;
use crate::ids::Token;
use crate::time::Now;
use assigned::AssignedGroup;
use classic::ClassicGroup;
use groups::{Group, GroupTable};
use share::ShareGroup;

pub use config::GroupConfig;
pub use offsets::copied::{CopyOffsetsOutcome, MirroredGroupStatus, MirroredGroupTopic, REMOVED_OFFSET};
pub use offsets::pending::PendingOffsets;
pub use offsets::rewind::ResumedLog;
pub use requests::{GroupReply, GroupRequest};
pub use restore::LoweredOffset;
pub use state::{GroupDurable, TopicOffsets};

/// The group coordinator for one partition of `__consumer_offsets`. For each request or timeout it plans the
/// records to append, the replies to send and the timers to arm.
#[derive(Clone, Debug, Default)]
pub struct GroupCoordinator {
    config: GroupConfig,
}

/// The in-memory state of all groups in one partition of `__consumer_offsets`, including the parts that are not
/// logged: rebalances in progress, requests that wait for them, and clients that have a member id but have not
/// joined yet.
#[derive(Debug, Default)]
pub struct GroupVolatile {
    groups: GroupTable,
}

/// Information about the client and the connection that sent a JoinGroup request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinContext {
    /// The API version of the JoinGroup request.
    pub api_version: i16,
    /// The client id from the request header, or an empty string if the client sent none.
    pub client_id: String,
    /// The client's address, in the form `/address`.
    pub client_host: String,
    /// A random UUID, from which the coordinator builds a member id if the client has none yet.
    pub member_uuid: Uuid,
    /// The cluster metadata and group settings. If this is `None`, a classic member cannot join a consumer
    /// group (KIP-848).
    pub environment: Option<std::sync::Arc<assigned::GroupEnvironment>>,
}

/// A deleted topic whose committed offsets the coordinator must remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// The deleted topic's name, which a newly created topic may already have reused.
    pub name: String,
    /// The deleted topic's id, which is never reused.
    pub topic_id: Uuid,
}

/// Returns whether a coordinator may serve committed offsets, which requires that its broker has a valid lease.
/// A broker that was paused or partitioned from the cluster has lost its lease, and may be unaware of commits
/// that its successor accepted.
pub fn can_serve_offsets(has_lease: bool) -> bool {
    guard!(CoordinatorLease, has_lease)
}

/// The timers that the group coordinator arms for sessions, rebalances and the expiry of offsets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupTimer {
    /// The session timeout: the deadline for a member's next heartbeat, or for a client to rejoin with the
    /// member id that it was just issued (KIP-394).
    Session { group_id: String, member_id: String },
    /// The deadline for the members of a rebalancing classic group to send JoinGroup.
    Join { group_id: String },
    /// The deadline for the members of a classic group to request their assignment with SyncGroup.
    Sync { group_id: String },
    /// The next periodic check for expired offsets.
    OffsetExpiry,
    /// The rebalance timeout of a member of a consumer or streams group: the deadline to give up revoked
    /// partitions or, for a classic member, to rejoin.
    Reconcile { group_id: String, member_id: String },
}

/// A change in a group that the broker logs for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A classic group started a rebalance.
    RebalanceStarted {
        group_id: String,
        /// The name of the group's state before the rebalance.
        state: &'static str,
        /// The group's generation before the rebalance.
        generation: i32,
        /// The number of members when the rebalance started.
        members: usize,
        /// The id of the member that triggered the rebalance, or the comma-separated ids of several members. If
        /// no member triggered it, this is the text `the group` or empty.
        member_id: String,
        /// The cause of the rebalance, which the log line prints after the member id, such as
        /// `changed its metadata`.
        cause: String,
    },
    /// A classic group received its leader's assignment and became stable.
    Stabilized {
        group_id: String,
        generation: i32,
        /// The number of members in the new generation.
        members: usize,
        /// The id of the group leader, which computed the assignment.
        leader: String,
    },
    /// A classic group lost its last member and became empty.
    Emptied {
        group_id: String,
        /// The generation that the classic group entered when it lost its last member.
        generation: i32,
    },
    /// A DeleteGroups request deleted a group.
    Deleted { group_id: String },
    /// The membership or the subscribed topics of a share group changed.
    ShareChanged {
        group_id: String,
        /// The share group's epoch after its members or topics changed.
        epoch: i32,
        /// The number of members in the share group after its members or topics changed.
        members: usize,
        /// The id of the member that joined, left or otherwise caused the share group's new epoch.
        member_id: String,
        /// The cause of the share group's new epoch, which the log line prints after the member id.
        cause: String,
    },
    /// A share group was created without members, because a request set its start offsets.
    ShareCreated { group_id: String },
    /// A consumer or streams group started a rebalance in a new epoch, because its members, their subscriptions
    /// or its topics changed, or because it was upgraded from a classic group with members.
    EpochStarted {
        group_id: String,
        /// The new group epoch.
        epoch: i32,
        /// The number of members in the group when the new epoch started.
        members: usize,
        /// The cause of the new group epoch as text, including the name of the responsible member, if any.
        cause: String,
    },
    /// Every member of a consumer or streams group reached its target assignment.
    Reconciled {
        group_id: String,
        /// The group epoch in which the group became stable.
        epoch: i32,
        /// The number of members in the group.
        members: usize,
    },
    /// The periodic check for expired offsets removed an empty group that had no committed offsets left.
    Expired { group_id: String },
    /// A committed offset was lowered, because a power loss has removed the records before it.
    OffsetRewound(LoweredOffset),
    /// The offset of an open transaction was dropped, because a power loss has removed the records before it.
    PendingOffsetDropped { group_id: String, topic: String, partition: crate::ids::PartitionIndex },
}

impl std::fmt::Display for GroupEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::RebalanceStarted { group_id, state, generation, members, member_id, cause } => write!(
                f,
                "group {group_id} rebalances from {state}, generation {generation}, {}: \
                 {member_id} {cause}",
                MemberCount(*members)
            ),
            Self::Stabilized { group_id, generation, members, leader } => {
                write!(
                    f,
                    "group {group_id} is stable, generation {generation}, {}, leader {leader}",
                    MemberCount(*members)
                )
            }
            Self::Emptied { group_id, generation } => {
                write!(f, "group {group_id} is empty, generation {generation}")
            }
            Self::EpochStarted { group_id, epoch, members, cause } => {
                write!(f, "group {group_id} has {}, epoch {epoch}: {cause}", MemberCount(*members))
            }
            Self::Reconciled { group_id, epoch, members } => {
                write!(f, "group {group_id} is stable, epoch {epoch}, {}", MemberCount(*members))
            }
            Self::Deleted { group_id } => write!(f, "group {group_id} was deleted"),
            Self::ShareChanged { group_id, epoch, members, member_id, cause } => {
                write!(
                    f,
                    "share group {group_id} has {}, epoch {epoch}: {member_id} {cause}",
                    MemberCount(*members)
                )
            }
            Self::ShareCreated { group_id } => {
                write!(f, "share group {group_id} was created: somebody set where it begins")
            }
            Self::Expired { group_id } => write!(f, "group {group_id} expired with its last offset"),
            Self::PendingOffsetDropped { group_id, topic, partition } => write!(
                f,
                "group {group_id} ignores an open transaction's offset for {topic}:{partition}, because a power loss \
                 or an unclean election has removed the records before it"
            ),
            Self::OffsetRewound(LoweredOffset { group_id, topic, partition, from, to }) => write!(
                f,
                "group {group_id} resumes {topic}:{partition} at offset {to} instead of {from}, because a power \
                 loss or an unclean election has removed the records between them"
            ),
        }
    }
}

/// Displays a number of members, such as `1 member` or `3 members`.
struct MemberCount(usize);

impl std::fmt::Display for MemberCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.0, if self.0 == 1 { "member" } else { "members" })
    }
}

/// The context in which the group coordinator processes one request or timeout. It reads the settings, the time
/// and the replayed log, and collects the resulting records, replies and timer changes in `plan`.
pub(crate) struct GroupPlanner<'a> {
    config: &'a GroupConfig,
    now: Now,
    durable: &'a GroupDurable,
    plan: &'a mut CoordinatorPlan<GroupCoordinator>,
}

impl GroupPlanner<'_> {
    /// Removes a classic group from memory if nothing needs it: it has no members, no issued member ids and no
    /// state in the log, and the current request or timeout appends no records. A rejected JoinGroup, for
    /// example, leaves such a group behind.
    fn remove_if_unused(&self, groups: &mut GroupTable, group_id: &str) {
        let unused = groups.get(group_id).is_some_and(ClassicGroup::is_unused);
        if unused && !self.durable.contains_group(group_id) && self.plan.records().is_empty() {
            groups.remove(group_id);
        }
    }
}

impl GroupCoordinator {
    /// Creates a coordinator with the given settings.
    pub fn new(config: GroupConfig) -> Self {
        Self { config }
    }

    /// Returns the settings that the coordinator currently uses.
    pub const fn config(&self) -> &GroupConfig {
        &self.config
    }
}

impl GroupVolatile {
    /// Returns the current in-memory state of the classic group with this id, or `None` if no classic group has
    /// the id.
    pub fn classic_group(&self, group_id: &str) -> Option<&ClassicGroup> {
        self.groups.get(group_id)
    }

    /// Returns the ids of all classic groups, in ascending order.
    pub fn classic_group_ids(&self) -> impl Iterator<Item = &str> {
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

    fn owns_record_type(record_type: i16) -> bool {
        records::is_group_record_type(record_type)
    }

    fn update_retention(&mut self, config: &super::CoordinatorConfig) {
        self.config.offsets_retention = config.group.offsets_retention;
        self.config.spares_unread_offsets = config.group.spares_unread_offsets;
    }

    fn replay(
        durable: &mut GroupDurable,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        durable.replay(logged)
    }

    fn start(&self, now: Now, durable: &GroupDurable, plan: &mut CoordinatorPlan<Self>) -> GroupVolatile {
        let mut groups = GroupTable::default();
        // Compaction can leave member records of a deleted group behind. Skip the groups that have no group
        // record.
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
                planner.resume_classic_group(group, logged);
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
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let groups = &mut volatile.groups;
        if let Some((group_id, error)) = share_group_rejection(&request)
            && groups.get::<ShareGroup>(group_id).is_some()
        {
            return plan.reply_now(token, reply::rejection(request, error));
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
                planner.commit_transactional_offsets(groups, token, producer, version, &request);
            }
            GroupRequest::StableOffsetFetch(request) => planner.fetch_stable_offsets(groups, token, request),
            GroupRequest::OffsetDelete(request) => planner.delete_offsets(groups, token, &request),
            GroupRequest::DescribeGroups(version, image, request) => {
                planner.describe_groups(groups, token, version, &image, request);
            }
            GroupRequest::ListGroups(request) => planner.list_groups(groups, token, &request),
            GroupRequest::DeleteGroups(group_ids) => planner.delete_groups(groups, token, group_ids),
            GroupRequest::TopicsDeleted(topics) => planner.delete_offsets_of_topics(token, &topics),
            GroupRequest::RewindOffsets(logs) => planner.rewind_offsets(token, &logs),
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
            GroupRequest::RestoreOffsets(request) => planner.restore_offsets(groups, token, &request),
            GroupRequest::MirroredOffsets(topics, copies, waiting) => {
                planner.report_mirrored_offsets(groups, token, &topics, copies, &waiting);
            }
            GroupRequest::LogBounds(image, logs) => planner.note_log_bounds(groups, token, &image, &logs),
            GroupRequest::Skip(time) => planner.skip_time(token, time),
            GroupRequest::Expire(group_id, member_id) => {
                planner.force_session_expiry(groups, token, &group_id, &member_id);
            }
        }
    }

    fn plan_timeout(
        &self,
        now: Now,
        volatile: &mut GroupVolatile,
        durable: &GroupDurable,
        timer: GroupTimer,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let groups = &mut volatile.groups;
        let mut planner = GroupPlanner { config: &self.config, now, durable, plan };
        let group_id = match &timer {
            GroupTimer::OffsetExpiry => return planner.expire_offsets(groups),
            GroupTimer::Session { group_id, .. }
            | GroupTimer::Reconcile { group_id, .. }
            | GroupTimer::Join { group_id }
            | GroupTimer::Sync { group_id } => group_id,
        };
        let Some(group) = groups.find_mut(group_id) else { return };
        match (group, &timer) {
            (Group::Assigned(group), timer) => planner.handle_member_timeout(group, timer),
            (Group::Classic(group), GroupTimer::Session { member_id, .. }) => {
                planner.handle_session_timeout(group, member_id);
            }
            (Group::Classic(group), GroupTimer::Join { .. }) => planner.handle_join_timeout(group),
            (Group::Classic(group), GroupTimer::Sync { .. }) => planner.handle_sync_timeout(group),
            (Group::Share(group), GroupTimer::Session { member_id, .. }) => {
                planner.expire_share_session(group, group_id, member_id);
            }
            // A stale timer of an earlier group that had this id and another type.
            (Group::Share(_), GroupTimer::Join { .. } | GroupTimer::Sync { .. })
            | (_, GroupTimer::Reconcile { .. }) => {}
            (_, GroupTimer::OffsetExpiry) => unreachable!("returned above"),
        }
        planner.remove_if_unused(groups, group_id);
    }

    fn is_expiration_timer(timer: &GroupTimer) -> bool {
        *timer == GroupTimer::OffsetExpiry
    }

    fn abandon(volatile: GroupVolatile, error: ErrorCode) -> Vec<(Token, GroupReply)> {
        let parked_requests = volatile.groups.into_groups().filter_map(|group| match group {
            Group::Classic(group) => Some(group.into_parked_requests()),
            Group::Share(_) | Group::Assigned(_) => None,
        });
        parked_requests
            .flatten()
            .flat_map(|(member_id, join, sync)| reply::abandoned_replies(&member_id, join, sync, error))
            .collect()
    }

    fn reject(request: GroupRequest, error: ErrorCode) -> GroupReply {
        reply::rejection(request, error)
    }

    fn fail(reply: GroupReply, error: ErrorCode) -> GroupReply {
        reply.into_error(error)
    }

    fn audit(
        _durable: &GroupDurable,
        live: &GroupVolatile,
        reloaded: &GroupVolatile,
        is_armed: &dyn Fn(&GroupTimer) -> bool,
    ) -> Result<(), String> {
        audit::audit_groups(&live.groups, &reloaded.groups, is_armed)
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
                volatile.classic_group(group_id).is_some()
                    || volatile.groups.get::<AssignedGroup>(group_id).is_some(),
                "group {group_id} is in the log but not in memory"
            );
        }
    }
}

/// Returns the group id and an error code if `request` is one that share groups do not support, and `None`
/// otherwise. The caller rejects the request with that code if the id names a share group.
const fn share_group_rejection(request: &GroupRequest) -> Option<(&String, ErrorCode)> {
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
