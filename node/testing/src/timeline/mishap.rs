//! What went wrong with a request, and what that means for its client.

use super::Place;
use super::journal::Entry;
use crate::{Fault, FaultEffect};
use highwater_protocol::ErrorCode;

/// What went wrong with a request. The default is that nothing did.
#[derive(Default)]
pub(crate) struct Mishap {
    /// The injected trouble that the request met.
    pub(crate) trouble: Option<Box<Fault>>,
    /// The partitions that the fault has chosen.
    pub(crate) places: Vec<Place>,
    pub(crate) failure: Option<Failure>,
}

/// How a request has failed at the broker.
#[derive(Clone, Copy)]
pub(crate) enum Failure {
    ConnectionEnded,
    Error(ErrorCode),
}

impl Mishap {
    /// The trouble, if it has changed this request. More partitions change only the topic.
    fn direct_trouble(&self) -> Option<&Fault> {
        self.trouble.as_deref().filter(|fault| fault.effect != FaultEffect::MorePartitions)
    }

    /// The end of a sentence about the request. A request that went well has none.
    pub(crate) fn words(&self) -> Option<String> {
        if let Some(fault) = self.direct_trouble() {
            return Some(fault.fate());
        }
        self.failure.map(|failure| match failure {
            Failure::ConnectionEnded => "gets no answer: its connection ends".to_owned(),
            Failure::Error(code) => format!("is answered with {}", code.name()),
        })
    }
}

/// What the client learns about a request that the broker has carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It gets the good answer, so many milliseconds late.
    Good { late_ms: u64 },
    /// It gets an error or nothing.
    Missing,
    /// The request is carried out twice, as after a retry.
    Doubled,
}

impl Entry {
    /// The injected trouble that the request met.
    pub(super) fn trouble(&self) -> Option<&Fault> {
        self.mishap.trouble.as_deref()
    }

    pub(super) fn met(&self, effect: FaultEffect) -> bool {
        self.trouble().is_some_and(|fault| fault.effect == effect)
    }

    /// What the client learns about the parts of this request that were carried out.
    pub(super) fn answer(&self) -> Answer {
        // Without a trouble, an error is that of another partition.
        let Some(fault) = self.mishap.direct_trouble() else { return Answer::Good { late_ms: 0 } };
        match fault.effect {
            FaultEffect::Delay | FaultEffect::Hold => {
                Answer::Good { late_ms: fault.time().as_millis() as u64 }
            }
            FaultEffect::Duplicate => Answer::Doubled,
            _ => Answer::Missing,
        }
    }

    /// The error that the client gets.
    pub(super) fn error(&self) -> Option<ErrorCode> {
        match (self.mishap.direct_trouble(), self.mishap.failure) {
            (Some(fault), _) => fault.effect.has_error().then(|| fault.code()),
            (None, Some(Failure::Error(code))) => Some(code),
            (None, _) => None,
        }
    }

    pub(super) fn mishap(&self) -> &str {
        self.step.mishap.as_deref().unwrap_or("fails")
    }
}
