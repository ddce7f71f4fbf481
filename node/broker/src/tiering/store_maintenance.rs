//! Starts a node's tasks for the object store as a whole. Every node monitors the ownership marker. The active
//! controller also holds the lease, writes metadata backups, audits the store and collects garbage.

use super::backup_requests::BackupRequests;
use super::backups::write_backups;
use super::bucket::{Bucket, monitor_ownership};
use super::garbage::{run_audits, run_garbage_collection};
use super::leasing::hold_lease;
use super::relocation::publish_move_notices;
use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::JobQueue;
use crate::start::setup::NodeSetup;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use highwater_core::metadata::{Controller, Plan};
use highwater_tier::placement::Placement;
use highwater_tier::store::{Store, StoreError};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// The handles that a node's object store maintenance tasks share.
#[derive(Clone, Debug)]
pub(crate) struct StoreMaintenance {
    pub(super) bucket: Arc<Bucket>,
    pub(super) view: Arc<NodeView>,
    pub(super) controller: Arc<ControllerCell>,
    pub(super) jobs: Arc<JobQueue>,
    /// Whether the data directory is known not to be a copy, because the page cache that this node's previous
    /// process wrote to still exists. The node may then take over that process's lease on the object store
    /// without waiting for its expiry.
    pub(super) is_original_data_dir: bool,
    /// Where this node runs, or `None` on a disk without inodes, such as a simulated one.
    placement: Option<Placement>,
}

fn find_placement(data_dir: &DataDir, setup: &NodeSetup) -> Option<Placement> {
    let client_host = setup.endpoints.first().map(|endpoint| &endpoint.host);
    let host = client_host.or(setup.peer_address.as_ref().map(|address| &address.host));
    Some(Placement {
        directory_id: data_dir.directory_id(),
        inode: data_dir.lock_inode()?,
        host: host.cloned().unwrap_or_default(),
    })
}

impl StoreMaintenance {
    pub(crate) fn new(
        shell: &PartitionShell,
        bucket: &Arc<Bucket>,
        view: &Arc<NodeView>,
        controller: &Arc<ControllerCell>,
        data_dir: &DataDir,
        setup: &NodeSetup,
    ) -> Self {
        Self {
            bucket: bucket.clone(),
            view: view.clone(),
            controller: controller.clone(),
            jobs: shell.jobs.clone(),
            is_original_data_dir: data_dir.last_run().is_page_cache_intact
                && data_dir.last_run().known_epoch.is_some(),
            placement: find_placement(data_dir, setup),
        }
    }

    /// Spawns the object store tasks for ownership, the lease, moves, audits, backups and garbage collection.
    /// They sleep without a timer while no store is configured.
    ///
    /// `seeds` must be different in each process. The first becomes the cluster's random identity in the store
    /// if it has none yet. The second determines the random tokens of this node's leases.
    pub(super) fn start(self, requests: Arc<BackupRequests>, seeds: [u64; 2]) -> [JoinHandle<()>; 6] {
        let (sender, former_stores) = mpsc::unbounded_channel();
        [
            tokio::spawn(monitor_ownership(self.clone(), seeds[0])),
            tokio::spawn(hold_lease(self.clone(), seeds[1], sender)),
            tokio::spawn(publish_move_notices(self.clone(), former_stores)),
            tokio::spawn(run_audits(requests)),
            tokio::spawn(write_backups(self.clone())),
            tokio::spawn(run_garbage_collection(self)),
        ]
    }

    /// Submits `plan`, which computes metadata records and a reply, to the controller, and returns the reply
    /// once the records are committed. Returns `None` if this node is not the active controller, or stops being
    /// it before the commit.
    pub(super) async fn commit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
    ) -> Option<R> {
        let (sender, committed) = oneshot::channel();
        self.controller.submit(plan, move |outcome| drop(sender.send(outcome.ok())));
        committed.await.ok().flatten()
    }

    /// Compares this node's placement with the store's record, once for each store and ownership `generation`.
    /// [`Bucket::are_deletions_withheld`] then has the result.
    pub(super) async fn verify_placement(
        &self,
        store: &dyn Store,
        generation: u32,
    ) -> Result<(), StoreError> {
        let Some(placement) = &self.placement else { return Ok(()) };
        if self.bucket.placement_status(generation).is_some() {
            return Ok(());
        }
        let location_hash = self.bucket.location_hash();
        let status = placement.verify(store, generation, self.view.id()).await?;
        if self.bucket.location_hash() == location_hash {
            self.bucket.set_placement_status(generation, status);
        }
        Ok(())
    }

    pub(super) fn clock(&self) -> &Clock {
        self.view.clock()
    }
}
