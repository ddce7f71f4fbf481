//! Damages the files that a node can rebuild, on the node that has a partition's only replica. No other node can
//! hide a loss, so the node itself must rebuild the files and retain every record (O92).

use super::super::data_dir::{DataDirFiles, OWNER_FILE, path_of};
use super::super::edit;
use super::super::files::LogFiles;
use crate::whole::client::TopicInfo;
use crate::whole::cluster::disaster::CHECKPOINT_MS;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::workload::reading::{EARLIEST, LATEST};
use std::io;

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn audit_derived_files(&mut self) -> Option<()> {
        let (client, indexes) = self.create_local_topic(1).await?;
        let index = indexes[0];
        let topic = client.topic.clone();
        let end = client.acked.last_key_value()?.0 + 1;
        self.cluster.run_for(CHECKPOINT_MS).await;
        self.stop_or_kill(index).await;
        let disk = self.cluster.machines[index].disk().clone();
        // The node itself switches between the two formats when it creates or removes its journal.
        let read_owner = || {
            String::from_utf8_lossy(&edit::read(&disk, &path_of(OWNER_FILE)))
                .replace("format=2\n", "format=1\n")
        };
        let owner = read_owner();
        self.damage_rebuildable_files(index, &topic).expect("the log has records");
        // A tiered log's producer snapshot comes from the store.
        self.set_store_outage(None);
        self.start_and_register(index).await?;

        let is_restored = read_owner() == owner && DataDirFiles(&disk).has_current_owner_copy();
        self.cluster.require("O92", is_restored, "meta.properties or its copy is not restored")?;
        self.expect_recovery(client).await?;
        self.cluster.require(
            "O92",
            self.damage_count(index) == 0,
            "a node counts damage although no record is damaged",
        )?;
        self.cluster.await_tidy_data_dirs().await?;
        if DataDirFiles(&disk).has_all_topic_ids() {
            self.audit_rebuilt_recovery_points(index, &topic, end).await?;
        }
        self.delete_topic(&topic).await
    }

    fn damage_rebuildable_files(&mut self, index: usize, topic: &TopicInfo) -> io::Result<()> {
        self.cluster.damage_derived_files(index, &mut self.rng)?;
        let disk = self.cluster.machines[index].disk();
        let files = LogFiles::of_partition(disk, &topic.name, 0);
        files.damage_derived_files(&mut self.rng)?;
        edit::damage(disk, &files.topic_id_file(), &mut self.rng)
    }

    /// Deletes records, and then damages `recovery-points`. The node must retain the log's start and `end`,
    /// must count all its records as flushed, and must not report a clean shutdown.
    async fn audit_rebuilt_recovery_points(
        &mut self,
        index: usize,
        topic: &TopicInfo,
        end: i64,
    ) -> Option<()> {
        let start = self.rng.within(1, end as u64) as i64;
        let client = self.topic_client(topic);
        self.run_client(client.delete_records(start)).await?;
        self.cluster.run_for(CHECKPOINT_MS).await;
        self.stop_or_kill(index).await;
        let disk = self.cluster.machines[index].disk().clone();
        DataDirFiles(&disk).damage_recovery_points(&mut self.rng).expect("the file exists");
        self.start_and_register(index).await?;

        let point = DataDirFiles(&disk).recovery_point(topic.key(0));
        let client = self.topic_client(topic);
        let bounds = self.run_client(client.list_offsets(vec![EARLIEST, LATEST])).await?;
        let description =
            format_args!("a log from {start} to {end} is rebuilt as {bounds:?}, with {point:?}");
        self.cluster.require("O92", bounds == [start, end] && point.flushed.0 == end, description)?;
        let last_run = self.cluster.machines[index].node()?.data_dir().last_run();
        let description = format_args!("the recovery points were lost, but the node trusts {last_run:?}");
        self.cluster.require("O92", !last_run.was_clean && last_run.broker_epoch.is_none(), description)?;
        self.cluster.require(
            "O92",
            self.damage_count(index) == 0,
            "a node counts damage although no record is damaged",
        )
    }
}
