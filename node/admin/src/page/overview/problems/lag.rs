//! Consumer groups, mirrors and uploads that fall behind.

use super::Severity::{Critical, Info, Unknown, Warning};
use super::{Kind, Link, Problem, UploadLag};
use crate::page::lag_trends::LaggingGroup;
use crate::page::mirrors::MirrorHealth;
use highwater_operations::groups::lag::duration;
use highwater_operations::mirrors::State;
use highwater_operations::words::count;

/// The lag of a healthy group grows between two commits, which Kafka Connect makes only once a minute.
const GROWING_LAG_SECONDS_MAX: f64 = 70.0;
/// A consumer that assigns its own partitions is not a member, and commits every five seconds by default.
const MEMBERLESS_LAG_SECONDS_MAX: f64 = 10.0;
const STEADY_LAG_SECONDS_MAX: f64 = 600.0;
const MIRROR_LAG_MS_MAX: i64 = 60_000;
const UPLOAD_LAG_SECONDS_MAX: f64 = 1800.0;

pub(super) fn group(group: &LaggingGroup) -> Option<Problem> {
    let name = &group.group;
    let problem = |severity, state| {
        Problem::new(severity, Kind::ConsumerLag, Link::Group(name.clone()), format!("Group {name} {state}"))
    };
    let Some(records) = group.lag else {
        return group.has_offsets.then(|| problem(Unknown, "has an unknown lag"));
    };
    let is_growing_beyond =
        |limit| group.is_growing && group.lag_seconds.is_none_or(|seconds| seconds > limit);
    let depends_on_growth = group
        .lag_seconds
        .is_none_or(|seconds| seconds > GROWING_LAG_SECONDS_MAX && seconds <= STEADY_LAG_SECONDS_MAX);
    let problem = if !group.has_members && is_growing_beyond(MEMBERLESS_LAG_SECONDS_MAX) {
        let state = if group.growth_records.is_some_and(i64::is_positive) {
            "has no members, and its lag is growing"
        } else {
            "has no members, and recent records are unread"
        };
        problem(Warning, state)
            .with_remedy("Start its consumers, or delete the group if it is no longer used.")
    } else if is_growing_beyond(GROWING_LAG_SECONDS_MAX) {
        problem(Warning, "is falling behind")
    } else if group.is_measuring && depends_on_growth {
        problem(Unknown, "is behind; measuring whether its lag grows")
    } else if group.lag_seconds? <= STEADY_LAG_SECONDS_MAX {
        return None;
    } else if group.growth_records.is_some_and(i64::is_negative) {
        problem(Info, "is catching up")
    } else {
        problem(Warning, "is far behind")
    };
    let records = count(records.unsigned_abs(), "record", "records");
    Some(problem.with_detail(match group.lag_seconds {
        Some(_) => {
            format!("Its oldest unprocessed record has waited {}.", duration(group.lag_seconds))
        }
        None => format!("Its lag is {records}."),
    }))
}

/// Returns the worst problem of a mirror. The Mirrors view shows all of them.
pub(super) fn mirror(mirror: &MirrorHealth) -> Option<Problem> {
    let problem = |severity, state: &str| {
        Problem::new(severity, Kind::Mirror, Link::Mirrors, format!("Mirror {} {state}", mirror.name))
    };
    Some(match mirror.state {
        _ if mirror.has_missed_records => problem(Critical, "has missed records of its source"),
        State::Stopped => problem(Critical, "has stopped copying some partitions"),
        State::Promoted | State::FailedOver => return None,
        _ if mirror.is_source_failing => problem(Warning, "cannot read its source"),
        State::Waiting => problem(Warning, "cannot copy some partitions at present"),
        _ if mirror.has_differences => problem(Warning, "differs from its source"),
        State::Unknown => problem(Unknown, "has partitions in an unknown state"),
        State::Paused => problem(Info, "is paused"),
        State::Copying | State::Starting | State::Promoting | State::FailingOver => {
            let lag_ms = mirror.lag_ms.filter(|lag_ms| *lag_ms > MIRROR_LAG_MS_MAX)?;
            problem(Warning, &format!("is {} behind its source", duration(Some(lag_ms as f64 / 1000.0))))
        }
    })
}

pub(super) fn upload(lag: &UploadLag<'_>) -> Option<Problem> {
    (lag.seconds > UPLOAD_LAG_SECONDS_MAX).then(|| {
        let title = format!("Uploads of topic {} are {} behind", lag.topic, duration(Some(lag.seconds)));
        Problem::new(Warning, Kind::Backup, Link::Topic(lag.topic.to_owned()), title)
            .with_remedy("`highwater backup status` shows what a restore would lose.")
    })
}
