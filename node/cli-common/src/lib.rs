//! What commands share: reading settings, connecting to a cluster, printing, and saying what they wait for.

pub mod alter;
pub mod client_settings;
pub mod connect;
pub mod escapes;
pub mod hangup;
pub mod output;
pub mod settings;
pub mod topic_configs;
pub mod waiting;

pub use output::Output;
