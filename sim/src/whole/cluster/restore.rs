//! O75: at the end of a run, destroys all disks or deletes a topic, and checks a restore from the bucket.

use super::budget::Budget;
use super::{Cluster, truth};
use crate::shared::rng::Rng;
use crate::shared::tier::{SimStore, StoreFaults};
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use crate::whole::client::Client;
use crate::whole::history::{History, PartitionHistory, PartitionKey};
use crate::whole::machine::{COMPACTED, End};
use crate::whole::store::committed::CommittedLog;
use crate::whole::store::key_of;
use crate::whole::workload::tiers::{ARCHIVE, Restorer};
use crate::whole::workload::{PLACES, commons::COMMONS, writing};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_tier::backup::BACKUPS;
use highwater_tier::restore::{PartitionEnd, Plan};
use madsim::runtime::NodeHandle;
use madsim::task::{JoinHandle, spawn_local};

/// The topics that are read and checked after a restore, if the run has them.
const CHECKED: [&str; 7] = ["orders", "retained", ARCHIVE, PAYMENTS, RECEIPTS, PLACES, COMMONS];

/// A wait longer than the object deletion delay plus one garbage collection pass.
const SWEPT_MS: u64 = 6000;

/// The committed log of each partition before the loss, against which the restored logs are checked.
type LostLogs = SortedMap<PartitionKey, CommittedLog>;

impl Cluster {
    /// Wipes all disks and replaces the bucket with the copy taken during fault injection. Then restores the
    /// cluster and checks its contents.
    pub(super) async fn restore_from_copy(&mut self, clients: &NodeHandle, mut rng: Rng) -> Option<()> {
        let world = self.world.clone();
        let (store, copy) = (world.store()?, self.bucket_copy.take()?);
        if !copy.keys().any(|name| name.starts_with(BACKUPS)) {
            return Some(());
        }
        world.note("all disks are lost, and the bucket is reset to its copy");
        self.lose_all_disks();
        let lost = store.forget_cluster();
        *store.model.lock() = SimStore::new(rng.fork(), StoreFaults::draw(&mut rng)).with_objects(copy);
        for at in 0..self.len() {
            self.start(at).await;
        }
        let restorer = Restorer::new(Client::new(&world, rng.fork(), "restorer"));
        let plan = self.watch(spawn_unsendable(clients, move || restorer.restore_cluster())).await??;
        if rng.happens(500) {
            // Interrupt a download with a crash.
            self.pass(rng.within(0, 200)).await;
            self.end(rng.below(self.len() as u64) as usize, End::Kill);
            self.pass(rng.within(0, 3000)).await;
        }
        self.heal().await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.write_on(clients, &mut rng, "orders").await?;
        self.await_tidy_store().await?;
        world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    /// Deletes a topic and restores it. One node may be offline during both steps, and return with its old log.
    pub(super) async fn restore_deleted_topic(&mut self, clients: &NodeHandle, mut rng: Rng) -> Option<()> {
        // The metadata backup must include all changes and uploads so far.
        self.await_tidy_store().await?;
        let (world, image) = (self.world.clone(), self.newest_image()?);
        let present: Vec<&str> = CHECKED.into_iter().filter(|name| image.topic(name).is_some()).collect();
        let old_name: &str = present[rng.below(present.len() as u64) as usize];
        let topic = self.topic_now(old_name)?;
        let name = if rng.happens(500) || COMPACTED.contains(&&*topic.name) || topic.name == PAYMENTS {
            topic.name.clone()
        } else {
            format!("{}-restored", topic.name)
        };
        let absent = rng.below(self.len() as u64) as usize;
        let is_absent = self.len() > 3 && self.can_lose_a_node() && rng.happens(700);
        if is_absent {
            self.stop(absent).await;
        }
        self.pass(1500).await;
        world.note(format_args!("{} is deleted and restored as {name}", topic.name));
        self.truth.expect_restore(topic.id);
        let mut lost = LostLogs::new();
        for key in (0..topic.partitions).map(|index| topic.key(index)) {
            lost.extend(world.store()?.committed().remove_entry(&key));
            let mut history = world.history();
            let before = history.partitions.remove(&key);
            history.partitions.extend(before.map(|before| (key, sent_only(before))));
            history.restored.insert(key);
        }
        let restorer = Restorer::new(Client::new(&world, rng.fork(), "restorer"));
        let new_name = name.clone();
        let plan = self
            .watch(spawn_unsendable(clients, move || restorer.delete_and_restore(topic, new_name)))
            .await??;
        self.pass(100).await;
        self.start(absent).await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.pass(SWEPT_MS).await;
        self.check_restored(clients, &mut rng, &plan, &lost).await?;
        self.write_on(clients, &mut rng, &name).await?;
        world.history().totals.store.restored_topics += 1;
        Some(())
    }

    /// Gives every machine an empty disk, and resets the oracles' state for the lost cluster.
    fn lose_all_disks(&mut self) {
        for at in 0..self.len() {
            self.end_if_running(at, End::Kill);
            self.machines[at].wipe();
            self.machines[at].move_back();
        }
        self.truth = truth::Truth::default();
        self.budget = Budget::new(self.len(), self.world.is_durable);
        self.damaged.clear();
        self.starts = super::replicas::LogStarts::default();
        self.local_logs = super::tiers::LocalLogs::default();
        self.roaming = None;
        let mut history = self.world.history();
        let History { partitions, is_deaf, complaint, totals, .. } = std::mem::take(&mut *history);
        let partitions = partitions.into_iter().map(|(key, before)| (key, sent_only(before))).collect();
        *history = History { partitions, is_deaf, complaint, totals, ..History::default() };
    }

    async fn check_restored(
        &mut self,
        clients: &NodeHandle,
        rng: &mut Rng,
        plan: &Plan,
        lost: &LostLogs,
    ) -> Option<()> {
        self.await_health().await;
        self.await_equality().await;
        self.compare();
        let world = self.world.clone();
        let mut restorer = || Restorer::new(Client::new(&world, rng.fork(), "restorer"));
        for PartitionEnd { topic: name, partition, saved, .. } in &plan.partitions {
            let is_checked = CHECKED.iter().any(|checked| name.starts_with(checked));
            let Some(lost) = lost.get(&key_of(*partition)).filter(|_| is_checked) else { continue };
            let (topic, index) = (self.topic_now(name)?, partition.partition.0);
            let found = self.watch(clients.spawn(restorer().read(topic.clone(), index))).await??;
            let (start, end) = saved.map_or((0, 0), |saved| (saved.start.0, saved.end.0));
            let mut verdict = found.is_prefix_of(lost, end, COMPACTED.contains(&&**name));
            let is_retained = name.starts_with("retained") || name.starts_with(ARCHIVE);
            if found.offsets.start != start && !is_retained {
                verdict = Err(format!("its backup starts at {start}, but it reads as {:?}", found.offsets));
            }
            world.history().judge("O75", verdict.map_err(|what| format!("restored {name} {index}: {what}")));
            if name == "orders" || name == PAYMENTS {
                self.watch(clients.spawn(restorer().check_groups(topic, index, found.offsets.end))).await??;
            }
        }
        Some(())
    }

    /// Checks that a restored topic accepts new records, and that its replicas converge on them.
    async fn write_on(&mut self, clients: &NodeHandle, rng: &mut Rng, name: &str) -> Option<()> {
        // The other topics cannot take these records, which have no key.
        if !name.starts_with("orders") && !name.starts_with(ARCHIVE)
            || self.newest_image()?.topic(name).is_none()
        {
            return Some(());
        }
        let (topic, mut client) = (self.topic_now(name)?, Client::new(&self.world, rng.fork(), "restored"));
        let written = clients.spawn(async move {
            let mut acknowledged = 0;
            for number in 0..20 {
                let value = format!("restored {number} {}", "x".repeat(200));
                client.world.history().sends(&topic, &value);
                let value = Bytes::from(value);
                if let Some(offset) = writing::write(&mut client, &topic, 0, &value).await {
                    client.world.history().partition(topic.key(0)).acked.insert(offset, value);
                    acknowledged += 1;
                }
            }
            acknowledged
        });
        if self.watch(written).await? == 0 {
            self.world.history().complain("O75", format_args!("the restored {name} accepts no records"));
        }
        self.await_equality().await;
        self.compare();
        Some(())
    }
}

/// Reduces a partition's history to the one guarantee that survives a restore: the log contains only values
/// that a producer sent.
fn sent_only(before: PartitionHistory) -> PartitionHistory {
    PartitionHistory {
        topic: before.topic,
        sent: before.sent,
        is_retained: true,
        ..PartitionHistory::default()
    }
}

/// Runs a restore on the clients' machine. Its future is not `Send`, because the restore code is written for a
/// single-threaded command.
fn spawn_unsendable<F: Future<Output = Option<Plan>> + 'static>(
    clients: &NodeHandle,
    begin: impl FnOnce() -> F + Send + 'static,
) -> JoinHandle<Option<Plan>> {
    clients.spawn(async move {
        let steps = spawn_local(begin());
        steps.await.ok()?
    })
}
