//! Time, locks, background work and system calls. Nothing here knows Kafka.

pub mod background;
pub mod cell;
pub mod clock;
pub mod counters;
pub mod jobs;
pub mod latency;
pub mod timers;
pub mod traffic;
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

/// An id from two random numbers: version 4, variant 1, as Kafka's `Uuid.randomUuid`.
pub(crate) fn uuid(random: [u64; 2]) -> [u8; 16] {
    let mut bytes = [0; 16];
    for (half, random) in bytes.chunks_mut(8).zip(random) {
        half.copy_from_slice(&random.to_le_bytes());
    }
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes
}

pub use highwater_host::os;
