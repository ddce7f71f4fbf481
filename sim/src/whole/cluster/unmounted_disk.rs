//! The ending in which the only replica of a partition starts before its disk is mounted (O113).
//!
//! The empty replica must not lead. When the disk returns, the replica must lead again without an operator. An older
//! copy of that disk has the same directory id but lacks records, so it may lead only after an unclean election.

use super::disaster_run::DisasterRun;
use super::{SimCluster, oracle_state};
use crate::shared::disk::SimDisk;
use crate::shared::tier::StoreOutage;
use crate::whole::history::PartitionKey;
use crate::whole::workload::disaster_client::DisasterClient;
use std::time::Duration;

/// The time within which a healthy cluster must complete a step of this ending.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The time, in milliseconds, within which the controller would have elected an active replica.
const ELECTION_MS: u64 = 1000;

impl DisasterRun<'_> {
    /// Does nothing unless the quorum and all other partitions can do without one node's disk.
    pub(super) async fn start_without_disk(&mut self) -> Option<()> {
        let Some(index) = self.pick_dispensable_node() else { return Some(()) };
        // Only the disk may have the records.
        self.set_store_outage(Some(StoreOutage::Unreachable));
        let (client, _) = self.create_topic_on(vec![index], true).await?;
        let key = client.topic.key(0);
        let voter = self.cluster.machines[index].node()?.controller().replica_key()?;
        self.cluster.stop(index).await;
        let outdated_copy = self.cluster.machines[index].snapshot_storage();
        let copied_end = client.acked.last_key_value()?.0 + 1;
        self.cluster.start(index).await;
        self.cluster.await_health().await;
        let client = self.run_client(client.write(5)).await?;

        self.run_on_empty_disk(index, key).await?;
        self.return_current_disk(index, key).await?;
        let (client, surviving) = self.run_client(client.read()).await?;
        self.expect_other_records_intact(&client, &surviving, &(0..0))?;

        self.run_on_empty_disk(index, key).await?;
        self.cluster.machines[index].roll_back(&outdated_copy);
        self.cluster.oracle_state.expect_rollback(voter);
        self.return_outdated_disk(index, client, copied_end).await
    }

    fn pick_dispensable_node(&mut self) -> Option<usize> {
        let index = self.rng.below(self.cluster.len() as u64) as usize;
        let machines = &self.cluster.machines;
        let image = self.cluster.newest_image()?;
        let has_no_last_copy =
            oracle_state::has_other_in_sync_replicas(machines, &image, machines[index].id());
        (has_no_last_copy && self.cluster.can_lose_a_node()).then_some(index)
    }

    /// Runs the node at `index` on an empty disk until that disk has its vote. Then stops the node, and gives it its
    /// own disk back.
    async fn run_on_empty_disk(&mut self, index: usize, key: PartitionKey) -> Option<()> {
        self.cluster.stop(index).await;
        let mount_point = SimDisk::new(self.rng.next_u64());
        let own_storage = self.cluster.machine(index).attach_disk(mount_point);
        self.start_and_expect_no_leader(index, key, "an empty disk").await?;
        self.await_vote().await?;
        self.cluster.stop(index).await;
        self.cluster.machine(index).reattach(own_storage);
        Some(())
    }

    async fn return_current_disk(&mut self, index: usize, key: PartitionKey) -> Option<()> {
        self.cluster.start(index).await;
        let expectation = "the last replica leads again after its disk has returned";
        self.cluster
            .await_until("O113", expectation, STEP_TIMEOUT, |cluster| has_leader(cluster, key))
            .await?;
        self.await_vote().await?;
        self.cluster.await_health().await;
        Some(())
    }

    async fn await_vote(&mut self) -> Option<()> {
        let expectation = "a node with another disk regains its vote";
        self.cluster.await_until("O111", expectation, STEP_TIMEOUT, SimCluster::can_lose_a_node).await
    }

    /// The outdated disk has the records before `copied_end`.
    async fn return_outdated_disk(
        &mut self,
        index: usize,
        mut client: DisasterClient,
        copied_end: i64,
    ) -> Option<()> {
        self.start_and_expect_no_leader(index, client.topic.key(0), "an outdated copy of its disk").await?;
        client.acked.split_off(&copied_end);
        let client = self.run_client(client.elect_unclean()).await?;
        self.set_store_outage(None);
        self.expect_recovery(client).await
    }

    async fn start_and_expect_no_leader(
        &mut self,
        index: usize,
        key: PartitionKey,
        disk: &str,
    ) -> Option<()> {
        self.cluster.start(index).await;
        let is_registered = |cluster: &SimCluster| {
            cluster
                .newest_image()
                .is_some_and(|image| oracle_state::is_active(&cluster.machines[index], &image))
        };
        self.cluster.await_until("L1", "a restarted node registers", STEP_TIMEOUT, is_registered).await?;
        self.cluster.run_for(ELECTION_MS).await;
        let description = format_args!("the last replica leads from {disk} without an unclean election");
        self.cluster.require("O113", !has_leader(self.cluster, key), description)
    }
}

fn has_leader(cluster: &SimCluster, key: PartitionKey) -> bool {
    let image = cluster.newest_image();
    image
        .is_some_and(|image| oracle_state::partition_state(&image, key).is_some_and(|it| it.leader.is_some()))
}
