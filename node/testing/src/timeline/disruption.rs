//! Injected faults and broker errors, as they affect one request.

use super::journal::Entry;
use super::{Fact, PartitionName};
use crate::{Fault, FaultEffect};
use highwater_protocol::ErrorCode;

/// What disrupted a request. The default describes a successful request.
#[derive(Default)]
pub(crate) struct Disruption {
    /// The injected fault that hit the request.
    pub(crate) fault: Option<Box<Fault>>,
    /// The number of the first request that the fault hit.
    pub(crate) position: u32,
    /// The partitions that the fault selected.
    pub(crate) partitions: Vec<PartitionName>,
    pub(crate) failure: Option<Failure>,
}

/// How a request failed at the broker.
#[derive(Clone, Copy)]
pub(crate) enum Failure {
    ConnectionEnded,
    Error(ErrorCode),
}

impl Disruption {
    /// The fault, if it affected the request itself. `MorePartitions` affects only the topic.
    fn direct_fault(&self) -> Option<&Fault> {
        self.fault.as_deref().filter(|fault| fault.effect != FaultEffect::MorePartitions)
    }

    /// The predicate of a sentence about the request, or `None` if the request was not disrupted.
    pub(crate) fn describe(&self) -> Option<String> {
        if let Some(fault) = self.direct_fault() {
            return Some(fault.describe_effect());
        }
        self.failure.map(|failure| match failure {
            Failure::ConnectionEnded => "gets no response: its connection closes".to_owned(),
            Failure::Error(code) => format!("fails with {}", code.name()),
        })
    }
}

impl FaultEffect {
    /// Whether the client receives an injected error or nothing, instead of the broker's response.
    pub(crate) const fn withholds_response(self) -> bool {
        !matches!(self, Self::Delay | Self::Duplicate | Self::Hold | Self::MorePartitions | Self::Rebalance)
    }
}

impl Entry {
    /// The injected fault that hit the request.
    pub(super) fn fault(&self) -> Option<&Fault> {
        self.disruption.fault.as_deref()
    }

    /// Describes the fault with the number of the request that it really hit.
    pub(super) fn describe_fault(&self) -> Option<String> {
        Some(self.fault()?.observed_at(self.disruption.position).to_string())
    }

    /// Whether the request is a write with `acks=0`.
    pub(super) fn is_without_acks(&self) -> bool {
        self.facts.iter().any(|fact| matches!(fact, Fact::Wrote(write) if write.acks == 0))
    }

    /// Whether an injected fault withheld the broker's response, or replaced it with an error.
    pub(super) fn is_response_withheld(&self) -> bool {
        self.fault().is_some_and(|fault| fault.effect.withholds_response())
    }

    /// Whether the client received an error or no response.
    pub(super) fn has_failed(&self) -> bool {
        self.disruption.failure.is_some() || self.is_response_withheld()
    }

    /// The error code in the client's response.
    pub(super) fn error(&self) -> Option<ErrorCode> {
        match (self.disruption.direct_fault(), self.disruption.failure) {
            (Some(fault), _) => fault.effect.has_error().then(|| fault.error_code()),
            (None, Some(Failure::Error(code))) => Some(code),
            (None, _) => None,
        }
    }
}
