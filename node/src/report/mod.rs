//! What both the command line and the page tell of a cluster: groups, their lag, transactions, records and dead letters.
//!
//! It asks the brokers as any client does. Tables are in `cli`, and views in `admin`; nothing here uses either.

pub(crate) mod client;
pub(crate) mod datetime;
pub(crate) mod error;
pub(crate) mod groups;
pub(crate) mod letters;
pub(crate) mod offsets;
pub(crate) mod record;
pub(crate) mod start;
pub(crate) mod transactions;
pub(crate) mod words;

pub use error::CliError;
