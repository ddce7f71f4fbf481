//! What request handlers share: who asks, quotas, fetch sessions, answers in parts.

pub(crate) mod awaited_offsets;
pub mod caller;
mod counting;
pub mod creation;
pub mod fetches;
pub(crate) mod gathering;
pub mod left;
pub(crate) mod listing;
pub mod pauses;
pub(crate) mod presence;
pub(crate) mod scratches;
pub mod throttle;
