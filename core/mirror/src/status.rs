//! How a mirror is: what leaders report, and what `mirror status`, the page and the metrics show.

use crate::finding::{Finding, Verdict};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorOptions, MirrorPhase};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use highwater_core::metadata::MirrorStop as Stop;

/// The reports of the leaders that have answered.
pub type Reports = SortedMap<TopicPartition, PartitionReport>;

/// A mirror as the active controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub name: String,
    /// What it copies. The client's settings are left out.
    pub mirror: Mirror,
    /// The controller's clock.
    pub now: Timestamp,
    /// When this controller last copied topics, settings and offsets.
    pub synced_at: Option<Timestamp>,
    /// Why it cannot do that.
    pub trouble: Option<Failure>,
    /// What cannot come along, in sentences.
    pub notes: Vec<String>,
    /// The groups whose offsets follow the source.
    pub copied_groups: Vec<String>,
    /// The groups that have worked here, and keep their own offsets.
    pub moved_groups: Vec<String>,
    /// Its topics, by name.
    pub topics: Vec<TopicStatus>,
    /// What commands of earlier releases could not read. It travels beside the status.
    #[serde(skip)]
    pub details: Details,
}

/// The rest of a [`MirrorStatus`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// The mirror's other options.
    pub options: MirrorOptions,
    /// What the last comparison has found. `None` if this controller has made none, or is of an earlier release.
    pub findings: Option<Vec<Finding>>,
    /// The groups that follow the source, and have members or keep committing there.
    pub active_groups: Vec<String>,
    /// The groups whose offsets here are not right, or not known to be.
    pub unsettled_groups: Vec<String>,
    /// The topics that have missed offsets, also if the operator has accepted that.
    pub topics_with_gaps: Vec<String>,
    /// When each topic had everything at least, as the metadata remember it.
    pub current_at: SortedMap<String, Timestamp>,
}

impl MirrorStatus {
    /// All that differs or is not known to be equal, as of the last comparison.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = self.details.findings.clone().unwrap_or_default();
        let why = match (&self.trouble, &self.details.findings) {
            (Some(trouble), _) => &trouble.why,
            (None, None) => "the active controller has not compared them",
            (None, Some(_)) => return findings,
        };
        let why = why.trim_end_matches('.');
        if !findings.iter().any(|finding| finding.to_string().contains(why)) {
            let sentence =
                format!("Topics, settings, ACLs and the offsets of groups could not be compared: {why}.");
            findings.insert(0, Finding::new(Verdict::Unknown, sentence));
        }
        findings
    }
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
    /// How many offsets the source has behind the end at which producers were let in here.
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
    Waiting(Failure),
    /// It keeps its records, and needs the operator.
    Stopped(Stop),
}

/// Something that fails for now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// When it first failed.
    pub since: Timestamp,
    /// Why it last failed.
    pub why: String,
}

impl Failure {
    /// Notes one more failure. Returns whether it is the first.
    pub fn note(trouble: &mut Option<Self>, now: Timestamp, why: String) -> bool {
        let before = trouble.take();
        *trouble = Some(Self { since: before.as_ref().map_or(now, |before| before.since), why });
        before.is_none()
    }
}

impl PartitionReport {
    /// How many offsets of the source the copy lacks, as of [`SourceLog::at`].
    pub fn lag_records(&self) -> Option<i64> {
        self.source.map(|source| (source.end.0 - self.end.max(source.start).0).max(0))
    }

    /// Whether this cluster has deleted records that the source had when it was last seen.
    pub fn starts_later(&self) -> bool {
        self.source.is_some_and(|source| source.start < self.start)
    }

    /// For how long the copy has not been known to have everything. `None` if this leader never had.
    pub fn lag_ms(&self, now: Timestamp) -> Option<i64> {
        if self.state == CopyState::Copying && self.lag_records() == Some(0) {
            return Some(0);
        }
        self.current_at.map(|at| now.ms_since(at).max(0))
    }
}
