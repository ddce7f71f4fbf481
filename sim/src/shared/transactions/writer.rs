//! A transactional producer that commits, aborts, stands still and starts again, and whose requests sometimes come late.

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
/// How many payments one transaction copies.
const COPIED_MAX: usize = 8;
/// Of a thousand payers, so many die for good.
const MORTAL_PERMILLE: u32 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Payer,
    Copier,
    /// A copier that takes the id over now and then, while the other one lives.
    Rival,
}

#[derive(Debug)]
enum Planned {
    /// Asked until it has a final answer.
    Ask(What),
    /// A request that the network has held back. Its sender has moved on.
    Late(Ask),
    /// A write that the abort of its transaction follows at once.
    Abandoned(What),
    Rest(u64),
    /// The process starts anew, and knows only its transactional id.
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
    /// Whether the request on its way is a late one, and whether its epoch had ended when it left.
    is_late: bool,
    is_fenced: bool,
    /// An old client has to leave its epoch after a request without an answer, which may still arrive in its next transaction.
    needs_epoch: bool,
    /// A request of an earlier epoch.
    stray: Option<Ask>,
    /// The last record of each lane that was meant to be committed.
    kept: SortedMap<NamedPartition, Entry>,
    /// Whether it dies for good in its last transaction, which only the time-out can end.
    is_mortal: bool,
    /// Whether a record of its present transaction was acknowledged.
    has_written: bool,
    /// Whether it rests before it ends a transaction, and not after.
    dawdles: bool,
}

impl Writer {
    pub(super) fn new(id: &'static str, role: Role, is_old: bool, mut rng: Rng) -> Self {
        let plan =
            VecDeque::from([Planned::Rest(rng.within(1, if role == Role::Rival { 5000 } else { 50 }))]);
        // A copy draws, so that all that it does before its death is the same with and without.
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
        // The next request was on its way.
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
        // A transaction that follows at once meets the markers of the one before.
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
        // An aborted record has the key of a committed one, which compaction must not drop for it.
        let key = self.kept.get(&lane).unwrap_or(&entry).bytes();
        let sequence = self.sequences.entry(lane).or_default();
        let mut builder = Builder::new(Codec::None)
            .idempotent(self.producer.id, self.producer.epoch, Sequence(*sequence))
            .transactional();
        *sequence += 1;
        builder.push(self.now, Some(&key), Some(&entry.bytes()), &[]);
        What::Write(lane, entry, builder.build())
    }

    /// Adds to the plan of a transaction what goes wrong in clients.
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
            // It takes the aborted record for one that never arrived (ID-03).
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
        // A deposed leader may still call a batch a duplicate, but it appends nothing that is acknowledged.
        if let (What::Write(..), Ok(_), true, true) = (&ask.what, &answer, self.is_fenced, self.is_late) {
            ledger.complain("O29", format!("{ask} is taken after its epoch has ended"));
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
                ledger.complain("O25", format!("{ask} gets INVALID_TXN_STATE, which ends a client"));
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
                ledger.complain("O22", format!("{ask} is taken from a member that the group does not have"));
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
