//! The internal interface for `highwater test`. It may change without notice.
//!
//! Two runs without faults yield a [`Survey`] of the command's requests, from which each seed draws its faults.

mod choices;
mod link;
mod spread;
mod stale;
mod survey;

pub use crate::faults::plan::FaultHit;
pub use choices::{kinds, parse_kind};
pub use link::{Collector, Report, has_exercised_faults};
pub use stale::is_stale;
pub use survey::{Subject, Survey};

pub(crate) use link::Link;
