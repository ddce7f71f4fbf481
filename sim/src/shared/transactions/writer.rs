//! A transactional producer that commits, aborts, stalls and restarts, and whose requests are sometimes
//! delayed.

use super::{
    Ask, Entry, Ledger, NamedPartition, PARTITIONS, PAYMENTS, RECEIPTS, Step, TIMEOUT_MS, Told, UNANSWERED,
    What,
};
use crate::shared::rng::Rng;
use highwater_core::batch::{Builder, Codec, Marker};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;

pub(super) const NOBODY: Producer = Producer { id: ProducerId::NONE, epoch: ProducerEpoch(-1) };
/// The maximum number of payments that a copier copies in one transaction.
const COPIED_MAX: usize = 8;
/// The probability, in thousandths, that a payer crashes permanently in its last transaction.
const MORTAL_PERMILLE: u32 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Payer,
    Copier,
    /// A second copier that occasionally takes over the transactional id while the first copier is still
    /// running.
    Rival,
}

#[derive(Debug)]
enum Planned {
    /// Sends the operation, and retries it until a success or a non-retriable error.
    Ask(What),
    /// Sends an earlier request as if the network had delayed it. The writer has moved on and does not act on
    /// the response.
    Late(Ask),
    /// Sends a write without waiting for the response. The abort of its transaction follows immediately.
    Abandoned(What),
    Rest(u64),
    /// Restarts the writer, which loses all state except its transactional id.
    Crash,
}

#[derive(Debug)]
pub(crate) struct Writer {
    id: &'static str,
    role: Role,
    is_old: bool,
    rng: Rng,
    now: Timestamp,
    producer: Producer,
    sequences: SortedMap<NamedPartition, i32>,
    plan: VecDeque<Planned>,
    transaction: u32,
    /// Whether the request in flight is delayed or abandoned. `is_fenced` says whether its epoch was already
    /// fenced when it was sent.
    is_late: bool,
    is_fenced: bool,
    /// Whether the writer must call InitProducerId before its next transaction. A legacy client needs a new
    /// epoch after a request without a response, because that request could still arrive during its next
    /// transaction.
    needs_epoch: bool,
    /// A request from an earlier producer epoch, saved to be sent later as a delayed request.
    stray: Option<Ask>,
    /// For each partition, the last record written in a transaction that was planned to commit.
    kept: SortedMap<NamedPartition, Entry>,
    /// Whether the writer crashes permanently in its last transaction, which only the transaction timeout can
    /// then end.
    is_mortal: bool,
    /// Whether a record of the writer's current transaction has been acknowledged.
    has_written: bool,
    /// Whether the writer sleeps before it ends each transaction, instead of between transactions.
    dawdles: bool,
}

impl Writer {
    pub(super) fn new(id: &'static str, role: Role, is_old: bool, mut rng: Rng) -> Self {
        let plan =
            VecDeque::from([Planned::Rest(rng.within(1, if role == Role::Rival { 5000 } else { 50 }))]);
        // Use a clone of the generator, so that this choice does not change the writer's behaviour before the
        // crash.
        let is_mortal = role == Role::Payer && rng.clone().fork().happens(MORTAL_PERMILLE);
        Self {
            is_mortal,
            has_written: false,
            dawdles: false,
            id,
            role,
            is_old,
            rng,
            now: Timestamp(0),
            producer: NOBODY,
            sequences: SortedMap::new(),
            plan,
            transaction: 0,
            is_late: false,
            is_fenced: false,
            needs_epoch: true,
            stray: None,
            kept: SortedMap::new(),
        }
    }

    pub(super) fn dawdling(self) -> Self {
        Self { dawdles: true, ..self }
    }

    const fn ask(&self, what: What) -> Ask {
        Ask { id: self.id, producer: self.producer, is_old: self.is_old, what }
    }

    pub(super) fn next(&mut self, ledger: &mut Ledger, now: Timestamp) -> Option<Step> {
        self.now = now;
        let ends = if self.role == Role::Copier { ledger.is_closed } else { ledger.is_calm };
        let has_ended = if self.is_mortal { self.has_written } else { self.plan.is_empty() };
        if has_ended && ends {
            ledger.payers_ended += usize::from(self.role == Role::Payer);
            return None;
        }
        if self.plan.is_empty() {
            self.begin(ledger);
        }
        let planned = self.plan.pop_front()?;
        self.is_late = matches!(planned, Planned::Late(_));
        let ask = match planned {
            Planned::Ask(what) => self.ask(what),
            Planned::Late(ask) => ask,
            Planned::Abandoned(what) => {
                (self.is_late, self.is_fenced) = (true, false);
                return Some(Step::Abandon(self.ask(what)));
            }
            Planned::Rest(ms) => return Some(Step::Rest(ms)),
            Planned::Crash => {
                self.crash();
                return self.next(ledger, now);
            }
        };
        if matches!(ask.what, What::End(Marker::Commit)) && !self.is_late {
            ledger.sends_commit(self.transaction);
        }
        self.is_fenced = ledger.is_fenced(ask.producer);
        Some(Step::Ask(ask))
    }

    fn crash(&mut self) {
        // Treat the next planned write as in flight at the time of the crash.
        if let Some(Planned::Ask(what @ What::Write(..))) = self.plan.pop_front() {
            self.stray = Some(self.ask(what));
        }
        (self.producer, self.needs_epoch) = (NOBODY, true);
        self.plan = VecDeque::from([Planned::Rest(
            self.rng.within(1, if self.role == Role::Rival { 4000 } else { 400 }),
        )]);
    }

    fn partition(&mut self) -> i32 {
        self.rng.below(PARTITIONS as u64) as i32
    }

    fn begin(&mut self, ledger: &mut Ledger) {
        if self.needs_epoch {
            return self.plan.push_back(Planned::Ask(What::Init));
        }
        // Without this sleep, the next transaction races with the markers of the previous one.
        if self.rng.happens(600) && !ledger.is_calm && !self.dawdles {
            self.plan.push_back(Planned::Rest(self.rng.within(1, 900)));
        }
        if self.role == Role::Payer {
            let payments = Vec::from_iter((0..self.rng.within(1, 3)).map(|_| ledger.new_payment()));
            self.plan_transaction(ledger, PAYMENTS, &payments, None);
        } else {
            let partition = self.partition();
            self.plan.push_back(Planned::Ask(What::Offset(partition)));
        }
    }

    fn plan_transaction(
        &mut self,
        ledger: &mut Ledger,
        topic: &'static str,
        payments: &[u32],
        hold: Option<What>,
    ) {
        self.transaction = ledger.begin();
        self.has_written = false;
        let aborts_permille = if self.dawdles { 600 } else { 250 };
        let marker =
            if self.rng.happens(aborts_permille) && !ledger.is_calm { Marker::Abort } else { Marker::Commit };
        let lanes = Vec::from_iter(payments.iter().map(|_| (topic, self.partition())));
        // Clients may add a partition to which they never write.
        let spare = self.rng.happens(200).then_some((RECEIPTS, 0));
        let mut asks =
            Vec::from_iter(self.is_old.then(|| What::Add(lanes.iter().copied().chain(spare).collect())));
        asks.extend(lanes.iter().zip(payments).map(|(lane, payment)| self.write(*lane, *payment, marker)));
        asks.extend(hold.iter().filter(|_| self.is_old).map(|_| What::AddGroup));
        self.plan.extend(asks.into_iter().chain(hold).chain([What::End(marker)]).map(Planned::Ask));
        if self.dawdles {
            self.plan.insert(self.plan.len() - 1, Planned::Rest(self.rng.within(100, 1500)));
        }
        if !ledger.is_calm {
            self.disturb(ledger, lanes[0], marker);
        }
    }

    fn write(&mut self, lane: NamedPartition, payment: u32, marker: Marker) -> What {
        let entry = Entry { transaction: self.transaction, payment };
        if marker == Marker::Commit {
            self.kept.insert(lane, entry);
        }
        // An aborted record reuses the key of a committed record. Compaction must not drop the committed record
        // in its favour.
        let key = self.kept.get(&lane).unwrap_or(&entry).bytes();
        let sequence = self.sequences.entry(lane).or_default();
        let mut builder = Builder::new(Codec::None)
            .idempotent(self.producer.id, self.producer.epoch, Sequence(*sequence))
            .transactional();
        *sequence += 1;
        builder.push(self.now, Some(&key), Some(&entry.bytes()), &[]);
        What::Write(lane, entry, builder.build())
    }

    /// Randomly adds a client-side fault to the planned transaction: a stall near the timeout, a crash, a
    /// delayed or abandoned request, or a reused sequence number.
    fn disturb(&mut self, ledger: &mut Ledger, lane: NamedPartition, marker: Marker) {
        let at = self.rng.within(1, self.plan.len() as u64 - 1) as usize;
        match self.rng.below(30) {
            0 => self.plan.insert(at, Planned::Rest(TIMEOUT_MS as u64 + self.rng.within(0, 300) - 50)),
            1 => self.plan.insert(at, Planned::Crash),
            2..12 => {
                if let Some(stray) = self.stray.take() {
                    self.plan.insert(at, Planned::Late(stray));
                }
            }
            12..22 if marker == Marker::Abort => {
                let write = self.write(lane, ledger.new_payment(), marker);
                self.plan.extend([Planned::Rest(self.rng.within(0, 20)), Planned::Late(self.ask(write))]);
                self.needs_epoch |= self.is_old;
            }
            // A legacy client assumes that the aborted record never arrived, and reuses its sequence number
            // (ID-03).
            22..26 if marker == Marker::Abort => {
                *self.sequences.entry(lane).or_default() -= i32::from(self.is_old);
            }
            26.. if marker == Marker::Abort => {
                let first = self.plan.iter().position(|step| matches!(step, Planned::Ask(What::Write(..))));
                if let Some(Planned::Ask(write)) =
                    first.and_then(|first| self.plan.split_off(first).pop_front())
                {
                    self.plan.extend([Planned::Abandoned(write), Planned::Ask(What::End(marker))]);
                    self.needs_epoch |= self.is_old;
                }
            }
            _ => {}
        }
    }

    pub(super) fn told(&mut self, ledger: &mut Ledger, ask: Ask, answer: Result<Told, ErrorCode>) {
        // A deposed leader may still report a batch as a duplicate, but none of its new appends are
        // acknowledged.
        if let (What::Write(..), Ok(_), true, true) = (&ask.what, &answer, self.is_fenced, self.is_late) {
            ledger.complain("O29", format!("{ask} was accepted after its epoch was fenced"));
        }
        match answer {
            _ if self.is_late => {}
            Ok(told) => self.go_on(ledger, ask, told),
            Err(code) if code.is_retriable() => {
                self.needs_epoch |= self.is_old && code == UNANSWERED;
                self.plan.push_front(Planned::Ask(ask.what));
                self.plan.push_front(Planned::Rest(self.rng.within(10, 150)));
            }
            Err(ErrorCode::ProducerFenced) if matches!(ask.what, What::Init) => self.crash(),
            Err(ErrorCode::InvalidTxnState) if matches!(ask.what, What::End(_)) => {
                ledger.complain("O25", format!("{ask} failed with INVALID_TXN_STATE, which is fatal for a client"));
            }
            Err(_) => {
                self.plan.clear();
                self.needs_epoch = self.is_old || matches!(ask.what, What::End(_));
                self.plan.push_back(if self.needs_epoch {
                    Planned::Rest(10)
                } else {
                    Planned::Ask(What::End(Marker::Abort))
                });
            }
        }
    }

    fn go_on(&mut self, ledger: &mut Ledger, ask: Ask, told: Told) {
        if let Told::Producer(producer) = told
            && std::mem::replace(&mut self.producer, producer) != producer
        {
            self.sequences.clear();
        }
        match (&ask.what, told) {
            (What::Init, _) => {
                self.needs_epoch = false;
                ledger.initialised(self.producer);
            }
            (&What::Write(lane, entry, _), Told::Offset(offset)) => {
                self.has_written = true;
                ledger.written(lane, offset, entry);
            }
            (What::Hold { is_stranger: true, .. }, _) => {
                ledger.complain("O22", format!("{ask} was accepted from a member that is not in the group"));
            }
            (&What::End(marker), _) => {
                self.has_written = false;
                if marker == Marker::Commit {
                    ledger.commit_answered(self.transaction);
                }
                if !self.is_old {
                    self.stray = Some(ask);
                }
            }
            (&What::Offset(partition), Told::Offset(offset)) => {
                self.plan
                    .push_back(Planned::Ask(What::Read((PAYMENTS, partition), offset.max(Offset::ZERO))));
            }
            (&What::Read(lane, from), Told::Read(read)) => {
                let (mut payments, next) = ledger.fetched(lane, from, &read);
                payments.truncate(COPIED_MAX);
                let Some(&(_, last)) = payments.last() else {
                    return self.plan.push_back(if next > from {
                        Planned::Ask(What::Read(lane, next))
                    } else {
                        Planned::Rest(50)
                    });
                };
                let hold =
                    What::Hold { partition: lane.1, offset: last.plus(1), is_stranger: self.rng.happens(80) };
                self.plan_transaction(
                    ledger,
                    RECEIPTS,
                    &Vec::from_iter(payments.iter().map(|(payment, _)| *payment)),
                    Some(hold),
                );
            }
            _ => {}
        }
    }
}
