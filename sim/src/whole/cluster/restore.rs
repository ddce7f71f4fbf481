//! Tests restoring from the object store at the end of a run: destroys all disks or deletes a topic, restores
//! it, and checks that each restored log is a prefix of the committed log (O75).

use super::budget::FaultBudget;
use super::{SimCluster, oracle_state};
use crate::shared::rng::Rng;
use crate::shared::tier::{SimStore, StoreFaults};
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use crate::whole::client::SimClient;
use crate::whole::history::{PartitionHistory, PartitionKey, RunHistory};
use crate::whole::machine::{COMPACTED_TOPICS, CrashKind};
use crate::whole::store::committed::CommittedLog;
use crate::whole::store::partition_key;
use crate::whole::workload::tiers::{ARCHIVE, RestoreOperator};
use crate::whole::workload::{COMPACTED_TOPIC, mixed_topic::MIXED_TOPIC, writing};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_tier::backup::BACKUPS_PREFIX;
use highwater_tier::restore::{PartitionEnd, RestorePlan};
use madsim::runtime::NodeHandle;
use madsim::task::{JoinHandle, spawn_local};

/// The topics that are read and checked after a restore, if the run has them.
const CHECKED_TOPICS: [&str; 7] =
    ["orders", "retained", ARCHIVE, PAYMENTS, RECEIPTS, COMPACTED_TOPIC, MIXED_TOPIC];

/// A wait longer than the object deletion delay plus one garbage collection pass.
const GARBAGE_COLLECTION_WAIT_MS: u64 = 6000;

/// The committed log of each partition just before the test wiped all disks or deleted the topic. The restored
/// logs are checked against these logs.
type LostLogs = SortedMap<PartitionKey, CommittedLog>;

impl SimCluster {
    /// Wipes all disks and resets the object store to the copy taken during fault injection. Then restores the
    /// cluster and checks its contents. Does nothing if the copy contains no metadata backup. Returns `None` if
    /// the check ends early.
    pub(super) async fn restore_from_copy(&mut self, clients: &NodeHandle, mut rng: Rng) -> Option<()> {
        let world = self.world.clone();
        let (store, copy) = (world.store()?, self.bucket_copy.take()?);
        if !copy.keys().any(|name| name.starts_with(BACKUPS_PREFIX)) {
            return Some(());
        }
        world.record_key_event("all disks are lost, and the bucket is reset to its copy");
        self.lose_all_disks();
        let lost = store.reset_for_restore();
        *store.model.lock() = SimStore::new(rng.fork(), StoreFaults::random(&mut rng)).with_objects(copy);
        for index in 0..self.len() {
            self.start(index).await;
        }
        let restorer = RestoreOperator::new(SimClient::new(&world, rng.fork(), "restorer"));
        let plan = self.await_task(spawn_non_send(clients, move || restorer.restore_cluster())).await??;
        if rng.happens(500) {
            // Interrupt a download with a crash.
            self.run_for(rng.within(0, 200)).await;
            self.crash(rng.below(self.len() as u64) as usize, CrashKind::Kill);
            self.run_for(rng.within(0, 3000)).await;
        }
        self.heal().await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.check_accepts_writes(clients, &mut rng, "orders").await?;
        self.await_store_settled().await?;
        world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    /// Deletes a random workload topic, restores it from the object store under its old or a new name, and
    /// checks its contents. One node may be offline during the deletion and the restore, and return with its
    /// old log. Returns `None` if the check ends early.
    pub(super) async fn restore_deleted_topic(&mut self, clients: &NodeHandle, mut rng: Rng) -> Option<()> {
        // The metadata backup must include all changes and uploads so far.
        self.await_store_settled().await?;
        let (world, image) = (self.world.clone(), self.newest_image()?);
        let present: Vec<&str> =
            CHECKED_TOPICS.into_iter().filter(|name| image.topic(name).is_some()).collect();
        let old_name: &str = present[rng.below(present.len() as u64) as usize];
        let topic = self.current_topic(old_name)?;
        let name = if rng.happens(500) || COMPACTED_TOPICS.contains(&&*topic.name) || topic.name == PAYMENTS {
            topic.name.clone()
        } else {
            format!("{}-restored", topic.name)
        };
        let offline_index = rng.below(self.len() as u64) as usize;
        let is_node_offline = self.len() > 3 && self.can_lose_a_node() && rng.happens(700);
        if is_node_offline {
            self.stop(offline_index).await;
        }
        self.run_for(1500).await;
        world.record_key_event(format_args!("{} is deleted and restored as {name}", topic.name));
        self.oracle_state.expect_restore(topic.id);
        let mut lost = LostLogs::new();
        for key in (0..topic.partitions).map(|index| topic.key(index)) {
            lost.extend(world.store()?.committed().remove_entry(&key));
            let mut history = world.history();
            let before = history.partitions.remove(&key);
            history.partitions.extend(before.map(|before| (key, retain_sent_values(before))));
            history.restored.insert(key);
        }
        let restorer = RestoreOperator::new(SimClient::new(&world, rng.fork(), "restorer"));
        let new_name = name.clone();
        let plan = self
            .await_task(spawn_non_send(clients, move || restorer.delete_and_restore(topic, new_name)))
            .await??;
        self.run_for(100).await;
        self.start(offline_index).await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.run_for(GARBAGE_COLLECTION_WAIT_MS).await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.check_accepts_writes(clients, &mut rng, &name).await?;
        world.history().totals.store.restored_topics += 1;
        Some(())
    }

    /// Gives every machine an empty disk, and resets the oracles' state for the lost cluster.
    fn lose_all_disks(&mut self) {
        for index in 0..self.len() {
            self.crash_if_running(index, CrashKind::Kill);
            self.machines[index].wipe();
            self.machines[index].reset_peer_port();
        }
        self.oracle_state = oracle_state::OracleState::default();
        self.budget = FaultBudget::new(self.len(), self.world.is_durable);
        self.damaged.clear();
        self.follower_log_starts = super::replicas::FollowerLogStarts::default();
        self.local_logs = super::tiers::LocalLogRanges::default();
        self.address_change_rng = None;
        let mut history = self.world.history();
        let RunHistory { partitions, are_oracles_disabled, violation, totals, .. } =
            std::mem::take(&mut *history);
        let partitions =
            partitions.into_iter().map(|(key, before)| (key, retain_sent_values(before))).collect();
        *history =
            RunHistory { partitions, are_oracles_disabled, violation, totals, ..RunHistory::default() };
    }

    async fn check_restored(
        &mut self,
        clients: &NodeHandle,
        rng: &mut Rng,
        plan: &RestorePlan,
        lost: &LostLogs,
    ) -> Option<()> {
        self.await_health().await;
        self.await_convergence().await;
        self.compare_logs();
        let world = self.world.clone();
        let mut restorer = || RestoreOperator::new(SimClient::new(&world, rng.fork(), "restorer"));
        for PartitionEnd { topic: name, partition, saved, .. } in &plan.partitions {
            let is_checked = CHECKED_TOPICS.iter().any(|checked| name.starts_with(checked));
            let Some(lost) = lost.get(&partition_key(*partition)).filter(|_| is_checked) else { continue };
            let (topic, index) = (self.current_topic(name)?, partition.partition.0);
            let found = self.await_task(clients.spawn(restorer().read(topic.clone(), index))).await??;
            let (start, end) = saved.map_or((0, 0), |saved| (saved.start.0, saved.end.0));
            let mut verdict = found.check_is_prefix_of(lost, end, COMPACTED_TOPICS.contains(&&**name));
            let has_retention = name.starts_with("retained") || name.starts_with(ARCHIVE);
            if found.offsets.start != start && !has_retention {
                verdict = Err(format!("its backup starts at {start}, but it reads as {:?}", found.offsets));
            }
            world.history().record_verdict(
                "O75",
                verdict.map_err(|reason| format!("restored {name} {index}: {reason}")),
            );
            if name == "orders" || name == PAYMENTS {
                self.await_task(clients.spawn(restorer().check_groups(topic, index, found.offsets.end)))
                    .await??;
            }
        }
        Some(())
    }

    /// Checks that the restored topic `name` accepts new records, and that its replicas converge on them. Does
    /// nothing unless the topic exists and its name starts with `orders` or `ARCHIVE`. The test records have no
    /// key, so the workload's other topics cannot take them.
    async fn check_accepts_writes(&mut self, clients: &NodeHandle, rng: &mut Rng, name: &str) -> Option<()> {
        // The other topics cannot take these records, which have no key.
        if !name.starts_with("orders") && !name.starts_with(ARCHIVE)
            || self.newest_image()?.topic(name).is_none()
        {
            return Some(());
        }
        let (topic, mut client) =
            (self.current_topic(name)?, SimClient::new(&self.world, rng.fork(), "restored"));
        let written = clients.spawn(async move {
            let mut acknowledged = 0;
            for number in 0..20 {
                let value = format!("restored {number} {}", "x".repeat(200));
                client.world.history().record_send(&topic, &value);
                let value = Bytes::from(value);
                if let Some(offset) = writing::write(&mut client, &topic, 0, &value).await {
                    client.world.history().partition(topic.key(0)).acked.insert(offset, value);
                    acknowledged += 1;
                }
            }
            acknowledged
        });
        if self.await_task(written).await? == 0 {
            self.world
                .history()
                .report_violation("O75", format_args!("the restored {name} accepts no records"));
        }
        self.await_convergence().await;
        self.compare_logs();
        Some(())
    }
}

/// Reduces a partition's history to the one guarantee that survives a restore: the log contains only values
/// that a producer sent.
fn retain_sent_values(before: PartitionHistory) -> PartitionHistory {
    PartitionHistory {
        topic: before.topic,
        sent: before.sent,
        has_retention: true,
        ..PartitionHistory::default()
    }
}

/// Runs the restore that `make_future` creates as a local task on the clients' host. The future is not `Send`,
/// because the restore code is written for a single-threaded command.
fn spawn_non_send<F: Future<Output = Option<RestorePlan>> + 'static>(
    clients: &NodeHandle,
    make_future: impl FnOnce() -> F + Send + 'static,
) -> JoinHandle<Option<RestorePlan>> {
    clients.spawn(async move {
        let steps = spawn_local(make_future());
        steps.await.ok()?
    })
}
