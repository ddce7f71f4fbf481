//! Disasters: faults beyond the [fault budget](super::budget), injected at the end of a run. They destroy the
//! last good copy of some data, which exercises the last-resort recovery code.
//!
//! O62: records may be lost in a disaster. But the cluster must report the loss, lose no more than the fault
//! destroyed, serve all other records, and accept new records.

use super::disaster_run::DisasterRun;
use super::{SimCluster, oracle_state};
use crate::shared::rng::Rng;
use crate::shared::scenario::DisasterKind;
use crate::shared::tier::StoreOutage;
use crate::whole::client_host::ClientHost;
use crate::whole::machine::{CrashKind, SimMachine};
use highwater_core::coordinator::partition_for;
use highwater_protocol::Uuid;
use std::sync::atomic::Ordering::Relaxed;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The wait, in milliseconds, before a log is corrupted. It is long enough for a flush and a checkpoint,
/// because corruption after the recovery point would look like a torn write.
pub(super) const CHECKPOINT_MS: u64 = 500;

impl SimCluster {
    /// Injects `disaster` into a healthy cluster whose clients have finished, and checks the recovery.
    /// `LostLeader` and `UnregisteredLeader` need a metadata quorum that survives the loss of a node; without
    /// one, `DamagedRecords` runs instead. Returns `None` if the scenario ends early, after a violation or
    /// because a precondition does not hold.
    pub(super) async fn run_disaster(
        &mut self,
        disaster: DisasterKind,
        clients: &ClientHost,
        rng: Rng,
    ) -> Option<()> {
        let mut disaster_run = DisasterRun { cluster: self, clients, rng };
        match disaster {
            DisasterKind::LostLeader if disaster_run.cluster.can_lose_a_node() => {
                disaster_run.lose_leader().await
            }
            DisasterKind::UnregisteredLeader if disaster_run.cluster.can_lose_a_node() => {
                disaster_run.unregister_leader().await
            }
            DisasterKind::DamagedRecords | DisasterKind::LostLeader | DisasterKind::UnregisteredLeader => {
                disaster_run.damage_records().await
            }
            DisasterKind::LongestLog => disaster_run.elect_longest_log().await,
            DisasterKind::RolledBackLeader => disaster_run.roll_back_last_replica().await,
            DisasterKind::UnmountedDisk => disaster_run.start_without_disk().await,
            DisasterKind::DamagedOffsets => disaster_run.damage_offsets().await,
            DisasterKind::Blackout => disaster_run.blackout().await,
            DisasterKind::LostLastCopy => disaster_run.lose_last_copy_in_every_way().await,
            DisasterKind::LostMarker => disaster_run.audit_lost_marker().await,
            DisasterKind::FailedRemoval => disaster_run.audit_failed_removal().await,
            DisasterKind::DamagedDerivedFiles => disaster_run.audit_derived_files().await,
            DisasterKind::RepeatedDamage => disaster_run.audit_quarantine().await,
            DisasterKind::FullDisk => disaster_run.audit_full_disk_in_every_way().await,
            DisasterKind::StalledDisk => disaster_run.audit_stalled_disk().await,
            DisasterKind::SearchDuringStall => disaster_run.audit_search_during_stall().await,
            DisasterKind::DuplicateNodeId => disaster_run.audit_duplicate_node_id().await,
            DisasterKind::ClonedNode => disaster_run.audit_cloned_node().await,
            DisasterKind::WrongClock => disaster_run.audit_wrong_clock().await,
            DisasterKind::FirewalledNode => disaster_run.audit_firewalled_node().await,
        }
    }
}

impl DisasterRun<'_> {
    /// Corrupts a batch on a partition's leader, and checks that the loss is reported and that all other
    /// records survive. Some runs have a second replica, which is offline during the corruption. Unless the
    /// batch's header was hit, that replica's intact copy must then repair the leader's log.
    async fn damage_records(&mut self) -> Option<()> {
        let replicas = if self.cluster.can_lose_a_node() && self.rng.happens(500) { 2 } else { 1 };
        // The upload must encounter the corruption, so keep the records on disk until then.
        self.set_store_outage(Some(StoreOutage::Unreachable));
        let (disaster_client, indexes) = self.create_topic(replicas, true).await?;
        let key = disaster_client.topic.key(0);
        let offset = *self.rng.pick(&disaster_client.acked.keys().copied().collect::<Vec<_>>());
        if let Some(follower) = indexes.get(1) {
            self.cluster.stop(*follower).await;
        }
        let disaster_client = self.run_client(disaster_client.write(5)).await?;
        self.cluster.run_for(CHECKPOINT_MS).await;
        let is_in_header = self.rng.happens(300);
        let may_be_lost = self.corrupt_batch(indexes[0], key, offset, is_in_header).await?;

        let disaster_client = self.run_client(disaster_client.write(3)).await?;
        let mut disaster_client = self.expect_loss_reported(disaster_client, &may_be_lost).await?;
        self.expect_damage_reported(indexes[0], key)?;
        if self.cluster.world.store().is_some() {
            self.set_store_outage(None);
            self.cluster.run_for(1500).await;
            disaster_client = self.expect_loss_reported(disaster_client, &may_be_lost).await?;
        }

        let Some(&follower) = indexes.get(1) else { return Some(()) };
        // The rest of a corrupted segment may be newer than the follower's log.
        if !is_in_header {
            self.cluster.start(follower).await;
            self.cluster.await_health().await;
            let (disaster_client, surviving) = self.run_client(disaster_client.read()).await?;
            self.expect_other_records_intact(&disaster_client, &surviving, &(0..0))?;
        }
        Some(())
    }

    /// Corrupts one group's offset commit. Checks that the coordinator loses only that commit, and retains the
    /// commits before and after it.
    async fn damage_offsets(&mut self) -> Option<()> {
        let (disaster_client, indexes) = self.create_topic(1, true).await?;
        let (index, image) = (indexes[0], self.cluster.newest_image()?);
        let topic = image.topic(OFFSETS_TOPIC)?;
        let key = (Uuid(topic.id.0), 0);
        let names = (0..).map(|number| format!("group-salvaged-{number}"));
        let groups: Vec<_> =
            names.filter(|name| partition_for(name, topic.partition_count()).0 == 0).take(5).collect();
        let disaster_client = self
            .run_client(
                disaster_client.reduce_to_one_replica((OFFSETS_TOPIC, 0), self.cluster.machines[index].id()),
            )
            .await?;
        let disaster_client = self.run_client(disaster_client.commit(groups[..3].to_vec())).await?;
        let last = self.replica(index, key)?.inspect(|_, log| log.end().0 - 1).ok()?;
        let disaster_client = self.run_client(disaster_client.commit(groups[3..].to_vec())).await?;
        self.cluster.run_for(CHECKPOINT_MS).await;
        if self.partition_state(key)?.replicas.len() > 1 {
            return None;
        }
        self.corrupt_batch(index, key, last, false).await?;

        let (disaster_client, groups_without_offset) =
            self.run_client(disaster_client.groups_without_offset(groups.clone())).await?;
        let description = format_args!(
            "only the commit of {} is damaged, but {groups_without_offset:?} have lost theirs",
            groups[2]
        );
        self.check(groups_without_offset.iter().all(|group| *group == groups[2]), description)?;
        self.expect_damage_reported(index, key)?;
        self.run_client(disaster_client.commit(groups_without_offset)).await.map(drop)
    }

    fn unclean_elections(&self) -> u64 {
        let nodes = self.cluster.machines.iter().filter_map(SimMachine::node);
        nodes.map(|node| node.counters().unclean_elections.load(Relaxed)).sum()
    }

    /// Tests an unclean election on a partition with two replicas. Stops the follower, writes more records,
    /// kills the leader and restarts the follower. Checks that the follower leads only after an operator
    /// triggers an unclean election, and that the old leader then truncates the records that were lost.
    async fn lose_leader(&mut self) -> Option<()> {
        let (disaster_client, indexes) = self.create_topic(2, false).await?;
        let (leader, follower, key) = (indexes[0], indexes[1], disaster_client.topic.key(0));
        let copied = disaster_client.acked.last_key_value()?.0 + 1;
        self.cluster.stop(follower).await;
        let mut disaster_client = self.run_client(disaster_client.write(5)).await?;
        self.wait_for_uploads().await;
        self.cluster.crash(leader, CrashKind::Kill);
        self.cluster.start(follower).await;
        self.cluster.run_for(5000).await;
        let state = self.partition_state(key)?;
        let is_led_by_follower = state.leader.is_some_and(|id| id.0 == self.cluster.machines[follower].id());
        self.check(
            !is_led_by_follower,
            format_args!("a replica that lacks records leads without an unclean election: {state:?}"),
        )?;
        if state.leader.is_some() {
            return None;
        }

        let elections_before = self.unclean_elections();
        if self.rng.happens(500) {
            disaster_client =
                self.run_client(disaster_client.unregister(self.cluster.machines[leader].id())).await?;
        }
        // Records in the object store are not lost.
        let uploaded = self.tiered_pointer(key).map_or(0, |pointer| pointer.end.0);
        disaster_client.acked.split_off(&copied.max(uploaded));
        let disaster_client = self.run_client(disaster_client.elect_unclean()).await?;
        self.check(self.unclean_elections() > elections_before, "no node has counted an unclean election")?;
        let disaster_client = self.run_client(disaster_client.write(3)).await?;
        self.cluster.start(leader).await;
        self.expect_recovery(disaster_client).await
    }

    /// Unregisters a running leader. Checks that nothing is lost: the broker gives up its lease, another
    /// replica leads, and a restart registers the broker again.
    async fn unregister_leader(&mut self) -> Option<()> {
        let (disaster_client, indexes) = self.create_topic(3, false).await?;
        let (index, id) = (indexes[0], self.cluster.machines[indexes[0]].id());
        if !oracle_state::has_other_in_sync_replicas(
            &self.cluster.machines,
            &*self.cluster.newest_image()?,
            id,
        ) {
            return None;
        }
        let disaster_client = self.run_client(disaster_client.unregister(id)).await?;
        self.cluster.run_for(3000).await;
        let has_lease = self.cluster.machines[index].node().is_some_and(|node| node.membership().has_lease());
        self.check(!has_lease, format_args!("broker {id} is not registered, but holds a lease"))?;
        let disaster_client = self.run_client(disaster_client.write(3)).await?;
        self.cluster.crash_if_running(index, CrashKind::Kill);
        self.cluster.start(index).await;
        self.expect_recovery(disaster_client).await
    }

    /// Injects a power loss on all nodes at once. Checks that the remaining log is a prefix of what was
    /// written, includes all uploaded and durably acknowledged records, and that a consumer that had read
    /// further can detect the truncation.
    async fn blackout(&mut self) -> Option<()> {
        let (mut disaster_client, _) = self.create_topic(self.cluster.len().min(3), false).await?;
        let key = disaster_client.topic.key(0);
        self.wait_for_uploads().await;
        let epoch = self.partition_state(key)?.leader_epoch;
        let uploaded = self.tiered_pointer(key).map_or(0, |pointer| pointer.end.0);
        self.cluster.world.history().is_over_budget = true;
        for index in 0..self.cluster.len() {
            self.cluster.crash(index, CrashKind::PowerLoss);
        }
        for index in 0..self.cluster.len() {
            self.cluster.start(index).await;
        }
        self.cluster.await_health().await;
        let acked = std::mem::take(&mut disaster_client.acked);
        let (mut disaster_client, surviving) = self.run_client(disaster_client.read()).await?;
        let end = surviving.values.last_key_value().map_or(0, |(offset, _)| offset + 1);
        self.check(
            end >= uploaded,
            format_args!("the store has the records up to {uploaded}, but the log ends at {end}"),
        )?;
        disaster_client.acked = acked;
        let lost = disaster_client.acked.split_off(&end);
        self.check(
            lost.is_empty() || !self.cluster.world.is_durable,
            "durably acknowledged records are lost",
        )?;

        let disaster_client = self.run_client(disaster_client.write(3)).await?;
        let (disaster_client, epoch_end) = self.run_client(disaster_client.end_of_epoch(epoch.0)).await?;
        let description = format_args!(
            "the records from offset {end} on are lost, but epoch {epoch} is reported to end at {epoch_end}"
        );
        self.check(lost.is_empty() || epoch_end <= end, description)?;
        self.expect_recovery(disaster_client).await
    }
}
