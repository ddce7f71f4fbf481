//! A randomised test of a five-voter quorum that commits the controller's decisions for a partition with three
//! replicas. It runs a million steps, and checks all invariants after each one.
//!
//! Each request of a broker or operator to the controller becomes a record, which the quorum either commits or
//! loses. Committed decisions are applied in log order, and only then become visible to brokers. The test
//! thereby combines quorum elections, lost flushes of voters, late replies and broker crashes.
//!
//! In every step, [`QuorumCluster`] checks Raft's safety invariants (O39). [`ReplicationHarness`] checks that
//! acknowledged records survive (O1), that high watermarks never decrease (O5), log matching (O6), that
//! electable replicas are complete (O7), the maximal ISR (O10), and that leader epochs (O11) and producer state
//! (O15) match the log.

use crate::quorum::actions::{QuorumAction, action_strategy, apply_action};
use crate::quorum::cluster::QuorumCluster;
use crate::replication::world::{ControllerDecision, EventCounts, ReplicationHarness, op_from_bytes};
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
const ACTIONS_PER_CASE: usize = 1000;

/// The number of proptest cases, chosen so that the total number of steps slightly exceeds [`STEPS_MIN`].
const CASES: u32 = 260;

/// One random test action on the metadata quorum or on the replicated data partition.
#[derive(Clone, Copy, Debug)]
enum TestAction {
    Quorum(QuorumAction),
    /// Runs the given number of fault-free quorum steps. Each step delivers a message, completes disk writes,
    /// or fires the next timeout.
    Progress(u8),
    /// Applies one operation, such as a produce, a fetch or a crash, to the data partition's replicas.
    /// `op_from_bytes` decodes it from the two random bytes.
    Partition(u8, u8),
}

fn test_action_strategy() -> impl Strategy<Value = TestAction> {
    prop_oneof![
        3 => action_strategy(false).prop_map(TestAction::Quorum),
        3 => (1u8..24).prop_map(TestAction::Progress),
        4 => (any::<u8>(), any::<u8>()).prop_map(|(kind, choice)| TestAction::Partition(kind, choice)),
    ]
}

/// Counters of steps and events, for one proptest case or summed over several.
#[derive(Clone, Copy, Debug, Default)]
struct RunStats {
    steps: u64,
    decisions: u64,
    lost_decisions: u64,
    quorum_epochs: i64,
    partition_events: EventCounts,
}

/// The system under test: a quorum, and the partition whose controller decisions the quorum commits.
struct QuorumAndPartition {
    quorum: QuorumCluster,
    partition: ReplicationHarness,
    /// Every controller decision about the partition, such as an election or an ISR change, that was proposed
    /// to the quorum. A quorum record's value is an index into this list.
    proposed: Vec<ControllerDecision>,
    /// The offset in the quorum's log before which all controller decisions have been applied to the data
    /// partition.
    applied_end: Offset,
    stats: RunStats,
}

impl QuorumAndPartition {
    fn new(seed: u64) -> Self {
        Self {
            quorum: QuorumCluster::new(5, 0, seed),
            partition: ReplicationHarness::with_external_commit(),
            proposed: Vec::new(),
            applied_end: Offset::ZERO,
            stats: RunStats::default(),
        }
    }

    fn step(&mut self, step: TestAction) {
        self.stats.steps += match step {
            TestAction::Progress(times) => u64::from(times),
            TestAction::Quorum(_) | TestAction::Partition(..) => 1,
        };
        match step {
            // Only controller decisions may be proposed in this test, so replace a random proposal with a
            // flush.
            TestAction::Quorum(QuorumAction::Propose(n)) => {
                apply_action(&mut self.quorum, QuorumAction::FinishFlush(n), 0);
            }
            // Forced timeouts skip ahead in time and would depose every leader, so allow only 1 in 16. The
            // quorum's own tests cover them.
            TestAction::Quorum(QuorumAction::TimeOut(n)) if n % 16 != 0 => self.run_fault_free_step(),
            TestAction::Quorum(action) => apply_action(&mut self.quorum, action, 0),
            TestAction::Progress(times) => (0..times).for_each(|_| self.run_fault_free_step()),
            TestAction::Partition(kind, choice) => self.partition.step(op_from_bytes(kind, choice)),
        }
        for decision in self.partition.take_decisions() {
            let leader = self.quorum.leader().map(BrokerId);
            let value = self.proposed.len() as u64;
            let is_proposed = leader.is_some_and(|leader| self.quorum.propose(leader, value));
            self.stats.lost_decisions += u64::from(!is_proposed);
            if is_proposed {
                self.proposed.push(decision);
            }
        }
        self.apply_committed();
    }

    fn run_fault_free_step(&mut self) {
        let recipient = self.quorum.network.first().map(|recipient| recipient.to);
        if let Some(to) = recipient {
            self.quorum.deliver(0);
            self.quorum.finish_vote(to);
            self.quorum.finish_flush(to);
            return;
        }
        let has_pending_write = |node: &&crate::quorum::cluster::QuorumNode| {
            node.pending_vote.is_some() || node.pending_flush.is_some()
        };
        let first_busy = self.quorum.nodes.values().find(has_pending_write).map(|node| node.key.id);
        if let Some(id) = first_busy {
            self.quorum.finish_vote(id);
            self.quorum.finish_flush(id);
            return;
        }
        let deadlines = self.quorum.nodes.values().filter_map(|node| {
            let deadline = node.machine.as_ref()?.next_timeout()?;
            Some((deadline, node.key.id))
        });
        if let Some((_, id)) = deadlines.min() {
            self.quorum.time_out(id);
        }
    }

    /// Applies newly committed decisions to the partition. Reads them from the node with the highest commit
    /// offset, as all nodes agree on committed records (O39).
    fn apply_committed(&mut self) {
        let newest = self.quorum.nodes.values().max_by_key(|node| node.committed);
        let Some(node) = newest.filter(|node| node.committed > self.applied_end) else { return };
        let is_new = |offset: Offset| offset >= self.applied_end && offset < node.committed;
        let mut values = Vec::new();
        for stored in node.disk.log.iter().filter(|stored| is_new(stored.batch.header.base_offset)) {
            if !stored.batch.header.attributes.is_control() {
                values.push(decision_index(&stored.batch.bytes));
            }
        }
        let has_all_new_records = node.disk.start().end <= self.applied_end;
        self.applied_end = node.committed;
        assert!(has_all_new_records, "the first node to commit a record still has it in its log");
        for value in values {
            self.stats.decisions += 1;
            self.partition.apply_decision(self.proposed[value].clone());
        }
    }
}

fn decision_index(bytes: &bytes::Bytes) -> usize {
    let record = batch::records(bytes).expect("the test wrote a valid batch").next().expect("one record");
    let value = record.expect("the record is valid").value.expect("the record has a value");
    u64::from_be_bytes(value[..].try_into().expect("eight bytes")) as usize
}

fn run(cases: u32) -> RunStats {
    let stats = RefCell::new(RunStats::default());
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    let steps = prop::collection::vec(test_action_strategy(), ACTIONS_PER_CASE);
    let result = TestRunner::new(config).run(&(any::<u64>(), steps), |(seed, steps)| {
        let mut system = QuorumAndPartition::new(seed);
        for step in steps {
            system.step(step);
        }
        let epochs =
            system.quorum.nodes.values().filter_map(|node| Some(i64::from(node.disk.vote?.epoch.0))).max();
        system.stats.quorum_epochs = epochs.unwrap_or_default();
        system.stats.partition_events = system.partition.counts;
        stats.borrow_mut().add(&system.stats);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    stats.into_inner()
}

#[test]
fn invariants_hold_for_a_million_steps() {
    // This is by far the longest test, so split it across threads to use the other cores.
    const PARTS: u32 = 4;
    let (started, mut stats) = (Instant::now(), RunStats::default());
    let parts: Vec<_> = (0..PARTS).map(|_| std::thread::spawn(|| run(CASES / PARTS))).collect();
    for part in parts {
        stats.add(&part.join().expect("see its panic above"));
    }
    println!("{} steps in {:.0} s: {stats:?}", stats.steps, started.elapsed().as_secs_f64());
    assert!(stats.steps >= STEPS_MIN, "the test must run at least {STEPS_MIN} steps");
    let EventCounts { acked, elections, truncations, data_losses, isr_changes, isr_rejections } =
        stats.partition_events;
    let min_count =
        [acked, elections, truncations, data_losses, isr_changes, isr_rejections].into_iter().min();
    assert!(min_count > Some(100), "an event occurs too rarely: {stats:?}");
    assert!(
        stats.decisions > 3000 && stats.quorum_epochs > 400,
        "too few decisions or quorum epochs: {stats:?}"
    );
}

impl RunStats {
    fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.decisions += other.decisions;
        self.lost_decisions += other.lost_decisions;
        self.quorum_epochs += other.quorum_epochs;
        self.partition_events.add(&other.partition_events);
    }
}
