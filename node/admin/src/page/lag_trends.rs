//! Ranks lagging groups by the growth of their lag. A group that was abandoned years ago has the highest lag but needs
//! no attention, unlike a group that has just started to fall behind.

use super::groups::Groups;
use highwater_core::sorted::SortedMap;
use highwater_operations::groups::list::{ListedGroup, TopicLag};
use serde::Serialize;
use std::collections::VecDeque;

/// The window over which the growth of lag is measured.
const WINDOW_MS: i64 = 60_000;
/// Minimum interval between samples.
const SAMPLE_INTERVAL_MS: i64 = 5_000;
/// A lag that has not grown counts as steady only after it has been sampled for this long.
const MEASUREMENT_MS_MIN: i64 = 30_000;
/// Growth below this threshold counts as normal fluctuation.
const NOISE_SECONDS: f64 = 1.0;
/// Maximum number of groups to display.
const DISPLAYED_MAX: usize = 5;

/// A group's lag at one point in time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    timestamp: i64,
    records: i64,
    seconds: Option<f64>,
}

/// The last minute's lag samples of each group.
#[derive(Clone, Debug, Default)]
pub(super) struct Trends(SortedMap<String, VecDeque<Sample>>);

/// The groups that are behind, most urgent first. Omits those that have no members and whose lag does not grow.
#[derive(Debug, Default, Serialize)]
pub(super) struct LaggingGroups {
    #[serde(rename = "late_groups")]
    pub(super) groups: Vec<LaggingGroup>,
    /// The number of groups that [`Self::truncate`] has removed.
    #[serde(rename = "more_late_groups")]
    truncated_count: usize,
    /// The number of lagging groups that have no members and whose lag does not grow.
    #[serde(rename = "idle_groups")]
    idle_count: usize,
    /// The number of lagging groups that have no members, whether or not their lag grows.
    #[serde(rename = "left_groups")]
    memberless_count: usize,
    /// False while the groups cannot be listed. An empty list means nothing then.
    #[serde(rename = "has_groups_look")]
    pub(super) is_current: bool,
}

#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct LaggingGroup {
    pub(super) group: String,
    pub(super) has_members: bool,
    /// Whether the group has committed offsets. If so, an unknown lag means that a leader did not respond.
    pub(super) has_offsets: bool,
    /// `null` if the lag is currently unknown.
    pub(super) lag: Option<i64>,
    pub(super) lag_seconds: Option<f64>,
    pub(super) is_growing: bool,
    /// Whether sampling has started too recently to rule out growth.
    #[serde(skip)]
    pub(super) is_measuring: bool,
    /// The growth of the lag in the last minute, or since sampling started.
    #[serde(rename = "more_records")]
    pub(super) growth_records: Option<i64>,
    #[serde(rename = "more_seconds")]
    pub(super) growth_seconds: Option<f64>,
}

pub(super) fn has_members(group: &ListedGroup) -> bool {
    !["empty", "dead"].iter().any(|state| group.state.eq_ignore_ascii_case(state))
}

impl Trends {
    /// Samples the current lag of each group.
    pub(super) fn record(&mut self, now: i64, groups: &[ListedGroup]) {
        let mut before = std::mem::take(&mut self.0);
        for group in groups {
            let Some(records) = group.lag else { continue };
            let mut samples = before.remove(&group.group).unwrap_or_default();
            // Samples from an earlier visit of the web UI do not describe the last minute.
            samples.retain(|sample| now - sample.timestamp < 2 * WINDOW_MS);
            if samples.back().is_none_or(|last| now - last.timestamp >= SAMPLE_INTERVAL_MS) {
                samples.push_back(Sample { timestamp: now, records, seconds: group.lag_seconds });
            }
            // Retain one sample that is about as old as the window.
            while samples.get(1).is_some_and(|next| now - next.timestamp >= WINDOW_MS) {
                samples.pop_front();
            }
            self.0.insert(group.group.clone(), samples);
        }
    }

    /// Copies one group's samples from `from`.
    pub(super) fn copy(&mut self, from: &Self, group: &str) {
        self.0.extend(from.0.get(group).map(|samples| (group.to_owned(), samples.clone())));
    }

    fn describe(&self, group: &ListedGroup, has_recent_records: impl Fn(&str) -> bool) -> LaggingGroup {
        let before = self.0.get(&group.group).and_then(VecDeque::front);
        let latest = self.0.get(&group.group).and_then(VecDeque::back);
        let sampled_ms = before.zip(latest).map_or(0, |(before, latest)| latest.timestamp - before.timestamp);
        let growth_records = before.zip(group.lag).map(|(before, records)| records - before.records);
        // Sampling starts only when a view opens. Until it shows a change, new records that no member reads are
        // the evidence of growth.
        let is_unread = |topic: &TopicLag| topic.lag.records > Some(0) && has_recent_records(&topic.topic);
        let is_growing = match growth_records {
            None | Some(0) => !has_members(group) && group.topics.iter().any(is_unread),
            Some(records) => records > 0,
        };
        LaggingGroup {
            group: group.group.clone(),
            has_members: has_members(group),
            has_offsets: !group.topics.is_empty(),
            lag: group.lag,
            lag_seconds: group.lag.and(group.lag_seconds),
            is_growing,
            is_measuring: sampled_ms < MEASUREMENT_MS_MIN,
            growth_records,
            growth_seconds: before
                .and_then(|before| before.seconds)
                .zip(group.lag_seconds)
                .map(|(before, now)| now - before),
        }
    }
}

impl LaggingGroup {
    /// Returns the fraction of the lag that is recent. Absolute growth would not distinguish a group that stalled weeks
    /// ago from one that has just stalled.
    fn urgency(&self) -> f64 {
        let share = |growth: f64, all: f64, noise: f64| {
            if growth < noise { 0.0 } else { growth / (all + 10.0 * noise) }
        };
        match (self.growth_seconds, self.lag_seconds) {
            (Some(growth), Some(all)) => share(growth, all, NOISE_SECONDS),
            _ => share(self.growth_records.unwrap_or(0) as f64, self.lag.unwrap_or(0) as f64, 10.0),
        }
    }
}

impl LaggingGroups {
    /// `has_recent_records` tests whether a topic has received records within the last minute.
    pub(super) fn of(groups: &Groups, has_recent_records: impl Fn(&str) -> bool) -> Self {
        // The lag is unknown for a group that has not committed yet.
        let behind = groups.groups.iter().filter(|group| group.lag.is_none_or(|lag| lag > 0));
        let (mut lagging, idle): (Vec<_>, Vec<_>) = behind
            .map(|group| groups.trends.describe(group, &has_recent_records))
            .partition(|group| group.has_members || group.is_growing);
        lagging.sort_by(|a, b| {
            let seconds = |group: &LaggingGroup| group.lag_seconds.unwrap_or(0.0);
            let urgency = b.urgency().total_cmp(&a.urgency());
            urgency.then(seconds(b).total_cmp(&seconds(a))).then(b.lag.cmp(&a.lag))
        });
        let idle_count = idle.iter().filter(|group| group.lag.is_some()).count();
        let memberless_count =
            groups.groups.iter().filter(|group| !has_members(group) && group.lag > Some(0)).count();
        Self {
            groups: lagging,
            truncated_count: 0,
            idle_count,
            memberless_count,
            is_current: groups.refresh_error.is_none(),
        }
    }

    /// Keeps only as many groups as the Overview displays.
    pub(super) fn truncate(&mut self) {
        self.truncated_count = self.groups.len().saturating_sub(DISPLAYED_MAX);
        self.groups.truncate(DISPLAYED_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str, state: &str, lag: Option<i64>, lag_seconds: Option<f64>) -> ListedGroup {
        ListedGroup {
            group: name.to_owned(),
            state: state.to_owned(),
            group_type: "classic".to_owned(),
            protocol_type: "consumer".to_owned(),
            coordinator: 1,
            lag,
            lag_seconds,
            topics: Vec::new(),
        }
    }

    fn names(lagging: &LaggingGroups) -> Vec<&str> {
        lagging.groups.iter().map(|group| group.group.as_str()).collect()
    }

    #[test]
    fn a_group_without_members_is_listed_while_its_lag_grows() {
        let mut crashed = group("crashed", "Empty", Some(10), Some(20.0));
        let lag = highwater_operations::groups::lag::Lag::new(10, Some(20_000));
        crashed.topics.push(TopicLag { topic: "orders".to_owned(), lag });
        let mut groups = Groups::default();
        groups.groups.push(crashed);
        groups.trends.record(0, &groups.groups);
        assert!(LaggingGroups::of(&groups, |_| false).groups.is_empty());
        assert_eq!(names(&LaggingGroups::of(&groups, |topic| topic == "orders")), ["crashed"]);
        groups.groups[0].lag = Some(11);
        let lagging = LaggingGroups::of(&groups, |_| false);
        assert_eq!(names(&lagging), ["crashed"]);
        assert_eq!((lagging.idle_count, lagging.memberless_count), (0, 1));
    }

    #[test]
    fn recent_lag_growth_ranks_first() {
        let mut groups = Groups::default();
        // Every two seconds for two minutes.
        for second in (0..=120).step_by(2) {
            let elapsed = f64::from(second);
            let behind = |lag, seconds| (Some(lag), Some(seconds));
            let new = i64::from((second - 90).max(0));
            let each = [
                ("left-long-ago", "Empty", behind(9_000_000, 1e8 + elapsed)),
                ("stuck-for-weeks", "Stable", behind(5_000_000, 2e6 + elapsed)),
                ("well", "Stable", behind(i64::from(second % 5) + 1, 0.3)),
                ("slow", "Stable", behind(10_000 + 50 * i64::from(second), 300.0 + elapsed / 4.0)),
                ("new", "Stable", behind(100 * new, new as f64)),
                ("caught-up", "Stable", behind(0, 0.0)),
                ("unknown", "Stable", (None, None)),
            ];
            let each = each.map(|(name, state, (lag, seconds))| group(name, state, lag, seconds));
            groups.trends.record(i64::from(second) * 1000, &each);
            groups.groups = each.into();
        }
        let lagging = LaggingGroups::of(&groups, |_| false);
        assert_eq!(names(&lagging), ["new", "slow", "stuck-for-weeks", "well", "unknown"]);
        assert_eq!((lagging.truncated_count, lagging.idle_count), (0, 1));
        let growth = |at: usize| lagging.groups[at].growth_seconds.map(f64::round);
        assert_eq!((growth(0), growth(1), growth(4)), (Some(30.0), Some(15.0), None));
        assert_eq!(lagging.groups[4].lag, None, "an unknown lag is not reported as 0");
    }
}
