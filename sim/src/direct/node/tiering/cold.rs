//! Reads of records that only the store has.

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

/// The cold reads of a process, which all its cells reach.
pub(crate) type SharedCold = Rc<RefCell<ColdReads>>;

impl Cell {
    /// What a client may read, with the aborted transactions in it. `None` if the read needs no store.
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
        // The cell does not know who asks. Two readers that share the partitions take turns as clients do.
        let reader = ReaderId::Client(u64::from(from.isolation == Isolation::ReadCommitted));
        let read = tier.cold.borrow_mut().fetch(env.clock().mono, reader, &log, (from, bounds), limit);
        let PartitionRead { bounds, records: read, bytes, bytes_there, preferred, origin } = match read {
            Ok(read) => read,
            Err(code) => return Some(Err(code)),
        };
        env.totals.tier.cold_reads += u64::from(origin == Origin::Store && bytes > 0);
        let batches = batch::replicated(&read.bytes).unwrap_or_else(|error| {
            env.truth.complain("O41", format_args!("a cold read gives damaged bytes: {error}"));
            Vec::new()
        });
        // The hash of a batch that differs from the committed one differs, too.
        let known = env.truth.partition(self.id());
        let stored = |batch: StampedBatch| {
            let before = known.and_then(|known| known.chain_at(batch.header.base_offset));
            Stored { chain: chain(before.unwrap_or_default(), &batch.header), batch, is_damaged: false }
        };
        let records = batches.into_iter().map(stored).collect();
        Some(Ok((Fetched { bounds, records, bytes, bytes_there, preferred, origin }, read.aborted)))
    }

    /// Has a waiter hear when the store has answered a read at this offset.
    pub(crate) fn watch_store(&mut self, env: &mut Env, waiter: Waiter, offset: Offset) -> Token {
        let token = self.wait(waiter);
        self.input(env, Input::WatchStore { token });
        let tier = self.tier.as_ref().expect("a read has waited for the store");
        let is_waiting = tier.cold.borrow().is_waiting(self.id(), Goal::Offset(offset));
        if !is_waiting {
            self.input(env, Input::StoreAnswered);
        }
        token
    }
}

impl Process {
    /// Carries out what the cold reads ask for. Whether they asked for something.
    pub(crate) fn run_cold_reads(&mut self, env: &mut Env) -> bool {
        let Some(tiering) = &mut self.tiering else { return false };
        let mut cold = tiering.cold.borrow_mut();
        let effects = cold.take_effects();
        if env.truth.is_checking && !effects.is_empty() {
            cold.assert_invariants();
        }
        if !cold.keeps_memory_limit() {
            env.truth.complain("O76", format_args!("cold reads exceed their memory: {:?}", cold.figures()));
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
