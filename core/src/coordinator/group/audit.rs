//! The audit of oracle O24: compares the groups in memory with those that a reload from the log would produce,
//! and checks that all required timers are armed.
//!
//! The comparison of each group type destructures its struct without `..`, so a new field does not compile
//! until its author has decided whether it must survive a failover.

use std::fmt::Debug;

use super::GroupTimer;
use super::classic::ClassicGroup;
use super::groups::{Group, Groups};

/// Compares the `live` groups with the groups `reloaded` from the log, and checks their timers. The error
/// describes the first discrepancy.
pub(super) fn groups(
    held: &Groups,
    reloaded: &Groups,
    is_armed: &dyn Fn(&GroupTimer) -> bool,
) -> Result<(), String> {
    let mut needed = vec![GroupTimer::OffsetExpiry];
    for (group_id, group) in held.iter() {
        let compared = match group {
            Group::Classic(group) => {
                needed.extend(group.deadlines());
                group.compare(reloaded.get(group_id).unwrap_or(&ClassicGroup::new(group_id)))
            }
            Group::Assigned(group) => {
                needed.extend(group.deadlines());
                group.compare(reloaded.get(group_id).unwrap_or(&Default::default()))
            }
            Group::Share(group) => {
                needed.extend(group.member_ids().map(|member_id| session(group_id, member_id)));
                group.compare(reloaded.get(group_id).unwrap_or(&Default::default()))
            }
        };
        compared.map_err(|what| format!("group {group_id}: {what}"))?;
    }
    if let Some((group_id, _)) = reloaded.iter().find(|(id, _)| held.iter().all(|(held, _)| held != *id)) {
        return Err(format!("group {group_id} is gone, and a reload would bring it back"));
    }
    match needed.iter().find(|timer| !is_armed(timer)) {
        Some(timer) => Err(format!("no deadline is armed for {timer:?}")),
        None => Ok(()),
    }
}

pub(super) fn session(group_id: &str, member_id: &str) -> GroupTimer {
    GroupTimer::Session { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
}

/// Returns an error that describes the difference if the live and the reloaded value of the field `name`
/// differ.
pub(super) fn same<T: PartialEq + Debug>(name: &str, held: &T, reloaded: &T) -> Result<(), String> {
    if held == reloaded {
        return Ok(());
    }
    Err(format!("{name} is {held:?}, and a reload would give {reloaded:?}"))
}
