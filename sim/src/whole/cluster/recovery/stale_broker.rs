//! The ending that recovers the quorum on a broker that has missed a topic, while the other brokers keep running (O99).

use super::dedicated_controller::CONTROLLER;
use super::expectation::Survivor;
use super::procedure::Recovery;
use super::{ELECTION_MS, RecoveryRun};
use crate::whole::cluster::SimCluster;
use highwater_broker::controller::rescue_command::{RescueCommandError, RescueMode};
use highwater_core::ids::Offset;
use highwater_core::quorum::recovery_source::{CopyStatus, UnknownCause};

impl RecoveryRun<'_> {
    /// The command must start from the metadata of a running broker, also while the controller runs again with an empty
    /// disk. The running brokers must then join the new quorum without a restart, and retain the topic.
    pub(super) async fn recover_from_stale_broker(&mut self) -> Option<()> {
        let ledger = self.prepare_dedicated_controller().await?;
        let mut current = self.nodes_except(CONTROLLER);
        let stale = current.remove(self.rng.below(current.len() as u64) as usize);
        self.stop_or_kill(stale).await;
        let missed = self.create_ledger("missed", &current).await?;
        self.await_until("L1", "the running nodes have the same metadata", SimCluster::has_equal_metadata)
            .await?;
        let lost = self.observe_quorum();
        self.kill(CONTROLLER);
        self.cluster.run_for(ELECTION_MS).await;
        let copies = current.iter().map(|index| self.inspect(*index, &self.disk(*index)).metadata);
        let metadata = copies.min_by_key(|copy| std::cmp::Reverse(copy.image.offset()))?;
        let newest_end = metadata.image.offset();

        self.expect_source(stale, newest_end, |status| status == CopyStatus::Unknown(UnknownCause::Stopped))
            .await?;
        self.expect_refusal_beside_hanging_broker(stale, current[0]).await?;

        self.suspend_oracles();
        self.cluster.machines[CONTROLLER].wipe();
        self.cluster.start(CONTROLLER).await;
        self.cluster.run_for(ELECTION_MS).await;
        self.expect_source(stale, newest_end, |status| matches!(status, CopyStatus::Diverged { .. })).await?;
        let survivor = Survivor { metadata, ..self.inspect(stale, &self.disk(stale)) };
        let recovery = Recovery { wiped: vec![CONTROLLER], ..self.recover(stale, &survivor, lost).await? };
        self.kill(CONTROLLER);
        self.cluster.machines[CONTROLLER].wipe();
        self.resume_oracles();
        self.complete_recovery_from_broker(&recovery, ledger).await?;
        self.expect_records(&missed).await
    }

    /// Checks that a dry run on the node at `index` starts from another node's metadata up to `end`, and reports the
    /// controller with a status that `is_expected`.
    async fn expect_source(
        &self,
        index: usize,
        end: Offset,
        is_expected: fn(CopyStatus) -> bool,
    ) -> Option<()> {
        let outcome = self.run_without_effect(index, &self.disk(index), RescueMode::DryRun).await?;
        let is_correct = outcome.result.as_ref().is_ok_and(|report| {
            let controller = report.other_nodes.iter().find(|node| node.id == self.id(CONTROLLER));
            report.newer.is_some_and(|newer| newer.end == end)
                && controller.is_some_and(|node| is_expected(node.status))
        });
        self.check(
            "O99",
            is_correct,
            format_args!("a broker has the metadata up to {end}, but a dry run returns {outcome:?}"),
        )
    }

    /// Checks that the command on the node at `index` refuses while the broker at `hanging` is suspended, and names it.
    async fn expect_refusal_beside_hanging_broker(&mut self, index: usize, hanging: usize) -> Option<()> {
        self.cluster.machines[hanging].suspend();
        let outcome = self.run_without_effect(index, &self.disk(index), RescueMode::Execute).await?;
        self.cluster.machines[hanging].resume();
        let id = self.id(hanging);
        let is_refused = matches!(
            &outcome.result,
            Err(RescueCommandError::NodesUnreadable(nodes)) if nodes.iter().map(|node| node.id).eq([id])
        );
        self.check("O99", is_refused, format_args!("broker {id} hangs, but a recovery returns {outcome:?}"))
    }
}
