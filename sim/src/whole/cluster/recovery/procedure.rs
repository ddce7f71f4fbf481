//! The steps that the recoveries of a lost quorum share, and the checks of the recovered cluster (O90).

use super::clients::Ledger;
use super::expectation::{LostQuorum, Survivor, operator_records};
use super::stored_metadata::{ReadableMetadata, StoredMetadata};
use super::{RecoveryRun, disk};
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::machine::StartOptions;
use crate::whole::store::partition_key;
use highwater_broker::controller::rescue_command::RescueMode;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, PartitionState, Record, RetentionFloor};
use highwater_core::sorted::SortedSet;

const GROUP: &str = "group-ledger";
const COMMITTED_OFFSET: i64 = 3;

/// A recovery that has been executed on the survivor's disk.
#[derive(Debug)]
pub(super) struct Recovery {
    /// The index of the survivor.
    pub(super) index: usize,
    pub(super) lost: LostQuorum,
    pub(super) recovered: ReadableMetadata,
    /// The indexes of the nodes that have lost their disks.
    pub(super) wiped: Vec<usize>,
}

/// Returns all partitions of `image`, each with its topic's name.
pub(super) fn partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (&str, TopicPartition, &PartitionState)> {
    image.topics().flat_map(|topic| {
        let id = |partition| TopicPartition { topic_id: topic.id, partition };
        topic.partitions.iter().map(move |(index, state)| (&*topic.name, id(*index), state))
    })
}

/// Returns the operators' records of `image`, with each topic's retention raised to that of the `lost` quorum. A node
/// that returns with the lost metadata raises it in the same way.
fn with_lost_retention(image: &MetadataImage, lost: &MetadataImage) -> Vec<Record> {
    let raised = RetentionFloor::between(lost, image).into_iter().flat_map(|floor| {
        let resource = ConfigResource::Topic(floor.topic);
        let record =
            move |(name, value)| Record::Config { resource: resource.clone(), name, value: Some(value) };
        floor.settings.into_iter().map(record)
    });
    operator_records(&image.replayed(&Vec::from_iter(raised)), |_| true)
}

impl SimCluster {
    /// Whether every partition has all its replicas in sync, and the running nodes have the same metadata.
    pub(super) fn is_in_sync(&self) -> bool {
        let image = self.newest_image().unwrap_or_default();
        self.has_equal_metadata() && partitions(&image).all(|(_, _, state)| !state.is_under_replicated())
    }
}

impl RecoveryRun<'_> {
    /// Prepares a cluster in which all nodes vote, and creates the topic that the ending watches on all of them.
    /// Uses the run's own cluster if it `is_suitable` and has no missing voter.
    pub(super) async fn prepare_voters(&mut self, is_suitable: bool) -> Option<Ledger> {
        let all = self.all_nodes();
        if !is_suitable || !self.cluster.has_voters(&all) {
            self.start_new_cluster().await?;
        }
        self.prepare_ledger(&all).await
    }

    /// Whether the run has no object store. The store's oracles do not allow the metadata to forget uploads.
    pub(super) fn has_no_store(&self) -> bool {
        self.cluster.world.store().is_none()
    }

    /// Creates the topic that the ending watches on the running `brokers`, with records, a committed offset, a
    /// setting and an ACL. The topic replaces one of the same name. Then tries recoveries on copies of the brokers' disks.
    pub(super) async fn prepare_ledger(&mut self, brokers: &[usize]) -> Option<Ledger> {
        let predecessor = self.create_ledger("ledger", brokers).await?;
        let deleted_at = self.image().offset();
        self.delete_ledger(predecessor).await?;
        let ledger = self.create_ledger("ledger", brokers).await?;
        self.await_until("L2", "all replicas are in sync", SimCluster::is_in_sync).await?;
        self.audit_forgotten_changes(brokers, deleted_at).await?;
        self.commit(GROUP, &ledger.topic, COMMITTED_OFFSET).await?;
        self.change_settings(&ledger.topic).await?;
        self.expect_new_producer_id(None).await?;
        self.await_until("L2", "all replicas are in sync", SimCluster::is_in_sync).await?;
        self.audit_intact_copies(brokers).await?;
        let index = *self.rng.pick(brokers);
        self.audit_damaged_copies(index, &self.observe_quorum()).await?;
        Some(ledger)
    }

    /// Shuts the node at `index` down, or kills it.
    pub(super) async fn stop_or_kill(&mut self, index: usize) {
        if self.rng.happens(500) { self.cluster.stop(index).await } else { self.kill(index) }
    }

    /// Kills all nodes except the one at `index`, and returns the last state of their quorum.
    pub(super) fn kill_others(&mut self, index: usize) -> LostQuorum {
        let lost = self.observe_quorum();
        self.nodes_except(index).into_iter().for_each(|other| self.kill(other));
        lost
    }

    /// Empties the disks of a random choice of the stopped nodes other than the one at `index`, but of at least
    /// `count_min`. Returns their indexes.
    pub(super) fn wipe_others(&mut self, index: usize, count_min: usize) -> Vec<usize> {
        let mut wiped = self.nodes_except(index);
        for _ in self.rng.within(count_min as u64, wiped.len() as u64)..wiped.len() as u64 {
            wiped.remove(self.rng.below(wiped.len() as u64) as usize);
        }
        wiped.iter().for_each(|other| self.cluster.machines[*other].wipe());
        wiped
    }

    /// Recovers the quorum on the stopped node at `index`, after a dry run.
    pub(super) async fn recover(
        &mut self,
        index: usize,
        survivor: &Survivor,
        lost: LostQuorum,
    ) -> Option<Recovery> {
        self.cluster.world.record_key_event(format_args!("recover-quorum on node {}", survivor.id));
        self.dry_run(index, survivor).await?;
        let recovered = self.execute(index, &self.disk(index), RescueMode::Execute, survivor, &lost).await?;
        Some(Recovery { index, lost, recovered, wiped: Vec::new() })
    }

    /// Like `recover`, for a node whose metadata are intact.
    pub(super) async fn recover_intact(&mut self, index: usize, lost: LostQuorum) -> Option<Recovery> {
        let survivor = self.inspect(index, &self.disk(index));
        self.recover(index, &survivor, lost).await
    }

    /// Whether the partition `id` must retain its records: a surviving disk holds it, and the recovered metadata
    /// still assign it there.
    fn is_preserved(&self, recovery: &Recovery, id: TopicPartition) -> bool {
        let Some(lost) = recovery.lost.image.partition(id) else { return false };
        let Some(state) = recovery.recovered.image.partition(id) else { return false };
        let is_wiped = |node: &BrokerId| recovery.wiped.iter().any(|index| self.id(*index) == *node);
        lost.replicas.iter().any(|node| !is_wiped(node) && state.replicas.contains(node))
    }

    /// Starts the survivor, and checks that it leads exactly the partitions for which it is eligible, and reports
    /// the missing votes. No other node may reach it with its old disk. The oracles stop expecting the records
    /// that no surviving disk holds.
    pub(super) async fn start_survivor(&mut self, recovery: &Recovery) -> Option<()> {
        for (_, id, _) in
            partitions(&recovery.lost.image).filter(|(_, id, _)| !self.is_preserved(recovery, *id))
        {
            let mut history = self.cluster.world.history();
            history.forget_records_from(partition_key(id), 0);
            history.restored.insert(partition_key(id));
        }
        let index = recovery.index;
        self.cluster.start(index).await;
        let survivor = self.id(index);
        let recovered_end = recovery.recovered.image.offset();
        self.await_until("O90", "the survivor is an active broker", |cluster| {
            cluster.is_active_broker(index)
                && cluster.newest_image().is_some_and(|image| image.offset() > recovered_end)
        })
        .await?;
        self.await_until("O90", "the survivor stops waiting for the other replicas", |cluster| {
            let image = cluster.machines[index].node().map(|node| node.image());
            image.is_some_and(|image| {
                !image.leaderless_partitions().any(|(id, _)| image.is_unverified(id, survivor))
            })
        })
        .await?;
        let node = self.node(index)?;
        let image = node.image();
        for (topic, id, before) in partitions(&recovery.recovered.image) {
            let leader = image.partition(id).and_then(|state| state.leader);
            let config = image.topic_config(survivor, node.static_config(), id.topic_id);
            let is_right = match leader {
                Some(leader) => before.elr.contains(&leader) || config.unclean_leader_election,
                None => !before.elr.contains(&survivor),
            };
            self.check(
                "O90",
                is_right,
                format_args!("{leader:?} leads {topic} {}, which was {before:?}", id.partition),
            )?;
        }
        let missing = node.controller().missing_votes();
        let is_running = |id: &BrokerId| self.cluster.machines[id.0 as usize - 1].node().is_some();
        let unreported =
            recovery.recovered.image.pending_voters().find(|id| !is_running(id) && !missing.contains(id));
        self.check(
            "O90",
            unreported.is_none(),
            format_args!("the missing vote of {unreported:?} is not reported"),
        )
    }

    /// Starts the node at `index`, unless it runs, with `--initial-controllers` naming the survivor, alone or
    /// among all nodes.
    pub(super) async fn start_naming(&mut self, index: usize, survivor: usize) {
        let named = if self.rng.happens(500) { vec![survivor] } else { self.all_nodes() };
        let initial_controllers = Some(self.controllers(&named));
        self.cluster.machines[index]
            .set_start_options(StartOptions { initial_controllers, ..StartOptions::default() });
        self.cluster.start(index).await;
    }

    /// Starts all other nodes beside the running survivor, and checks the recovered cluster.
    pub(super) async fn complete_recovery(&mut self, recovery: &Recovery, ledger: Ledger) -> Option<()> {
        let all = self.all_nodes();
        let damages_snapshot = all.len() > 1 && self.rng.happens(250);
        if damages_snapshot {
            self.cluster.world.record_key_event("the snapshot that the other nodes need is damaged");
            StoredMetadata::read(&self.disk(recovery.index)).damage_snapshot(&mut self.rng);
        }
        self.start_others(recovery.index).await?;
        self.expect_recovered(recovery, ledger, &all).await?;
        // The survivor rewrites its snapshot only if another node has fetched it.
        if damages_snapshot { Some(()) } else { self.audit_intact_copies(&all).await }
    }

    async fn start_others(&mut self, survivor: usize) -> Option<()> {
        for index in self.nodes_except(survivor) {
            self.start_naming(index, survivor).await;
            // A majority that starts at once may elect a leader before it reaches the survivor.
            self.await_until("O90", "a returning node is an active broker", |cluster| {
                cluster.is_active_broker(index)
            })
            .await?;
        }
        let all = self.all_nodes();
        self.await_until("O90", "all former voters vote again", |cluster| cluster.has_voters(&all)).await
    }

    /// Elects leaders for the partitions that have lost all complete replicas. Then checks that the running
    /// `brokers` have the survivor's metadata and records, and accept new ones.
    pub(super) async fn expect_recovered(
        &mut self,
        recovery: &Recovery,
        mut ledger: Ledger,
        brokers: &[usize],
    ) -> Option<()> {
        let image = self.image();
        let leaderless: SortedSet<_> = partitions(&image)
            .filter(|(_, _, state)| state.leader.is_none())
            .map(|(topic, ..)| topic)
            .collect();
        if !leaderless.is_empty() {
            self.elect_unclean(None).await?;
        }
        if leaderless.contains(SCHEMAS_TOPIC) {
            self.elect_unclean(Some(SCHEMAS_TOPIC)).await?;
        }
        self.await_until("O90", "all replicas are in sync", SimCluster::is_in_sync).await?;
        self.check_metadata_continue(recovery)?;
        self.check_orphans_retained(recovery)?;
        if !self.is_preserved(recovery, oracle_state::topic_partition_of(ledger.topic.key(0))) {
            ledger.acked.clear();
        }
        self.expect_records(&ledger).await?;
        let mut offsets = partitions(&recovery.lost.image).filter(|(topic, ..)| *topic == OFFSETS_TOPIC);
        if offsets.all(|(_, id, _)| self.is_preserved(recovery, id)) {
            self.expect_commit(GROUP, &ledger.topic, COMMITTED_OFFSET).await?;
        }
        self.expect_service(&mut ledger, brokers).await
    }

    /// Checks that the cluster accepts records, commits, producers and metadata changes, and that its replicas
    /// converge with all records that the oracles expect.
    pub(super) async fn expect_service(&mut self, ledger: &mut Ledger, brokers: &[usize]) -> Option<()> {
        self.write(ledger).await?;
        self.commit(GROUP, &ledger.topic, COMMITTED_OFFSET + 1).await?;
        self.expect_commit(GROUP, &ledger.topic, COMMITTED_OFFSET + 1).await?;
        self.expect_new_producer_id(None).await?;
        self.create_ledger("ledger-after", brokers).await?;
        self.cluster.await_convergence().await;
        self.cluster.compare_logs();
        self.expect_records(ledger).await
    }

    /// Checks that the cluster has the recovered topics, settings and ACLs, and that each broker that has started
    /// since has an epoch that the lost quorum never issued.
    fn check_metadata_continue(&self, recovery: &Recovery) -> Option<()> {
        let image = self.image();
        let recovered = &recovery.recovered.image;
        let assignments = |image| partitions(image).map(|(topic, id, state)| (topic, id, &state.replicas));
        let difference = assignments(&image).zip(assignments(recovered)).find(|(now, before)| {
            (now.0, now.1) != (before.0, before.1) || !now.2.iter().all(|replica| before.2.contains(replica))
        });
        let has_same_topics = difference.is_none() && image.topic_count() == recovered.topic_count();
        self.check(
            "O90",
            has_same_topics,
            format_args!("the topics differ from the recovered ones: {difference:?}"),
        )?;
        let settings = with_lost_retention(&image, &recovery.lost.image);
        let is_same = settings == with_lost_retention(recovered, &recovery.lost.image)
            && RetentionFloor::between(recovered, &image).is_empty();
        self.check(
            "O90",
            is_same,
            format_args!("the settings and ACLs differ from the recovered ones: {settings:?}"),
        )?;
        let has_old_epoch = |id| {
            let broker = image.broker(id)?;
            let is_same_process =
                recovered.broker(id).is_some_and(|before| before.incarnation == broker.incarnation);
            (!is_same_process && broker.epoch.0 <= recovery.lost.image.offset().0).then_some(id)
        };
        let reused = image.brokers().find_map(|(id, _)| has_old_epoch(id));
        self.check("O90", reused.is_none(), format_args!("broker {reused:?} has an epoch of the lost quorum"))
    }

    /// Checks that each node with its old disk has retained the logs that the recovered metadata do not assign to
    /// it.
    fn check_orphans_retained(&self, recovery: &Recovery) -> Option<()> {
        for index in
            self.nodes_except(recovery.index).into_iter().filter(|index| !recovery.wiped.contains(index))
        {
            let node = self.id(index);
            let retained = disk::retained_logs(&self.disk(index));
            for (topic, id, state) in partitions(&recovery.lost.image) {
                let is_assigned = recovery
                    .recovered
                    .image
                    .partition(id)
                    .is_some_and(|state| state.replicas.contains(&node));
                let name = format!("{}.{}.1-stray", id.partition, id.topic_id);
                let is_safe = !state.replicas.contains(&node)
                    || is_assigned
                    || retained.iter().any(|dir| dir.ends_with(&name));
                self.check("O90", is_safe, format_args!("node {node} has deleted {topic} {}", id.partition))?;
            }
        }
        Some(())
    }
}
