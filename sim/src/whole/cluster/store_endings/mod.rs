//! The endings of a run that test the object store.
//!
//! They check three invariants besides O75:
//!
//! - O86: a cluster that has lost a store, or shares it with a copy of itself, stops changing it and reports that.
//! - O87: a restore happens completely or not at all, and a refused one changes nothing.
//! - O88: the `highwater backup` commands report what the store contains, and repair what the disks still have.
//!
//! Some endings start [side clusters](side_cluster) next to the run's own cluster.

mod cloned_disks;
mod commands;
mod damaged_backup;
mod damaged_uploads;
mod disturbed_copies;
mod incomplete_logs;
mod invalid_payloads;
mod lost_chunk;
mod lost_ownership;
mod moved_store;
mod point_in_time;
mod refused_restore;
mod repaired_backup;
mod repaired_segments;
mod repeated_restores;
mod restored_access;
mod restores;
mod side_cluster;
mod staging_copy;
mod stale_leader;
mod steps;
mod superseded;
mod topic_copies;
mod trimmed_batch;
mod unmarked_store;

use super::SimCluster;
use super::disaster_run::DisasterRun;
use crate::shared::rng::Rng;
use crate::shared::scenario::StoreEnding;
use crate::whole::client_host::ClientHost;
use crate::whole::workload::tiers::TargetSupport;
use std::pin::Pin;

/// The name of the topic that a [`Ledger`](crate::whole::workload::tiers::Ledger) usually models.
const LEDGER: &str = "ledger";

/// The settings of a topic whose uploaded records leave the disks at once.
const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];

const DELETE_DELAY: &str = "highwater.tiering.delete.delay.ms";

/// The broker setting with which garbage collection deletes nothing until the run ends.
const RETAIN_ALL_OBJECTS: [(&str, &str); 1] = [(DELETE_DELAY, "900000")];

/// One cluster, with the clients' host and a random generator, on which an ending performs its steps. Each step
/// returns `None` after a violation.
struct StoreRun<'a> {
    cluster: &'a mut SimCluster,
    clients: &'a ClientHost,
    rng: Rng,
    /// The support that the restores of these steps receive.
    target_support: TargetSupport,
}

impl StoreRun<'_> {
    /// Returns the steps of the disasters for this cluster.
    fn disaster_run(&mut self) -> DisasterRun<'_> {
        DisasterRun { rng: self.rng.fork(), cluster: self.cluster, clients: self.clients }
    }
}

impl SimCluster {
    /// Runs `ending` on a healthy cluster whose clients have finished. Returns `None` if it ends early, after a
    /// violation or because a precondition does not hold.
    pub(super) async fn run_store_ending(
        &mut self,
        ending: StoreEnding,
        clients: &ClientHost,
        rng: Rng,
    ) -> Option<()> {
        let mut run = StoreRun { cluster: self, clients, rng, target_support: TargetSupport::Basic };
        // Boxing keeps the large futures of the endings out of the run's own future.
        let steps: Pin<Box<dyn Future<Output = Option<()>> + '_>> = match ending {
            StoreEnding::RestoredCluster => Box::pin(run.restore_lost_cluster()),
            StoreEnding::RepeatedRestores => Box::pin(run.restore_restored_clusters()),
            StoreEnding::RestoredTopic => Box::pin(run.restore_deleted_topic()),
            StoreEnding::LostChunk => Box::pin(async { run.disaster_run().lose_chunk().await }),
            StoreEnding::ForcedTakeover => Box::pin(run.take_store_over_by_force()),
            StoreEnding::ExpiredLease => Box::pin(run.take_store_over_after_expiry()),
            StoreEnding::ReclaimedStore => Box::pin(run.reclaim_store()),
            StoreEnding::StagingCopy => Box::pin(run.copy_to_staging()),
            StoreEnding::ClonedDisks => Box::pin(run.run_clones()),
            StoreEnding::DamagedBackup => Box::pin(run.restore_damaged_backups()),
            StoreEnding::RefusedRestore => Box::pin(run.attempt_refused_restores()),
            StoreEnding::RepairedBackup => Box::pin(run.repair_backups()),
            StoreEnding::RepairedSegments => Box::pin(run.repair_segments()),
            StoreEnding::LostOwnership => Box::pin(run.lose_ownership_objects()),
            StoreEnding::MovedStore => Box::pin(run.move_store()),
            StoreEnding::StaleLeader => Box::pin(run.elect_stale_leader()),
            StoreEnding::TrimmedBatch => Box::pin(run.search_trimmed_batch()),
            StoreEnding::PointInTime => Box::pin(run.restore_to_points_in_time()),
            StoreEnding::DamagedUploads => Box::pin(run.restore_across_damage()),
            StoreEnding::RestoredAccess => Box::pin(run.restore_protected_topics()),
            StoreEnding::TopicCopies => Box::pin(run.copy_live_topic()),
        };
        steps.await
    }
}
