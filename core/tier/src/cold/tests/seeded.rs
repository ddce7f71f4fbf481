//! Randomised test that compares every kind of cold read with an untiered model log, under tight memory limits
//! and store faults.

use super::*;
use highwater_core::replica::AbortedBatches;

const SEEDS: u64 = 150;
const READERS: usize = 8;
const STEPS_WITH_FAULTS: usize = 400;

struct TestRng(u64);

impl TestRng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn chunk(&mut self, time: i64) -> Vec<BatchSpec> {
        let batch = |rng: &mut Self| BatchSpec {
            gap: rng.pick(&[0, 0, 0, 7]),
            times: (0..=rng.below(3)).map(|_| time + rng.below(60) as i64).collect(),
            value_bytes: rng.pick(&[1, 1, 30, 900]),
            is_aborted: rng.below(4) == 0,
        };
        (0..self.pick(&[0, 1, 3, 10, 10, 40])).map(|_| batch(self)).collect()
    }
}

enum ReadQuery {
    Read(ColdReadRange),
    FirstAtOrAfter(Timestamp, TimeSearch),
    MaxTimestamp(TimeSearch),
}

struct TestReader {
    log: usize,
    query: ReadQuery,
    /// The offset or timestamp that the reader's pending read searches for. While it is set, the reader sleeps
    /// until reads of its partition complete.
    pending_goal: Option<ColdReadGoal>,
    /// The reader's last result, which holds its block's memory like a response that has not been sent yet.
    unsent_response: Option<ColdBatches>,
}

fn new_reader(rng: &mut TestRng, host: &TestHost) -> TestReader {
    let log = rng.below(host.logs.len());
    let ColdLog { start, end, .. } = host.logs[log].log();
    let offset = start.plus(rng.below((end.0 - start.0) as usize) as i64);
    let query = match rng.below(5) {
        0 => ReadQuery::FirstAtOrAfter(Timestamp(rng.below(300) as i64), TimeSearch::default()),
        1 => ReadQuery::MaxTimestamp(TimeSearch::default()),
        _ => ReadQuery::Read(ColdReadRange {
            offset,
            until: offset.plus(rng.pick(&[1, 20, 1000])),
            offsets_max: rng.pick(&[1, 10, usize::MAX]),
            isolation: rng.pick(&[Isolation::ReadCommitted, Isolation::ReadUncommitted]),
            limit: ReadLimit {
                bytes_max: rng.pick(&[0, 300, 5000, 1 << 20]),
                at_least_one_batch: rng.below(3) > 0,
            },
        }),
    };
    TestReader { log, query, pending_goal: None, unsent_response: None }
}

fn check_batches(model: &ModelLog, range: &ColdReadRange, actual: &ColdBatches, block_bytes: usize) {
    let first = model.batches.partition_point(|(header, _)| header.next_offset() <= range.offset);
    let counted_from = model.batches[first].0.base_offset.max(range.offset);
    let mut bytes = 0;
    let allowed = model.batches[first..].iter().take_while(|(header, batch)| {
        let is_first_batch_exempt = bytes == 0 && range.limit.at_least_one_batch;
        bytes += batch.len();
        let is_within_offset_limit =
            ((header.base_offset.0 - counted_from.0).max(0) as usize) < range.offsets_max;
        header.base_offset < range.until
            && is_within_offset_limit
            && (bytes <= range.limit.bytes_max || is_first_batch_exempt)
    });
    let allowed: Vec<_> = allowed.cloned().collect();
    let returned: Vec<_> = complete_batches(actual.bytes.clone()).collect();
    assert!(allowed.starts_with(&returned) && returned.is_empty() == allowed.is_empty(), "{range:?}");
    assert_eq!(returned.iter().map(|(_, batch)| batch.len()).sum::<usize>(), actual.bytes.len());
    assert!(actual.block_bytes <= block_bytes || returned.len() == 1);
    let is_listed_as_aborted = |batch: &BatchHeader, aborted: &[AbortedTxn]| {
        let attributes = batch.attributes.transactional();
        let batch = BatchHeader { producer_id: ProducerId(batch.base_offset.0), attributes, ..*batch };
        AbortedBatches::from_transactions(aborted).contains(&batch)
    };
    for (batch, _) in &returned {
        let is_skipped =
            range.isolation == Isolation::ReadCommitted && is_listed_as_aborted(batch, &model.aborted);
        assert_eq!(is_listed_as_aborted(batch, &actual.aborted), is_skipped, "{batch:?}");
    }
}

fn first_at_or_after(model: &ModelLog, time: Timestamp) -> Option<(Offset, Timestamp)> {
    model.records.iter().copied().find(|record| record.0 >= model.start && record.1 >= time)
}

/// Runs the reader's query once and, if it returns a result, compares the result with the model.
fn query_and_check(host: &mut TestHost, reader: &mut TestReader) -> Result<(), ColdReadError> {
    let (now, model) = (host.now, &host.logs[reader.log]);
    let log = model.log();
    let find = |goal| host.reads.find(now, &log, goal);
    let (actual, expected) = match &mut reader.query {
        ReadQuery::Read(range) => {
            let lost = model.lost.iter().find(|lost| lost.contains(&range.offset));
            match host.reads.read(now, &log, range) {
                Err(ColdReadError::Lost { next }) => assert_eq!(Some(next), lost.map(|lost| lost.end)),
                read => {
                    let batches = reader.unsent_response.insert(read?);
                    assert_eq!(lost, None);
                    check_batches(model, range, batches, host.block_bytes.max(host.small_chunk_bytes));
                }
            }
            return Ok(());
        }
        ReadQuery::FirstAtOrAfter(time, search) => {
            (search.first_at_or_after(&log, *time, find)?, first_at_or_after(model, *time))
        }
        ReadQuery::MaxTimestamp(search) => {
            let retained = model.records.iter().filter(|(offset, _)| *offset >= model.start);
            let largest = retained.map(|(_, timestamp)| *timestamp).max();
            (
                search.max_timestamp_record(&log, Timestamp::NONE, find)?,
                largest.and_then(|time| first_at_or_after(model, time)),
            )
        }
    };
    assert_eq!(actual.map(|record| (record.offset, record.timestamp)), expected);
    Ok(())
}

/// Wakes all readers whose partitions have completed reads, and then runs the query of the reader at `index`
/// unless that reader is still waiting. Returns whether the query succeeded.
fn step_reader(host: &mut TestHost, readers: &mut [TestReader], index: usize) -> bool {
    for partition in host.completed_partitions.drain(..) {
        let woken = readers.iter_mut().filter(|reader| reader.log == partition.partition.0 as usize);
        woken.for_each(|reader| reader.pending_goal = None);
    }
    let reader = &mut readers[index];
    reader.unsent_response = None;
    if let Some(goal) = reader.pending_goal {
        assert!(
            host.reads.is_waiting(host.logs[reader.log].partition, goal),
            "a reader missed the wakeup for its completed read"
        );
        return false;
    }
    let result = query_and_check(host, reader);
    host.drain_effects();
    if let Err(ColdReadError::Pending(goal)) = result {
        reader.pending_goal = Some(goal);
    }
    result.is_ok()
}

fn run(seed: u64) -> usize {
    let mut rng = TestRng(seed);
    let limits = ColdSettings {
        block_bytes: rng.pick(&[0, 1000, 1 << 20]),
        memory_bytes: rng.pick(&[100, 3000, 20_000, 1 << 20]),
        gets_max: rng.pick(&[1, 2, 10]),
        bytes_per_second: rng.pick(&[None, None, Some(200_000)]),
    };
    let mut host = TestHost::new(limits, 3, rng.pick(&[300, 2000, 30_000]));
    for log in 0..3 {
        for chunk_index in 0..=rng.below(14) as i64 {
            let time = rng.pick(&[chunk_index * 15, chunk_index * 15, 200 - chunk_index * 15]);
            host.upload(log, &rng.chunk(time));
        }
        host.logs[log].start = Offset(rng.below(host.logs[log].pointer.end.0 as usize) as i64 / 2);
    }
    let mut readers: Vec<TestReader> = (0..READERS).map(|_| new_reader(&mut rng, &host)).collect();
    let mut completed = 0;
    for _ in 0..STEPS_WITH_FAULTS {
        match rng.below(40) {
            0 => host.upload(rng.below(3), &rng.chunk(240)),
            1 => {
                host.reads.remove_partition(host.now, host.logs[rng.below(3)].partition);
                host.drain_effects();
            }
            2..6 => host.advance_time(Duration::from_millis(rng.pick(&[1, 20, 600]))),
            6..20 if !host.in_flight.is_empty() => {
                let fault = rng.pick(&[StoreFault::Unavailable, StoreFault::BitFlip, StoreFault::Truncated]);
                let fault = if rng.below(6) == 0 { fault } else { StoreFault::None };
                host.respond(rng.below(host.in_flight.len()), fault);
            }
            _ => {
                let index = rng.below(READERS);
                if step_reader(&mut host, &mut readers, index) {
                    completed += 1;
                    let unsent_response = readers[index].unsent_response.take();
                    readers[index] = TestReader { unsent_response, ..new_reader(&mut rng, &host) };
                }
            }
        }
        assert!(host.in_flight.len() <= limits.gets_max);
    }
    // Once the faults stop, every read completes and all memory is released.
    let mut unfinished: Vec<usize> = (0..READERS).collect();
    for round in 0.. {
        unfinished.retain(|index| !step_reader(&mut host, &mut readers, *index));
        readers.iter_mut().for_each(|reader| reader.unsent_response = None);
        host.respond_to_all();
        if unfinished.is_empty() {
            break;
        }
        assert!(round < 400, "readers {unfinished:?} make no progress");
        host.advance_time(Duration::from_millis(100));
    }
    for _ in 0..20 {
        host.advance_time(Duration::from_secs(50));
        host.respond_to_all();
    }
    assert_eq!((host.reads.stats().memory_bytes, host.reads.next_timeout()), (0, None));
    completed
}

#[test]
fn cold_reads_match_an_untiered_log_despite_faults() {
    let completed: usize = (0..SEEDS)
        .map(|seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed} fails")))
        .sum();
    assert!(completed > 2000, "only {completed} queries completed while faults were injected");
}
