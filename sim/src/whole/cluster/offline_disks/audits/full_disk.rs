//! Fills the disk of a partition's leader, and frees it again (O93). Another replica must take over if there is
//! one. Otherwise the leader must reject records, but serve those that it has. It must recover without a restart.

use super::super::capacity::DiskFill;
use crate::shared::disk::DiskFaults;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::history::PartitionKey;
use crate::whole::machine::DATA_DIR;
use crate::whole::workload::disaster_client::DisasterClient;
use highwater_broker::storage::disk::{Disk, SPARE_SPACE_FILE};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::DiskFault;
use std::path::Path;

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn audit_full_disk_in_every_way(&mut self) -> Option<()> {
        for replicas in [1, self.cluster.len().min(3)] {
            for fill in [DiskFill::Once, DiskFill::Greedy] {
                self.fill_leaders_disk(replicas, fill).await?;
            }
        }
        Some(())
    }

    pub(super) async fn audit_full_disk(&mut self) -> Option<()> {
        let replicas = *self.rng.pick(&[1, self.cluster.len().min(3)]);
        let fill = *self.rng.pick(&[DiskFill::Once, DiskFill::Greedy, DiskFill::Greedy]);
        self.fill_leaders_disk(replicas, fill).await
    }

    async fn fill_leaders_disk(&mut self, replicas: usize, fill: DiskFill) -> Option<()> {
        let (client, indexes) = self.create_local_topic(replicas).await?;
        let index = indexes[0];
        let topic = client.topic.clone();
        self.cluster.await_health().await;
        if fill == DiskFill::Once {
            self.use_spare_space(index, &client).await?;
        }
        // Space that a log's maintenance frees from now on must not end the fault.
        self.cluster.fill_disk(index, DiskFill::Greedy);
        let client = match replicas {
            1 => self.expect_reads_but_no_writes(client).await?,
            _ => self.run_client(client.write(3)).await?,
        };
        if self.cluster.len() > 1 {
            self.expect_disk_fault(index, Some(DiskFault::Full)).await?;
        }
        if replicas > 1 {
            self.expect_outside_isr(index, topic.key(0)).await?;
        }

        let is_copy_on_write = self.rng.happens(500);
        self.cluster.machines[index]
            .inject_disk_faults(DiskFaults { is_copy_on_write, ..Default::default() });
        let client = self.run_client(client.write(3)).await?;
        self.wait_until("O93", "a node reserves its spare space again", |cluster| {
            let entries = cluster.machines[index].disk().list(Path::new(DATA_DIR)).unwrap_or_default();
            entries.iter().any(|entry| entry.name == SPARE_SPACE_FILE && entry.allocated > 0)
        })
        .await?;
        self.cluster.machines[index].inject_disk_faults(DiskFaults::default());
        self.expect_disk_fault(index, None).await?;
        self.expect_recovery(client).await?;
        self.delete_topic(&topic).await
    }

    /// Fills the disk of the node at `index` once, sometimes while the node is down, and writes a record. The
    /// node's spare space must keep its logs from failing.
    async fn use_spare_space(&mut self, index: usize, client: &DisasterClient) -> Option<()> {
        let should_restart = self.rng.happens(400);
        if should_restart {
            self.stop_or_kill(index).await;
        }
        self.cluster.fill_disk(index, DiskFill::Once);
        if should_restart {
            return self.start_and_register(index).await;
        }
        let writer = self.topic_client(&client.topic);
        self.cluster.await_task(self.clients.spawn(writer.try_write(Vec::new()))).await?;
        let has_failed_log = self.cluster.machines[index].has_failed_log();
        self.cluster.require(
            "O93",
            !has_failed_log,
            "a log fails on a full disk although the node has spare space",
        )
    }

    /// Checks that the only replica, whose disk is full, acknowledges no record and serves all earlier ones.
    async fn expect_reads_but_no_writes(&mut self, mut client: DisasterClient) -> Option<DisasterClient> {
        for _ in 0..2 {
            let writer = self.topic_client(&client.topic);
            let offset = self.cluster.await_task(self.clients.spawn(writer.try_write(Vec::new()))).await?;
            self.cluster.require(
                "O93",
                offset.is_none(),
                "a record is acknowledged although it does not fit on the disk",
            )?;
            let (reader, surviving) = self.run_client(client.read()).await?;
            self.expect_other_records_intact(&reader, &surviving, &(0..0))?;
            client = reader;
        }
        Some(client)
    }

    /// Waits until the metadata list `fault` for the disk of the node at `index`.
    pub(super) async fn expect_disk_fault(&mut self, index: usize, fault: Option<DiskFault>) -> Option<()> {
        let broker = BrokerId(self.cluster.machines[index].id());
        let state = fault.map_or("healthy".to_owned(), |fault| fault.to_string());
        let is_listed =
            |cluster: &SimCluster| cluster.newest_image().is_some_and(|it| it.disk_fault(broker) == fault);
        self.wait_until("O93", &format!("the disk of broker {broker} is listed as {state}"), is_listed).await
    }

    /// Checks that the node at `index`, whose disk fault the metadata list, is not in the ISR of `key`, and does
    /// not join it while the fault lasts.
    pub(super) async fn expect_outside_isr(&mut self, index: usize, key: PartitionKey) -> Option<()> {
        const OBSERVATIONS: usize = 20;
        let broker = BrokerId(self.cluster.machines[index].id());
        for _ in 0..OBSERVATIONS {
            let image = self.cluster.newest_image()?;
            let state = oracle_state::partition_state(&image, key)?;
            let description =
                format_args!("the disk of broker {broker} has a fault, but it delays {state:?}");
            self.cluster.require("O93", !state.isr.contains(&broker), description)?;
            self.cluster.run_for(30).await;
        }
        Some(())
    }
}
