//! The mirrors, as `highwater mirror status` prints them.

use super::live::View;
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use highwater_core::security::{Operation, Resource};
use highwater_operations::CliError;
use highwater_operations::mirrors::{self, FindingVerdict, MirrorView, State};
use serde::Serialize;
use std::cmp::Reverse;
use std::sync::{Arc, Weak};

/// Maximum number of displayed topics per mirror. Those that need the most attention come first.
const TOPICS_MAX: usize = 200;
/// Maximum number of listed groups, and of a topic's partitions that wait, have stopped or have missed offsets.
const NAMED_MAX: usize = 20;

/// The mirrors at one moment.
#[derive(Clone, Debug, Serialize)]
pub(super) struct MirrorsSnapshot {
    mirrors: Vec<MirrorSummary>,
    #[serde(skip)]
    pub(super) health: Vec<MirrorHealth>,
}

/// The facts from which the Overview derives a mirror's problems. They name no topic.
#[derive(Clone, Debug)]
pub(super) struct MirrorHealth {
    pub(super) name: String,
    pub(super) state: State,
    pub(super) lag_ms: Option<i64>,
    pub(super) is_source_failing: bool,
    /// Whether the source has records that the mirror will never copy.
    pub(super) has_missed_records: bool,
    pub(super) has_differences: bool,
}

impl MirrorHealth {
    fn of(mirror: &MirrorView) -> Self {
        Self {
            name: mirror.name.clone(),
            state: mirror.state,
            lag_ms: mirror.lag.ms,
            is_source_failing: mirror.failure.is_some(),
            has_missed_records: mirror.topics.iter().any(|topic| topic.missed > 0 || topic.source_grown > 0),
            has_differences: mirror.findings.iter().any(|finding| finding.verdict == FindingVerdict::Differs),
        }
    }
}

/// A mirror whose lists are truncated for display, with their original lengths.
#[derive(Clone, Debug, Serialize)]
struct MirrorSummary {
    #[serde(flatten)]
    mirror: MirrorView,
    topic_count: usize,
    copied_group_count: usize,
    moved_group_count: usize,
}

/// Takes the next snapshot. Returns `None` once the node has stopped.
pub(super) async fn take_snapshot(viewer: Weak<Viewer>) -> Option<Result<MirrorsSnapshot, CliError>> {
    let viewer = viewer.upgrade()?;
    // Without mirrors, skip the request: the controller may be unavailable or run an older release.
    if viewer.node().ok()?.image().mirrors().is_empty() {
        return Some(Ok(MirrorsSnapshot { mirrors: Vec::new(), health: Vec::new() }));
    }
    let client = viewer.client();
    drop(viewer);
    let query = async {
        let all = mirrors::describe_mirrors(&client?)
            .await
            .map_err(|error| CliError::new(format!("no controller answers: {error}")))?;
        let health = all.iter().map(MirrorHealth::of).collect();
        Ok(MirrorsSnapshot { health, mirrors: all.into_iter().map(summarize).collect() })
    };
    Some(query.await)
}

fn summarize(mut mirror: MirrorView) -> MirrorSummary {
    let topic_count = mirror.topics.len();
    let copied_group_count = mirror.copied_groups.len();
    let moved_group_count = mirror.moved_groups.len();
    // The notes already describe the findings.
    mirror.findings.clear();
    mirror.copied_groups.truncate(NAMED_MAX);
    mirror.moved_groups.truncate(NAMED_MAX);
    mirror.topics.sort_by_key(|topic| Reverse((topic.source_grown > 0 || topic.missed > 0, topic.state)));
    mirror.topics.truncate(TOPICS_MAX);
    for topic in &mut mirror.topics {
        topic.partitions.retain(|it| it.stop.is_some() || it.failure.is_some() || it.missed > 0);
        topic.partitions.sort_by_key(|partition| Reverse(partition.state));
        topic.partitions.truncate(NAMED_MAX);
    }
    MirrorSummary { mirror, topic_count, copied_group_count, moved_group_count }
}

#[derive(Debug)]
pub(super) struct Mirrors {
    all: Subscription<Result<MirrorsSnapshot, CliError>>,
    viewer: Arc<Viewer>,
}

impl Mirrors {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self { all: viewer.mirrors.subscribe(), viewer }
    }
}

impl View for Mirrors {
    type Update = MirrorsSnapshot;

    async fn next(&mut self) -> Result<MirrorsSnapshot, CliError> {
        let all = next(&mut self.all).await.ok_or_else(super::node_stopping)?;
        self.viewer.require(Operation::Describe, Resource::CLUSTER)?;
        all.as_ref().clone()
    }
}
