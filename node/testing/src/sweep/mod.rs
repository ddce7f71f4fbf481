//! What `highwater test` needs of this crate. It is not offered to other programs, and changes without notice.
//!
//! Two runs without troubles give a [`Survey`] of what the command does. Each seed draws its troubles from that.

mod choices;
mod link;
mod spread;
mod survey;

pub use crate::trouble::fault::REFUSE_FOR_GOOD;
pub use choices::kinds;
pub use link::{Collector, Report};
pub use survey::{Subject, Survey};

pub(crate) use link::Link;
