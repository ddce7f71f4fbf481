//! Records over HTTP: the port of a real process, and the functions of `highwater-rest` behind it.

pub(crate) mod client;
mod events;
mod failover;
mod fencing;
mod formats;
mod instances;
mod port;
mod rights;
mod write;
