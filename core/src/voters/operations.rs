//! The operations with which commands record an intent that Kafka's requests cannot express.

use super::membership::{Membership, VoteChoice};
use crate::cluster_control::{ControlOperation, ControlTarget};
use crate::ids::BrokerId;
use crate::metadata::{MetadataImage, Plan};
use crate::quorum::VoterSet;
use serde::{Deserialize, Serialize};

/// A change to the stored state of one node. Each action is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembershipAction {
    /// Records [`VoteChoice::Pinned`].
    Pin,
    /// Records [`VoteChoice::Excluded`].
    Exclude,
    /// Stops placing replicas on the node, and has the controller hand its vote over.
    Decommission,
    /// Reverts `Decommission`.
    CancelDecommission,
    /// Removes the state of a stopped dedicated controller, as UnregisterBroker does for a broker.
    Forget,
}

/// Applies an action to a node. The output is `false`, and nothing is stored, if the cluster has no such node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AlterMembership {
    pub node: BrokerId,
    pub action: MembershipAction,
}

impl ControlOperation for AlterMembership {
    const NAME: &'static str = "alter-membership";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    type Output = bool;

    fn is_read_only(&self) -> bool {
        false
    }
}

impl AlterMembership {
    /// Plans the operation against the controller's latest `image`.
    pub fn plan(self, image: &MetadataImage, voters: &VoterSet) -> Plan<bool> {
        let node = self.node;
        let is_known = image.broker(node).is_some()
            || image.dedicated_controller(node).is_some()
            || voters.get(node).is_some()
            || image.is_pending_voter(node)
            || image.membership().choice(node).is_some()
            || image.is_decommissioning(node);
        let record = if is_known { image.update_membership(|state| self.apply(state)) } else { None };
        Plan { records: record.into_iter().collect(), response: is_known }
    }

    fn apply(self, membership: &mut Membership) {
        let node = self.node;
        match self.action {
            MembershipAction::Pin => {
                membership.choices.insert(node, VoteChoice::Pinned);
                // `undrain` cancels the decommissioning of a broker, but does not apply to a controller.
                if membership.controllers.contains_key(&node) {
                    membership.decommissioning.remove(&node);
                }
            }
            // The removal is a step of the decommissioning, and must not outlast its cancellation.
            MembershipAction::Exclude if membership.decommissioning.contains(&node) => {}
            MembershipAction::Exclude => {
                membership.choices.insert(node, VoteChoice::Excluded);
            }
            MembershipAction::Decommission => {
                membership.decommissioning.insert(node);
                if membership.choice(node) == Some(VoteChoice::Pinned) {
                    membership.choices.remove(&node);
                }
            }
            MembershipAction::CancelDecommission => {
                membership.decommissioning.remove(&node);
            }
            MembershipAction::Forget => membership.forget(node),
        }
    }
}

/// Queries whether the controller is still handing over the vote of a node that is being decommissioned. Once
/// the output is `false`, the node either has no vote or gets no successor, and the controller has led long
/// enough to know which nodes run.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct IsVoteMoving {
    pub node: BrokerId,
}

impl ControlOperation for IsVoteMoving {
    const NAME: &'static str = "is-vote-moving";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    type Output = bool;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// Queries which nodes are leaving service, and which voters could not hand their votes over.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DescribeDepartures;

/// The output of [`DescribeDepartures`]. It includes the nodes that are down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departures {
    /// The nodes that are drained for maintenance.
    pub drained: Vec<BrokerId>,
    /// The nodes whose decommissioning has begun.
    pub decommissioning: Vec<BrokerId>,
    /// The voters whose vote no other node can take now.
    pub voters_without_successor: Vec<BrokerId>,
    /// The settings that would become less safe if a broker were unregistered.
    #[serde(default)]
    pub upheld_settings: Vec<crate::metadata::UpheldSetting>,
}

impl ControlOperation for DescribeDepartures {
    const NAME: &'static str = "describe-departures";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    type Output = Departures;

    fn is_read_only(&self) -> bool {
        true
    }
}
