//! The oracles, and the failures that they report.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Oracle {
    NoDataLoss,
    NoFalseSuccess,
    Recoverability,
}

#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) oracle: Oracle,
    /// Identifies the class of the failure. The shrinker accepts only attempts that fail with the same kind.
    pub(super) kind: &'static str,
    pub(super) detail: String,
}

impl Failure {
    pub(super) fn new(oracle: Oracle, kind: &'static str, detail: String) -> Self {
        Self { oracle, kind, detail }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}: {}\n{}", self.oracle, self.kind, self.detail.trim_end())
    }
}

/// The result of a step or an oracle.
pub(super) type DrillResult<T = ()> = Result<T, Failure>;
