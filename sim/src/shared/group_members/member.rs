//! A simulated group member without I/O: it returns its next request, and handles the reply if one arrives.
//!
//! A member tracks the time until which no coordinator may remove it: its session and rebalance timeouts start
//! no earlier than a heartbeat that it sent. A deposed coordinator still responds to heartbeats, however, so a
//! heartbeat extends that time only after the same node has accepted an offset commit.

use std::time::Duration;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, messages as wire};

use super::classic::ClassicClient;
use super::heartbeats::{ConsumerHeartbeatClient, ShareHeartbeatClient};
use super::history::{MemberKey, MemberState};
use super::offsets::{commit_request, may_commit, offset_fetch_request};
use super::streams::{AppTopology, StreamsClient};
use super::tasks::{MemberTask, MemberTasks, TaskRole, TopicSelection};
use super::{
    MemberContext, MemberRequest, MembershipHistory, NO_REPLY, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS,
    WorkloadGroup, profile,
};
use crate::shared::rng::Rng;

/// A member's view of its group membership, common to all protocols.
#[derive(Clone, Debug, Default)]
pub(super) struct MembershipView {
    pub(super) group_id: String,
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) rack: Option<String>,
    /// The topics that the member subscribes to by name.
    pub(super) names: TopicSelection,
    /// The topics that the member subscribes to by regular expression.
    pub(super) pattern: TopicSelection,
    /// The member epoch or generation, or 0 while the member has to join.
    pub(super) epoch: i32,
    /// The latest assignment that the member received. The member clears it when it loses its membership, and
    /// before an eager rebalance.
    pub(super) assigned: MemberTasks,
    /// The tasks that the member is running: its assignment, plus the tasks that it has not revoked yet.
    pub(super) owned: MemberTasks,
}

/// The protocol-independent result of a join, sync or heartbeat request.
#[derive(Debug, Default)]
pub(super) struct MembershipUpdate {
    pub(super) code: ErrorCode,
    pub(super) assigned: Option<MemberTasks>,
    /// Whether the reply is to a heartbeat, which restarts the coordinator's session timer. Meaningful only if
    /// `code` is not an error.
    pub(super) is_heartbeat: bool,
    /// Whether the coordinator may be waiting for the member to revoke tasks or to sync, so that the rebalance
    /// timeout may be running.
    pub(super) may_owe_revocation: bool,
}

/// The group protocol that a member uses, with the member's state for that protocol.
#[derive(Debug)]
pub(super) enum MemberProtocol {
    Classic(ClassicClient),
    Consumer(ConsumerHeartbeatClient),
    Streams(StreamsClient),
    Share(ShareHeartbeatClient),
}

/// The kind of request that a member has in flight, with the data needed to check the reply.
#[derive(Clone, Copy, Debug, Default)]
enum InFlightMemberRequest {
    /// A join, sync or heartbeat request, with its send time.
    Membership(Instant),
    Commit {
        task: MemberTask,
        offset: i64,
    },
    /// An offset commit that may be stale, because it uses an earlier assignment's epoch or comes from the
    /// member's previous process. If `must_fail`, the coordinator must reject it.
    StaleCommit {
        task: MemberTask,
        epoch: i32,
        must_fail: bool,
    },
    OffsetFetch {
        offset: i64,
    },
    Describe,
    #[default]
    Leave,
}

/// The part of a member's state that is lost when its process restarts.
#[derive(Debug, Default)]
struct MemberIncarnation {
    membership: MembershipView,
    revoke_at: Option<Instant>,
    /// Each task that the member's current process was assigned and can commit offsets for, with the epoch of
    /// the assignment. The member picks deliberately stale commits from this list.
    past_assignments: Vec<(MemberTask, i32)>,
    /// The send time of the last heartbeat after which the member had no tasks to revoke and no SyncGroup to
    /// send. The coordinator's rebalance timeout cannot have started earlier.
    reconciled_at: Instant,
    /// The earliest time at which the member's session or rebalance timeout can expire, according to the last
    /// heartbeat. A deposed coordinator also accepts heartbeats, so the member relies on this time only after
    /// an offset commit succeeds, which moves it to `safe_until`. A failed request or a describe request
    /// discards it.
    unconfirmed_until: Option<Instant>,
    safe_until: Instant,
    /// Whether the member's requests certainly still go to the node that accepted its last offset commit. Set
    /// by a successful commit in the current epoch, and cleared by any request after which the simulator looks
    /// up the coordinator again.
    is_same_node: bool,
    /// Whether a join has timed out since the last successful heartbeat in a later epoch. The coordinator may process
    /// that join after the one that succeeded, which gives the member an epoch that it never learns.
    has_abandoned_join: bool,
    /// The member epoch in which the coordinator accepted the member's latest subscription. Descriptions of the
    /// group in this epoch or earlier may still show an older subscription.
    subscription_epoch: i32,
    has_new_subscription: bool,
    /// The task and offset of a commit that just succeeded, and that the next request reads back.
    committed: Option<(MemberTask, i64)>,
}

/// A simulated group member. It survives simulated process restarts, each of which replaces its
/// `MemberIncarnation`, the state of one process.
#[derive(Debug)]
pub(crate) struct SimMember {
    key: MemberKey,
    rng: Rng,
    topology: AppTopology,
    is_static: bool,
    is_mortal: bool,
    incarnation_count: u32,
    commit_count: i64,
    incarnation: MemberIncarnation,
    protocol: MemberProtocol,
    /// The state of the member's process before its last restart. For a static member, that process may only
    /// have been paused and can still send commits, which the coordinator must reject (GC-01).
    previous: MemberIncarnation,
    in_flight: InFlightMemberRequest,
}

impl SimMember {
    pub(super) fn new(group: WorkloadGroup, number: usize, topology: AppTopology, mut rng: Rng) -> Self {
        let mut member = Self {
            key: (group, number),
            topology,
            is_static: rng.happens(300),
            is_mortal: number + 1 == group.member_count() && rng.happens(700),
            incarnation_count: 0,
            commit_count: 0,
            incarnation: MemberIncarnation::default(),
            protocol: MemberProtocol::Share(ShareHeartbeatClient::default()),
            previous: MemberIncarnation::default(),
            in_flight: InFlightMemberRequest::default(),
            rng,
        };
        member.restart();
        member
    }

    /// Whether the member sends its next request almost without delay: a SyncGroup, or the read-back of a
    /// commit.
    pub(super) const fn has_immediate_request(&self) -> bool {
        self.incarnation.committed.is_some()
            || matches!(&self.protocol, MemberProtocol::Classic(it) if it.must_sync())
    }

    fn restart(&mut self) {
        let ((group, number), rng) = (self.key, &mut self.rng);
        let group_type = match group {
            WorkloadGroup::Contested => *rng.pick(&[
                WorkloadGroup::Consumers,
                WorkloadGroup::Consumers,
                WorkloadGroup::Streams,
                WorkloadGroup::Share,
            ]),
            _ => group,
        };
        self.protocol = match group_type {
            WorkloadGroup::Streams if group == WorkloadGroup::Contested => {
                let topology = *rng.pick(&[AppTopology::Filtering, AppTopology::Merging]);
                MemberProtocol::Streams(StreamsClient::new(topology, true, rng))
            }
            WorkloadGroup::Streams => MemberProtocol::Streams(StreamsClient::new(self.topology, false, rng)),
            WorkloadGroup::Share => MemberProtocol::Share(ShareHeartbeatClient::default()),
            _ if rng.happens(600) => MemberProtocol::Classic(ClassicClient::new(self.is_static, rng)),
            _ => MemberProtocol::Consumer(ConsumerHeartbeatClient::new(rng)),
        };
        // To expose id collisions, all groups use the same member ids, and an instance id equals the next
        // member's first member id.
        let id = |number: usize, incarnation: u32| format!("member-{number}-{incarnation}");
        let is_classic = matches!(self.protocol, MemberProtocol::Classic(_));
        let membership = MembershipView {
            group_id: group.id().to_owned(),
            member_id: if is_classic { String::new() } else { id(number, self.incarnation_count) },
            instance_id: self.is_static.then(|| id(number + 1, 0)),
            rack: rng.happens(700).then(|| format!("rack-{}", rng.below(3))),
            ..MembershipView::default()
        };
        self.incarnation_count += 1;
        self.previous = std::mem::replace(
            &mut self.incarnation,
            MemberIncarnation { membership, ..MemberIncarnation::default() },
        );
        self.subscribe();
    }

    fn subscribe(&mut self) {
        let membership = &mut self.incarnation.membership;
        let has_pattern = matches!(self.protocol, MemberProtocol::Consumer(_)) && self.rng.happens(400);
        membership.pattern =
            if has_pattern { TopicSelection::random(&mut self.rng) } else { TopicSelection::default() };
        if !has_pattern || self.rng.happens(500) {
            membership.names = TopicSelection::random(&mut self.rng);
        }
        self.incarnation.has_new_subscription = true;
    }

    /// Copies the member's current state into `history`, where the invariant checks compare it with the other
    /// members' states.
    pub(super) fn publish(&self, history: &mut MembershipHistory) {
        let MembershipView { member_id, epoch, owned, assigned, names, pattern, .. } =
            &self.incarnation.membership;
        let is_rebalancing = matches!(&self.protocol, MemberProtocol::Classic(classic) if classic.is_busy());
        let state = MemberState {
            member_id: member_id.clone(),
            epoch: *epoch,
            owned: owned.clone(),
            is_busy: owned != assigned || is_rebalancing || self.incarnation.has_new_subscription,
            subscription: names.union(*pattern),
            process: self.process().map(str::to_owned),
            safe_until: self.incarnation.safe_until,
        };
        history.groups.insert(self.key.0);
        history.members.insert(self.key, state);
    }

    fn process(&self) -> Option<&str> {
        if let MemberProtocol::Streams(streams) = &self.protocol { Some(&streams.process_id) } else { None }
    }

    pub(super) fn next_request(&mut self, context: &mut MemberContext<'_>) -> Option<MemberRequest> {
        let have_faults_ended = context.history.have_faults_ended;
        let should_die = if have_faults_ended {
            self.is_mortal || self.key.0 == WorkloadGroup::Contested
        } else {
            self.is_mortal && self.rng.happens(15)
        };
        if should_die {
            context.history.members.remove(&self.key);
            context.history.clean_groups.remove(&self.key.0);
            return None;
        }
        if self.incarnation.revoke_at.take_if(|deadline| *deadline <= context.now).is_some() {
            self.incarnation.membership.owned = self.incarnation.membership.assigned.clone();
        }
        let request =
            self.maybe_disrupt(context).or_else(|| self.follow_up_request(context)).unwrap_or_else(|| {
                self.in_flight = InFlightMemberRequest::Membership(context.now);
                self.membership_request(context)
            });
        self.schedule_revocation(context);
        self.publish(context.history);
        Some(MemberRequest::Group(self.key.0.id(), Box::new(request)))
    }

    /// While faults are being injected, sometimes restarts the member, changes its subscription, or commits for
    /// a task of an earlier assignment. Returns the leave or commit request to send, if any.
    fn maybe_disrupt(&mut self, context: &MemberContext<'_>) -> Option<GroupRequest> {
        if context.history.have_faults_ended
            || self.incarnation.membership.epoch <= 0
            || self.has_immediate_request()
        {
            return None;
        }
        if self.rng.happens(if self.key.0 == WorkloadGroup::Contested { 150 } else { 35 }) {
            let leave_request = self.leave_request();
            self.restart();
            self.in_flight = InFlightMemberRequest::Leave;
            return self.rng.happens(800).then_some(leave_request);
        }
        if self.rng.happens(25) {
            self.subscribe();
            return None;
        }
        if self.incarnation.past_assignments.is_empty()
            || self.key.0 == WorkloadGroup::Contested
            || !self.rng.happens(120)
        {
            return None;
        }
        if self.is_static
            && let Some((task, epoch)) = std::mem::take(&mut self.previous.past_assignments).pop()
        {
            self.in_flight = InFlightMemberRequest::StaleCommit { task, epoch, must_fail: true };
            return Some(commit_request(&self.previous.membership, context.topics, task, epoch, 0));
        }
        let (task, epoch) = *self.rng.pick(&self.incarnation.past_assignments);
        let must_fail = context.history.was_reassigned(self.key, task, epoch);
        self.in_flight = InFlightMemberRequest::StaleCommit { task, epoch, must_fail };
        Some(commit_request(&self.incarnation.membership, context.topics, task, epoch, 0))
    }

    /// Returns the request that follows a heartbeat, if any: an offset commit, which confirms that the
    /// coordinator is current; a fetch that verifies the offset just committed; or a describe request that
    /// verifies the member's attributes.
    fn follow_up_request(&mut self, context: &MemberContext<'_>) -> Option<GroupRequest> {
        let membership = &self.incarnation.membership;
        if let Some((task, offset)) = self.incarnation.committed.take() {
            self.in_flight = InFlightMemberRequest::OffsetFetch { offset };
            return Some(offset_fetch_request(membership, context.topics, task, &self.protocol));
        }
        self.incarnation.unconfirmed_until?;
        let committable: Vec<MemberTask> =
            membership.owned.iter().copied().filter(|task| may_commit(*task)).collect();
        let can_commit = !committable.is_empty() && !matches!(self.protocol, MemberProtocol::Share(_));
        let is_safe_for_long = self.incarnation.safe_until > context.now + Duration::from_millis(900);
        if can_commit && !is_safe_for_long {
            self.commit_count += 1;
            let (task, offset) = (*self.rng.pick(&committable), self.commit_count);
            self.in_flight = InFlightMemberRequest::Commit { task, offset };
            return Some(commit_request(membership, context.topics, task, membership.epoch, offset));
        }
        if !self.rng.happens(120) {
            return None;
        }
        self.incarnation.unconfirmed_until = None;
        self.in_flight = InFlightMemberRequest::Describe;
        profile::describe_request(membership, &self.protocol)
    }

    fn membership_request(&mut self, context: &MemberContext<'_>) -> GroupRequest {
        let (membership, rng) = (&mut self.incarnation.membership, &mut self.rng);
        match &mut self.protocol {
            MemberProtocol::Classic(classic) => classic.request(membership, context, rng),
            MemberProtocol::Consumer(consumer) => consumer.request(membership, context.topics),
            MemberProtocol::Streams(streams) => streams.request(membership, context, rng),
            MemberProtocol::Share(share_client) => share_client.request(membership, context.topics),
        }
    }

    fn leave_request(&mut self) -> GroupRequest {
        let membership = &self.incarnation.membership;
        // Epoch -2 announces that a static member will return soon.
        let epoch = if self.is_static && self.rng.happens(800) { -2 } else { -1 };
        match &self.protocol {
            MemberProtocol::Classic(_) => ClassicClient::leave_request(membership, &mut self.rng),
            MemberProtocol::Consumer(_) => ConsumerHeartbeatClient::leave_request(membership, epoch),
            MemberProtocol::Streams(streams) => streams.leave_request(membership, epoch, &mut self.rng),
            MemberProtocol::Share(_) => ShareHeartbeatClient::leave_request(membership),
        }
    }

    /// Schedules when the member revokes the tasks that are no longer assigned to it. Most revocations are
    /// quick, some exceed the rebalance timeout, and some hang until the coordinator removes the member.
    fn schedule_revocation(&mut self, context: &MemberContext<'_>) {
        let membership = &self.incarnation.membership;
        if membership.owned == membership.assigned {
            self.incarnation.revoke_at = None;
            return;
        }
        if self.incarnation.revoke_at.is_some() {
            return;
        }
        // A classic group's coordinator may not know that a member is revoking. A real client's
        // `max.poll.interval.ms` ends such a hang, so classic members never hang here.
        let may_hang = !matches!(self.protocol, MemberProtocol::Classic(_));
        let ms = match self.rng.below(20) {
            _ if context.history.have_faults_ended => self.rng.below(300),
            0 if may_hang => 3_600_000,
            0 | 1 => self.rng.within(1500, 3000),
            2..12 => self.rng.below(1200),
            _ => 0,
        };
        self.incarnation.revoke_at = Some(context.now + Duration::from_millis(ms));
    }

    pub(super) fn handle_reply(
        &mut self,
        context: &mut MemberContext<'_>,
        reply: Option<GroupReply>,
    ) -> ErrorCode {
        let code = match (self.in_flight, reply) {
            (InFlightMemberRequest::Membership(sent), reply) => {
                self.handle_membership_reply(context, sent, reply)
            }
            (_, Some(GroupReply::OffsetCommit(response))) => {
                let code = response.topics[0].partitions[0].error_code;
                if !code.is_error() {
                    self.handle_commit_success(context);
                }
                code
            }
            (InFlightMemberRequest::OffsetFetch { offset }, Some(GroupReply::OffsetFetch(response))) => {
                self.check_fetched_offset(context, offset, &response)
            }
            (InFlightMemberRequest::Describe, Some(reply)) => {
                let incarnation = &self.incarnation;
                if !incarnation.has_new_subscription
                    && incarnation.membership.epoch > incarnation.subscription_epoch
                {
                    profile::check_description(&incarnation.membership, &self.protocol, context, reply);
                }
                // The reply may have been a rejection. Report an error, so that the driver looks up the
                // coordinator again and no heartbeat counts twice.
                NO_REPLY
            }
            _ => NO_REPLY,
        };
        if code.is_error() {
            self.incarnation.unconfirmed_until = None;
            self.incarnation.is_same_node = false;
        }
        self.schedule_revocation(context);
        self.publish(context.history);
        code
    }

    fn handle_commit_success(&mut self, context: &mut MemberContext<'_>) {
        match self.in_flight {
            InFlightMemberRequest::Commit { task, offset } => {
                self.incarnation.safe_until =
                    self.incarnation.unconfirmed_until.take().expect("a commit follows a heartbeat");
                self.incarnation.is_same_node = true;
                // The operator deletes the offsets of the contested group.
                if self.key.0 != WorkloadGroup::Contested && self.rng.happens(200) {
                    self.incarnation.committed = Some((task, offset));
                }
            }
            InFlightMemberRequest::StaleCommit { task, epoch, must_fail: true } => {
                let message = format!(
                    "{:?} commits {task:?} in epoch {epoch}, after the task was reassigned",
                    self.key
                );
                context.history.report_violation("O22", message);
            }
            _ => {}
        }
    }

    /// O20: checks that an OffsetFetch `response` contains `offset`, which the member has just committed. Skips
    /// the check if the member's session or rebalance timeout may have expired, because another member may then
    /// own the partition. Returns the response's error code.
    fn check_fetched_offset(
        &self,
        context: &mut MemberContext<'_>,
        offset: i64,
        response: &wire::OffsetFetchResponseGroup,
    ) -> ErrorCode {
        let Some(fetched) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
            return response.error_code;
        };
        let code = if response.error_code.is_error() { response.error_code } else { fetched.error_code };
        if !code.is_error() && context.now < self.incarnation.safe_until && fetched.committed_offset != offset
        {
            context.history.report_violation(
                "O20",
                format!("{:?} has committed {offset}, and reads {fetched:?}", self.key),
            );
        }
        code
    }

    fn handle_membership_reply(
        &mut self,
        context: &mut MemberContext<'_>,
        sent: Instant,
        reply: Option<GroupReply>,
    ) -> ErrorCode {
        let epoch_before = self.incarnation.membership.epoch;
        self.incarnation.has_abandoned_join |= epoch_before == 0 && reply.is_none();
        let membership = &mut self.incarnation.membership;
        let update = match &mut self.protocol {
            MemberProtocol::Classic(classic) => {
                classic.handle_reply(membership, context, &mut self.rng, reply)
            }
            MemberProtocol::Consumer(consumer) => consumer.handle_reply(membership, context.topics, reply),
            MemberProtocol::Streams(streams) => streams.handle_reply(membership, reply),
            MemberProtocol::Share(share_client) => {
                share_client.handle_reply(membership, context.topics, reply)
            }
        };
        if update.code.is_error() {
            self.handle_error(context, update.code);
            return update.code;
        }
        let incarnation = &mut self.incarnation;
        let has_sent_subscription =
            !matches!(&self.protocol, MemberProtocol::Classic(classic) if classic.is_busy());
        if has_sent_subscription && std::mem::take(&mut incarnation.has_new_subscription) {
            incarnation.subscription_epoch = incarnation.membership.epoch;
        }
        if update.is_heartbeat {
            incarnation.has_abandoned_join &= epoch_before == 0;
            if !update.may_owe_revocation {
                incarnation.reconciled_at = sent;
            }
            let after = |since: Instant, ms: i32| since + Duration::from_millis(ms.unsigned_abs().into());
            incarnation.unconfirmed_until = Some(
                after(sent, SESSION_TIMEOUT_MS).min(after(incarnation.reconciled_at, REBALANCE_TIMEOUT_MS)),
            );
        }
        let has_next_epoch = update.is_heartbeat && incarnation.membership.epoch != epoch_before;
        if let Some(assigned) =
            update.assigned.or_else(|| has_next_epoch.then(|| incarnation.membership.assigned.clone()))
        {
            self.apply_assignment(context, sent, assigned);
        }
        ErrorCode::None
    }

    /// Applies a new assignment and starts its new tasks immediately. `sent` is the send time of the request
    /// that returned the assignment.
    fn apply_assignment(&mut self, context: &mut MemberContext<'_>, sent: Instant, assigned: MemberTasks) {
        let epoch = self.incarnation.membership.epoch;
        if matches!(self.protocol, MemberProtocol::Share(_)) {
            self.incarnation.membership.owned = assigned.clone();
            self.incarnation.membership.assigned = assigned;
            return;
        }
        context.history.record_assignment(self.key, epoch, &assigned);
        // If the reply took a full session timeout to arrive, the coordinator may have removed the member and
        // reassigned its tasks.
        let may_be_dropped =
            context.now.since(sent) >= Duration::from_millis(SESSION_TIMEOUT_MS.unsigned_abs().into());
        if !may_be_dropped {
            for task in assigned.difference(&self.incarnation.membership.owned) {
                context.history.check_task_start(self.key, self.process(), *task, context.now);
            }
        }
        self.incarnation
            .past_assignments
            .extend(assigned.iter().filter(|task| may_commit(**task)).map(|task| (*task, epoch)));
        let membership = &mut self.incarnation.membership;
        // An active task replaces its own standby or warm-up copy.
        membership
            .owned
            .retain(|task| task.role == TaskRole::Active || !assigned.contains(&task.as_active()));
        membership.owned.extend(&assigned);
        membership.assigned = assigned;
    }

    fn handle_error(&mut self, context: &mut MemberContext<'_>, code: ErrorCode) {
        match code {
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::FencedInstanceId => {
                // O53: the coordinator must not remove a member that meets its deadlines.
                let may_have_rejoined =
                    code == ErrorCode::FencedMemberEpoch && self.incarnation.has_abandoned_join;
                if self.incarnation.is_same_node
                    && !may_have_rejoined
                    && context.now < self.incarnation.safe_until
                {
                    let remaining = self.incarnation.safe_until.since(context.now);
                    context.history.report_violation(
                        "O53",
                        format!("{:?} gets {code} {remaining:?} before its first deadline", self.key),
                    );
                }
                self.reset_membership();
            }
            ErrorCode::IllegalGeneration => self.reset_membership(),
            // As in Kafka, a new coordinator knows only the assignor that the group chose, which may be the
            // eager assignor.
            ErrorCode::InconsistentGroupProtocol if matches!(&self.protocol, MemberProtocol::Classic(it) if it.is_cooperative) =>
            {
                self.restart();
            }
            // The group has another type or topology. Restart, as if an operator had reconfigured the
            // application.
            ErrorCode::GroupIdNotFound
            | ErrorCode::InconsistentGroupProtocol
            | ErrorCode::StreamsInvalidTopologyEpoch
                if self.key.0 == WorkloadGroup::Contested || context.history.is_migration_restricted =>
            {
                self.restart();
            }
            _ => {}
        }
    }

    fn reset_membership(&mut self) {
        let membership = &mut self.incarnation.membership;
        membership.epoch = 0;
        membership.assigned.clear();
        membership.owned.clear();
        self.incarnation.safe_until = Instant::ZERO;
        self.incarnation.reconciled_at = Instant::ZERO;
    }
}
