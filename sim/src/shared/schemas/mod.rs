//! Simulated clients of the schema registry, and the oracles that check the registry's responses (O66 to O69).
//!
//! Both drivers run these clients, which use only the REST API. A [`RegistryActor`] returns its next
//! [`RegistryCall`], the driver delivers the call to a node, and the [`SchemaHistory`] checks the response
//! against all earlier responses.

mod actor;
mod call;
mod ledger;
mod model;
mod subject;

pub(crate) use actor::Actor;
pub(crate) use call::{Answer, Call};
pub(crate) use ledger::Ledger;

/// XORed into the run's seed to give the registry clients their own random stream.
pub(crate) const DRAWS: u64 = 0x5343_4845_4d41_5300;

/// A violation: the oracle's code, and a description of what the oracle observed.
pub(crate) type Complaint = (&'static str, String);
