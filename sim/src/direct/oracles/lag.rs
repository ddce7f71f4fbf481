//! Oracle O47: a group's reported lag equals the number of records that its members would still receive. A
//! consumer group resumes at its committed offset, and a share group from the state that its coordinator has
//! persisted.

use crate::direct::node::cell::Cell;
use crate::direct::run::TOPIC;
use crate::direct::world::World;
use crate::shared::check::sharing::left_to_members;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::share_state::{ShareStateCoordinator, progress};
use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, PartitionIndex, TopicPartition};
use highwater_core::replica::{FetchFrom, Isolation};
use highwater_core::share::Undone;

/// The number of imaginary records added after a partition's end when a share group's lag is checked. Without
/// them, little backlog would remain at the end of a run.
const MORE: i64 = 100;

/// Checks the lag of every consumer group and share group whose coordinator is loaded (O47).
pub(crate) fn is_what_is_left(world: &World) -> Result<(), String> {
    for cell in world.nodes.iter().flat_map(|node| node.cells()) {
        let coordinators = cell.core().coordinators();
        let groups = coordinators.get::<GroupCoordinator>().and_then(|shard| shard.durable());
        for (group, topics) in groups.into_iter().flat_map(|groups| &groups.offsets) {
            for (index, committed) in topics.get(TOPIC).into_iter().flatten() {
                judge(world, group, partition(world, *index), |leader| {
                    let undone = Undone::from(Offset(committed.offset));
                    let (start, end) = readable(leader);
                    // A new leader may start with a high watermark that lies inside a batch.
                    leader.log().chain_at(end)?;
                    Some((undone.offsets(start, end), left_to_consumer(leader, Offset(committed.offset))?))
                })?;
            }
        }
        let states = coordinators.get::<ShareStateCoordinator>().and_then(|shard| shard.durable());
        for (key, kept) in progress(states.into_iter().flatten(), &world.env.truth.image) {
            let Some(state) = kept.state() else { continue };
            judge(world, &key.group_id, Some(key.partition), |leader| {
                let (start, end) = readable(leader);
                leader.log().chain_at(end)?;
                let local_start = leader.replica().local_start();
                let cold = world.env.truth.ledger(key.partition)?.within(start, local_start);
                let cold = cold
                    .iter()
                    .map(|batch| &batch.header)
                    .filter(|header| header.next_offset() <= local_start);
                let stored = leader.log().read(local_start, end, usize::MAX);
                let headers = cold.chain(stored.iter().map(|stored| stored.header()));
                let batches = headers.map(|header| (header.base_offset, header.next_offset().plus(-1)));
                let more = (end, end.plus(MORE - 1));
                let told = state.undone().offsets(start, end.plus(MORE));
                Some((told, left_to_members(&state, start, batches.chain([more]).collect())))
            })?;
        }
    }
    Ok(())
}

/// Checks a group's lag in one partition. Given the leader's cell, `lag` returns the reported lag and the
/// number of records that a reader would receive, or `None` if they cannot be compared yet, as on a new leader.
fn judge(
    world: &World,
    group: &str,
    partition: Option<TopicPartition>,
    lag: impl Fn(&Cell) -> Option<(i64, i64)>,
) -> Result<(), String> {
    let Some(leader) = partition.and_then(|id| leader(world, id)) else { return Ok(()) };
    match lag(leader) {
        Some((told, got)) if told != got => {
            let name = world.env.truth.name_of(leader.id());
            Err(format!("{name}: the lag of {group} is {told}, but a reader would receive {got} records"))
        }
        _ => Ok(()),
    }
}

fn partition(world: &World, index: PartitionIndex) -> Option<TopicPartition> {
    let mut partitions = world.env.truth.partitions_of(TOPIC).map(|(id, _)| *id);
    partitions.find(|id| id.partition == index)
}

fn leader(world: &World, id: TopicPartition) -> Option<&Cell> {
    let epoch = world.env.truth.partition(id)?.state.as_ref()?.leader_epoch;
    let mut cells = world.nodes.iter().filter_map(|node| node.cell(id));
    cells.find(|cell| cell.replica().leader_epoch() == Some(epoch))
}

fn readable(leader: &Cell) -> (Offset, Offset) {
    (leader.replica().log_start(), leader.replica().high_watermark())
}

/// Counts the records that a consumer would read from `offset` to the high watermark. Returns `None` if a read
/// fails.
fn left_to_consumer(leader: &Cell, mut offset: Offset) -> Option<i64> {
    let mut records = 0;
    loop {
        if leader.replica().cold_pointer(offset).is_some() {
            // O72 checks that the object store has each of these offsets.
            records += leader.replica().local_start().0 - offset.0;
            offset = leader.replica().local_start();
        }
        let from = FetchFrom {
            offset,
            current_leader_epoch: None,
            last_fetched_epoch: None,
            isolation: Isolation::ReadUncommitted,
            from_follower: false,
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
