//! A simulated member of the share group. It acquires records and accepts most of them, but also releases,
//! rejects or renews some, and never acknowledges a few.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Appetite, Giver, Request, Response, ShareRequest, Shared};
use crate::direct::network::Place;
use crate::direct::oracles::locks::overlap;
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::TOPIC;
use crate::shared::check::sharing::{Exchange, Reign, Verdict};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::share::{Acknowledgement, Acquired, Kind};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;

/// The interval of the member's timer.
const TICK: Time = 20 * MILLI;

/// The maximum number of records that the member requests in one fetch.
const RECORDS_MAX: u64 = 200;

/// A range of records that the member has acquired, with the acknowledgement type that it will send for them.
#[derive(Clone, Copy, Debug)]
struct Had {
    first: Offset,
    last: Offset,
    since: Instant,
    kind: Kind,
    /// The partition's leader and epoch when the records were delivered, or `None` if the delivering broker is
    /// not known to have been the leader.
    ruler: Option<Reign>,
}

impl Had {
    const fn verdict(&self) -> Option<Verdict> {
        match self.kind {
            Kind::Accept => Some(Verdict::Accepted),
            Kind::Reject => Some(Verdict::Rejected),
            _ => None,
        }
    }
}

/// A share request that was sent and has no response yet.
#[derive(Debug)]
struct Asked {
    id: u64,
    sent: Instant,
    since: Time,
    /// The true leader and epoch of each partition when the request was sent.
    reigns: SortedMap<TopicPartition, Reign>,
    said: SortedMap<TopicPartition, Vec<Had>>,
}

/// A member's share session with one broker.
#[derive(Debug, Default)]
struct Session {
    epoch: i32,
    asked: Option<Asked>,
    held: SortedMap<TopicPartition, Vec<Had>>,
    /// The earliest time at which the member sends the session's next request.
    at: Time,
}

/// A simulated member of the share group, with one share session per partition leader.
#[derive(Debug)]
pub(crate) struct Sharer {
    contact: Contact,
    sessions: SortedMap<Place, Session>,
    is_calm: bool,
}

impl Sharer {
    pub(crate) const fn new(contact: Contact) -> Self {
        Self { contact, sessions: SortedMap::new(), is_calm: false }
    }

    pub(crate) const fn contact(&mut self) -> &mut Contact {
        &mut self.contact
    }

    /// Makes the member accept every record from now on.
    pub(crate) const fn settle_down(&mut self) {
        self.is_calm = true;
    }

    /// Handles a broken connection to `node`, which also ends the share session with that node.
    pub(crate) fn reset(&mut self, node: Place) {
        self.contact.reconnect(node);
        self.sessions.remove(&node);
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        let mut led: SortedMap<Place, Vec<TopicPartition>> = SortedMap::new();
        if let Some(image) = self.contact.image().cloned()
            && let Some(topic) = image.topic(TOPIC)
        {
            for (index, _) in topic.partitions.iter() {
                let partition = TopicPartition { topic_id: topic.id, partition: *index };
                if let Some((leader, _)) = self.contact.leader(partition) {
                    led.entry(leader).or_default().push(partition);
                }
            }
        }
        if led.is_empty() || self.contact.rng.happens(20) {
            self.contact.refresh(env);
        }
        for (broker, partitions) in led {
            self.speak(env, broker, partitions);
        }
        self.contact.alarm(env, TICK);
    }

    fn speak(&mut self, env: &mut Env, broker: Place, partitions: Vec<TopicPartition>) {
        let session = self.sessions.entry(broker).or_default();
        if let Some(asked) = &session.asked {
            if env.now < asked.since + REQUEST_TIMEOUT {
                return;
            }
            // The request timed out, but its acknowledgements may still have taken effect.
            *session = Session::default();
            self.contact.refresh(env);
        }
        if env.now < session.at {
            return;
        }
        let said = std::mem::take(&mut session.held);
        let is_joined = self.contact.rng.happens(500);
        let acknowledgements =
            said.iter().map(|(partition, had)| (*partition, acknowledgements(had, is_joined))).collect();
        for (partition, had) in &said {
            for had in had.iter().filter(|had| had.kind != Kind::Renew) {
                env.truth.locks.given_up((*partition, had.first, had.last), self.contact.place as usize);
            }
            for had in had.iter().filter(|had| had.verdict().is_some()) {
                for offset in had.first.0..=had.last.0 {
                    let by = (self.contact.place as usize, i32::from(broker) + 1, env.clock().mono);
                    env.truth.shares.finishes((*partition, Offset(offset)), by);
                }
            }
        }
        let epoch = session.epoch;
        let records_max = self.contact.rng.within(1, RECORDS_MAX) as usize;
        let appetite = Appetite::draw(&mut self.contact.rng);
        let request = ShareRequest { epoch, partitions, acknowledgements, records_max, appetite };
        let reigns = env.truth.reigns();
        let sent = env.clock().mono;
        let id = self.contact.ask(env, broker, Request::Share(Box::new(request)));
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.asked = Some(Asked { id, sent, since: env.now, reigns, said });
        }
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Share(result) => self.heard(env, id, result),
            _ => {}
        }
    }

    fn heard(&mut self, env: &mut Env, id: u64, result: Result<Shared, ErrorCode>) {
        let is_answer = |session: &Session| session.asked.as_ref().is_some_and(|asked| asked.id == id);
        let Some((broker, session)) = self.sessions.iter_mut().find(|(_, session)| is_answer(session)) else {
            return;
        };
        let (broker, asked) = (*broker, session.asked.take().expect("a request is in flight"));
        let Ok(shared) = result else {
            self.sessions.remove(&broker);
            return;
        };
        session.epoch += 1;
        let pause = if self.is_calm || !self.contact.rng.happens(50) { 60 } else { 2_000 };
        session.at = env.now + self.contact.rng.below(pause * MILLI);
        let (member, received) = (self.contact.place as usize, env.clock().mono);
        let by = |partition: TopicPartition, giver: Option<Giver>| Exchange {
            member,
            broker: i32::from(broker) + 1,
            sent: asked.sent,
            received,
            // A leader that was deposed and re-elected in the meantime may have older state than before.
            reign: giver.and_then(|Giver { leader_epoch, number }| {
                let reign = asked.reigns.get(&partition)?;
                (reign.epoch == leader_epoch.0).then(|| reign.by(number))
            }),
        };
        for (partition, answer) in &shared {
            let exchange = by(*partition, None);
            for had in asked.said.get(partition).into_iter().flatten() {
                take_verdict(env, *partition, had, exchange, answer.acknowledged);
                if had.kind == Kind::Renew && answer.acknowledged == ErrorCode::None {
                    env.truth.locks.granted((*partition, had.first, had.last), had.ruler, exchange);
                    self.decide(broker, *partition, *had);
                }
            }
        }
        for (partition, answer) in &shared {
            let exchange = by(*partition, answer.records);
            for run in &answer.acquired {
                self.take(env, broker, *partition, run, exchange);
            }
        }
        if shared.values().any(|answer| answer.error != ErrorCode::None) {
            self.sessions.remove(&broker);
            self.contact.refresh(env);
        }
    }

    /// Reports newly acquired records to the oracles, splits them into random ranges, and chooses an
    /// acknowledgement for each range.
    fn take(
        &mut self,
        env: &mut Env,
        broker: Place,
        partition: TopicPartition,
        run: &Acquired,
        by: Exchange,
    ) {
        for offset in run.first.0..=run.last.0 {
            let count = i16::try_from(run.deliveries).unwrap_or(i16::MAX);
            let verdict = env.truth.shares.delivered((partition, Offset(offset)), by, count);
            env.truth.judge_pair(verdict);
        }
        let span = (partition, run.first, run.last);
        let verdict = env.truth.locks.delivered(span, by);
        env.truth.judge("O32", verdict);
        if let Some(held) =
            self.sessions.get_mut(&broker).and_then(|session| session.held.get_mut(&partition))
        {
            // A renewed lock may have expired before the broker sent this response.
            held.retain(|had| !overlap((partition, had.first, had.last), span));
        }
        let mut first = run.first;
        while first <= run.last {
            let is_split = self.contact.rng.happens(300);
            let last = if is_split {
                Offset(self.contact.rng.within(first.0 as u64, run.last.0 as u64) as i64)
            } else {
                run.last
            };
            self.decide(
                broker,
                partition,
                Had { first, last, since: by.received, kind: Kind::Accept, ruler: by.ruler() },
            );
            first = last.plus(1);
        }
    }

    /// Randomly chooses how to acknowledge a range of acquired records, and queues the acknowledgement for the
    /// next request.
    fn decide(&mut self, broker: Place, partition: TopicPartition, had: Had) {
        let kind = match self.contact.rng.below(20) {
            _ if self.is_calm => Kind::Accept,
            0 => return, // Never acknowledged, so the lock expires.
            1 | 2 => Kind::Release,
            3 => Kind::Reject,
            4..=8 => Kind::Renew,
            _ => Kind::Accept,
        };
        if let Some(session) = self.sessions.get_mut(&broker) {
            let held = session.held.entry(partition).or_default();
            held.insert(held.partition_point(|other| other.first < had.first), Had { kind, ..had });
        }
    }
}

/// Builds the acknowledgements for acquired ranges. With `should_merge`, adjacent ranges form one
/// acknowledgement with a type per record; otherwise each range has its own.
fn acknowledgements(held: &[Had], is_joined: bool) -> Vec<Acknowledgement> {
    let mut all: Vec<Acknowledgement> = Vec::new();
    for &Had { first, last, kind, .. } in held {
        let kinds = vec![kind; if is_joined { (last.0 - first.0 + 1) as usize } else { 1 }];
        match all.last_mut().filter(|before| is_joined && before.last.plus(1) == first) {
            Some(before) => {
                before.last = last;
                before.kinds.extend(kinds);
            }
            None => all.push(Acknowledgement { first, last, kinds, reason: None }),
        }
    }
    all
}

fn take_verdict(env: &mut Env, partition: TopicPartition, had: &Had, by: Exchange, result: ErrorCode) {
    for offset in had.first.0..=had.last.0 {
        let at = (partition, Offset(offset));
        match result {
            ErrorCode::None => {
                env.totals.shared += u64::from(had.verdict().is_some());
                let verdict = env.truth.shares.confirmed(at, had.since, by, had.verdict());
                // A deleted record counts as finished, so any acknowledgement of it is valid.
                if env.truth.partition(partition).is_none_or(|known| offset >= known.log_start.0) {
                    env.truth.judge("O32", verdict);
                }
            }
            // Another member had acquired the record by then.
            ErrorCode::InvalidRecordState => env.truth.shares.refused(at, &by),
            // The acknowledgement may have taken effect despite the error.
            _ => {}
        }
    }
}
