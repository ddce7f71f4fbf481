//! The cutover phase of a mirror run: `promote` or `failover` runs while the copy lags, and nodes crash at the
//! steps of the command.

use super::copy_oracle::copied_topics;
use super::faults::set_link_disconnected;
use super::group_oracle::CutoverKind;
use super::groups::{LATE, SLOW};
use super::history::{ClusterSide, MigrationStage};
use super::{COMPACTED, ClusterPair, NODES, ORDERS, RETAINED, operator};
use crate::shared::scenario::MirrorCutover;
use crate::whole::cluster::SimCluster;
use crate::whole::machine::{CrashKind, SimMachine};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::metadata::MirrorPhase;
use highwater_core::replica::is_promoted;
use highwater_mirror::message::MirrorControlRequest;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to wait for `promote` or `failover` to reach its next observable step (`CutoverStep`). After this
/// timeout, no crash is injected at that step.
const STEP_TIMEOUT_MS: u64 = 8000;

/// The progress of a `promote` or `failover` command as the simulator observes it. A command passes through the
/// steps in declaration order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CutoverStep {
    /// The `promote` or `failover` command has been sent, and has had no visible effect yet.
    Sent,
    /// The target's controller has appended a metadata batch that it has not applied yet, usually the one that
    /// starts the promotion or failover of the topics.
    StartAppended,
    /// A target node has applied the metadata batch that starts the promotion or failover.
    StartApplied,
    /// The promotion or failover has started, and the target's controller has appended a further metadata
    /// batch, usually the one that makes the topics writable.
    CompletionAppended,
    /// A target node has applied the metadata batch that completes the promotion or failover and makes the
    /// topics writable.
    CompletionApplied,
    /// The leader of a target partition has appended its first batch after the promotion or failover: an abort
    /// marker, or records.
    FirstBatchWritten,
}

/// The action that ends a fault injected during the cutover.
enum FaultRecovery {
    StartNode(ClusterSide, usize),
    ReconnectLink,
}

impl ClusterPair {
    pub(super) async fn cut_over(&mut self) -> Option<()> {
        self.enter_stage(MigrationStage::PreparingCutover).await?;
        let cutover = self.migration.features.cutover;
        // Nobody stops the source's producers before `promote --fence`, so only the fence does.
        let is_fenced = cutover == MirrorCutover::PromoteWithFence;
        let until = if is_fenced { MigrationStage::CutOver } else { MigrationStage::CuttingOver };
        self.start_writers(ClusterSide::Source, until);
        self.start_writers(ClusterSide::Target, MigrationStage::Finished);
        self.advance_random(300, 1500).await?;
        let mut recoveries = Vec::new();
        let is_failover = cutover == MirrorCutover::Failover;
        let command = if is_failover {
            self.lose_source().await?
        } else {
            self.stop_source_clients(&mut recoveries).await?
        };
        self.record_cutover(if is_failover { CutoverKind::Failover } else { CutoverKind::Promotion });

        let (client, migration) = (self.client(ClusterSide::Target, "operator"), self.migration.clone());
        let command_task = self.clients.spawn(async move {
            operator::send_until_done(client, command).await;
            migration.enter_stage(MigrationStage::CutOver);
        });
        self.crash_at_steps(recoveries).await?;
        if !is_failover {
            self.source.heal().await;
        }
        self.target.heal().await;
        self.await_task(if is_failover { "`failover`" } else { "`promote`" }, command_task).await?;
        self.migration
            .update_totals(|totals| if is_failover { totals.failovers += 1 } else { totals.promotions += 1 });

        let ms = self.rng.within(1000, 4000);
        self.random_fault_injector().run(&mut self.target, ms).await;
        self.heal_target().await?;
        self.check_policies_after_cutover().await
    }

    fn record_cutover(&self, kind: CutoverKind) {
        let image = self.target.newest_image().expect("the target has been healthy since it settled");
        self.migration.group_oracle().start_cutover(kind, copied_topics(&image).map(|(_, id)| id).collect());
    }

    /// Prepares a failover: usually kills the source cluster or disconnects it from the target, while its
    /// clients are active. A source that is only disconnected becomes reachable again later. Returns the
    /// `failover` command, or `None` after a violation.
    async fn lose_source(&mut self) -> Option<MirrorControlRequest> {
        self.migration.history().is_failover = true;
        if self.rng.happens(600) {
            (0..NODES).for_each(|index| self.source.crash_if_running(index, CrashKind::Kill));
        } else if self.rng.happens(700) {
            set_link_disconnected(&self.migration, &Vec::from_iter(0..NODES), true);
        }
        self.advance_random(0, 500).await?;
        self.migration.enter_stage(MigrationStage::CuttingOver);
        Some(MirrorControlRequest::Failover(operator::scope(&[])))
    }

    /// Prepares a promotion: stops the source's clients, often while the link between the clusters is
    /// disconnected, so that the copy lags. Adds the reconnection to `recoveries`. Returns the `promote`
    /// command, or `None` after a violation.
    async fn stop_source_clients(
        &mut self,
        recoveries: &mut Vec<(Instant, FaultRecovery)>,
    ) -> Option<MirrorControlRequest> {
        let promote =
            |fence_source| MirrorControlRequest::Promote { scope: operator::scope(&[]), fence_source };
        if self.rng.happens(150) {
            self.abandon_promotion(promote(false)).await?;
        }
        if self.rng.happens(600) {
            let nodes = Vec::from_iter((0..NODES).filter(|_| self.rng.happens(600)));
            set_link_disconnected(&self.migration, &nodes, true);
            self.advance_random(100, 800).await?;
            recoveries.push((
                Instant::now() + Duration::from_millis(self.rng.within(0, 3000)),
                FaultRecovery::ReconnectLink,
            ));
        }
        self.enter_stage(MigrationStage::CuttingOver).await?;
        Some(promote(self.migration.features.cutover == MirrorCutover::PromoteWithFence))
    }

    /// Sends `promote` once without retrying, and checks that the interrupted promotion expires and copying
    /// resumes (L13). The promotion cannot succeed, because the source's producers are still writing.
    async fn abandon_promotion(&mut self, command: MirrorControlRequest) -> Option<()> {
        let mut client = self.client(ClusterSide::Target, "operator");
        let attempt = self.clients.spawn(async move { operator::send_once(&mut client, &command).await });
        self.await_task("an attempt of `promote`", attempt).await?;
        let has_lapsed = |pair: &Self| match pair.phase() {
            Some(MirrorPhase::Copying) => Ok(()),
            phase => Err(format!("the promotion was abandoned, but {ORDERS} is {phase:?}")),
        };
        self.await_condition("L13", &has_lapsed).await?;
        self.migration.update_totals(|totals| totals.abandoned_promotions += 1);
        Some(())
    }

    fn phase(&self) -> Option<MirrorPhase> {
        let image = self.target.newest_image()?;
        Some(image.mirrors().topic(image.topic(ORDERS)?.id)?.phase.clone())
    }

    pub(super) fn active_controller(&self) -> Option<usize> {
        let is_active =
            |machine: &SimMachine| machine.node().is_some_and(|node| node.controller().is_active());
        self.target.machines.iter().position(is_active)
    }

    fn current_step(&self) -> CutoverStep {
        let controller = self.active_controller().and_then(|index| self.target.machines[index].node());
        let is_committing = controller.is_some_and(|node| {
            node.controller().inspect(|quorum, _| quorum.log_end()) > Some(node.image().offset())
        });
        let has_written = |name| {
            let Some((_, partition)) = self.target.leader_of((name, 0)) else { return false };
            let epoch = partition.inspect(|replica, _| replica.epochs().epoch_of(replica.log_end().plus(-1)));
            epoch.ok().flatten().is_some_and(is_promoted)
        };
        match self.phase() {
            None | Some(MirrorPhase::Copying) if is_committing => CutoverStep::StartAppended,
            None | Some(MirrorPhase::Copying) => CutoverStep::Sent,
            Some(MirrorPhase::Promoting | MirrorPhase::FailingOver) if is_committing => {
                CutoverStep::CompletionAppended
            }
            Some(MirrorPhase::Promoting | MirrorPhase::FailingOver) => CutoverStep::StartApplied,
            Some(_) if [ORDERS, COMPACTED, RETAINED].into_iter().any(has_written) => {
                CutoverStep::FirstBatchWritten
            }
            Some(_) => CutoverStep::CompletionApplied,
        }
    }

    /// Waits for each observable step of the running `promote` or `failover` command, and may crash nodes at
    /// that step. Applies the `recoveries` (node restarts and reconnections) that become due during these
    /// waits. Polls every millisecond, because some steps last only as long as one message is in transit.
    async fn crash_at_steps(&mut self, mut recoveries: Vec<(Instant, FaultRecovery)>) -> Option<()> {
        for step in [
            CutoverStep::StartAppended,
            CutoverStep::StartApplied,
            CutoverStep::CompletionAppended,
            CutoverStep::CompletionApplied,
            CutoverStep::FirstBatchWritten,
        ] {
            for waited_ms in 0..STEP_TIMEOUT_MS {
                if self.current_step() >= step {
                    break;
                }
                sleep(Duration::from_millis(1)).await;
                self.apply_due_recoveries(&mut recoveries).await;
                if waited_ms % 20 == 0 {
                    self.source.poll_nodes();
                    self.target.poll_nodes();
                    self.check_no_violation()?;
                }
            }
            if self.current_step() == step && self.rng.happens(400) {
                self.crash(step, &mut recoveries);
            }
        }
        self.advance_random(0, 2500).await
    }

    async fn apply_due_recoveries(&mut self, recoveries: &mut Vec<(Instant, FaultRecovery)>) {
        let now = Instant::now();
        for (_, recovery) in Vec::from_iter(recoveries.extract_if(.., |(due_at, _)| *due_at <= now)) {
            match recovery {
                FaultRecovery::StartNode(ClusterSide::Target, index) => self.target.start(index).await,
                FaultRecovery::StartNode(ClusterSide::Source, index) => self.source.start(index).await,
                FaultRecovery::ReconnectLink => {
                    set_link_disconnected(&self.migration, &Vec::from_iter(0..NODES), false);
                }
            }
        }
    }

    /// Crashes the target's active controller, all target nodes, or a partition leader or group coordinator of
    /// either cluster, and schedules the restarts in `recoveries`. Skips nodes that are down or that the
    /// cluster does not allow to crash. `step` only labels the crash in the trace.
    fn crash(&mut self, step: CutoverStep, recoveries: &mut Vec<(Instant, FaultRecovery)>) {
        let topic = *self.rng.pick(&[ORDERS, COMPACTED, RETAINED]);
        let group = *self.rng.pick(&[LATE, SLOW]);
        let (side, victims) = match self.rng.below(11) {
            0..=2 => (ClusterSide::Target, Vec::from_iter(self.active_controller())),
            3..=5 => (
                ClusterSide::Target,
                Vec::from_iter(self.target.leader_of((topic, 0)).map(|(index, _)| index)),
            ),
            6 => (ClusterSide::Target, Vec::from_iter(0..NODES)),
            7 | 8 => (ClusterSide::Target, Vec::from_iter(coordinator_of(&self.target, group))),
            9 => (ClusterSide::Source, Vec::from_iter(coordinator_of(&self.source, group))),
            _ => (
                ClusterSide::Source,
                Vec::from_iter(self.source.leader_of((topic, 0)).map(|(index, _)| index)),
            ),
        };
        let cluster = if side == ClusterSide::Target { &mut self.target } else { &mut self.source };
        for index in victims {
            if cluster.machines[index].node().is_none() || !cluster.can_crash(index) {
                continue;
            }
            cluster.world.record_key_event(format_args!("crash at step {step:?}"));
            let crash_kind =
                cluster.limit_crash_kind(index, *self.rng.pick(&[CrashKind::Kill, CrashKind::PowerLoss]));
            cluster.crash(index, crash_kind);
            self.migration.update_totals(|totals| totals.crashes_at_steps += 1);
            recoveries.push((
                Instant::now() + Duration::from_millis(self.rng.within(0, 3000)),
                FaultRecovery::StartNode(side, index),
            ));
        }
    }
}

/// Returns the index of the machine that coordinates `group`, according to the cluster's newest metadata.
fn coordinator_of(cluster: &SimCluster, group: &str) -> Option<usize> {
    let image = cluster.newest_image()?;
    let (_, broker) = OFFSETS.leader_for_key(&image, group)?;
    Some(broker.0 as usize - 1)
}
