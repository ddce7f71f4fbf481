//! The ending in which a former replica has the last copy of a partition (O101).
//!
//! A replica is moved away while its broker is down, and the broker that replaced it then dies. The first broker
//! returns, must set its log aside instead of deleting it, and serves that log after an unclean election.

use super::RecoveryRun;
use super::clients::Ledger;
use super::dedicated_controller::CONTROLLER;
use crate::whole::client::RequestTarget;
use crate::whole::cluster::{SimCluster, oracle_state};
use highwater_core::health::{DescribeNodeHealth, FindingKind};
use highwater_core::ids::BrokerId;

impl RecoveryRun<'_> {
    pub(super) async fn recover_from_former_replica(&mut self) -> Option<()> {
        // The quorum must survive the loss of two brokers.
        self.prepare_dedicated_controller().await?;
        let brokers = self.nodes_except(CONTROLLER);
        let former = brokers[0];
        let successor = brokers[1];
        let mut ledger = self.create_ledger("moved", &[successor, former]).await?;
        self.await_until("L2", "all replicas are in sync", SimCluster::is_in_sync).await?;
        self.write(&mut ledger).await?;
        self.cluster.world.history().partition(ledger.topic.key(0)).is_expendable = true;
        let replicated = ledger.acked.clone();

        self.stop_or_kill(former).await;
        self.reassign(&ledger.topic.name, 0, &[self.id(successor)]).await?;
        self.await_leader(&ledger, Some(self.id(successor))).await?;
        self.write(&mut ledger).await?;
        self.kill(successor);
        self.await_leader(&ledger, None).await?;

        ledger.acked = replicated;
        self.expect_last_copy_set_aside(former, &ledger).await?;
        self.reassign(&ledger.topic.name, 0, &[self.id(former)]).await?;
        self.elect_unclean(Some(&ledger.topic.name)).await?;
        self.await_leader(&ledger, Some(self.id(former))).await?;
        self.write(&mut ledger).await?;
        self.expect_records(&ledger).await
    }

    /// Waits until the only replica of `ledger` is on `leader`, or with `None` until the ledger has no leader.
    async fn await_leader(&mut self, ledger: &Ledger, leader: Option<BrokerId>) -> Option<()> {
        self.await_until("L2", &format!("the only replica has the leader {leader:?}"), |cluster| {
            let image = cluster.newest_image().unwrap_or_default();
            let state = oracle_state::partition_state(&image, ledger.topic.key(0));
            state.is_some_and(|state| state.replicas.len() == 1 && state.leader == leader)
        })
        .await
    }

    /// Starts the node at `index`, which must list and report a stray log with all records of `ledger`.
    async fn expect_last_copy_set_aside(&mut self, index: usize, ledger: &Ledger) -> Option<()> {
        self.cluster.start(index).await;
        self.await_until("L1", "a restarted node registers", |cluster| cluster.is_active_broker(index))
            .await?;
        let last_acked = *ledger.acked.last_key_value()?.0;
        let strays = self.list_strays(&[index]).await?;
        let mut copies =
            strays.iter().filter(|topic| topic.id.0 == ledger.topic.id.0).flat_map(|topic| &topic.logs);
        let is_retained = copies.any(|(_, log)| last_acked < log.end.0);
        self.check(
            "O101",
            is_retained,
            format_args!("the last copy is not among the stray logs {strays:?}"),
        )?;
        let findings =
            self.send_control(RequestTarget::Broker(self.id(index).0), DescribeNodeHealth).await?.findings;
        let is_reported = findings.iter().any(|finding| finding.kind == FindingKind::SetAsideLogs.name());
        self.check("O101", is_reported, format_args!("a node with a stray log reports only {findings:?}"))
    }
}
