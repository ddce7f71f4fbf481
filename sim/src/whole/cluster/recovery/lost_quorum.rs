//! The endings that recover a quorum from one survivor, whose metadata are current, lag or are damaged, and the
//! ending in which the command must refuse.

use super::clients::Ledger;
use super::procedure::{Recovery, partitions};
use super::stored_metadata::{MetadataDamage, StoredMetadata};
use super::{ELECTION_MS, RecoveryRun, disk};
use crate::shared::disk::SimDisk;
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::machine::SimMachine;
use crate::whole::store::partition_key;
use highwater_broker::controller::rescue::RescueError;
use highwater_broker::controller::rescue_command::{RescueCommandError, RescueMode};
use highwater_core::ids::Offset;
use highwater_core::metadata::is_internal;
use highwater_core::quorum::ReplicaKey;
use highwater_core::quorum::recovery_source::{CopyStatus, UnknownCause};

impl SimCluster {
    /// Whether a running node at one of `indexes` leads a quorum.
    pub(super) fn has_quorum_leader(&self, indexes: &[usize]) -> bool {
        let mut nodes = indexes.iter().filter_map(|index| self.machines[*index].node());
        nodes.any(|node| node.controller().active_controller() == Some(node.id()))
    }
}

impl RecoveryRun<'_> {
    /// Empties the disks of a majority of the voters. They restart at once, as under an orchestrator, and must elect
    /// no leader, neither with the survivor nor among themselves. Neither a running empty node nor one that has
    /// founded a cluster of its own may prevent the recovery.
    pub(super) async fn lose_quorum(&mut self) -> Option<()> {
        let index = self.pick_node();
        // The store's oracles expect every partition to retain its records.
        let has_all = partitions(&self.image()).all(|(_, _, state)| state.replicas.contains(&self.id(index)));
        let ledger = self.prepare_voters(has_all || self.has_no_store()).await?;
        let lost = self.kill_others(index);
        self.kill(index);
        let wiped = self.wipe_others(index, self.cluster.len() / 2 + 1);
        for other in wiped.iter().chain([&index]) {
            self.cluster.start(*other).await;
        }
        let all = self.all_nodes();
        self.expect_throughout("O90", "empty disks elect no leader", ELECTION_MS, |cluster| {
            !cluster.has_quorum_leader(&all)
        })
        .await?;
        self.expect_nothing_to_recover(wiped[0]).await?;
        self.stop_or_kill(index).await;
        self.dry_run(index, &self.inspect(index, &self.disk(index))).await?;
        // An empty node would join the foreign cluster.
        wiped.iter().for_each(|other| self.kill(*other));
        let foreign = wiped[0];
        self.found_foreign_cluster(foreign).await;
        let recovery = Recovery { wiped, ..self.recover_intact(index, lost).await? };
        self.discard_foreign_cluster(foreign);
        self.start_survivor(&recovery).await?;
        self.complete_recovery(&recovery, ledger).await
    }

    /// Checks that the command refuses an empty disk, and a copy of the disk at `index`, which has no metadata.
    pub(super) async fn expect_nothing_to_recover(&self, index: usize) -> Option<()> {
        let empty = SimDisk::new(0);
        let result = self.run_command(index, &empty, RescueMode::Force).await.result;
        let is_refused = matches!(result, Err(RescueCommandError::NotFormatted(_))) && empty.op_count() == 0;
        self.check("O89", is_refused, format_args!("a recovery from an empty disk returns {result:?}"))?;
        let result = self
            .run_without_effect(index, &disk::copy(&self.disk(index), 0), RescueMode::Force)
            .await?
            .result;
        let is_refused = matches!(result, Err(RescueCommandError::Rescue { error: RescueError::Empty, .. }));
        self.check("O89", is_refused, format_args!("a recovery without metadata returns {result:?}"))
    }

    /// Stops the node at `index`, and lets the others issue epochs and producer ids, create a topic, change
    /// settings and acknowledge records without it. Returns the ledger with those records.
    pub(super) async fn fall_behind(&mut self, index: usize, ledger: &Ledger) -> Option<Ledger> {
        self.stop_or_kill(index).await;
        let others = self.nodes_except(index);
        let restarted = *self.rng.pick(&others);
        self.kill(restarted);
        self.cluster.start(restarted).await;
        let key = ledger.topic.key(0);
        let absent = self.id(index);
        self.await_until("L2", "the running nodes are in sync", |cluster| {
            let image = cluster.newest_image().unwrap_or_default();
            let state = oracle_state::partition_state(&image, key);
            cluster.is_active_broker(restarted)
                && state.is_some_and(|state| state.isr.len() == others.len() && !state.isr.contains(&absent))
        })
        .await?;
        let mut later = Ledger { topic: ledger.topic.clone(), acked: ledger.acked.clone() };
        self.write(&mut later).await?;
        self.change_settings(&ledger.topic).await?;
        self.expect_new_producer_id(None).await?;
        self.create_ledger("forgotten", &others).await?;
        // The coordinators also write on their own, for example when a member's session expires.
        let image = self.image();
        let mut history = self.cluster.world.history();
        history.partition(key).is_expendable = true;
        let internal = partitions(&image).filter(|(topic, ..)| is_internal(topic));
        history.restored.extend(internal.map(|(_, id, _)| partition_key(id)));
        Some(later)
    }

    /// Recovers the quorum from a node that has missed changes. Any of the others may return with their disks.
    pub(super) async fn recover_from_lagging_survivor(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(self.has_no_store()).await?;
        let index = self.pick_node();
        let later = self.fall_behind(index, &ledger).await?;
        let lost = self.kill_others(index);
        let wiped = self.wipe_others(index, 0);
        let recovery = Recovery { wiped, ..self.recover_intact(index, lost).await? };
        self.start_survivor(&recovery).await?;
        // A survivor that knows that it has left the ISR waits for a replica with all records.
        let state = oracle_state::partition_state(&recovery.recovered.image, ledger.topic.key(0))?;
        let has_all_records = !state.elr.contains(&self.id(index)) && recovery.wiped.is_empty();
        self.complete_recovery(&recovery, if has_all_records { later } else { ledger }).await
    }

    /// Recovers the quorum from a node with damaged metadata. Before that, the node may start once: alone it must
    /// refuse to run, and in a cluster it sets the damaged log aside.
    pub(super) async fn recover_from_damaged_survivor(&mut self) -> Option<()> {
        let index = self.pick_node();
        let (ledger, from) = self.prepare_for_damage().await?;
        let lost = self.kill_others(index);
        self.cluster.stop(index).await;
        self.audit_damaged_copies(index, &lost).await?;
        // A node that is alone replaces a damaged vote itself.
        let is_alone = self.cluster.len() == 1;
        let kinds = MetadataDamage::ALL.iter().filter(|damage| !is_alone || **damage != MetadataDamage::Vote);
        let damage = **self.rng.pick(&kinds.collect::<Vec<_>>());
        let mut survivor = self.damage(index, &self.disk(index), damage, from);
        if is_alone {
            self.expect_refused_start(index, "recover-quorum").await?;
        } else if self.rng.happens(500) && survivor.metadata.image.offset() > Offset::ZERO {
            self.cluster.start(index).await;
            self.kill(index);
        }
        survivor.data_dir = disk::DataDirSummary::read(&self.disk(index), survivor.id);
        let wiped = self.wipe_others(index, 0);
        let recovery = Recovery { wiped, ..self.recover(index, &survivor, lost).await? };
        // The only voter must repair a damaged vote file, unless that file alone holds its identity.
        let key = ReplicaKey { id: survivor.id, directory_id: survivor.data_dir.directory_id };
        if recovery.recovered.voters.contains(key) && self.rng.happens(400) {
            StoredMetadata::read(&self.disk(index)).damage_vote(&mut self.rng);
        }
        self.forget_damaged_history(&recovery);
        self.start_survivor(&recovery).await?;
        self.complete_recovery(&recovery, ledger).await
    }

    /// Prepares a cluster for damage to its metadata. Returns the ledger, and the offset from which batches may be
    /// damaged without undoing the changes of the run's operators.
    async fn prepare_for_damage(&mut self) -> Option<(Ledger, Offset)> {
        // A node that already retains a damaged copy of a log halts if it has to set that log aside again.
        let has_retained_log = |machine: &SimMachine| !disk::retained_logs(machine.disk()).is_empty();
        let is_suitable = self.has_no_store() && !self.cluster.machines.iter().any(has_retained_log);
        if !is_suitable || !self.cluster.has_voters(&self.all_nodes()) {
            self.start_new_cluster().await?;
        }
        let from = self.image().offset();
        Some((self.prepare_ledger(&self.all_nodes()).await?, from))
    }

    /// Stops expecting the settings and votes that the damage may have destroyed.
    fn forget_damaged_history(&mut self, recovery: &Recovery) {
        if recovery.recovered.image.brokers().next().is_none() {
            self.cluster.world.history().settings.clear();
        }
        self.cluster.oracle_state = oracle_state::OracleState::default();
    }

    /// Interrupts the recovery with a power loss, and repeats it. Most survivors have damaged metadata.
    pub(super) async fn interrupt_recovery(&mut self) -> Option<()> {
        let index = self.pick_node();
        let (ledger, from) = self.prepare_for_damage().await?;
        let lost = self.kill_others(index);
        self.cluster.stop(index).await;
        // A power loss may remove logs that never had a record, so the model must not see those.
        self.cluster.machines[index].remount();
        let survivor = if self.rng.happens(700) {
            let damage = *self.rng.pick(MetadataDamage::ALL);
            self.damage(index, &self.disk(index), damage, from)
        } else {
            self.inspect(index, &self.disk(index))
        };
        self.audit_interruptions(index, &survivor, &lost).await?;
        let operations = self.count_operations(index).await;
        self.disk(index).freeze_after(self.rng.below(operations));
        self.run_command(index, &self.disk(index), RescueMode::Execute).await;
        self.cluster.machines[index].remount();
        self.run_command(index, &self.disk(index), RescueMode::Execute).await;
        let recovered = self.check_recovered_disk(index, &self.disk(index), &survivor, &lost).await?;
        let recovery = Recovery { index, lost, recovered, wiped: self.wipe_others(index, 0) };
        self.forget_damaged_history(&recovery);
        self.start_survivor(&recovery).await?;
        self.complete_recovery(&recovery, ledger).await
    }

    /// Runs the command on a running node, and on a stopped one while the others run or are suspended. It must
    /// refuse each time, and the cluster must continue unchanged.
    pub(super) async fn attempt_needless_recovery(&mut self) -> Option<()> {
        let mut ledger = self.prepare_voters(true).await?;
        let index = self.pick_node();
        let result = self.run_command(index, &self.disk(index), RescueMode::Force).await.result;
        let is_refused = matches!(result, Err(RescueCommandError::InUse { .. }));
        self.check("O89", is_refused, format_args!("a recovery on a running node returns {result:?}"))?;

        self.stop_or_kill(index).await;
        let absent = self.id(index);
        self.await_until("O90", "all nodes report the missing vote", |cluster| {
            let mut nodes = cluster.machines.iter().filter_map(SimMachine::node);
            nodes.all(|node| node.controller().missing_votes().iter().eq([&absent]))
        })
        .await?;
        self.expect_voters_found(index, RescueMode::DryRun).await?;
        let others = self.nodes_except(index);
        let suspended = *self.rng.pick(&others);
        self.cluster.machines[suspended].suspend();
        self.expect_voters_found(index, RescueMode::Execute).await?;
        self.cluster.machines[suspended].resume();

        self.cluster.start(index).await;
        self.cluster.await_health().await;
        let all = self.all_nodes();
        self.await_until("O90", "no vote is missing", |cluster| cluster.has_voters(&all)).await?;
        self.expect_service(&mut ledger, &all).await
    }

    /// Checks that the command refuses on the stopped node at `index`, and names all other nodes as the reason.
    async fn expect_voters_found(&self, index: usize, mode: RescueMode) -> Option<()> {
        let running = |other: usize| {
            let machine = &self.cluster.machines[other];
            (self.id(other), machine.peer_address(), machine.is_suspended())
        };
        let expected: Vec<_> = self.nodes_except(index).into_iter().map(running).collect();
        let outcome = self.run_without_effect(index, &self.disk(index), mode).await?;
        let found: Vec<_> = match &outcome.result {
            Err(RescueCommandError::VotersRunning(nodes)) => nodes.clone(),
            _ => Vec::new(),
        };
        let unidentified = CopyStatus::Unknown(UnknownCause::Unidentified);
        let found =
            found.into_iter().filter_map(|node| Some((node.id, node.address?, node.status == unidentified)));
        let is_refused = found.eq(expected.iter().cloned());
        let reason = outcome.result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let names_all = expected.iter().all(|(_, address, _)| reason.contains(&address.to_string()));
        self.check(
            "O89",
            is_refused && names_all,
            format_args!("{expected:?} run, but {mode:?} returns {outcome:?}"),
        )
    }
}
