//! Cold reads on a simulated node: reads of records that are only in the object store.

use super::{StoreTaskOutcome, TieringTimer};
use crate::direct::env::SimEnv;
use crate::direct::message::{FetchedPartition, NodeTimer};
use crate::direct::network::EndpointId;
use crate::direct::node::cell::{SimPartitionCell, SimPartitionWaiter};
use crate::direct::node::process::SimProcess;
use crate::direct::node::sim_log::{LogEntry, prefix_hash};
use highwater_core::batch::{self, StampedBatch};
use highwater_core::cell::{PartitionRead, RecordSource};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, Token};
use highwater_core::replica::{AbortedTxn, ConsumerFetchParams, ReplicaInput};
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, ColdReadEffect, ColdReadGoal, ColdReads, ReaderId};
use std::cell::RefCell;
use std::rc::Rc;

/// A handle to `ColdReads`, the state machine for a process's reads from the object store, which all its
/// partition replicas share.
pub(crate) type SharedColdReads = Rc<RefCell<ColdReads>>;

/// The origin of a read that may need the object store. `ColdReads` gives each reader one queue and one share
/// of its memory, so the blocks that a reader abandons would delay any other reader with the same `ReaderId`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ColdReader {
    /// The client at this endpoint, which has one connection to the node.
    Client(EndpointId),
    /// The share group, for which the broker itself reads.
    ShareGroup,
    /// The oracles' probe with this number. Each probe acts as a new connection.
    Probe(u32),
}

impl ColdReader {
    fn id(self) -> ReaderId {
        const FIRST_PROBE_ID: u64 = 1 << EndpointId::BITS;
        match self {
            Self::Client(endpoint) => ReaderId::Client(u64::from(endpoint)),
            Self::ShareGroup => ReaderId::Broker,
            Self::Probe(number) => ReaderId::Client(FIRST_PROBE_ID + u64::from(number)),
        }
    }
}

impl SimPartitionCell {
    /// Reads batches for a consumer from the object store, with the aborted transactions among them. Returns
    /// `None` if the caller should read the local log instead.
    pub(crate) fn fetch_cold(
        &self,
        env: &mut SimEnv,
        reader: ColdReader,
        from: ConsumerFetchParams,
        limit: ReadLimit,
    ) -> Option<Result<(FetchedPartition, Vec<AbortedTxn>), ErrorCode>> {
        let replica = self.replica();
        let log = ColdLog::for_fetch(replica, from)?;
        let bounds = replica.fetch_bounds(from).ok().filter(|bounds| bounds.diverging.is_none())?;
        let tier = self.tier.as_ref()?;
        let read = tier.cold.borrow_mut().fetch(env.clock().mono, reader.id(), &log, (from, bounds), limit);
        let PartitionRead { bounds, records: read, bytes, bytes_available, preferred_replica, source } =
            match read {
                Ok(read) => read,
                Err(code) => return Some(Err(code)),
            };
        env.totals.tier.cold_reads += u64::from(source == RecordSource::Store && bytes > 0);
        let batches = batch::parse_replicated_batches(&read.bytes).unwrap_or_else(|error| {
            env.oracle_state
                .report_violation("O41", format_args!("a cold read returns damaged bytes: {error}"));
            Vec::new()
        });
        // Extend the committed prefix hash, so that a batch that differs from the committed batch gets a
        // different hash.
        let partition_model = env.oracle_state.partition(self.id());
        let stored = |batch: StampedBatch| {
            let before = partition_model
                .and_then(|partition_model| partition_model.prefix_hash_at(batch.header.base_offset));
            LogEntry {
                prefix_hash: prefix_hash(before.unwrap_or_default(), &batch.header),
                batch,
                is_damaged: false,
            }
        };
        let records = batches.into_iter().map(stored).collect();
        Some(Ok((
            FetchedPartition { bounds, records, bytes, bytes_available, preferred_replica, source },
            read.aborted,
        )))
    }

    /// Registers a watch that wakes `waiter` when the object store has responded to the read at `offset`, or at
    /// once if no such read is pending. Returns the watch's token.
    pub(crate) fn watch_store(
        &mut self,
        env: &mut SimEnv,
        waiter: SimPartitionWaiter,
        offset: Offset,
    ) -> Token {
        let token = self.add_waiter(waiter);
        self.input(env, ReplicaInput::WatchStore { token });
        let tier = self.tier.as_ref().expect("only a cell with tiered storage waits for the object store");
        let is_waiting = tier.cold.borrow().is_waiting(self.id(), ColdReadGoal::Offset(offset));
        if !is_waiting {
            self.input(env, ReplicaInput::ColdReadReady);
        }
        token
    }
}

impl SimProcess {
    /// Carries out the pending effects of the state machine for reads from the object store: starts downloads,
    /// and wakes the readers whose data has arrived. Checks the reads' memory limit (O76). Returns whether
    /// there were any effects.
    pub(crate) fn run_cold_reads(&mut self, env: &mut SimEnv) -> bool {
        let Some(tiering) = &mut self.tiering else { return false };
        let mut cold = tiering.cold.borrow_mut();
        let effects = cold.take_effects();
        if env.oracle_state.is_checking && !effects.is_empty() {
            cold.assert_invariants();
        }
        if !cold.is_within_memory_limit() {
            env.oracle_state.report_violation(
                "O76",
                format_args!("cold reads exceed their memory limit: {:?}", cold.stats()),
            );
        }
        tiering.cold_read_timer.set(env, cold.next_timeout(), NodeTimer::Tier(TieringTimer::ColdReadTimeout));
        drop(cold);
        let has_effects = !effects.is_empty();
        for effect in effects {
            match effect {
                ColdReadEffect::Get(get) => {
                    let response = tiering.store.get(&get.object().to_string(), get.range());
                    tiering.tasks.spawn(env, 0, async move {
                        StoreTaskOutcome::ColdRead(get.decode_response(response.await))
                    });
                }
                ColdReadEffect::ReadsCompleted(partition) => {
                    if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                        cell.input(env, ReplicaInput::ColdReadReady);
                        tiering.probes.resume(env, cell);
                    }
                }
                ColdReadEffect::Damaged(damage) => env.record_key_event(format_args!("{damage:?}")),
            }
        }
        has_effects
    }
}
