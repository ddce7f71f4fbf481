//! Oracles: named functions that check an invariant on their arguments and return an error that describes any
//! violation. An oracle never uses randomness and never changes the simulated system.

pub mod compaction;
#[cfg(madsim)]
pub mod coordinator;
#[cfg(madsim)]
pub mod dump;
pub(crate) mod elections;
pub mod lease;
pub mod liveness;
#[cfg(madsim)]
pub mod log;
#[cfg(madsim)]
pub mod metadata;
pub(crate) mod producers;
#[cfg(madsim)]
pub mod quorum;
#[cfg(madsim)]
pub mod records;
#[cfg(madsim)]
pub mod replication;
pub mod sharing;
pub(crate) mod survival;
