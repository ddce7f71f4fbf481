//! Why the copy of a partition needs an operator. Leaders report it, and the metadata remember it.

use crate::ids::Offset;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a partition is not copied any further.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStop {
    /// From this offset on, the source has lost records that the copy has.
    Diverged(Offset),
    /// The source has no such topic or partition any more.
    Deleted,
    /// The source has another topic of this name.
    Recreated,
    /// The batch at this offset cannot be copied, and why.
    Unreadable(Offset, String),
    /// The source has compacted from this offset on, after the copy was behind for longer than `delete.retention.ms`.
    Outdated(Offset),
    /// The source has deleted the offsets from here on before they were copied, and a transaction of the copy is open.
    Overtaken(Offset),
}

impl MirrorStop {
    /// One word for tables, JSON and metrics.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Diverged(_) => "diverged",
            Self::Deleted => "deleted",
            Self::Recreated => "recreated",
            Self::Unreadable(..) => "unreadable",
            Self::Outdated(_) => "outdated",
            Self::Overtaken(_) => "overtaken",
        }
    }
}

impl fmt::Display for MirrorStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ANEW: &str = "`highwater mirror resume --truncate` drops the copy and begins anew (`highwater topic delete` if it is tiered)";
        match self {
            Self::Diverged(at) => write!(
                f,
                "the source has lost records that the copy has, from offset {at} on; `highwater mirror resume \
                 --truncate` drops them here, too"
            ),
            Self::Deleted => f.write_str(
                "the source no longer has it; `highwater mirror failover` keeps the copy, and `highwater topic delete` drops it"),
            Self::Recreated => write!(f, "the topic was deleted and created again at the source; {ANEW}"),
            Self::Unreadable(at, why) => write!(
                f,
                "the batch at offset {at} of the source cannot be copied: {why}; `highwater mirror resume` tries again"
            ),
            Self::Outdated(at) => write!(
                f,
                "the copy was behind for longer than delete.retention.ms, and may miss tombstones from offset {at} \
                 on; {ANEW}, and `resume` alone goes on"
            ),
            Self::Overtaken(at) => write!(
                f,
                "the source deleted the records from offset {at} on before they were copied, perhaps with the end \
                 of an open transaction; {ANEW}"
            ),
        }
    }
}
