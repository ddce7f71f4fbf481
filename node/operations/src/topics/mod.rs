//! Creating, changing, trimming and deleting topics.

pub mod create;
pub mod delete;
pub mod partitions;
pub mod settings;
pub mod trim;

/// How long the cluster may take.
const TIMEOUT_MS: i32 = 15_000;
