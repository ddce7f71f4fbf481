//! Keeps a node from removing the directory of a deleted log. The node must retry until it succeeds (O92).

use super::super::data_dir::{DataDirFiles, path_of};
use crate::shared::disk::DiskFaults;
use crate::whole::cluster::disaster_run::DisasterRun;
use highwater_broker::storage::disk::Disk;

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn audit_failed_removal(&mut self) -> Option<()> {
        let (client, indexes) = self.create_local_topic(1).await?;
        let index = indexes[0];
        self.cluster.await_tidy_data_dirs().await?;
        let faults = DiskFaults { has_unremovable_dirs: true, ..DiskFaults::default() };
        self.cluster.machines[index].inject_disk_faults(faults);
        let operator = self.topic_client(&client.topic);
        self.run_client(operator.delete_topic()).await?;
        self.wait_until("O92", "a node removes the files of a deleted log", |cluster| {
            let disk = cluster.machines[index].disk();
            let is_empty = |name: &str| disk.list(&path_of(name)).is_ok_and(|entries| entries.is_empty());
            DataDirFiles(disk).names().iter().any(|name| name.ends_with("-delete") && is_empty(name))
        })
        .await?;
        self.cluster.machines[index].inject_disk_faults(DiskFaults::default());
        self.delete_topic(&client.topic).await
    }
}
