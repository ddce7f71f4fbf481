//! Consumer groups: how far each is behind, over time, and one of them in full. The same as `highwater group list` and
//! `highwater group describe` print.

use super::late::{Trends, has_members};
use super::live::View;
use super::may::{self, May};
use super::shared::{Seen, next};
use super::topics::Window;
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

/// How many looks the charts go back: ten minutes.
const HISTORY_MAX: usize = 300;
/// So many groups have a chart; more are listed.
const CHARTED_MAX: usize = 200;

/// All groups at one moment.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) groups: Vec<ListedGroup>,
    /// By group: time in milliseconds, records, seconds.
    history: SortedMap<String, VecDeque<[f64; 3]>>,
    /// Who gets worse.
    pub(super) trends: Trends,
    /// Why they are not as new as they should be.
    pub(super) trouble: Option<String>,
}

impl Groups {
    /// What ListGroups and OffsetFetch would tell this person.
    pub(super) fn seen_by(self: Arc<Self>, viewer: &Viewer) -> Arc<Self> {
        if !viewer.is_restricted() {
            return self;
        }
        let lists_all = viewer.shows_cluster();
        let mut seen =
            Self { trouble: self.trouble.as_deref().map(|why| viewer.shown_trouble(why)), ..Self::default() };
        for whole in &self.groups {
            let name = &whole.group;
            let shows_offsets = viewer.allows(Operation::Describe, Resource::group(name));
            if !shows_offsets && !lists_all {
                continue;
            }
            let mut group = whole.clone();
            group.topics.retain(|lag| shows_offsets && viewer.shows_topic(&lag.topic));
            let lag = group.topics.iter().map(|topic| topic.lag).reduce(Lag::and).unwrap_or(Lag::UNKNOWN);
            group.lag = lag.records;
            group.lag_seconds = lag.seconds;
            // Charts and trends are sums over all topics of a group.
            if shows_offsets && group.topics.len() == whole.topics.len() {
                seen.history.extend(self.history.get(name).map(|points| (name.clone(), points.clone())));
                seen.trends.copy(&self.trends, name);
            }
            seen.groups.push(group);
        }
        Arc::new(seen)
    }
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>, last: Option<Arc<Groups>>) -> Option<Groups> {
    let client = viewer.upgrade()?.client();
    let tell = |error| tracing::debug!(%error, "groups for the web UI");
    let listed = match client {
        Ok(client) => listing(&client, None, tell).await,
        Err(error) => Err(error),
    };
    let mut trends = last.as_deref().map(|last| last.trends.clone()).unwrap_or_default();
    let mut history = last.as_deref().map(|last| last.history.clone()).unwrap_or_default();
    match listed.map_err(|error| error.to_string()) {
        Ok(groups) => {
            trends.note(Clock::wall().0, &groups);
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
            Some(Groups { groups, history, trends, trouble: None })
        }
        Err(why) => {
            let groups = last.map(|last| last.groups.clone()).unwrap_or_default();
            Some(Groups { groups, history, trends, trouble: Some(why) })
        }
    }
}

/// The list: groups with members before others, and the latest first.
#[derive(Debug)]
pub(super) struct GroupList {
    window: Window,
    viewer: Arc<Viewer>,
    groups: Seen<Groups>,
}

#[derive(Serialize)]
pub(super) struct ListLook {
    total: usize,
    from: usize,
    groups: Vec<GroupRow>,
    trouble: Option<String>,
}

#[derive(Serialize)]
struct GroupRow {
    #[serde(flatten)]
    group: ListedGroup,
    history: Vec<[f64; 3]>,
}

/// So many points show in a row.
const ROW_POINTS_MAX: usize = 60;

impl GroupList {
    pub(super) fn new(viewer: &Arc<Viewer>, window: Window) -> Self {
        Self { window, viewer: viewer.clone(), groups: viewer.groups.look() }
    }
}

impl View for GroupList {
    type Look = ListLook;

    async fn next(&mut self) -> Result<ListLook, CliError> {
        let groups = next(&mut self.groups).await.ok_or_else(super::node_stopping)?.seen_by(&self.viewer);
        let shown = |group: &&ListedGroup| {
            self.window.finds(&group.group) && self.window.members.is_none_or(|has| has == has_members(group))
        };
        let mut rows: Vec<_> = groups.groups.iter().filter(shown).collect();
        let lag = |group: &ListedGroup| (group.lag_seconds.unwrap_or(-1.0), group.lag.unwrap_or(-1));
        rows.sort_by(|a, b| {
            // Nobody waits for a group that was left.
            let members = has_members(b).cmp(&has_members(a));
            let (a, b) = (lag(a), lag(b));
            members.then(b.0.total_cmp(&a.0)).then(b.1.cmp(&a.1))
        });
        let total = rows.len();
        let row = |group: &ListedGroup| {
            let points = groups.history.get(&group.group);
            let skipped = points.map_or(0, |points| points.len().saturating_sub(ROW_POINTS_MAX));
            GroupRow {
                group: group.clone(),
                history: points.into_iter().flatten().skip(skipped).copied().collect(),
            }
        };
        Ok(ListLook {
            total,
            from: self.window.from(),
            groups: self.window.of(rows).into_iter().map(row).collect(),
            trouble: groups.trouble.clone(),
        })
    }
}

/// One group in full.
#[derive(Debug)]
pub(super) struct OneGroup {
    name: String,
    viewer: Arc<Viewer>,
    groups: Seen<Groups>,
}

#[derive(Serialize)]
pub(super) struct OneLook {
    #[serde(flatten)]
    group: Group,
    may: May,
    partition_count: usize,
    history: Vec<[f64; 3]>,
}

/// So many partitions of one group are shown.
const PARTITIONS_MAX: usize = 300;

impl OneGroup {
    pub(super) fn new(viewer: &Arc<Viewer>, name: String) -> Self {
        Self { name, viewer: viewer.clone(), groups: viewer.groups.look() }
    }
}

impl View for OneGroup {
    type Look = OneLook;

    async fn next(&mut self) -> Result<OneLook, CliError> {
        let groups = next(&mut self.groups).await.ok_or_else(super::node_stopping)?.seen_by(&self.viewer);
        self.viewer.require(Operation::Describe, Resource::group(&self.name))?;
        let client = self.viewer.client()?;
        let mut group = describe(&client, &self.name).await?;
        let partition_count = group.keep_latest(PARTITIONS_MAX);
        let history = groups.history.get(&self.name).into_iter().flatten().copied().collect();
        Ok(OneLook { group, may: may::on_group(&self.viewer, &self.name), partition_count, history })
    }
}
