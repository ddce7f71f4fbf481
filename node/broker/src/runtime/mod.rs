//! Time, locks, background work and system calls. Nothing here knows Kafka.

pub mod background;
pub mod cell;
pub mod clock;
pub mod counters;
pub mod jobs;
pub mod os;
pub mod timers;
pub mod turns;

/// How time passes for a node, and what its background work runs on.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// The node's clock.
    pub clock: clock::Clock,
    /// Threads, or tasks.
    pub workers: background::Workers,
}

impl Runtime {
    /// The machine's clock and threads.
    pub fn real() -> Self {
        Self { clock: clock::Clock::start(), workers: background::Workers::Threads }
    }
}
