//! Randomised test that compares every kind of cold read with an untiered model log, under tight memory limits
//! and store faults.

use super::*;
use highwater_core::replica::AbortedBatches;

const SEEDS: u64 = 150;
const READERS: usize = 8;
const STEPS_WITH_FAULTS: usize = 400;

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn piece(&mut self, time: i64) -> Vec<Batch> {
        let batch = |dice: &mut Self| Batch {
            gap: dice.pick(&[0, 0, 0, 7]),
            times: (0..=dice.below(3)).map(|_| time + dice.below(60) as i64).collect(),
            value_bytes: dice.pick(&[1, 1, 30, 900]),
            is_aborted: dice.below(4) == 0,
        };
        (0..self.pick(&[0, 1, 3, 10, 10, 40])).map(|_| batch(self)).collect()
    }
}

enum Question {
    Read(Wanted),
    FirstAt(Timestamp, TimeSearch),
    Largest(TimeSearch),
}

struct Reader {
    log: usize,
    question: Question,
    /// The goal of the reader's pending read. The reader sleeps until reads of its partition complete.
    waits_for: Option<Goal>,
    /// The reader's last result, which holds its block's memory like a response that has not been sent yet.
    holds: Option<Batches>,
}

fn new_reader(dice: &mut Dice, host: &Host) -> Reader {
    let log = dice.below(host.logs.len());
    let ColdLog { start, end, .. } = host.logs[log].log();
    let offset = start.plus(dice.below((end.0 - start.0) as usize) as i64);
    let question = match dice.below(5) {
        0 => Question::FirstAt(Timestamp(dice.below(300) as i64), TimeSearch::default()),
        1 => Question::Largest(TimeSearch::default()),
        _ => Question::Read(Wanted {
            offset,
            until: offset.plus(dice.pick(&[1, 20, 1000])),
            offsets_max: dice.pick(&[1, 10, usize::MAX]),
            isolation: dice.pick(&[Isolation::ReadCommitted, Isolation::ReadUncommitted]),
            limit: ReadLimit {
                bytes_max: dice.pick(&[0, 300, 5000, 1 << 20]),
                at_least_one_batch: dice.below(3) > 0,
            },
        }),
    };
    Reader { log, question, waits_for: None, holds: None }
}

fn check_batches(model: &Uploaded, wanted: &Wanted, got: &Batches, block_bytes: usize) {
    let first = model.batches.partition_point(|(header, _)| header.next_offset() <= wanted.offset);
    let counted_from = model.batches[first].0.base_offset.max(wanted.offset);
    let mut bytes = 0;
    let allowed = model.batches[first..].iter().take_while(|(header, batch)| {
        let is_first_whole = bytes == 0 && wanted.limit.at_least_one_batch;
        bytes += batch.len();
        let is_of_use = ((header.base_offset.0 - counted_from.0).max(0) as usize) < wanted.offsets_max;
        header.base_offset < wanted.until && is_of_use && (bytes <= wanted.limit.bytes_max || is_first_whole)
    });
    let allowed: Vec<_> = allowed.cloned().collect();
    let answer: Vec<_> = whole_batches(got.bytes.clone()).collect();
    assert!(allowed.starts_with(&answer) && answer.is_empty() == allowed.is_empty(), "{wanted:?}");
    assert_eq!(answer.iter().map(|(_, batch)| batch.len()).sum::<usize>(), got.bytes.len());
    assert!(got.block_bytes <= block_bytes || answer.len() == 1);
    let is_told = |batch: &BatchHeader, list: &[Aborted]| {
        let attributes = batch.attributes.transactional();
        let batch = BatchHeader { producer_id: ProducerId(batch.base_offset.0), attributes, ..*batch };
        AbortedBatches::of(list).contains(&batch)
    };
    for (batch, _) in &answer {
        let is_skipped = wanted.isolation == Isolation::ReadCommitted && is_told(batch, &model.aborted);
        assert_eq!(is_told(batch, &got.aborted), is_skipped, "{batch:?}");
    }
}

fn first_at(model: &Uploaded, time: Timestamp) -> Option<(Offset, Timestamp)> {
    model.records.iter().copied().find(|record| record.0 >= model.start && record.1 >= time)
}

/// Runs the reader's query once and, if it returns a result, compares the result with the model.
fn ask(host: &mut Host, reader: &mut Reader) -> Result<(), Unread> {
    let (now, model) = (host.now, &host.logs[reader.log]);
    let log = model.log();
    let find = |goal| host.reads.find(now, &log, goal);
    let (found, expected) = match &mut reader.question {
        Question::Read(wanted) => {
            let lost = model.lost.iter().find(|lost| lost.contains(&wanted.offset));
            match host.reads.read(now, &log, wanted) {
                Err(Unread::Lost { next }) => assert_eq!(Some(next), lost.map(|lost| lost.end)),
                read => {
                    let batches = reader.holds.insert(read?);
                    assert_eq!(lost, None);
                    check_batches(model, wanted, batches, host.block_bytes.max(host.small_piece_bytes));
                }
            }
            return Ok(());
        }
        Question::FirstAt(time, search) => (search.first_at(&log, *time, find)?, first_at(model, *time)),
        Question::Largest(search) => {
            // As in the local log, the entire batch counts if the log start offset is inside it.
            let kept = model.batches.iter().filter(|(header, _)| header.next_offset() > model.start);
            let largest = kept.map(|(header, _)| header.max_timestamp).max();
            (search.largest(&log, Timestamp::NONE, find)?, largest.and_then(|time| first_at(model, time)))
        }
    };
    assert_eq!(found.map(|record| (record.offset, record.timestamp)), expected);
    Ok(())
}

/// Acts as the host for one reader: wakes the reader and retries its query. Returns whether the query
/// completed.
fn take_turn(host: &mut Host, readers: &mut [Reader], number: usize) -> bool {
    for partition in host.answered.drain(..) {
        let woken = readers.iter_mut().filter(|reader| reader.log == partition.partition.0 as usize);
        woken.for_each(|reader| reader.waits_for = None);
    }
    let reader = &mut readers[number];
    reader.holds = None;
    if let Some(goal) = reader.waits_for {
        assert!(
            host.reads.is_waiting(host.logs[reader.log].partition, goal),
            "a reader missed the wakeup for its completed read"
        );
        return false;
    }
    let asked = ask(host, reader);
    host.settle();
    if let Err(Unread::Later(goal)) = asked {
        reader.waits_for = Some(goal);
    }
    asked.is_ok()
}

fn run(seed: u64) -> usize {
    let mut dice = Dice(seed);
    let limits = ColdSettings {
        block_bytes: dice.pick(&[0, 1000, 1 << 20]),
        memory_bytes: dice.pick(&[100, 3000, 20_000, 1 << 20]),
        gets_max: dice.pick(&[1, 2, 10]),
        bytes_per_second: dice.pick(&[None, None, Some(200_000)]),
    };
    let mut host = Host::new(limits, 3, dice.pick(&[300, 2000, 30_000]));
    for log in 0..3 {
        for piece in 0..=dice.below(14) as i64 {
            let time = dice.pick(&[piece * 15, piece * 15, 200 - piece * 15]);
            host.upload(log, &dice.piece(time));
        }
        host.logs[log].start = Offset(dice.below(host.logs[log].pointer.end.0 as usize) as i64 / 2);
    }
    let mut readers: Vec<Reader> = (0..READERS).map(|_| new_reader(&mut dice, &host)).collect();
    let mut answers = 0;
    for _ in 0..STEPS_WITH_FAULTS {
        match dice.below(40) {
            0 => host.upload(dice.below(3), &dice.piece(240)),
            1 => {
                host.reads.forget(host.now, host.logs[dice.below(3)].partition);
                host.settle();
            }
            2..6 => host.pass(Duration::from_millis(dice.pick(&[1, 20, 600]))),
            6..20 if !host.gets.is_empty() => {
                let fault = dice.pick(&[Fault::Away, Fault::WrongBit, Fault::Short]);
                let fault = if dice.below(6) == 0 { fault } else { Fault::None };
                host.answer(dice.below(host.gets.len()), fault);
            }
            _ => {
                let number = dice.below(READERS);
                if take_turn(&mut host, &mut readers, number) {
                    answers += 1;
                    let holds = readers[number].holds.take();
                    readers[number] = Reader { holds, ..new_reader(&mut dice, &host) };
                }
            }
        }
        assert!(host.gets.len() <= limits.gets_max);
    }
    // Once the faults stop, every read completes and all memory is released.
    let mut left: Vec<usize> = (0..READERS).collect();
    for round in 0.. {
        left.retain(|number| !take_turn(&mut host, &mut readers, *number));
        readers.iter_mut().for_each(|reader| reader.holds = None);
        host.answer_all();
        if left.is_empty() {
            break;
        }
        assert!(round < 400, "readers {left:?} make no progress");
        host.pass(Duration::from_millis(100));
    }
    for _ in 0..20 {
        host.pass(Duration::from_secs(50));
        host.answer_all();
    }
    assert_eq!((host.reads.figures().memory_bytes, host.reads.next_timeout()), (0, None));
    answers
}

#[test]
fn readers_cannot_tell_the_store_from_a_disk() {
    let answers: usize = (0..SEEDS)
        .map(|seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed} fails")))
        .sum();
    assert!(answers > 2000, "only {answers} queries completed while faults were injected");
}
