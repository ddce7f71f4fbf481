//! A simulated group member without I/O: it returns its next request, and handles the reply if one arrives.
//!
//! A member tracks the time until which no coordinator may remove it: its session and rebalance timeouts start
//! no earlier than a heartbeat that it sent. A deposed coordinator still answers heartbeats, however, so a
//! heartbeat extends that time only after the same node has accepted an offset commit.

use std::time::Duration;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, messages as wire};

use super::classic::Classic;
use super::heartbeats::{Consumer, Sharer};
use super::ledger::{Seat, Standing};
use super::offsets::{commit, fetch_offset, may_commit};
use super::streams::{Streams, Topology};
use super::tasks::{Role, Selection, Task, Tasks};
use super::{Ask, Group, Ledger, REBALANCE_MS, SESSION_MS, UNANSWERED, View, profile};
use crate::shared::rng::Rng;

/// A member's view of its group membership, common to all protocols.
#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    pub(super) group_id: String,
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) rack: Option<String>,
    /// The topics that the member subscribes to by name.
    pub(super) names: Selection,
    /// The topics that the member subscribes to by regular expression.
    pub(super) pattern: Selection,
    /// The member epoch or generation, or 0 while the member has to join.
    pub(super) epoch: i32,
    /// The latest assignment that the member received.
    pub(super) assigned: Tasks,
    /// The tasks that the member is running: its assignment, plus the tasks that it has not revoked yet.
    pub(super) working: Tasks,
}

/// The protocol-independent result of a join, sync or heartbeat request.
#[derive(Debug, Default)]
pub(super) struct Heard {
    pub(super) code: ErrorCode,
    pub(super) assigned: Option<Tasks>,
    /// Whether the reply is to a heartbeat, which restarts the coordinator's session timer if it succeeds.
    pub(super) is_heartbeat: bool,
    /// Whether the coordinator may be waiting for the member to revoke tasks or to sync, so that the rebalance
    /// timeout may be running.
    pub(super) may_be_awaited: bool,
}

/// The group protocol that a member uses, with the member's state for that protocol.
#[derive(Debug)]
pub(super) enum Protocol {
    Classic(Classic),
    Consumer(Consumer),
    Streams(Streams),
    Share(Sharer),
}

/// The kind of request that a member has in flight, with the data needed to check the reply.
#[derive(Clone, Copy, Debug, Default)]
enum Asked {
    /// A join, sync or heartbeat request, with its send time.
    Membership(Instant),
    Commit {
        task: Task,
        offset: i64,
    },
    /// An offset commit that may be stale, because it uses an earlier assignment's epoch or comes from the
    /// member's previous process. If `must_fail`, the coordinator must reject it.
    OldCommit {
        task: Task,
        epoch: i32,
        must_fail: bool,
    },
    Offset {
        offset: i64,
    },
    Description,
    #[default]
    Farewell,
}

/// The part of a member's state that is lost when its process restarts.
#[derive(Debug, Default)]
struct Life {
    membership: Membership,
    let_go_at: Option<Instant>,
    /// Each committable task that this incarnation was assigned, with the epoch of the assignment. Stale
    /// commits are picked from this list.
    past: Vec<(Task, i32)>,
    /// The send time of the last heartbeat after which the member owed the coordinator no revocation. The
    /// rebalance timeout cannot have started earlier.
    unawaited_at: Instant,
    /// The earliest session or rebalance deadline according to the last heartbeat. It becomes `safe_until` once
    /// a commit confirms that the coordinator is current.
    unconfirmed_until: Option<Instant>,
    safe_until: Instant,
    /// Whether no request has failed since the last commit, which means that requests still go to the node that
    /// accepted the commit.
    is_same_node: bool,
    /// The last epoch in which the coordinator may still have had an older subscription for this member.
    subscribed_in: i32,
    has_new_subscription: bool,
    /// The task and offset of a commit that just succeeded, and that the next request reads back.
    committed: Option<(Task, i64)>,
}

/// A simulated group member. It survives restarts, each of which starts a new `MemberIncarnation`.
#[derive(Debug)]
pub(crate) struct Member {
    seat: Seat,
    rng: Rng,
    topology: Topology,
    is_static: bool,
    is_mortal: bool,
    lives: u32,
    commits: i64,
    life: Life,
    protocol: Protocol,
    /// The member's previous incarnation. For a static member, that process may only have been paused and can
    /// still commit (GC-01).
    former: Life,
    asked: Asked,
}

impl Member {
    pub(super) fn new(group: Group, number: usize, topology: Topology, mut rng: Rng) -> Self {
        let mut member = Self {
            seat: (group, number),
            topology,
            is_static: rng.happens(300),
            is_mortal: number + 1 == group.members() && rng.happens(700),
            lives: 0,
            commits: 0,
            life: Life::default(),
            protocol: Protocol::Share(Sharer::default()),
            former: Life::default(),
            asked: Asked::default(),
            rng,
        };
        member.restart();
        member
    }

    /// Whether the member sends its next request almost without delay: a SyncGroup, or the read-back of a
    /// commit.
    pub(super) const fn is_in_a_hurry(&self) -> bool {
        self.life.committed.is_some() || matches!(&self.protocol, Protocol::Classic(it) if it.must_sync())
    }

    fn restart(&mut self) {
        let ((group, number), rng) = (self.seat, &mut self.rng);
        let kind = match group {
            Group::Contested => {
                *rng.pick(&[Group::Consumers, Group::Consumers, Group::Streams, Group::Share])
            }
            _ => group,
        };
        self.protocol = match kind {
            Group::Streams if group == Group::Contested => {
                let topology = *rng.pick(&[Topology::Filtering, Topology::Merging]);
                Protocol::Streams(Streams::new(topology, true, rng))
            }
            Group::Streams => Protocol::Streams(Streams::new(self.topology, false, rng)),
            Group::Share => Protocol::Share(Sharer::default()),
            _ if rng.happens(600) => Protocol::Classic(Classic::new(self.is_static, rng)),
            _ => Protocol::Consumer(Consumer::new(rng)),
        };
        // To expose id collisions, all groups use the same member ids, and an instance id equals the next
        // member's first member id.
        let id = |number: usize, life: u32| format!("member-{number}-{life}");
        let is_classic = matches!(self.protocol, Protocol::Classic(_));
        let membership = Membership {
            group_id: group.id().to_owned(),
            member_id: if is_classic { String::new() } else { id(number, self.lives) },
            instance_id: self.is_static.then(|| id(number + 1, 0)),
            rack: rng.happens(700).then(|| format!("rack-{}", rng.below(3))),
            ..Membership::default()
        };
        self.lives += 1;
        self.former = std::mem::replace(&mut self.life, Life { membership, ..Life::default() });
        self.subscribe();
    }

    fn subscribe(&mut self) {
        let membership = &mut self.life.membership;
        let has_pattern = matches!(self.protocol, Protocol::Consumer(_)) && self.rng.happens(400);
        membership.pattern = if has_pattern { Selection::draw(&mut self.rng) } else { Selection::default() };
        if !has_pattern || self.rng.happens(500) {
            membership.names = Selection::draw(&mut self.rng);
        }
        self.life.has_new_subscription = true;
    }

    /// Publishes the member's current state to `history` for the oracles.
    pub(super) fn publish(&self, ledger: &mut Ledger) {
        let Membership { member_id, epoch, working, assigned, names, pattern, .. } = &self.life.membership;
        let owes_a_join = matches!(&self.protocol, Protocol::Classic(classic) if classic.is_busy());
        let standing = Standing {
            member_id: member_id.clone(),
            epoch: *epoch,
            working: working.clone(),
            is_busy: working != assigned || owes_a_join || self.life.has_new_subscription,
            subscription: names.or(*pattern),
            process: self.process().map(str::to_owned),
            safe_until: self.life.safe_until,
        };
        ledger.groups.insert(self.seat.0);
        ledger.members.insert(self.seat, standing);
    }

    fn process(&self) -> Option<&str> {
        if let Protocol::Streams(streams) = &self.protocol { Some(&streams.process_id) } else { None }
    }

    pub(super) fn next(&mut self, view: &mut View<'_>) -> Option<Ask> {
        let is_calm = view.ledger.is_calm;
        let dies = if is_calm {
            self.is_mortal || self.seat.0 == Group::Contested
        } else {
            self.is_mortal && self.rng.happens(15)
        };
        if dies {
            view.ledger.members.remove(&self.seat);
            view.ledger.cleared.remove(&self.seat.0);
            return None;
        }
        if self.life.let_go_at.take_if(|at| *at <= view.now).is_some() {
            self.life.membership.working = self.life.membership.assigned.clone();
        }
        let request = self.misbehave(view).or_else(|| self.side_request(view)).unwrap_or_else(|| {
            self.asked = Asked::Membership(view.now);
            self.membership_request(view)
        });
        self.plan_to_let_go(view);
        self.publish(view.ledger);
        Some(Ask::Group(self.seat.0.id(), Box::new(request)))
    }

    /// While faults are being injected, sometimes restarts the member, changes its subscription, or commits for
    /// a task of an earlier assignment. Returns the leave or commit request to send, if any.
    fn misbehave(&mut self, view: &View<'_>) -> Option<GroupRequest> {
        if view.ledger.is_calm || self.life.membership.epoch <= 0 || self.is_in_a_hurry() {
            return None;
        }
        if self.rng.happens(if self.seat.0 == Group::Contested { 150 } else { 35 }) {
            let farewell = self.farewell();
            self.restart();
            self.asked = Asked::Farewell;
            return self.rng.happens(800).then_some(farewell);
        }
        if self.rng.happens(25) {
            self.subscribe();
            return None;
        }
        if self.life.past.is_empty() || self.seat.0 == Group::Contested || !self.rng.happens(120) {
            return None;
        }
        if self.is_static
            && let Some((task, epoch)) = std::mem::take(&mut self.former.past).pop()
        {
            self.asked = Asked::OldCommit { task, epoch, must_fail: true };
            return Some(commit(&self.former.membership, view.topics, task, epoch, 0));
        }
        let (task, epoch) = *self.rng.pick(&self.life.past);
        let must_fail = view.ledger.has_moved(self.seat, task, epoch);
        self.asked = Asked::OldCommit { task, epoch, must_fail };
        Some(commit(&self.life.membership, view.topics, task, epoch, 0))
    }

    /// Returns the request that follows a heartbeat, if any: an offset commit, a fetch of the offset just
    /// committed, or a describe request for the member's group.
    fn side_request(&mut self, view: &View<'_>) -> Option<GroupRequest> {
        let membership = &self.life.membership;
        if let Some((task, offset)) = self.life.committed.take() {
            self.asked = Asked::Offset { offset };
            return Some(fetch_offset(membership, view.topics, task, &self.protocol));
        }
        self.life.unconfirmed_until?;
        let own: Vec<Task> = membership.working.iter().copied().filter(|task| may_commit(*task)).collect();
        let can_commit = !own.is_empty() && !matches!(self.protocol, Protocol::Share(_));
        let is_safe_for_long = self.life.safe_until > view.now + Duration::from_millis(900);
        if can_commit && !is_safe_for_long {
            self.commits += 1;
            let (task, offset) = (*self.rng.pick(&own), self.commits);
            self.asked = Asked::Commit { task, offset };
            return Some(commit(membership, view.topics, task, membership.epoch, offset));
        }
        if !self.rng.happens(120) {
            return None;
        }
        self.life.unconfirmed_until = None;
        self.asked = Asked::Description;
        profile::request(membership, &self.protocol)
    }

    fn membership_request(&mut self, view: &View<'_>) -> GroupRequest {
        let (membership, rng) = (&mut self.life.membership, &mut self.rng);
        match &mut self.protocol {
            Protocol::Classic(classic) => classic.request(membership, view, rng),
            Protocol::Consumer(consumer) => consumer.request(membership, view.topics),
            Protocol::Streams(streams) => streams.request(membership, view, rng),
            Protocol::Share(sharer) => sharer.request(membership, view.topics),
        }
    }

    fn farewell(&mut self) -> GroupRequest {
        let membership = &self.life.membership;
        // Epoch -2 announces that a static member will return soon.
        let epoch = if self.is_static && self.rng.happens(800) { -2 } else { -1 };
        match &self.protocol {
            Protocol::Classic(_) => Classic::farewell(membership, &mut self.rng),
            Protocol::Consumer(_) => Consumer::farewell(membership, epoch),
            Protocol::Streams(streams) => streams.farewell(membership, epoch, &mut self.rng),
            Protocol::Share(_) => Sharer::farewell(membership),
        }
    }

    /// Schedules when the member revokes the tasks that are no longer assigned to it. Most revocations are
    /// quick, some exceed the rebalance timeout, and some hang until the coordinator removes the member.
    fn plan_to_let_go(&mut self, view: &View<'_>) {
        let membership = &self.life.membership;
        if membership.working == membership.assigned {
            self.life.let_go_at = None;
            return;
        }
        if self.life.let_go_at.is_some() {
            return;
        }
        // A classic group's coordinator may not know that a member is revoking. A real client's
        // `max.poll.interval.ms` ends such a hang, so classic members never hang here.
        let may_hang = !matches!(self.protocol, Protocol::Classic(_));
        let ms = match self.rng.below(20) {
            _ if view.ledger.is_calm => self.rng.below(300),
            0 if may_hang => 3_600_000,
            0 | 1 => self.rng.within(1500, 3000),
            2..12 => self.rng.below(1200),
            _ => 0,
        };
        self.life.let_go_at = Some(view.now + Duration::from_millis(ms));
    }

    pub(super) fn told(&mut self, view: &mut View<'_>, reply: Option<GroupReply>) -> ErrorCode {
        let code = match (self.asked, reply) {
            (Asked::Membership(sent), reply) => self.heard(view, sent, reply),
            (_, Some(GroupReply::OffsetCommit(answer))) => {
                let code = answer.topics[0].partitions[0].error_code;
                if !code.is_error() {
                    self.commit_taken(view);
                }
                code
            }
            (Asked::Offset { offset }, Some(GroupReply::OffsetFetch(answer))) => {
                self.read_back(view, offset, &answer)
            }
            (Asked::Description, Some(reply)) => {
                let life = &self.life;
                if !life.has_new_subscription && life.membership.epoch > life.subscribed_in {
                    profile::compare(&life.membership, &self.protocol, view, reply);
                }
                // The reply may have been a rejection. Report an error, so that the driver looks up the
                // coordinator again and no heartbeat counts twice.
                UNANSWERED
            }
            _ => UNANSWERED,
        };
        if code.is_error() {
            self.life.unconfirmed_until = None;
            self.life.is_same_node = false;
        }
        self.plan_to_let_go(view);
        self.publish(view.ledger);
        code
    }

    fn commit_taken(&mut self, view: &mut View<'_>) {
        match self.asked {
            Asked::Commit { task, offset } => {
                self.life.safe_until =
                    self.life.unconfirmed_until.take().expect("a commit follows a heartbeat");
                self.life.is_same_node = true;
                // The operator deletes the offsets of the contested group.
                if self.seat.0 != Group::Contested && self.rng.happens(200) {
                    self.life.committed = Some((task, offset));
                }
            }
            Asked::OldCommit { task, epoch, must_fail: true } => {
                let what =
                    format!("{:?} commits {task:?} in epoch {epoch}, after the task was reassigned", self.seat);
                view.ledger.complain("O22", what);
            }
            _ => {}
        }
    }

    /// O20: checks that the owner of a partition fetches the offset that it has just committed. Returns the
    /// response's error code.
    fn read_back(
        &self,
        view: &mut View<'_>,
        offset: i64,
        answer: &wire::OffsetFetchResponseGroup,
    ) -> ErrorCode {
        let Some(read) = answer.topics.first().and_then(|topic| topic.partitions.first()) else {
            return answer.error_code;
        };
        let code = if answer.error_code.is_error() { answer.error_code } else { read.error_code };
        if !code.is_error() && view.now < self.life.safe_until && read.committed_offset != offset {
            view.ledger
                .complain("O20", format!("{:?} has committed {offset}, and reads {read:?}", self.seat));
        }
        code
    }

    fn heard(&mut self, view: &mut View<'_>, sent: Instant, reply: Option<GroupReply>) -> ErrorCode {
        let epoch_before = self.life.membership.epoch;
        let membership = &mut self.life.membership;
        let heard = match &mut self.protocol {
            Protocol::Classic(classic) => classic.read(membership, view, &mut self.rng, reply),
            Protocol::Consumer(consumer) => consumer.read(membership, view.topics, reply),
            Protocol::Streams(streams) => streams.read(membership, reply),
            Protocol::Share(sharer) => sharer.read(membership, view.topics, reply),
        };
        if heard.code.is_error() {
            self.refused(view, heard.code);
            return heard.code;
        }
        let life = &mut self.life;
        let has_told_subscription =
            !matches!(&self.protocol, Protocol::Classic(classic) if classic.is_busy());
        if has_told_subscription && std::mem::take(&mut life.has_new_subscription) {
            life.subscribed_in = life.membership.epoch;
        }
        if heard.is_heartbeat {
            if !heard.may_be_awaited {
                life.unawaited_at = sent;
            }
            let after = |since: Instant, ms: i32| since + Duration::from_millis(ms.unsigned_abs().into());
            life.unconfirmed_until =
                Some(after(sent, SESSION_MS).min(after(life.unawaited_at, REBALANCE_MS)));
        }
        let has_next_epoch = heard.is_heartbeat && life.membership.epoch != epoch_before;
        if let Some(assigned) =
            heard.assigned.or_else(|| has_next_epoch.then(|| life.membership.assigned.clone()))
        {
            self.take(view, sent, assigned);
        }
        ErrorCode::None
    }

    /// Applies a new assignment and starts its new tasks immediately. `sent` is the send time of the request
    /// that returned the assignment.
    fn take(&mut self, view: &mut View<'_>, sent: Instant, assigned: Tasks) {
        let epoch = self.life.membership.epoch;
        if matches!(self.protocol, Protocol::Share(_)) {
            self.life.membership.working = assigned.clone();
            self.life.membership.assigned = assigned;
            return;
        }
        view.ledger.assigned(self.seat, epoch, &assigned);
        // If the reply took a full session timeout to arrive, the coordinator may have removed the member and
        // reassigned its tasks.
        let may_be_dropped = view.now.since(sent) >= Duration::from_millis(SESSION_MS.unsigned_abs().into());
        if !may_be_dropped {
            for task in assigned.difference(&self.life.membership.working) {
                view.ledger.begins(self.seat, self.process(), *task, view.now);
            }
        }
        self.life.past.extend(assigned.iter().filter(|task| may_commit(**task)).map(|task| (*task, epoch)));
        let membership = &mut self.life.membership;
        // An active task replaces its own standby or warm-up copy.
        membership.working.retain(|task| task.role == Role::Active || !assigned.contains(&task.as_active()));
        membership.working.extend(&assigned);
        membership.assigned = assigned;
    }

    fn refused(&mut self, view: &mut View<'_>, code: ErrorCode) {
        match code {
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::FencedInstanceId => {
                // O53: the coordinator must not remove a member that meets its deadlines.
                if self.life.is_same_node && view.now < self.life.safe_until {
                    let early = self.life.safe_until.since(view.now);
                    view.ledger.complain(
                        "O53",
                        format!("{:?} gets {code} {early:?} before its first deadline", self.seat),
                    );
                }
                self.lose_all();
            }
            ErrorCode::IllegalGeneration => self.lose_all(),
            // As in Kafka, a new coordinator knows only the assignor that the group chose, which may be the
            // eager assignor.
            ErrorCode::InconsistentGroupProtocol if matches!(&self.protocol, Protocol::Classic(it) if it.is_cooperative) =>
            {
                self.restart();
            }
            // The group has another type or topology. Restart, as if an operator had reconfigured the
            // application.
            ErrorCode::GroupIdNotFound
            | ErrorCode::InconsistentGroupProtocol
            | ErrorCode::StreamsInvalidTopologyEpoch
                if self.seat.0 == Group::Contested || view.ledger.restricts_migration =>
            {
                self.restart();
            }
            _ => {}
        }
    }

    fn lose_all(&mut self) {
        let membership = &mut self.life.membership;
        membership.epoch = 0;
        membership.assigned.clear();
        membership.working.clear();
        self.life.safe_until = Instant::ZERO;
        self.life.unawaited_at = Instant::ZERO;
    }
}
