//! Decides which nodes vote in the metadata quorum.
//!
//! The active controller keeps at least three voters, spreads them over racks, and replaces a voter that is being
//! decommissioned or has been down for the healing delay. It removes a voter only after it has added another, so
//! a larger quorum that an operator has set up keeps its size without a stored target.
//!
//! | module | job |
//! | --- | --- |
//! | `membership` | the stored state: operators' choices, dedicated controllers, and the change in progress |
//! | `plan` | chooses the next change |
//! | `supervisor` | carries changes out step by step |
//! | `restore` | returns the vote to a node whose disk was replaced |
//! | `operations` | the requests of the `highwater cluster` commands |

mod change;
mod membership;
mod operations;
mod plan;
mod reachability;
mod restore;
mod supervisor;

pub use change::{ProposedVoterChange, VoterChangeReason, VoterObstacle};
pub use membership::{ControllerRegistration, Membership, VoteChoice, VoterTransition};
pub use operations::{AlterMembership, Departures, DescribeDepartures, IsVoteMoving, MembershipAction};
pub use plan::VOTERS_MIN;
pub use reachability::reachability_error;
pub use supervisor::{DISCOVERY_TIME, VoterSettings};
pub(crate) use supervisor::{INTERNAL_TOKEN, VoterStep, VoterSupervisor};
