//! Removes a segment of one of three replicas, twice. The node must set the first damaged log aside unchanged.
//! It must not overwrite that log with the second, and waits for the operator instead (O92).

use super::super::data_dir::{path_of, quarantine_name};
use super::super::edit;
use super::super::files::LogFiles;
use super::super::lost_logs::LogEdit;
use crate::shared::disk::DiskFaults;
use crate::whole::client::TopicInfo;
use crate::whole::cluster::disaster::CHECKPOINT_MS;
use crate::whole::cluster::disaster_run::DisasterRun;
use std::path::Path;

/// The time, in milliseconds, within which a registered node would have replaced a damaged log.
const REPAIR_MS: u64 = 1500;

impl DisasterRun<'_> {
    /// Does nothing in a cluster of fewer than three nodes.
    pub(in crate::whole::cluster) async fn audit_quarantine(&mut self) -> Option<()> {
        if self.cluster.len() < 3 {
            return Some(());
        }
        let (client, indexes) = self.create_local_topic(3).await?;
        let index = *self.rng.pick(&indexes);
        let topic = client.topic.clone();
        let quarantine = path_of(&quarantine_name(topic.key(0)));

        let first_damaged = self.remove_segment_of_replica(index, &topic).await?;
        if self.rng.happens(500) {
            self.cluster.pin_directories(index);
        }
        self.start_and_register(index).await?;
        self.cluster.await_health().await;
        self.cluster.machines[index].inject_disk_faults(DiskFaults::default());
        let is_retained = self.segments_in(index, &quarantine) == first_damaged;
        self.cluster.require("O92", is_retained, "the log that is set aside differs from the damaged log")?;

        // The new replica may have fetched all earlier records into one segment.
        let client = self.run_client(client.write(15)).await?;
        let second_damaged = self.remove_segment_of_replica(index, &topic).await?;
        self.start_and_register(index).await?;
        self.cluster.run_for(REPAIR_MS).await;
        let disk = self.cluster.machines[index].disk().clone();
        let are_both_retained = self.segments_in(index, &quarantine) == first_damaged
            && self.segments_in(index, LogFiles::of_partition(&disk, &topic.name, 0).dir()) == second_damaged;
        let is_offline = self.replica(index, topic.key(0)).is_none();
        self.cluster.require(
            "O92",
            are_both_retained && is_offline,
            "a node discards or uses a second damaged log",
        )?;

        self.stop_or_kill(index).await;
        edit::remove_dir(self.cluster.machines[index].disk(), &quarantine).expect("the directory exists");
        self.start_and_register(index).await?;
        self.expect_recovery(client).await?;
        self.delete_topic(&topic).await
    }

    /// Stops the node at `index`, and removes a flushed segment of `topic`. Returns the remaining segments.
    async fn remove_segment_of_replica(&mut self, index: usize, topic: &TopicInfo) -> Option<Vec<Vec<u8>>> {
        self.cluster.await_health().await;
        self.cluster.run_for(CHECKPOINT_MS).await;
        self.stop_or_kill(index).await;
        let log = self.cluster.machines[index].logs_with_records().find(|log| log.key == topic.key(0))?;
        let removed = self.cluster.edit_log(index, &log, LogEdit::RemoveSegment, &mut self.rng);
        self.cluster.require(
            "O92",
            removed.is_ok(),
            "no sealed segment of an idle log is below its recovery point",
        )?;
        let disk = self.cluster.machines[index].disk();
        Some(self.segments_in(index, LogFiles::of_partition(disk, &topic.name, 0).dir()))
    }

    /// Returns the contents of the segment files in `dir` on the machine at `index`.
    fn segments_in(&self, index: usize, dir: &Path) -> Vec<Vec<u8>> {
        let files = edit::read_tree(self.cluster.machines[index].disk(), dir).into_iter();
        files
            .filter(|(path, _)| path.extension().is_some_and(|it| it == "log"))
            .map(|(_, bytes)| bytes)
            .collect()
    }
}
