//! Tells a journal what clients do, without a cluster. All clients are called `rdkafka`.

use super::{Cause, Excerpt, Fact, Identity, Journal, Mishap, Place, Rejoin, Stored, Write};
use crate::trouble::library::Library;
use crate::trouble::plan::Sighting;
use crate::{Fault, FaultEffect, Request};
use highwater_core::batch::Record;
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::ops::RangeInclusive;

const START_OF_CLOCK_MS: i64 = 1_700_000_000_000;

/// What a trouble does to a request, and its error if it has one.
pub(super) type Fate = Option<(FaultEffect, Option<ErrorCode>)>;

pub(super) const WELL: Fate = None;
pub(super) const REFUSED: Fate = Some((FaultEffect::Refuse, Some(ErrorCode::NotEnoughReplicas)));
pub(super) const DENIED: Fate = Some((FaultEffect::Refuse, Some(ErrorCode::TopicAuthorizationFailed)));
pub(super) const UNANSWERED: Fate = Some((FaultEffect::LoseAnswer, None));
/// By three seconds.
pub(super) const LATE: Fate = Some((FaultEffect::Delay, None));
pub(super) const HELD: Fate = Some((FaultEffect::Hold, None));
pub(super) const DROPPED: Fate = Some((FaultEffect::Rebalance, None));

/// Its connection's number is also its producer id.
#[derive(Clone, Copy)]
pub(super) enum Producer {
    Plain(u64),
    Idempotent(u64),
    Transactional(u64),
}

pub(super) struct Story {
    pub(super) journal: Journal,
    pub(super) is_service: bool,
    pub(super) library: Library,
    pub(super) producer_epoch: i16,
    pub(super) takes_aborted: bool,
    pub(super) awaits_answers: bool,
    pub(super) group: &'static str,
    ms: u64,
    log_ends: SortedMap<Place, i64>,
}

/// `orders` is partition 0, and `orders/2` is partition 2.
fn place(name: &str) -> Place {
    let (topic, partition) = name.split_once('/').unwrap_or((name, "0"));
    Place { topic: topic.into(), partition: partition.parse().unwrap() }
}

impl Story {
    pub(super) fn new() -> Self {
        let mut journal = Journal::new();
        journal.fixed_ms = Some(0);
        Self {
            journal,
            is_service: false,
            library: Library::Other,
            producer_epoch: 0,
            takes_aborted: false,
            awaits_answers: true,
            group: "billing",
            ms: 0,
            log_ends: SortedMap::new(),
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.ms += ms;
        self.journal.fixed_ms = Some(self.ms);
    }

    /// A record that the application makes now, from `key=value`.
    pub(super) fn record(&self, text: &str) -> Excerpt {
        let (key, value) = text.split_once('=').unwrap();
        Excerpt::of(&Record {
            offset: Offset(0),
            timestamp: Timestamp(START_OF_CLOCK_MS + self.ms as i64),
            key: Some(key.to_owned().into()),
            value: Some(value.to_owned().into()),
            headers: Vec::new(),
        })
    }

    pub(super) fn write(&mut self, producer: Producer, partition: &str, text: &str, fate: Fate) -> Excerpt {
        let record = self.record(text);
        self.send(producer, partition, &record, fate);
        record
    }

    pub(super) fn send(&mut self, producer: Producer, partition: &str, record: &Excerpt, fate: Fate) {
        let end = self.log_ends.entry(place(partition)).or_default();
        let mut stored = Stored::No;
        if is_carried_out(fate) {
            stored = Stored::At(*end);
            *end += 1;
        }
        self.send_as(producer, partition, record, stored, fate);
    }

    pub(super) fn send_as(
        &mut self,
        producer: Producer,
        partition: &str,
        record: &Excerpt,
        stored: Stored,
        fate: Fate,
    ) {
        let (Producer::Plain(connection)
        | Producer::Idempotent(connection)
        | Producer::Transactional(connection)) = producer;
        let write = Write {
            place: place(partition),
            stored,
            records: vec![record.clone()],
            is_idempotent: !matches!(producer, Producer::Plain(_)),
            is_transactional: matches!(producer, Producer::Transactional(_)),
            is_first_of_producer: false,
            producer_id: connection as i64,
            producer_epoch: self.producer_epoch,
            awaits_answer: self.awaits_answers,
        };
        self.request(connection, Request::Produce, vec![Fact::Wrote(write)], fate);
    }

    pub(super) fn ask_for_id(&mut self, connection: u64, fate: Fate) {
        let fact = Fact::Began { producer_id: connection as i64, is_stored: is_carried_out(fate) };
        self.request(connection, Request::InitProducerId, vec![fact], fate);
    }

    pub(super) fn end_transaction(&mut self, connection: u64, commits: bool) {
        let fact = Fact::Ended { producer_id: connection as i64, commits, is_stored: true };
        self.request(connection, Request::EndTxn, vec![fact], WELL);
    }

    /// Writes `order-0` and so on to `orders`.
    pub(super) fn feed(&mut self, count: usize) {
        for number in 0..count {
            self.write(Producer::Idempotent(999), "orders", &format!("order-{number}=paid"), WELL);
        }
    }

    /// A member of `billing` gets `orders` and fetches. It fetches on the connection with the next number.
    pub(super) fn join_and_fetch(&mut self, connection: u64, offsets: RangeInclusive<i64>) {
        self.sync(connection, WELL);
        self.fetch(connection + 1, "orders", offsets, WELL);
    }

    pub(super) fn start_at_end(&mut self, connection: u64) {
        let place = place("orders");
        let offset = self.log_ends[&place];
        self.request(connection, Request::Fetch, vec![Fact::StartedAtEnd { place, offset }], WELL);
    }

    pub(super) fn sync(&mut self, connection: u64, fate: Fate) {
        let facts = vec![Fact::Member(member(connection)), Fact::Assigned(vec![place("orders")])];
        self.request(connection, Request::SyncGroup, facts, fate);
    }

    pub(super) fn fetch(
        &mut self,
        connection: u64,
        partition: &str,
        offsets: RangeInclusive<i64>,
        fate: Fate,
    ) {
        let fact = Fact::Read { place: place(partition), offsets, takes_aborted: Some(self.takes_aborted) };
        self.request(connection, Request::Fetch, vec![fact], fate);
    }

    pub(super) fn commit(&mut self, connection: u64, next: i64, fate: Fate) {
        let sender = Some(member(connection));
        let fact = Fact::Committed { place: place("orders"), next, is_stored: is_carried_out(fate), sender };
        self.request(connection, Request::OffsetCommit, vec![fact], fate);
    }

    pub(super) fn begin_join(&mut self, connection: u64, rejoin: Rejoin) {
        self.journal.join_began(self.sighting(connection, Request::JoinGroup), rejoin);
    }

    fn sighting(&self, connection: u64, request: Request) -> Sighting<'static> {
        let group = matches!(request, Request::JoinGroup | Request::SyncGroup | Request::OffsetCommit)
            .then_some(self.group);
        Sighting {
            request,
            client: "rdkafka",
            group,
            facts: &[],
            connection,
            is_service: self.is_service,
            library: self.library,
            is_established: false,
        }
    }

    fn request(&mut self, connection: u64, request: Request, facts: Vec<Fact>, fate: Fate) {
        let seen = self.sighting(connection, request);
        let trouble = fate.map(|(effect, error)| {
            let ms = (effect == FaultEffect::Delay).then_some(3000);
            let error = error.map(|code| code.name().to_owned());
            Box::new(Fault { ms, error, ..Fault::new(request, effect) })
        });
        let places = facts.iter().filter_map(Fact::place).cloned().collect();
        let facts = if fate == HELD { Vec::new() } else { facts };
        self.journal.request(seen, 1, facts, Mishap { trouble, places, failure: None });
        self.wait(1);
    }

    pub(super) fn cause(&self) -> Cause {
        self.journal.details().diagnosis(&[]).map(|it| it.cause).unwrap_or_default()
    }

    /// Each finding must have the words that stand at its place, in its text or its hint.
    #[track_caller]
    pub(super) fn shows(&self, expected: &[&str]) {
        let findings = self.journal.timeline().findings;
        let told: Vec<_> = findings.iter().map(|it| format!("{} {}", it.text, it.hint)).collect();
        assert_eq!(told.len(), expected.len(), "{told:#?}");
        for (told, words) in told.iter().zip(expected) {
            assert!(told.contains(words), "{words:?} is not in: {told}");
        }
    }
}

fn member(connection: u64) -> Identity {
    Identity::Member(format!("member-{connection}").into())
}

fn is_carried_out(fate: Fate) -> bool {
    !matches!(fate, Some((FaultEffect::Refuse | FaultEffect::Rebalance | FaultEffect::KillService, _)))
}
