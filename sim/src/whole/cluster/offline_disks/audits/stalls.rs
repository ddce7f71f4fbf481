//! Stalls the disk of a partition's leader. A long stall must move the leader (O93), and during a short one,
//! searches by timestamp must not return deleted records (O70).

use crate::shared::disk::DiskFaults;
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::workload::admin;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::DiskFault;
use highwater_protocol::messages::CreatableTopic;
use std::sync::atomic::Ordering::Relaxed;

/// The audit's value of `highwater.disk.stall.ms`, which is that setting's minimum.
const STALL_LIMIT_MS: u64 = 1000;

impl DisasterRun<'_> {
    fn stall_disk(&self, index: usize) {
        let faults = DiskFaults { slow_permille: 1000, is_stalled: true, ..DiskFaults::default() };
        self.cluster.machines[index].inject_disk_faults(faults);
    }

    /// Does nothing unless the quorum can do without the stalled node.
    pub(in crate::whole::cluster) async fn audit_stalled_disk(&mut self) -> Option<()> {
        if !self.cluster.can_lose_a_node() {
            return Some(());
        }
        let (client, indexes) = self.create_local_topic(3).await?;
        let index = indexes[0];
        let topic = client.topic.clone();
        let operator = self.topic_client(&topic);
        self.run_client(operator.configure_brokers("highwater.disk.stall.ms", STALL_LIMIT_MS.to_string()))
            .await?;
        self.cluster.await_health().await;

        // A real thread blocks in its sync. A simulated one cannot, so the audit stands in for it.
        let node = self.cluster.machines[index].node()?.clone();
        let blocked_sync = node.data_dir().spare_space().track_operation();
        self.stall_disk(index);
        self.cluster.run_for(STALL_LIMIT_MS * 9 / 10).await;
        let fault = self.cluster.newest_image()?.disk_fault(node.id());
        self.cluster.require(
            "O93",
            fault.is_none(),
            "a disk counts as stalled before highwater.disk.stall.ms",
        )?;
        self.expect_disk_fault(index, Some(DiskFault::Stalled)).await?;
        let is_reported = || node.counters().is_disk_stalled.load(Relaxed);
        self.cluster.require("O93", is_reported(), "a node's metrics do not report its stalled disk")?;
        self.expect_outside_isr(index, topic.key(0)).await?;
        let client = self.run_client(client.write(3)).await?;
        let spread_topic = self.expect_placement_avoids(index).await?;
        self.wait_until("O93", "a node with a stalled disk resigns as the active controller", |cluster| {
            let mut others = cluster.machines.iter().filter(|other| BrokerId(other.id()) != node.id());
            others.any(|other| other.node().is_some_and(|other| other.controller().is_active()))
        })
        .await?;

        self.cluster.machines[index].inject_disk_faults(DiskFaults::default());
        drop(blocked_sync);
        self.expect_disk_fault(index, None).await?;
        self.cluster.require("O93", !is_reported(), "a node's metrics report a stall that has ended")?;
        self.expect_recovery(client).await?;
        self.delete_topic(&spread_topic).await?;
        self.delete_topic(&topic).await
    }

    /// Creates a topic with one unreplicated partition for each node, and checks that the node at `index`, whose disk
    /// has a fault, receives none of them. Returns the topic.
    async fn expect_placement_avoids(&mut self, index: usize) -> Option<TopicInfo> {
        let partitions = self.cluster.len() as i32;
        let topic = CreatableTopic {
            name: "spread".into(),
            num_partitions: partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let mut client = SimClient::new(&self.cluster.world, self.rng.fork(), "disk-auditor");
        let topic =
            self.run_client(async move { admin::create_with(&mut client, topic, partitions).await }).await?;
        let broker = BrokerId(self.cluster.machines[index].id());
        for partition in 0..partitions {
            let replicas = self.partition_state(topic.key(partition))?.replicas;
            let description =
                format_args!("a new partition is placed on broker {broker}, whose disk has a fault");
            self.cluster.require("O93", !replicas.contains(&broker), description)?;
        }
        Some(topic)
    }

    /// Deletes records while an append is pending, so that the log's files cannot apply the deletion yet, and
    /// searches by timestamp before and after the append completes.
    pub(in crate::whole::cluster) async fn audit_search_during_stall(&mut self) -> Option<()> {
        let (client, indexes) = self.create_local_topic(1).await?;
        let index = indexes[0];
        let topic = client.topic;
        let records = self.write_future_records(&topic).await?;
        let start = self.rng.pick(&records).offset;
        let replica = self.replica(index, topic.key(0))?;

        self.stall_disk(index);
        let append = self.clients.spawn(self.topic_client(&topic).try_write(Vec::new()));
        let is_pending = || replica.inspect(|_, log| log.pending_append_id().is_some()) == Ok(true);
        self.wait_until("L8", "an append reaches the disk", |_| is_pending()).await?;
        let deletion = self.clients.spawn(self.topic_client(&topic).delete_records(start));
        let is_deleted = || replica.watermarks().is_ok_and(|(_, log_start)| log_start.0 == start);
        self.wait_until("L8", "a deletion reaches the replica", |_| is_deleted()).await?;
        self.expect_searches(&topic, &records, start).await?;

        self.cluster.machines[index].inject_disk_faults(DiskFaults::default());
        self.cluster.await_task(append).await?;
        self.cluster.await_task(deletion).await??;
        self.expect_searches(&topic, &records, start).await?;
        self.delete_topic(&topic).await
    }
}
