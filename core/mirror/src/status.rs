//! The status of a mirror: the reports of the partition leaders, and the summary that `mirror status`, the web
//! UI and the metrics display.

use crate::finding::{FindingVerdict, MirrorFinding};
use crate::selection::{MirrorSelection, TopicDecision};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorOptions, MirrorPhase};
use highwater_core::replica::LostRange;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use highwater_core::metadata::MirrorStop;

/// The reports of the mirror's partition leaders, by partition. A partition has no entry if its leader has not
/// replied.
pub type PartitionReports = SortedMap<TopicPartition, PartitionReport>;

/// The status of a mirror, as the active controller reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    pub name: String,
    /// The mirror's definition, without the client settings, which contain secrets.
    pub mirror: Mirror,
    /// The controller's wall-clock time when it produced this status.
    pub now: Timestamp,
    /// When the active controller last copied topics, settings and group offsets from the source. `None` if it
    /// has not done so yet.
    pub synced_at: Option<Timestamp>,
    /// The failure that currently prevents the controller from copying topics, settings and group offsets, if
    /// any.
    pub sync_failure: Option<OngoingFailure>,
    /// Messages for the operator about the differences between source and target, and about items that could
    /// not be compared. Omits differences with the verdict `Excluded` or `Pending`.
    pub notes: Vec<String>,
    /// The ids of the groups whose offsets the mirror copies from the source.
    pub copied_groups: Vec<String>,
    /// The ids of the source's groups that keep their own offsets in the target: they have been active there on
    /// a mirror topic, or a group of another type has their id there.
    pub moved_groups: Vec<String>,
    /// The status of each of the mirror's topics, sorted by name.
    pub topics: Vec<TopicStatus>,
    /// The parts of the mirror's status that the command-line tools of earlier releases cannot decode. They are
    /// not serialized with the status; the reply to `Describe` carries them separately.
    #[serde(skip)]
    pub details: MirrorDetails,
}

/// The part of a [`MirrorStatus`] that is sent separately, because earlier releases cannot decode it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorDetails {
    /// The mirror's options: what it excludes from copying, and whether its topics use tiered storage.
    pub options: MirrorOptions,
    /// The differences in topics, settings, ACLs and group offsets that the active controller found when it
    /// last compared source and target. `None` if it has not compared them yet, or runs an earlier release.
    pub findings: Option<Vec<MirrorFinding>>,
    /// The ids of the groups whose offsets the mirror copies, and which still have members at the source or
    /// keep committing there.
    pub active_groups: Vec<String>,
    /// The ids of the groups whose offsets in the target are wrong, or not known to be correct.
    pub unsettled_groups: Vec<String>,
    /// The topics in which the source deleted offsets before they were copied, even if the operator has
    /// accepted the loss.
    pub topics_with_gaps: Vec<String>,
    /// For each topic name, the latest time at which the topic is known to have been caught up with the source,
    /// according to the metadata.
    pub caught_up_at: SortedMap<String, Timestamp>,
}

impl MirrorStatus {
    /// Returns the findings that leave it unknown whether the read-only topics have caught up. Writable topics no
    /// longer depend on the source, and a controller of an earlier release reports only its failures.
    pub fn comparison_failures(&self) -> Vec<MirrorFinding> {
        let has_failed = self.sync_failure.is_some();
        let is_finished = !self.topics.is_empty() && self.topics.iter().all(|it| it.phase.is_writable());
        if is_finished || (self.details.findings.is_none() && !has_failed) {
            return Vec::new();
        }
        // A failed round may have kept a selected topic from joining the mirror.
        let is_awaited = |name: &str| {
            self.topics.iter().find(|it| it.name == name).map_or(has_failed, |it| !it.phase.is_writable())
        };
        let unknown = self.findings().into_iter().filter(|it| it.verdict == FindingVerdict::Unknown);
        unknown.filter_map(|it| it.restricted_to(is_awaited)).collect()
    }

    /// Whether the mirror has `--standby`. `false` until the controller has compared the clusters.
    pub(crate) fn is_standby(&self) -> bool {
        self.findings().iter().any(MirrorFinding::is_standby_note)
    }

    /// Whether the source counts as gone for good. Only a failover says that of a source that cannot be read.
    pub fn is_source_gone(&self) -> bool {
        self.sync_failure.is_some()
            && self.topics.iter().any(|it| matches!(it.phase, MirrorPhase::FailedOver(_)))
    }

    /// Returns the findings that leave it unknown whether the source has changed since the promotion of a topic.
    pub fn promoted_comparison_failures(&self) -> Vec<MirrorFinding> {
        let promoted = self.topics.iter().filter(|it| matches!(it.phase, MirrorPhase::Promoted(_)));
        let promoted = SortedSet::from_iter(promoted.map(|it| it.name.clone()));
        if promoted.is_empty() || self.is_source_gone() {
            return Vec::new();
        }
        let unknown = self.findings().into_iter().filter(|it| it.verdict == FindingVerdict::Unknown);
        unknown.filter_map(|it| it.restricted_to(|topic| promoted.contains(topic))).collect()
    }

    /// Whether a group that follows the source in all its topics lacks some of the source's offsets.
    pub fn has_uncopied_offsets(&self) -> bool {
        self.details
            .unsettled_groups
            .iter()
            .any(|id| self.copied_groups.contains(id) && !self.moved_groups.contains(id))
    }

    /// Returns the differences in topics, settings, ACLs and group offsets that the controller found when it
    /// last compared source and target.
    ///
    /// If the comparison failed or has not run yet, the list starts with an entry that has the verdict
    /// `Unknown` and gives the cause. That entry is omitted if another entry already contains the cause.
    pub fn findings(&self) -> Vec<MirrorFinding> {
        let mut findings = self.details.findings.clone().unwrap_or_default();
        let reason = match (&self.sync_failure, &self.details.findings) {
            (Some(failure), _) => &failure.reason,
            (None, None) => "the active controller has not compared them",
            (None, Some(_)) => return findings,
        };
        let reason = reason.trim_end_matches('.');
        if !findings.iter().any(|finding| finding.to_string().contains(reason)) {
            let sentence =
                format!("Topics, settings, ACLs and the offsets of groups could not be compared: {reason}.");
            findings.insert(0, MirrorFinding::new(FindingVerdict::Unknown, sentence));
        }
        findings
    }

    /// Removes the names that the mirror's `--topics` and `--exclude-topics` do not select.
    pub(crate) fn retain_selected(&self, names: &mut SortedSet<String>) {
        if let Ok(selection) = MirrorSelection::compile(&self.mirror, &self.details.options) {
            names.retain(|name| selection.decide_topic(name, false) == TopicDecision::Copied);
        }
    }

    /// Returns the names of the topics that are still read-only.
    pub fn copies(&self) -> SortedSet<String> {
        self.topics
            .iter()
            .filter(|topic| !topic.phase.is_writable())
            .map(|topic| topic.name.clone())
            .collect()
    }
}

/// The status of one mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// The topic's name, which is the same in source and target.
    pub name: String,
    /// The topic's mirroring phase (copying, promoted, failed over and so on), which determines whether the
    /// mirror or producers write to it.
    pub phase: MirrorPhase,
    /// Whether the topic or its entire mirror is paused. Always `false` once the topic is writable.
    pub is_paused: bool,
    /// The number of offsets that were appended at the source beyond the end offsets at which the topic became
    /// writable in the target.
    pub source_growth: i64,
    /// The status of each partition, in order of partition index.
    pub partitions: Vec<PartitionStatus>,
}

impl TopicStatus {
    /// Whether the topic has got more partitions since it became writable.
    pub const fn has_added_partitions(&self) -> bool {
        match &self.phase {
            MirrorPhase::Promoted(ends) => self.partitions.len() > ends.len(),
            MirrorPhase::FailedOver(ends) => self.partitions.len() > ends.len(),
            MirrorPhase::Copying | MirrorPhase::Promoting | MirrorPhase::FailingOver => false,
        }
    }
}

/// The status of one partition of a mirror topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    /// The partition's index in its topic.
    pub index: PartitionIndex,
    /// The partition's leader in the target, if it has one.
    pub leader: Option<BrokerId>,
    /// The target leader's report on the copying of the partition. `None` if the leader has not replied, and
    /// once the topic is writable.
    pub report: Option<PartitionReport>,
}

/// A target leader's report on the copying of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The partition's id in the target.
    pub partition: TopicPartition,
    /// The leader epoch of the target leader that produced this report.
    pub leader_epoch: LeaderEpoch,
    /// The state of the partition's copying: starting, running, paused, retrying or stopped.
    pub state: CopyState,
    /// The log start offset in the target.
    pub start: Offset,
    /// The log end offset in the target.
    pub end: Offset,
    /// The offset up to which every in-sync replica in the target has the log. `None` until a new leader has
    /// determined it.
    pub committed: Option<Offset>,
    /// The source partition's offsets as the target leader last received them. `None` if it has received none
    /// yet.
    pub source: Option<SourceLogStatus>,
    /// The latest time for which the copy contains all records that the source had at that time. `None` if the
    /// current target leader has never caught up.
    pub caught_up_at: Option<Timestamp>,
    /// The number of offsets that the source deleted before the current target leader could fetch them. In a
    /// `MirrorStatus`, the controller includes the offsets that earlier leaders missed, and omits those whose
    /// loss the operator has accepted.
    pub missed: i64,
    /// The most recent range of offsets that the source deleted before they were fetched, as (inclusive start,
    /// exclusive end). `None` if `missed` is 0.
    pub last_missed: Option<(Offset, Offset)>,
    /// The number of bytes that the current target leader has copied into the partition.
    pub bytes: u64,
    /// The producer id and first offset of the oldest open transactions in the copied log.
    pub open_transactions: Vec<(ProducerId, Offset)>,
}

/// The offset range of a source partition, as its leader reported it at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLogStatus {
    /// The log start offset at the source.
    pub start: Offset,
    /// The high watermark at the source.
    pub end: Offset,
    /// The leader epoch of the source leader that reported these offsets.
    pub leader_epoch: LeaderEpoch,
    /// When the mirror sent the latest request that returned or confirmed the source partition's start and end
    /// offsets.
    pub requested_at: Timestamp,
}

/// The state of the copying of one partition, as its target leader reports it.
///
/// A partition goes from `Starting` to `Copying`. An error leads to `Waiting` until a retry succeeds, and a
/// problem that retries cannot fix leads to `Stopped`. A new leader or a `resume` returns to `Starting`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// The target leader is locating the source's leader and comparing the two logs.
    Starting,
    /// The logs match, and the target leader is fetching from the source.
    Copying,
    /// Copying is suspended, because the operator paused the topic or mirror, or started a failover.
    Paused,
    /// The target leader cannot fetch from the source, and retries automatically.
    Waiting(OngoingFailure),
    /// Copying has stopped and needs an operator's action. The partition keeps its records.
    Stopped(MirrorStop),
}

/// A failure of a mirror operation that is being retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OngoingFailure {
    /// When the first of the consecutive failed attempts of a mirror operation failed.
    pub since: Timestamp,
    /// The error message of the most recent failed attempt.
    pub reason: String,
}

/// The phrase that identifies a failure as a copy's lost records. It is part of the wire format and must not change,
/// because a report's encoding, which older releases must decode, has no field for the kind of a failure.
const LOST_RECORDS_MARKER: &str = " of the copy are lost on this cluster's disk";

const LOST_RECORDS_ADVICE: &str = ". Put the files back, or accept the loss with `highwater mirror failover`. If the source \
                                   still has every record that you need, `highwater topic delete` drops this entire copy, \
                                   and the mirror copies the topic anew";

impl OngoingFailure {
    /// Describes the `lost` records of a copy. Copying continues, but a promotion must wait, because the operator would
    /// then retire the only intact log.
    pub(crate) fn lost_records(lost: LostRange, since: Timestamp) -> Self {
        let last = lost.next.plus(-1);
        let reason = format!("offsets {} to {last}{LOST_RECORDS_MARKER}{LOST_RECORDS_ADVICE}", lost.first);
        Self { since, reason }
    }

    /// Returns the description of the copy's lost records, without the advice, if they are the cause of this failure.
    pub fn loss(&self) -> Option<&str> {
        self.reason.find(LOST_RECORDS_MARKER).map(|start| &self.reason[..start + LOST_RECORDS_MARKER.len()])
    }

    /// Records another failed attempt in `failure`, keeping the time of the first attempt. Returns `true` if
    /// this attempt is the first to fail.
    pub fn record(failure: &mut Option<Self>, now: Timestamp, reason: String) -> bool {
        let before = failure.take();
        *failure = Some(Self { since: before.as_ref().map_or(now, |before| before.since), reason });
        before.is_none()
    }
}

impl PartitionReport {
    /// Returns the number of source offsets that are not copied yet, as of [`SourceLogStatus::requested_at`].
    /// `None` if the source's offsets are unknown.
    pub fn lag_records(&self) -> Option<i64> {
        self.source.map(|source| (source.end.0 - self.end.max(source.start).0).max(0))
    }

    /// Whether the target has deleted records that the source still had when it last reported its offsets.
    pub fn has_later_start(&self) -> bool {
        self.source.is_some_and(|source| source.start < self.start)
    }

    /// Returns how many milliseconds the copy lags behind the source. The result is 0 if the partition is
    /// copying and has all known source records.
    ///
    /// In any other case it is the time since the copy was last caught up, or `None` if the current target
    /// leader has never caught up.
    pub fn lag_ms(&self, now: Timestamp) -> Option<i64> {
        if self.state == CopyState::Copying && self.lag_records() == Some(0) {
            return Some(0);
        }
        self.caught_up_at.map(|caught_up_at| now.ms_since(caught_up_at).max(0))
    }
}
