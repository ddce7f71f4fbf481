//! What request handlers share: who asks, quotas, fetch sessions, answers in parts.

pub mod caller;
mod counting;
pub mod creation;
pub mod fetches;
pub(crate) mod gathering;
pub mod left;
pub(crate) mod listing;
pub(crate) mod presence;
pub(crate) mod scratches;
pub mod throttle;
