//! How a mirror is: what leaders report, and what `mirror status`, the page and the metrics show.

use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorPhase};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The reports of the leaders that have answered.
pub type Reports = SortedMap<TopicPartition, PartitionReport>;

/// A mirror as the active controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    /// Its name.
    pub name: String,
    /// What it copies. The client's settings are left out.
    pub mirror: Mirror,
    /// The controller's clock.
    pub now: Timestamp,
    /// When this controller last copied topics, settings and offsets.
    pub synced_at: Option<Timestamp>,
    /// Why it cannot do that.
    pub trouble: Option<Trouble>,
    /// What cannot come along, in sentences.
    pub notes: Vec<String>,
    /// The groups whose offsets follow the source.
    pub copied_groups: Vec<String>,
    /// The groups that have worked here, and keep their own offsets.
    pub moved_groups: Vec<String>,
    /// Its topics, by name.
    pub topics: Vec<TopicStatus>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// Its name, here and at the source.
    pub name: String,
    /// Who writes to it.
    pub phase: MirrorPhase,
    /// Whether it or its mirror is paused.
    pub is_paused: bool,
    /// How many offsets the source has gained since the promotion. Somebody still writes there.
    pub grown: i64,
    /// Its partitions, in order.
    pub partitions: Vec<PartitionStatus>,
}

/// A partition of a mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    /// Its number.
    pub index: PartitionIndex,
    /// Who leads it here.
    pub leader: Option<BrokerId>,
    /// `None` if the leader has not answered, and after a promotion.
    pub report: Option<PartitionReport>,
}

/// What a leader says of its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    /// Our partition.
    pub partition: TopicPartition,
    /// The leadership that reports.
    pub leader_epoch: LeaderEpoch,
    /// What it does.
    pub state: CopyState,
    /// Our log's start.
    pub start: Offset,
    /// Our log's end.
    pub end: Offset,
    /// Every replica in sync has the log up to here. `None` while a new leader does not know that.
    pub committed: Option<Offset>,
    /// The source's log, as this leader last heard of it.
    pub source: Option<SourceLog>,
    /// The copy has all that the source had at this time.
    pub current_at: Option<Timestamp>,
    /// How many offsets the source had deleted before this leader could fetch them.
    pub missed: i64,
    /// The last such offsets: the first, and the one behind the last.
    pub last_missed: Option<(Offset, Offset)>,
    /// How many bytes this leader has copied.
    pub bytes: u64,
    /// The oldest transactions that have no marker yet: each producer, and its first offset.
    pub open_transactions: Vec<(ProducerId, Offset)>,
}

/// A partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLog {
    /// Its log start.
    pub start: Offset,
    /// Its high watermark.
    pub end: Offset,
    /// The epoch of the leader that said so.
    pub leader_epoch: LeaderEpoch,
    /// When that leader was asked.
    pub at: Timestamp,
}

/// What a leader does with its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// It finds the source's leader, and compares the logs.
    Starting,
    /// The logs agree, and it fetches.
    Copying,
    /// It was told to rest.
    Paused,
    /// It cannot fetch, and tries again by itself.
    Waiting(Trouble),
    /// It keeps its records, and needs the operator.
    Stopped(Stop),
}

/// Something that fails for now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// When it first failed.
    pub since: Timestamp,
    /// Why it last failed.
    pub why: String,
}

impl Trouble {
    /// Notes one more failure. Returns whether it is the first.
    pub fn note(trouble: &mut Option<Self>, now: Timestamp, why: String) -> bool {
        let before = trouble.take();
        *trouble = Some(Self { since: before.as_ref().map_or(now, |before| before.since), why });
        before.is_none()
    }
}

/// Why a partition is not copied any further.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stop {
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

impl Stop {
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

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ANEW: &str = "`highwater mirror resume --truncate` drops the copy and begins anew";
        match self {
            Self::Diverged(at) => write!(
                f,
                "the source has lost records that the copy has, from offset {at} on; `highwater mirror resume \
                 --truncate` drops them here, too"
            ),
            Self::Deleted => f.write_str("the source no longer has it; the copy keeps its records"),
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

impl PartitionReport {
    /// How many offsets of the source the copy lacks, as of [`SourceLog::at`].
    pub fn lag_records(&self) -> Option<i64> {
        self.source.map(|source| (source.end.0 - self.end.max(source.start).0).max(0))
    }

    /// For how long the copy has not been known to have everything. `None` if this leader never had.
    pub fn lag_ms(&self, now: Timestamp) -> Option<i64> {
        if self.state == CopyState::Copying && self.lag_records() == Some(0) {
            return Some(0);
        }
        self.current_at.map(|at| now.ms_since(at).max(0))
    }
}
