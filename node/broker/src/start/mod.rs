//! Node startup: the node's setup, the bootstrap of a new cluster, and the features that this release supports.

pub mod bootstrap;
pub mod features;
pub(crate) mod first_users;
pub mod founder;
pub(crate) mod refusal;
pub mod setup;
