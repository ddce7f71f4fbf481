//! How a node begins: its setup, the founding of a cluster, the features of this release.

pub mod features;
pub(crate) mod first_users;
pub mod founding;
pub mod setup;
