//! The last phase of a mirror run: an operator performs procedures (`MirrorProcedure`) on the healthy clusters.
//!
//! Each procedure has its own mirror, topics and groups. It makes one change at a time, lets the controller
//! compare the clusters, and checks the target and all findings against what docs/migration.md promises. The
//! mirror's interval is an hour and the network loses nothing, so each result is exactly predictable. Between
//! the steps the target's controller sometimes crashes, which must change no result.
//!
//! A procedure runs as a client task. It asks the driver, which owns the nodes, to stop and start them.

mod acls;
mod commands;
mod dry_runs;
mod fence;
mod findings;
mod group_requests;
mod groups;
mod lag;
mod lost_offsets;
mod lost_records;
mod quotas;
mod requests;
mod rollback;
mod selection;
mod session;
mod settings;
mod share_groups;
mod staged_acls;
mod staged_offsets;
mod trial;

use super::history::ClusterSide;
use super::{ClusterPair, NODES};
use crate::shared::scenario::MirrorProcedure;
use crate::whole::machine::CrashKind;
use highwater_mirror::message::MirrorControlRequest;
use lost_offsets::OfflineCoordinator;
use parking_lot::Mutex;
use session::OperatorSession;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest that one step of a procedure waits or retries.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest that an entire procedure may take.
const PROCEDURE_TIMEOUT: Duration = Duration::from_secs(180);

/// A difference between a cluster and the model of a procedure.
#[derive(Debug)]
struct Mismatch(String);

/// The result of a step. A procedure ends at its first mismatch.
type Checked<T = ()> = Result<T, Mismatch>;

fn check_equal<T: PartialEq<U> + Debug, U: Debug>(subject: &str, actual: T, expected: U) -> Checked {
    if actual == expected {
        return Ok(());
    }
    Err(Mismatch(format!("{subject}: {actual:?} instead of {expected:?}")))
}

/// Limits a loop that retries or polls to `STEP_TIMEOUT`.
struct RetryDeadline(Instant);

impl RetryDeadline {
    fn start() -> Self {
        Self(Instant::now() + STEP_TIMEOUT)
    }

    /// Waits before the next attempt. After the deadline, fails with the `reason` of the last attempt.
    async fn back_off(&self, reason: String) -> Checked {
        if Instant::now() > self.0 {
            return Err(Mismatch(format!("after {STEP_TIMEOUT:?}: {reason}")));
        }
        sleep(Duration::from_millis(100)).await;
        Ok(())
    }
}

/// An action on the target's nodes that a procedure requests from the driver.
#[derive(Clone, Copy, Debug)]
enum NodeAction {
    CrashController,
    /// Changes these settings in the files of all nodes, and restarts the nodes together.
    Reconfigure(&'static [(&'static str, &'static str)]),
    /// Stops the node with this id until the next `Heal`.
    Stop(i32),
    Heal,
}

/// The action for which a procedure waits. The driver clears it when the action is complete.
type PendingAction = Arc<Mutex<Option<NodeAction>>>;

impl ClusterPair {
    pub(super) async fn run_procedures(&mut self) -> Option<()> {
        for procedure in self.migration.features.procedures.clone() {
            self.source.heal().await;
            self.source.await_health().await;
            self.heal_target().await?;
            self.target.world.record_key_event(format_args!("procedure {procedure:?}"));
            self.run_procedure(procedure).await?;
            self.target.await_idle().await;
            self.migration.update_totals(|totals| totals.procedures += 1);
        }
        self.delete_all_mirrors().await
    }

    /// Deletes the remaining mirrors, and checks that no node retains a client of the source, as a leaked task would
    /// (O43).
    async fn delete_all_mirrors(&mut self) -> Option<()> {
        for (name, _) in self.target.newest_image()?.mirrors().iter() {
            self.run_command(MirrorControlRequest::Delete { name: name.to_owned(), delete_topics: true })
                .await?;
        }
        let has_no_client =
            |pair: &Self| match pair.target.machines.iter().find(|machine| machine.source_client_count() > 0)
            {
                Some(machine) => {
                    Err(format!("no mirror remains, but node {} has a client of the source", machine.id()))
                }
                None => Ok(()),
            };
        self.await_condition("O43", &has_no_client).await
    }

    async fn run_procedure(&mut self, procedure: MirrorProcedure) -> Option<()> {
        let pending = PendingAction::default();
        let clients = [ClusterSide::Source, ClusterSide::Target].map(|side| self.client(side, "operator"));
        let mut session = OperatorSession::new(self.migration.clone(), clients, pending.clone());
        session.can_stop_node = self.target.can_lose_a_node();
        let migration = self.migration.clone();
        let task = self.clients.spawn(async move {
            if let Err(Mismatch(reason)) = perform(&mut session, procedure).await {
                let description = format_args!("{procedure:?}, after `{}`: {reason}", session.last_step);
                migration.report_violation(oracle_of(procedure), description);
            }
        });
        let deadline = Instant::now() + PROCEDURE_TIMEOUT;
        while !task.is_finished() {
            if Instant::now() > deadline {
                self.migration.report_violation("L13", format_args!("{procedure:?} does not finish"));
            }
            self.advance(25).await?;
            let action = *pending.lock();
            if let Some(action) = action {
                self.act_on_nodes(action).await?;
                *pending.lock() = None;
            }
        }
        self.check_no_violation()
    }

    async fn act_on_nodes(&mut self, action: NodeAction) -> Option<()> {
        match action {
            NodeAction::CrashController => {
                if let Some(index) = self.active_controller() {
                    self.target.crash(index, CrashKind::Kill);
                }
            }
            NodeAction::Reconfigure(settings) => {
                for index in 0..NODES {
                    self.target.crash_if_running(index, CrashKind::Kill);
                    for (name, value) in settings {
                        self.target.machine(index).edit_config_file(|file| {
                            file.insert((*name).to_owned(), (*value).to_owned());
                        });
                    }
                }
            }
            NodeAction::Stop(id) => {
                self.target.stop(id as usize - 1).await;
                return self.check_no_violation();
            }
            NodeAction::Heal => {}
        }
        self.heal_target().await
    }
}

const fn oracle_of(procedure: MirrorProcedure) -> &'static str {
    match procedure {
        MirrorProcedure::Acls | MirrorProcedure::Fence | MirrorProcedure::StagedAcls => "O83",
        MirrorProcedure::Quotas | MirrorProcedure::Settings => "O84",
        MirrorProcedure::Commands
        | MirrorProcedure::Selection
        | MirrorProcedure::LostRecords
        | MirrorProcedure::Lag
        | MirrorProcedure::DryRuns => "O85",
        MirrorProcedure::Groups
        | MirrorProcedure::ShareGroups
        | MirrorProcedure::IdleOffsets
        | MirrorProcedure::Rollback
        | MirrorProcedure::LostOffsets
        | MirrorProcedure::OfflineCoordinator
        | MirrorProcedure::StagedOffsets => "O82",
    }
}

async fn perform(session: &mut OperatorSession, procedure: MirrorProcedure) -> Checked {
    session.reset_clusters().await?;
    match procedure {
        MirrorProcedure::Acls => Box::pin(acls::run(session)).await,
        MirrorProcedure::Fence => Box::pin(fence::run(session)).await,
        MirrorProcedure::Quotas => Box::pin(quotas::run(session)).await,
        MirrorProcedure::Settings => Box::pin(settings::run(session)).await,
        MirrorProcedure::Commands => Box::pin(commands::run(session)).await,
        MirrorProcedure::Selection => Box::pin(selection::run(session)).await,
        MirrorProcedure::LostRecords => Box::pin(lost_records::run(session)).await,
        MirrorProcedure::Lag => Box::pin(lag::run(session)).await,
        MirrorProcedure::Groups => Box::pin(groups::run(session)).await,
        MirrorProcedure::ShareGroups => Box::pin(share_groups::run(session)).await,
        MirrorProcedure::DryRuns => Box::pin(dry_runs::run(session)).await,
        MirrorProcedure::Rollback => Box::pin(rollback::run(session)).await,
        MirrorProcedure::LostOffsets => Box::pin(lost_offsets::run(session)).await,
        MirrorProcedure::OfflineCoordinator => {
            Box::pin(lost_offsets::delete_without_coordinator(session, OfflineCoordinator::Own)).await
        }
        MirrorProcedure::StagedAcls => Box::pin(staged_acls::run(session)).await,
        MirrorProcedure::StagedOffsets => Box::pin(staged_offsets::run(session)).await,
        MirrorProcedure::IdleOffsets => Box::pin(groups::run_idle(session)).await,
    }
}
