//! Tests two types of coordinator that store their records in the same log.

use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec, TransactionMarker};
use highwater_core::coordinator::group::{GroupConfig, GroupCoordinator, GroupReply, GroupRequest};
use highwater_core::coordinator::hosted::decode_log_entries;
use highwater_core::coordinator::{
    Coordinator, CoordinatorEffect, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, Coordinators,
    ReplayError, ShardConfig,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Token};
use highwater_core::replica::ProduceResult;
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use std::convert::Infallible;

/// A test coordinator that stores words, using a record type that the group coordinator does not use.
#[derive(Debug)]
struct WordCoordinator;

const WORD_RECORD_TYPE: i16 = 30;

fn word_record(word: &str) -> CoordinatorRecord {
    CoordinatorRecord {
        key: [&WORD_RECORD_TYPE.to_be_bytes(), word.as_bytes()].concat().into(),
        value: Some(Bytes::new()),
    }
}

impl Coordinator for WordCoordinator {
    /// The test coordinator's persistent state, a set of strings (words). Maps the record key of each word to
    /// the id of the producer whose open transaction wrote it. The value is `None` if the word is committed or
    /// was written outside a transaction.
    type Durable = SortedMap<Bytes, Option<ProducerId>>;
    type Volatile = ();
    type Request = &'static str;
    type Reply = Result<usize, ErrorCode>;
    type Timer = ();
    type Event = Infallible;

    fn owns_record_type(record_type: i16) -> bool {
        record_type == WORD_RECORD_TYPE
    }

    fn replay(
        durable: &mut Self::Durable,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        match logged {
            CoordinatorLogEntry::Record(record, producer) => {
                durable.insert(record.key.clone(), producer.map(|producer| producer.id));
            }
            CoordinatorLogEntry::Marker(marker, producer) => durable.retain(|_, open| {
                open.take_if(|id| *id == producer.id).is_none() || marker == TransactionMarker::Commit
            }),
        }
        Ok(())
    }

    fn start(&self, _: Now, _: &Self::Durable, _: &mut CoordinatorPlan<Self>) {}

    fn plan(
        &self,
        _: Now,
        (): &mut (),
        words: &Self::Durable,
        token: Token,
        new: &'static str,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        plan.append(word_record(new));
        plan.reply_after_commit(token, Ok(words.len() + 1));
    }

    fn plan_timeout(&self, _: Now, (): &mut (), _: &Self::Durable, (): (), _: &mut CoordinatorPlan<Self>) {}

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, Self::Reply)> {
        Vec::new()
    }

    fn reject(_: &'static str, error: ErrorCode) -> Self::Reply {
        Err(error)
    }

    fn fail(_: Self::Reply, error: ErrorCode) -> Self::Reply {
        Err(error)
    }

    fn assert_invariants(&self, (): &(), _: &Self::Durable) {}
}

/// A test host that runs two coordinators on one in-memory log: the group coordinator, and `WordCoordinator`,
/// which only stores strings. It commits every append immediately.
struct CoordinatorHost {
    coordinators: Coordinators<Vec<String>>,
    log: Vec<CoordinatorLogEntry>,
    replies: Vec<String>,
    failures: Vec<ReplayError>,
}

const NOW: Now = Now { mono: highwater_core::time::Instant::ZERO, wall: Timestamp(1) };

impl CoordinatorHost {
    fn new(log: Vec<CoordinatorLogEntry>) -> Self {
        let groups = GroupCoordinator::new(GroupConfig::default());
        let coordinators = Coordinators::default()
            .with(groups, ShardConfig::default())
            .with(WordCoordinator, ShardConfig::default());
        Self { coordinators, log, replies: Vec::new(), failures: Vec::new() }
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    fn run(&mut self) {
        while let Some(effect) = self.coordinators.next_effect(NOW, self.end()) {
            match effect {
                CoordinatorEffect::Append(append, epoch, batch) => {
                    assert_eq!(epoch, LeaderEpoch(1));
                    let base_offset = self.end();
                    let stamped = highwater_core::batch::stamp(&batch, base_offset, epoch, None);
                    let bytes = Bytes::from([stamped.head(), stamped.rest()].concat());
                    let (records, end) =
                        decode_log_entries(&bytes, base_offset).expect("a coordinator's own batch");
                    self.log.extend(records);
                    assert_eq!(end, self.end());
                    let produced = ProduceResult {
                        base_offset,
                        log_append_time: Timestamp::NONE,
                        log_start: Offset::ZERO,
                        is_duplicate: false,
                        is_transactional: false,
                    };
                    self.coordinators.handle_append_result(NOW, append, Ok(produced));
                }
                CoordinatorEffect::SendMarkers(..) | CoordinatorEffect::Send(_) => {
                    panic!("these coordinators have no transactions")
                }
                CoordinatorEffect::Reply(deliver_reply) => deliver_reply(&mut self.replies),
                CoordinatorEffect::Event(_) => {}
                CoordinatorEffect::ReplayFailed(error) => self.failures.push(error),
            }
        }
    }

    fn become_leader(&mut self) {
        self.coordinators.observe_leadership(NOW, Some(LeaderEpoch(1)));
        self.run();
        let load_id = self.coordinators.start_load().expect("a new leader reads its log");
        assert_eq!(self.coordinators.start_load(), None, "all coordinators share one load");
        self.coordinators.load(NOW, load_id, self.log.clone());
        self.coordinators.load_finished(NOW, load_id, self.end());
        self.run();
    }

    fn add_word(&mut self, word: &'static str) {
        self.coordinators
            .request::<WordCoordinator>(NOW, word, |replies, reply| replies.push(format!("{reply:?}")));
        self.run();
    }

    fn commit_offset(&mut self, offset: i64) {
        let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request =
            OffsetCommitRequest { group_id: "g".to_owned(), topics: vec![topic], ..Default::default() };
        let request = GroupRequest::OffsetCommit(8, request);
        self.coordinators.request::<GroupCoordinator>(NOW, request, |replies, reply| {
            let GroupReply::OffsetCommit(reply) = reply else { panic!("{reply:?}") };
            replies.push(format!("{:?}", reply.topics[0].partitions[0].error_code));
        });
        self.run();
    }
}

#[test]
fn each_coordinator_skips_the_records_of_the_other() {
    let mut host = CoordinatorHost::new(Vec::new());
    host.add_word("early");
    host.become_leader();
    host.add_word("a");
    host.commit_offset(7);
    host.add_word("b");
    assert_eq!(host.replies, ["Err(NotCoordinator)", "Ok(1)", "None", "Ok(2)"]);
    assert_eq!(host.coordinators.pending_request_count(), 0);

    let mut successor = CoordinatorHost::new(host.log);
    successor.become_leader();
    successor
        .coordinators
        .compare_with_log(&successor.log)
        .expect("the state of both coordinators matches the log");
    successor.coordinators.assert_invariants(Some(LeaderEpoch(1)));
    assert_eq!(successor.failures, []);
    let groups = successor.coordinators.get::<GroupCoordinator>().and_then(|shard| shard.durable());
    assert!(groups.is_some_and(|groups| groups.contains_group("g")));
    assert_eq!(
        successor.coordinators.get::<WordCoordinator>().and_then(|shard| shard.durable()).map(SortedMap::len),
        Some(2)
    );
}

#[test]
fn a_record_of_unknown_type_is_reported_once() {
    let mut host = CoordinatorHost::new(vec![CoordinatorLogEntry::non_transactional(CoordinatorRecord {
        key: Bytes::from_static(&[0, 99]),
        value: None,
    })]);
    host.become_leader();
    assert_eq!(host.failures, [ReplayError::UnknownType(99)]);
    host.add_word("a");
    assert_eq!(host.replies, ["Ok(1)"], "the unknown record does not prevent any coordinator from starting");
}

#[test]
fn a_coordinator_receives_the_commit_and_abort_markers_of_each_producer() {
    let builder_for =
        |id| BatchBuilder::new(Codec::None).idempotent(ProducerId(id), ProducerEpoch(0), Sequence(0));
    let mut log = Vec::new();
    for (mut builder, key) in [
        (builder_for(1).transactional(), word_record("aborted").key),
        (builder_for(2).transactional(), word_record("committed").key),
        (builder_for(3).transactional(), word_record("open").key),
        (builder_for(4), word_record("plain").key),
        (builder_for(1).transactional().control(), Bytes::from_static(&[0, 0, 0, 0])),
        (builder_for(2).transactional().control(), Bytes::from_static(&[0, 0, 0, 1])),
    ] {
        builder.push(NOW.wall, Some(&key), Some(&[0; 6]), &[]);
        log.extend(decode_log_entries(builder.build().bytes(), Offset::ZERO).expect("a complete batch").0);
    }
    let mut host = CoordinatorHost::new(log);
    host.become_leader();
    assert_eq!(host.failures, [], "the group coordinator does not mistake a marker's key for a group record");
    let remaining = [("committed", None), ("open", Some(ProducerId(3))), ("plain", None)];
    let remaining = SortedMap::from(remaining.map(|(text, open)| (word_record(text).key, open)));
    assert_eq!(
        host.coordinators.get::<WordCoordinator>().and_then(|shard| shard.durable()),
        Some(&remaining)
    );
}
