//! Ranks lagging groups by the growth of their lag. A group that was abandoned years ago has the highest lag but needs
//! no attention, unlike a group that has just started to fall behind.

use super::groups::Groups;
use highwater_core::sorted::SortedMap;
use highwater_operations::groups::list::ListedGroup;
use serde::Serialize;
use std::collections::VecDeque;

/// The window over which the growth of lag is measured.
const SPAN_MS: i64 = 60_000;
/// Minimum interval between samples.
const STEP_MS: i64 = 5_000;
/// Growth below this threshold counts as normal fluctuation.
const NOISE_SECONDS: f64 = 1.0;
/// Maximum number of groups to display.
const SHOWN_MAX: usize = 5;

/// A group's lag at one point in time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    timestamp: i64,
    records: i64,
    seconds: Option<f64>,
}

/// The last minute's lag samples of each group with members.
#[derive(Clone, Debug, Default)]
pub(super) struct Trends(SortedMap<String, VecDeque<Sample>>);

/// The groups that are behind.
#[derive(Debug, Default, Serialize)]
pub(super) struct LaggingGroups {
    late_groups: Vec<LaggingGroup>,
    /// The number of additional lagging groups with members.
    more_late_groups: usize,
    /// The number of lagging groups without members.
    left_groups: usize,
    /// False while the groups cannot be listed. An empty list means nothing then.
    has_groups_look: bool,
}

#[derive(Debug, PartialEq, Serialize)]
struct LaggingGroup {
    group: String,
    /// `null` if the lag is currently unknown.
    lag: Option<i64>,
    lag_seconds: Option<f64>,
    /// The growth of the lag in the last minute, or since sampling started.
    more_records: Option<i64>,
    more_seconds: Option<f64>,
}

pub(super) fn has_members(group: &ListedGroup) -> bool {
    !["empty", "dead"].iter().any(|state| group.state.eq_ignore_ascii_case(state))
}

impl Trends {
    /// Samples the current lag of each group with members.
    pub(super) fn record(&mut self, now: i64, groups: &[ListedGroup]) {
        let mut before = std::mem::take(&mut self.0);
        for group in groups.iter().filter(|group| has_members(group)) {
            let Some(records) = group.lag else { continue };
            let mut samples = before.remove(&group.group).unwrap_or_default();
            if samples.back().is_none_or(|last| now - last.timestamp >= STEP_MS) {
                samples.push_back(Sample { timestamp: now, records, seconds: group.lag_seconds });
            }
            // Retain one sample that is about as old as the window.
            while samples.get(1).is_some_and(|next| now - next.timestamp >= SPAN_MS) {
                samples.pop_front();
            }
            self.0.insert(group.group.clone(), samples);
        }
    }

    /// Copies one group's samples from `from`.
    pub(super) fn copy(&mut self, from: &Self, group: &str) {
        self.0.extend(from.0.get(group).map(|samples| (group.to_owned(), samples.clone())));
    }

    fn late(&self, group: &ListedGroup) -> LaggingGroup {
        let before = self.0.get(&group.group).and_then(VecDeque::front);
        LaggingGroup {
            group: group.group.clone(),
            lag: group.lag,
            lag_seconds: group.lag.and(group.lag_seconds),
            more_records: before.zip(group.lag).map(|(before, records)| records - before.records),
            more_seconds: before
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
        let share =
            |more: f64, all: f64, noise: f64| if more < noise { 0.0 } else { more / (all + 10.0 * noise) };
        match (self.more_seconds, self.lag_seconds) {
            (Some(more), Some(all)) => share(more, all, NOISE_SECONDS),
            _ => share(self.more_records.unwrap_or(0) as f64, self.lag.unwrap_or(0) as f64, 10.0),
        }
    }
}

impl LaggingGroups {
    pub(super) fn of(groups: &Groups) -> Self {
        // The lag is unknown for a group that has not committed yet.
        let is_late = |group: &&ListedGroup| group.lag.is_none_or(|lag| lag > 0);
        let (active, abandoned): (Vec<_>, Vec<_>) =
            groups.groups.iter().filter(is_late).partition(|group| has_members(group));
        let mut late: Vec<_> = active.into_iter().map(|group| groups.trends.late(group)).collect();
        late.sort_by(|a, b| {
            let seconds = |group: &LaggingGroup| group.lag_seconds.unwrap_or(0.0);
            let urgency = b.urgency().total_cmp(&a.urgency());
            urgency.then(seconds(b).total_cmp(&seconds(a))).then(b.lag.cmp(&a.lag))
        });
        let more_late_groups = late.len().saturating_sub(SHOWN_MAX);
        late.truncate(SHOWN_MAX);
        let left_groups = abandoned.into_iter().filter(|group| group.lag.is_some()).count();
        Self { late_groups: late, more_late_groups, left_groups, has_groups_look: groups.trouble.is_none() }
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

    fn names(late: &LaggingGroups) -> Vec<&str> {
        late.late_groups.iter().map(|group| group.group.as_str()).collect()
    }

    #[test]
    fn the_one_that_falls_behind_now_comes_first() {
        let mut groups = Groups::default();
        // Every two seconds for two minutes.
        for second in (0..=120).step_by(2) {
            let passed = f64::from(second);
            let behind = |lag, seconds| (Some(lag), Some(seconds));
            let new = i64::from((second - 90).max(0));
            let each = [
                ("left-long-ago", "Empty", behind(9_000_000, 1e8 + passed)),
                ("stuck-for-weeks", "Stable", behind(5_000_000, 2e6 + passed)),
                ("well", "Stable", behind(i64::from(second % 5) + 1, 0.3)),
                ("slow", "Stable", behind(10_000 + 50 * i64::from(second), 300.0 + passed / 4.0)),
                ("new", "Stable", behind(100 * new, new as f64)),
                ("caught-up", "Stable", behind(0, 0.0)),
                ("unknown", "Stable", (None, None)),
            ];
            let each = each.map(|(name, state, (lag, seconds))| group(name, state, lag, seconds));
            groups.trends.record(i64::from(second) * 1000, &each);
            groups.groups = each.into();
        }
        let late = LaggingGroups::of(&groups);
        assert_eq!(names(&late), ["new", "slow", "stuck-for-weeks", "well", "unknown"]);
        assert_eq!((late.more_late_groups, late.left_groups), (0, 1));
        let more = |at: usize| late.late_groups[at].more_seconds.map(f64::round);
        assert_eq!((more(0), more(1), more(4)), (Some(30.0), Some(15.0), None));
        assert_eq!(late.late_groups[4].lag, None, "what is not known is not 0");
    }
}
