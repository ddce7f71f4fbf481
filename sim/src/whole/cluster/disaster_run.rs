//! The steps and checks (O62) that the endings of a run share when they destroy data.

use super::{SimCluster, oracle_state};
use crate::shared::check::dump::segment_path;
use crate::shared::rng::Rng;
use crate::shared::tier::StoreOutage;
use crate::whole::client::SimClient;
use crate::whole::client_host::ClientHost;
use crate::whole::history::PartitionKey;
use crate::whole::machine::CrashKind;
use crate::whole::workload::disaster_client::{DisasterClient, SurvivingRecords};
use crate::whole::workload::tools::healthy_cluster::configure_brokers;
use highwater_broker::partition::Partition;
use highwater_core::batch::HEADER_BYTES;
use highwater_core::health::FindingKind;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::PartitionState;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::topics::TopicRef;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

/// The cluster, the clients' host and the random generator for one disaster scenario, a test of recovery from
/// data loss. Its methods identify nodes by their index in the cluster.
pub(super) struct DisasterRun<'a> {
    pub(super) cluster: &'a mut SimCluster,
    pub(super) clients: &'a ClientHost,
    pub(super) rng: Rng,
}

impl DisasterRun<'_> {
    pub(super) async fn run_client<T: Send + 'static>(
        &mut self,
        step: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        self.cluster.await_task(self.clients.spawn(step)).await?
    }

    pub(super) fn check(&self, condition: bool, description: impl Display) -> Option<()> {
        self.cluster.require("O62", condition, description)
    }

    /// Creates a single-partition topic on `replicas` consecutive nodes and writes to it. With `should_flush`,
    /// the topic has `flush.messages=1`. Returns the client and the replicas' machine indexes, with the leader
    /// first.
    pub(super) async fn create_topic(
        &mut self,
        replicas: usize,
        should_flush: bool,
    ) -> Option<(DisasterClient, Vec<usize>)> {
        let (nodes, first) = (self.cluster.len(), self.rng.below(self.cluster.len() as u64) as usize);
        let indexes: Vec<usize> = (0..replicas).map(|step| (first + step) % nodes).collect();
        self.create_topic_on(indexes, should_flush).await
    }

    /// Like `create_topic`, with the replicas on the machines at `indexes`.
    pub(super) async fn create_topic_on(
        &mut self,
        indexes: Vec<usize>,
        should_flush: bool,
    ) -> Option<(DisasterClient, Vec<usize>)> {
        let brokers: Vec<_> = indexes.iter().map(|index| self.cluster.machines[*index].id()).collect();
        self.pin_replicas(&brokers).await?;
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "salvager");
        let disaster_client = self.run_client(DisasterClient::create(client, brokers, should_flush)).await?;
        self.cluster.world.history().partition(disaster_client.topic.key(0)).is_expendable = true;
        Some((self.run_client(disaster_client.write(15)).await?, indexes))
    }

    /// Pauses healing if all `brokers` are in one of the two racks. It would move a replica away from the disk that the ending
    /// is about to damage.
    async fn pin_replicas(&mut self, brokers: &[i32]) -> Option<()> {
        let image = self.cluster.newest_image()?;
        let racks: SortedSet<_> = brokers.iter().map(|id| image.node_rack(BrokerId(*id))).collect();
        let shares_one_rack = brokers.len() > 1 && racks.len() == 1 && !racks.contains(&None);
        if !shares_one_rack {
            return Some(());
        }
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "operator");
        self.run_client(configure_brokers(client, None, &[("highwater.healing", "advise")])).await
    }

    pub(super) fn replica(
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

    pub(super) fn partition_state(&self, key: PartitionKey) -> Option<PartitionState> {
        oracle_state::partition_state(&*self.cluster.newest_image()?, key).cloned()
    }

    /// Returns the partition's manifest pointer, the metadata entry that describes its uploaded records.
    /// Returns `None` unless the partition is tiered, which means that its replicas rely on the object store.
    pub(super) fn tiered_pointer(&self, key: PartitionKey) -> Option<ManifestPointer> {
        self.cluster
            .newest_image()?
            .pointer(oracle_state::topic_partition_of(key))
            .copied()
            .filter(ManifestPointer::is_tiered)
    }

    /// If the run has an object store, waits a random time so that some of the records are uploaded.
    pub(super) async fn wait_for_uploads(&mut self) {
        if self.cluster.world.store().is_some() {
            self.cluster.run_for(self.rng.within(0, 900)).await;
        }
    }

    pub(super) fn set_store_outage(&self, outage: Option<StoreOutage>) {
        if let Some(store) = self.cluster.world.store() {
            store.model.lock().set_outage(None, outage);
        }
    }

    /// Flips a bit of the batch at `offset`, and restarts the node so that it reads from the disk. Returns the
    /// offsets that may be lost: those of the batch, or of its entire segment if the bit is in the header.
    pub(super) async fn corrupt_batch(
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
    pub(super) fn expect_other_records_intact(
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

    pub(super) fn expect_damage_reported(&self, index: usize, key: PartitionKey) -> Option<()> {
        let partition = self.replica(index, key)?;
        let lost = self.cluster.machines[index].node()?.shell().integrity.lost_ranges();
        let description = format_args!(
            "records of {} are lost, but the node's metrics do not report it",
            partition.topic()
        );
        self.check(lost.iter().any(|(id, _)| *id == partition.id()), description)?;
        self.check(
            self.cluster.reports(index, FindingKind::LostRecords),
            "a node's health omits its lost records",
        )
    }

    /// Reads the topic, and checks that all acknowledged records outside `may_be_lost` are intact, and that the
    /// reader is notified of every acknowledged record that it does not receive. Returns the client, or `None`
    /// after a violation.
    pub(super) async fn expect_loss_reported(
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

    /// Checks that all replicas converge and contain every record that the client still expects.
    pub(super) async fn expect_recovery(&mut self, disaster_client: DisasterClient) -> Option<()> {
        self.cluster.await_health().await;
        self.cluster.await_convergence().await;
        self.cluster.compare_logs();
        let (disaster_client, surviving) = self.run_client(disaster_client.read()).await?;
        self.expect_other_records_intact(&disaster_client, &surviving, &(0..0))
    }
}
