//! Validates and records a leader's compare-and-set update of its partition's manifest pointer, which locates
//! the partition's data in the object store.

use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::peer::BrokerRejection;
use crate::metadata::records::Record;
use crate::sorted::SortedSet;
use crate::tier::{ManifestPointer, PointerProposal};

impl Controller {
    /// Plans the updates that a leader proposes to its partitions' manifest pointers, which locate their data
    /// in the object store. Each proposal is accepted or ignored independently. Among other checks, it must
    /// come from the current leader in its current epoch, and increment the pointer's version by one. The reply
    /// does not list the accepted updates; the leader sees them in the metadata.
    pub fn plan_pointers(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        broker_epoch: BrokerEpoch,
        proposals: &[PointerProposal],
    ) -> Plan<Result<(), BrokerRejection>> {
        if let Err(reason) = self.check_epoch(sender, broker_epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        let mut seen = SortedSet::new();
        let mut records = Vec::new();
        for proposal in proposals {
            if self.should_accept_pointer(context, sender, proposal) && seen.insert(proposal.partition) {
                records.push(Record::Pointer { partition: proposal.partition, pointer: proposal.pointer });
            }
        }
        Plan { records, response: Ok(()) }
    }

    fn should_accept_pointer(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        proposal: &PointerProposal,
    ) -> bool {
        let PointerProposal { partition, leader_epoch, pointer } = proposal;
        let Some(state) = self.latest.partition(*partition) else { return false };
        if !self.latest.supports_pointers() || !pointer.is_consistent() {
            return false;
        }
        let before = self.latest.pointer(*partition).unwrap_or(&ManifestPointer::NONE);
        if pointer.is_tiered() && !before.is_tiered() {
            // The leader may not know yet that the topic's settings have changed.
            let config = self.latest.topic_config(context.node, context.static_config, partition.topic_id);
            if !config.is_tiered() {
                return false;
            }
        }
        // Garbage collection assumes that, once the store's ownership has moved to a new generation, no pointer
        // starts to refer to an object of an earlier generation.
        let new_manifest = pointer.manifest.filter(|_| pointer.manifest != before.manifest);
        if new_manifest
            .is_some_and(|id| !guard!(SweepHoldsClaim, id.generation >= self.latest.restored_generation()))
        {
            return false;
        }
        let is_leader = state.leader == Some(sender) && state.leader_epoch == *leader_epoch;
        guard!(PointerLeaderEpoch, is_leader) && guard!(PointerVersion, pointer.version == before.version + 1)
    }
}
