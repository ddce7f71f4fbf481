//! Creating, changing, trimming and deleting topics.

pub mod create;
pub mod delete;
pub mod partitions;
pub mod settings;
pub mod trim;
pub mod unsaved;

/// The `timeout_ms` of requests that change topics.
const TIMEOUT_MS: i32 = 15_000;
