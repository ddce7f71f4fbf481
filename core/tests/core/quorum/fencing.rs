//! Tests that pass individual messages to a quorum replica and check that it rejects the stale or invalid ones.
//! Only a faulty peer would send some of these messages.

use super::cluster::{Cluster, Packet, key, voters};
use bytes::Bytes;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::quorum::{
    BeginEpoch, Effect, Event, FetchOutcome, FetchReply, FetchRequest, Input, Message, Role, VoteReply,
    VoteRequest, VoterHistory,
};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A quorum of three voters with an elected leader and identical logs.
struct Led {
    cluster: Cluster,
    leader: i32,
    follower: i32,
    /// The node id of the voter that is neither `leader` nor `follower`.
    third: i32,
    epoch: LeaderEpoch,
    end: Offset,
}

impl Led {
    fn new() -> Self {
        let mut cluster = Cluster::new(3, 0, 17);
        cluster.run(SECOND * 5);
        let leader = cluster.leader().expect("a leader is elected");
        let follower = leader % 3 + 1;
        let epoch = cluster.machine(leader).epoch();
        let end = cluster.machine(leader).log_end();
        Self { cluster, leader, follower, third: follower % 3 + 1, epoch, end }
    }

    fn epoch_before(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.0 - 1)
    }

    fn send(&mut self, from: i32, to: i32, message: Message) {
        self.cluster.input(BrokerId(to), Input::Received { from: key(from), message, payload: Bytes::new() });
    }

    /// Builds a request for the follower's vote in the next epoch, from a candidate whose log equals the
    /// follower's.
    fn candidacy(&self) -> VoteRequest {
        let to = key(self.follower).directory_id;
        VoteRequest {
            epoch: self.epoch.next(),
            is_pre_vote: false,
            to,
            end: self.end,
            last_epoch: self.epoch,
        }
    }

    /// Sends `request` from `candidate` to the follower, and returns whether the follower grants its vote.
    fn is_granted(&mut self, candidate: i32, request: VoteRequest) -> bool {
        self.cluster.network.clear();
        self.send(candidate, self.follower, Message::Vote(request));
        self.cluster.finish_vote(BrokerId(self.follower));
        let verdict = |packet: &Packet| match &packet.message {
            Message::VoteReply(reply) => Some(reply.is_granted),
            _ => None,
        };
        self.cluster.network.iter().find_map(verdict).expect("every vote request gets a reply")
    }

    /// Appends a record at the leader, and returns the resulting fetch reply and its payload without delivering
    /// them to the follower.
    fn next_answer(&mut self) -> (FetchReply, Bytes) {
        assert!(self.cluster.propose(BrokerId(self.leader), 1));
        let answer = |packet: &Packet| match &packet.message {
            Message::FetchReply(reply) if packet.to.0 == self.follower => {
                Some((reply.clone(), packet.payload.clone()))
            }
            _ => None,
        };
        self.cluster.network.iter().find_map(answer).expect("the follower's fetch was pending at the leader")
    }

    /// Passes a message from the leader to the follower, and returns the follower's effects without applying
    /// them.
    fn effects_of(&mut self, message: Message, payload: Bytes) -> Vec<Effect> {
        let now = self.cluster.now();
        let node = self.cluster.nodes.get_mut(&BrokerId(self.follower)).expect("the follower exists");
        let input = Input::Received { from: key(self.leader), message, payload };
        let mut out = Outbox::new();
        node.machine.as_mut().expect("the follower is running").handle(now, input, &mut out);
        out.drain().collect()
    }

    fn appends(&mut self, reply: FetchReply, payload: Bytes) -> bool {
        self.effects_of(Message::FetchReply(reply), payload).iter().any(|it| matches!(it, Effect::Append(_)))
    }
}

#[test]
pub(crate) fn a_voter_votes_for_one_candidate_in_an_epoch() {
    let mut led = Led::new();
    assert!(led.is_granted(led.third, led.candidacy()));
    assert!(!led.is_granted(led.leader, led.candidacy()));
    assert!(led.is_granted(led.third, led.candidacy()), "the first reply may have been lost");
}

#[test]
pub(crate) fn a_candidate_that_lacks_records_gets_no_vote() {
    let mut led = Led::new();
    let shorter = VoteRequest { end: led.end.plus(-1), ..led.candidacy() };
    assert!(!led.is_granted(led.third, shorter));
    let longer_but_older =
        VoteRequest { end: led.end.plus(9), last_epoch: led.epoch_before(), ..led.candidacy() };
    assert!(!led.is_granted(led.third, longer_but_older));
    assert!(led.is_granted(led.third, led.candidacy()));
}

#[test]
pub(crate) fn a_pre_vote_is_granted_only_once_the_leader_is_gone() {
    let mut led = Led::new();
    let request = VoteRequest { epoch: led.epoch, is_pre_vote: true, ..led.candidacy() };
    assert!(!led.is_granted(led.third, request.clone()), "KIP-996");
    led.cluster.input(BrokerId(led.follower), Input::LinkDown(BrokerId(led.leader)));
    assert!(led.is_granted(led.third, request));
}

#[test]
pub(crate) fn a_granted_vote_counts_only_in_the_poll_that_asked_for_it() {
    let mut led = Led::new();
    while !matches!(led.cluster.machine(led.follower).role(), Role::Prospective(_)) {
        led.cluster.time_out(BrokerId(led.follower));
    }
    let pre_vote = |epoch| {
        let reply =
            VoteReply { epoch, leader: None, asked_epoch: epoch, is_pre_vote: true, is_granted: true };
        Message::VoteReply(reply)
    };
    led.send(led.third, led.follower, pre_vote(led.epoch_before()));
    assert!(matches!(led.cluster.machine(led.follower).role(), Role::Prospective(_)));
    led.send(led.third, led.follower, pre_vote(led.epoch));
    led.cluster.finish_vote(BrokerId(led.follower));
    assert!(matches!(led.cluster.machine(led.follower).role(), Role::Candidate(_)));
    led.send(led.third, led.follower, pre_vote(led.epoch.next()));
    assert!(
        matches!(led.cluster.machine(led.follower).role(), Role::Candidate(_)),
        "a pre-vote cannot elect a leader"
    );
}

#[test]
pub(crate) fn a_leader_of_an_older_epoch_is_not_followed() {
    let mut led = Led::new();
    let begin = BeginEpoch { epoch: led.epoch_before(), to: key(led.follower).directory_id };
    led.send(led.third, led.follower, Message::BeginEpoch(begin));
    assert_eq!(led.cluster.machine(led.follower).leader(), Some(key(led.leader)));
    let (reply, records) = led.next_answer();
    assert!(!led.appends(FetchReply { epoch: led.epoch_before(), ..reply }, records));
}

#[test]
pub(crate) fn a_leader_that_hears_no_fetch_resigns_at_its_next_deadline() {
    let mut led = Led::new();
    led.cluster.now = led.cluster.now + SECOND * 10;
    led.cluster.time_out(BrokerId(led.leader));
    assert!(!led.cluster.machine(led.leader).is_active(), "KAFKA-15489");
}

#[test]
pub(crate) fn a_fetch_of_an_older_epoch_commits_nothing() {
    let mut led = Led::new();
    assert!(led.cluster.propose(BrokerId(led.leader), 1));
    led.cluster.finish_flush(BrokerId(led.leader));
    let fetch = FetchRequest {
        epoch: led.epoch_before(),
        correlation: 1,
        offset: led.end.plus(1),
        last_epoch: led.epoch,
        high_watermark: led.end,
    };
    led.send(led.follower, led.leader, Message::Fetch(fetch));
    assert_eq!(led.cluster.node(led.leader).committed, led.end, "PR-03");
}

#[test]
pub(crate) fn only_the_answer_to_the_fetch_in_flight_is_appended() {
    let mut led = Led::new();
    let (reply, records) = led.next_answer();
    let late = FetchReply { correlation: reply.correlation - 1, ..reply.clone() };
    assert!(!led.appends(late, records.clone()), "PR-11");
    assert!(led.appends(reply, records));
}

#[test]
pub(crate) fn a_batch_that_leaves_a_gap_is_not_appended() {
    let mut led = Led::new();
    let (reply, _) = led.next_answer();
    assert!(led.cluster.propose(BrokerId(led.leader), 2));
    let second = led.cluster.node(led.leader).disk.log.last().expect("the leader appended two batches").batch.bytes.clone();
    let effects = led.effects_of(Message::FetchReply(reply), second);
    assert_eq!(effects, [Effect::Log(Event::BadRecords(key(led.leader)))], "the invalid batch is logged");
}

#[test]
pub(crate) fn a_follower_halts_rather_than_cut_what_is_committed() {
    let mut led = Led::new();
    let (reply, _) = led.next_answer();
    let outcome = FetchOutcome::Diverging { epoch: led.epoch, end: Offset::ZERO };
    let effects = led.effects_of(Message::FetchReply(FetchReply { outcome, ..reply }), Bytes::new());
    assert!(matches!(effects[..], [Effect::Halt(_)]), "CQ-06: {effects:?}");
}

#[test]
pub(crate) fn a_piece_of_a_snapshot_for_another_position_is_not_written() {
    let mut led = Led::new();
    let follower = BrokerId(led.follower);
    led.cluster.crash(follower, true);
    assert!(led.cluster.propose(BrokerId(led.leader), 1));
    led.cluster.settle();
    led.cluster.take_snapshot(BrokerId(led.leader));
    led.cluster.restart(follower);
    let (mut chunk, piece) = loop {
        match led.cluster.network.first() {
            Some(Packet { message: Message::SnapshotChunk(chunk), payload, .. }) => {
                break (chunk.clone(), payload.clone());
            }
            Some(_) => led.cluster.deliver(0),
            None => led.cluster.time_out(follower),
        }
    };
    chunk.position += 1;
    let effects = led.effects_of(Message::SnapshotChunk(chunk), piece);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::WriteSnapshot { .. })), "{effects:?}");
}

#[test]
pub(crate) fn a_truncation_takes_back_every_change_of_voters_that_it_cuts() {
    let mut history = VoterHistory::new(voters([1, 2, 3]));
    history.push(Offset(4), voters([1, 2, 3, 4]));
    history.push(Offset(6), voters([1, 2, 4]));
    history.push(Offset(8), voters([1, 4]));
    history.truncate(Offset(6));
    assert_eq!(history.changed_at(), Some(Offset(4)), "CQ-05");
}

#[test]
fn a_voter_that_knows_no_leader_asks_for_one_before_it_campaigns() {
    let mut led = Led::new();
    assert!(led.is_granted(led.third, led.candidacy()));
    led.cluster.network.clear();
    led.cluster.time_out(BrokerId(led.follower));
    assert!(matches!(led.cluster.network[..], [Packet { message: Message::Fetch(_), .. }]));
}

#[test]
fn a_follower_that_has_cut_a_whole_epoch_fetches_at_once_and_forgets_that_epoch() {
    let mut led = Led::new();
    let (old, new) = (BrokerId(led.third), led.leader);
    // Make `other_follower` the leader of an epoch in which no record is committed.
    led.cluster.input(BrokerId(led.follower), Input::LinkDown(BrokerId(new)));
    led.cluster.crash(BrokerId(new), false);
    while led.cluster.leader() != Some(old.0) {
        if led.cluster.network.is_empty() {
            led.cluster.time_out(old);
        } else {
            led.cluster.deliver(0);
        }
        led.cluster.finish_vote(old);
        led.cluster.finish_vote(BrokerId(led.follower));
    }
    led.cluster.finish_flush(old);
    led.cluster.network.clear();
    let epoch = led.cluster.machine(old.0).epoch().next();
    led.send(new, old.0, Message::BeginEpoch(BeginEpoch { epoch, to: key(old.0).directory_id }));
    let next_fetch = |led: &mut Led| {
        led.cluster.finish_vote(old);
        led.cluster.finish_flush(old);
        let fetch =
            |packet: Packet| if let Message::Fetch(fetch) = packet.message { Some(fetch) } else { None };
        led.cluster.network.drain(..).find_map(fetch).expect("the old leader sends a fetch")
    };
    let correlation = next_fetch(&mut led).correlation;
    let outcome = FetchOutcome::Diverging { epoch: led.epoch, end: led.end };
    led.send(
        new,
        old.0,
        Message::FetchReply(FetchReply { epoch, leader: Some(key(new)), correlation, outcome }),
    );
    let fetch = next_fetch(&mut led);
    assert_eq!((fetch.offset, fetch.last_epoch), (led.end, led.epoch));

    let candidate = std::mem::replace(&mut led.follower, old.0);
    let request = VoteRequest { epoch: epoch.next(), ..led.candidacy() };
    assert!(led.is_granted(candidate, request), "the truncated log is no longer newer than the candidate's");
}

#[test]
fn a_vote_that_is_asked_of_another_disk_is_refused_and_logged() {
    let mut led = Led::new();
    let request = VoteRequest { to: key(led.third).directory_id, ..led.candidacy() };
    let effects = led.effects_of(Message::Vote(request.clone()), Bytes::new());
    assert!(effects.iter().any(|it| matches!(it, Effect::Log(Event::VoteOfLostDisk(_)))));
    assert!(!led.is_granted(led.third, request));
    assert!(led.is_granted(led.third, led.candidacy()));
}

#[test]
fn only_a_leader_that_means_another_disk_is_logged() {
    let mut led = Led::new();
    for (meant, is_logged) in [(led.follower, false), (led.third, true)] {
        let begin = BeginEpoch { epoch: led.epoch, to: key(meant).directory_id };
        let effects = led.effects_of(Message::BeginEpoch(begin), Bytes::new());
        assert_eq!(effects.iter().any(|it| matches!(it, Effect::Log(Event::ForeignDirectory(_)))), is_logged);
    }
}
