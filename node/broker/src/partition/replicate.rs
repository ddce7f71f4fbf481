//! The replication methods of a partition. As leader, the partition serves follower fetches; as follower, it
//! applies the leader's fetch responses.

use super::waiter::PartitionWaiter;
use super::{OFFLINE, Partition, state::LockedPartitionState};
use crate::runtime::cell::CellPoisoned;
use crate::storage::log::ReadPlan;
use highwater_core::cell::{FollowerRead, ReplicateOutcome};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::replica::{CopyRequest, FollowerFetch, LeaderFetchResult, ReplicaInput, ReplicaRole};

impl Partition {
    /// Serves a follower's fetch: records the follower's progress if `is_new` is set, then plans the read. If
    /// there is nothing to read, registers `watch`, which is woken when the log end offset or the high
    /// watermark advances.
    pub fn serve_follower(
        &self,
        fetch: &FollowerFetch,
        is_new: bool,
        limit: ReadLimit,
        watch: Option<PartitionWaiter>,
    ) -> FollowerRead<ReadPlan> {
        let mut read_error = None;
        let result = self.step(|LockedPartitionState { cell, storage, .. }, now| {
            cell.serve_follower(now, fetch, is_new, watch, |from, end| {
                let read = storage.log.read(from, limit.bytes_max, end, limit.at_least_one_batch);
                let plan = read.map_err(|error| {
                    read_error = Some(error);
                    OFFLINE
                })?;
                let bytes = u32::try_from(plan.bytes).expect("a read is limited to 31 bits");
                Ok((plan, bytes))
            })
        });
        match read_error {
            Some(error) => FollowerRead::rejected(self.handle_read_error(&error)),
            None => result.unwrap_or_else(|CellPoisoned| FollowerRead::rejected(OFFLINE)),
        }
    }

    /// Applies the leader's response to this follower's fetch.
    pub fn replicate(&self, fetched: LeaderFetchResult) -> Result<ReplicateOutcome, CellPoisoned> {
        self.under_lock(|state, now, deliveries| state.replicate(now, fetched, deliveries))
    }

    /// Passes a mirror's request to change the log, such as an append of batches from the source cluster, to
    /// the target partition's leader. The replica ignores the request if its leader epoch or log end offset no
    /// longer match.
    pub(crate) fn apply_copy_request(&self, request: CopyRequest) {
        // A partition that has panicked is no longer a leader.
        let _ = self.step(|state, now| state.cell.handle_input(now, ReplicaInput::Copy(request)));
    }

    /// Gives the replica the list of brokers in its replica set that are fenced or shutting down. A leader does
    /// not propose these brokers for the ISR.
    pub(crate) fn set_inactive_brokers(&self, brokers: Vec<BrokerId>) -> Result<(), CellPoisoned> {
        self.step(|state, now| state.cell.handle_input(now, ReplicaInput::Inactive(brokers)))
    }

    /// Passes the controller's reply to an ISR proposal to the replica.
    pub(crate) fn handle_isr_reply(&self, reply: ReplicaInput) {
        // A partition that has panicked is no longer a leader.
        let _ = self.step(|state, now| state.cell.handle_input(now, reply));
    }

    /// Returns the replicas that may serve a consumer at `offset`, each with its log end offset (KIP-392). The
    /// list is empty unless this replica is the leader.
    pub(crate) fn read_replicas(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        self.cell.lock().map(|state| state.cell.replica().read_replicas(offset)).unwrap_or_default()
    }
}

/// The replication statistics of a partition, as seen by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationStats {
    /// The number of replicas.
    pub replicas: usize,
    /// The number of in-sync replicas.
    pub isr: usize,
    /// The topic's `min.insync.replicas`, capped at the number of replicas.
    pub min_isr: usize,
    /// The lag, in records, of the slowest follower whose position the leader knows.
    pub lag_records_max: i64,
}

impl Partition {
    /// Returns the partition's replication statistics, or `None` unless this replica is the leader.
    pub fn replication_stats(&self) -> Option<ReplicationStats> {
        let state = self.cell.lock().ok()?;
        let ReplicaRole::Leader(leader) = state.cell.replica().role() else { return None };
        let end = state.cell.replica().log_end();
        let lags = leader.follower_ends().map(|(_, follower)| end.0 - follower.0);
        Some(ReplicationStats {
            replicas: leader.replicas().len(),
            isr: leader.isr().len(),
            min_isr: leader.effective_min_isr(state.cell.replica().settings()),
            lag_records_max: lags.max().unwrap_or(0).max(0),
        })
    }
}
