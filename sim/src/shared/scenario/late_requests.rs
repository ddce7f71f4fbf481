//! The faults that delay forwarded requests, as a scenario schedules them.

use serde::{Deserialize, Serialize};

/// What the network does to a request that one node forwards to another. A delay stalls the entire connection,
/// as a TCP retransmission does, so the frames of one connection stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LateRequestFaultKind {
    /// Delays the request.
    DelayForwarded,
    /// Delays the request, and resets another connection between the two nodes. The forwarding node therefore
    /// takes the request for lost.
    DelayAndReset,
    /// Delivers the request, and delays its reply.
    DelayReply,
    /// Delivers the request, and resets the connection that carries its reply.
    LoseReply,
}

/// The change that a delayed request makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForwardedChange {
    CreateTopic,
    DeleteTopic,
    SetConfig,
    CreateAcl,
    /// Deletes the latest version of a subject in the schema registry.
    DeleteSchema,
}

/// The copy of a forwarded request that a fault hits. A node sends each change twice; see
/// [`RemoteDeadline`](highwater_core::transport::RemoteDeadline).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestCopy {
    /// The copy to which the receiver responds with its clock reading.
    First,
    /// The copy that the receiver executes.
    #[default]
    Second,
}

/// The node to which a client sends its later changes, after the response to a delayed request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FollowUpNode {
    /// The node that forwarded the delayed request.
    #[default]
    Forwarder,
    /// The node to which the request was forwarded, so that the later changes overtake the request.
    Receiver,
}

/// A scheduled request that the network delays. A dedicated client sends these requests one after another, so a
/// request starts late if the previous one is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LateRequestFault {
    /// The injection time, in milliseconds since the start of fault injection.
    pub at_ms: u64,
    pub kind: LateRequestFaultKind,
    /// The id of the node that forwards the request. If that node would execute the request itself, the client
    /// uses the next node.
    pub node: usize,
    pub change: ForwardedChange,
    #[serde(default)]
    pub copy: RequestCopy,
    #[serde(default)]
    pub follow_up: FollowUpNode,
}
