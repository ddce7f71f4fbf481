//! Tests that fetch sessions, share sessions and replica sessions accept each request only once and in order.

use highwater_core::error_code::ErrorCode;
use highwater_core::fetch::{Begun, FetchPartition, SessionRequest, Sessions, SessionsLimits, TopicKey};
use highwater_core::ids::{BrokerEpoch, Offset, PartitionIndex, TopicId};
use highwater_core::replica::{ReplicaFetch, ReplicaSession, SessionConfig, SessionRefusal};
use highwater_core::share::ShareSessions;
use highwater_core::time::Instant;
use std::time::Duration;

#[test]
pub(crate) fn a_fetch_session_takes_each_epoch_once() {
    let mut sessions: Sessions = Sessions::new(SessionsLimits::default(), 1);
    let mut begin = |session_id, epoch| {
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
        sessions.begin(Instant::ZERO, request, vec![partition], &[], &mut Vec::new())
    };
    let Ok(Begun::Session { id, .. }) = begin(0, 0) else { panic!("the cache has capacity for a session") };
    assert_eq!(begin(id.0, 1).err(), None);
    assert_eq!(begin(id.0, 1).err(), Some(ErrorCode::InvalidFetchSessionEpoch), "KIP-227");
    assert_eq!(begin(id.0, 2).err(), None);
}

#[test]
pub(crate) fn a_share_session_takes_each_epoch_once() {
    let mut sessions = ShareSessions::default();
    let member = ("group".to_owned(), "member".to_owned());
    assert_eq!(sessions.fetch((member.clone(), 1), 0, &[], &[], 10).err(), None);
    assert_eq!(sessions.acknowledge(&member, 1).err(), None);
    assert_eq!(sessions.acknowledge(&member, 1).err(), Some(ErrorCode::InvalidShareSessionEpoch), "KIP-932");
    assert_eq!(sessions.acknowledge(&member, 2).err(), None);
}

#[test]
pub(crate) fn a_replica_session_takes_only_the_next_fetch_of_the_newest_process() {
    let mut leader = ReplicaSession::new(SessionConfig {
        wait_max: Duration::from_millis(500),
        offsets_linger: Duration::ZERO,
        partition_bytes_max: 1 << 20,
        response_bytes_max: 1 << 20,
    });
    let mut refusal = |broker_epoch, session, sequence| {
        let broker_epoch = BrokerEpoch(broker_epoch);
        let fetch =
            ReplicaFetch { broker_epoch, session, sequence, changed: Vec::new(), forgotten: Vec::new() };
        leader.begin(Instant::ZERO, &fetch).err()
    };
    assert_eq!(refusal(5, 1, 0), None);
    assert_eq!(refusal(5, 1, 0), Some(SessionRefusal::Stale), "a copy of the first fetch");
    assert_eq!(refusal(4, 9, 0), Some(SessionRefusal::Stale), "a fetch from a previous incarnation");
    assert_eq!(refusal(5, 1, 2), Some(SessionRefusal::Unknown), "the changes in fetch 1 are lost");
    assert_eq!(refusal(5, 1, 1), None);
}
