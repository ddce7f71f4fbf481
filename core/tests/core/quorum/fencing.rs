//! Tests that pass individual messages to a quorum replica and check that it rejects the stale or invalid ones.
//! Only a faulty peer would send some of these messages.

use super::cluster::{InFlightMessage, QuorumCluster, key, voters};
use bytes::Bytes;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::quorum::{
    BeginEpoch, FetchOutcome, FetchReply, FetchRequest, QuorumEffect, QuorumEvent, QuorumInput,
    QuorumMessage, QuorumRole, VoteReply, VoteRequest, VoterHistory,
};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A quorum of three voters with an elected leader and identical logs.
struct FencingFixture {
    cluster: QuorumCluster,
    leader: i32,
    follower: i32,
    /// The node id of the second follower in the quorum of three voters: the voter that is neither `leader` nor
    /// `follower`.
    other_follower: i32,
    epoch: LeaderEpoch,
    end: Offset,
}

impl FencingFixture {
    fn new() -> Self {
        let mut cluster = QuorumCluster::new(3, 0, 17);
        cluster.run(SECOND * 5);
        let leader = cluster.leader().expect("a leader is elected");
        let follower = leader % 3 + 1;
        let epoch = cluster.machine(leader).epoch();
        let end = cluster.machine(leader).log_end();
        Self { cluster, leader, follower, other_follower: follower % 3 + 1, epoch, end }
    }

    fn previous_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.0 - 1)
    }

    fn send(&mut self, from: i32, to: i32, message: QuorumMessage) {
        self.cluster
            .input(BrokerId(to), QuorumInput::Received { from: key(from), message, payload: Bytes::new() });
    }

    /// Builds a request for the vote of node `self.follower` in the next epoch, from a candidate whose log is
    /// identical to that node's.
    fn vote_request(&self) -> VoteRequest {
        let voter_directory_id = key(self.follower).directory_id;
        VoteRequest {
            epoch: self.epoch.next(),
            is_pre_vote: false,
            voter_directory_id,
            end: self.end,
            last_epoch: self.epoch,
        }
    }

    /// Sends `request` from `candidate` to node `self.follower`, and returns whether that node grants its vote.
    /// First drops all in-flight messages, so that no older reply is mistaken for the result.
    fn request_vote(&mut self, candidate: i32, request: VoteRequest) -> bool {
        self.cluster.network.clear();
        self.send(candidate, self.follower, QuorumMessage::Vote(request));
        self.cluster.finish_vote(BrokerId(self.follower));
        let granted = |packet: &InFlightMessage| match &packet.message {
            QuorumMessage::VoteReply(reply) => Some(reply.is_granted),
            _ => None,
        };
        self.cluster.network.iter().find_map(granted).expect("every vote request gets a reply")
    }

    /// Appends a record at the leader, and returns the resulting fetch reply for node `self.follower` and its
    /// payload without delivering them, so that a test can alter them.
    fn next_fetch_reply(&mut self) -> (FetchReply, Bytes) {
        assert!(self.cluster.propose(BrokerId(self.leader), 1));
        let reply_to_follower = |packet: &InFlightMessage| match &packet.message {
            QuorumMessage::FetchReply(reply) if packet.to.0 == self.follower => {
                Some((reply.clone(), packet.payload.clone()))
            }
            _ => None,
        };
        self.cluster
            .network
            .iter()
            .find_map(reply_to_follower)
            .expect("the follower's fetch was pending at the leader")
    }

    /// Passes a message from the leader to the state machine of node `self.follower`, and returns the actions
    /// that the state machine requests, without carrying them out.
    fn effects_of(&mut self, message: QuorumMessage, payload: Bytes) -> Vec<QuorumEffect> {
        let now = self.cluster.now();
        let node = self.cluster.nodes.get_mut(&BrokerId(self.follower)).expect("the follower exists");
        let input = QuorumInput::Received { from: key(self.leader), message, payload };
        let mut out = Outbox::new();
        node.machine.as_mut().expect("the follower is running").handle(now, input, &mut out);
        out.drain().collect()
    }

    fn causes_append(&mut self, reply: FetchReply, payload: Bytes) -> bool {
        self.effects_of(QuorumMessage::FetchReply(reply), payload)
            .iter()
            .any(|it| matches!(it, QuorumEffect::Append(_)))
    }
}

#[test]
pub(crate) fn a_voter_votes_for_one_candidate_in_an_epoch() {
    let mut fixture = FencingFixture::new();
    assert!(fixture.request_vote(fixture.other_follower, fixture.vote_request()));
    assert!(!fixture.request_vote(fixture.leader, fixture.vote_request()));
    assert!(
        fixture.request_vote(fixture.other_follower, fixture.vote_request()),
        "the first reply may have been lost"
    );
}

#[test]
pub(crate) fn a_candidate_with_an_outdated_log_is_denied_the_vote() {
    let mut fixture = FencingFixture::new();
    let shorter = VoteRequest { end: fixture.end.plus(-1), ..fixture.vote_request() };
    assert!(!fixture.request_vote(fixture.other_follower, shorter));
    let longer_but_older = VoteRequest {
        end: fixture.end.plus(9),
        last_epoch: fixture.previous_epoch(),
        ..fixture.vote_request()
    };
    assert!(!fixture.request_vote(fixture.other_follower, longer_but_older));
    assert!(fixture.request_vote(fixture.other_follower, fixture.vote_request()));
}

#[test]
pub(crate) fn a_pre_vote_is_granted_only_after_the_leader_is_lost() {
    let mut fixture = FencingFixture::new();
    let request = VoteRequest { epoch: fixture.epoch, is_pre_vote: true, ..fixture.vote_request() };
    assert!(!fixture.request_vote(fixture.other_follower, request.clone()), "KIP-996");
    fixture.cluster.input(BrokerId(fixture.follower), QuorumInput::LinkDown(BrokerId(fixture.leader)));
    assert!(fixture.request_vote(fixture.other_follower, request));
}

#[test]
pub(crate) fn a_granted_vote_counts_only_in_the_round_that_requested_it() {
    let mut fixture = FencingFixture::new();
    while !matches!(fixture.cluster.machine(fixture.follower).role(), QuorumRole::Prospective(_)) {
        fixture.cluster.time_out(BrokerId(fixture.follower));
    }
    let pre_vote = |epoch| {
        let reply =
            VoteReply { epoch, leader: None, request_epoch: epoch, is_pre_vote: true, is_granted: true };
        QuorumMessage::VoteReply(reply)
    };
    fixture.send(fixture.other_follower, fixture.follower, pre_vote(fixture.previous_epoch()));
    assert!(matches!(fixture.cluster.machine(fixture.follower).role(), QuorumRole::Prospective(_)));
    fixture.send(fixture.other_follower, fixture.follower, pre_vote(fixture.epoch));
    fixture.cluster.finish_vote(BrokerId(fixture.follower));
    assert!(matches!(fixture.cluster.machine(fixture.follower).role(), QuorumRole::Candidate(_)));
    fixture.send(fixture.other_follower, fixture.follower, pre_vote(fixture.epoch.next()));
    assert!(
        matches!(fixture.cluster.machine(fixture.follower).role(), QuorumRole::Candidate(_)),
        "a pre-vote cannot elect a leader"
    );
}

#[test]
pub(crate) fn a_leader_of_an_older_epoch_is_not_followed() {
    let mut fixture = FencingFixture::new();
    let begin = BeginEpoch {
        epoch: fixture.previous_epoch(),
        voter_directory_id: key(fixture.follower).directory_id,
    };
    fixture.send(fixture.other_follower, fixture.follower, QuorumMessage::BeginEpoch(begin));
    assert_eq!(fixture.cluster.machine(fixture.follower).leader(), Some(key(fixture.leader)));
    let (reply, records) = fixture.next_fetch_reply();
    assert!(!fixture.causes_append(FetchReply { epoch: fixture.previous_epoch(), ..reply }, records));
}

#[test]
pub(crate) fn a_leader_that_receives_no_fetch_resigns_at_its_next_deadline() {
    let mut fixture = FencingFixture::new();
    fixture.cluster.now = fixture.cluster.now + SECOND * 10;
    fixture.cluster.time_out(BrokerId(fixture.leader));
    assert!(!fixture.cluster.machine(fixture.leader).is_active(), "KAFKA-15489");
}

#[test]
pub(crate) fn a_fetch_of_an_older_epoch_commits_nothing() {
    let mut fixture = FencingFixture::new();
    assert!(fixture.cluster.propose(BrokerId(fixture.leader), 1));
    fixture.cluster.finish_flush(BrokerId(fixture.leader));
    let fetch = FetchRequest {
        epoch: fixture.previous_epoch(),
        correlation: 1,
        offset: fixture.end.plus(1),
        last_epoch: fixture.epoch,
        high_watermark: fixture.end,
    };
    fixture.send(fixture.follower, fixture.leader, QuorumMessage::Fetch(fetch));
    assert_eq!(fixture.cluster.node(fixture.leader).committed, fixture.end, "PR-03");
}

#[test]
pub(crate) fn only_the_reply_to_the_fetch_in_flight_is_appended() {
    let mut fixture = FencingFixture::new();
    let (reply, records) = fixture.next_fetch_reply();
    let late = FetchReply { correlation: reply.correlation - 1, ..reply.clone() };
    assert!(!fixture.causes_append(late, records.clone()), "PR-11");
    assert!(fixture.causes_append(reply, records));
}

#[test]
pub(crate) fn a_batch_that_leaves_a_gap_is_not_appended() {
    let mut fixture = FencingFixture::new();
    let (reply, _) = fixture.next_fetch_reply();
    assert!(fixture.cluster.propose(BrokerId(fixture.leader), 2));
    let second = fixture
        .cluster
        .node(fixture.leader)
        .disk
        .log
        .last()
        .expect("the leader appended two batches")
        .batch
        .bytes
        .clone();
    let effects = fixture.effects_of(QuorumMessage::FetchReply(reply), second);
    assert_eq!(
        effects,
        [QuorumEffect::Log(QuorumEvent::BadRecords(key(fixture.leader)))],
        "the invalid batch is logged"
    );
}

#[test]
pub(crate) fn a_follower_halts_instead_of_truncating_committed_records() {
    let mut fixture = FencingFixture::new();
    let (reply, _) = fixture.next_fetch_reply();
    let outcome = FetchOutcome::Diverging { epoch: fixture.epoch, end: Offset::ZERO };
    let effects =
        fixture.effects_of(QuorumMessage::FetchReply(FetchReply { outcome, ..reply }), Bytes::new());
    assert!(matches!(effects[..], [QuorumEffect::Halt(_)]), "CQ-06: {effects:?}");
}

#[test]
pub(crate) fn a_snapshot_chunk_for_the_wrong_position_is_not_written() {
    let mut fixture = FencingFixture::new();
    let follower = BrokerId(fixture.follower);
    fixture.cluster.crash(follower, true);
    assert!(fixture.cluster.propose(BrokerId(fixture.leader), 1));
    fixture.cluster.settle();
    fixture.cluster.take_snapshot(BrokerId(fixture.leader));
    fixture.cluster.restart(follower);
    let (mut chunk, chunk_bytes) = loop {
        match fixture.cluster.network.first() {
            Some(InFlightMessage { message: QuorumMessage::SnapshotChunk(chunk), payload, .. }) => {
                break (chunk.clone(), payload.clone());
            }
            Some(_) => fixture.cluster.deliver(0),
            None => fixture.cluster.time_out(follower),
        }
    };
    chunk.position += 1;
    let effects = fixture.effects_of(QuorumMessage::SnapshotChunk(chunk), chunk_bytes);
    assert!(
        !effects.iter().any(|effect| matches!(effect, QuorumEffect::WriteSnapshot { .. })),
        "{effects:?}"
    );
}

#[test]
pub(crate) fn a_truncation_reverts_every_voter_change_that_it_removes() {
    let mut history = VoterHistory::new(voters([1, 2, 3]));
    history.push(Offset(4), voters([1, 2, 3, 4]));
    history.push(Offset(6), voters([1, 2, 4]));
    history.push(Offset(8), voters([1, 4]));
    history.truncate(Offset(6));
    assert_eq!(history.last_change_offset(), Some(Offset(4)), "CQ-05");
}

#[test]
fn a_voter_without_a_leader_tries_a_fetch_before_it_campaigns() {
    let mut fixture = FencingFixture::new();
    assert!(fixture.request_vote(fixture.other_follower, fixture.vote_request()));
    fixture.cluster.network.clear();
    fixture.cluster.time_out(BrokerId(fixture.follower));
    assert!(matches!(
        fixture.cluster.network[..],
        [InFlightMessage { message: QuorumMessage::Fetch(_), .. }]
    ));
}

#[test]
fn a_follower_that_truncates_an_entire_epoch_fetches_immediately_and_drops_that_epoch() {
    let mut fixture = FencingFixture::new();
    let (old, new) = (BrokerId(fixture.other_follower), fixture.leader);
    // Make `other_follower` the leader of an epoch in which no record is committed.
    fixture.cluster.input(BrokerId(fixture.follower), QuorumInput::LinkDown(BrokerId(new)));
    fixture.cluster.crash(BrokerId(new), false);
    while fixture.cluster.leader() != Some(old.0) {
        if fixture.cluster.network.is_empty() {
            fixture.cluster.time_out(old);
        } else {
            fixture.cluster.deliver(0);
        }
        fixture.cluster.finish_vote(old);
        fixture.cluster.finish_vote(BrokerId(fixture.follower));
    }
    fixture.cluster.finish_flush(old);
    fixture.cluster.network.clear();
    let epoch = fixture.cluster.machine(old.0).epoch().next();
    fixture.send(
        new,
        old.0,
        QuorumMessage::BeginEpoch(BeginEpoch { epoch, voter_directory_id: key(old.0).directory_id }),
    );
    let next_fetch = |fixture: &mut FencingFixture| {
        fixture.cluster.finish_vote(old);
        fixture.cluster.finish_flush(old);
        let fetch = |packet: InFlightMessage| {
            if let QuorumMessage::Fetch(fetch) = packet.message { Some(fetch) } else { None }
        };
        fixture.cluster.network.drain(..).find_map(fetch).expect("the old leader sends a fetch")
    };
    let correlation = next_fetch(&mut fixture).correlation;
    let outcome = FetchOutcome::Diverging { epoch: fixture.epoch, end: fixture.end };
    fixture.send(
        new,
        old.0,
        QuorumMessage::FetchReply(FetchReply { epoch, leader: Some(key(new)), correlation, outcome }),
    );
    let fetch = next_fetch(&mut fixture);
    assert_eq!((fetch.offset, fetch.last_epoch), (fixture.end, fixture.epoch));

    let candidate = std::mem::replace(&mut fixture.follower, old.0);
    let request = VoteRequest { epoch: epoch.next(), ..fixture.vote_request() };
    assert!(
        fixture.request_vote(candidate, request),
        "the truncated log is no longer newer than the candidate's"
    );
}

#[test]
fn a_vote_request_for_another_directory_is_rejected_and_logged() {
    let mut fixture = FencingFixture::new();
    let request = VoteRequest {
        voter_directory_id: key(fixture.other_follower).directory_id,
        ..fixture.vote_request()
    };
    let effects = fixture.effects_of(QuorumMessage::Vote(request.clone()), Bytes::new());
    assert!(effects.iter().any(|it| matches!(it, QuorumEffect::Log(QuorumEvent::VoteForReplacedDisk(_)))));
    assert!(!fixture.request_vote(fixture.other_follower, request));
    assert!(fixture.request_vote(fixture.other_follower, fixture.vote_request()));
}

#[test]
fn begin_epoch_is_logged_only_if_it_addresses_another_directory() {
    let mut fixture = FencingFixture::new();
    for (addressee, is_logged) in [(fixture.follower, false), (fixture.other_follower, true)] {
        let begin = BeginEpoch { epoch: fixture.epoch, voter_directory_id: key(addressee).directory_id };
        let effects = fixture.effects_of(QuorumMessage::BeginEpoch(begin), Bytes::new());
        assert_eq!(
            effects.iter().any(|it| matches!(it, QuorumEffect::Log(QuorumEvent::ForeignDirectory(_)))),
            is_logged
        );
    }
}
