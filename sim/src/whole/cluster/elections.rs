//! Endings in which the replicas of a partition have logs of three different lengths, and the controller must
//! compare them. They stop two nodes, and so need five voters.

use super::disaster_run::DisasterRun;
use super::oracle_state::is_active;
use crate::shared::check::elections::{LogEnd, find_wrong_winner};
use crate::whole::client::SimWorld;
use crate::whole::machine::{CrashKind, SimMachine};
use crate::whole::workload::disaster_client::DisasterClient;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;

/// Checks the winners of the unclean elections between two images (O102).
pub(super) fn check_winners(
    world: &SimWorld,
    machines: &[SimMachine],
    before: &MetadataImage,
    after: &MetadataImage,
) {
    let log_end = |id, broker: BrokerId| {
        let machine =
            machines.iter().find(|machine| machine.id() == broker.0 && is_active(machine, after))?;
        machine.node()?.partition_table().get(id)?.inspect(|replica, _| LogEnd::of(replica)).ok()
    };
    if let Some(description) = find_wrong_winner(before, after, log_end) {
        world.history().report_violation("O102", description);
    }
}

impl DisasterRun<'_> {
    /// Loses the only in-sync replica. An unclean election must retain all records of the longer follower, which
    /// is last in the replica list (O102, O62).
    pub(super) async fn elect_longest_log(&mut self) -> Option<()> {
        let (client, indexes) = self.create_topic(3, false).await?;
        let client = self.stop_followers_in_turn(client, &indexes).await?;
        self.cluster.crash(indexes[0], CrashKind::Kill);
        self.cluster.start(indexes[1]).await;
        self.cluster.start(indexes[2]).await;
        self.cluster.run_for(6000).await;
        let client = self.run_client(client.elect_unclean()).await?;
        self.cluster.start(indexes[0]).await;
        self.expect_recovery(client).await
    }

    /// Rolls back the files of the only in-sync replica, which returns first. It must wait for its followers, and
    /// yield to the longer one (O103).
    pub(super) async fn roll_back_last_replica(&mut self) -> Option<()> {
        // The active controller keeps running, so that the rollback undoes no vote.
        let is_controller = |index: usize| {
            self.cluster.machines[index].node().is_some_and(|node| node.controller().is_active())
        };
        let others: Vec<usize> =
            (0..self.cluster.len()).filter(|index| !is_controller(*index)).take(3).collect();
        let (client, indexes) = self.create_topic_on(others, false).await?;
        let snapshot = self.cluster.machines[indexes[0]].snapshot_storage();
        let client = self.run_client(client.write(5)).await?;
        let client = self.stop_followers_in_turn(client, &indexes).await?;
        self.cluster.crash(indexes[0], CrashKind::Kill);
        self.cluster.machines[indexes[0]].roll_back(&snapshot);
        self.cluster.start(indexes[0]).await;
        self.cluster.start(indexes[1]).await;
        self.cluster.run_for(2000).await;
        self.cluster.start(indexes[2]).await;
        self.cluster.await_health().await;
        let end =
            self.replica(indexes[0], client.topic.key(0))?.inspect(|replica, _| replica.log_end()).ok()?;
        let last_acked = *client.acked.last_key_value()?.0;
        let description = format_args!("a follower had offset {last_acked}, but the log ends at {end}");
        self.cluster.require("O103", last_acked < end.0, description)?;
        self.expect_recovery(client).await
    }

    /// Stops the first follower, writes more records, and stops the second follower.
    async fn stop_followers_in_turn(
        &mut self,
        client: DisasterClient,
        indexes: &[usize],
    ) -> Option<DisasterClient> {
        self.cluster.stop(indexes[1]).await;
        let client = self.run_client(client.write(5)).await?;
        self.cluster.stop(indexes[2]).await;
        Some(client)
    }
}
