//! Simulated members of every type of group, and their oracles, for both drivers. The clients do no I/O: each
//! returns its next request, and the driver sends it.
//!
//! - `member` has the behaviour common to all members: they start, process tasks, revoke tasks slowly, commit,
//!   restart and die.
//! - `classic`, `heartbeats` and `streams` implement the group protocols.
//! - `operator` describes the groups, alters a topic, and sends the requests of `invalid_requests`.
//! - `history` checks each step, `migration` checks a group's change of protocol, and `convergence` checks the
//!   final state.
//!
//! **A driver sends a client's requests to the same node until a request fails.** The oracles rely on this: see
//! [`member`].

mod classic;
mod convergence;
mod heartbeats;
mod history;
mod invalid_requests;
mod member;
mod migration;
mod offsets;
mod operator;
mod profile;
mod streams;
mod tasks;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;

use crate::shared::rng::Rng;
pub(crate) use history::MembershipHistory;
use member::SimMember;
pub(crate) use migration::PersistedProtocol;
use operator::GroupOperator;
use streams::AppTopology;
pub(crate) use tasks::WorkloadTopics;

/// XORed into the run's seed to give the simulated group members their own random stream.
pub(crate) const RNG_SALT: u64 = 0x4d49_4752_0000_0000;

/// The session timeout of all simulated members, except those of share groups.
const SESSION_TIMEOUT_MS: i32 = 1500;
/// The rebalance timeout: how long a member may take to revoke its tasks.
const REBALANCE_TIMEOUT_MS: i32 = 2000;
/// The number of standby copies of each stateful Streams task. Must equal `group.streams.num.standby.replicas`
/// in `CONFIG`.
const STANDBY_REPLICAS: usize = 1;

/// Broker settings for runs with simulated group members. The short timeouts remove dead members quickly.
pub(crate) const CONFIG: [(&str, &str); 21] = [
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "300"),
    ("group.consumer.min.session.timeout.ms", "1000"),
    ("group.consumer.session.timeout.ms", "1500"),
    ("group.consumer.assignment.interval.ms", "200"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("group.streams.heartbeat.interval.ms", "300"),
    ("group.streams.min.session.timeout.ms", "1000"),
    ("group.streams.session.timeout.ms", "1500"),
    ("group.streams.assignment.interval.ms", "200"),
    ("group.streams.initial.rebalance.delay.ms", "300"),
    ("group.streams.num.standby.replicas", "1"),
    ("group.streams.acceptable.recovery.lag", "10"),
    ("group.streams.min.task.offset.interval.ms", "500"),
    ("group.streams.task.offset.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.max.session.timeout.ms", "3000"),
    ("share.coordinator.state.topic.num.partitions", "2"),
];

/// The groups that simulated members join and leave. To expose name collisions, each group id is also a topic
/// name or a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WorkloadGroup {
    /// A consumer group whose members restart with either the classic or the KIP-848 protocol, so the group
    /// repeatedly changes its type.
    Consumers,
    /// A streams group whose members all run the same topology (KIP-1071).
    Streams,
    /// A share group whose members only heartbeat (KIP-932). Other workloads cover share fetches.
    Share,
    /// A group id that members of all group types compete for, and that the simulated admin client keeps
    /// deleting. All its members die when fault injection ends.
    Contested,
}

impl WorkloadGroup {
    const ALL: [Self; 4] = [Self::Consumers, Self::Streams, Self::Share, Self::Contested];

    const fn id(self) -> &'static str {
        match self {
            // These ids are also topic names.
            Self::Consumers => tasks::TRANSIENT_TOPIC,
            Self::Share => "orders",
            // These ids are also transactional ids.
            Self::Streams => "copier",
            Self::Contested => "payer-new",
        }
    }

    const fn member_count(self) -> usize {
        match self {
            Self::Consumers | Self::Streams => 4,
            Self::Share | Self::Contested => 3,
        }
    }
}

/// A request that a simulated group member or admin client returns for the simulator to send.
#[derive(Debug)]
pub(crate) enum MemberRequest {
    /// A request for the coordinator of the given group id. The receiving node fills in the request's context.
    Group(&'static str, Box<GroupRequest>),
    /// A CreateTopics request for the controller. The simulated client ignores the response, as it does for
    /// CreatePartitions and DeleteTopics.
    CreateTopics(wire::CreateTopicsRequest),
    CreatePartitions(wire::CreatePartitionsRequest),
    DeleteTopics(wire::DeleteTopicsRequest),
}

/// The shared history, topic metadata and current time that a simulated client can access while it builds a
/// request or handles a reply.
pub(crate) struct MemberContext<'a> {
    pub(crate) history: &'a mut MembershipHistory,
    pub(crate) topics: &'a WorkloadTopics,
    pub(crate) now: Instant,
}

/// A client of the group membership workload: a group member, or the admin client that describes groups and
/// alters topics.
#[derive(Debug)]
pub(crate) enum GroupActor {
    Member(Box<SimMember>),
    Operator(GroupOperator),
}

impl GroupActor {
    /// Creates the members of two randomly chosen groups, and the admin client. Registers the members in
    /// `history`.
    pub(crate) fn create_all(rng: &mut Rng, history: &mut MembershipHistory) -> Vec<Self> {
        let mut groups = Vec::from(WorkloadGroup::ALL);
        groups.remove(rng.within(1, 3) as usize);
        groups.remove(rng.below(3) as usize);
        let topology = *rng.pick(&[AppTopology::Counting, AppTopology::Counting, AppTopology::Joining]);
        history.topology = topology;
        let mut actors = Vec::new();
        for &group in &groups {
            for number in 0..group.member_count() {
                let member = SimMember::new(group, number, topology, rng.fork());
                member.publish(history);
                actors.push(Self::Member(Box::new(member)));
            }
        }
        actors.push(Self::Operator(GroupOperator::new(groups, rng.fork())));
        actors
    }

    /// Returns the client's next request, or `None` once the client has died. The caller must call
    /// [`GroupActor::handle_reply`] before calling this again.
    pub(crate) fn next_request(&mut self, context: &mut MemberContext<'_>) -> Option<MemberRequest> {
        match self {
            Self::Member(member) => member.next_request(context),
            Self::Operator(operator) => Some(operator.next_request(context)),
        }
    }

    /// Updates the client's state from the reply to its last request (`None` if no reply arrived), and records
    /// any invariant violation in the history. If the returned code is an error, the simulator looks up the
    /// coordinator again before the next request.
    pub(crate) fn handle_reply(
        &mut self,
        context: &mut MemberContext<'_>,
        reply: Option<GroupReply>,
    ) -> ErrorCode {
        match self {
            Self::Member(member) => member.handle_reply(context, reply),
            Self::Operator(operator) => operator.handle_reply(context, reply),
        }
    }

    /// Returns the minimum and maximum delay before the client's next request, in milliseconds.
    pub(crate) const fn delay_range_ms(&self) -> (u64, u64) {
        match self {
            Self::Member(member) if member.has_immediate_request() => (1, 20),
            Self::Member(_) => (20, 400),
            Self::Operator(_) => (50, 500),
        }
    }
}

/// The error code that a simulated client reports when a request receives no reply, or to make the simulator
/// look up the coordinator again.
const NO_REPLY: ErrorCode = ErrorCode::RequestTimedOut;
