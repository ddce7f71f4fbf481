//! A simulated member of the share group. It acquires records and accepts most of them, but also releases,
//! rejects or renews some, and never acknowledges a few.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{
    FetchLimits, SharePartitionOwner, ShareRequest, ShareResponse, SimRequest, SimResponse,
};
use crate::direct::network::EndpointId;
use crate::direct::oracles::locks::overlap;
use crate::direct::queue::{MILLI, SimTime};
use crate::direct::run::MAIN_TOPIC;
use crate::shared::check::sharing::{AcknowledgementOutcome, LeaderTerm, ShareExchange};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::share::{Acknowledgement, AcknowledgementKind, AcquiredRange};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;

/// The interval of the member's timer.
const TICK: SimTime = 20 * MILLI;

/// The maximum number of records that the member requests in one fetch.
const RECORDS_MAX: u64 = 200;

/// A range of records that the member has acquired, with the acknowledgement type that it will send for them.
#[derive(Clone, Copy, Debug)]
struct AcquiredRecords {
    first: Offset,
    last: Offset,
    acquired_at: Instant,
    kind: AcknowledgementKind,
    /// The partition's leader and epoch when the records were delivered, or `None` if the delivering broker is
    /// not known to have been the leader.
    leadership: Option<LeaderTerm>,
}

impl AcquiredRecords {
    const fn final_outcome(&self) -> Option<AcknowledgementOutcome> {
        match self.kind {
            AcknowledgementKind::Accept => Some(AcknowledgementOutcome::Accepted),
            AcknowledgementKind::Reject => Some(AcknowledgementOutcome::Rejected),
            _ => None,
        }
    }
}

/// A share request that was sent and has no response yet.
#[derive(Debug)]
struct InFlightShareRequest {
    id: u64,
    sent: Instant,
    sent_at: SimTime,
    /// The actual leader and epoch of each partition when the request was sent, according to the oracles' model
    /// of the cluster.
    leaderships: SortedMap<TopicPartition, LeaderTerm>,
    acknowledged: SortedMap<TopicPartition, Vec<AcquiredRecords>>,
}

/// A member's share session with one broker.
#[derive(Debug, Default)]
struct MemberShareSession {
    epoch: i32,
    in_flight: Option<InFlightShareRequest>,
    pending_acks: SortedMap<TopicPartition, Vec<AcquiredRecords>>,
    /// The earliest time at which the member sends the session's next request.
    next_request_at: SimTime,
}

/// A simulated member of the share group, with one share session per partition leader.
#[derive(Debug)]
pub(crate) struct ShareGroupMember {
    context: ClientContext,
    sessions: SortedMap<EndpointId, MemberShareSession>,
    is_winding_down: bool,
}

impl ShareGroupMember {
    pub(crate) const fn new(context: ClientContext) -> Self {
        Self { context, sessions: SortedMap::new(), is_winding_down: false }
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    /// Makes the member accept every record from now on.
    pub(crate) const fn wind_down(&mut self) {
        self.is_winding_down = true;
    }

    /// Reconnects to `node` after the connection broke, and drops the share session with that node, including
    /// its unsent acknowledgements.
    pub(crate) fn on_disconnect(&mut self, node: EndpointId) {
        self.context.reconnect(node);
        self.sessions.remove(&node);
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        let mut by_leader: SortedMap<EndpointId, Vec<TopicPartition>> = SortedMap::new();
        if let Some(image) = self.context.image().cloned()
            && let Some(topic) = image.topic(MAIN_TOPIC)
        {
            for (index, _) in topic.partitions.iter() {
                let partition = TopicPartition { topic_id: topic.id, partition: *index };
                if let Some((leader, _)) = self.context.leader(partition) {
                    by_leader.entry(leader).or_default().push(partition);
                }
            }
        }
        if by_leader.is_empty() || self.context.rng.happens(20) {
            self.context.refresh_metadata(env);
        }
        for (broker, partitions) in by_leader {
            self.send_request(env, broker, partitions);
        }
        self.context.set_timer(env, TICK);
    }

    fn send_request(&mut self, env: &mut SimEnv, broker: EndpointId, partitions: Vec<TopicPartition>) {
        let session = self.sessions.entry(broker).or_default();
        if let Some(in_flight) = &session.in_flight {
            if env.now < in_flight.sent_at + REQUEST_TIMEOUT {
                return;
            }
            // The request timed out, but its acknowledgements may still have taken effect.
            *session = MemberShareSession::default();
            self.context.refresh_metadata(env);
        }
        if env.now < session.next_request_at {
            return;
        }
        let acknowledged = std::mem::take(&mut session.pending_acks);
        let should_merge = self.context.rng.happens(500);
        let acknowledgements = acknowledged
            .iter()
            .map(|(partition, acquired)| (*partition, build_acknowledgements(acquired, should_merge)))
            .collect();
        for (partition, acquired) in &acknowledged {
            for acquired in acquired.iter().filter(|acquired| acquired.kind != AcknowledgementKind::Renew) {
                env.oracle_state
                    .locks
                    .release((*partition, acquired.first, acquired.last), self.context.endpoint as usize);
            }
            for acquired in acquired {
                let Some(outcome) = acquired.final_outcome() else { continue };
                for offset in acquired.first.0..=acquired.last.0 {
                    let acknowledged_by =
                        (self.context.endpoint as usize, i32::from(broker) + 1, env.clock().mono);
                    env.oracle_state.shares.record_ack_sent(
                        (*partition, Offset(offset)),
                        acknowledged_by,
                        outcome,
                    );
                }
            }
        }
        let epoch = session.epoch;
        let records_max = self.context.rng.within(1, RECORDS_MAX) as usize;
        let limits = FetchLimits::draw(&mut self.context.rng);
        let request = ShareRequest { epoch, partitions, acknowledgements, records_max, limits };
        let leaderships = env.oracle_state.leader_terms();
        let sent = env.clock().mono;
        let id = self.context.send_request(env, broker, SimRequest::Share(Box::new(request)));
        if let Some(session) = self.sessions.get_mut(&broker) {
            session.in_flight =
                Some(InFlightShareRequest { id, sent, sent_at: env.now, leaderships, acknowledged });
        }
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Share(result) => self.on_share_response(env, id, result),
            _ => {}
        }
    }

    fn on_share_response(&mut self, env: &mut SimEnv, id: u64, result: Result<ShareResponse, ErrorCode>) {
        let is_awaiting = |session: &MemberShareSession| {
            session.in_flight.as_ref().is_some_and(|in_flight| in_flight.id == id)
        };
        let Some((broker, session)) = self.sessions.iter_mut().find(|(_, session)| is_awaiting(session))
        else {
            return;
        };
        let (broker, in_flight) = (*broker, session.in_flight.take().expect("a request is in flight"));
        let Ok(response) = result else {
            self.sessions.remove(&broker);
            return;
        };
        session.epoch += 1;
        let pause = if self.is_winding_down || !self.context.rng.happens(50) { 60 } else { 2_000 };
        session.next_request_at = env.now + self.context.rng.below(pause * MILLI);
        let (member, received) = (self.context.endpoint as usize, env.clock().mono);
        let exchange_for = |partition: TopicPartition, owner: Option<SharePartitionOwner>| ShareExchange {
            member,
            broker: i32::from(broker) + 1,
            sent: in_flight.sent,
            received,
            // A leader that was deposed and re-elected in the meantime may have older state than before.
            leader_term: owner.and_then(|SharePartitionOwner { leader_epoch, instance }| {
                let leadership = in_flight.leaderships.get(&partition)?;
                (leadership.epoch == leader_epoch.0).then(|| leadership.with_incarnation(instance))
            }),
        };
        for (partition, partition_result) in &response {
            let exchange = exchange_for(*partition, None);
            for acquired in in_flight.acknowledged.get(partition).into_iter().flatten() {
                check_acknowledgement(
                    env,
                    *partition,
                    acquired,
                    exchange,
                    partition_result.acknowledge_error,
                );
                if acquired.kind == AcknowledgementKind::Renew
                    && partition_result.acknowledge_error == ErrorCode::None
                {
                    env.oracle_state.locks.record_lock(
                        (*partition, acquired.first, acquired.last),
                        acquired.leadership,
                        exchange,
                    );
                    self.choose_acknowledgement(broker, *partition, *acquired);
                }
            }
        }
        for (partition, partition_result) in &response {
            let exchange = exchange_for(*partition, partition_result.records);
            for run in &partition_result.acquired {
                self.on_records_acquired(env, broker, *partition, run, exchange);
            }
        }
        if response.values().any(|partition_result| partition_result.error != ErrorCode::None) {
            self.sessions.remove(&broker);
            self.context.refresh_metadata(env);
        }
    }

    /// Reports newly acquired records to the oracles, splits them into random ranges, and chooses an
    /// acknowledgement for each range.
    fn on_records_acquired(
        &mut self,
        env: &mut SimEnv,
        broker: EndpointId,
        partition: TopicPartition,
        run: &AcquiredRange,
        exchange: ShareExchange,
    ) {
        for offset in run.first.0..=run.last.0 {
            let count = i16::try_from(run.deliveries).unwrap_or(i16::MAX);
            let result =
                env.oracle_state.shares.record_delivery((partition, Offset(offset)), exchange, count);
            env.oracle_state.check_result(result);
        }
        let span = (partition, run.first, run.last);
        let result = env.oracle_state.locks.check_delivery(span, exchange);
        env.oracle_state.check("O32", result);
        if let Some(pending_acks) =
            self.sessions.get_mut(&broker).and_then(|session| session.pending_acks.get_mut(&partition))
        {
            // A renewed lock may have expired before the broker sent this response.
            pending_acks.retain(|acquired| !overlap((partition, acquired.first, acquired.last), span));
        }
        let mut first = run.first;
        while first <= run.last {
            let is_split = self.context.rng.happens(300);
            let last = if is_split {
                Offset(self.context.rng.within(first.0 as u64, run.last.0 as u64) as i64)
            } else {
                run.last
            };
            self.choose_acknowledgement(
                broker,
                partition,
                AcquiredRecords {
                    first,
                    last,
                    acquired_at: exchange.received,
                    kind: AcknowledgementKind::Accept,
                    leadership: exchange.responder_term(),
                },
            );
            first = last.plus(1);
        }
    }

    /// Randomly chooses how to acknowledge a range of acquired records, and queues the acknowledgement for the
    /// next request to `broker`. Occasionally queues none, so that the acquisition lock expires. A member that
    /// is winding down always accepts.
    fn choose_acknowledgement(
        &mut self,
        broker: EndpointId,
        partition: TopicPartition,
        acquired: AcquiredRecords,
    ) {
        let kind = match self.context.rng.below(20) {
            _ if self.is_winding_down => AcknowledgementKind::Accept,
            0 => return, // Never acknowledged, so the lock expires.
            1 | 2 => AcknowledgementKind::Release,
            3 => AcknowledgementKind::Reject,
            4..=8 => AcknowledgementKind::Renew,
            _ => AcknowledgementKind::Accept,
        };
        if let Some(session) = self.sessions.get_mut(&broker) {
            let pending_acks = session.pending_acks.entry(partition).or_default();
            pending_acks.insert(
                pending_acks.partition_point(|other| other.first < acquired.first),
                AcquiredRecords { kind, ..acquired },
            );
        }
    }
}

/// Builds the acknowledgements for acquired ranges. With `should_merge`, adjacent ranges form one
/// acknowledgement with a type per record; otherwise each range has its own.
fn build_acknowledgements(pending_acks: &[AcquiredRecords], should_merge: bool) -> Vec<Acknowledgement> {
    let mut all: Vec<Acknowledgement> = Vec::new();
    for &AcquiredRecords { first, last, kind, .. } in pending_acks {
        let kinds = vec![kind; if should_merge { (last.0 - first.0 + 1) as usize } else { 1 }];
        match all.last_mut().filter(|previous| should_merge && previous.last.plus(1) == first) {
            Some(previous) => {
                previous.last = last;
                previous.kinds.extend(kinds);
            }
            None => all.push(Acknowledgement { first, last, kinds, reason: None }),
        }
    }
    all
}

fn check_acknowledgement(
    env: &mut SimEnv,
    partition: TopicPartition,
    acquired: &AcquiredRecords,
    exchange: ShareExchange,
    result: ErrorCode,
) {
    for offset in acquired.first.0..=acquired.last.0 {
        let record = (partition, Offset(offset));
        match result {
            ErrorCode::None => {
                env.totals.share_records_finished += u64::from(acquired.final_outcome().is_some());
                let check = env.oracle_state.shares.record_ack_confirmed(
                    record,
                    acquired.acquired_at,
                    exchange,
                    acquired.final_outcome(),
                );
                // A deleted record counts as finished, so any acknowledgement of it is valid.
                if env
                    .oracle_state
                    .partition(partition)
                    .is_none_or(|partition_model| offset >= partition_model.log_start.0)
                {
                    env.oracle_state.check("O32", check);
                }
            }
            // Another member had acquired the record by then.
            ErrorCode::InvalidRecordState => env.oracle_state.shares.record_ack_rejected(record, &exchange),
            // The acknowledgement may have taken effect despite the error.
            _ => {}
        }
    }
}
