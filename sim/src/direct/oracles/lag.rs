//! Oracle O47: a group's reported lag equals the number of records that its members would still receive. A
//! consumer group resumes at its committed offset, and a share group from the state that its coordinator has
//! persisted.

use crate::direct::node::cell::SimPartitionCell;
use crate::direct::run::MAIN_TOPIC;
use crate::direct::world::SimWorld;
use crate::shared::check::sharing::count_acquirable_records;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::share_state::{ShareStateCoordinator, collect_progress};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::replica::{ConsumerFetchParams, Isolation};
use highwater_core::share::BacklogOffsets;
use highwater_protocol::ErrorCode;

/// The number of imaginary records added after a partition's end when a share group's lag is checked. Without
/// them, little backlog would remain at the end of a run.
const EXTRA_RECORDS: i64 = 100;

/// Checks that the reported lag of every consumer group and share group whose coordinator is loaded equals the
/// number of records that its members would still receive (O47). For consumer groups, checks only the
/// partitions of `MAIN_TOPIC`.
pub(crate) fn check_all_groups(world: &SimWorld) -> Result<(), String> {
    for cell in world.nodes.iter().flat_map(|node| node.cells()) {
        let coordinators = cell.core().coordinators();
        let groups = coordinators.get::<GroupCoordinator>().and_then(|shard| shard.durable());
        for (group, topics) in groups.into_iter().flat_map(|groups| &groups.offsets) {
            for (index, committed) in topics.get(MAIN_TOPIC).into_iter().flatten() {
                check_lag(world, group, main_partition(world, *index), |leader| {
                    let backlog = BacklogOffsets::starting_at(Offset(committed.offset));
                    let (start, end) = readable_range(leader);
                    // A new leader may start with a high watermark inside a batch.
                    leader.log().prefix_hash_at(end)?;
                    Some((
                        backlog.count_within(start, end),
                        count_remaining_records(leader, Offset(committed.offset))?,
                    ))
                })?;
            }
        }
        let states = coordinators.get::<ShareStateCoordinator>().and_then(|shard| shard.durable());
        for (key, persisted) in collect_progress(states.into_iter().flatten(), &world.env.oracle_state.image)
        {
            let Some(state) = persisted.state() else { continue };
            check_lag(world, &key.group_id, Some(key.partition), |leader| {
                let (start, end) = readable_range(leader);
                leader.log().prefix_hash_at(end)?;
                let local_start = leader.replica().local_start();
                let cold = world
                    .env
                    .oracle_state
                    .committed_history(key.partition)?
                    .batches_in_range(start, local_start);
                let cold = cold
                    .iter()
                    .map(|batch| &batch.header)
                    .filter(|header| header.next_offset() <= local_start);
                let stored = leader.log().read(local_start, end, usize::MAX);
                let headers = cold.chain(stored.iter().map(|stored| stored.header()));
                let batches = headers.map(|header| (header.base_offset, header.next_offset().plus(-1)));
                let extra = (end, end.plus(EXTRA_RECORDS - 1));
                let reported = state.backlog().count_within(start, end.plus(EXTRA_RECORDS));
                Some((reported, count_acquirable_records(&state, start, batches.chain([extra]).collect())))
            })?;
        }
    }
    Ok(())
}

/// Checks that a group's reported lag in one partition equals the number of records that a reader would
/// receive. `lag` computes both from the leader's replica, or returns `None` if they cannot be compared yet, as
/// on a new leader. Passes if the partition has no leader.
fn check_lag(
    world: &SimWorld,
    group: &str,
    partition: Option<TopicPartition>,
    lag: impl Fn(&SimPartitionCell) -> Option<(i64, i64)>,
) -> Result<(), String> {
    let Some(leader) = partition.and_then(|id| current_leader(world, id)) else { return Ok(()) };
    match lag(leader) {
        Some((reported, actual)) if reported != actual => {
            let name = world.env.oracle_state.name_of(leader.id());
            Err(format!(
                "{name}: the lag of {group} is {reported}, but a reader would receive {actual} records"
            ))
        }
        _ => Ok(()),
    }
}

fn main_partition(world: &SimWorld, index: PartitionIndex) -> Option<TopicPartition> {
    let mut partitions = world.env.oracle_state.partitions_of(MAIN_TOPIC).map(|(id, _)| *id);
    partitions.find(|id| id.partition == index)
}

fn current_leader(world: &SimWorld, id: TopicPartition) -> Option<&SimPartitionCell> {
    let epoch = world.env.oracle_state.partition(id)?.state.as_ref()?.leader_epoch;
    let mut cells = world.nodes.iter().filter_map(|node| node.cell(id));
    cells.find(|cell| cell.replica().leader_epoch() == Some(epoch))
}

fn readable_range(leader: &SimPartitionCell) -> (Offset, Offset) {
    (leader.replica().log_start(), leader.replica().high_watermark())
}

/// Counts the records that a consumer would read from `offset` to the high watermark. Returns `None` if a read
/// fails.
fn count_remaining_records(leader: &SimPartitionCell, mut offset: Offset) -> Option<i64> {
    let mut records = 0;
    loop {
        if leader.replica().cold_pointer(offset).is_some() {
            // O72 checks that the object store has each of these offsets.
            records += leader.replica().local_start().0 - offset.0;
            offset = leader.replica().local_start();
        }
        let from = ConsumerFetchParams {
            offset,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            isolation: Isolation::ReadUncommitted,
            allow_follower: false,
        };
        match leader.read(from, ReadLimit { bytes_max: usize::MAX, at_least_one_batch: true }) {
            Ok(fetched) if !fetched.records.is_empty() => {
                for header in fetched.records.iter().map(|stored| stored.header()) {
                    records += header.next_offset().0 - header.base_offset.max(offset).0;
                    offset = header.next_offset();
                }
            }
            Err(ErrorCode::OffsetOutOfRange) if offset < leader.replica().log_start() => {
                offset = leader.replica().log_start();
            }
            Err(code) if code != ErrorCode::OffsetOutOfRange => return None,
            _ => return Some(records),
        }
    }
}
