//! The state machine of a share group member. It sends heartbeats, looks up partition leaders, manages one
//! session per leader, and handles the brokers' responses.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ShareAcknowledgeResponse, ShareFetchResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    TopicPartitions,
};

use super::session::{ApiError, Lost, RETURN, Session};
use super::{Delivery, Effect, FoundTopic, Input, LostAcknowledgement, Settings, demand};
use crate::client::producer::Lane;
use crate::ids::{BrokerId, PartitionIndex, Token, TopicId, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::share::FailureReason;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};

/// The member epoch in a heartbeat that joins the group.
const JOINS: i32 = 0;
/// The member epoch in a heartbeat that leaves the group.
const LEAVES: i32 = -1;
/// The delay before the next heartbeat if the last one failed, or the member has no assigned partitions yet.
const HEARTBEAT_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// How long a member retries the heartbeat that leaves the group. The member's partitions stay assigned to it
/// until the coordinator learns that it has left.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// The maximum backoff between leader lookups while an assigned partition has no leader.
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The lifecycle of a share group member: `Open`, then `Closing` when the application closes it, `Leaving` when
/// its sessions have ended, and finally `Closed`. A member that has not joined skips `Leaving`, and a fatal
/// error leads directly to `Closed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// The member is closing its share sessions, and then leaves the group.
    Closing,
    Leaving {
        until: Instant,
    },
    Over,
}

/// The schedule of a recurring request (a heartbeat or a leader lookup): when it is next due, and whether it is
/// in flight.
#[derive(Clone, Copy, Debug, Default)]
struct Routine {
    at: Instant,
    is_under_way: bool,
}

impl Routine {
    const fn is_due(&self, now: Instant) -> bool {
        !self.is_under_way && self.at.as_nanos() <= now.as_nanos()
    }
}

/// The client-side state machine of a share group member. See the [module](self).
#[derive(Debug)]
pub struct Member {
    settings: Settings,
    stage: Stage,
    epoch: i32,
    heartbeat: Routine,
    assigned: SortedSet<TopicPartition>,
    names: SortedMap<TopicId, Arc<str>>,
    leaders: SortedMap<TopicPartition, BrokerId>,
    /// Whether an assigned partition has no known leader.
    is_leader_missing: bool,
    look: Routine,
    look_pause: Duration,
    /// Whether an error suggests that the cached partition leaders are out of date.
    is_stale: bool,
    sessions: SortedMap<BrokerId, Session>,
    /// The total number of records that the application will accept. `delivered` is the total that it has
    /// received.
    wanted: u64,
    delivered: u64,
    /// The application's pending commits, each with the number of responses that it still awaits from each
    /// broker.
    commits: Vec<(Token, SortedMap<BrokerId, usize>)>,
    wake_at: Option<Instant>,
}

impl Member {
    /// Creates a member that has not joined its group yet.
    pub fn new(settings: Settings) -> Self {
        let look_pause = settings.retry_backoff;
        Self {
            settings,
            stage: Stage::Open,
            epoch: JOINS,
            heartbeat: Routine::default(),
            assigned: SortedSet::new(),
            names: SortedMap::new(),
            leaders: SortedMap::new(),
            is_leader_missing: false,
            look: Routine::default(),
            look_pause,
            is_stale: false,
            sessions: SortedMap::new(),
            wanted: 0,
            delivered: 0,
            commits: Vec::new(),
            wake_at: None,
        }
    }

    fn lane(&self, at: TopicPartition) -> Lane {
        let topic = self.names.get(&at.topic_id).cloned().unwrap_or_else(|| "".into());
        Lane { topic, partition: at.partition }
    }

    fn heard_heartbeat(
        &mut self,
        now: Instant,
        answer: Option<ShareGroupHeartbeatResponse>,
        out: &mut Outbox<Effect>,
    ) {
        self.heartbeat = Routine { at: now + HEARTBEAT_AGAIN_AFTER, is_under_way: false };
        if let Stage::Leaving { until } = self.stage {
            // Retry after a retriable error, since the coordinator may have moved to another broker.
            let is_unheard = answer.is_none_or(|answer| answer.error_code.is_retriable());
            match is_unheard && now < until {
                true => self.heartbeat.at = now + self.settings.retry_backoff,
                false => self.close(out),
            }
            return;
        }
        let Some(answer) = answer else { return };
        match answer.error_code {
            ErrorCode::None => {
                self.epoch = answer.member_epoch;
                if let Some(assignment) = answer.assignment {
                    let of_topic = |topic: &TopicPartitions| {
                        let topic_id = TopicId(topic.topic_id.0);
                        let at = |index: &i32| TopicPartition { topic_id, partition: PartitionIndex(*index) };
                        topic.partitions.iter().map(at).collect::<Vec<_>>()
                    };
                    self.assigned = assignment.topic_partitions.iter().flat_map(of_topic).collect();
                    self.place();
                }
                // Retain the short delay while there is no assignment: a new group or topic receives its
                // partitions a moment later.
                if !self.assigned.is_empty() {
                    let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0).max(1);
                    self.heartbeat.at = now + Duration::from_millis(interval);
                }
            }
            // The coordinator has expired or fenced the member, so rejoin as a new member.
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.epoch = JOINS;
                self.heartbeat.at = now;
            }
            code if code.is_retriable() => {}
            code => self.fail(code, answer.error_message, out),
        }
    }

    fn fail(&mut self, code: ErrorCode, message: Option<String>, out: &mut Outbox<Effect>) {
        out.push(Effect::Failed(code, message));
        self.close(out);
    }

    /// Closes the member at once, even if the coordinator does not know that it has left. Disconnects all
    /// sessions and completes all pending commits.
    fn close(&mut self, out: &mut Outbox<Effect>) {
        self.stage = Stage::Over;
        for broker in std::mem::take(&mut self.sessions).into_keys() {
            out.push(Effect::Disconnect(broker));
        }
        let waiting = std::mem::take(&mut self.commits);
        waiting.into_iter().for_each(|(token, _)| out.push(Effect::Committed(token)));
        out.push(Effect::Closed);
    }

    fn found(&mut self, now: Instant, topics: Vec<FoundTopic>) {
        for FoundTopic { name, id, leaders } in topics {
            self.names.insert(id, name);
            self.leaders.retain(|at, _| at.topic_id != id);
            let led = |(partition, leader)| (TopicPartition { topic_id: id, partition }, leader);
            self.leaders.extend(leaders.into_iter().map(led));
        }
        self.place();
        self.look_pause = match self.is_leader_missing {
            true => (self.look_pause * 2).min(LOOK_PAUSE_MAX),
            false => self.settings.retry_backoff,
        };
        self.look = Routine { at: now + self.look_pause, is_under_way: false };
    }

    /// Distributes the assigned partitions to the sessions of their leaders, and creates missing sessions.
    fn place(&mut self) {
        let mut reads: SortedMap<BrokerId, SortedSet<TopicPartition>> = SortedMap::new();
        self.is_leader_missing = false;
        for at in &self.assigned {
            match self.leaders.get(at) {
                Some(leader) => {
                    reads.entry(*leader).or_default().insert(*at);
                }
                None => self.is_leader_missing = true,
            }
        }
        for (broker, session) in &mut self.sessions {
            session.read(reads.remove(broker).unwrap_or_default());
        }
        for (broker, reads) in reads {
            self.sessions.insert(broker, Session::new(broker, reads));
        }
    }

    fn acknowledge(
        &mut self,
        now: Instant,
        delivery: Delivery,
        (kind, reason): (i8, Option<FailureReason>),
        out: &mut Outbox<Effect>,
    ) {
        let session = self.sessions.get_mut(&delivery.broker);
        if !session.is_some_and(|session| session.say(now, delivery, kind, reason)) {
            let Delivery { at, offset, .. } = delivery;
            let (lane, error) = (self.lane(at), ErrorCode::InvalidRecordState);
            out.push(Effect::Lost(vec![LostAcknowledgement { lane, first: offset, last: offset, error }]));
        }
    }

    fn commit(&mut self, now: Instant, token: Token, out: &mut Outbox<Effect>) {
        let mut waits = SortedMap::new();
        for (broker, session) in &mut self.sessions {
            let answers = session.commit(now);
            if answers > 0 {
                waits.insert(*broker, answers);
            }
        }
        match waits.is_empty() {
            true => out.push(Effect::Committed(token)),
            false => self.commits.push((token, waits)),
        }
    }

    fn fetched(
        &mut self,
        now: Instant,
        broker: BrokerId,
        answer: Option<ShareFetchResponse>,
        out: &mut Outbox<Effect>,
    ) {
        let refused = refusal(answer.as_ref().map(|answer| (answer.error_code, &answer.error_message)));
        let Some(answer) = self.heard(now, broker, answer, refused, out) else { return };
        let session = self.sessions.get_mut(&broker).expect("an accepted response has a session");
        let has_spoken = session.speaks();
        let fetched = session.fetched(now, answer, &mut self.delivered, &self.names);
        let has_records = !fetched.records.is_empty();
        if has_records {
            out.push(Effect::Records(fetched.records));
        }
        self.tell_lost(fetched.lost, out);
        if has_spoken {
            self.answered(broker, out);
        }
        self.heed(now, broker, &fetched.failed, has_records, out);
    }

    fn acknowledged(
        &mut self,
        now: Instant,
        broker: BrokerId,
        answer: Option<ShareAcknowledgeResponse>,
        out: &mut Outbox<Effect>,
    ) {
        let refused = refusal(answer.as_ref().map(|answer| (answer.error_code, &answer.error_message)));
        let Some(answer) = self.heard(now, broker, answer, refused, out) else { return };
        let session = self.sessions.get_mut(&broker).expect("an accepted response has a session");
        let (has_spoken, ends) = (session.speaks(), session.ends());
        let (lost, failed) = session.acknowledged(now, answer);
        self.tell_lost(lost, out);
        if has_spoken {
            self.answered(broker, out);
        }
        self.heed(now, broker, &failed, true, out);
        if ends && self.stage != Stage::Over {
            self.end_session(broker, out);
        }
    }

    /// Returns `response` if it has no top-level error and its session still exists. Otherwise treats the
    /// session as lost, and returns `None`.
    fn heard<A>(
        &mut self,
        now: Instant,
        broker: BrokerId,
        answer: Option<A>,
        refused: Option<ApiError>,
        out: &mut Outbox<Effect>,
    ) -> Option<A> {
        let heard = answer.filter(|_| refused.is_none() && self.sessions.contains_key(&broker));
        if heard.is_none() {
            self.lose(now, broker, refused, out);
        }
        heard
    }

    /// Counts a response from `broker` to a request with acknowledgements towards the pending commits, and
    /// completes the finished commits.
    fn answered(&mut self, broker: BrokerId, out: &mut Outbox<Effect>) {
        for (_, waits) in &mut self.commits {
            if let Some(answers) = waits.get_mut(&broker) {
                *answers -= 1;
                if *answers == 0 {
                    waits.remove(&broker);
                }
            }
        }
        self.tell_committed(out);
    }

    /// Completes each commit whose acknowledgements have all been answered or lost. A queued acknowledgement
    /// can be lost without a response, if its record is redelivered before it is sent.
    fn tell_committed(&mut self, out: &mut Outbox<Effect>) {
        for (_, waits) in &mut self.commits {
            waits.retain(|broker, _| self.sessions.get(broker).is_some_and(Session::has_words));
        }
        for (token, _) in self.commits.extract_if(.., |(_, waits)| waits.is_empty()) {
            out.push(Effect::Committed(token));
        }
    }

    fn end_session(&mut self, broker: BrokerId, out: &mut Outbox<Effect>) {
        self.sessions.remove(&broker);
        out.push(Effect::Disconnect(broker));
        // The broker may have become the leader of assigned partitions again in the meantime.
        self.place();
    }

    /// Handles the partition-level errors in a response. A fatal error fails the member. Other errors trigger a
    /// leader lookup, and a backoff unless `has_records` is set.
    fn heed(
        &mut self,
        now: Instant,
        broker: BrokerId,
        failed: &[ApiError],
        has_records: bool,
        out: &mut Outbox<Effect>,
    ) {
        if let Some((code, message)) = failed.iter().find(|(code, _)| is_final(*code)) {
            return self.fail(*code, message.clone(), out);
        }
        self.is_stale |= !failed.is_empty();
        if let Some(session) = self.sessions.get_mut(&broker)
            && !failed.is_empty()
            && !has_records
        {
            session.pause(now + self.settings.retry_backoff);
        }
    }

    /// Handles the loss of the session with `broker`, which also loses the records acquired in it and their
    /// pending acknowledgements.
    fn lose(&mut self, now: Instant, broker: BrokerId, refused: Option<ApiError>, out: &mut Outbox<Effect>) {
        let (code, message) = refused.unwrap_or_default();
        if is_final(code) {
            return self.fail(code, message, out);
        }
        let Some(session) = self.sessions.get_mut(&broker) else { return };
        let ends = session.ends();
        let lost = session.lose(code);
        session.pause(now + self.settings.retry_backoff);
        self.tell_lost(lost, out);
        self.commits.iter_mut().for_each(|(_, waits)| {
            waits.remove(&broker);
        });
        self.tell_committed(out);
        match ends {
            true => self.end_session(broker, out),
            false => out.push(Effect::Disconnect(broker)),
        }
        self.is_stale = true;
    }

    fn tell_lost(&self, lost: Vec<Lost>, out: &mut Outbox<Effect>) {
        if !lost.is_empty() {
            let told = |Lost { at, first, last, error }: Lost| LostAcknowledgement {
                lane: self.lane(at),
                first,
                last,
                error,
            };
            out.push(Effect::Lost(lost.into_iter().map(told).collect()));
        }
    }

    /// Sends all requests that are due, advances the shutdown if the member is closing, and computes the next
    /// timeout.
    fn settle(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        match self.stage {
            Stage::Open => {
                self.keep_membership(now, out);
                self.look_for_leaders(now, out);
                self.ask_for_records(now, out);
            }
            Stage::Closing if self.sessions.is_empty() && !self.heartbeat.is_under_way => {
                if self.epoch == JOINS {
                    return self.close(out);
                }
                self.stage = Stage::Leaving { until: now + LEAVE_MAX };
                self.epoch = LEAVES;
                self.say_hello(out);
            }
            Stage::Closing => {}
            Stage::Leaving { .. } => self.keep_membership(now, out),
            Stage::Over => return,
        }
        self.speak(now, out);
        self.tell_committed(out);
        self.wake_at = self.next_wake(now);
    }

    fn keep_membership(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        if self.heartbeat.is_due(now) {
            self.say_hello(out);
        }
    }

    fn say_hello(&mut self, out: &mut Outbox<Effect>) {
        self.heartbeat.is_under_way = true;
        out.push(Effect::Heartbeat(ShareGroupHeartbeatRequest {
            group_id: self.settings.group_id.clone(),
            member_id: self.settings.member_id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (self.epoch == JOINS).then(|| self.settings.topics.clone()),
        }));
    }

    fn look_for_leaders(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        if self.look.is_due(now) && (self.is_stale || self.is_leader_missing) {
            (self.look.is_under_way, self.is_stale) = (true, false);
            out.push(Effect::FindLeaders);
        }
    }

    fn ask_for_records(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        let left = self.wanted.saturating_sub(self.delivered);
        for ask in demand::share_out(now, left, &self.settings, &self.sessions) {
            let session = self.sessions.get_mut(&ask.broker).expect("requests are planned only for existing sessions");
            out.push(Effect::Fetch(
                ask.broker,
                session.fetch(now, &self.settings, ask.records_max, ask.wait),
            ));
        }
    }

    /// Renews locks, sends due acknowledgements for sessions with no request in flight, and closes sessions
    /// that are no longer needed.
    fn speak(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        let closes = self.stage == Stage::Closing;
        let mut ended = Vec::new();
        for (broker, session) in &mut self.sessions {
            if self.settings.renews_locks && !closes {
                session.renew(now);
            }
            let ends = closes || session.is_unused(now);
            if ends && session.is_new() {
                ended.push(*broker);
            } else if session.must_speak(now, ends) {
                out.push(Effect::Acknowledge(*broker, session.acknowledge(&self.settings, ends)));
            }
        }
        for broker in ended {
            self.sessions.remove(&broker);
            out.push(Effect::Disconnect(broker));
        }
        if closes && self.sessions.is_empty() && !self.heartbeat.is_under_way {
            self.settle(now, out);
        }
    }

    fn next_wake(&self, now: Instant) -> Option<Instant> {
        let heartbeat = (!self.heartbeat.is_under_way).then_some(self.heartbeat.at);
        let looks = self.is_stale || self.is_leader_missing;
        let look = (looks && !self.look.is_under_way).then_some(self.look.at);
        let sessions = self.sessions.values().flat_map(Session::timeouts);
        sessions.chain([heartbeat, look].into_iter().flatten()).filter(|at| *at > now).min()
    }
}

/// Returns a response's top-level error, or `None` on success. A missing response counts as a network error.
fn refusal(answer: Option<(ErrorCode, &Option<String>)>) -> Option<ApiError> {
    match answer {
        None => Some((ErrorCode::NetworkException, None)),
        Some((ErrorCode::None, _)) => None,
        Some((code, message)) => Some((code, message.clone())),
    }
}

/// Whether `code` is an error that retries cannot fix, such as a missing permission.
const fn is_final(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion
            | ErrorCode::InvalidRequest
    )
}

impl Machine for Member {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Now, input: Input, out: &mut Outbox<Effect>) {
        let now = now.mono;
        if self.stage == Stage::Over {
            if let Input::Commit(token) = input {
                out.push(Effect::Committed(token));
            }
            return;
        }
        match input {
            Input::Want(wanted) => self.wanted = wanted,
            Input::Acknowledge(delivery, kind) => self.acknowledge(now, delivery, (kind as i8, None), out),
            Input::Return(delivery) => self.acknowledge(now, delivery, (RETURN, None), out),
            Input::Fail(delivery, kind, reason) => {
                self.acknowledge(now, delivery, (kind as i8, Some(reason)), out);
            }
            Input::Commit(token) => self.commit(now, token, out),
            Input::Close if self.stage == Stage::Open => self.stage = Stage::Closing,
            Input::Close => {}
            Input::Heartbeat(answer) => self.heard_heartbeat(now, answer, out),
            Input::Found(topics) => self.found(now, topics),
            Input::Fetched(broker, answer) => self.fetched(now, broker, answer, out),
            Input::Acknowledged(broker, answer) => self.acknowledged(now, broker, answer, out),
        }
        self.settle(now, out);
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        self.settle(now.mono, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.wake_at.filter(|_| self.stage != Stage::Over)
    }

    fn assert_invariants(&self) {
        for (broker, session) in &self.sessions {
            session.assert_invariants(*broker);
        }
        assert!(self.commits.iter().all(|(_, waits)| !waits.is_empty()), "every pending commit awaits a response");
    }
}
