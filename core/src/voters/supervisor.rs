//! Carries out changes of voters on the active controller, one step at a time.
//!
//! ```text
//!  change is possible ─▶ record the transition ─▶ add the candidate ─▶ remove the old voter ─▶ clear the record
//! ```
//!
//! The candidate is added only after it has replicated the transition's record, which proves that it is running,
//! can write to its disk, and receives the leader's messages. A new controller completes or cancels a recorded
//! transition.
//!
//! Fetches drive the supervisor. It needs no timer, because no change is possible unless another node fetches.

use super::change::{ProposedVoterChange, VoterChangeReason};
use super::membership::{ControllerRegistration, VoteChoice, VoterTransition};
use super::operations::{AlterMembership, Departures, MembershipAction};
use super::plan::VoterPlanner;
use super::restore;
use crate::config::ConfigMap;
use crate::guard;
use crate::healing::{Downtimes, HealingMode};
use crate::ids::{BrokerId, Token};
use crate::metadata::voting::clear_pending_voter_record;
use crate::metadata::{CommittedMetadata, MetadataImage, Record};
use crate::quorum::{Quorum, QuorumInput, QuorumRole, ReplicaKey, Voter};
use crate::sorted::SortedSet;
use crate::time::Instant;
use std::time::Duration;

/// The token of the voter changes that the controller starts itself. No requester waits for them. Operators'
/// changes use higher tokens.
pub(crate) const INTERNAL_TOKEN: Token = Token(0);

/// The minimum time between two searches for a change, and between two registrations of a dedicated controller.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// How long a change must have been possible before the controller starts it. Nodes that start together can
/// thus all become candidates, and a script can finish a sequence of its own changes.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// The time after an election within which every running node has found the new leader.
pub const DISCOVERY_TIME: Duration = Duration::from_secs(3);

/// The local node's configuration, as far as voter decisions depend on it.
#[derive(Clone, Debug, Default)]
pub struct VoterSettings {
    /// The settings with which the node was started.
    pub static_config: ConfigMap,
    /// Set if the node is a dedicated controller.
    pub registration: Option<ControllerRegistration>,
}

/// The active controller's next action on the voters.
#[derive(Debug, PartialEq)]
pub(crate) enum VoterStep {
    AppendRecord(Record),
    AddVoter(BrokerId, Voter),
    RemoveVoter(ReplicaKey),
}

impl VoterStep {
    /// Returns the step that adds `replica` at its node's registered address.
    pub(super) fn add(image: &MetadataImage, replica: ReplicaKey) -> Self {
        let endpoints = image.peer_endpoint(replica.id).cloned().into_iter().collect();
        Self::AddVoter(replica.id, Voter { directory_id: replica.directory_id, endpoints })
    }
}

/// The volatile state of one node's voter decisions.
#[derive(Debug, Default)]
pub(crate) struct VoterSupervisor {
    pub(crate) settings: VoterSettings,
    /// The nodes that fetch from this node, but whose own addresses do not accept its connections.
    pub(crate) unreachable: SortedSet<BrokerId>,
    downtimes: Downtimes,
    /// The time since which some change has been possible without interruption.
    possible_since: Option<Instant>,
    reviewed_at: Option<Instant>,
    registered_at: Option<Instant>,
}

impl VoterSupervisor {
    /// Notes which brokers are down. Every node calls this, so that the count survives a change of controller.
    pub(crate) fn observe(&mut self, now: Instant, committed: &CommittedMetadata) {
        self.downtimes.observe(now, &committed.image, &committed.records);
    }

    /// Discards what this node observed in an earlier term as the leader.
    pub(crate) fn on_elected(&mut self, quorum: &Quorum, image: &MetadataImage, now: Instant) {
        self.possible_since = None;
        for id in VoterPlanner::new(quorum, image, &self.unreachable, now).members {
            if !has_broker_session(image, id) {
                self.downtimes.mark_up(id);
            }
        }
    }

    /// Returns the local node's registration, if it is a dedicated controller that should register now.
    pub(crate) fn take_due_registration(
        &mut self,
        id: BrokerId,
        image: &MetadataImage,
        now: Instant,
    ) -> Option<ControllerRegistration> {
        let registration = self.settings.registration.as_ref()?;
        let is_needed = image.supports_redundancy() && image.dedicated_controller(id) != Some(registration);
        (is_needed && take_if_due(&mut self.registered_at, now)).then(|| registration.clone())
    }

    /// Returns the records that store the choice which an operator's `request` expresses. They precede the
    /// change in the log, so no controller sees a removal without its opt-out.
    pub(crate) fn record_choice(
        &mut self,
        quorum: &Quorum,
        image: &MetadataImage,
        request: &QuorumInput,
    ) -> Vec<Record> {
        self.possible_since = None;
        let operation = match *request {
            QuorumInput::AddVoter { id, .. } if quorum.check_can_add(id).is_ok() => {
                AlterMembership { node: id, action: MembershipAction::Pin }
            }
            QuorumInput::RemoveVoter { voter, .. } if quorum.check_can_remove(voter).is_ok() => {
                AlterMembership { node: voter.id, action: MembershipAction::Exclude }
            }
            _ => return Vec::new(),
        };
        // `highwater cluster replace` removes and adds a node only to move its vote to a new disk.
        if image.is_pending_voter(operation.node) {
            return Vec::new();
        }
        operation.plan(image, quorum.voters()).records
    }

    /// Returns the next step after a fetch by `from`. The quorum must be ready for a change of voters, and
    /// `image` must include all records that the leader has appended.
    pub(crate) fn next_step(
        &mut self,
        quorum: &Quorum,
        image: &MetadataImage,
        from: ReplicaKey,
        now: Instant,
    ) -> Option<VoterStep> {
        if let Some(step) = restore::next_step(quorum, image, from, now) {
            return Some(step);
        }
        let transition = image.membership().transition;
        if transition.is_none() && !take_if_due(&mut self.reviewed_at, now) {
            return None;
        }
        self.track_controllers(quorum, image, now);
        let planner = VoterPlanner::new(quorum, image, &self.unreachable, now);
        match transition {
            None => self.start_transition(quorum, image, now).or_else(|| drop_former_controllers(image)),
            Some(transition) if quorum.voters().get(transition.add).is_some() => {
                finish_transition(quorum, image, &planner, transition, now)
            }
            Some(transition) if self.approved_change(quorum, image, now) != Some(transition.as_change()) => {
                self.possible_since = None;
                end_transition(image, &planner)
            }
            Some(transition) => {
                let has_record = quorum.replica_status(from, now).log_end > Some(transition.offset);
                (from.id == transition.add && has_record).then(|| VoterStep::add(image, from))
            }
        }
    }

    /// Only the leader knows whether a node without a broker session is running.
    fn track_controllers(&mut self, quorum: &Quorum, image: &MetadataImage, now: Instant) {
        let planner = VoterPlanner::new(quorum, image, &self.unreachable, now);
        for id in planner.members.iter().copied().filter(|id| !has_broker_session(image, *id)) {
            if planner.is_caught_up(id) {
                self.downtimes.mark_up(id);
            } else {
                self.downtimes.mark_down(now, id);
            }
        }
    }

    fn start_transition(
        &mut self,
        quorum: &Quorum,
        image: &MetadataImage,
        now: Instant,
    ) -> Option<VoterStep> {
        let Some(ProposedVoterChange { add: Some(add), remove, reason, .. }) =
            self.approved_change(quorum, image, now)
        else {
            self.possible_since = None;
            return None;
        };
        let is_ready = match reason {
            VoterChangeReason::Decommission => knows_running_nodes(quorum, now),
            _ => now >= *self.possible_since.get_or_insert(now) + SETTLE_TIME,
        };
        if !is_ready {
            return None;
        }
        let members = VoterPlanner::new(quorum, image, &self.unreachable, now).members;
        debug_assert!(!members.contains(&add), "a transition adds a node that has no vote");
        debug_assert!(remove.is_none_or(|id| members.contains(&id)), "a transition removes only a member");
        let initial_size = members.len();
        let record = image.update_membership(|membership| {
            membership.transition =
                Some(VoterTransition { add, remove, reason, initial_size, offset: image.offset() });
            membership.choices.entry(add).or_insert(VoteChoice::Promoted);
        });
        record.map(VoterStep::AppendRecord)
    }

    /// Returns the change that is in progress, or else the one that the controller proposes next.
    pub(crate) fn proposed_change(
        &self,
        quorum: &Quorum,
        image: &MetadataImage,
        now: Instant,
    ) -> Option<ProposedVoterChange> {
        let in_progress = image.membership().transition.map(VoterTransition::as_change);
        in_progress.or_else(|| self.plan(quorum, image, now, &[HealingMode::On, HealingMode::Advise]))
    }

    /// Returns the proposed change if the policy lets the controller act on it.
    fn approved_change(
        &self,
        quorum: &Quorum,
        image: &MetadataImage,
        now: Instant,
    ) -> Option<ProposedVoterChange> {
        self.plan(quorum, image, now, &[HealingMode::On])
    }

    /// Returns the most urgent possible change, or else the most urgent one that has an obstacle. Considers only
    /// decommissioning unless the healing mode is one of `modes`.
    fn plan(
        &self,
        quorum: &Quorum,
        image: &MetadataImage,
        now: Instant,
        modes: &[HealingMode],
    ) -> Option<ProposedVoterChange> {
        let planner = VoterPlanner::new(quorum, image, &self.unreachable, now);
        let mut changes: Vec<_> = planner.members.iter().filter_map(|id| planner.handover(*id)).collect();
        let policy = image.healing_policy(quorum.local_key().id, &self.settings.static_config);
        if modes.contains(&policy.mode) {
            changes.extend(planner.repairs(|id| {
                let downtime = self.downtimes.down_for(now, id);
                downtime.is_some_and(|downtime| guard!(VoterReplacedAfterDelay, downtime >= policy.delay))
            }));
        }
        changes.into_iter().min_by_key(|change| change.obstacle.is_some())
    }

    /// Handles [`DescribeDepartures`](super::DescribeDepartures).
    pub(crate) fn departures(&self, quorum: &Quorum, image: &MetadataImage, now: Instant) -> Departures {
        VoterPlanner::new(quorum, image, &self.unreachable, now).departures()
    }

    /// Handles [`IsVoteMoving`](super::IsVoteMoving).
    pub(crate) fn is_vote_moving(
        &self,
        quorum: &Quorum,
        image: &MetadataImage,
        id: BrokerId,
        now: Instant,
    ) -> bool {
        let handover = VoterPlanner::new(quorum, image, &self.unreachable, now).handover(id);
        !knows_running_nodes(quorum, now)
            || image.membership().transition.is_some()
            || handover.is_some_and(|change| change.obstacle.is_none())
    }
}

/// Returns the next step of a transition whose candidate has become a voter.
fn finish_transition(
    quorum: &Quorum,
    image: &MetadataImage,
    planner: &VoterPlanner<'_>,
    transition: VoterTransition,
    now: Instant,
) -> Option<VoterStep> {
    // An operator may have removed a voter or pinned the old one since the transition started.
    let is_surplus = |old: &BrokerId| {
        let is_protected = transition.reason != VoterChangeReason::VoterDown
            && image.membership().choice(*old) == Some(VoteChoice::Pinned);
        planner.members.contains(old) && planner.members.len() > transition.initial_size && !is_protected
    };
    let Some(old) = transition.remove.filter(is_surplus) else { return end_transition(image, planner) };
    if !knows_running_nodes(quorum, now) {
        return None;
    }
    // A working voter is never exchanged for one that has failed in the meantime.
    let has_candidate_failed = planner.is_voting(old) && !planner.is_voting(transition.add);
    let surplus = if has_candidate_failed { transition.add } else { old };
    if image.is_pending_voter(surplus) {
        return Some(VoterStep::AppendRecord(clear_pending_voter_record(surplus)));
    }
    let voter = quorum.voters().keys().find(|key| key.id == surplus)?;
    planner.has_majority_without(surplus).then_some(VoterStep::RemoveVoter(voter))
}

/// Clears the transition, and the choices that have ended with it.
fn end_transition(image: &MetadataImage, planner: &VoterPlanner<'_>) -> Option<VoterStep> {
    let record = image.update_membership(|membership| {
        membership.transition = None;
        membership
            .choices
            .retain(|id, choice| *choice == VoteChoice::Excluded || planner.members.contains(id));
    });
    record.map(VoterStep::AppendRecord)
}

/// Removes the registrations of dedicated controllers that now run as brokers.
fn drop_former_controllers(image: &MetadataImage) -> Option<VoterStep> {
    let record = image.update_membership(|membership| {
        membership.controllers.retain(|id, _| image.dedicated_controller(*id).is_some());
    });
    record.map(VoterStep::AppendRecord)
}

fn has_broker_session(image: &MetadataImage, id: BrokerId) -> bool {
    image.broker(id).is_some() && image.dedicated_controller(id).is_none()
}

fn knows_running_nodes(quorum: &Quorum, now: Instant) -> bool {
    matches!(quorum.role(), QuorumRole::Leader(leader) if now >= leader.elected_at + DISCOVERY_TIME)
}

/// Returns whether [`REVIEW_INTERVAL`] has passed since `last_at`, and if so starts the next interval.
fn take_if_due(last_at: &mut Option<Instant>, now: Instant) -> bool {
    let is_due = last_at.is_none_or(|at| now >= at + REVIEW_INTERVAL);
    if is_due {
        *last_at = Some(now);
    }
    is_due
}
