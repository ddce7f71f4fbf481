//! Scenario tests of one replica fetcher: which fetches it sends, and when it abandons a session.

use highwater_core::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::replica::{
    FetchOutcome, FetchPartitionChange, FetchPosition, FetcherConfig, FetcherEffect, FetcherInput,
    PartitionFetchReply, ReplicaFetch, ReplicaFetchBody, ReplicaFetchReply, ReplicaFetcher, ReplicaSession,
    ReplicaSessionConfig,
};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// One event that a scenario applies to the fetcher.
enum FetcherEvent {
    /// The broker starts following the partition with this index.
    Follow(i32),
    /// The leader replies to the fetch with this sequence number, with no partitions.
    EmptyReply(u64),
    /// The leader replies to the fetch with this sequence number (first field) with an error for this partition
    /// (second field).
    Rejected(u64, i32),
    /// The leader replies to the fetch with this sequence number that the session is unknown.
    UnknownSession(u64),
    /// The clock advances by this number of milliseconds.
    Elapse(u64),
}

use FetcherEvent::{Elapse, EmptyReply, Follow, Rejected, UnknownSession};

/// A replica fetcher under test, with a manual clock.
struct FetcherHarness {
    fetcher: ReplicaFetcher,
    now: Now,
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
}

const POSITION: FetchPosition = FetchPosition {
    leader_epoch: LeaderEpoch(3),
    offset: Offset(10),
    safe_end: Offset(10),
    last_epoch: LeaderEpoch(3),
    log_start: Offset(0),
};

impl FetcherHarness {
    fn new() -> Self {
        Self::registered(BrokerEpoch(1))
    }

    fn registered(epoch: BrokerEpoch) -> Self {
        let config = FetcherConfig {
            response_timeout: Duration::from_millis(3000),
            backoff_max: Duration::from_millis(1000),
        };
        let now = Now { mono: Instant::ZERO + Duration::from_millis(1), wall: Timestamp(0) };
        Self { fetcher: ReplicaFetcher::new(config, epoch, 0), now }
    }

    fn step(&mut self, step: &FetcherEvent) -> String {
        let mut out = Outbox::new();
        match *step {
            Elapse(ms) => {
                self.now.mono = self.now.mono + Duration::from_millis(ms);
                if self.fetcher.next_timeout().is_some_and(|deadline| deadline <= self.now.mono) {
                    self.fetcher.handle_timeout(self.now, &mut out);
                }
            }
            Follow(index) => {
                let follow = FetchPartitionChange::Follow { partition: partition(index), position: POSITION };
                self.fetcher.handle(self.now, FetcherInput::Changed(vec![follow]), &mut out);
            }
            EmptyReply(sequence) => self.reply(sequence, ReplicaFetchBody::Partitions(Vec::new()), &mut out),
            Rejected(sequence, index) => {
                let body = ReplicaFetchBody::Partitions(vec![rejection(index)]);
                self.reply(sequence, body, &mut out);
            }
            UnknownSession(sequence) => self.reply(sequence, ReplicaFetchBody::UnknownSession, &mut out),
        }
        self.fetcher.assert_invariants();
        out.drain().map(|effect| format_effect(&effect)).collect::<Vec<_>>().join("; ")
    }

    fn reply(&mut self, sequence: u64, body: ReplicaFetchBody, out: &mut Outbox<FetcherEffect>) {
        let session = self.fetcher.session();
        let reply = ReplicaFetchReply { broker_epoch: BrokerEpoch(2), session, sequence, body };
        self.fetcher.handle(self.now, FetcherInput::Reply(reply), out);
    }
}

fn rejection(index: i32) -> PartitionFetchReply {
    PartitionFetchReply {
        partition: partition(index),
        leader_epoch: POSITION.leader_epoch,
        offset: POSITION.offset,
        last_epoch: POSITION.last_epoch,
        outcome: FetchOutcome::rejected(ErrorCode::NotLeaderOrFollower),
    }
}

/// The base of the replica fetch session ids under broker epoch 1, which the scenarios use. Lower ids belong to
/// earlier broker epochs.
const SESSION_ID_BASE: u64 = 1 << 20;

/// Formats an effect that sends a fetch as `session/sequence +changed -forgotten`: the session id relative to
/// `SESSION_ID_BASE`, the sequence number, and the indexes of the changed and removed partitions. Formats other
/// effects with `Debug`.
fn format_effect(effect: &FetcherEffect) -> String {
    let FetcherEffect::Send(ReplicaFetch { session, sequence, changed, forgotten, .. }) = effect else {
        return format!("{effect:?}");
    };
    let session = session - SESSION_ID_BASE;
    let changed_parts = changed.iter().map(|fetch| format!(" +{}", fetch.partition.partition));
    let forgotten_parts = forgotten.iter().map(|partition| format!(" -{}", partition.partition));
    format!("{session}/{sequence}{}", changed_parts.chain(forgotten_parts).collect::<String>())
}

/// Applies the events of `steps` in order to one new fetcher, and asserts that the formatted effects of each
/// event equal the text paired with it. `name` identifies the scenario on failure.
fn run_scenario(name: &str, steps: &[(FetcherEvent, &str)]) {
    let mut harness = FetcherHarness::new();
    for (n, (step, expected)) in steps.iter().enumerate() {
        assert_eq!(harness.step(step), *expected, "{name}: step {n}");
    }
}

/// A previous incarnation of the broker may have opened the same number of sessions, and replies to it can
/// arrive late and repeatedly. The new incarnation must not mistake them for its own.
#[test]
pub(crate) fn a_reply_to_a_previous_incarnation_is_ignored() {
    let mut previous = FetcherHarness::new();
    previous.step(&Follow(0));
    let stale_session = previous.fetcher.session();
    let mut harness = FetcherHarness::registered(BrokerEpoch(2));
    assert_eq!(harness.step(&Follow(0)), format!("{}/0 +0", SESSION_ID_BASE + 1));
    let mut out = Outbox::new();
    let body = ReplicaFetchBody::UnknownSession;
    let reply = ReplicaFetchReply { broker_epoch: BrokerEpoch(2), session: stale_session, sequence: 0, body };
    harness.fetcher.handle(harness.now, FetcherInput::Reply(reply), &mut out);
    assert!(out.drain().next().is_none(), "accepting the stale reply would open another session");
    let same_process = FetcherInput::Registered(BrokerEpoch(2));
    harness.fetcher.handle(harness.now, same_process, &mut out);
    let effects: Vec<_> = out.drain().collect();
    assert_eq!(
        effects.iter().map(format_effect).collect::<Vec<_>>(),
        [format!("{}/0 +0", SESSION_ID_BASE + 2)]
    );
}

#[test]
fn a_session_is_abandoned_for_a_lost_reply_but_not_for_a_late_one() {
    run_scenario(
        "one fetch after the other",
        &[
            (Follow(0), "1/0 +0"),
            (EmptyReply(0), "1/1"),
            (Elapse(2999), ""),
            (EmptyReply(1), "1/2"),
            (Elapse(3000), "2/0 +0"),
        ],
    );
    run_scenario(
        "a new fetch replaces the waiting fetch, which gets its reply",
        &[
            (Follow(0), "1/0 +0"),
            (Follow(1), "1/1 +1"),
            (EmptyReply(0), ""),
            (Elapse(500), ""),
            (EmptyReply(1), "1/2"),
            (Elapse(500), ""),
        ],
    );
    run_scenario(
        "a lost reply rejected partition 0 while a newer fetch overlapped: only a new session fetches 0 again",
        &[
            (Follow(0), "1/0 +0"),
            (Follow(1), "1/1 +1"),
            (EmptyReply(1), "1/2"),
            (Elapse(99), ""),
            (Elapse(1), "2/0 +0 +1"),
        ],
    );
    run_scenario(
        "the same, but the reply is only late",
        &[
            (Follow(0), "1/0 +0"),
            (Follow(1), "1/1 +1"),
            (EmptyReply(1), "1/2"),
            (Elapse(99), ""),
            (Rejected(0, 0), "1/3 -0"),
            (Elapse(20), "1/4 +0"),
            (Elapse(1000), ""),
        ],
    );
    run_scenario(
        "the leader has restarted",
        &[(Follow(0), "1/0 +0"), (UnknownSession(0), "2/0 +0"), (Elapse(1000), "")],
    );
}

#[test]
fn a_late_position_update_does_not_lower_the_safe_end() {
    let mut harness = FetcherHarness::new();
    let mut position_after = |change| {
        let mut out = Outbox::new();
        harness.fetcher.handle(harness.now, FetcherInput::Changed(vec![change]), &mut out);
        harness.fetcher.position(partition(0)).map(|position| (position.offset.0, position.safe_end.0))
    };
    let position_at =
        |offset, safe_end| FetchPosition { offset: Offset(offset), safe_end: Offset(safe_end), ..POSITION };
    let partition = partition(0);
    let follow = |position| FetchPartitionChange::Follow { partition, position };
    let moved = |position| FetchPartitionChange::Moved { partition, position };
    assert_eq!(position_after(follow(position_at(10, 10))), Some((10, 10)));
    // Batches up to offset 20 were appended and flushed, and the fetcher learns of the flush before the append.
    assert_eq!(position_after(follow(position_at(20, 20))), Some((20, 20)));
    assert_eq!(position_after(moved(position_at(20, 10))), Some((20, 20)));
    // After a truncation and new appends, offset 20 ends different records, so the earlier safe end no longer
    // applies.
    assert_eq!(position_after(moved(position_at(15, 15))), Some((15, 15)));
    assert_eq!(position_after(moved(position_at(20, 15))), Some((20, 15)));
}

#[test]
fn a_leader_reports_which_waiting_fetch_a_new_fetch_replaces() {
    let mut session = ReplicaSession::new(ReplicaSessionConfig {
        wait_max: Duration::from_millis(500),
        offsets_linger: Duration::ZERO,
        partition_bytes_max: 1 << 20,
        response_bytes_max: 1 << 20,
    });
    let fetch = |number, sequence| ReplicaFetch {
        broker_epoch: BrokerEpoch(1),
        session: number,
        sequence,
        changed: Vec::new(),
        forgotten: Vec::new(),
    };
    assert_eq!(session.accept_fetch(Instant::ZERO, &fetch(1, 0)), Ok(None));
    assert_eq!(session.accept_fetch(Instant::ZERO, &fetch(1, 1)), Ok(Some(0)), "fetch 0 waited");
    session.complete_fetch();
    assert_eq!(session.accept_fetch(Instant::ZERO, &fetch(1, 2)), Ok(None), "fetch 1 was replied to");
    assert_eq!(
        session.accept_fetch(Instant::ZERO, &fetch(2, 0)),
        Ok(None),
        "a fetch of the old session needs no reply"
    );
}
