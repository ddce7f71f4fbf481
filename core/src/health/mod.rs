//! Decides whether the cluster survives its next failure.
//!
//! [`assess`] determines what stops and what is lost if one node or one rack fails now. The commands, the
//! metrics and the web UI all display its result, and the simulator checks it (O112). A [`NodeFinding`] is a
//! problem that the metadata do not show, such as a wrong clock.

mod assessment;
mod findings;
mod hidden;
mod operations;
mod quorum;
mod risk;

pub use assessment::{Assessment, REDUNDANT_RACKS_MIN, assess};
pub use findings::{FindingKind, NodeFinding, shared_address_finding};
pub use hidden::{CountHiddenReplicas, HiddenReplicas, count_hidden_replicas};
pub use operations::{AssessRisks, DescribeControllerHealth, DescribeNodeHealth, NodeGauges, NodeHealth};
pub use quorum::{QuorumHealth, VOTER_LAG_MAX};
pub use risk::{Cause, Consequence, FailureDomain, Risk};
