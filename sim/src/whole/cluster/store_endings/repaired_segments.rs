//! The only replica of a tiered topic loses segments before their upload, and an operator puts them back later. The
//! store has only placeholders for their records by then, so local retention must wait for their upload (O71).

use super::{LEDGER, StoreRun};
use crate::shared::check::dump::segment_path;
use crate::shared::tier::{BucketObjects, StoreOutage};
use crate::whole::cluster::offline_disks::edit;
use crate::whole::workload::admin;
use crate::whole::workload::tiers::Ledger;
use highwater_core::ids::Offset;
use std::path::PathBuf;

/// The machine of the cluster's only node.
const NODE: usize = 0;

/// The time within which a node completes its uploads.
const SETTLE_MS_MAX: u64 = 15_000;

/// A time in which local retention runs several times.
const RETENTION_MS: u64 = 1000;

/// A segment file that was taken from the node's disk.
struct RemovedSegment {
    path: PathBuf,
    contents: Vec<u8>,
    end: Offset,
}

impl StoreRun<'_> {
    pub(super) async fn repair_segments(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://repaired-segments", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        run.disaster_run().set_store_outage(Some(StoreOutage::Unreachable));
        let mut ledger = run.create_ledger(LEDGER, &[("remote.storage.enable", "true")], 50).await?;
        let removed = run.remove_segments(&ledger).await?;
        run.disaster_run().set_store_outage(None);
        run.await_upload(&ledger).await?;
        run.check("O72", run.has_placeholder(&ledger)?, "the store does not mark lost records as lost")?;

        run.put_back(&ledger, &removed).await?;
        run.configure((admin::TOPIC_RESOURCE, LEDGER), &[("local.retention.bytes", "1")]).await?;
        run.cluster.run_for(RETENTION_MS).await;
        run.disaster_run().set_store_outage(None);
        run.write(&mut ledger, 10).await?;
        run.await_cold(&ledger, removed.last()?.end).await?;
        run.check("O71", !run.has_placeholder(&ledger)?, "repaired records left the disk without an upload")?;
        run.expect_records(&ledger).await
    }

    /// Removes one to three consecutive sealed segments, other than the first, during a restart of the node.
    async fn remove_segments(&mut self, ledger: &Ledger) -> Option<Vec<RemovedSegment>> {
        let partition = self.cluster.machines[NODE].node()?.partition_table().get(ledger.partition())?;
        let sealed = partition.inspect(|_, log| {
            let sealed = log.segments().filter(|segment| !segment.is_active);
            Vec::from_iter(sealed.map(|segment| (segment_path(log, segment.base), segment.end)))
        });
        let sealed = sealed.ok()?;
        let count = self.rng.within(1, 3) as usize;
        // A sealed segment follows the gap, so that the node can tell where the gap ends.
        let first = self.rng.within(1, (sealed.len() - count - 1) as u64) as usize;
        self.stop_for_edit(ledger).await;
        let disk = self.cluster.machines[NODE].disk();
        let mut removed = Vec::new();
        for (path, end) in sealed.into_iter().skip(first).take(count) {
            let contents = edit::read(disk, &path);
            edit::remove(disk, &path).expect("the segment exists");
            removed.push(RemovedSegment { path, contents, end });
        }
        self.start_all().await?;
        Some(removed)
    }

    async fn put_back(&mut self, ledger: &Ledger, removed: &[RemovedSegment]) -> Option<()> {
        self.stop_for_edit(ledger).await;
        for RemovedSegment { path, contents, .. } in removed {
            edit::write(self.cluster.machines[NODE].disk(), path, contents).expect("the disk has no faults");
        }
        // Local retention gets the chance to overtake the upload.
        self.disaster_run().set_store_outage(Some(StoreOutage::Unreachable));
        self.start_all().await
    }

    /// Stops the node, and exempts the log of `ledger` from the checks at its next start.
    async fn stop_for_edit(&mut self, ledger: &Ledger) {
        self.cluster.stop(NODE).await;
        let machine = &mut self.cluster.machines[NODE];
        machine.forget_log(ledger.topic.key(0));
        self.cluster.world.history().damaged_logs.insert((machine.id(), ledger.topic.key(0)));
    }

    async fn await_upload(&mut self, ledger: &Ledger) -> Option<()> {
        let is_uploaded =
            |run: &Self| run.pointer_of(ledger).is_some_and(|pointer| pointer.end.0 == ledger.end);
        let is_uploaded = self.run_until(SETTLE_MS_MAX, &is_uploaded).await;
        self.check("O73", is_uploaded, "uploads do not continue past lost records")
    }

    fn has_placeholder(&self, ledger: &Ledger) -> Option<bool> {
        Some(self.manifest_of(ledger)?.chunks.iter().any(|chunk| chunk.lost_offsets(Offset::ZERO).is_some()))
    }
}
