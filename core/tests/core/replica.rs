//! Data-driven tests of one partition replica, with the scripts in `scripts/replica`.
//!
//! Each step of a script consists of a command line, `----`, and the expected effects or query result, and ends
//! with an empty line. `UPDATE_SCRIPTS=1` regenerates the expected output; review the diff afterwards.

use bytes::Bytes;
use highwater_core::batch::{
    BatchBuilder, BatchContent, Codec, StampedBatch, TimestampType, TransactionMarker, TransactionNumber,
    ValidBatch, parse_replicated_batches, stamp,
};
use highwater_core::ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId, Sequence, Token,
    TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    Acks, ConsumerFetchParams, EpochEnd, FetchPosition, FollowerFetch, Isolation, IsrAccepted, IsrMember,
    IsrRejection, LeaderAssignment, LeaderFetchOutcome, LeaderFetchResult, LostRange, Replica, ReplicaEffect,
    ReplicaInput, ReplicaRecovery, ReplicaReply, ReplicaRole, ReplicaSettings,
};
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Now, Timestamp};
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

/// Executes script commands against one replica, with a manual clock.
struct ScriptRunner {
    replica: Replica,
    now_ms: u64,
    next_token: u64,
    /// The ISRs proposed to the controller, oldest first. A retry of the latest proposal is not recorded again.
    proposed: Vec<Vec<IsrMember>>,
}

/// One parsed line of a script: a verb, followed by arguments of the form `name=value` or `name`.
struct ScriptCommand<'a> {
    verb: &'a str,
    args: SortedMap<&'a str, &'a str>,
}

impl<'a> ScriptCommand<'a> {
    fn parse(line: &'a str) -> Self {
        let mut words = line.split_whitespace();
        let verb = words.next().expect("a command has a verb");
        Self { verb, args: words.map(|word| word.split_once('=').unwrap_or((word, ""))).collect() }
    }

    fn has_arg(&self, name: &str) -> bool {
        self.args.contains_key(name)
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.args
            .get(name)
            .map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
    }

    fn number_or(&self, name: &str, default: i64) -> i64 {
        self.number(name).unwrap_or(default)
    }

    fn brokers(&self, name: &str) -> Vec<BrokerId> {
        self.args.get(name).unwrap_or(&"1").split(',').map(|id| BrokerId(id.parse().unwrap())).collect()
    }

    fn settings(&self) -> ReplicaSettings {
        ReplicaSettings {
            min_isr: Some(self.number_or("min_isr", 1) as usize),
            acks_durable: self.has_arg("durable"),
            has_durable_transactions: self.has_arg("durable_transactions"),
            flush_messages: self.number_or("flush_messages", i64::MAX),
            flush_interval: self.number("flush_ms").map(|ms| Duration::from_millis(ms as u64)),
            timestamp_type: if self.has_arg("append_time") {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            allow_deletion: !self.has_arg("compact"),
            lag_max: Duration::from_millis(self.number_or("lag_ms", 30_000) as u64),
            producer_check_interval: Duration::from_millis(self.number_or("expiry_check_ms", 600_000) as u64),
            ..ReplicaSettings::default()
        }
    }

    fn epoch(&self, name: &str) -> Option<LeaderEpoch> {
        self.number(name).map(|epoch| LeaderEpoch(epoch as i32))
    }

    fn isolation(&self) -> Isolation {
        if self.has_arg("committed") { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    }

    fn batch(&self, now_ms: u64) -> ValidBatch {
        if self.has_arg("marker") {
            let producer = (ProducerId(7), ProducerEpoch(0));
            let number = TransactionNumber {
                coordinator_epoch: LeaderEpoch(0),
                number: TransactionNumber::UNNUMBERED,
            };
            return TransactionMarker::Abort.batch(producer, number, Timestamp(now_ms as i64));
        }
        let mut builder = BatchBuilder::new(Codec::None);
        if let Some(pid) = self.number("pid") {
            let epoch = ProducerEpoch(self.number_or("pepoch", 0) as i16);
            builder = builder.idempotent(ProducerId(pid), epoch, Sequence(self.number_or("seq", 0) as i32));
        }
        for _ in 0..self.number_or("n", 1) {
            builder.push(Timestamp(self.number_or("ts", now_ms as i64)), None, Some(b"v"), &[]);
        }
        builder.build()
    }
}

impl ScriptRunner {
    fn new(command: &ScriptCommand<'_>) -> Self {
        let mut recovery = ReplicaRecovery::from_log_start(Offset(command.number_or("start", 0)));
        if let Some(end) = command.number("end") {
            let n = end - command.number_or("start", 0);
            let mut header = *{
                let mut builder = BatchBuilder::new(Codec::None);
                if command.has_arg("ends_with_transaction") {
                    builder =
                        builder.idempotent(ProducerId(7), ProducerEpoch(0), Sequence(0)).transactional();
                }
                (0..n).for_each(|_| builder.push(Timestamp(0), None, None, &[]));
                builder.build()
            }
            .header();
            header.base_offset = Offset(command.number_or("start", 0));
            header.leader_epoch = LeaderEpoch(command.number_or("epoch", 0) as i32);
            recovery.observe(&header, BatchContent::Records).unwrap();
        }
        let end = recovery.log_end();
        let flushed = Offset(command.number_or("flushed", end.0));
        let recovered = recovery.finish(flushed, Offset(command.number_or("hw", 0)));
        let replica = Replica::new(TopicPartition::default(), BrokerId(1), command.settings(), recovered);
        Self { replica, now_ms: 1000, next_token: 1, proposed: Vec::new() }
    }

    fn now(&self) -> Now {
        let mono = Instant::ZERO + Duration::from_millis(self.now_ms);
        Now { mono, wall: Timestamp(self.now_ms as i64) }
    }

    fn token(&mut self, command: &ScriptCommand<'_>) -> Token {
        let token = command.number("token").map_or(self.next_token, |token| token as u64);
        self.next_token = self.next_token.max(token + 1);
        Token(token)
    }

    fn input(&mut self, c: &ScriptCommand<'_>) -> Option<ReplicaInput> {
        Some(match c.verb {
            "lead" => ReplicaInput::Lead(LeaderAssignment {
                leader_epoch: c.epoch("epoch").unwrap(),
                partition_epoch: PartitionEpoch(c.number_or("version", 0) as i32),
                replication_factor: c.brokers("replicas").len(),
                replicas: c.brokers("replicas"),
                isr: c.brokers("isr"),
                elr: if c.has_arg("elr") { c.brokers("elr") } else { Vec::new() },
            }),
            "follow" => ReplicaInput::Follow {
                leader: c.number("leader").map(|id| BrokerId(id as i32)),
                leader_epoch: c.epoch("epoch").unwrap(),
                partition_epoch: PartitionEpoch(c.number_or("version", 0) as i32),
            },
            "produce" => ReplicaInput::Produce {
                token: self.token(c),
                batch: c.batch(self.now_ms),
                acks: if c.has_arg("acks") { Acks::All } else { Acks::Leader },
                leader_epoch: c.epoch("bound"),
            },
            "appended" => ReplicaInput::Appended { through: Offset(c.number("through").unwrap()) },
            "append-failed" => ReplicaInput::AppendFailed,
            "flushed" => ReplicaInput::Flushed { through: Offset(c.number("through").unwrap()) },
            "flush-failed" => ReplicaInput::FlushFailed,
            "fetched" => ReplicaInput::FollowerFetched(self.follower_fetch(c)),
            "isr-accepted" => ReplicaInput::IsrReply {
                leader_epoch: c.epoch("epoch").unwrap(),
                partition_epoch: PartitionEpoch(c.number("at").unwrap() as i32),
                proposed: self.proposal(c),
                result: Ok(IsrAccepted {
                    leader_epoch: c.epoch("epoch").unwrap(),
                    partition_epoch: PartitionEpoch(c.number("version").unwrap() as i32),
                    isr: c.brokers("isr"),
                }),
            },
            "isr-refused" => ReplicaInput::IsrReply {
                leader_epoch: c.epoch("epoch").unwrap(),
                partition_epoch: PartitionEpoch(c.number("at").unwrap() as i32),
                proposed: self.proposal(c),
                result: Err(if c.has_arg("ineligible") {
                    IsrRejection::Ineligible
                } else if c.has_arg("stale") {
                    IsrRejection::Stale
                } else {
                    IsrRejection::Retry
                }),
            },
            "replicate" | "diverging" | "out-of-range" => ReplicaInput::Replicate(self.leader_reply(c)),
            "truncated" => ReplicaInput::Truncated { end: Offset(c.number("end").unwrap()), producers: None },
            "delete-records" => ReplicaInput::DeleteRecords {
                token: self.token(c),
                before: Offset(c.number("before").unwrap()),
            },
            "retain" => ReplicaInput::Retain { log_start: Offset(c.number("start").unwrap()) },
            "start-kept" => ReplicaInput::LogStartPersisted { through: Offset(c.number("through").unwrap()) },
            "watch" => ReplicaInput::Watch {
                token: self.token(c),
                beyond: Offset(c.number("beyond").unwrap()),
                isolation: c.isolation(),
            },
            "watch-replica" => ReplicaInput::WatchReplica {
                token: self.token(c),
                end_beyond: Offset(c.number("end").unwrap()),
                high_watermark_beyond: Offset(c.number("hw").unwrap()),
            },
            "forget" => ReplicaInput::CancelWaiter { token: Token(c.number("token").unwrap() as u64) },
            "damaged" => ReplicaInput::Damaged(LostRange {
                first: Offset(c.number("first").unwrap()),
                next: Offset(c.number("next").unwrap()),
            }),
            "inactive" => ReplicaInput::Inactive(c.brokers("brokers")),
            "configure" => ReplicaInput::Configure(c.settings()),
            "block-writes" => ReplicaInput::BlockWrites { until: self.now().mono + Duration::from_secs(15) },
            "delete" => ReplicaInput::Delete,
            _ => return None,
        })
    }

    /// Returns the proposed ISR that a scripted controller reply refers to: the newest proposal, or the one
    /// that many proposals earlier if the command has a `before` argument. Returns an empty list if there is no
    /// such proposal.
    fn proposal(&self, c: &ScriptCommand<'_>) -> Vec<IsrMember> {
        self.proposed.iter().nth_back(c.number_or("before", 0) as usize).cloned().unwrap_or_default()
    }

    /// Records the ISR of a `ProposeIsr` effect as the broker would send it to the controller, with a broker
    /// epoch for every member (1 if unknown). Ignores other effects and a repetition of the latest proposal.
    fn record_proposal(&mut self, effect: &ReplicaEffect) {
        let ReplicaEffect::ProposeIsr { isr, .. } = effect else { return };
        let with_broker_epoch = |member: &IsrMember| IsrMember {
            broker_epoch: member.broker_epoch.or(Some(BrokerEpoch(1))),
            ..*member
        };
        let isr: Vec<_> = isr.iter().map(with_broker_epoch).collect();
        if self.proposed.last() != Some(&isr) {
            self.proposed.push(isr);
        }
    }

    fn follower_fetch(&self, c: &ScriptCommand<'_>) -> FollowerFetch {
        let end = Offset(c.number("end").unwrap());
        let log_start = Offset(c.number_or("start", 0));
        let last_copied_epoch = self.replica.epochs().epoch_of(end.plus(-1)).filter(|_| end > log_start);
        FollowerFetch {
            broker: BrokerId(c.number("broker").unwrap() as i32),
            broker_epoch: BrokerEpoch(c.number_or("life", 1)),
            position: FetchPosition {
                leader_epoch: c.epoch("epoch").unwrap(),
                offset: end,
                safe_end: Offset(c.number_or("safe", end.0)),
                last_epoch: c.epoch("last").or(last_copied_epoch).unwrap_or(LeaderEpoch::NONE),
                log_start,
            },
        }
    }

    /// Builds the leader's reply to this follower's fetch from the script command `c`. By default, the reply
    /// echoes the follower's current fetch position. The arguments `epoch`, `at` and `last` override the leader
    /// epoch, the fetch offset and the last fetched epoch.
    fn leader_reply(&self, c: &ScriptCommand<'_>) -> LeaderFetchResult {
        let position = self.replica.fetch_position();
        let position =
            position.map(|(_, position)| (position.leader_epoch, position.offset, position.last_epoch));
        let (epoch, offset, last_epoch) = position.unwrap_or((LeaderEpoch(0), Offset(0), LeaderEpoch::NONE));
        let outcome = match c.verb {
            "diverging" => LeaderFetchOutcome::Diverging(EpochEnd {
                epoch: c.epoch("of").unwrap(),
                end: Offset(c.number("end").unwrap()),
            }),
            "out-of-range" => LeaderFetchOutcome::OutOfRange {
                log_start: Offset(c.number("start").unwrap()),
                log_end: Offset(c.number("end").unwrap()),
            },
            _ => LeaderFetchOutcome::Data {
                high_watermark: Offset(c.number_or("hw", 0)),
                log_start: Offset(c.number_or("start", 0)),
                batches: self.copied_batches(c, epoch, offset),
            },
        };
        LeaderFetchResult {
            leader: BrokerId(c.number_or("leader", 2) as i32),
            leader_epoch: c.epoch("epoch").unwrap_or(epoch),
            offset: Offset(c.number_or("at", offset.0)),
            last_epoch: c.epoch("last").unwrap_or(last_epoch),
            outcome,
        }
    }

    /// Returns the batches for a scripted leader's reply: one batch, or none if the record count argument `n`
    /// is absent or 0. The arguments `base` and `of` set the batch's base offset and leader epoch, which
    /// default to `offset` and `epoch`.
    fn copied_batches(&self, c: &ScriptCommand<'_>, epoch: LeaderEpoch, offset: Offset) -> Vec<StampedBatch> {
        if c.number_or("n", 0) == 0 {
            return Vec::new();
        }
        let base = Offset(c.number_or("base", offset.0));
        let stamped = stamp(&c.batch(self.now_ms), base, c.epoch("of").unwrap_or(epoch), None);
        parse_replicated_batches(&Bytes::from([stamped.head(), stamped.rest()].concat())).unwrap()
    }

    fn run(&mut self, line: &str) -> String {
        let command = ScriptCommand::parse(line);
        let mut out = Outbox::new();
        let mut text = String::new();
        if command.verb == "new" {
            *self = Self::new(&command);
        } else if command.verb == "tick" {
            self.now_ms += command.number("ms").unwrap() as u64;
            let due = self.replica.next_timeout().is_some_and(|deadline| deadline <= self.now().mono);
            writeln!(text, "{}", if due { "due" } else { "not due" }).unwrap();
            if due {
                self.replica.handle_timeout(self.now(), &mut out);
            }
        } else if let Some(input) = self.input(&command) {
            self.replica.handle(self.now(), input, &mut out);
        } else {
            return self.query(&command);
        }
        self.replica.assert_invariants();
        for effect in out.drain() {
            self.record_proposal(&effect);
            writeln!(text, "{}", format_effect(&effect)).unwrap();
        }
        text
    }

    fn query(&self, command: &ScriptCommand<'_>) -> String {
        let r = &self.replica;
        match command.verb {
            "state" => {
                let role = match r.role() {
                    ReplicaRole::Leader(l) => {
                        format!("leader of epoch {}, high watermark {:?}", l.leader_epoch, l.high_watermark)
                    }
                    ReplicaRole::Follower(f) => match r.fetch_position() {
                        None => format!("follower in epoch {}", f.leader_epoch),
                        Some((leader, position)) => format!(
                            "follower in epoch {} of {leader}, at {} of epoch {}, safe to {}{}",
                            f.leader_epoch,
                            position.offset,
                            position.last_epoch,
                            position.safe_end,
                            // Show the log start that the follower reports if it differs, which happens while
                            // the newest log start is not persisted yet.
                            if position.log_start == r.log_start() {
                                String::new()
                            } else {
                                format!(" from {}", position.log_start)
                            }
                        ),
                    },
                    ReplicaRole::Offline(reason) => format!("offline: {reason:?}"),
                };
                let epochs: Vec<_> =
                    r.epochs().entries().iter().map(|e| format!("{}@{}", e.epoch, e.start)).collect();
                format!(
                    "{role}\nstart {} hw {} lso {} end {} flushed {} epochs {}\n",
                    r.log_start(),
                    r.high_watermark(),
                    r.last_stable_offset(),
                    r.log_end(),
                    r.flushed_end(),
                    epochs.join(" ")
                )
            }
            "isr" => match r.role() {
                ReplicaRole::Leader(l) => {
                    format!("committed {:?} maximal {:?}\n", ids(l.isr()), ids(l.maximal_isr()))
                }
                _ => "no leader\n".to_owned(),
            },
            "bounds" => match r.follower_bounds(&self.follower_fetch(command)) {
                Ok(b) => format!("up to {} (hw {} start {})\n", b.end, b.high_watermark, b.log_start),
                Err(outcome) => format!("{outcome:?}\n"),
            },
            "fetch" => {
                let from = ConsumerFetchParams {
                    offset: Offset(command.number("offset").unwrap()),
                    current_leader_epoch: command.epoch("epoch"),
                    last_fetched_epoch: command.epoch("last"),
                    isolation: command.isolation(),
                    allow_follower: command.has_arg("rack"),
                };
                match r.fetch_bounds(from) {
                    Ok(b) => match b.diverging {
                        Some(end) => format!("diverges: epoch {} ends at {}\n", end.epoch, end.end),
                        None => format!("up to {} (hw {} start {})\n", b.end, b.high_watermark, b.log_start),
                    },
                    Err(code) => format!("{}\n", code.name()),
                }
            }
            "list" => {
                let timestamp = command.number("ts").unwrap();
                match r.list_offset(timestamp, command.isolation(), command.epoch("epoch")) {
                    Ok(listed) => format!("{listed:?}\n"),
                    Err(code) => format!("{}\n", code.name()),
                }
            }
            "epoch-end" => match r.epoch_end(command.epoch("of").unwrap(), command.epoch("epoch")) {
                Ok(end) => format!("epoch {} ends at {}\n", end.epoch, end.end),
                Err(code) => format!("{}\n", code.name()),
            },
            "producers" => match r.active_producers() {
                Ok(active) => active.iter().fold(String::new(), |mut text, p| {
                    writeln!(text, "pid {} epoch {} last sequence {}", p.id, p.epoch, p.last_sequence)
                        .unwrap();
                    text
                }),
                Err(code) => format!("{}\n", code.name()),
            },
            other => panic!("no such command: {other}"),
        }
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

fn format_effect(effect: &ReplicaEffect) -> String {
    match effect {
        ReplicaEffect::Truncate { to, rebuild_producers, reason } => {
            let producers = if *rebuild_producers { ", producers from the log" } else { "" };
            format!("truncate to {to}{producers}: {reason:?}")
        }
        ReplicaEffect::ResetLog { at, reason } => format!("start over at {at}: {reason:?}"),
        ReplicaEffect::ProposeIsr { leader_epoch, partition_epoch, isr } => {
            let isr: Vec<_> = isr
                .iter()
                .map(|m| {
                    m.broker_epoch
                        .map_or(m.broker.to_string(), |broker_epoch| format!("{}/{broker_epoch}", m.broker))
                })
                .collect();
            format!("propose {} in epoch {leader_epoch} after {partition_epoch}", isr.join(" "))
        }
        ReplicaEffect::Append(batch) => {
            let h = batch.header;
            format!("append {}..{} epoch {}", h.base_offset, h.next_offset(), h.leader_epoch)
        }
        ReplicaEffect::AdvanceLogStart { to } => format!("log start {to}"),
        ReplicaEffect::Flush { through } => format!("flush {through}"),
        ReplicaEffect::Wake { token } => format!("wake {token}"),
        ReplicaEffect::Reply { token, reply: ReplicaReply::RecordsDeleted(Ok(low)) } => {
            format!("reply {token}: low watermark {low}")
        }
        ReplicaEffect::Reply { token, reply: ReplicaReply::RecordsDeleted(Err(code)) } => {
            format!("reply {token}: {}", code.name())
        }
        ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(Ok(p)) } => {
            let duplicate_suffix = if p.is_duplicate { " (duplicate)" } else { "" };
            format!(
                "reply {token}: at {} time {} start {}{duplicate_suffix}",
                p.base_offset, p.log_append_time.0, p.log_start
            )
        }
        ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(Err(e)) } => {
            let colon = if e.message.is_empty() { "" } else { ": " };
            format!("reply {token}: {}{colon}{}", e.code.name(), e.message)
        }
    }
}

/// Runs `script` and returns its text with the expected output of each step replaced by the actual output.
fn replay(script: &str) -> String {
    let mut runner = ScriptRunner::new(&ScriptCommand::parse("new"));
    let mut text = String::new();
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        writeln!(text, "{line}").unwrap();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let mut lines_before_output = lines.by_ref().take_while(|line| !line.is_empty());
        assert_eq!(lines_before_output.next().unwrap_or("----"), "----", "a command is one line: {line}");
        lines_before_output.for_each(drop);
        let output = runner.run(line);
        write!(text, "----\n{output}\n").unwrap();
    }
    text.truncate(text.trim_end().len());
    text + "\n"
}

#[test]
pub(crate) fn every_script_matches_its_expected_output() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/tests/core/scripts/replica");
    let mut scripts: Vec<_> = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    for path in scripts {
        let script = std::fs::read_to_string(&path).unwrap();
        let actual = replay(&script);
        // The simulation build runs the scripts with guards disabled, so it must not overwrite them.
        if std::env::var_os("UPDATE_SCRIPTS").is_some() && cfg!(not(sim)) {
            std::fs::write(&path, &actual).unwrap();
        } else {
            let first_difference = script.lines().zip(actual.lines()).position(|(a, b)| a != b);
            assert!(
                script == actual,
                "{path:?} differs, first in line {:?}:\n{actual}",
                first_difference.map(|index| index + 1)
            );
        }
    }
}
