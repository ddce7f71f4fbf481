//! Faults beyond the [budget](super::budget), at the end of a run: the last good copy is lost, and the code of last resort runs.
//!
//! O62: records may be lost then. But the cluster must report the loss, lose no more than the fault took, serve all the rest, and take
//! new records.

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

/// Long enough for a flush and a checkpoint. Damage behind the recovery point would pass for a torn write.
const CHECKPOINT_MS: u64 = 500;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disaster {
    /// A batch is damaged on the only replica in sync.
    DamagedRecords,
    /// A committed offset is damaged on the only replica of its coordinator.
    DamagedOffsets,
    /// The only replica in sync dies, and an operator has another one elected.
    LostLeader,
    /// All machines lose power, and with it what they have not flushed.
    Blackout,
    /// An operator unregisters a leader that still runs.
    UnregisteredLeader,
}

impl Disaster {
    /// All that there are.
    pub const ALL: [Self; 5] = [
        Self::DamagedRecords,
        Self::DamagedOffsets,
        Self::LostLeader,
        Self::Blackout,
        Self::UnregisteredLeader,
    ];
}

/// A disaster that goes on. Nodes are named by their places.
struct Scene<'a> {
    cluster: &'a mut Cluster,
    clients: &'a NodeHandle,
    rng: Rng,
}

impl Cluster {
    /// Lets a disaster strike a healthy cluster whose clients have ended.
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

    /// Somebody deletes a piece that no disk has any more.
    pub(super) async fn lose_piece(&mut self, clients: &NodeHandle, rng: Rng) -> Option<()> {
        self.world.note("a disaster: a piece is lost");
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

    /// Creates the topic on so many neighbouring nodes, and writes to it. The first node leads.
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

    /// The partition's pointer, if its replicas rely on the store.
    fn tiered_pointer(&self, key: PartitionKey) -> Option<Pointer> {
        self.cluster.newest_image()?.pointer(truth::id_of(key)).copied().filter(Pointer::is_tiered)
    }

    /// In a run with a store, leaves time for some of the records to be uploaded.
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

    /// Flips a bit of the batch at `offset`, and restarts the node so that it reads the device. Returns the offsets that may be lost:
    /// those of the batch, or of its whole segment if its header is hit.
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

    /// Each acknowledged record outside of `may_be_lost` is read, and no offset outside of it is called lost.
    fn expect_rest(&self, salvager: &Salvager, remains: &Remains, may_be_lost: &Range<i64>) -> Option<()> {
        for (offset, value) in salvager.acked.iter() {
            let found = remains.values.get(offset);
            let is_lost = found.is_none() && may_be_lost.contains(offset);
            let what = format_args!("offset {offset} is {found:?}, and only {may_be_lost:?} may be lost");
            self.expect(found == Some(value) || is_lost, what)?;
        }
        Some(())
    }

    fn expect_damage_reported(&self, at: usize, key: PartitionKey) -> Option<()> {
        let partition = self.replica(at, key)?;
        let lost = self.cluster.machines[at].node()?.shell().integrity.lost();
        let what =
            format_args!("records of {} are lost, and the node's metrics do not say so", partition.topic());
        self.expect(lost.iter().any(|(id, _)| *id == partition.id()), what)
    }

    /// As [`Scene::expect_rest`], and a reader is told of each record that it does not get.
    async fn expect_loss_told(&mut self, salvager: Salvager, may_be_lost: &Range<i64>) -> Option<Salvager> {
        let (salvager, remains) = self.run(salvager.read()).await?;
        self.expect_rest(&salvager, &remains, may_be_lost)?;
        let is_told = |offset: &i64| {
            remains.values.contains_key(offset) || remains.lost.iter().any(|lost| lost.contains(offset))
        };
        self.expect(salvager.acked.keys().all(is_told), "a reader passes a lost record, and is not told")?;
        Some(salvager)
    }

    /// Readers are told which offsets are lost, and get all others. The partition goes on uploading.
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

    /// Where the cluster has room for it, a second replica is away meanwhile. It has the damaged batch, and brings it back.
    async fn damage_records(&mut self) -> Option<()> {
        let replicas = if self.cluster.can_lose_a_node() && self.rng.happens(500) { 2 } else { 1 };
        // The damage is to meet the upload, so the records must stay on the disk.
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
        // The rest of a damaged segment may be newer than the follower's log.
        if !hits_header {
            self.cluster.start(follower).await;
            self.cluster.await_health().await;
            let (salvager, remains) = self.run(salvager.read()).await?;
            self.expect_rest(&salvager, &remains, &(0..0))?;
        }
        Some(())
    }

    /// The coordinator loses the commit of one group, and keeps those before and behind it.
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
            format_args!("only the commit of {} is damaged, and {without:?} have lost theirs", groups[2]);
        self.expect(without.iter().all(|group| *group == groups[2]), what)?;
        self.expect_damage_reported(at, key)?;
        self.run(salvager.commit(without)).await.map(drop)
    }

    fn unclean_elections(&self) -> u64 {
        let nodes = self.cluster.machines.iter().filter_map(Machine::node);
        nodes.map(|node| node.counters().unclean_elections.load(Relaxed)).sum()
    }

    /// The partition waits for its operator. Then it serves what the other replica has, and the old leader gives up the rest.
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
            format_args!("a replica that lacks records leads unasked: {state:?}"),
        )?;
        if state.leader.is_some() {
            return None;
        }

        let counted = self.unclean_elections();
        if self.rng.happens(500) {
            salvager = self.run(salvager.unregister(self.cluster.machines[leader].id())).await?;
        }
        // What the store has is not lost.
        let uploaded = self.tiered_pointer(key).map_or(0, |pointer| pointer.end.0);
        salvager.acked.split_off(&copied.max(uploaded));
        let salvager = self.run(salvager.elect_unclean()).await?;
        self.expect(self.unclean_elections() > counted, "no node has counted an unclean election")?;
        let salvager = self.run(salvager.write(3)).await?;
        self.cluster.start(leader).await;
        self.expect_recovery(salvager).await
    }

    /// Nothing is lost: the broker gives up its lease, another replica leads, and a restart registers the broker again.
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
        self.expect(!holds_lease, format_args!("broker {id} is not registered, and holds a lease"))?;
        let salvager = self.run(salvager.write(3)).await?;
        self.cluster.end_if_running(at, End::Kill);
        self.cluster.start(at).await;
        self.expect_recovery(salvager).await
    }

    /// What is left is a prefix of what was written, and a consumer that has read further is told so.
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
            format_args!("the store has the records up to {uploaded}, and the log ends at {end}"),
        )?;
        salvager.acked = acked;
        let lost = salvager.acked.split_off(&end);
        self.expect(
            lost.is_empty() || !self.cluster.world.is_durable,
            "records that waited for the disk are lost",
        )?;

        let salvager = self.run(salvager.write(3)).await?;
        let (salvager, told) = self.run(salvager.end_of_epoch(epoch.0)).await?;
        let what = format_args!(
            "the records from offset {end} on are lost, and epoch {epoch} is said to end at {told}"
        );
        self.expect(lost.is_empty() || told <= end, what)?;
        self.expect_recovery(salvager).await
    }

    /// All replicas become equal again, and have all that the client still counts on.
    async fn expect_recovery(&mut self, salvager: Salvager) -> Option<()> {
        self.cluster.await_health().await;
        self.cluster.await_equality().await;
        self.cluster.compare();
        let (salvager, remains) = self.run(salvager.read()).await?;
        self.expect_rest(&salvager, &remains, &(0..0))
    }
}
