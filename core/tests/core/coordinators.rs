//! Tests two types of coordinator that store their records in the same log.

use bytes::Bytes;
use highwater_core::batch::{Builder, Codec, Marker};
use highwater_core::coordinator::group::{GroupConfig, GroupCoordinator, GroupReply, GroupRequest};
use highwater_core::coordinator::hosted::records_of;
use highwater_core::coordinator::{
    Asked, Coordinator, Coordinators, Logged, Plan, Record, ReplayError, ShardConfig,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Token};
use highwater_core::replica::Produced;
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Now, Timestamp};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use std::convert::Infallible;

/// A test coordinator that stores words, using a record type that the group coordinator does not use.
#[derive(Debug)]
struct Words;

const WORD: i16 = 30;

fn word(word: &str) -> Record {
    Record { key: [&WORD.to_be_bytes(), word.as_bytes()].concat().into(), value: Some(Bytes::new()) }
}

impl Coordinator for Words {
    /// Maps the record key of each word to the id of its producer while its transaction is open, and to `None`
    /// otherwise.
    type Durable = SortedMap<Bytes, Option<ProducerId>>;
    type Volatile = ();
    type Request = &'static str;
    type Reply = Result<usize, ErrorCode>;
    type Timer = ();
    type Event = Infallible;

    fn is_own(record_type: i16) -> bool {
        record_type == WORD
    }

    fn replay(durable: &mut Self::Durable, logged: Logged<&Record>) -> Result<(), ReplayError> {
        match logged {
            Logged::Record(record, producer) => {
                durable.insert(record.key.clone(), producer.map(|producer| producer.id));
            }
            Logged::Marker(marker, producer) => durable.retain(|_, open| {
                open.take_if(|id| *id == producer.id).is_none() || marker == Marker::Commit
            }),
        }
        Ok(())
    }

    fn start(&self, _: Now, _: &Self::Durable, _: &mut Plan<Self>) {}

    fn plan(
        &self,
        _: Now,
        (): &mut (),
        words: &Self::Durable,
        token: Token,
        new: &'static str,
        plan: &mut Plan<Self>,
    ) {
        plan.append(word(new));
        plan.reply_committed(token, Ok(words.len() + 1));
    }

    fn plan_timeout(&self, _: Now, (): &mut (), _: &Self::Durable, (): (), _: &mut Plan<Self>) {}

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, Self::Reply)> {
        Vec::new()
    }

    fn refuse(_: &'static str, error: ErrorCode) -> Self::Reply {
        Err(error)
    }

    fn fail(_: Self::Reply, error: ErrorCode) -> Self::Reply {
        Err(error)
    }

    fn assert_invariants(&self, (): &(), _: &Self::Durable) {}
}

/// A test host that runs the group coordinator and a `WordCoordinator` on one in-memory log, and commits every
/// append immediately.
struct Host {
    coordinators: Coordinators<Vec<String>>,
    log: Vec<Logged>,
    answers: Vec<String>,
    failures: Vec<ReplayError>,
}

const NOW: Now = Now { mono: highwater_core::time::Instant::ZERO, wall: Timestamp(1) };

impl Host {
    fn new(log: Vec<Logged>) -> Self {
        let groups = GroupCoordinator::new(GroupConfig::default());
        let coordinators =
            Coordinators::default().with(groups, ShardConfig::default()).with(Words, ShardConfig::default());
        Self { coordinators, log, answers: Vec::new(), failures: Vec::new() }
    }

    fn end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    fn run(&mut self) {
        while let Some(asked) = self.coordinators.next(NOW, self.end()) {
            match asked {
                Asked::Append(append, epoch, batch) => {
                    assert_eq!(epoch, LeaderEpoch(1));
                    let base_offset = self.end();
                    let stamped = highwater_core::batch::stamp(&batch, base_offset, epoch, None);
                    let bytes = Bytes::from([stamped.head(), stamped.rest()].concat());
                    let (records, end) = records_of(&bytes, base_offset).expect("a coordinator's own batch");
                    self.log.extend(records);
                    assert_eq!(end, self.end());
                    let produced = Produced {
                        base_offset,
                        log_append_time: Timestamp::NONE,
                        log_start: Offset::ZERO,
                        is_duplicate: false,
                        is_transactional: false,
                    };
                    self.coordinators.appended(NOW, append, Ok(produced));
                }
                Asked::Markers(..) | Asked::Send(_) => panic!("these coordinators have no transactions"),
                Asked::Answer(answer) => answer(&mut self.answers),
                Asked::Event(_) => {}
                Asked::ReplayFailed(error) => self.failures.push(error),
            }
        }
    }

    fn lead(&mut self) {
        self.coordinators.see_leadership(NOW, Some(LeaderEpoch(1)));
        self.run();
        let reading = self.coordinators.begin_reading().expect("a new leader reads its log");
        assert_eq!(self.coordinators.begin_reading(), None, "all coordinators share one load");
        self.coordinators.load(NOW, reading, self.log.clone());
        self.coordinators.load_finished(NOW, reading, self.end());
        self.run();
    }

    fn say(&mut self, word: &'static str) {
        self.coordinators.request::<Words>(NOW, word, |answers, reply| answers.push(format!("{reply:?}")));
        self.run();
    }

    fn commit(&mut self, offset: i64) {
        let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request =
            OffsetCommitRequest { group_id: "g".to_owned(), topics: vec![topic], ..Default::default() };
        let request = GroupRequest::OffsetCommit(8, request);
        self.coordinators.request::<GroupCoordinator>(NOW, request, |answers, reply| {
            let GroupReply::OffsetCommit(reply) = reply else { panic!("{reply:?}") };
            answers.push(format!("{:?}", reply.topics[0].partitions[0].error_code));
        });
        self.run();
    }
}

#[test]
fn each_kind_passes_over_the_records_of_the_other() {
    let mut host = Host::new(Vec::new());
    host.say("early");
    host.lead();
    host.say("a");
    host.commit(7);
    host.say("b");
    assert_eq!(host.answers, ["Err(NotCoordinator)", "Ok(1)", "None", "Ok(2)"]);
    assert_eq!(host.coordinators.waiting(), 0);

    let mut next = Host::new(host.log);
    next.lead();
    next.coordinators.compare_with_log(&next.log).expect("the state of both coordinators matches the log");
    next.coordinators.assert_invariants(Some(LeaderEpoch(1)));
    assert_eq!(next.failures, []);
    let groups = next.coordinators.get::<GroupCoordinator>().and_then(|shard| shard.durable());
    assert!(groups.is_some_and(|groups| groups.knows("g")));
    assert_eq!(
        next.coordinators.get::<Words>().and_then(|shard| shard.durable()).map(SortedMap::len),
        Some(2)
    );
}

#[test]
fn a_record_that_is_nobodys_is_told_once() {
    let mut host = Host::new(vec![Logged::plain(Record { key: Bytes::from_static(&[0, 99]), value: None })]);
    host.lead();
    assert_eq!(host.failures, [ReplayError::UnknownType(99)]);
    host.say("a");
    assert_eq!(host.answers, ["Ok(1)"], "the unknown record does not prevent any coordinator from starting");
}

#[test]
fn a_coordinator_hears_whose_records_are_committed_and_whose_are_aborted() {
    let of = |id| Builder::new(Codec::None).idempotent(ProducerId(id), ProducerEpoch(0), Sequence(0));
    let mut log = Vec::new();
    for (mut builder, key) in [
        (of(1).transactional(), word("aborted").key),
        (of(2).transactional(), word("committed").key),
        (of(3).transactional(), word("open").key),
        (of(4), word("plain").key),
        (of(1).transactional().control(), Bytes::from_static(&[0, 0, 0, 0])),
        (of(2).transactional().control(), Bytes::from_static(&[0, 0, 0, 1])),
    ] {
        builder.push(NOW.wall, Some(&key), Some(&[0; 6]), &[]);
        log.extend(records_of(builder.build().bytes(), Offset::ZERO).expect("a complete batch").0);
    }
    let mut host = Host::new(log);
    host.lead();
    assert_eq!(host.failures, [], "the group coordinator does not mistake a marker's key for a group record");
    let left = [("committed", None), ("open", Some(ProducerId(3))), ("plain", None)];
    let left = SortedMap::from(left.map(|(text, open)| (word(text).key, open)));
    assert_eq!(host.coordinators.get::<Words>().and_then(|shard| shard.durable()), Some(&left));
}
