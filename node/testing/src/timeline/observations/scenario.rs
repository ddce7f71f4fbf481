//! Feeds scripted requests to a journal, without a cluster.

use crate::faults::RequestInfo;
use crate::faults::library::Library;
use crate::nodes::ClientRole;
use crate::timeline::{
    Disruption, Excerpt, Fact, Failure, Identity, Journal, Observations, PartitionName, Rejoin, Stored, Write,
};
use crate::{Fault, FaultEffect, Request};
use highwater_core::batch::{Header, Record};
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::ops::RangeInclusive;

const START_OF_CLOCK_MS: i64 = 1_700_000_000_000;

/// The effect and error code of the fault that hits a request.
pub(super) type Injection = Option<(FaultEffect, Option<ErrorCode>)>;

pub(super) const OK: Injection = None;
pub(super) const REFUSED: Injection = Some((FaultEffect::Refuse, Some(ErrorCode::NotEnoughReplicas)));
pub(super) const DENIED: Injection = Some((FaultEffect::Refuse, Some(ErrorCode::TopicAuthorizationFailed)));
pub(super) const RESPONSE_LOST: Injection = Some((FaultEffect::LoseAnswer, None));
pub(super) const DELAYED: Injection = Some((FaultEffect::Delay, None));
pub(super) const HELD: Injection = Some((FaultEffect::Hold, None));

/// The number is both the connection and the producer id.
#[derive(Clone, Copy)]
pub(super) enum Producer {
    Plain(u64),
    Idempotent(u64),
    Transactional(u64),
}

pub(super) struct Scenario {
    pub(super) journal: Journal,
    pub(super) role: ClientRole,
    pub(super) client: &'static str,
    /// How many equal records each write holds.
    pub(super) copies: usize,
    pub(super) acks: i16,
    /// See [`Disruption::position`].
    pub(super) fault_position: u32,
    pub(super) library: Library,
    pub(super) includes_aborted: bool,
    pub(super) group: &'static str,
    ms: u64,
    log_ends: SortedMap<PartitionName, i64>,
}

/// `orders` is partition 0, and `orders/2` is partition 2.
pub(super) fn parse_partition(name: &str) -> PartitionName {
    let (topic, partition) = name.split_once('/').unwrap_or((name, "0"));
    PartitionName { topic: topic.into(), index: partition.parse().unwrap() }
}

impl Scenario {
    pub(super) fn new() -> Self {
        let mut journal = Journal::new();
        journal.fixed_ms = Some(0);
        Self {
            journal,
            role: ClientRole::Default,
            client: "rdkafka",
            copies: 1,
            acks: -1,
            fault_position: 1,
            library: Library::Other,
            includes_aborted: false,
            group: "billing",
            ms: 0,
            log_ends: SortedMap::new(),
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.ms += ms;
        self.journal.fixed_ms = Some(self.ms);
    }

    /// Parses `key=value` or `key=value#header` into a record with the current timestamp.
    pub(super) fn record(&self, text: &str) -> Excerpt {
        let (key, value) = text.split_once('=').unwrap();
        let (value, header) = value.split_once('#').unwrap_or((value, ""));
        Excerpt::of(&Record {
            offset: Offset(0),
            timestamp: Timestamp(START_OF_CLOCK_MS + self.ms as i64),
            key: Some(key.to_owned().into()),
            value: Some(value.to_owned().into()),
            headers: vec![Header { key: header.to_owned().into(), value: None }],
        })
    }

    pub(super) fn write(
        &mut self,
        producer: Producer,
        partition: &str,
        text: &str,
        injection: Injection,
    ) -> Excerpt {
        let record = self.record(text);
        self.send(producer, partition, &record, injection);
        record
    }

    pub(super) fn send(
        &mut self,
        producer: Producer,
        partition: &str,
        record: &Excerpt,
        injection: Injection,
    ) {
        let end = self.log_ends.entry(parse_partition(partition)).or_default();
        let mut stored = Stored::No;
        if is_executed(injection) {
            stored = Stored::At(*end);
            *end += self.copies as i64;
        }
        self.send_as(producer, partition, record, stored, injection);
    }

    pub(super) fn send_as(
        &mut self,
        producer: Producer,
        partition: &str,
        record: &Excerpt,
        stored: Stored,
        injection: Injection,
    ) {
        let (Producer::Plain(connection)
        | Producer::Idempotent(connection)
        | Producer::Transactional(connection)) = producer;
        let write = Write {
            acks: self.acks,
            partition: parse_partition(partition),
            stored,
            records: vec![record.clone(); self.copies],
            is_idempotent: !matches!(producer, Producer::Plain(_)),
            is_transactional: matches!(producer, Producer::Transactional(_)),
            is_first_of_producer: false,
            producer_id: connection as i64,
        };
        self.request(connection, Request::Produce, vec![Fact::Wrote(write)], injection);
    }

    pub(super) fn abort(&mut self, connection: u64) {
        let fact =
            Fact::TransactionEnded { producer_id: connection as i64, is_commit: false, is_stored: true };
        self.request(connection, Request::EndTxn, vec![fact], OK);
    }

    /// Writes `order-0` and so on to `orders`.
    pub(super) fn feed(&mut self, count: usize) {
        for number in 0..count {
            self.write(Producer::Idempotent(999), "orders", &format!("order-{number}=paid"), OK);
        }
    }

    /// A member of `billing` gets `orders` and fetches. It fetches on the connection with the next number.
    pub(super) fn join_and_fetch(&mut self, connection: u64, offsets: RangeInclusive<i64>) {
        self.sync(connection, OK);
        self.fetch(connection + 1, "orders", offsets, OK);
    }

    pub(super) fn start_at_end(&mut self, connection: u64) {
        let partition = parse_partition("orders");
        let offset = self.log_ends[&partition];
        self.request(connection, Request::Fetch, vec![Fact::StartedAtEnd { partition, offset }], OK);
    }

    pub(super) fn sync(&mut self, connection: u64, injection: Injection) {
        let facts = vec![Fact::Member(member(connection)), Fact::Assigned(vec![parse_partition("orders")])];
        self.request(connection, Request::SyncGroup, facts, injection);
    }

    pub(super) fn fetch(
        &mut self,
        connection: u64,
        partition: &str,
        offsets: RangeInclusive<i64>,
        injection: Injection,
    ) {
        let fact = Fact::Read {
            partition: parse_partition(partition),
            offsets,
            includes_aborted: Some(self.includes_aborted),
        };
        self.request(connection, Request::Fetch, vec![fact], injection);
    }

    pub(super) fn commit(&mut self, connection: u64, next: i64, injection: Injection) {
        let sender = Some(member(connection));
        let fact = Fact::Committed {
            partition: parse_partition("orders"),
            next,
            is_stored: is_executed(injection),
            sender,
        };
        self.request(connection, Request::OffsetCommit, vec![fact], injection);
    }

    pub(super) fn begin_join(&mut self, connection: u64, rejoin: Rejoin) {
        self.journal.join_started(self.request_info(connection, Request::JoinGroup), rejoin);
    }

    fn request_info(&self, connection: u64, request: Request) -> RequestInfo<'static> {
        let group = matches!(
            request,
            Request::JoinGroup | Request::SyncGroup | Request::OffsetCommit | Request::ShareFetch
        )
        .then_some(self.group);
        RequestInfo {
            request,
            client: self.client,
            group,
            facts: &[],
            connection,
            role: self.role,
            library: self.library,
            is_established: false,
        }
    }

    pub(super) fn request(
        &mut self,
        connection: u64,
        request: Request,
        facts: Vec<Fact>,
        injection: Injection,
    ) {
        let info = self.request_info(connection, request);
        self.journal.request_received(info);
        let fault = injection.map(|(effect, error)| {
            let error = error.map(|code| code.name().to_owned());
            Box::new(Fault { error, ..Fault::new(request, effect) })
        });
        let partitions = facts.iter().filter_map(Fact::partition).cloned().collect();
        let facts = if injection == HELD { Vec::new() } else { facts };
        let failure = injection.and_then(|(_, error)| error).map(Failure::Error);
        self.journal.request(
            info,
            1,
            facts,
            Disruption { fault, position: self.fault_position, partitions, failure },
        );
        self.wait(1);
    }

    pub(super) fn observe(&self, test: Option<&str>) -> Observations {
        Observations::of([&self.journal.details()], test)
    }
}

fn member(connection: u64) -> Identity {
    Identity::Member(format!("member-{connection}").into())
}

fn is_executed(injection: Injection) -> bool {
    !matches!(injection, Some((FaultEffect::Refuse | FaultEffect::Rebalance | FaultEffect::KillService, _)))
}
