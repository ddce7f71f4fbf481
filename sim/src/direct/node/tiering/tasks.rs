//! A minimal executor for futures that wait only for the simulated object store. The driver polls them from
//! timer events, and drops them when their process terminates.

use super::TieringTimer;
use crate::direct::env::SimEnv;
use crate::direct::message::NodeTimer;
use highwater_core::sorted::SortedMap;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// The unfinished object-store futures of a process, keyed by task number.
pub(super) struct StoreTasks<T>(SortedMap<u64, Pin<Box<dyn Future<Output = T>>>>);

impl<T> fmt::Debug for StoreTasks<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks", self.0.len())
    }
}

impl<T> StoreTasks<T> {
    pub(super) const fn new() -> Self {
        Self(SortedMap::new())
    }

    /// Adds `work` as a task, and schedules its first poll after `delay` nanoseconds.
    pub(super) fn spawn(&mut self, env: &mut SimEnv, delay: u64, work: impl Future<Output = T> + 'static) {
        let number = env.next_id();
        self.0.insert(number, Box::pin(work));
        env.schedule(env.now + delay, NodeTimer::Tier(TieringTimer::Task(number)));
    }

    /// Polls the task with this number. Returns its result if it has completed, and `None` if it is pending or
    /// unknown.
    pub(super) fn poll(&mut self, env: &mut SimEnv, number: u64) -> Option<T> {
        let task = self.0.get_mut(&number)?;
        let clock = env.bucket().clock.clone();
        clock.set(env.now);
        let polled = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        for at in clock.take_wakeups() {
            env.schedule(at, NodeTimer::Tier(TieringTimer::Task(number)));
        }
        let Poll::Ready(result) = polled else { return None };
        self.0.remove(&number);
        Some(result)
    }
}
