//! Oracles for the group coordinator: log replay, committed offsets and partition assignments (O20 to O25).

use crate::whole::history::{GroupPosition, OffsetRegister, RunHistory, UncheckedCommit};
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::coordinator::CoordinatorLogEntry;
use highwater_core::coordinator::hosted::decode_log_entries;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::DescribedGroup;

/// O24: checks that the durable state of the coordinators that `partition` hosts equals a replay of their log,
/// and that their internal invariants hold. Passes while a coordinator is still loading.
pub fn check_state_matches_replay(partition: &Partition) -> Result<(), String> {
    let compared = partition.inspect_coordinators(|coordinators, log| {
        coordinators.audit()?;
        if coordinators.is_empty() { Ok(()) } else { coordinators.compare_with_log(&read_records(log)?) }
    });
    // Another check reports a partition whose lock is poisoned.
    compared.unwrap_or(Ok(()))
}

fn read_records(log: &Log) -> Result<Vec<CoordinatorLogEntry>, String> {
    let mut entries = Vec::new();
    for located in log.batches_from(log.log_start()) {
        let base_offset = located.map_err(|e| e.to_string())?.header.base_offset;
        let bytes = log.read_batch(base_offset).map_err(|e| e.to_string())?;
        let bytes = bytes.ok_or("a listed batch is missing")?;
        entries.extend(decode_log_entries(&bytes.into(), base_offset).map_err(|e| e.to_string())?.0);
    }
    Ok(entries)
}

/// O20: checks that the fetched committed offset `read` is valid. It must be the last commit acknowledged
/// before the fetch, a higher offset up to the last commit acknowledged during the fetch, or a commit with an
/// unknown outcome. A negative `read` means no offset, which is valid only before the first acknowledged
/// commit. `at_request` and `now` are the commit history when the fetch was sent and when it completed.
pub fn check_committed_offset(
    name: &str,
    at_request: &OffsetRegister,
    now: &OffsetRegister,
    read: i64,
) -> Result<(), String> {
    let read_option = (read >= 0).then_some(read);
    let is_last = read_option == at_request.acked;
    let is_newer = read_option.is_some_and(|read| now.acked.is_some_and(|acked| read <= acked))
        && read_option >= at_request.acked;
    let is_unknown = at_request.unknown.contains(&read) || now.unknown.contains(&read);
    if is_last || is_newer || is_unknown {
        return Ok(());
    }
    Err(format!("{name}: committed offset {read} is read after {:?} was acknowledged", at_request.acked))
}

/// O22: records `member` as the owner of `partitions`, and checks that no partition has two owners in one
/// generation of the group.
pub fn check_one_owner_per_partition(
    history: &mut RunHistory,
    group: &str,
    generation: i32,
    member: &str,
    partitions: &[i32],
) -> Result<(), String> {
    let owners = history.owners.entry((group.to_owned(), generation)).or_default();
    for partition in partitions {
        let owner = owners.entry(*partition).or_insert_with(|| member.to_owned());
        if owner != member {
            return Err(format!("{group}, generation {generation}: {partition} has {owner} and {member}"));
        }
    }
    Ok(())
}

/// O21: checks that the fetched committed position `read` is not beyond the records delivered to the group's
/// members, and not below a commit that was acknowledged before the fetch was sent. A negative `read` means no
/// position, which is valid only before the first acknowledged commit.
pub fn check_committed_was_delivered(
    name: &str,
    at_request: &GroupPosition,
    now: &GroupPosition,
    read: i64,
) -> Result<(), String> {
    if at_request.acked.is_some_and(|acked| read < acked) {
        return Err(format!("{name}: position {read} is read after {:?} was acknowledged", at_request.acked));
    }
    if read > now.consumed_end {
        return Err(format!(
            "{name}: position {read} is read, but no member consumed beyond {}",
            now.consumed_end
        ));
    }
    Ok(())
}

/// O22: checks that an acknowledged commit was not from a stale generation. `newest_at_send` is the group's
/// newest known generation when the commit was sent.
pub fn check_commit_generation(
    group: &str,
    generation: i32,
    newest_at_send: Option<i32>,
) -> Result<(), String> {
    match newest_at_send.filter(|newest| *newest > generation) {
        Some(newest) => Err(format!(
            "{group}: a commit of generation {generation} was acknowledged, but generation {newest} had already started"
        )),
        None => Ok(()),
    }
}

/// O23: checks that a stable group assigns each partition exactly once. The simulated members encode an
/// assignment as one byte per partition.
pub fn check_stable_group_assignment(group: &DescribedGroup, partitions: i32) -> Result<(), String> {
    let mut assigned: Vec<i32> =
        group.members.iter().flat_map(|m| m.member_assignment.iter().map(|p| i32::from(*p))).collect();
    assigned.sort_unstable();
    if assigned != (0..partitions).collect::<Vec<_>>() {
        return Err(format!(
            "{}: the stable group assigns {assigned:?} of {partitions} partitions",
            group.group_id
        ));
    }
    Ok(())
}

/// O25: checks that the broker that acknowledged a group's commit led the coordinator's partition, in the
/// leader epoch that was current when the request was sent or in a later epoch. `leaders` maps each observed
/// epoch to its leader; any broker may have led an unobserved epoch.
pub fn check_commit_coordinator(
    commit: UncheckedCommit,
    leaders: &SortedMap<i32, i32>,
) -> Result<(), String> {
    let UncheckedCommit { partition, broker, epoch_at_send } = commit;
    let newest = leaders.last_key_value().map_or(epoch_at_send, |(epoch, _)| *epoch);
    let mut epochs = epoch_at_send..=newest;
    if epochs.any(|epoch| leaders.get(&epoch).is_none_or(|leader| *leader == broker)) {
        return Ok(());
    }
    Err(format!(
        "broker {broker} acknowledged a commit for coordinator {partition} after epoch {epoch_at_send} had started; \
         leaders are {leaders:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_protocol::messages::DescribedGroupMember;

    #[test]
    fn regressed_or_undelivered_position_is_detected() {
        let position = |acked, consumed_end| GroupPosition { acked, consumed_end };
        let check = |at_request, now, read| check_committed_was_delivered("g", &at_request, &now, read);
        assert!(check(position(None, 0), position(None, 0), -1).is_ok());
        assert!(check(position(Some(5), 5), position(Some(8), 9), 5).is_ok());
        assert!(check(position(Some(5), 5), position(Some(8), 9), 9).is_ok());
        assert!(check(position(Some(5), 5), position(Some(5), 5), 4).is_err(), "the position regressed");
        assert!(check(position(Some(5), 5), position(Some(5), 5), -1).is_err(), "the position disappeared");
        assert!(check(position(Some(5), 5), position(Some(5), 5), 6).is_err(), "never delivered");
    }

    #[test]
    fn commit_from_stale_generation_is_detected() {
        assert!(check_commit_generation("g", 3, None).is_ok());
        assert!(check_commit_generation("g", 3, Some(3)).is_ok());
        assert!(check_commit_generation("g", 3, Some(4)).is_err());
    }

    #[test]
    fn unassigned_or_doubly_assigned_partition_is_detected() {
        let group = |assignments: &[&'static [u8]]| DescribedGroup {
            members: assignments
                .iter()
                .map(|bytes| DescribedGroupMember {
                    member_assignment: bytes::Bytes::from_static(bytes),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        assert!(check_stable_group_assignment(&group(&[&[1], &[0]]), 2).is_ok());
        assert!(check_stable_group_assignment(&group(&[&[1], &[]]), 2).is_err(), "a partition has no owner");
        assert!(
            check_stable_group_assignment(&group(&[&[1, 0], &[0]]), 2).is_err(),
            "a partition has two owners"
        );
    }

    #[test]
    fn response_from_deposed_coordinator_is_detected() {
        let leaders = SortedMap::from([(3, 1), (4, 2), (6, 3)]);
        let check = |broker, epoch_at_send| {
            check_commit_coordinator(UncheckedCommit { partition: 0, broker, epoch_at_send }, &leaders)
        };
        assert!(check(1, 3).is_ok());
        assert!(check(3, 4).is_ok(), "elected while the request was in flight");
        assert!(check(1, 4).is_ok(), "the leader of epoch 5 was not observed");
        assert!(check(2, 6).is_err());
        assert!(check(1, 6).is_err());
    }
}
