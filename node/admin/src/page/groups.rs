//! The group list with each group's lag history, and the details of one group. The data matches `highwater group list`
//! and `highwater group describe`.

use super::lag_trends::{Trends, has_members};
use super::live::View;
use super::permissions::{self, AllowedActions};
use super::shared::{Subscription, next};
use super::topics::{ListQuery, Sort};
use super::viewer::Viewer;
use highwater_broker::runtime::clock::Clock;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::groups::describe::{Group, describe};
use highwater_operations::groups::lag::Lag;
use highwater_operations::groups::list::{ListedGroup, listing};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// Maximum number of points in a chart, which covers ten minutes.
const HISTORY_MAX: usize = 300;
/// Maximum number of groups with a chart. The list includes the other groups without one.
const CHARTED_MAX: usize = 200;

/// All groups at one moment.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) groups: Vec<ListedGroup>,
    /// By group: time in milliseconds, records, seconds.
    history: SortedMap<String, VecDeque<[f64; 3]>>,
    /// Recent samples that show whose lag is growing.
    pub(super) trends: Trends,
    /// The error of the last refresh. If it is set, `groups` is stale.
    pub(super) refresh_error: Option<String>,
}

impl Groups {
    /// Filters the snapshot to the data that ListGroups and OffsetFetch would return to this user.
    pub(super) fn filtered_for(self: Arc<Self>, viewer: &Viewer) -> Arc<Self> {
        if !viewer.is_restricted() {
            return self;
        }
        let can_list_all = viewer.can_describe_cluster();
        let mut filtered = Self {
            refresh_error: self.refresh_error.as_deref().map(|reason| viewer.redact_error(reason)),
            ..Self::default()
        };
        for unfiltered in &self.groups {
            let name = &unfiltered.group;
            let can_see_offsets = viewer.allows(Operation::Describe, Resource::group(name));
            if !can_see_offsets && !can_list_all {
                continue;
            }
            let mut group = unfiltered.clone();
            group.topics.retain(|lag| can_see_offsets && viewer.can_describe_topic(&lag.topic));
            let lag = group.topics.iter().map(|topic| topic.lag).reduce(Lag::and).unwrap_or(Lag::UNKNOWN);
            group.lag = lag.records;
            group.lag_seconds = lag.seconds;
            // Charts and trends are sums over all topics of a group.
            if can_see_offsets && group.topics.len() == unfiltered.topics.len() {
                filtered.history.extend(self.history.get(name).map(|points| (name.clone(), points.clone())));
                filtered.trends.copy(&self.trends, name);
            }
            filtered.groups.push(group);
        }
        Arc::new(filtered)
    }
}

/// Takes the next snapshot. Returns `None` once the node has stopped.
pub(super) async fn take_snapshot(viewer: Weak<Viewer>, last: Option<Arc<Groups>>) -> Option<Groups> {
    let client = viewer.upgrade()?.client();
    let log_error = |error| tracing::debug!(%error, "groups for the web UI");
    let listed = match client {
        Ok(client) => listing(&client, None, log_error).await,
        Err(error) => Err(error),
    };
    let mut trends = last.as_deref().map(|last| last.trends.clone()).unwrap_or_default();
    let mut history = last.as_deref().map(|last| last.history.clone()).unwrap_or_default();
    match listed.map_err(|error| error.to_string()) {
        Ok(groups) => {
            trends.record(Clock::wall().0, &groups);
            let now = Clock::wall().0 as f64;
            history.retain(|name, _| groups.binary_search_by(|group| group.group.cmp(name)).is_ok());
            for group in &groups {
                let Some(lag) = group.lag else { continue };
                if history.len() >= CHARTED_MAX && !history.contains_key(&group.group) {
                    continue;
                }
                let points = history.entry(group.group.clone()).or_default();
                points.push_back([now, lag as f64, group.lag_seconds.unwrap_or(0.0)]);
                if points.len() > HISTORY_MAX {
                    points.pop_front();
                }
            }
            Some(Groups { groups, history, trends, refresh_error: None })
        }
        Err(reason) => {
            let groups = last.map(|last| last.groups.clone()).unwrap_or_default();
            Some(Groups { groups, history, trends, refresh_error: Some(reason) })
        }
    }
}

/// The group list. By default, sorts groups with members first, then by descending lag.
#[derive(Debug)]
pub(super) struct GroupList {
    window: ListQuery,
    viewer: Arc<Viewer>,
    groups: Subscription<Groups>,
}

#[derive(Serialize)]
pub(super) struct GroupListResponse {
    total: usize,
    from: usize,
    groups: Vec<GroupRow>,
    #[serde(rename = "trouble")]
    refresh_error: Option<String>,
}

#[derive(Serialize)]
struct GroupRow {
    #[serde(flatten)]
    group: ListedGroup,
    history: Vec<[f64; 3]>,
}

/// Maximum number of points in a row's chart.
const ROW_POINTS_MAX: usize = 60;

impl GroupList {
    pub(super) fn new(viewer: &Arc<Viewer>, window: ListQuery) -> Self {
        Self { window, viewer: viewer.clone(), groups: viewer.groups.subscribe() }
    }
}

impl View for GroupList {
    type Update = GroupListResponse;

    async fn next(&mut self) -> Result<GroupListResponse, CliError> {
        let groups =
            next(&mut self.groups).await.ok_or_else(super::node_stopping)?.filtered_for(&self.viewer);
        let is_selected = |group: &&ListedGroup| {
            self.window.matches_name(&group.group)
                && self.window.members.is_none_or(|has| has == has_members(group))
        };
        let mut rows: Vec<_> = groups.groups.iter().filter(is_selected).collect();
        let seconds = |group: &ListedGroup| group.lag_seconds.unwrap_or(-1.0);
        let by_lag =
            |a: &ListedGroup, b: &ListedGroup| seconds(b).total_cmp(&seconds(a)).then(b.lag.cmp(&a.lag));
        match self.window.sort {
            Some(Sort::Name) => {}
            Some(Sort::State) => rows.sort_by_key(|group| &group.state),
            Some(Sort::Lag) => rows.sort_by_key(|group| std::cmp::Reverse(group.lag)),
            Some(Sort::LagSeconds) => rows.sort_by(|a, b| by_lag(a, b)),
            // Abandoned groups have the highest lag, and would otherwise fill the first page.
            _ => rows.sort_by(|a, b| has_members(b).cmp(&has_members(a)).then(by_lag(a, b))),
        }
        let total = rows.len();
        let row = |group: &ListedGroup| {
            let points = groups.history.get(&group.group);
            let skipped = points.map_or(0, |points| points.len().saturating_sub(ROW_POINTS_MAX));
            GroupRow {
                group: group.clone(),
                history: points.into_iter().flatten().skip(skipped).copied().collect(),
            }
        };
        Ok(GroupListResponse {
            total,
            from: self.window.from(),
            groups: self.window.select(rows).into_iter().map(row).collect(),
            refresh_error: groups.refresh_error.clone(),
        })
    }
}

/// The detail view of one group.
#[derive(Debug)]
pub(super) struct GroupDetail {
    name: String,
    viewer: Arc<Viewer>,
    groups: Subscription<Groups>,
}

#[derive(Serialize)]
pub(super) struct GroupResponse {
    #[serde(flatten)]
    group: Group,
    #[serde(rename = "may")]
    allowed_actions: AllowedActions,
    partition_count: usize,
    history: Vec<[f64; 3]>,
}

/// Maximum number of partitions in a group's detail view.
const PARTITIONS_MAX: usize = 300;

impl GroupDetail {
    pub(super) fn new(viewer: &Arc<Viewer>, name: String) -> Self {
        Self { name, viewer: viewer.clone(), groups: viewer.groups.subscribe() }
    }
}

impl View for GroupDetail {
    type Update = GroupResponse;

    async fn next(&mut self) -> Result<GroupResponse, CliError> {
        let groups =
            next(&mut self.groups).await.ok_or_else(super::node_stopping)?.filtered_for(&self.viewer);
        self.viewer.require(Operation::Describe, Resource::group(&self.name))?;
        let client = self.viewer.client()?;
        let mut group = describe(&client, &self.name).await?;
        let partition_count = group.retain_most_lagging(PARTITIONS_MAX);
        let history = groups.history.get(&self.name).into_iter().flatten().copied().collect();
        Ok(GroupResponse {
            group,
            allowed_actions: permissions::on_group(&self.viewer, &self.name),
            partition_count,
            history,
        })
    }
}
