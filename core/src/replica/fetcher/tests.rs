//! Unit tests of [`ReplicaFetcher`]. Each test passes inputs to a fetcher at chosen times, and checks the fetch
//! requests that it sends.

use super::super::message::PartitionFetchReply;
use super::*;
use crate::ids::{Offset, PartitionIndex, TopicId};
use crate::time::Timestamp;

fn at(ms: u64) -> Now {
    Now { mono: Instant::from_nanos(ms * 1_000_000), wall: Timestamp(0) }
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
}

fn position(offset: i64) -> FetchPosition {
    FetchPosition {
        leader_epoch: LeaderEpoch(1),
        offset: Offset(offset),
        safe_end: Offset(offset),
        last_epoch: LeaderEpoch(1),
        log_start: Offset(0),
    }
}

/// Drains the outbox and returns, for each fetch that was sent, the indexes of its changed partitions and
/// of its forgotten partitions.
fn drain_sent_fetches(out: &mut Outbox<FetcherEffect>) -> Vec<(Vec<i32>, Vec<i32>)> {
    let fetches = out.drain().filter_map(|effect| match effect {
        FetcherEffect::Send(fetch) => Some(fetch),
        FetcherEffect::Deliver { .. } => None,
    });
    let indexes = fetches.map(|fetch| {
        let changed = fetch.changed.iter().map(|changed| changed.partition.partition.0).collect();
        (changed, fetch.forgotten.iter().map(|partition| partition.partition.0).collect())
    });
    indexes.collect()
}

/// Checks that the fetcher opens a new session if a high watermark arrived only in a dropped reply. The
/// leader does not resend a high watermark, so consumers of this follower would otherwise not see the last
/// records until the next write.
#[test]
fn a_high_watermark_from_a_dropped_reply_is_fetched_again() {
    for is_resent in [false, true] {
        let config =
            FetcherConfig { response_timeout: Duration::from_secs(3), backoff_max: Duration::from_secs(1) };
        let (mut fetcher, mut out) = (ReplicaFetcher::new(config, BrokerEpoch(0), 0), Outbox::new());
        let follow = FetchPartitionChange::Follow { partition: partition(0), position: position(13) };
        fetcher.handle(at(0), FetcherInput::Changed(vec![follow]), &mut out);
        let partition_reply = |offset| PartitionFetchReply {
            partition: partition(0),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(1),
            outcome: FetchOutcome::Data { high_watermark: Offset(13), log_start: Offset(0), bytes: 0 },
        };
        let reply = |sequence, partition_replies| {
            let body = ReplicaFetchBody::Partitions(partition_replies);
            FetcherInput::Reply(ReplicaFetchReply {
                broker_epoch: BrokerEpoch(2),
                session: 1,
                sequence,
                body,
            })
        };
        fetcher.handle(at(10), reply(0, vec![partition_reply(12)]), &mut out);
        fetcher.handle(
            at(500),
            reply(1, if is_resent { vec![partition_reply(13)] } else { vec![] }),
            &mut out,
        );
        let unmoved = FetchPartitionChange::Moved { partition: partition(0), position: position(13) };
        fetcher.handle(at(500), FetcherInput::Changed(vec![unmoved]), &mut out);
        assert_eq!(fetcher.session(), 1);
        drain_sent_fetches(&mut out);
        fetcher.handle(at(2500), reply(2, vec![]), &mut out);
        let (session, indexes) = if is_resent { (1, vec![]) } else { (2, vec![0]) };
        assert_eq!((fetcher.session(), drain_sent_fetches(&mut out)), (session, vec![(indexes, vec![])]));
        fetcher.assert_invariants();
    }
}

#[test]
fn a_throttled_partition_pauses_while_the_others_continue() {
    let config =
        FetcherConfig { response_timeout: Duration::from_secs(3), backoff_max: Duration::from_secs(1) };
    let mut fetcher = ReplicaFetcher::new(config, BrokerEpoch(1), 0);
    let mut out = Outbox::new();
    let follow = |index| FetchPartitionChange::Follow { partition: partition(index), position: position(0) };
    fetcher.handle(at(0), FetcherInput::Changed(vec![follow(0), follow(1), follow(2)]), &mut out);
    assert_eq!(drain_sent_fetches(&mut out), [(vec![0, 1, 2], vec![])]);
    let partition_reply = PartitionFetchReply {
        partition: partition(0),
        leader_epoch: LeaderEpoch(1),
        offset: Offset(0),
        last_epoch: LeaderEpoch(1),
        outcome: FetchOutcome::Data { high_watermark: Offset(50), log_start: Offset(0), bytes: 1000 },
    };
    let body = ReplicaFetchBody::Partitions(vec![partition_reply]);
    let reply = ReplicaFetchReply { broker_epoch: BrokerEpoch(2), session: 1, sequence: 0, body };
    fetcher.handle(at(10), FetcherInput::Reply(reply), &mut out);
    assert_eq!(drain_sent_fetches(&mut out), []);
    // Partition 0 exceeded the quota and pauses. So does partition 1, which the leader would otherwise
    // serve. Partition 2 is in sync.
    let until =
        |index, ms| FetchPartitionChange::Throttled { partition: partition(index), until: at(ms).mono };
    let moved = FetchPartitionChange::Moved { partition: partition(0), position: position(10) };
    fetcher.handle(at(10), FetcherInput::Changed(vec![moved, until(0, 505), until(1, 500)]), &mut out);
    assert_eq!(drain_sent_fetches(&mut out), [(vec![], vec![0, 1])]);
    let moved = FetchPartitionChange::Moved { partition: partition(2), position: position(5) };
    fetcher.handle(at(20), FetcherInput::Changed(vec![moved]), &mut out);
    assert_eq!(drain_sent_fetches(&mut out), [(vec![2], vec![])]);
    assert_eq!(fetcher.next_timeout(), Some(at(500).mono));
    fetcher.handle(at(400), FetcherInput::Changed(vec![until(1, 600)]), &mut out);
    fetcher.handle_timeout(at(505), &mut out);
    assert_eq!(drain_sent_fetches(&mut out), [(vec![0], vec![])], "the partition resumes from its position");
    fetcher.handle(at(510), FetcherInput::Resume, &mut out);
    assert_eq!(drain_sent_fetches(&mut out), [(vec![1], vec![])]);
    fetcher.assert_invariants();
}
