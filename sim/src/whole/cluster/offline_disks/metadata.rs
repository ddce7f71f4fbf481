//! Faults that damage a stopped node's metadata, and the check that the node repairs them at its start (O92).

use super::data_dir::DataDirFiles;
use super::files::LogFiles;
use crate::shared::check::quorum::QuorumReplicaSnapshot;
use crate::shared::rng::Rng;
use crate::whole::cluster::SimCluster;
use crate::whole::machine::SimMachine;
use highwater_core::quorum::ReplicaKey;
use std::io;
use std::sync::atomic::Ordering::Relaxed;

/// A way in which a stopped node's metadata are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetadataEdit {
    DamageBatch,
    DamageSnapshot,
    RemoveLog,
    DamageVote,
}

/// What must hold once a node with damaged metadata has started.
#[derive(Debug)]
pub(super) struct ExpectedRepair {
    index: usize,
    /// The identity in the quorum that the node must have given up, if it is known.
    former_key: Option<ReplicaKey>,
    /// The number of metadata logs that the node must have set aside.
    quarantined_count: usize,
}

pub(super) fn quorum_state(machine: &SimMachine) -> Option<QuorumReplicaSnapshot> {
    QuorumReplicaSnapshot::capture(machine.node()?)
}

impl ExpectedRepair {
    /// Checks the repair and returns `true` if the node is running.
    pub(super) fn check_if_started(&self, cluster: &SimCluster) -> bool {
        let machine = &cluster.machines[self.index];
        let Some(node) = machine.node() else { return false };
        let key = quorum_state(machine).map(|quorum| quorum.key);
        let quarantined_count = DataDirFiles(machine.disk()).quarantined_metadata_count();
        let repairs = node.shell().integrity.damaged_ranges.load(Relaxed);
        if key == self.former_key || quarantined_count != self.quarantined_count || repairs == 0 {
            let description = format_args!(
                "a node with damaged metadata starts as {key:?}, with {quarantined_count} logs set aside and \
                 {repairs} repairs counted: {self:?}"
            );
            cluster.world.history().report_violation("O92", description);
        }
        true
    }
}

impl SimCluster {
    /// Applies `edit` to the stopped node at `index`, whose identity in the quorum was `former_key`. Returns
    /// `None` if the node need not repair anything, because an older snapshot may replace a damaged one.
    pub(super) fn damage_metadata(
        &mut self,
        index: usize,
        edit: MetadataEdit,
        former_key: Option<ReplicaKey>,
        rng: &mut Rng,
    ) -> io::Result<Option<ExpectedRepair>> {
        let machine = &self.machines[index];
        let data_dir = DataDirFiles(machine.disk());
        let log = LogFiles::of_metadata(machine.disk());
        match edit {
            MetadataEdit::DamageBatch => log.damage_replayed_batch(rng)?,
            MetadataEdit::DamageSnapshot => log.damage_snapshot(rng)?,
            MetadataEdit::RemoveLog => log.remove()?,
            MetadataEdit::DamageVote => data_dir.damage_vote(rng)?,
        }
        self.budget.record_metadata_damage(machine.id());
        let quarantined_count =
            data_dir.quarantined_metadata_count() + usize::from(edit != MetadataEdit::DamageVote);
        let repair = ExpectedRepair { index, former_key, quarantined_count };
        Ok((edit != MetadataEdit::DamageSnapshot).then_some(repair))
    }

    /// Allows the loss of another vote once all nodes agree that each of them is a voter.
    pub(super) fn release_voter_budget(&mut self) {
        if !self.budget.has_lost_voter() || self.budget.is_used() {
            return;
        }
        let Some(states) = self.machines.iter().map(quorum_state).collect::<Option<Vec<_>>>() else { return };
        let lists_all = |state: &QuorumReplicaSnapshot| {
            state.voters.iter().all(|voters| states.iter().all(|other| voters.contains(other.key)))
        };
        if states.iter().all(lists_all) {
            self.budget.record_voters_restored();
        }
    }

    /// Whether the entire metadata log of the node at `index` is committed, and every other node has synced it.
    /// The quorum then relies on nothing that only this node has acknowledged.
    pub(super) fn is_metadata_on_all_other_nodes(&self, index: usize) -> bool {
        let Some(local) = quorum_state(&self.machines[index]) else { return false };
        let has_all = |other: QuorumReplicaSnapshot| other.high_watermark.min(other.durable_end) >= local.end;
        local.high_watermark == local.end
            && self.machines.iter().all(|machine| quorum_state(machine).is_some_and(has_all))
    }
}
