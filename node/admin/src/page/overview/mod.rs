//! The Overview: problems, throughput, nodes and lagging groups.
//!
//! This module collects the data and removes what the user may not see. [`problems`] then judges the remainder.

mod nodes;
mod problems;

use super::cluster::Snapshot;
use super::groups::Groups;
use super::health::REPORT_AGE_MAX;
use super::history::ChartRow;
use super::lag_trends::LaggingGroups;
use super::live::{self, View};
use super::mirrors::MirrorsSnapshot;
use super::partition_counts::PartitionCounts;
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use crate::Admin;
use axum::http::HeaderMap;
use highwater_core::metadata::ConfigResource;
use highwater_net_tcp::contain_task;
use highwater_operations::CliError;
use highwater_operations::health::HealthSummary;
use nodes::NodeRow;
use problems::{Observations, Problem, Source, UploadLag};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long the first update of a stream waits for slow sources. Later updates deliver the rest.
const STREAM_WAIT_MAX: Duration = Duration::from_millis(300);
/// The same for a plain request, which gets only one update.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(2);
/// The number of snapshots that the charts show at full resolution, after the history's coarser samples.
const LIVE_ROWS_MAX: usize = 30;

#[derive(Debug)]
pub(super) struct Overview {
    viewer: Arc<Viewer>,
    cluster: Subscription<Snapshot>,
    groups: Subscription<Groups>,
    mirrors: Subscription<Result<MirrorsSnapshot, CliError>>,
    health: Subscription<HealthSummary>,
    /// `None` after the first update.
    initial_wait: Option<Duration>,
    live_rows: VecDeque<ChartRow>,
}

#[derive(Serialize)]
pub(super) struct OverviewResponse {
    cluster_id: String,
    version: &'static str,
    /// The node that serves this web UI.
    node: i32,
    controller: Option<i32>,
    /// The time since the last contact with a controller, if the metadata is stale. The data about other nodes is then
    /// at least that old, and values that may have changed are `null` or `unknown`.
    stale_seconds: Option<f64>,
    problems: Vec<Problem>,
    nodes: Vec<NodeRow>,
    /// Excludes internal topics.
    topics: usize,
    /// Includes the partitions of internal topics.
    partitions: usize,
    internal_partitions: usize,
    under_replicated: Option<usize>,
    offline: Option<usize>,
    records_per_second: f64,
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    history: Vec<ChartRow>,
    #[serde(flatten)]
    lagging: LaggingGroups,
}

impl View for Overview {
    type Update = OverviewResponse;

    async fn next(&mut self) -> Result<OverviewResponse, CliError> {
        if let Some(wait_max) = self.initial_wait.take() {
            // A source that misses the deadline appears as pending.
            let _ = timeout(wait_max, self.wait_for_sources()).await;
        }
        // A large cluster's snapshot is refreshed rarely, and must not delay a new health report.
        let has_snapshot = self.cluster.borrow().is_some();
        tokio::select! {
            biased;
            _ = next(&mut self.cluster) => {}
            Some(_) = next(&mut self.health), if has_snapshot => {}
        }
        let cluster = self.cluster.borrow().clone().ok_or_else(super::node_stopping)?;
        self.build_response(&cluster)
    }
}

impl Overview {
    pub(super) fn new(admin: Admin, viewer: Arc<Viewer>, headers: &HeaderMap) -> Self {
        Self {
            cluster: viewer.cluster.subscribe(),
            groups: viewer.groups.subscribe(),
            mirrors: viewer.mirrors.subscribe(),
            health: subscribe_to_health(admin, viewer.clone()),
            viewer,
            initial_wait: Some(if live::accepts_events(headers) {
                STREAM_WAIT_MAX
            } else {
                REQUEST_WAIT_MAX
            }),
            live_rows: VecDeque::new(),
        }
    }

    async fn wait_for_sources(&mut self) {
        next(&mut self.groups).await;
        if self.viewer.can_describe_cluster() {
            next(&mut self.mirrors).await;
            next(&mut self.health).await;
        }
    }

    fn build_response(&mut self, cluster: &Snapshot) -> Result<OverviewResponse, CliError> {
        let history = self.chart_rows(cluster);
        let [_, records, produced, fetched] = history.last().copied().unwrap_or_default();
        let viewer = &self.viewer;
        let can_describe_cluster = viewer.can_describe_cluster();
        let counts = if viewer.is_restricted() {
            Arc::new(PartitionCounts::of(&cluster.image, |topic| viewer.can_describe_topic(topic)))
        } else {
            cluster.partition_counts.clone()
        };
        let nodes = if can_describe_cluster {
            nodes::detailed_rows(cluster, &counts)
        } else {
            nodes::public_rows(cluster, &counts)
        };
        let lagging = self.lagging_groups(cluster);
        let problems = self.problems(cluster, &counts, &nodes, lagging.as_ref());
        let mut lagging = lagging.unwrap_or_default();
        lagging.truncate();
        let is_current = cluster.stale.is_none();
        Ok(OverviewResponse {
            cluster_id: cluster.image.cluster_id().unwrap_or_default().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            node: viewer.node()?.id().0,
            controller: cluster.controller.map(|id| id.0),
            stale_seconds: cluster.stale_seconds(),
            problems,
            nodes,
            topics: counts.topics,
            partitions: counts.partitions,
            internal_partitions: counts.internal_partitions,
            under_replicated: is_current.then_some(counts.under_replicated),
            offline: is_current.then_some(counts.offline),
            records_per_second: records.unwrap_or(0.0),
            produced_bytes_per_second: can_describe_cluster.then_some(produced.unwrap_or(0.0)),
            fetched_bytes_per_second: can_describe_cluster.then_some(fetched.unwrap_or(0.0)),
            history,
            lagging,
        })
    }

    fn problems(
        &self,
        cluster: &Snapshot,
        counts: &PartitionCounts,
        nodes: &[NodeRow],
        lagging: Option<&LaggingGroups>,
    ) -> Vec<Problem> {
        let health = self.health.borrow().clone();
        let mirrors = self.mirrors.borrow().clone();
        let mut observations = Observations {
            has_controller: cluster.controller.is_some(),
            stale_seconds: cluster.stale_seconds(),
            offline_partitions: counts.offline,
            under_replicated_partitions: counts.under_replicated,
            nodes,
            groups: match lagging {
                Some(lagging) if lagging.is_current => Source::Available(&lagging.groups),
                Some(_) => Source::Failed,
                None => Source::Pending,
            },
            health: Source::Forbidden,
            mirrors: Source::Forbidden,
            upload_lags: Vec::new(),
        };
        if self.viewer.can_describe_cluster() {
            observations.health = health.as_deref().map_or(Source::Pending, Source::Available);
            observations.mirrors = match mirrors.as_deref() {
                Some(Ok(mirrors)) => Source::Available(&mirrors.health),
                Some(Err(_)) => Source::Failed,
                None => Source::Pending,
            };
            observations.upload_lags = self.upload_lags(cluster);
        }
        problems::find(&observations)
    }

    /// Omits the topics whose uploads an operator has paused.
    fn upload_lags<'a>(&self, cluster: &'a Snapshot) -> Vec<UploadLag<'a>> {
        let is_paused = |id| {
            let settings = cluster.image.config(&ConfigResource::Topic(id));
            settings
                .get("remote.log.copy.disable")
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        };
        let lags = cluster.topic_stats.iter().filter(|(id, _)| !is_paused(**id)).filter_map(|(id, stats)| {
            let seconds =
                stats.tiers.values().filter_map(|tiers| tiers.upload_lag_seconds).reduce(f64::max)?;
            Some(UploadLag { topic: &cluster.image.topic_by_id(*id)?.name, seconds })
        });
        lags.filter(|lag| self.viewer.can_describe_topic(lag.topic)).collect()
    }

    fn lagging_groups(&self, cluster: &Snapshot) -> Option<LaggingGroups> {
        let groups = self.groups.borrow().clone()?.filtered_for(&self.viewer);
        let history = self.viewer.history.lock();
        Some(LaggingGroups::of(&groups, |name| {
            cluster.image.topic(name).is_some_and(|topic| history.has_recent_records(topic.id))
        }))
    }

    /// Returns the node's history, followed by the snapshots that this view has received.
    fn chart_rows(&mut self, cluster: &Snapshot) -> Vec<ChartRow> {
        let viewer = &self.viewer;
        let is_visible = |id| {
            cluster
                .image
                .topic_by_id(id)
                .is_some_and(|topic| !topic.is_internal() && viewer.can_describe_topic(&topic.name))
        };
        let mut live_row = cluster.throughput.map(|point| {
            [
                point.timestamp as f64,
                point.records_per_second,
                point.produced_bytes_per_second,
                point.fetched_bytes_per_second,
            ]
            .map(Some)
        });
        let mut rows = if viewer.can_describe_cluster() {
            viewer.history.lock().cluster_rows()
        } else {
            let visible = cluster.topic_stats.iter().filter(|(id, _)| is_visible(**id));
            let records = visible.fold(0.0, |sum, (_, stats)| sum + stats.records_per_second);
            live_row = live_row.map(|[time, ..]| [time, Some(records), None, None]);
            viewer.history.lock().topic_rows(is_visible)
        };
        if live_row.as_ref() != self.live_rows.back() {
            self.live_rows.extend(live_row);
        }
        if self.live_rows.len() > LIVE_ROWS_MAX {
            self.live_rows.pop_front();
        }
        if let Some([live_since, ..]) = self.live_rows.front() {
            rows.retain(|[time, ..]| time < live_since);
        }
        rows.extend(&self.live_rows);
        // Rounding halves the size of each update.
        rows.iter_mut().flatten().flatten().for_each(|value| *value = (*value * 100.0).round() / 100.0);
        rows
    }
}

/// Filters the node's shared health report for one user, until the subscription is dropped. A collection can take
/// seconds while nodes are down, so the view does not wait for it.
fn subscribe_to_health(admin: Admin, viewer: Arc<Viewer>) -> Subscription<HealthSummary> {
    let (sender, subscription) = watch::channel(None);
    tokio::spawn(contain_task("a view of the web UI", async move {
        while !sender.is_closed() {
            if viewer.can_describe_cluster() {
                let summary =
                    admin.health_summary(REPORT_AGE_MAX, |topic| viewer.can_describe_topic(topic)).await;
                sender.send_replace(Some(Arc::new(summary)));
            }
            sleep(REPORT_AGE_MAX).await;
        }
    }));
    subscription
}
