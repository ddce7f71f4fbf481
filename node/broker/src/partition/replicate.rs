//! A partition's part in replication: as a leader it serves followers, as a follower it takes what its leader answers.

use super::waiter::Waiter;
use super::{OFFLINE, Partition, state::State};
use crate::runtime::cell::CellBroken;
use crate::storage::log::ReadPlan;
use highwater_core::cell::{Delivered, Served};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::replica::{Copied, FollowerFetch, Input, Replicated, Role};

impl Partition {
    /// Serves a follower: notes its progress if the fetch is new, then reads. If there is nothing to read, `watch` is
    /// left behind and called once there is.
    pub fn serve_follower(
        &self,
        fetch: &FollowerFetch,
        is_new: bool,
        limit: ReadLimit,
        watch: Option<Waiter>,
    ) -> Served<ReadPlan> {
        let mut failed = None;
        let served = self.step(|State { cell, storage, .. }, now| {
            cell.serve_follower(now, fetch, is_new, watch, |from, end| {
                let plan = storage.log.read(from, limit.bytes_max, end, limit.at_least_one_batch);
                let plan = plan.map_err(|error| {
                    failed = Some(error);
                    OFFLINE
                })?;
                let bytes = u32::try_from(plan.bytes).expect("a read is limited to 31 bits");
                Ok((plan, bytes))
            })
        });
        match failed {
            Some(error) => Served::refused(self.read_failed(&error)),
            None => served.unwrap_or_else(|CellBroken| Served::refused(OFFLINE)),
        }
    }

    /// Takes what the leader answered to this replica's fetch.
    pub fn replicate(&self, replicated: Replicated) -> Result<Delivered, CellBroken> {
        self.under_lock(|state, now, deliveries| state.replicate(now, replicated, deliveries))
    }

    /// Takes a mirror's change of the log.
    pub(crate) fn copy(&self, copied: Copied) {
        // A broken cell leads nothing.
        let _ = self.step(|state, now| state.cell.input(now, Input::Copy(copied)));
    }

    /// Takes which of the replicas' brokers are fenced or about to stop.
    pub(crate) fn inactive(&self, brokers: Vec<BrokerId>) -> Result<(), CellBroken> {
        self.step(|state, now| state.cell.input(now, Input::Inactive(brokers)))
    }

    /// Takes the controller's answer to a proposed ISR.
    pub(crate) fn isr_answered(&self, answer: Input) {
        // A broken cell leads nothing.
        let _ = self.step(|state, now| state.cell.input(now, answer));
    }

    /// Who may serve a consumer at `offset`, with the end that each has (KIP-392).
    pub(crate) fn read_replicas(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        self.cell.lock().map(|state| state.cell.replica().read_replicas(offset)).unwrap_or_default()
    }
}

/// How the replicas of a partition are, as its leader sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderView {
    /// How many replicas there are.
    pub replicas: usize,
    /// How many of them are in sync.
    pub isr: usize,
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// By how many records the last of the followers that were heard of is behind.
    pub lag_records_max: i64,
}

impl Partition {
    /// How the replicas are; `None` on a follower.
    pub fn leader_view(&self) -> Option<LeaderView> {
        let state = self.cell.lock().ok()?;
        let Role::Leader(leader) = state.cell.replica().role() else { return None };
        let end = state.cell.replica().log_end();
        let lags = leader.follower_ends().map(|(_, follower)| end.0 - follower.0);
        Some(LeaderView {
            replicas: leader.replicas().len(),
            isr: leader.isr().len(),
            min_isr: state.cell.replica().settings().min_isr.min(leader.replicas().len()),
            lag_records_max: lags.max().unwrap_or(0).max(0),
        })
    }
}
