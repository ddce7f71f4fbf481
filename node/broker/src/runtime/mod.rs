//! Clocks, locks, background work and system calls for the rest of the broker.

pub mod background;
pub(crate) mod blocking;
pub mod cell;
pub mod clock;
pub mod counters;
pub mod jobs;
pub mod latency;
pub mod time_slicing;
pub mod timers;
pub mod traffic;

/// A node's clock, and the executor of its background work.
#[derive(Clone, Debug)]
pub struct Runtime {
    /// The node's clock.
    pub clock: clock::Clock,
    /// Whether background workers run on threads or on tasks.
    pub workers: background::Workers,
}

impl Runtime {
    /// Returns the production runtime, with the system clock and one thread per worker.
    pub fn real() -> Self {
        Self { clock: clock::Clock::start(), workers: background::Workers::Threads }
    }
}

/// Builds a UUID (version 4, variant 1) from two random numbers, like Kafka's `Uuid.randomUuid`.
pub(crate) fn uuid(random: [u64; 2]) -> [u8; 16] {
    let mut bytes = [0; 16];
    for (half, random) in bytes.chunks_mut(8).zip(random) {
        half.copy_from_slice(&random.to_le_bytes());
    }
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

pub use highwater_os::{os, sockets};
