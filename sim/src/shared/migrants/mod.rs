//! Members of every type of group and their oracles, for both tiers. A client says what it asks next; its tier carries that out.
//!
//! `member` is what all members do: they start, work, let go slowly, commit, restart and die. `classic`, `heartbeats` and `streams`
//! speak the protocols. `operator` looks at the groups, changes a topic and makes `mistakes`. `ledger` judges each step,
//! `takeover` a change of protocol, and `settled` the end.
//!
//! **A tier asks the same node until a request fails.** The oracles rely on it: see [`member`].

mod classic;
mod heartbeats;
mod ledger;
mod member;
mod mistakes;
mod offsets;
mod operator;
mod profile;
mod settled;
mod streams;
mod takeover;
mod tasks;

use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;

use crate::shared::rng::Rng;
pub(crate) use ledger::Ledger;
use member::Member;
use operator::Operator;
use streams::Topology;
pub(crate) use takeover::LoggedAs;
pub(crate) use tasks::Topics;

/// Keeps their draws apart from all others.
pub(crate) const DRAWS: u64 = 0x4d49_4752_0000_0000;

/// The session time-out of all members but those of share groups.
const SESSION_MS: i32 = 1500;
/// How long a member may take to let go.
const REBALANCE_MS: i32 = 2000;
/// `group.streams.num.standby.replicas`
const STANDBYS: usize = 1;

/// The settings of brokers: dead members go soon.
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

/// The groups. Each has an id that something of another kind has, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    /// Its members come back with the classic protocol or with that of KIP-848, so it changes its type again and again.
    Consumers,
    /// Its members run one topology (KIP-1071).
    Streams,
    /// Its members only join (KIP-932). Other clients fetch in share groups.
    Share,
    /// Members of all types want this id, and the operator deletes the group. They all die when the faults end.
    Contested,
}

impl Group {
    const ALL: [Self; 4] = [Self::Consumers, Self::Streams, Self::Share, Self::Contested];

    const fn id(self) -> &'static str {
        match self {
            // Topics have these names.
            Self::Consumers => tasks::FLEETING,
            Self::Share => "orders",
            // These are transactional ids.
            Self::Streams => "copier",
            Self::Contested => "payer-new",
        }
    }

    const fn members(self) -> usize {
        match self {
            Self::Consumers | Self::Streams => 4,
            Self::Share | Self::Contested => 3,
        }
    }
}

/// A request.
#[derive(Debug)]
pub(crate) enum Ask {
    /// For the coordinator of this id. The node fills in the context.
    Group(&'static str, Box<GroupRequest>),
    /// For the controller, as the next two are. Nobody reads the answer.
    Create(wire::CreateTopicsRequest),
    Grow(wire::CreatePartitionsRequest),
    Delete(wire::DeleteTopicsRequest),
}

/// What a client can see while it takes a step.
pub(crate) struct View<'a> {
    pub(crate) ledger: &'a mut Ledger,
    pub(crate) topics: &'a Topics,
    pub(crate) now: Instant,
}

/// One of the clients.
#[derive(Debug)]
pub(crate) enum Actor {
    Member(Box<Member>),
    Operator(Operator),
}

impl Actor {
    /// The members of two drawn groups, and the operator.
    pub(crate) fn all(rng: &mut Rng, ledger: &mut Ledger) -> Vec<Self> {
        let mut groups = Vec::from(Group::ALL);
        groups.remove(rng.within(1, 3) as usize);
        groups.remove(rng.below(3) as usize);
        let topology = *rng.pick(&[Topology::Counting, Topology::Counting, Topology::Joining]);
        ledger.topology = topology;
        let mut actors = Vec::new();
        for &group in &groups {
            for number in 0..group.members() {
                let member = Member::new(group, number, topology, rng.fork());
                member.publish(ledger);
                actors.push(Self::Member(Box::new(member)));
            }
        }
        actors.push(Self::Operator(Operator::new(groups, rng.fork())));
        actors
    }

    /// `None` once it has died. After a request, [`Actor::told`] comes before the next call.
    pub(crate) fn next(&mut self, view: &mut View<'_>) -> Option<Ask> {
        match self {
            Self::Member(member) => member.next(view),
            Self::Operator(operator) => Some(operator.next(view)),
        }
    }

    /// Takes the answer, if one came, and returns its code.
    pub(crate) fn told(&mut self, view: &mut View<'_>, reply: Option<GroupReply>) -> ErrorCode {
        match self {
            Self::Member(member) => member.told(view, reply),
            Self::Operator(operator) => operator.told(view, reply),
        }
    }

    /// How many milliseconds it rests between two requests: at least and at most.
    pub(crate) const fn rest_ms(&self) -> (u64, u64) {
        match self {
            Self::Member(member) if member.is_in_a_hurry() => (1, 20),
            Self::Member(_) => (20, 400),
            Self::Operator(_) => (50, 500),
        }
    }
}

/// A request without an answer counts as this error.
const UNANSWERED: ErrorCode = ErrorCode::RequestTimedOut;
