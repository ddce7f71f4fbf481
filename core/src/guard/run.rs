//! The guard switches and counters of one simulation run. They are thread-local, because each run uses one
//! thread.

use super::Guard;
use crate::sorted::SortedMap;
use std::cell::Cell;

/// How often the condition of one safety check (guard) was true and false during a simulation run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuardCounts {
    /// The number of times that the guard's condition was true.
    pub accepts: u64,
    /// The number of times that the guard's condition was false. This includes the times when `guard!`
    /// returned `true` because the guard was switched off.
    pub rejects: u64,
}

/// The off switch and the counters of one safety check (guard) in one simulation run.
struct GuardSwitch {
    is_off: Cell<bool>,
    count: Cell<GuardCounts>,
}

impl GuardSwitch {
    const fn new() -> Self {
        Self { is_off: Cell::new(false), count: Cell::new(GuardCounts { accepts: 0, rejects: 0 }) }
    }
}

thread_local! {
    static RUN: [GuardSwitch; Guard::ALL.len()] = const { [const { GuardSwitch::new() }; Guard::ALL.len()] };
}

/// Starts a simulation run on this thread: switches off the guards in `off`, switches on all others, and
/// resets all counters.
pub fn start(off: impl IntoIterator<Item = Guard>) {
    RUN.with(|run| {
        for switch in run {
            switch.is_off.set(false);
            switch.count.take();
        }
        off.into_iter().for_each(|guard| run[guard as usize].is_off.set(true));
    });
}

/// Returns the counters of every guard that the simulation on this thread has evaluated so far.
pub fn counts() -> SortedMap<Guard, GuardCounts> {
    let all = Guard::ALL.iter().map(|guard| (*guard, RUN.with(|run| run[*guard as usize].count.get())));
    all.filter(|(_, count)| *count != GuardCounts::default()).collect()
}

/// Whether the simulation on this thread has switched `guard` off.
pub fn is_off(guard: Guard) -> bool {
    RUN.with(|run| run[guard as usize].is_off.get())
}

/// Returns whether the bug of `guard` is planted in this run. Counts the correct code as an acceptance and the
/// bug as a rejection. Called by `planted!`.
pub fn is_planted(guard: Guard) -> bool {
    let is_planted = is_off(guard);
    check(guard, !is_planted);
    is_planted
}

/// Counts one evaluation of `guard`, and returns `condition`, or `true` if the guard is switched off.
/// Called by `guard!`.
pub fn check(guard: Guard, condition: bool) -> bool {
    RUN.with(|run| {
        let GuardSwitch { is_off, count } = &run[guard as usize];
        let GuardCounts { accepts, rejects } = count.get();
        count.set(GuardCounts {
            accepts: accepts + u64::from(condition),
            rejects: rejects + u64::from(!condition),
        });
        condition || is_off.get()
    })
}
