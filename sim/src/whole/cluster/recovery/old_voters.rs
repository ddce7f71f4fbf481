//! The endings in which a recovered quorum meets another one: the old voters with their superseded log, the old
//! quorum that still runs, or a rival recovery.

use super::procedure::Recovery;
use super::{ELECTION_MS, RecoveryRun, disk};
use crate::whole::cluster::SimCluster;
use crate::whole::machine::SimMachine;
use highwater_broker::controller::rescue_command::RescueMode;
use highwater_core::health::FindingKind;
use std::time::Duration;

/// A time, in milliseconds, after which a recovered voter no longer yields to a rival. The limit is 10 seconds.
const ESTABLISHED_MS: u64 = 10_500;

impl SimCluster {
    /// Returns the quorum epoch of the node at `index`, or `None` if it does not run.
    fn epoch_of(&self, index: usize) -> Option<i32> {
        Some(self.machines[index].node()?.controller().epoch()?.0)
    }
}

impl RecoveryRun<'_> {
    /// Lets old voters learn of the recovery, but kills them before they have its metadata. Then all old voters
    /// start without a link to the survivor. Although they are a majority, none may campaign or lead.
    pub(super) async fn return_superseded_voters(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(true).await?;
        let index = self.pick_node();
        let lost = self.kill_others(index);
        self.stop_or_kill(index).await;
        let recovery = self.recover_intact(index, lost).await?;
        self.start_survivor(&recovery).await?;
        let epoch = self.cluster.epoch_of(index)?;
        let others = self.nodes_except(index);
        // The voters that are not informed are no majority, and learn of the recovery from the informed ones.
        let uninformed = self.rng.within(0, self.cluster.len() as u64 / 2) as usize;
        for other in &others[uninformed..] {
            self.inform_and_kill(*other, &recovery, epoch).await?;
        }
        self.set_isolated(index, true);
        for other in &others {
            self.start_naming(*other, index).await;
        }
        self.expect_throughout("O90", "superseded voters do not campaign", 2 * ELECTION_MS, |cluster| {
            !cluster.has_quorum_leader(&others)
                && others.iter().all(|other| cluster.epoch_of(*other) <= Some(epoch))
        })
        .await?;
        for other in &others {
            let node = self.node(*other)?;
            let is_informed = self.cluster.epoch_of(*other) == Some(epoch);
            let reports_loss = node.controller().missing_votes().contains(&node.id());
            let is_stale = node.controller().staleness().is_some();
            let description =
                format_args!("node {} does not report that it is superseded and stale", node.id());
            self.check("O90", is_informed && reports_loss && is_stale, description)?;
        }
        self.set_isolated(index, false);
        self.complete_recovery(&recovery, ledger).await
    }

    /// Starts the old voter at `index`, and kills it as soon as it has stored `epoch`. It sends no fetch before.
    async fn inform_and_kill(&mut self, index: usize, recovery: &Recovery, epoch: i32) -> Option<()> {
        const POLLS_MAX: usize = 10_000;
        self.start_naming(index, recovery.index).await;
        let node = self.node(index)?;
        let is_informed =
            || node.controller().inspect(|quorum, _| quorum.stored_vote().epoch.0 >= epoch) == Some(true);
        for _ in 0..POLLS_MAX {
            if is_informed() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.check("O90", is_informed(), format_args!("node {} does not learn of the recovery", node.id()))?;
        self.kill(index);
        Some(())
    }

    /// Recovers the quorum on a node that cannot reach the others, which keep running. When the network heals,
    /// they must keep their quorum, and a survivor that has only just started must exit. The operator then chooses the
    /// recovered quorum.
    pub(super) async fn recover_beside_second_cluster(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(self.has_no_store()).await?;
        let index = self.pick_node();
        self.fall_behind(index, &ledger).await?;
        self.set_isolated(index, true);
        let others = self.nodes_except(index);
        let outcome = self.run_without_effect(index, &self.disk(index), RescueMode::DryRun).await?;
        let warns_of_all = outcome.unreachable.iter().copied().eq(others.iter().map(|other| self.id(*other)));
        self.check(
            "O89",
            warns_of_all,
            format_args!("no voter can be reached, but a dry run returns {outcome:?}"),
        )?;
        let survivor = self.inspect(index, &self.disk(index));
        let lost = self.observe_quorum();
        let recovered = self.execute(index, &self.disk(index), RescueMode::Execute, &survivor, &lost).await?;
        let recovery = Recovery { index, lost, recovered, wiped: Vec::new() };

        self.suspend_oracles();
        self.start_survivor(&recovery).await?;
        self.expect_contested_recovery(&recovery).await?;
        for other in &others {
            self.kill(*other);
            disk::remove_file(&self.disk(*other), &disk::metadata_dir().join("refused-recovery"));
        }
        if self.cluster.machines[index].node().is_none() {
            disk::remove_file(&self.disk(index), &disk::start_refusal_file());
            self.cluster.start(index).await;
        }
        self.resume_oracles();
        self.complete_recovery(&recovery, ledger).await
    }

    /// Connects the isolated survivor to the old quorum, and checks that no node of that quorum joins it.
    async fn expect_contested_recovery(&mut self, recovery: &Recovery) -> Option<()> {
        let index = recovery.index;
        let others = self.nodes_except(index);
        self.expect_throughout("O90", "the isolated survivor leads", ESTABLISHED_MS, |cluster| {
            cluster.has_quorum_leader(&[index])
        })
        .await?;
        let is_newcomer = self.rng.happens(500);
        if is_newcomer {
            self.kill(index);
        }
        self.set_isolated(index, false);
        self.cluster.start(index).await;
        let keeps_old_quorum = |cluster: &SimCluster| {
            others
                .iter()
                .all(|other| cluster.epoch_of(*other).is_some_and(|it| it < recovery.recovered.epoch))
        };
        self.expect_throughout(
            "O90",
            "a working quorum ignores a recovery",
            4 * ELECTION_MS,
            keeps_old_quorum,
        )
        .await?;
        if is_newcomer {
            let has_exited = self.cluster.machines[index].node().is_none();
            return self.check("O90", has_exited, "a new survivor runs beside the old quorum");
        }
        self.await_until("O90", "both quorums report each other", |cluster| {
            cluster.machines.iter().filter_map(SimMachine::node).all(|node| {
                node.health_findings().iter().any(|it| it.kind == FindingKind::HistoryRefused.name())
            })
        })
        .await?;
        self.stop_or_kill(others[0]).await;
        self.cluster.start(others[0]).await;
        self.expect_throughout(
            "O90",
            "a restarted node still ignores the recovery",
            ELECTION_MS,
            keeps_old_quorum,
        )
        .await
    }

    /// Recovers the quorum on two nodes. The one that starts later must exit. If both have run for a while before
    /// they meet, both continue, and neither follows the other. The operator then lets the second one join.
    pub(super) async fn recover_twice(&mut self) -> Option<()> {
        let ledger = self.prepare_voters(self.has_no_store()).await?;
        let index = self.pick_node();
        let mut others = self.nodes_except(index);
        let rival = others.remove(self.rng.below(others.len() as u64) as usize);
        let lost = self.kill_others(index);
        self.stop_or_kill(index).await;
        let rival_recovery = self.recover_intact(rival, lost.clone()).await?;
        let recovery = self.recover_intact(index, lost).await?;
        self.start_survivor(&recovery).await?;

        let should_meet_late = self.rng.happens(300);
        if should_meet_late {
            self.suspend_oracles();
            self.set_isolated(rival, true);
            self.start_naming(rival, index).await;
            self.expect_both_lead(&recovery, &rival_recovery, ESTABLISHED_MS).await?;
            self.set_isolated(rival, false);
            self.expect_both_lead(&recovery, &rival_recovery, ELECTION_MS).await?;
            self.kill(rival);
        } else {
            self.establish(index, others[0]).await?;
            self.suspend_oracles();
            self.expect_rival_to_exit(index, rival).await?;
        }
        self.resume_oracles();
        disk::remove_metadata(&self.disk(rival));
        self.complete_recovery(&recovery, ledger).await
    }

    /// Makes sure that the survivor at `index` no longer yields to a rival: either time passes, or the node at
    /// `second` becomes its second voter.
    async fn establish(&mut self, index: usize, second: usize) -> Option<()> {
        if self.rng.happens(500) {
            return self
                .expect_throughout("O90", "the survivor leads", ESTABLISHED_MS, |cluster| {
                    cluster.has_quorum_leader(&[index])
                })
                .await;
        }
        self.start_naming(second, index).await;
        self.await_until("O90", "a returning node votes again", |cluster| {
            cluster.machines[index].node().is_some_and(|node| node.controller().voters().len() == 2)
        })
        .await
    }

    async fn expect_rival_to_exit(&mut self, index: usize, rival: usize) -> Option<()> {
        let epoch = self.cluster.epoch_of(index);
        self.start_naming(rival, index).await;
        let node = self.node(rival)?;
        let is_disturbed = |cluster: &SimCluster| cluster.epoch_of(index) != epoch;
        self.await_until("O90", "the later recovery exits", |cluster| {
            node.halt_reason().is_some() || is_disturbed(cluster)
        })
        .await?;
        let reason = node.halt_reason();
        let has_exited = reason.as_ref().is_some_and(|reason| reason.contains("was recovered, too"));
        self.kill(rival);
        let description =
            format_args!("a rival recovery disturbs the running quorum, or exits with {reason:?}");
        self.check("O90", has_exited && !is_disturbed(self.cluster), description)
    }

    /// Checks for `ms` milliseconds that the survivors of both recoveries lead in their first epochs.
    async fn expect_both_lead(&mut self, one: &Recovery, other: &Recovery, ms: u64) -> Option<()> {
        self.expect_throughout("O90", "established rivals ignore each other", ms, |cluster| {
            [one, other].iter().all(|recovery| {
                cluster.has_quorum_leader(&[recovery.index])
                    && cluster.epoch_of(recovery.index) == Some(recovery.recovered.epoch + 1)
            })
        })
        .await
    }
}
