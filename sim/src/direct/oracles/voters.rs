//! Checks the controller's own changes of voters: each has a cause and keeps the quorum's size (O110), and the
//! quorum has its voters once the faults have ended (O111).

use crate::direct::node::Node;
use crate::direct::world::SimWorld;
use highwater_core::cell::quorum::QuorumCell;
use highwater_core::config::ConfigMap;
use highwater_core::healing::{HealingMode, HealingPolicy};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_core::voters::{VoteChoice, VoterTransition};

/// A violation of O110 or O111.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VoterViolation {
    #[error("the controller starts {0:?} without a cause, under {1:?}")]
    NoCause(VoterTransition, HealingPolicy),
    #[error("node {0} becomes a voter although an operator has removed its vote")]
    OptOutIgnored(BrokerId),
    #[error("voter {0} is removed without a successor or an opt-out")]
    NoSuccessor(BrokerId),
    #[error("no controller is active")]
    NoController,
    #[error("{0:?} does not end")]
    Unfinished(VoterTransition),
    #[error("the quorum has {actual} voters instead of {expected}")]
    WrongSize { actual: usize, expected: usize },
}

/// The voters as the active controller had them after one of its steps.
#[derive(Debug)]
struct VoterSnapshot {
    voters: SortedSet<BrokerId>,
    transition: Option<VoterTransition>,
}

/// Checks O110 during one incarnation of a node.
#[derive(Debug)]
pub(crate) struct VoterObserver {
    /// `None` unless the node was the active controller after its previous step.
    previous: Option<VoterSnapshot>,
    /// The last time at which the node's committed metadata listed each broker as active.
    active_at: SortedMap<BrokerId, Instant>,
}

impl VoterObserver {
    pub(crate) const fn new() -> Self {
        Self { previous: None, active_at: SortedMap::new() }
    }

    pub(crate) fn observe_step<T, V>(
        &mut self,
        now: Instant,
        cell: &QuorumCell<T, V>,
        settings: &ConfigMap,
    ) -> Result<(), VoterViolation> {
        let active = cell.controller().image().brokers().filter(|(_, broker)| broker.is_active());
        self.active_at.extend(active.map(|(id, _)| (id, now)));
        let image = cell.controller().latest();
        let previous = self.previous.take();
        if !cell.quorum().is_active() || !image.supports_redundancy() {
            return Ok(());
        }
        let voters = cell.quorum().voters().keys().map(|key| key.id).collect();
        let current = VoterSnapshot { voters, transition: image.membership().transition };
        if let Some(previous) = previous {
            check_change(image, &previous, &current)?;
            if let (None, Some(started)) = (previous.transition, current.transition) {
                let policy = image.healing_policy(cell.quorum().local_key().id, settings);
                if !self.has_cause(now, image, policy, &current.voters, started) {
                    return Err(VoterViolation::NoCause(started, policy));
                }
            }
        }
        self.previous = Some(current);
        Ok(())
    }

    fn has_cause(
        &self,
        now: Instant,
        image: &MetadataImage,
        policy: HealingPolicy,
        voters: &SortedSet<BrokerId>,
        transition: VoterTransition,
    ) -> bool {
        let is_overdue = |id| self.active_at.get(&id).is_none_or(|at| now.since(*at) >= policy.delay);
        let shares_rack = |id| {
            let rack = image.node_rack(id);
            rack.is_some() && voters.iter().any(|other| *other != id && image.node_rack(*other) == rack)
        };
        let is_needed = transition.remove.map_or(voters.len() < 3, |old| is_overdue(old) || shares_rack(old));
        policy.mode == HealingMode::On && is_needed
    }
}

/// Checks the voters that one step has added or removed. A vote that moves to a node's new disk is exempt.
fn check_change(
    image: &MetadataImage,
    previous: &VoterSnapshot,
    current: &VoterSnapshot,
) -> Result<(), VoterViolation> {
    let is_excluded = |id: BrokerId| image.membership().choice(id) == Some(VoteChoice::Excluded);
    let keeps_disk = |id: &&BrokerId| !image.is_pending_voter(**id);
    if let Some(id) =
        current.voters.difference(&previous.voters).filter(keeps_disk).find(|id| is_excluded(**id))
    {
        return Err(VoterViolation::OptOutIgnored(*id));
    }
    let size = current.voters.len() + image.pending_voters().count();
    let was_surplus = current.transition.is_some_and(|transition| size >= transition.initial_size);
    match previous.voters.difference(&current.voters).filter(keeps_disk).find(|id| !is_excluded(**id)) {
        Some(id) if !was_surplus => Err(VoterViolation::NoSuccessor(*id)),
        _ => Ok(()),
    }
}

/// Checks O111 while all nodes run: no change is in progress, and the quorum has its initial size or has grown
/// to three voters, unless an operator has changed it.
pub(crate) fn check_settled(world: &SimWorld) -> Result<(), VoterViolation> {
    let is_active = |node: &&Node| node.meta().is_some_and(|meta| meta.quorum().is_active());
    let Some(node) = world.nodes.iter().find(is_active) else {
        return Err(VoterViolation::NoController);
    };
    let meta = node.meta().expect("the controller is running");
    let image = meta.controller().latest();
    if let Some(transition) = image.membership().transition {
        return Err(VoterViolation::Unfinished(transition));
    }
    let config = &node.meta_disk().config;
    let voters = meta.quorum().voters();
    let is_healing =
        image.healing_policy(meta.quorum().local_key().id, &config.settings).mode == HealingMode::On;
    let has_operator_choice =
        image.membership().choices.values().any(|choice| *choice != VoteChoice::Promoted);
    let expected =
        if is_healing && world.nodes.len() >= 3 { config.voters.len().max(3) } else { config.voters.len() };
    if voters.len() != expected && !has_operator_choice {
        return Err(VoterViolation::WrongSize { actual: voters.len(), expected });
    }
    Ok(())
}
