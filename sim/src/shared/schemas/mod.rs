//! The clients of the schema registry, and the oracles that judge its answers (O66 to O69).
//!
//! Both simulators run them. They know only the REST API: an [`Actor`] names its next [`Call`], a carrier takes it to a node, and
//! the [`Ledger`] holds the answer against all earlier ones.

mod actor;
mod call;
mod ledger;
mod model;
mod subject;

pub(crate) use actor::Actor;
pub(crate) use call::{Answer, Call};
pub(crate) use ledger::Ledger;

/// Keeps the draws of these clients apart from all others of a seed.
pub(crate) const DRAWS: u64 = 0x5343_4845_4d41_5300;

/// The code of an oracle, and what it has seen.
pub(crate) type Complaint = (&'static str, String);
