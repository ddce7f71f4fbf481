//! Property tests of the producer state and leader epochs that a replica derives from its log. The producer
//! state (O15) and the leader epoch index (O11) must match a full scan of the log, also when they are restored
//! from any snapshot plus the log's tail.

use highwater_core::batch::{BatchBuilder, BatchContent, BatchHeader, Codec, TransactionMarker};
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId, Sequence, Token, TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    Acks, LeaderAssignment, LeaderEpochIndex, Producers, RecoveredLog, Replica, ReplicaEffect, ReplicaInput,
    ReplicaRecovery, ReplicaReply, ReplicaSettings,
};
use highwater_core::sorted::SortedSet;
use highwater_core::time::{Now, Timestamp};
use proptest::prelude::*;

/// One generated action: a produce request, chosen relative to the producer's previous batches, or an election.
#[derive(Clone, Copy, Debug)]
enum ProduceAction {
    /// The producer sends a batch with its next sequence number.
    Next { producer: usize, records: i32 },
    /// The producer resends an earlier batch, if it has sent that many. `back` counts backwards from its newest
    /// batch, which is 0.
    Retry { producer: usize, back: usize },
    /// The producer sends a batch with an arbitrary sequence number. `epoch` selects the producer epoch: 0 for
    /// the previous one, 1 for the current one, and 2 for the next.
    Arbitrary { producer: usize, records: i32, sequence: i32, epoch: i16 },
    /// The producer bumps its epoch and sends one record with sequence number 0.
    BumpEpoch { producer: usize },
    /// A client sends one record without a producer id.
    NonIdempotent,
    /// The broker is re-elected as leader in a new leader epoch.
    Elect,
}

fn steps() -> impl Strategy<Value = Vec<ProduceAction>> {
    let producer = 0..3usize;
    let step = prop_oneof![
        6 => (producer.clone(), 1..4).prop_map(|(producer, records)| ProduceAction::Next { producer, records }),
        3 => (producer.clone(), 0..7usize).prop_map(|(producer, back)| ProduceAction::Retry { producer, back }),
        1 => (producer.clone(), 1..4, 0..20, 0..3i16)
            .prop_map(|(producer, records, sequence, epoch)| ProduceAction::Arbitrary { producer, records, sequence, epoch }),
        1 => producer.prop_map(|producer| ProduceAction::BumpEpoch { producer }),
        1 => Just(ProduceAction::NonIdempotent),
        1 => Just(ProduceAction::Elect),
    ];
    proptest::collection::vec(step, 1..80)
}

/// The state of one idempotent producer: its epoch, its next sequence number, and the epoch, base sequence and
/// record count of each appended batch.
#[derive(Default)]
struct ProducerModel {
    epoch: i16,
    next_sequence: i32,
    sent: Vec<(i16, i32, i32)>,
}

/// A single-replica leader with three idempotent producers and the headers of all appended batches.
struct ProduceHarness {
    replica: Replica,
    clients: [ProducerModel; 3],
    log: Vec<BatchHeader>,
    leader_epoch: i32,
    out: Outbox<ReplicaEffect>,
}

impl ProduceHarness {
    fn new() -> Self {
        let replica = Replica::new(
            TopicPartition::default(),
            BrokerId(1),
            ReplicaSettings::default(),
            RecoveredLog::default(),
        );
        let mut harness = Self {
            replica,
            clients: Default::default(),
            log: Vec::new(),
            leader_epoch: 0,
            out: Outbox::new(),
        };
        harness.elect();
        harness
    }

    fn handle(&mut self, input: ReplicaInput) {
        self.replica.handle(Now::default(), input, &mut self.out);
        self.replica.assert_invariants();
    }

    fn elect(&mut self) {
        self.leader_epoch += 1;
        self.handle(ReplicaInput::Lead(LeaderAssignment {
            leader_epoch: LeaderEpoch(self.leader_epoch),
            partition_epoch: PartitionEpoch(0),
            replication_factor: 1,
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            elr: Vec::new(),
        }));
    }

    /// Produces a batch of `records` records. `id` holds the producer's index in `clients`, its epoch and the
    /// base sequence, or is `None` for a non-idempotent batch. Returns the base offset and whether the batch
    /// was a duplicate, or `None` if the replica rejected it.
    fn send(&mut self, id: Option<(usize, i16, i32)>, records: i32) -> Option<(Offset, bool)> {
        let mut builder = BatchBuilder::new(Codec::None);
        if let Some((producer, epoch, sequence)) = id {
            let id = ProducerId(100 + producer as i64);
            builder = builder.idempotent(id, ProducerEpoch(epoch), Sequence(sequence));
        }
        (0..records).for_each(|_| builder.push(Timestamp(5), None, None, &[]));
        let batch = builder.build();
        self.handle(ReplicaInput::Produce { token: Token(1), batch, acks: Acks::All, leader_epoch: None });
        let mut appended = None;
        let mut effects: Vec<_> = self.out.drain().collect();
        for effect in &effects {
            if let ReplicaEffect::Append(batch) = effect {
                appended = Some(batch.header);
            }
        }
        if let Some(header) = appended {
            self.log.push(header);
            self.handle(ReplicaInput::Appended { through: header.next_offset() });
            effects.extend(self.out.drain());
        }
        let replies: Vec<_> = effects
            .iter()
            .filter_map(|effect| match effect {
                ReplicaEffect::Reply { reply: ReplicaReply::Produced(result), .. } => Some(result.clone()),
                _ => None,
            })
            .collect();
        assert_eq!(replies.len(), 1, "each produce request gets exactly one reply");
        replies[0].as_ref().ok().map(|produced| (produced.base_offset, produced.is_duplicate))
    }

    fn step(&mut self, step: ProduceAction) {
        match step {
            ProduceAction::Next { producer, records } => {
                let ProducerModel { epoch, next_sequence, .. } = self.clients[producer];
                let (_, is_duplicate) = self
                    .send(Some((producer, epoch, next_sequence)), records)
                    .expect("the next sequence number is accepted");
                assert!(!is_duplicate);
                let client = &mut self.clients[producer];
                client.sent.push((epoch, next_sequence, records));
                client.next_sequence += records;
            }
            ProduceAction::Retry { producer, back } => {
                let sent = &self.clients[producer].sent;
                let Some((epoch, sequence, records)) = sent.iter().rev().nth(back).copied() else { return };
                let is_remembered = self.clients[producer].epoch == epoch && back < 5;
                let first = self.log.iter().find(|h| {
                    h.producer_id.0 == 100 + producer as i64
                        && h.producer_epoch.0 == epoch
                        && h.base_sequence.0 == sequence
                });
                let first = first.expect("a sent batch is in the log").base_offset;
                let result = self.send(Some((producer, epoch, sequence)), records);
                // The leader may reject a retry that is older than the last five batches or from an older
                // producer epoch, but never appends it again.
                assert!(result == Some((first, true)) || (result.is_none() && !is_remembered), "{result:?}");
            }
            ProduceAction::Arbitrary { producer, records, sequence, epoch } => {
                let epoch = self.clients[producer].epoch + epoch - 1;
                if epoch >= 0
                    && self.send(Some((producer, epoch, sequence)), records).is_some_and(|(_, dup)| !dup)
                {
                    let client = &mut self.clients[producer];
                    client.epoch = epoch;
                    client.next_sequence = sequence + records;
                    client.sent.push((epoch, sequence, records));
                }
            }
            ProduceAction::BumpEpoch { producer } => {
                let client = &mut self.clients[producer];
                client.epoch += 1;
                client.next_sequence = 0;
                let epoch = client.epoch;
                self.send(Some((producer, epoch, 0)), 1).expect("a new producer epoch starts at sequence 0");
                let client = &mut self.clients[producer];
                client.sent.push((epoch, 0, 1));
                client.next_sequence = 1;
            }
            ProduceAction::NonIdempotent => assert!(self.send(None, 1).is_some()),
            ProduceAction::Elect => self.elect(),
        }
    }
}

/// Returns the leader epoch index without a trailing epoch that has no records before `end`. A log scan cannot
/// recover such an epoch.
fn epochs_with_records(epochs: &LeaderEpochIndex, end: Offset) -> LeaderEpochIndex {
    let mut epochs = epochs.clone();
    epochs.truncate_end(end);
    epochs
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn a_snapshot_and_the_tail_give_what_a_full_scan_gives(steps in steps(), split in any::<prop::sample::Index>()) {
        let mut harness = ProduceHarness::new();
        steps.into_iter().for_each(|step| harness.step(step));
        let end = harness.replica.log_end();

        let mut full = ReplicaRecovery::from_log_start(Offset::ZERO);
        harness.log.iter().for_each(|header| full.observe(header, BatchContent::Records).unwrap());
        let full = full.finish(end, end);
        prop_assert_eq!(&full.producers, harness.replica.producers(), "the leader's own state");
        prop_assert_eq!(&full.epochs, &epochs_with_records(harness.replica.epochs(), end));
        prop_assert_eq!(full.log_end, end);

        let split = split.index(harness.log.len() + 1);
        let mut head = ReplicaRecovery::from_log_start(Offset::ZERO);
        harness.log[..split].iter().for_each(|header| head.observe(header, BatchContent::Records).unwrap());
        let snapshot_end = head.log_end();
        let head = head.finish(snapshot_end, snapshot_end);
        let snapshot = head.producers.snapshot(snapshot_end);
        let restored = Producers::from_snapshot(&snapshot).unwrap();
        prop_assert_eq!(&restored, &(head.producers, snapshot_end));
        // The tail may start before the snapshot's end offset.
        for overlap in [0, split.min(2)] {
            let mut tail = ReplicaRecovery::from_checkpoint(Offset::ZERO, snapshot_end, head.epochs.clone(), restored.clone());
            harness.log[split - overlap..].iter().for_each(|header| tail.observe(header, BatchContent::Records).unwrap());
            let tail = tail.finish(end, end);
            prop_assert_eq!(&tail.producers, &full.producers);
            prop_assert_eq!(&tail.epochs, &full.epochs);
            prop_assert_eq!(tail.log_end, end);
        }
    }

    /// O3: the log never contains the same sequence number twice for one producer id and epoch.
    #[test]
    fn no_sequence_is_appended_twice(steps in steps()) {
        let mut harness = ProduceHarness::new();
        steps.into_iter().for_each(|step| harness.step(step));
        let mut seen = SortedSet::new();
        for header in harness.log.iter().filter(|header| header.has_producer_id()) {
            for i in 0..header.record_count {
                let sequence = header.base_sequence.plus(i);
                prop_assert!(seen.insert((header.producer_id, header.producer_epoch, sequence)), "{:?}", header);
            }
        }
    }

    /// Checks that arbitrary bytes are either rejected or decode to a producer state snapshot that round-trips.
    /// If `version` is true, the test sets the first byte to snapshot version 1, so that decoding gets past the
    /// version check.
    #[test]
    fn arbitrary_bytes_are_a_valid_snapshot_or_rejected(mut bytes in proptest::collection::vec(any::<u8>(), 0..80), version in any::<bool>()) {
        if version && !bytes.is_empty() {
            bytes[0] = 1;
        }
        if let Ok((producers, end)) = Producers::from_snapshot(&bytes) {
            prop_assert_eq!(Producers::from_snapshot(&producers.snapshot(end)), Ok((producers, end)));
        }
    }
}

#[test]
fn an_older_epoch_after_a_newer_one_is_corruption() {
    let header = |base: i64, epoch: i32| {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(Timestamp(0), None, None, &[]);
        BatchHeader {
            base_offset: Offset(base),
            leader_epoch: LeaderEpoch(epoch),
            ..*builder.build().header()
        }
    };
    let mut recovery = ReplicaRecovery::from_log_start(Offset::ZERO);
    recovery.observe(&header(0, 3), BatchContent::Records).unwrap();
    recovery.observe(&header(5, 3), BatchContent::Records).expect("compaction leaves gaps");
    assert!(recovery.observe(&header(6, 2), BatchContent::Records).is_err());
}

/// A snapshot must include each producer's last transaction marker. Otherwise a marker that is resent after a
/// restart would end the producer's next transaction (TX-01).
#[test]
fn a_snapshot_includes_the_last_markers() {
    let mut builder = BatchBuilder::new(Codec::None).idempotent(ProducerId(7), ProducerEpoch(0), Sequence(3));
    builder.push(Timestamp(1), None, None, &[]);
    let mut producers = Producers::new();
    producers
        .observe(builder.build().header(), BatchContent::Marker(TransactionMarker::Commit, LeaderEpoch(2)));
    assert!(producers.has_ended_transactions());
    assert_eq!(Producers::from_snapshot(&producers.snapshot(Offset(1))), Ok((producers, Offset(1))));
}
