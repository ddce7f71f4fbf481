//! A randomised test of a five-voter quorum that commits the controller's decisions for a partition with three
//! replicas. It runs a million steps, and checks all invariants after each one.
//!
//! Each request of a broker or operator to the controller becomes a record, which the quorum either commits or
//! loses. Committed decisions are applied in log order, and only then become visible to brokers. The test
//! thereby combines quorum elections, lost flushes of voters, late replies and broker crashes. In every step,
//! [`Cluster`] checks O39, and [`World`] checks O1, O5 to O7, O10, O11 and O15.

use crate::quorum::acts::{Act, act, carry_out};
use crate::quorum::cluster::Cluster;
use crate::replication::world::{Counts, Decision, World, op};
use highwater_core::batch;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::machine::Machine;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use std::cell::RefCell;
use std::time::Instant;

/// The minimum number of steps that the test must execute, summed over all cases.
const STEPS_MIN: u64 = 1_000_000;

/// The number of random actions in one proptest case; an action can consist of several steps. Cases are short
/// because the cost of the checks grows with the length of the history.
const CASE_ACTS: usize = 1000;

/// The number of proptest cases, chosen so that the total number of steps slightly exceeds [`STEPS_MIN`].
const CASES: u32 = 260;

/// One random action on the quorum or on the partition.
#[derive(Clone, Copy, Debug)]
enum Step {
    Quorum(Act),
    /// Runs the given number of fault-free quorum steps. Each step delivers a message, completes disk writes,
    /// or fires the next timeout.
    Prompt(u8),
    /// Applies to the partition the operation that these two random bytes encode.
    Partition(u8, u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => act(false).prop_map(Step::Quorum),
        3 => (1u8..24).prop_map(Step::Prompt),
        4 => (any::<u8>(), any::<u8>()).prop_map(|(kind, choice)| Step::Partition(kind, choice)),
    ]
}

/// Counters of steps and events, for one proptest case or summed over several.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    steps: u64,
    decisions: u64,
    lost_decisions: u64,
    quorum_epochs: i64,
    partitions: Counts,
}

/// The system under test: a quorum, and the partition whose controller decisions the quorum commits.
struct Both {
    quorum: Cluster,
    partition: World,
    /// Every decision that was proposed to the quorum. A quorum record's value is an index into this list.
    proposed: Vec<Decision>,
    /// The offset in the quorum's log before which all decisions have been applied to the partition.
    carried_out: Offset,
    sum: Sum,
}

impl Both {
    fn new(seed: u64) -> Self {
        Self {
            quorum: Cluster::new(5, 0, seed),
            partition: World::governed(),
            proposed: Vec::new(),
            carried_out: Offset::ZERO,
            sum: Sum::default(),
        }
    }

    fn step(&mut self, step: Step) {
        self.sum.steps += match step {
            Step::Prompt(times) => u64::from(times),
            Step::Quorum(_) | Step::Partition(..) => 1,
        };
        match step {
            // Only controller decisions may be proposed in this test, so replace a random proposal with a
            // flush.
            Step::Quorum(Act::Propose(n)) => carry_out(&mut self.quorum, Act::FinishFlush(n), 0),
            // Forced timeouts skip ahead in time and would depose every leader, so allow only 1 in 16. The
            // quorum's own tests cover them.
            Step::Quorum(Act::TimeOut(n)) if n % 16 != 0 => self.prompt(),
            Step::Quorum(act) => carry_out(&mut self.quorum, act, 0),
            Step::Prompt(times) => (0..times).for_each(|_| self.prompt()),
            Step::Partition(kind, choice) => self.partition.step(op(kind, choice)),
        }
        for decision in self.partition.decisions() {
            let leader = self.quorum.leader().map(BrokerId);
            let value = self.proposed.len() as u64;
            let is_taken = leader.is_some_and(|leader| self.quorum.propose(leader, value));
            self.sum.lost_decisions += u64::from(!is_taken);
            if is_taken {
                self.proposed.push(decision);
            }
        }
        self.carry_out_committed();
    }

    fn prompt(&mut self) {
        let packet = self.quorum.network.first().map(|packet| packet.to);
        if let Some(to) = packet {
            self.quorum.deliver(0);
            self.quorum.finish_vote(to);
            self.quorum.finish_flush(to);
            return;
        }
        let busy = |node: &&crate::quorum::cluster::Node| node.voting.is_some() || node.flushing.is_some();
        let first_busy = self.quorum.nodes.values().find(busy).map(|node| node.key.id);
        if let Some(id) = first_busy {
            self.quorum.finish_vote(id);
            self.quorum.finish_flush(id);
            return;
        }
        let deadlines = self.quorum.nodes.values().filter_map(|node| {
            let due = node.machine.as_ref()?.next_timeout()?;
            Some((due, node.key.id))
        });
        if let Some((_, id)) = deadlines.min() {
            self.quorum.time_out(id);
        }
    }

    /// Applies newly committed decisions to the partition. Reads them from the node with the highest commit
    /// offset, as all nodes agree on committed records (O39).
    fn carry_out_committed(&mut self) {
        let newest = self.quorum.nodes.values().max_by_key(|node| node.committed);
        let Some(node) = newest.filter(|node| node.committed > self.carried_out) else { return };
        let is_new = |offset: Offset| offset >= self.carried_out && offset < node.committed;
        let mut values = Vec::new();
        for stored in node.disk.log.iter().filter(|stored| is_new(stored.batch.header.base_offset)) {
            if !stored.batch.header.attributes.is_control() {
                values.push(value_of(&stored.batch.bytes));
            }
        }
        let is_whole = node.disk.start().end <= self.carried_out;
        self.carried_out = node.committed;
        assert!(is_whole, "the first node to commit a record still has it in its log");
        for value in values {
            self.sum.decisions += 1;
            self.partition.decided(self.proposed[value].clone());
        }
    }
}

fn value_of(bytes: &bytes::Bytes) -> usize {
    let record = batch::records(bytes).expect("the test wrote a valid batch").next().expect("one record");
    let value = record.expect("the record is valid").value.expect("the record has a value");
    u64::from_be_bytes(value[..].try_into().expect("eight bytes")) as usize
}

fn run(cases: u32) -> Sum {
    let sum = RefCell::new(Sum::default());
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let steps = prop::collection::vec(step(), CASE_ACTS);
    let ran = TestRunner::new(config).run(&(any::<u64>(), steps), |(seed, steps)| {
        let mut both = Both::new(seed);
        for step in steps {
            both.step(step);
        }
        let epochs =
            both.quorum.nodes.values().filter_map(|node| Some(i64::from(node.disk.vote?.epoch.0))).max();
        both.sum.quorum_epochs = epochs.unwrap_or_default();
        both.sum.partitions = both.partition.counts;
        sum.borrow_mut().add(&both.sum);
        Ok(())
    });
    ran.unwrap_or_else(|error| panic!("{error}"));
    sum.into_inner()
}

#[test]
fn a_million_steps_break_nothing() {
    // This is by far the longest test, so split it across threads to use the other cores.
    const PARTS: u32 = 4;
    let (begun, mut sum) = (Instant::now(), Sum::default());
    let parts: Vec<_> = (0..PARTS).map(|_| std::thread::spawn(|| run(CASES / PARTS))).collect();
    for part in parts {
        sum.add(&part.join().expect("see its panic above"));
    }
    println!("{} steps in {:.0} s: {sum:?}", sum.steps, begun.elapsed().as_secs_f64());
    assert!(sum.steps >= STEPS_MIN, "the test must run at least {STEPS_MIN} steps");
    let Counts { acked, elections, cuts, losses, isr_changes, refusals } = sum.partitions;
    let least = [acked, elections, cuts, losses, isr_changes, refusals].into_iter().min();
    assert!(least > Some(100), "an event occurs too rarely: {sum:?}");
    assert!(sum.decisions > 3000 && sum.quorum_epochs > 400, "too few decisions or quorum epochs: {sum:?}");
}

impl Sum {
    fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.decisions += other.decisions;
        self.lost_decisions += other.lost_decisions;
        self.quorum_epochs += other.quorum_epochs;
        self.partitions.add(&other.partitions);
    }
}
