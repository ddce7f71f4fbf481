//! Views of mirrors for `highwater mirror status`, the web UI and the metrics. `None` always means unknown.

mod state;

pub use highwater_mirror::decision::Decision;
pub use highwater_mirror::finding::FindingVerdict;
use highwater_mirror::finding::{drop_past_decisions, escalate_for_standby};
pub use state::State;

use crate::client::Client;
use highwater_client::ClientError;
use highwater_core::metadata::{MirrorOptions, MirrorPhase};
use highwater_core::time::Timestamp;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::status::{
    CopyState, MirrorStatus, MirrorStop, OngoingFailure, PartitionStatus, TopicStatus,
};
use serde::{Serialize, Serializer};

/// A mirror, with sums over its topics.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorView {
    pub name: String,
    /// The bootstrap servers of the source.
    pub source: String,
    pub source_cluster_id: String,
    /// The regular expression for topics.
    pub topics_pattern: String,
    /// The regular expression for groups.
    pub groups_pattern: String,
    /// Whether ACLs and quotas are copied.
    pub copies_acls: bool,
    /// Whether the target's retention applies instead of the source's.
    pub keeps_longer: bool,
    /// The fetch rate limit of each broker, if any.
    pub bytes_per_second_max: Option<u64>,
    /// How often topics, settings and the offsets of groups are copied.
    pub interval_ms: u32,
    /// The source's schema registry, if it is copied.
    pub schemas_url: Option<String>,
    /// What it leaves out, and whether it tiers its topics.
    #[serde(flatten)]
    pub options: MirrorOptions,
    /// The state that needs the most attention among its topics.
    pub state: State,
    /// The combined lag of the topics that are still being copied.
    #[serde(flatten)]
    pub lag: Lag,
    /// The controller's clock.
    pub now_ms: i64,
    /// When topics, settings and offsets were last copied.
    pub synced_at_ms: Option<i64>,
    /// Why the controller cannot read the source.
    #[serde(rename = "trouble")]
    pub failure: Option<FailureView>,
    /// What differs from the source or could not be compared, in sentences.
    pub notes: Vec<String>,
    /// The notes with their verdicts, including the items that the operator has excluded.
    #[serde(serialize_with = "serialize_findings")]
    pub findings: Vec<MirrorFinding>,
    /// The groups whose offsets follow the source.
    pub copied_groups: Vec<String>,
    /// The groups that have been active on the target.
    pub moved_groups: Vec<String>,
    /// Whether groups may still commit at the source, and have yet to move.
    #[serde(skip)]
    pub has_waiting_groups: bool,
    /// The mirror's topics, by name.
    pub topics: Vec<TopicView>,
}

/// A mirror topic, with sums over its partitions.
#[derive(Clone, Debug, Serialize)]
pub struct TopicView {
    pub name: String,
    /// The state that needs the most attention among its partitions.
    pub state: State,
    /// The lag behind the source.
    #[serde(flatten)]
    pub lag: Lag,
    /// How many offsets the source deleted before they were copied.
    pub missed: i64,
    /// How many offsets the source has gained since the promotion.
    pub source_grown: i64,
    /// The topic's partitions, in order.
    pub partitions: Vec<PartitionView>,
}

/// A partition of a mirror topic.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionView {
    /// The partition's index.
    pub partition: i32,
    /// The leader in the target cluster.
    pub leader: Option<i32>,
    /// The mirroring state.
    pub state: State,
    /// The start offset of the copy.
    pub start: Option<i64>,
    /// The end offset of the copy, or its value at the promotion.
    pub end: Option<i64>,
    /// The source's log start offset.
    pub source_start: Option<i64>,
    /// The source's high watermark.
    pub source_end: Option<i64>,
    /// The lag behind the source.
    #[serde(flatten)]
    pub lag: Lag,
    /// When the copy was last caught up with the source.
    pub current_at_ms: Option<i64>,
    /// How many offsets the source deleted before they were copied.
    pub missed: i64,
    /// The first and the last of the latest such offsets.
    pub last_missed: Option<[i64; 2]>,
    /// How many bytes this leader has copied.
    pub copied_bytes: u64,
    /// The reason why mirroring is waiting.
    #[serde(rename = "trouble")]
    pub failure: Option<FailureView>,
    /// The reason why mirroring has stopped.
    pub stop: Option<StopView>,
}

/// How far a copy is behind its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Lag {
    /// In offsets. Unknown while the leader does not fetch from the source, or the source does not respond.
    #[serde(rename = "lag_records")]
    pub records: Option<i64>,
    /// The time since the copy was last caught up, or since the start of the initial copy.
    #[serde(rename = "lag_ms")]
    pub ms: Option<i64>,
}

/// A transient failure that the mirror is retrying.
#[derive(Clone, Debug, Serialize)]
pub struct FailureView {
    /// The time of the first failure.
    pub since_ms: i64,
    /// The most recent error.
    #[serde(rename = "why")]
    pub reason: String,
}

/// Why a partition needs the operator.
#[derive(Clone, Debug, Serialize)]
pub struct StopView {
    /// One word, such as `diverged`.
    pub reason: &'static str,
    /// The affected offset, if any.
    pub offset: Option<i64>,
    /// The cause and its remedy.
    pub message: String,
}

/// Requests the status of all mirrors from the active controller, without retries.
pub async fn describe_mirrors(client: &Client) -> Result<Vec<MirrorView>, ClientError> {
    match highwater_mirror_link::send_command(
        &client.any().await?,
        &MirrorControlRequest::Status { name: None },
    )
    .await?
    {
        MirrorControlReply::Status(all) => Ok(all.iter().map(MirrorView::of).collect()),
        _ => Err(ClientError::Correlation),
    }
}

fn serialize_findings<S: Serializer>(findings: &[MirrorFinding], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct FindingView<'a> {
        verdict: FindingVerdict,
        topics: &'a [String],
        message: String,
    }
    serializer.collect_seq(findings.iter().map(|it| FindingView {
        verdict: it.verdict,
        topics: &it.topics,
        message: it.to_string(),
    }))
}

impl Lag {
    const NONE: Self = Self { records: Some(0), ms: Some(0) };

    /// Combines two lags. The result is unknown if either is.
    fn and(self, other: Self) -> Self {
        Self {
            records: self.records.zip(other.records).map(|(a, b)| a.saturating_add(b)),
            ms: self.ms.zip(other.ms).map(|(a, b)| a.max(b)),
        }
    }
}

impl MirrorView {
    /// Like [`Self::of`], but a standby's open decisions count as differences, as they do for `mirror verify`.
    /// Writable topics have nothing left to decide.
    pub fn for_monitoring(status: &MirrorStatus) -> Self {
        let mut view = Self::of(status);
        escalate_for_standby(&mut view.findings, &status.copies());
        drop_past_decisions(
            &mut view.findings,
            status.topics.iter().map(|it| (&it.name, it.phase.is_writable())),
        );
        view
    }

    /// The view of all topics in `status`.
    pub fn of(status: &MirrorStatus) -> Self {
        let mirror = &status.mirror;
        let topics = Vec::from_iter(status.topics.iter().map(|topic| TopicView::of(topic, status)));
        let mut state = topics.iter().map(|topic| topic.state).max().unwrap_or(State::Copying);
        // A source is expected to go away once all topics are promoted.
        if mirror.is_paused && !state.is_writable() {
            state = state.max(State::Paused);
        } else if status.sync_failure.is_some() && !state.is_writable() {
            state = state.max(State::Waiting);
        }
        let copied = topics.iter().filter(|topic| !topic.state.is_writable());
        let lag = copied.map(|topic| topic.lag).reduce(Lag::and).unwrap_or_default();
        Self {
            name: status.name.clone(),
            source: mirror.bootstrap.clone(),
            source_cluster_id: mirror.cluster_id.clone(),
            topics_pattern: mirror.topics.clone(),
            groups_pattern: mirror.groups.clone(),
            copies_acls: mirror.should_copy_rules,
            keeps_longer: mirror.has_local_retention,
            bytes_per_second_max: mirror.bytes_per_second_max,
            interval_ms: mirror.interval_ms,
            schemas_url: mirror.schemas_url.clone(),
            state,
            lag,
            now_ms: status.now.0,
            synced_at_ms: status.synced_at.map(|at| at.0),
            failure: status.sync_failure.as_ref().map(FailureView::of),
            notes: status.notes.clone(),
            findings: status.details.findings.clone().unwrap_or_default(),
            options: status.details.options.clone(),
            copied_groups: status.copied_groups.clone(),
            moved_groups: status.moved_groups.clone(),
            has_waiting_groups: !status.details.active_groups.is_empty()
                || !status.details.unsettled_groups.is_empty(),
            topics,
        }
    }
}

impl TopicView {
    fn of(topic: &TopicStatus, status: &MirrorStatus) -> Self {
        let view = |(index, partition)| {
            let mut view = PartitionView::of(topic, index, partition, status.now);
            // A leader that has not caught up yet reports no time lag, so use the topic's. A starting leader will
            // report its own shortly.
            if !view.state.is_writable() && !matches!(view.state, State::Starting | State::Unknown) {
                let noted = status.details.caught_up_at.get(&topic.name);
                view.lag.ms = view.lag.ms.or(noted.map(|at| status.now.ms_since(*at).max(0)));
            }
            view
        };
        let partitions = Vec::from_iter(topic.partitions.iter().enumerate().map(view));
        Self {
            name: topic.name.clone(),
            state: partitions.iter().map(|partition| partition.state).max().unwrap_or(State::Unknown),
            lag: partitions.iter().map(|partition| partition.lag).fold(Lag::NONE, Lag::and),
            missed: partitions.iter().map(|partition| partition.missed).fold(0, i64::saturating_add),
            source_grown: topic.source_growth,
            partitions,
        }
    }
}

impl PartitionView {
    fn of(topic: &TopicStatus, index: usize, partition: &PartitionStatus, now: Timestamp) -> Self {
        let mut view = Self {
            partition: partition.index.0,
            leader: partition.leader.map(|leader| leader.0),
            state: State::of(topic, partition),
            start: None,
            end: promoted_end(&topic.phase, index),
            source_start: None,
            source_end: None,
            lag: Lag::default(),
            current_at_ms: None,
            missed: 0,
            last_missed: None,
            copied_bytes: 0,
            failure: None,
            stop: None,
        };
        let Some(report) = partition.report.as_ref().filter(|_| !topic.phase.is_writable()) else {
            return view;
        };
        view.start = Some(report.start.0);
        view.end = Some(report.end.0);
        view.source_start = report.source.map(|source| source.start.0);
        view.source_end = report.source.map(|source| source.end.0);
        view.lag.ms = report.lag_ms(now);
        view.current_at_ms = report.caught_up_at.map(|at| at.0);
        view.missed = report.missed;
        view.last_missed = report.last_missed.map(|(first, next)| [first.0, next.0 - 1]);
        view.copied_bytes = report.bytes;
        match &report.state {
            // In any other state the source may have grown since its last response.
            CopyState::Copying => view.lag.records = report.lag_records(),
            CopyState::Waiting(failure) => view.failure = Some(FailureView::of(failure)),
            CopyState::Stopped(stop) => view.stop = Some(StopView::of(stop)),
            CopyState::Starting | CopyState::Paused => {}
        }
        view
    }
}

/// The end offset of the partition at `index` when its topic became writable.
pub fn promoted_end(phase: &MirrorPhase, index: usize) -> Option<i64> {
    match phase {
        MirrorPhase::Promoted(ends) => ends.get(index).map(|end| end.0),
        MirrorPhase::FailedOver(ends) => ends.get(index).copied().flatten().map(|end| end.0),
        MirrorPhase::Copying | MirrorPhase::Promoting | MirrorPhase::FailingOver => None,
    }
}

impl FailureView {
    fn of(failure: &OngoingFailure) -> Self {
        Self { since_ms: failure.since.0, reason: failure.reason.clone() }
    }
}

impl StopView {
    fn of(stop: &MirrorStop) -> Self {
        let offset = match stop {
            MirrorStop::Diverged(at)
            | MirrorStop::Unreadable(at, _)
            | MirrorStop::Outdated(at)
            | MirrorStop::Overtaken(at) => Some(at.0),
            MirrorStop::Deleted | MirrorStop::Recreated => None,
        };
        Self { reason: stop.label(), offset, message: stop.to_string() }
    }
}
