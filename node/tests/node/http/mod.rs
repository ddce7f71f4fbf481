//! Records over HTTP: tests against a real process, and unit tests of `highwater-rest`.

pub(crate) mod client;
mod events;
mod failover;
mod fencing;
mod formats;
mod instances;
mod permissions;
mod port;
mod write;
