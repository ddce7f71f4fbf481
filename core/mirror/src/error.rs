//! Why the source cannot be read.

use std::fmt;

/// Each kind has a sentence for the operator, without any secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceError {
    /// It is away, slow, or electing a leader. Another attempt may work.
    Unavailable(String),
    /// It refuses the mirror's credentials, or their user lacks a right.
    Denied(String),
    /// The settings are wrong, or lead to something else than the source.
    Unusable(String),
}

impl SourceError {
    /// Whether it may pass without an operator.
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable(why) | Self::Denied(why) | Self::Unusable(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for SourceError {}
