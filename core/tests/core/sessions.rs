//! Tests that fetch sessions, share sessions and replica sessions accept each request only once and in order.

use highwater_core::fetch::{
    FetchPartition, FetchSessionCache, FetchSessionLimits, SessionRequest, StartedFetch, TopicKey,
};
use highwater_core::ids::{BrokerEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::replica::{ReplicaFetch, ReplicaSession, ReplicaSessionConfig, SessionRejection};
use highwater_core::share::ShareSessions;
use highwater_core::time::Instant;
use highwater_protocol::ErrorCode;
use std::time::Duration;

#[test]
pub(crate) fn a_fetch_session_accepts_each_epoch_once() {
    let mut sessions: FetchSessionCache = FetchSessionCache::new(FetchSessionLimits::default(), 1);
    let mut start_fetch = |session_id, epoch| {
        let partition = FetchPartition {
            topic: TopicKey::Id(TopicId([1; 16])),
            partition: PartitionIndex(0),
            fetch_offset: Offset(0),
            current_leader_epoch: None,
            last_fetched_epoch: None,
            log_start_offset: Offset(-1),
            partition_bytes_max: 1000,
        };
        let request = SessionRequest { session_id, epoch, uses_topic_ids: true };
        sessions.start_fetch(Instant::ZERO, request, vec![partition], &[], &mut Vec::new())
    };
    let Ok(StartedFetch::Session { id, .. }) = start_fetch(0, 0) else {
        panic!("the cache has capacity for a session")
    };
    assert_eq!(start_fetch(id.0, 1).err(), None);
    assert_eq!(start_fetch(id.0, 1).err(), Some(ErrorCode::InvalidFetchSessionEpoch), "KIP-227");
    assert_eq!(start_fetch(id.0, 2).err(), None);
}

#[test]
pub(crate) fn a_share_session_accepts_each_epoch_once() {
    let mut sessions = ShareSessions::default();
    let member = ("group".to_owned(), "member".to_owned());
    assert_eq!(sessions.fetch((member.clone(), 1), 0, &[], &[], 10).err(), None);
    assert_eq!(sessions.acknowledge(&member, 1).err(), None);
    assert_eq!(sessions.acknowledge(&member, 1).err(), Some(ErrorCode::InvalidShareSessionEpoch), "KIP-932");
    assert_eq!(sessions.acknowledge(&member, 2).err(), None);
}

#[test]
pub(crate) fn a_replica_session_accepts_only_the_next_fetch_of_the_newest_incarnation() {
    let mut leader = ReplicaSession::new(ReplicaSessionConfig {
        wait_max: Duration::from_millis(500),
        offsets_linger: Duration::ZERO,
        partition_bytes_max: 1 << 20,
        response_bytes_max: 1 << 20,
    });
    let mut rejection = |broker_epoch, session, sequence| {
        let broker_epoch = BrokerEpoch(broker_epoch);
        let fetch =
            ReplicaFetch { broker_epoch, session, sequence, changed: Vec::new(), forgotten: Vec::new() };
        leader.accept_fetch(Instant::ZERO, &fetch).err()
    };
    assert_eq!(rejection(5, 1, 0), None);
    assert_eq!(rejection(5, 1, 0), Some(SessionRejection::Stale), "a copy of the first fetch");
    assert_eq!(rejection(4, 9, 0), Some(SessionRejection::Stale), "a fetch from a previous incarnation");
    assert_eq!(rejection(5, 1, 2), Some(SessionRejection::Unknown), "the changes in fetch 1 are lost");
    assert_eq!(rejection(5, 1, 1), None);
}
