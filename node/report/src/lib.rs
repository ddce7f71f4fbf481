//! What both the command line and the page tell of a cluster: groups, their lag, transactions, records and dead letters.
//!
//! It asks the brokers as any client does. The commands make tables of it, and `highwater-admin` makes views.

pub mod client;
pub mod datetime;
pub mod error;
pub mod groups;
pub mod letters;
pub mod offsets;
pub mod random;
pub mod record;
pub mod sought;
pub mod start;
pub mod transactions;
pub mod words;

pub use error::CliError;
