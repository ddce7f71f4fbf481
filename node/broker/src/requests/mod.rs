//! Components that the request handlers share: the caller's identity, quotas, fetch sessions, automatic topic
//! creation, and responses that are assembled from parts.

pub(crate) mod awaited_offsets;
pub mod backlog;
pub mod caller;
mod counting;
pub mod creation;
pub mod fetches;
pub(crate) mod listing;
pub mod pauses;
pub(crate) mod presence;
pub(crate) mod response_collector;
pub(crate) mod scratch_pool;
pub mod throttle;
