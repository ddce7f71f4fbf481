//! The reasons why a mirror stops copying a partition until an operator intervenes. Partition leaders report
//! them, and the metadata records them.

use crate::ids::Offset;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The reason why a mirror has stopped copying a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStop {
    /// The mirror's source cluster has lost records, starting at this offset, that were already copied to the
    /// target cluster.
    Diverged(Offset),
    /// The mirrored topic or partition no longer exists in the source cluster.
    Deleted,
    /// The mirrored topic was deleted and recreated under the same name in the source cluster.
    Recreated,
    /// The mirror cannot copy the source partition's batch at this offset, for the reason in the string.
    Unreadable(Offset, String),
    /// The mirror lagged for longer than `delete.retention.ms`, and the source cluster has compacted the
    /// partition from this offset onwards, so the copy may lack tombstones.
    Outdated(Offset),
    /// The source cluster deleted the records from this offset onwards before the mirror copied them, while a
    /// transaction is open in the copied partition. The marker that ends the transaction may be among them.
    Overtaken(Offset),
}

impl MirrorStop {
    /// Returns the stop reason's one-word label for tables, JSON and metrics.
    pub const fn label(&self) -> &'static str {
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
        const RESTART_ADVICE: &str = "`highwater mirror resume --truncate` drops the copy and begins anew (`highwater topic delete --force` if it is tiered)";
        match self {
            Self::Diverged(offset) => write!(
                f,
                "the source has lost records that the copy has, from offset {offset} on; `highwater mirror resume \
                 --truncate` drops them here, too"
            ),
            Self::Deleted => f.write_str(
                "the source no longer has it; `highwater mirror failover` keeps the copy, and `highwater topic delete --force` drops it"),
            Self::Recreated => write!(f, "the topic was deleted and created again at the source; {RESTART_ADVICE}"),
            Self::Unreadable(offset, reason) => write!(
                f,
                "the batch at offset {offset} of the source cannot be copied: {reason}; `highwater mirror resume` tries again \
                 once the source is repaired, or has deleted its records up to that batch"
            ),
            Self::Outdated(offset) => write!(
                f,
                "the copy was behind for longer than delete.retention.ms, and may miss tombstones from offset {offset} \
                 on; {RESTART_ADVICE}, and `resume` alone goes on"
            ),
            Self::Overtaken(offset) => write!(
                f,
                "the source deleted the records from offset {offset} on before they were copied, perhaps with the end \
                 of an open transaction; {RESTART_ADVICE}"
            ),
        }
    }
}
