//! Disasters: faults beyond the [fault budget](super::budget), injected at the end of a run. They destroy the
//! last good copy of some data, which exercises the last-resort recovery code.
//!
//! O62: records may be lost in a disaster. But the cluster must report the loss, lose no more than the fault
//! destroyed, serve all other records, and accept new records.

use super::{SimCluster, oracle_state};
use crate::shared::check::dump::segment_path;
use crate::shared::rng::Rng;
use crate::shared::tier::{StoreOutage, StoredManifest};
use crate::whole::client::SimClient;
use crate::whole::history::PartitionKey;
use crate::whole::machine::{CrashKind, SimMachine};
use crate::whole::workload::disaster_client::{DisasterClient, SurvivingRecords};
use highwater_broker::partition::Partition;
use highwater_core::batch::HEADER_BYTES;
use highwater_core::coordinator::partition_for;
use highwater_core::metadata::PartitionState;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::Uuid;
use highwater_protocol::topics::TopicRef;
use madsim::runtime::NodeHandle;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The wait, in milliseconds, before a log is corrupted. It is long enough for a flush and a checkpoint,
/// because corruption after the recovery point would look like a torn write.
const CHECKPOINT_MS: u64 = 500;

/// A fault that may lose acknowledged data or otherwise exceeds the usual limits on fault injection. A cluster
/// run can end with one, to exercise last-resort recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisasterKind {
    /// A batch is corrupted on the only in-sync replica.
    DamagedRecords,
    /// A committed offset is corrupted on the only replica of its coordinator's partition.
    DamagedOffsets,
    /// The only in-sync replica crashes, and an operator triggers an unclean election.
    LostLeader,
    /// All machines lose power at once, and with it their unflushed data.
    Blackout,
    /// An operator unregisters a broker that is still running and leads a partition.
    UnregisteredLeader,
}

impl DisasterKind {
    /// All kinds of disaster.
    pub const ALL: [Self; 5] = [
        Self::DamagedRecords,
        Self::DamagedOffsets,
        Self::LostLeader,
        Self::Blackout,
        Self::UnregisteredLeader,
    ];
}

/// The cluster, the clients' host and the random generator for one disaster scenario, a test of recovery from
/// data loss. Its methods identify nodes by their index in the cluster.
struct DisasterRun<'a> {
    cluster: &'a mut SimCluster,
    clients: &'a NodeHandle,
    rng: Rng,
}

impl SimCluster {
    /// Injects `disaster` into a healthy cluster whose clients have finished, and checks the recovery.
    /// `LostLeader` and `UnregisteredLeader` need a metadata quorum that survives the loss of a node; without
    /// one, `DamagedRecords` runs instead. Returns `None` if the scenario ends early, after a violation or
    /// because a precondition does not hold.
    pub(super) async fn run_disaster(
        &mut self,
        disaster: DisasterKind,
        clients: &NodeHandle,
        rng: Rng,
    ) -> Option<()> {
        self.world.record_key_event(format_args!("a disaster: {disaster:?}"));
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
            DisasterKind::DamagedOffsets => disaster_run.damage_offsets().await,
            DisasterKind::Blackout => disaster_run.blackout().await,
        }?;
        self.world.history().totals.disasters += 1;
        Some(())
    }

    /// Deletes one uploaded object of records (a chunk) from the object store after its records have left all
    /// disks, and checks that the cluster reports the loss and continues. Returns `None` if the scenario ends
    /// early.
    pub(super) async fn lose_chunk(&mut self, clients: &NodeHandle, rng: Rng) -> Option<()> {
        self.world.record_key_event("a disaster: a chunk is lost");
        DisasterRun { cluster: self, clients, rng }.lose_chunk().await?;
        self.world.history().totals.disasters += 1;
        Some(())
    }
}

impl DisasterRun<'_> {
    async fn run_client<T: Send + 'static>(
        &mut self,
        step: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        self.cluster.await_task(self.clients.spawn(step)).await?
    }

    fn check(&self, condition: bool, description: impl Display) -> Option<()> {
        if !condition {
            self.cluster.world.history().report_violation("O62", description);
        }
        condition.then_some(())
    }

    /// Creates a single-partition topic on `replicas` consecutive nodes and writes to it. With `should_flush`,
    /// the topic has `flush.messages=1`. Returns the client and the replicas' machine indexes, with the leader
    /// first.
    async fn create_topic(
        &mut self,
        replicas: usize,
        should_flush: bool,
    ) -> Option<(DisasterClient, Vec<usize>)> {
        let (nodes, first) = (self.cluster.len(), self.rng.below(self.cluster.len() as u64) as usize);
        let indexes: Vec<usize> = (0..replicas).map(|step| (first + step) % nodes).collect();
        let brokers = indexes.iter().map(|index| self.cluster.machines[*index].id()).collect();
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "salvager");
        let disaster_client = self.run_client(DisasterClient::create(client, brokers, should_flush)).await?;
        self.cluster.world.history().partition(disaster_client.topic.key(0)).is_expendable = true;
        Some((self.run_client(disaster_client.write(15)).await?, indexes))
    }

    fn replica(
        &self,
        machine_index: usize,
        (topic, partition_index): PartitionKey,
    ) -> Option<Arc<Partition>> {
        self.cluster.machines[machine_index]
            .node()?
            .partition_table()
            .find(TopicRef::Id(topic), partition_index)
            .ok()
    }

    fn partition_state(&self, key: PartitionKey) -> Option<PartitionState> {
        oracle_state::partition_state(&*self.cluster.newest_image()?, key).cloned()
    }

    /// Returns the partition's manifest pointer, the metadata entry that describes its uploaded records.
    /// Returns `None` unless the partition is tiered, which means that its replicas rely on the object store.
    fn tiered_pointer(&self, key: PartitionKey) -> Option<ManifestPointer> {
        self.cluster
            .newest_image()?
            .pointer(oracle_state::topic_partition_of(key))
            .copied()
            .filter(ManifestPointer::is_tiered)
    }

    /// If the run has an object store, waits a random time so that some of the records are uploaded.
    async fn wait_for_uploads(&mut self) {
        if self.cluster.world.store().is_some() {
            self.cluster.run_for(self.rng.within(0, 900)).await;
        }
    }

    fn set_store_outage(&self, outage: Option<StoreOutage>) {
        if let Some(store) = self.cluster.world.store() {
            store.model.lock().set_outage(None, outage);
        }
    }

    /// Flips a bit of the batch at `offset`, and restarts the node so that it reads from the disk. Returns the
    /// offsets that may be lost: those of the batch, or of its entire segment if the bit is in the header.
    async fn corrupt_batch(
        &mut self,
        index: usize,
        key: PartitionKey,
        offset: i64,
        is_in_header: bool,
    ) -> Option<Range<i64>> {
        let found = self.replica(index, key)?.inspect(|_, log| {
            let batch = log.batches_from(highwater_core::ids::Offset(offset)).next()?.ok()?;
            let segment = log.segments().rfind(|segment| segment.base <= batch.header.base_offset)?;
            Some((segment_path(log, segment.base), segment.base.0..segment.end.0, batch))
        });
        let (path, segment, batch) = found.ok()??;
        let records_at = batch.position + HEADER_BYTES as u64;
        let (bytes, offsets) = match is_in_header {
            true => (batch.position..records_at, segment),
            false => (records_at..batch.end(), batch.header.base_offset.0..batch.header.next_offset().0),
        };
        let (byte, bit) = (self.rng.within(bytes.start, bytes.end - 1), self.rng.below(8) as u32);
        self.cluster.flip_bit(index, key, &path, (byte, bit))?;
        self.cluster.crash(index, CrashKind::Kill);
        self.cluster.start(index).await;
        Some(offsets)
    }

    /// Checks that `surviving` contains every record that was acknowledged to `disaster_client`, unchanged.
    /// Only records with offsets in `may_be_lost` may be missing. Otherwise reports O62 and returns `None`.
    fn expect_other_records_intact(
        &self,
        disaster_client: &DisasterClient,
        surviving: &SurvivingRecords,
        may_be_lost: &Range<i64>,
    ) -> Option<()> {
        for (offset, value) in disaster_client.acked.iter() {
            let found = surviving.values.get(offset);
            let is_lost = found.is_none() && may_be_lost.contains(offset);
            let description =
                format_args!("offset {offset} is {found:?}, but only {may_be_lost:?} may be lost");
            self.check(found == Some(value) || is_lost, description)?;
        }
        Some(())
    }

    fn expect_damage_reported(&self, index: usize, key: PartitionKey) -> Option<()> {
        let partition = self.replica(index, key)?;
        let lost = self.cluster.machines[index].node()?.shell().integrity.lost_ranges();
        let description = format_args!(
            "records of {} are lost, but the node's metrics do not report it",
            partition.topic()
        );
        self.check(lost.iter().any(|(id, _)| *id == partition.id()), description)
    }

    /// Reads the topic, and checks that all acknowledged records outside `may_be_lost` are intact, and that the
    /// reader is notified of every acknowledged record that it does not receive. Returns the client, or `None`
    /// after a violation.
    async fn expect_loss_reported(
        &mut self,
        disaster_client: DisasterClient,
        may_be_lost: &Range<i64>,
    ) -> Option<DisasterClient> {
        let (disaster_client, surviving) = self.run_client(disaster_client.read()).await?;
        self.expect_other_records_intact(&disaster_client, &surviving, may_be_lost)?;
        let is_accounted_for = |offset: &i64| {
            surviving.values.contains_key(offset) || surviving.lost.iter().any(|lost| lost.contains(offset))
        };
        self.check(
            disaster_client.acked.keys().all(is_accounted_for),
            "a reader skips a lost record without being notified",
        )?;
        Some(disaster_client)
    }

    /// Deletes one uploaded object of records (a chunk) from the object store. Checks that readers are notified
    /// of the lost offsets and receive all other records, and that uploads continue.
    async fn lose_chunk(&mut self) -> Option<()> {
        let (disaster_client, _) = self.create_topic(self.cluster.len().min(3), false).await?;
        let disaster_client = self.run_client(disaster_client.write(30)).await?;
        self.cluster.run_for(1500).await;
        let (world, key) = (self.cluster.world.clone(), disaster_client.topic.key(0));
        let (id, pointer) = (oracle_state::topic_partition_of(key), self.tiered_pointer(key)?);
        let lost = {
            let mut model = world.store()?.model.lock();
            let chunk = *self.rng.pick(&StoredManifest::read(model.objects(), id, &pointer).ok()?.chunks);
            model.destroy(&chunk.name(id).to_string());
            chunk.start.0..chunk.end.0
        };
        let disaster_client = self.run_client(disaster_client.write(10)).await?;
        let disaster_client = self.expect_loss_reported(disaster_client, &lost).await?;
        self.cluster.run_for(1500).await;
        let end = self.tiered_pointer(key)?.end.0;
        let is_uploaded = disaster_client.acked.keys().all(|offset| *offset < end);
        self.check(is_uploaded, format_args!("offsets {lost:?} are lost, and the upload stops at {end}"))
    }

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

    /// Checks that all replicas converge and contain every record that the client still expects.
    async fn expect_recovery(&mut self, disaster_client: DisasterClient) -> Option<()> {
        self.cluster.await_health().await;
        self.cluster.await_convergence().await;
        self.cluster.compare_logs();
        let (disaster_client, surviving) = self.run_client(disaster_client.read()).await?;
        self.expect_other_records_intact(&disaster_client, &surviving, &(0..0))
    }
}
