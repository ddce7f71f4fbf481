//! Simulated clients of the schema registry, and the oracles that check the registry's responses (O66 to O69).
//!
//! Both drivers run these clients, which use only the REST API. A [`RegistryActor`] returns its next
//! [`RegistryCall`], the driver delivers the call to a node, and the [`SchemaHistory`] checks the response
//! against all earlier responses.

mod actor;
mod call;
mod context_script;
mod history;
mod model;
mod subject;

pub(crate) use actor::RegistryActor;
#[cfg(madsim)]
pub(crate) use call::CallOutcome;
pub(crate) use call::{RegistryCall, RegistryResponse};
pub(crate) use history::SchemaHistory;

/// XORed into the run's seed to give the registry clients their own random stream.
pub(crate) const RNG_SALT: u64 = 0x5343_4845_4d41_5300;

/// An invariant violation: the invariant's code, such as `O66`, and a description of the observed behaviour.
pub(crate) type OracleFailure = (&'static str, String);
