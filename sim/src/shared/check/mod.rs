//! The oracles: each a named function that compares what it is given and says what is wrong. None draws a random
//! number and none changes anything.

pub mod compaction;
#[cfg(madsim)]
pub mod coordinator;
#[cfg(madsim)]
pub mod dump;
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
