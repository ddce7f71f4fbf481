//! Cold reads on a simulated node: reads of records that are only in the object store.

use super::{Outcome, TierDue};
use crate::direct::env::Env;
use crate::direct::message::{Due, Fetched};
use crate::direct::node::cell::{Cell, Waiter};
use crate::direct::node::process::Process;
use crate::direct::node::store::{Stored, chain};
use highwater_core::batch::{self, StampedBatch};
use highwater_core::cell::{Origin, PartitionRead};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, Token};
use highwater_core::replica::{Aborted, FetchFrom, Input, Isolation};
use highwater_tier::cold::{ColdLog, ColdReads, Effect, Goal, ReaderId};
use std::cell::RefCell;
use std::rc::Rc;

/// A handle to the cold-read state machine of a process, which all its partition cells share.
pub(crate) type SharedCold = Rc<RefCell<ColdReads>>;

impl Cell {
    /// Reads batches for a consumer from the object store, with the aborted transactions among them. Returns
    /// `None` if the caller should read the local log instead.
    pub(crate) fn fetch_cold(
        &self,
        env: &mut Env,
        from: FetchFrom,
        limit: ReadLimit,
    ) -> Option<Result<(Fetched, Vec<Aborted>), ErrorCode>> {
        let replica = self.replica();
        replica.cold_pointer(from.offset)?;
        let bounds = replica.fetch_bounds(from).ok().filter(|bounds| bounds.diverging.is_none())?;
        let (log, tier) = (ColdLog::of(replica)?, self.tier.as_ref()?);
        // The cell does not know which client is reading. Use one reader id for each isolation level, so that
        // two readers compete for the partitions as clients do.
        let reader = ReaderId::Client(u64::from(from.isolation == Isolation::ReadCommitted));
        let read = tier.cold.borrow_mut().fetch(env.clock().mono, reader, &log, (from, bounds), limit);
        let PartitionRead { bounds, records: read, bytes, bytes_there, preferred, origin } = match read {
            Ok(read) => read,
            Err(code) => return Some(Err(code)),
        };
        env.totals.tier.cold_reads += u64::from(origin == Origin::Store && bytes > 0);
        let batches = batch::replicated(&read.bytes).unwrap_or_else(|error| {
            env.truth.complain("O41", format_args!("a cold read returns damaged bytes: {error}"));
            Vec::new()
        });
        // Extend the committed prefix hash, so that a batch that differs from the committed batch gets a
        // different hash.
        let known = env.truth.partition(self.id());
        let stored = |batch: StampedBatch| {
            let before = known.and_then(|known| known.chain_at(batch.header.base_offset));
            Stored { chain: chain(before.unwrap_or_default(), &batch.header), batch, is_damaged: false }
        };
        let records = batches.into_iter().map(stored).collect();
        Some(Ok((Fetched { bounds, records, bytes, bytes_there, preferred, origin }, read.aborted)))
    }

    /// Registers a watch that wakes `waiter` when the object store has responded to the read at `offset`, or at
    /// once if no such read is pending. Returns the watch's token.
    pub(crate) fn watch_store(&mut self, env: &mut Env, waiter: Waiter, offset: Offset) -> Token {
        let token = self.wait(waiter);
        self.input(env, Input::WatchStore { token });
        let tier = self.tier.as_ref().expect("only a cell with tiered storage waits for the object store");
        let is_waiting = tier.cold.borrow().is_waiting(self.id(), Goal::Offset(offset));
        if !is_waiting {
            self.input(env, Input::StoreAnswered);
        }
        token
    }
}

impl Process {
    /// Carries out the pending effects of the cold-read state machine. Returns whether there were any.
    pub(crate) fn run_cold_reads(&mut self, env: &mut Env) -> bool {
        let Some(tiering) = &mut self.tiering else { return false };
        let mut cold = tiering.cold.borrow_mut();
        let effects = cold.take_effects();
        if env.truth.is_checking && !effects.is_empty() {
            cold.assert_invariants();
        }
        if !cold.keeps_memory_limit() {
            env.truth.complain("O76", format_args!("cold reads exceed their memory limit: {:?}", cold.figures()));
        }
        tiering.cold_alarm.set(env, cold.next_timeout(), Due::Tier(TierDue::Cold));
        drop(cold);
        let is_something = !effects.is_empty();
        for effect in effects {
            match effect {
                Effect::Get(get) => {
                    let answer = tiering.store.get(&get.object().to_string(), get.range());
                    tiering.tasks.spawn(env, 0, async move { Outcome::Cold(get.check(answer.await)) });
                }
                Effect::Answered(partition) => {
                    if let Some(cell) = self.partitions.cells.get_mut(&partition) {
                        cell.input(env, Input::StoreAnswered);
                        tiering.probes.go_on(env, cell);
                    }
                }
                Effect::Damaged(damage) => env.tell(format_args!("{damage:?}")),
            }
        }
        is_something
    }
}
