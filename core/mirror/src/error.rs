//! The error type for requests to a mirror's source cluster.

use std::fmt;

/// The reason why a mirror cannot read its source cluster. Each variant holds a message for the operator, which
/// contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceError {
    /// The source cluster is unreachable, slow or electing a leader, or another temporary condition prevents
    /// copying. A retry may succeed.
    Unavailable(String),
    /// The source rejects the mirror's credentials, or the mirror's user lacks a permission.
    Denied(String),
    /// A request to the source failed permanently, for a reason other than credentials or permissions. For
    /// example, the mirror's connection settings are invalid, they reach another cluster, or the source returns
    /// an error that is not retriable.
    Unusable(String),
}

impl SourceError {
    /// Whether the error may resolve without an operator's action.
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable(message) | Self::Denied(message) | Self::Unusable(message)) = self;
        f.write_str(message)
    }
}

impl std::error::Error for SourceError {}
