//! Disasters: faults beyond the [fault budget](super::budget), injected at the end of a run. They destroy the
//! last good copy of some data, which exercises the last-resort recovery code.
//!
//! O62: records may be lost in a disaster. But the cluster must report the loss, lose no more than the fault
//! destroyed, serve all other records, and accept new records.

use super::{Cluster, truth};
use crate::shared::check::dump::segment_path;
use crate::shared::rng::Rng;
use crate::shared::tier::{Outage, StoredList};
use crate::whole::client::Client;
use crate::whole::history::PartitionKey;
use crate::whole::machine::{End, Machine};
use crate::whole::workload::salvage::{Remains, Salvager};
use highwater_broker::partition::Partition;
use highwater_core::batch::HEADER_BYTES;
use highwater_core::coordinator::partition_for;
use highwater_core::metadata::PartitionState;
use highwater_core::tier::Pointer;
use highwater_protocol::Uuid;
use highwater_protocol::topics::TopicRef;
use madsim::runtime::NodeHandle;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const OFFSETS: &str = "__consumer_offsets";

/// A wait long enough for a flush and a checkpoint. Corruption after the recovery point would look like a torn
/// write.
const CHECKPOINT_MS: u64 = 500;

/// A fault beyond the fault budget, with which a cluster run can end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disaster {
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

impl Disaster {
    /// All kinds of disaster.
    pub const ALL: [Self; 5] = [
        Self::DamagedRecords,
        Self::DamagedOffsets,
        Self::LostLeader,
        Self::Blackout,
        Self::UnregisteredLeader,
    ];
}

/// The context of one disaster scenario in progress. Its methods identify nodes by machine index.
struct Scene<'a> {
    cluster: &'a mut Cluster,
    clients: &'a NodeHandle,
    rng: Rng,
}

impl Cluster {
    /// Runs a disaster on a healthy cluster whose clients have finished. If the cluster cannot spare a node,
    /// corrupts records instead of removing a leader.
    pub(super) async fn strike(&mut self, disaster: Disaster, clients: &NodeHandle, rng: Rng) -> Option<()> {
        self.world.note(format_args!("a disaster: {disaster:?}"));
        let mut scene = Scene { cluster: self, clients, rng };
        match disaster {
            Disaster::LostLeader if scene.cluster.can_lose_a_node() => scene.lose_leader().await,
            Disaster::UnregisteredLeader if scene.cluster.can_lose_a_node() => {
                scene.unregister_leader().await
            }
            Disaster::DamagedRecords | Disaster::LostLeader | Disaster::UnregisteredLeader => {
                scene.damage_records().await
            }
            Disaster::DamagedOffsets => scene.damage_offsets().await,
            Disaster::Blackout => scene.blackout().await,
        }?;
        self.world.history().totals.disasters += 1;
        Some(())
    }

    /// Runs the disaster in which a chunk is deleted from the object store after its records have left all
    /// disks.
    pub(super) async fn lose_piece(&mut self, clients: &NodeHandle, rng: Rng) -> Option<()> {
        self.world.note("a disaster: a chunk is lost");
        Scene { cluster: self, clients, rng }.lose_piece().await?;
        self.world.history().totals.disasters += 1;
        Some(())
    }
}

impl Scene<'_> {
    async fn run<T: Send + 'static>(
        &mut self,
        step: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        self.cluster.watch(self.clients.spawn(step)).await?
    }

    fn expect(&self, holds: bool, what: impl Display) -> Option<()> {
        if !holds {
            self.cluster.world.history().complain("O62", what);
        }
        holds.then_some(())
    }

    /// Creates a topic on `replicas` consecutive nodes and writes to it. Returns the client and the replicas'
    /// machine indexes, with the leader first.
    async fn begin(&mut self, replicas: usize, flushes: bool) -> Option<(Salvager, Vec<usize>)> {
        let (nodes, first) = (self.cluster.len(), self.rng.below(self.cluster.len() as u64) as usize);
        let places: Vec<usize> = (0..replicas).map(|step| (first + step) % nodes).collect();
        let brokers = places.iter().map(|at| self.cluster.machines[*at].id()).collect();
        let client = Client::new(&self.cluster.world, self.rng.fork(), "salvager");
        let salvager = self.run(Salvager::create(client, brokers, flushes)).await?;
        self.cluster.world.history().partition(salvager.topic.key(0)).is_expendable = true;
        Some((self.run(salvager.write(15)).await?, places))
    }

    fn replica(&self, at: usize, (topic, index): PartitionKey) -> Option<Arc<Partition>> {
        self.cluster.machines[at].node()?.partition_table().find(TopicRef::Id(topic), index).ok()
    }

    fn state(&self, key: PartitionKey) -> Option<PartitionState> {
        truth::state_of(&*self.cluster.newest_image()?, key).cloned()
    }

    /// Returns the partition's manifest pointer if the partition is tiered, which means that its replicas rely
    /// on the object store.
    fn tiered_pointer(&self, key: PartitionKey) -> Option<Pointer> {
        self.cluster.newest_image()?.pointer(truth::id_of(key)).copied().filter(Pointer::is_tiered)
    }

    /// If the run has an object store, waits a random time so that some of the records are uploaded.
    async fn let_upload(&mut self) {
        if self.cluster.world.store().is_some() {
            self.cluster.pass(self.rng.within(0, 900)).await;
        }
    }

    fn set_store_outage(&self, outage: Option<Outage>) {
        if let Some(store) = self.cluster.world.store() {
            store.model.lock().set_outage(None, outage);
        }
    }

    /// Flips a bit of the batch at `offset`, and restarts the node so that it reads from the disk. Returns the
    /// offsets that may be lost: those of the batch, or of its entire segment if the bit is in the header.
    async fn damage(
        &mut self,
        at: usize,
        key: PartitionKey,
        offset: i64,
        hits_header: bool,
    ) -> Option<Range<i64>> {
        let found = self.replica(at, key)?.inspect(|_, log| {
            let batch = log.batches_from(highwater_core::ids::Offset(offset)).next()?.ok()?;
            let segment = log.segments().rfind(|segment| segment.base <= batch.header.base_offset)?;
            Some((segment_path(log, segment.base), segment.base.0..segment.end.0, batch))
        });
        let (path, segment, batch) = found.ok()??;
        let records_at = batch.position + HEADER_BYTES as u64;
        let (bytes, offsets) = match hits_header {
            true => (batch.position..records_at, segment),
            false => (records_at..batch.end(), batch.header.base_offset.0..batch.header.next_offset().0),
        };
        let (byte, bit) = (self.rng.within(bytes.start, bytes.end - 1), self.rng.below(8) as u32);
        self.cluster.rot(at, key, &path, (byte, bit))?;
        self.cluster.end(at, End::Kill);
        self.cluster.start(at).await;
        Some(offsets)
    }

    /// Checks that every acknowledged record was read back unchanged, except for missing records within
    /// `may_be_lost`.
    fn expect_rest(&self, salvager: &Salvager, remains: &Remains, may_be_lost: &Range<i64>) -> Option<()> {
        for (offset, value) in salvager.acked.iter() {
            let found = remains.values.get(offset);
            let is_lost = found.is_none() && may_be_lost.contains(offset);
            let what = format_args!("offset {offset} is {found:?}, but only {may_be_lost:?} may be lost");
            self.expect(found == Some(value) || is_lost, what)?;
        }
        Some(())
    }

    fn expect_damage_reported(&self, at: usize, key: PartitionKey) -> Option<()> {
        let partition = self.replica(at, key)?;
        let lost = self.cluster.machines[at].node()?.shell().integrity.lost();
        let what =
            format_args!("records of {} are lost, but the node's metrics do not report it", partition.topic());
        self.expect(lost.iter().any(|(id, _)| *id == partition.id()), what)
    }

    /// Reads the topic and checks it like [`DisasterRun::expect_other_records_intact`]. Also checks that the
    /// reader is notified of every record that it does not receive.
    async fn expect_loss_told(&mut self, salvager: Salvager, may_be_lost: &Range<i64>) -> Option<Salvager> {
        let (salvager, remains) = self.run(salvager.read()).await?;
        self.expect_rest(&salvager, &remains, may_be_lost)?;
        let is_told = |offset: &i64| {
            remains.values.contains_key(offset) || remains.lost.iter().any(|lost| lost.contains(offset))
        };
        self.expect(salvager.acked.keys().all(is_told), "a reader skips a lost record without being notified")?;
        Some(salvager)
    }

    /// Deletes a chunk from the store. Checks that readers are notified of the lost offsets and receive all
    /// other records, and that uploads continue.
    async fn lose_piece(&mut self) -> Option<()> {
        let (salvager, _) = self.begin(self.cluster.len().min(3), false).await?;
        let salvager = self.run(salvager.write(30)).await?;
        self.cluster.pass(1500).await;
        let (world, key) = (self.cluster.world.clone(), salvager.topic.key(0));
        let (id, pointer) = (truth::id_of(key), self.tiered_pointer(key)?);
        let lost = {
            let mut model = world.store()?.model.lock();
            let piece = *self.rng.pick(&StoredList::read(model.objects(), id, &pointer).ok()?.pieces);
            model.destroy(&piece.name(id).to_string());
            piece.start.0..piece.end.0
        };
        let salvager = self.run(salvager.write(10)).await?;
        let salvager = self.expect_loss_told(salvager, &lost).await?;
        self.cluster.pass(1500).await;
        let end = self.tiered_pointer(key)?.end.0;
        let is_uploaded = salvager.acked.keys().all(|offset| *offset < end);
        self.expect(is_uploaded, format_args!("offsets {lost:?} are lost, and the upload stops at {end}"))
    }

    /// Corrupts a batch on the leader. If the cluster can spare a node, a second replica may be offline
    /// meanwhile; its intact copy of the batch must repair the leader's log.
    async fn damage_records(&mut self) -> Option<()> {
        let replicas = if self.cluster.can_lose_a_node() && self.rng.happens(500) { 2 } else { 1 };
        // The upload must encounter the corruption, so keep the records on disk until then.
        self.set_store_outage(Some(Outage::Away));
        let (salvager, places) = self.begin(replicas, true).await?;
        let key = salvager.topic.key(0);
        let offset = *self.rng.pick(&salvager.acked.keys().copied().collect::<Vec<_>>());
        if let Some(follower) = places.get(1) {
            self.cluster.stop(*follower).await;
        }
        let salvager = self.run(salvager.write(5)).await?;
        self.cluster.pass(CHECKPOINT_MS).await;
        let hits_header = self.rng.happens(300);
        let may_be_lost = self.damage(places[0], key, offset, hits_header).await?;

        let salvager = self.run(salvager.write(3)).await?;
        let mut salvager = self.expect_loss_told(salvager, &may_be_lost).await?;
        self.expect_damage_reported(places[0], key)?;
        if self.cluster.world.store().is_some() {
            self.set_store_outage(None);
            self.cluster.pass(1500).await;
            salvager = self.expect_loss_told(salvager, &may_be_lost).await?;
        }

        let Some(&follower) = places.get(1) else { return Some(()) };
        // The rest of a corrupted segment may be newer than the follower's log.
        if !hits_header {
            self.cluster.start(follower).await;
            self.cluster.await_health().await;
            let (salvager, remains) = self.run(salvager.read()).await?;
            self.expect_rest(&salvager, &remains, &(0..0))?;
        }
        Some(())
    }

    /// Corrupts one group's offset commit. Checks that the coordinator loses only that commit, and retains the
    /// commits before and after it.
    async fn damage_offsets(&mut self) -> Option<()> {
        let (salvager, places) = self.begin(1, true).await?;
        let (at, image) = (places[0], self.cluster.newest_image()?);
        let topic = image.topic(OFFSETS)?;
        let key = (Uuid(topic.id.0), 0);
        let names = (0..).map(|number| format!("group-salvaged-{number}"));
        let groups: Vec<_> =
            names.filter(|name| partition_for(name, topic.partition_count()).0 == 0).take(5).collect();
        let salvager = self.run(salvager.keep_only((OFFSETS, 0), self.cluster.machines[at].id())).await?;
        let salvager = self.run(salvager.commit(groups[..3].to_vec())).await?;
        let last = self.replica(at, key)?.inspect(|_, log| log.end().0 - 1).ok()?;
        let salvager = self.run(salvager.commit(groups[3..].to_vec())).await?;
        self.cluster.pass(CHECKPOINT_MS).await;
        if self.state(key)?.replicas.len() > 1 {
            return None;
        }
        self.damage(at, key, last, false).await?;

        let (salvager, without) = self.run(salvager.without_offset(groups.clone())).await?;
        let what =
            format_args!("only the commit of {} is damaged, but {without:?} have lost theirs", groups[2]);
        self.expect(without.iter().all(|group| *group == groups[2]), what)?;
        self.expect_damage_reported(at, key)?;
        self.run(salvager.commit(without)).await.map(drop)
    }

    fn unclean_elections(&self) -> u64 {
        let nodes = self.cluster.machines.iter().filter_map(Machine::node);
        nodes.map(|node| node.counters().unclean_elections.load(Relaxed)).sum()
    }

    /// Kills the only in-sync replica. Checks that the partition stays offline until an operator triggers an
    /// unclean election, that it then serves the other replica's records, and that the old leader truncates the
    /// rest.
    async fn lose_leader(&mut self) -> Option<()> {
        let (salvager, places) = self.begin(2, false).await?;
        let (leader, follower, key) = (places[0], places[1], salvager.topic.key(0));
        let copied = salvager.acked.last_key_value()?.0 + 1;
        self.cluster.stop(follower).await;
        let mut salvager = self.run(salvager.write(5)).await?;
        self.let_upload().await;
        self.cluster.end(leader, End::Kill);
        self.cluster.start(follower).await;
        self.cluster.pass(5000).await;
        let state = self.state(key)?;
        let is_led_by_follower = state.leader.is_some_and(|id| id.0 == self.cluster.machines[follower].id());
        self.expect(
            !is_led_by_follower,
            format_args!("a replica that lacks records leads without an unclean election: {state:?}"),
        )?;
        if state.leader.is_some() {
            return None;
        }

        let counted = self.unclean_elections();
        if self.rng.happens(500) {
            salvager = self.run(salvager.unregister(self.cluster.machines[leader].id())).await?;
        }
        // Records in the object store are not lost.
        let uploaded = self.tiered_pointer(key).map_or(0, |pointer| pointer.end.0);
        salvager.acked.split_off(&copied.max(uploaded));
        let salvager = self.run(salvager.elect_unclean()).await?;
        self.expect(self.unclean_elections() > counted, "no node has counted an unclean election")?;
        let salvager = self.run(salvager.write(3)).await?;
        self.cluster.start(leader).await;
        self.expect_recovery(salvager).await
    }

    /// Unregisters a running leader. Checks that nothing is lost: the broker gives up its lease, another
    /// replica leads, and a restart registers the broker again.
    async fn unregister_leader(&mut self) -> Option<()> {
        let (salvager, places) = self.begin(3, false).await?;
        let (at, id) = (places[0], self.cluster.machines[places[0]].id());
        if !truth::has_others(&self.cluster.machines, &*self.cluster.newest_image()?, id) {
            return None;
        }
        let salvager = self.run(salvager.unregister(id)).await?;
        self.cluster.pass(3000).await;
        let holds_lease =
            self.cluster.machines[at].node().is_some_and(|node| node.membership().holds_lease());
        self.expect(!holds_lease, format_args!("broker {id} is not registered, but holds a lease"))?;
        let salvager = self.run(salvager.write(3)).await?;
        self.cluster.end_if_running(at, End::Kill);
        self.cluster.start(at).await;
        self.expect_recovery(salvager).await
    }

    /// Cuts the power of all machines. Checks that the remaining log is a prefix of what was written, and that
    /// a consumer that had read further can detect the truncation.
    async fn blackout(&mut self) -> Option<()> {
        let (mut salvager, _) = self.begin(self.cluster.len().min(3), false).await?;
        let key = salvager.topic.key(0);
        self.let_upload().await;
        let epoch = self.state(key)?.leader_epoch;
        let uploaded = self.tiered_pointer(key).map_or(0, |pointer| pointer.end.0);
        self.cluster.world.history().is_over_budget = true;
        for at in 0..self.cluster.len() {
            self.cluster.end(at, End::PowerCut);
        }
        for at in 0..self.cluster.len() {
            self.cluster.start(at).await;
        }
        self.cluster.await_health().await;
        let acked = std::mem::take(&mut salvager.acked);
        let (mut salvager, remains) = self.run(salvager.read()).await?;
        let end = remains.values.last_key_value().map_or(0, |(offset, _)| offset + 1);
        self.expect(
            end >= uploaded,
            format_args!("the store has the records up to {uploaded}, but the log ends at {end}"),
        )?;
        salvager.acked = acked;
        let lost = salvager.acked.split_off(&end);
        self.expect(
            lost.is_empty() || !self.cluster.world.is_durable,
            "durably acknowledged records are lost",
        )?;

        let salvager = self.run(salvager.write(3)).await?;
        let (salvager, told) = self.run(salvager.end_of_epoch(epoch.0)).await?;
        let what = format_args!(
            "the records from offset {end} on are lost, but epoch {epoch} is reported to end at {told}"
        );
        self.expect(lost.is_empty() || told <= end, what)?;
        self.expect_recovery(salvager).await
    }

    /// Checks that all replicas converge and contain every record that the client still expects.
    async fn expect_recovery(&mut self, salvager: Salvager) -> Option<()> {
        self.cluster.await_health().await;
        self.cluster.await_equality().await;
        self.cluster.compare();
        let (salvager, remains) = self.run(salvager.read()).await?;
        self.expect_rest(&salvager, &remains, &(0..0))
    }
}
