//! The faults that delay forwarded requests, as a scenario schedules them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LateRequestFaultKind {
    DelayForwarded,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LateRequestFault {
    /// The injection time, in milliseconds since the start of fault injection.
    pub at_ms: u64,
    pub kind: LateRequestFaultKind,
    /// The node's id.
    pub node: usize,
}
