//! Checks oracle O24 for groups: the groups in memory must match those that a reload from the log would
//! produce, and all required timers must be armed.
//!
//! The comparison of each group type destructures its struct without `..`, so a new field does not compile
//! until its author has decided whether it must survive a failover.

use std::fmt::Debug;

use super::GroupTimer;
use super::classic::ClassicGroup;
use super::groups::{Group, GroupTable};

/// Checks that the `live` groups in memory match the groups `reloaded` from the log, and that every timer that
/// they need is armed. The error describes the first discrepancy.
pub(super) fn audit_groups(
    live: &GroupTable,
    reloaded: &GroupTable,
    is_armed: &dyn Fn(&GroupTimer) -> bool,
) -> Result<(), String> {
    let mut required_timers = vec![GroupTimer::OffsetExpiry];
    for (group_id, group) in live.iter() {
        let comparison = match group {
            Group::Classic(group) => {
                required_timers.extend(group.required_timers());
                group.compare(reloaded.get(group_id).unwrap_or(&ClassicGroup::new(group_id)))
            }
            Group::Assigned(group) => {
                required_timers.extend(group.required_timers());
                group.compare(reloaded.get(group_id).unwrap_or(&Default::default()))
            }
            Group::Share(group) => {
                required_timers
                    .extend(group.member_ids().map(|member_id| session_timer(group_id, member_id)));
                group.compare(reloaded.get(group_id).unwrap_or(&Default::default()))
            }
        };
        comparison.map_err(|difference| format!("group {group_id}: {difference}"))?;
    }
    if let Some((group_id, _)) = reloaded.iter().find(|(id, _)| live.iter().all(|(live, _)| live != *id)) {
        return Err(format!("group {group_id} is gone, and a reload would bring it back"));
    }
    match required_timers.iter().find(|timer| !is_armed(timer)) {
        Some(timer) => Err(format!("no deadline is armed for {timer:?}")),
        None => Ok(()),
    }
}

pub(super) fn session_timer(group_id: &str, member_id: &str) -> GroupTimer {
    GroupTimer::Session { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
}

/// Compares a field's value in memory (`live`) with its value after a reload from the log. If they differ, the
/// error shows both values under the label `name`.
pub(super) fn check_equal<T: PartialEq + Debug>(name: &str, live: &T, reloaded: &T) -> Result<(), String> {
    if live == reloaded {
        return Ok(());
    }
    Err(format!("{name} is {live:?}, and a reload would give {reloaded:?}"))
}
