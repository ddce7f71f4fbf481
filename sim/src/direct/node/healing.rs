//! The healing worker of a simulated process: sends storage reports, and runs the active controller's rounds.

use super::meta::CommitWaiter;
use super::process::SimProcess;
use crate::direct::env::SimEnv;
use crate::direct::message::{NodeTimer, SimMessage};
use highwater_core::healing::{
    DiskSpace, Healer, HealingAction, HealingIntervals, HealingStatus, ReportSchedule, StorageReport,
};
use highwater_core::metadata::peer::{BrokerRequest, BrokerRequestBody};
use std::sync::Arc;

const DISK_BYTES: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(crate) struct HealingWorker {
    pub(super) healer: Healer,
    schedule: ReportSchedule,
    /// The last round's actions. The next poll submits them again, like a worker that was slow to plan them.
    stale_actions: Vec<HealingAction>,
    /// The status of the last round, while this node is the active controller.
    pub(crate) status: Option<Arc<HealingStatus>>,
    /// Whether the reports claim that other files fill most of the disk.
    pub(crate) is_disk_crowded: bool,
}

impl SimProcess {
    pub(super) fn poll_healing(&mut self, env: &mut SimEnv) {
        let intervals = HealingIntervals::new(&self.meta.disk.config.broker);
        self.send_due_storage_report(env, intervals);
        let stale_actions = std::mem::take(&mut self.healing.stale_actions);
        self.submit_healing(env, &stale_actions);

        let now = env.clock().mono;
        let healer = &mut self.healing.healer;
        if !self.meta.quorum().is_active() {
            healer.deactivate();
            self.healing.status = None;
        } else if healer.take_due_round(now, self.meta.image(), intervals)
            && let Some(snapshot) =
                self.meta.plan(|_, context| healer.snapshot(now, self.meta.image().clone(), context))
        {
            let plan = snapshot.plan();
            self.submit_healing(env, &plan.actions);
            self.healing.stale_actions = plan.actions;
            self.healing.status = Some(Arc::new(plan.status));
        }
        env.schedule_wakeup(now + self.healing.healer.poll_interval(intervals), NodeTimer::Healing);
    }

    fn submit_healing(&mut self, env: &mut SimEnv, actions: &[HealingAction]) {
        if actions.is_empty() {
            return;
        }
        self.healing.healer.record_submission();
        let Some(plan) = self.meta.plan(|controller, context| controller.plan_healing(context, actions))
        else {
            return;
        };
        for moved in &plan.response {
            let name = env.oracle_state.name_of(moved.partition);
            env.record_key_event(format_args!("moves {name} to {:?}: {}", moved.replicas, moved.reason));
        }
        self.meta.submit(env, plan.records, CommitWaiter::NoReply);
    }

    fn send_due_storage_report(&mut self, env: &mut SimEnv, intervals: HealingIntervals) {
        let controller = self.meta.quorum().leader().map(|leader| leader.id);
        let broker = env.current_node.broker();
        let is_due = self.healing.schedule.take_due(
            env.clock().mono,
            self.meta.image(),
            broker,
            controller,
            intervals,
        );
        let (Some(controller), true) = (controller, is_due) else { return };
        let sizes =
            self.partitions.cells.iter().map(|(id, cell)| (*id, cell.log().appended_bytes())).collect();
        let available_bytes = if self.healing.is_disk_crowded { DISK_BYTES / 20 } else { DISK_BYTES / 2 };
        let body = BrokerRequestBody::Storage(StorageReport::new(
            DiskSpace { total_bytes: DISK_BYTES, available_bytes },
            sizes,
        ));
        let request = BrokerRequest { incarnation: self.broker.incarnation(), correlation: 0, body };
        env.send_to(controller, SimMessage::BrokerRequest(request));
    }
}
