//! Oracle O70: consumers receive the same responses with and without an object store. On each node, test
//! queries (probes) read the local leaders at random offsets and search them by random timestamps. Each result
//! is compared with the history of committed batches.

use super::tiers;
use crate::direct::env::SimEnv;
use crate::direct::message::FetchedPartition;
use crate::direct::node::cell::{PartitionCells, SimPartitionCell};
use crate::direct::node::tiering::ColdReader;
use crate::direct::queue::{SECOND, SimTime};
use crate::shared::tier::ChunkHistory;
use highwater_core::batch::{BatchContent, TransactionMarker};
use highwater_core::cell::RecordSource;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::{AbortedTxn, ConsumerFetchParams, Isolation};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdLog, ColdReadError, TimeSearch};

/// How long a test query of tiered records (a probe) waits for the object store before it is dropped.
const PROBE_TIMEOUT: SimTime = 2 * SECOND;

/// A read or timestamp search that the oracles run on a leader to test its tiered records.
#[derive(Clone, Copy, Debug)]
enum ProbeQuery {
    Read(ConsumerFetchParams, ReadLimit),
    /// A search for the first record at or after the timestamp. With `None`, a search for the record with the
    /// largest timestamp.
    Search(Option<Timestamp>, TimeSearch),
}

/// A test query of one partition's tiered records, which is retried until it completes or its deadline passes.
#[derive(Debug)]
struct ColdReadProbe {
    partition: TopicPartition,
    reader: ColdReader,
    query: ProbeQuery,
    deadline: SimTime,
}

/// The test queries of tiered records (probes) that are waiting for the object store on one node.
#[derive(Debug, Default)]
pub(crate) struct PendingProbes {
    probes: Vec<ColdReadProbe>,
    started_count: u32,
}

impl PendingProbes {
    /// Drops expired test queries (probes), and sometimes starts a new read or timestamp search on a random
    /// local leader that has records only in the object store.
    pub(crate) fn maybe_start(&mut self, env: &mut SimEnv, cells: &mut PartitionCells) {
        self.probes.retain(|probe| env.now < probe.deadline);
        let has_cold_part = |cell: &&mut SimPartitionCell| {
            let replica = cell.replica();
            replica.leader_epoch().is_some() && replica.log_start() < replica.local_start()
        };
        let mut leaders: Vec<_> = cells.values_mut().filter(has_cold_part).collect();
        let wall = env.true_clock().wall;
        let rng = &mut env.bucket().rng;
        if leaders.is_empty() || !rng.happens(400) {
            return;
        }
        let cell = leaders.swap_remove(rng.below(leaders.len() as u64) as usize);
        let replica = cell.replica();
        let query = match rng.below(8) {
            0 => ProbeQuery::Search(None, TimeSearch::default()),
            1 | 2 => ProbeQuery::Search(Some(wall.minus_ms(rng.below(10_000) as i64)), TimeSearch::default()),
            kind => {
                // Half of the reads are near the start of the local log.
                let (start, local_start) = (replica.log_start().0 as u64, replica.local_start().0 as u64);
                let first = if rng.happens(500) { start } else { local_start.saturating_sub(4).max(start) };
                let offset = Offset(rng.within(first, local_start + 4) as i64).min(replica.high_watermark());
                let isolation = if kind == 3 { Isolation::ReadUncommitted } else { Isolation::ReadCommitted };
                let limit = ReadLimit { bytes_max: *rng.pick(&[1, 400, 10_000]), at_least_one_batch: true };
                ProbeQuery::Read(
                    ConsumerFetchParams { offset, isolation, ..ConsumerFetchParams::default() },
                    limit,
                )
            }
        };
        tiers::check_leader(&mut env.oracle_state, cell);
        self.started_count += 1;
        let reader = ColdReader::Probe(self.started_count);
        let mut probe =
            ColdReadProbe { partition: cell.id(), reader, query, deadline: env.now + PROBE_TIMEOUT };
        if probe.poll(env, cell) {
            self.probes.push(probe);
        }
    }

    /// Retries the pending test queries (probes) of a partition after the object store has responded to one of
    /// its reads.
    pub(crate) fn resume(&mut self, env: &mut SimEnv, cell: &mut SimPartitionCell) {
        self.probes.retain_mut(|probe| probe.partition != cell.id() || probe.poll(env, cell));
    }
}

impl ColdReadProbe {
    /// Runs the test query on the leader, and checks the result against the committed batches (O70). Returns
    /// `true` if the query must wait for the object store, and `false` if it is finished or the replica no
    /// longer leads.
    fn poll(&mut self, env: &mut SimEnv, cell: &mut SimPartitionCell) -> bool {
        if cell.replica().leader_epoch().is_none() {
            return false;
        }
        let verdict = match &mut self.query {
            ProbeQuery::Read(from, limit) => match cell.fetch_with_aborted(env, self.reader, *from, *limit) {
                Ok((read, _)) if read.source == RecordSource::StorePending => return true,
                Ok((read, aborted)) => env
                    .oracle_state
                    .committed_history(cell.id())
                    .map(|history| check_read(history, *from, &read, aborted)),
                Err(ErrorCode::OffsetOutOfRange) if from.offset >= cell.replica().log_start() => env
                    .oracle_state
                    .committed_history(cell.id())
                    .map(|_| Err(format!("offset {} is out of range", from.offset))),
                Err(_) => None,
            },
            ProbeQuery::Search(time, search) => {
                let Some((log, tier)) = ColdLog::from_replica(cell.replica()).zip(cell.tier.as_ref()) else {
                    return false;
                };
                let now = env.clock().mono;
                let find = |goal| tier.cold.borrow_mut().find(now, &log, goal);
                let local_max_timestamp =
                    cell.log().batches().map(|stored| stored.header().max_timestamp).max();
                let local_max_timestamp = local_max_timestamp.unwrap_or(Timestamp::NONE);
                let found = match *time {
                    Some(time) => search.first_at_or_after(&log, time, find),
                    None => search.max_timestamp_record(&log, local_max_timestamp, find),
                };
                let found = match found {
                    Ok(found) => found.map(|record| record.offset),
                    Err(error) => return matches!(error, ColdReadError::Pending(_)),
                };
                env.totals.tier.cold_searches += u64::from(found.is_some());
                env.oracle_state.committed_history(cell.id()).map(|history| {
                    let cold = history
                        .batches_in_range(log.start, log.end)
                        .iter()
                        .map(|batch| batch.header.max_timestamp);
                    check_search(
                        history,
                        &log,
                        time.unwrap_or_else(|| cold.fold(local_max_timestamp, Timestamp::max)),
                        found,
                    )
                })
            }
        };
        if let Some(Err(description)) = verdict {
            let (name, node) = (env.oracle_state.name_of(cell.id()), env.current_node.broker());
            env.oracle_state.report_violation("O70", format_args!("{name} on node {node}: {description}"));
        }
        false
    }
}

/// Checks that a read returns the committed batches from its offset on, and that a `read_committed` consumer
/// would skip exactly the aborted batches.
fn check_read(
    history: ChunkHistory<'_>,
    from: ConsumerFetchParams,
    read: &FetchedPartition,
    mut aborted: Vec<AbortedTxn>,
) -> Result<(), String> {
    let offset = from.offset;
    // The simulated high watermark checkpoints lag by any number of offsets, so after a restart the high
    // watermark can be inside a batch.
    let ends_in_batch = history
        .batches_from(offset)
        .first()
        .is_some_and(|first| first.header.next_offset() > read.bounds.end);
    let has_batch = offset < read.bounds.end && !ends_in_batch;
    if read.records.is_empty() && has_batch && read.source != RecordSource::StoreFailed {
        return Err(format!(
            "a read at offset {offset} returns nothing, although the log is readable up to {}",
            read.bounds.end
        ));
    }
    let mut committed = history.batches_in_range(offset, read.bounds.end).iter();
    // KIP-98: a listed aborted transaction extends from its first offset to its producer's abort marker.
    let mut aborting = SortedSet::new();
    for batch in read.records.iter().map(|stored| &stored.batch) {
        let header = &batch.header;
        let expected = committed.next().map(|expected| expected.header);
        if expected != Some(*header) {
            return Err(format!("a read at offset {offset} returns {header:?} instead of {expected:?}"));
        }
        let started = aborted.extract_if(.., |aborted| aborted.first_offset <= header.last_offset());
        aborting.extend(started.map(|aborted| aborted.producer_id));
        if matches!(batch.content, BatchContent::Marker(TransactionMarker::Abort, _)) {
            aborting.remove(&header.producer_id);
        }
        let is_transactional = batch.content == BatchContent::Records && header.attributes.is_transactional();
        if is_transactional && from.isolation == Isolation::ReadCommitted {
            let reported = if aborting.contains(&header.producer_id) {
                TransactionMarker::Abort
            } else {
                TransactionMarker::Commit
            };
            let outcome = history.outcome_of(header);
            if outcome != Some(reported) {
                let at = header.base_offset;
                return Err(format!(
                    "a reader from {offset} on sees {reported:?} for offset {at}, but the log has {outcome:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks that a timestamp search in the object store finds the first record at or after `time`. The search may
/// find nothing if that record is beyond the store's end, in the local log.
fn check_search(
    history: ChunkHistory<'_>,
    log: &ColdLog,
    time: Timestamp,
    found: Option<Offset>,
) -> Result<(), String> {
    // All records of a simulated batch have one timestamp.
    let first = history.batches_from(log.start).iter().find(|batch| batch.header.max_timestamp >= time);
    let first = first.map(|batch| batch.header.base_offset.max(log.start));
    let is_beyond_store = found.is_none() && first.is_none_or(|first| first >= log.end);
    if found == first || is_beyond_store {
        return Ok(());
    }
    Err(format!("a search for the time {} finds {found:?} instead of {first:?}", time.0))
}
