//! The state machine of a share group member. It sends heartbeats, looks up partition leaders, manages one
//! session per leader, and handles the brokers' responses.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ShareAcknowledgeResponse, ShareFetchResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    TopicPartitions,
};

use super::session::{ApiError, ClientShareSession, LostAcknowledgementRange, RETURN};
use super::{
    Delivery, LostAcknowledgement, ShareMemberEffect, ShareMemberInput, ShareMemberSettings, TopicLeaders,
    demand,
};
use crate::client::producer::Lane;
use crate::ids::{BrokerId, PartitionIndex, Token, TopicId, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::share::FailureReason;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};

/// The member epoch in a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;
/// The member epoch in a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;
/// The delay before the next heartbeat if the last one failed, or the member has no assigned partitions yet. It
/// does not apply to a member that is leaving the group, or that must rejoin it.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a member retries the heartbeat that leaves the group. The member's partitions stay assigned to it
/// until the coordinator learns that it has left.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum backoff between leader lookups while an assigned partition has no leader.
const LOOKUP_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The lifecycle of a share group member: `Open`, then `Closing` when the application closes it, `Leaving` when
/// its sessions have ended, and finally `Closed`. A member that has not joined skips `Leaving`, and a fatal
/// error leads directly to `Closed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShareMemberState {
    Open,
    /// The member is closing its share sessions, and then leaves the group.
    Closing,
    Leaving {
        until: Instant,
    },
    Closed,
}

/// The schedule of a recurring request (a heartbeat or a leader lookup): when it is next due, and whether it is
/// in flight.
#[derive(Clone, Copy, Debug, Default)]
struct RecurringRequest {
    due_at: Instant,
    is_in_flight: bool,
}

impl RecurringRequest {
    const fn is_due(&self, now: Instant) -> bool {
        !self.is_in_flight && self.due_at.as_nanos() <= now.as_nanos()
    }
}

/// The client-side state machine of a share group member: it sends heartbeats, fetches records from the
/// partition leaders, and sends the application's acknowledgements. See the [module](self).
#[derive(Debug)]
pub struct ClientShareMember {
    settings: ShareMemberSettings,
    state: ShareMemberState,
    epoch: i32,
    heartbeat: RecurringRequest,
    assigned: SortedSet<TopicPartition>,
    topic_names: SortedMap<TopicId, Arc<str>>,
    leaders: SortedMap<TopicPartition, BrokerId>,
    /// Whether an assigned partition has no known leader.
    is_leader_missing: bool,
    leader_lookup: RecurringRequest,
    lookup_backoff: Duration,
    /// Whether an error suggests that the cached partition leaders are out of date.
    has_stale_leaders: bool,
    sessions: SortedMap<BrokerId, ClientShareSession>,
    /// The total number of records that the application will accept, counted from the member's start.
    /// `delivered_count` is the total that it has received.
    total_demand: u64,
    delivered_count: u64,
    /// The application's pending requests to wait for its acknowledgements (`ShareMemberInput::Commit`), each
    /// with the number of responses that it still awaits from each broker.
    pending_commits: Vec<(Token, SortedMap<BrokerId, usize>)>,
    wake_at: Option<Instant>,
}

impl ClientShareMember {
    /// Creates a member that has not joined its group yet.
    pub fn new(settings: ShareMemberSettings) -> Self {
        let lookup_backoff = settings.retry_backoff;
        Self {
            settings,
            state: ShareMemberState::Open,
            epoch: JOIN_EPOCH,
            heartbeat: RecurringRequest::default(),
            assigned: SortedSet::new(),
            topic_names: SortedMap::new(),
            leaders: SortedMap::new(),
            is_leader_missing: false,
            leader_lookup: RecurringRequest::default(),
            lookup_backoff,
            has_stale_leaders: false,
            sessions: SortedMap::new(),
            total_demand: 0,
            delivered_count: 0,
            pending_commits: Vec::new(),
            wake_at: None,
        }
    }

    fn partition_name(&self, partition: TopicPartition) -> Lane {
        let topic = self.topic_names.get(&partition.topic_id).cloned().unwrap_or_else(|| "".into());
        Lane { topic, partition: partition.partition }
    }

    fn handle_heartbeat_response(
        &mut self,
        now: Instant,
        response: Option<ShareGroupHeartbeatResponse>,
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        self.heartbeat = RecurringRequest { due_at: now + HEARTBEAT_RETRY_DELAY, is_in_flight: false };
        if let ShareMemberState::Leaving { until } = self.state {
            // Retry after a retriable error, since the coordinator may have moved to another broker.
            let should_retry = response.is_none_or(|response| response.error_code.is_retriable());
            match should_retry && now < until {
                true => self.heartbeat.due_at = now + self.settings.retry_backoff,
                false => self.close(out),
            }
            return;
        }
        let Some(response) = response else { return };
        match response.error_code {
            ErrorCode::None => {
                self.epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    let topic_partitions = |topic: &TopicPartitions| {
                        let topic_id = TopicId(topic.topic_id.0);
                        let to_partition =
                            |index: &i32| TopicPartition { topic_id, partition: PartitionIndex(*index) };
                        topic.partitions.iter().map(to_partition).collect::<Vec<_>>()
                    };
                    self.assigned = assignment.topic_partitions.iter().flat_map(topic_partitions).collect();
                    self.assign_sessions();
                }
                // Retain the short delay while there is no assignment: a new group or topic receives its
                // partitions a moment later.
                if !self.assigned.is_empty() {
                    let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0).max(1);
                    self.heartbeat.due_at = now + Duration::from_millis(interval);
                }
            }
            // The coordinator has expired or fenced the member, so rejoin as a new member.
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                self.epoch = JOIN_EPOCH;
                self.heartbeat.due_at = now;
            }
            code if code.is_retriable() => {}
            code => self.fail(code, response.error_message, out),
        }
    }

    fn fail(&mut self, code: ErrorCode, message: Option<String>, out: &mut Outbox<ShareMemberEffect>) {
        out.push(ShareMemberEffect::Failed(code, message));
        self.close(out);
    }

    /// Closes the member at once, even if the coordinator does not know that it has left. Disconnects all
    /// sessions, and reports all pending `ShareMemberInput::Commit` requests as complete.
    fn close(&mut self, out: &mut Outbox<ShareMemberEffect>) {
        self.state = ShareMemberState::Closed;
        for broker in std::mem::take(&mut self.sessions).into_keys() {
            out.push(ShareMemberEffect::Disconnect(broker));
        }
        let pending = std::mem::take(&mut self.pending_commits);
        pending.into_iter().for_each(|(token, _)| out.push(ShareMemberEffect::Committed(token)));
        out.push(ShareMemberEffect::Closed);
    }

    fn update_leaders(&mut self, now: Instant, topics: Vec<TopicLeaders>) {
        for TopicLeaders { name, id, leaders } in topics {
            self.topic_names.insert(id, name);
            self.leaders.retain(|key, _| key.topic_id != id);
            let leader_entry = |(partition, leader)| (TopicPartition { topic_id: id, partition }, leader);
            self.leaders.extend(leaders.into_iter().map(leader_entry));
        }
        self.assign_sessions();
        self.lookup_backoff = match self.is_leader_missing {
            true => (self.lookup_backoff * 2).min(LOOKUP_BACKOFF_MAX),
            false => self.settings.retry_backoff,
        };
        self.leader_lookup = RecurringRequest { due_at: now + self.lookup_backoff, is_in_flight: false };
    }

    /// Distributes the assigned partitions to the share sessions with their leaders, and creates missing
    /// sessions. Records whether any assigned partition has no known leader.
    fn assign_sessions(&mut self) {
        let mut partitions: SortedMap<BrokerId, SortedSet<TopicPartition>> = SortedMap::new();
        self.is_leader_missing = false;
        for partition in &self.assigned {
            match self.leaders.get(partition) {
                Some(leader) => {
                    partitions.entry(*leader).or_default().insert(*partition);
                }
                None => self.is_leader_missing = true,
            }
        }
        for (broker, session) in &mut self.sessions {
            session.set_partitions(partitions.remove(broker).unwrap_or_default());
        }
        for (broker, partitions) in partitions {
            self.sessions.insert(broker, ClientShareSession::new(broker, partitions));
        }
    }

    fn acknowledge(
        &mut self,
        now: Instant,
        delivery: Delivery,
        (kind, reason): (i8, Option<FailureReason>),
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        let session = self.sessions.get_mut(&delivery.broker);
        if !session.is_some_and(|session| session.enqueue_acknowledgement(now, delivery, kind, reason)) {
            let Delivery { at: partition, offset, .. } = delivery;
            let (partition_name, error) = (self.partition_name(partition), ErrorCode::InvalidRecordState);
            out.push(ShareMemberEffect::AcknowledgementsLost(vec![LostAcknowledgement {
                lane: partition_name,
                first: offset,
                last: offset,
                error,
            }]));
        }
    }

    fn commit(&mut self, now: Instant, token: Token, out: &mut Outbox<ShareMemberEffect>) {
        let mut outstanding = SortedMap::new();
        for (broker, session) in &mut self.sessions {
            let responses = session.commit(now);
            if responses > 0 {
                outstanding.insert(*broker, responses);
            }
        }
        match outstanding.is_empty() {
            true => out.push(ShareMemberEffect::Committed(token)),
            false => self.pending_commits.push((token, outstanding)),
        }
    }

    fn handle_fetch_response(
        &mut self,
        now: Instant,
        broker: BrokerId,
        response: Option<ShareFetchResponse>,
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        let error =
            top_level_error(response.as_ref().map(|response| (response.error_code, &response.error_message)));
        let Some(response) = self.check_response(now, broker, response, error, out) else { return };
        let session = self.sessions.get_mut(&broker).expect("an accepted response has a session");
        let had_acknowledgements = session.has_acknowledgements_in_flight();
        let result =
            session.handle_fetch_response(now, response, &mut self.delivered_count, &self.topic_names);
        let has_records = !result.records.is_empty();
        if has_records {
            out.push(ShareMemberEffect::Records(result.records));
        }
        self.report_lost(result.lost, out);
        if had_acknowledgements {
            self.count_acknowledgement_response(broker, out);
        }
        self.handle_partition_errors(now, broker, &result.errors, has_records, out);
    }

    fn handle_acknowledge_response(
        &mut self,
        now: Instant,
        broker: BrokerId,
        response: Option<ShareAcknowledgeResponse>,
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        let error =
            top_level_error(response.as_ref().map(|response| (response.error_code, &response.error_message)));
        let Some(response) = self.check_response(now, broker, response, error, out) else { return };
        let session = self.sessions.get_mut(&broker).expect("an accepted response has a session");
        let (had_acknowledgements, is_closing) =
            (session.has_acknowledgements_in_flight(), session.is_closing());
        let (lost, errors) = session.handle_acknowledge_response(now, response);
        self.report_lost(lost, out);
        if had_acknowledgements {
            self.count_acknowledgement_response(broker, out);
        }
        self.handle_partition_errors(now, broker, &errors, true, out);
        if is_closing && self.state != ShareMemberState::Closed {
            self.end_session(broker, out);
        }
    }

    /// Returns `response` if it has no top-level error and the share session with `broker` still exists.
    /// Otherwise treats the session as lost, and returns `None`.
    fn check_response<A>(
        &mut self,
        now: Instant,
        broker: BrokerId,
        response: Option<A>,
        error: Option<ApiError>,
        out: &mut Outbox<ShareMemberEffect>,
    ) -> Option<A> {
        let accepted = response.filter(|_| error.is_none() && self.sessions.contains_key(&broker));
        if accepted.is_none() {
            self.handle_session_loss(now, broker, error, out);
        }
        accepted
    }

    /// Counts a response from `broker` to a request with acknowledgements towards the application's pending
    /// `ShareMemberInput::Commit` requests, and completes those that await no more responses.
    fn count_acknowledgement_response(&mut self, broker: BrokerId, out: &mut Outbox<ShareMemberEffect>) {
        for (_, outstanding) in &mut self.pending_commits {
            if let Some(responses) = outstanding.get_mut(&broker) {
                *responses -= 1;
                if *responses == 0 {
                    outstanding.remove(&broker);
                }
            }
        }
        self.complete_commits(out);
    }

    /// Completes each pending `ShareMemberInput::Commit` whose acknowledgements have all received a response or
    /// are lost. A queued acknowledgement can be lost without a response, if its record is redelivered before
    /// it is sent.
    fn complete_commits(&mut self, out: &mut Outbox<ShareMemberEffect>) {
        for (_, outstanding) in &mut self.pending_commits {
            outstanding.retain(|broker, _| {
                self.sessions.get(broker).is_some_and(ClientShareSession::has_pending_acknowledgements)
            });
        }
        for (token, _) in self.pending_commits.extract_if(.., |(_, outstanding)| outstanding.is_empty()) {
            out.push(ShareMemberEffect::Committed(token));
        }
    }

    fn end_session(&mut self, broker: BrokerId, out: &mut Outbox<ShareMemberEffect>) {
        self.sessions.remove(&broker);
        out.push(ShareMemberEffect::Disconnect(broker));
        // The broker may have become the leader of assigned partitions again in the meantime.
        self.assign_sessions();
    }

    /// Handles the partition-level errors in a response. A fatal error fails the member. Other errors trigger a
    /// leader lookup, and a backoff unless `has_records` is set.
    fn handle_partition_errors(
        &mut self,
        now: Instant,
        broker: BrokerId,
        errors: &[ApiError],
        has_records: bool,
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        if let Some((code, message)) = errors.iter().find(|(code, _)| is_fatal(*code)) {
            return self.fail(*code, message.clone(), out);
        }
        self.has_stale_leaders |= !errors.is_empty();
        if let Some(session) = self.sessions.get_mut(&broker)
            && !errors.is_empty()
            && !has_records
        {
            session.back_off(now + self.settings.retry_backoff);
        }
    }

    /// Resets and disconnects the lost share session with `broker`, reports its pending acknowledgements as
    /// lost, and schedules a backoff and a leader lookup. The records acquired in the session are lost too. A
    /// fatal `error` fails the member instead.
    fn handle_session_loss(
        &mut self,
        now: Instant,
        broker: BrokerId,
        error: Option<ApiError>,
        out: &mut Outbox<ShareMemberEffect>,
    ) {
        let (code, message) = error.unwrap_or_default();
        if is_fatal(code) {
            return self.fail(code, message, out);
        }
        let Some(session) = self.sessions.get_mut(&broker) else { return };
        let is_closing = session.is_closing();
        let lost = session.reset(code);
        session.back_off(now + self.settings.retry_backoff);
        self.report_lost(lost, out);
        self.pending_commits.iter_mut().for_each(|(_, outstanding)| {
            outstanding.remove(&broker);
        });
        self.complete_commits(out);
        match is_closing {
            true => self.end_session(broker, out),
            false => out.push(ShareMemberEffect::Disconnect(broker)),
        }
        self.has_stale_leaders = true;
    }

    fn report_lost(&self, lost: Vec<LostAcknowledgementRange>, out: &mut Outbox<ShareMemberEffect>) {
        if !lost.is_empty() {
            let to_public = |LostAcknowledgementRange { partition, first, last, error }| {
                LostAcknowledgement { lane: self.partition_name(partition), first, last, error }
            };
            out.push(ShareMemberEffect::AcknowledgementsLost(lost.into_iter().map(to_public).collect()));
        }
    }

    /// Sends all requests that are due, advances the shutdown if the member is closing, and computes the next
    /// timeout.
    fn advance(&mut self, now: Instant, out: &mut Outbox<ShareMemberEffect>) {
        match self.state {
            ShareMemberState::Open => {
                self.heartbeat_if_due(now, out);
                self.look_up_leaders(now, out);
                self.request_records(now, out);
            }
            ShareMemberState::Closing if self.sessions.is_empty() && !self.heartbeat.is_in_flight => {
                if self.epoch == JOIN_EPOCH {
                    return self.close(out);
                }
                self.state = ShareMemberState::Leaving { until: now + LEAVE_TIMEOUT };
                self.epoch = LEAVE_EPOCH;
                self.send_heartbeat(out);
            }
            ShareMemberState::Closing => {}
            ShareMemberState::Leaving { .. } => self.heartbeat_if_due(now, out),
            ShareMemberState::Closed => return,
        }
        self.send_acknowledgements(now, out);
        self.complete_commits(out);
        self.wake_at = self.next_wake(now);
    }

    fn heartbeat_if_due(&mut self, now: Instant, out: &mut Outbox<ShareMemberEffect>) {
        if self.heartbeat.is_due(now) {
            self.send_heartbeat(out);
        }
    }

    fn send_heartbeat(&mut self, out: &mut Outbox<ShareMemberEffect>) {
        self.heartbeat.is_in_flight = true;
        out.push(ShareMemberEffect::Heartbeat(ShareGroupHeartbeatRequest {
            group_id: self.settings.group_id.clone(),
            member_id: self.settings.member_id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (self.epoch == JOIN_EPOCH).then(|| self.settings.topics.clone()),
        }));
    }

    fn look_up_leaders(&mut self, now: Instant, out: &mut Outbox<ShareMemberEffect>) {
        if self.leader_lookup.is_due(now) && (self.has_stale_leaders || self.is_leader_missing) {
            (self.leader_lookup.is_in_flight, self.has_stale_leaders) = (true, false);
            out.push(ShareMemberEffect::FindLeaders);
        }
    }

    fn request_records(&mut self, now: Instant, out: &mut Outbox<ShareMemberEffect>) {
        let remaining = self.total_demand.saturating_sub(self.delivered_count);
        for request in demand::distribute(now, remaining, &self.settings, &self.sessions) {
            let session = self
                .sessions
                .get_mut(&request.broker)
                .expect("requests are planned only for existing sessions");
            out.push(ShareMemberEffect::Fetch(
                request.broker,
                session.fetch_request(now, &self.settings, request.records_max, request.wait),
            ));
        }
    }

    /// Queues due lock renewals if `renew_locks` is set, sends due acknowledgements for sessions with no
    /// request in flight, and closes sessions that are no longer needed.
    fn send_acknowledgements(&mut self, now: Instant, out: &mut Outbox<ShareMemberEffect>) {
        let is_member_closing = self.state == ShareMemberState::Closing;
        let mut ended = Vec::new();
        for (broker, session) in &mut self.sessions {
            if self.settings.renew_locks && !is_member_closing {
                session.renew(now);
            }
            let is_closing = is_member_closing || session.is_unused(now);
            if is_closing && session.is_new() {
                ended.push(*broker);
            } else if session.should_send_acknowledgements(now, is_closing) {
                out.push(ShareMemberEffect::Acknowledge(
                    *broker,
                    session.acknowledge_request(&self.settings, is_closing),
                ));
            }
        }
        for broker in ended {
            self.sessions.remove(&broker);
            out.push(ShareMemberEffect::Disconnect(broker));
        }
        if is_member_closing && self.sessions.is_empty() && !self.heartbeat.is_in_flight {
            self.advance(now, out);
        }
    }

    fn next_wake(&self, now: Instant) -> Option<Instant> {
        let heartbeat = (!self.heartbeat.is_in_flight).then_some(self.heartbeat.due_at);
        let needs_lookup = self.has_stale_leaders || self.is_leader_missing;
        let leader_lookup =
            (needs_lookup && !self.leader_lookup.is_in_flight).then_some(self.leader_lookup.due_at);
        let sessions = self.sessions.values().flat_map(ClientShareSession::timeouts);
        sessions.chain([heartbeat, leader_lookup].into_iter().flatten()).filter(|at| *at > now).min()
    }
}

/// Returns a response's top-level error, or `None` on success. A missing response counts as a network error.
fn top_level_error(response: Option<(ErrorCode, &Option<String>)>) -> Option<ApiError> {
    match response {
        None => Some((ErrorCode::NetworkException, None)),
        Some((ErrorCode::None, _)) => None,
        Some((code, message)) => Some((code, message.clone())),
    }
}

/// Whether `code` in a ShareFetch or ShareAcknowledge response fails the member: an authorization failure, an
/// unsupported version or an invalid request.
const fn is_fatal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion
            | ErrorCode::InvalidRequest
    )
}

impl Machine for ClientShareMember {
    type Input = ShareMemberInput;
    type Effect = ShareMemberEffect;

    fn handle(&mut self, now: Now, input: ShareMemberInput, out: &mut Outbox<ShareMemberEffect>) {
        let now = now.mono;
        if self.state == ShareMemberState::Closed {
            if let ShareMemberInput::Commit(token) = input {
                out.push(ShareMemberEffect::Committed(token));
            }
            return;
        }
        match input {
            ShareMemberInput::Demand(total_demand) => self.total_demand = total_demand,
            ShareMemberInput::Acknowledge(delivery, kind) => {
                self.acknowledge(now, delivery, (kind as i8, None), out);
            }
            ShareMemberInput::Return(delivery) => self.acknowledge(now, delivery, (RETURN, None), out),
            ShareMemberInput::Fail(delivery, kind, reason) => {
                self.acknowledge(now, delivery, (kind as i8, Some(reason)), out);
            }
            ShareMemberInput::Commit(token) => self.commit(now, token, out),
            ShareMemberInput::Close if self.state == ShareMemberState::Open => {
                self.state = ShareMemberState::Closing;
            }
            ShareMemberInput::Close => {}
            ShareMemberInput::Heartbeat(response) => self.handle_heartbeat_response(now, response, out),
            ShareMemberInput::LeadersFound(topics) => self.update_leaders(now, topics),
            ShareMemberInput::Fetched(broker, response) => {
                self.handle_fetch_response(now, broker, response, out);
            }
            ShareMemberInput::Acknowledged(broker, response) => {
                self.handle_acknowledge_response(now, broker, response, out);
            }
        }
        self.advance(now, out);
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<ShareMemberEffect>) {
        self.advance(now.mono, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.wake_at.filter(|_| self.state != ShareMemberState::Closed)
    }

    fn assert_invariants(&self) {
        for (broker, session) in &self.sessions {
            session.assert_invariants(*broker);
        }
        assert!(
            self.pending_commits.iter().all(|(_, outstanding)| !outstanding.is_empty()),
            "every pending commit awaits a response"
        );
    }
}
