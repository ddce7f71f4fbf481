//! The share sessions of a broker, which track the partitions that each member fetches from it (KIP-932).
//!
//! A member has one session with each broker that leads any of its assigned partitions. Each request carries
//! the next session epoch and lists only the changes to the partition set. When a session ends, the caller must
//! release the records that its [holder](HolderId) has acquired.

use highwater_protocol::ErrorCode;

use super::runs::HolderId;
use crate::guard;
use crate::ids::TopicPartition;
use crate::sorted::{SortedMap, SortedSet};

/// The request epoch that opens a share session.
const INITIAL_EPOCH: i32 = 0;
/// The request epoch that closes a share session.
const FINAL_EPOCH: i32 = -1;

/// Identifies a share session by group id and member id.
pub type ShareSessionKey = (String, String);

/// All share sessions of a broker.
#[derive(Debug)]
pub struct ShareSessions {
    sessions: SortedMap<ShareSessionKey, ShareSession>,
    last_holder: HolderId,
}

#[derive(Debug)]
struct ShareSession {
    /// The id of the connection that the member uses. The session ends when that connection closes.
    connection: u64,
    holder: HolderId,
    /// The epoch that the member's next request must carry.
    epoch: i32,
    /// The partitions that the member currently fetches.
    partitions: SortedSet<TopicPartition>,
    /// All partitions that the session has ever included, in which the member may hold record locks.
    used_partitions: SortedSet<TopicPartition>,
}

/// The session state that the broker needs to handle one ShareFetch or ShareAcknowledge request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSessionContext {
    /// The id under which the member holds record locks on this broker.
    pub holder: HolderId,
    /// The partitions to fetch; empty for ShareAcknowledge. The order rotates with each request so that no
    /// partition starves.
    pub partitions: Vec<TopicPartition>,
    /// Whether the session closes after this request has been handled.
    pub is_last: bool,
}

/// A share session that has ended. The caller must release the records that its member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedShareSession {
    pub group_id: String,
    /// The id under which the member holds record locks on this broker.
    pub holder: HolderId,
    /// The partitions in which the member may still hold record locks.
    pub used_partitions: SortedSet<TopicPartition>,
}

impl Default for ShareSessions {
    fn default() -> Self {
        Self { sessions: SortedMap::new(), last_holder: HolderId(0) }
    }
}

impl ShareSessions {
    /// Returns the number of open sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Updates the share session for a ShareFetch request, and returns the partitions to fetch. `key`
    /// identifies the member, and `connection` is the id of the connection that carried the request.
    ///
    /// An `epoch` of 0 opens or reopens the session, and -1 marks its last request. The session gains the
    /// `added` partitions and drops the `forgotten` ones.
    ///
    /// Fails if the session is unknown, if any other `epoch` is not the expected one, or if a new session would
    /// exceed `sessions_max`.
    pub fn fetch(
        &mut self,
        (key, connection): (ShareSessionKey, u64),
        epoch: i32,
        added: &[TopicPartition],
        forgotten: &[TopicPartition],
        sessions_max: usize,
    ) -> Result<ShareSessionContext, ErrorCode> {
        if epoch == INITIAL_EPOCH {
            let previous = self.sessions.remove(&key);
            if previous.is_none() && self.sessions.len() >= sessions_max {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            // A member that reopens its session retains its record locks.
            let (holder, used_partitions) = match previous {
                Some(session) => (session.holder, session.used_partitions),
                None => {
                    self.last_holder.0 += 1;
                    (self.last_holder, SortedSet::new())
                }
            };
            let session =
                ShareSession { connection, holder, epoch: 0, partitions: SortedSet::new(), used_partitions };
            self.sessions.insert(key.clone(), session);
        }
        let session = self.advance_epoch(&key, epoch)?;
        session.connection = connection;
        session.partitions.extend(added);
        session.used_partitions.extend(added);
        for partition in forgotten {
            session.partitions.remove(partition);
        }
        let mut partitions: Vec<TopicPartition> = session.partitions.iter().copied().collect();
        let rotation = usize::try_from(session.epoch).unwrap_or(0);
        let first = rotation.checked_rem(partitions.len()).unwrap_or(0);
        partitions.rotate_left(first);
        Ok(ShareSessionContext { holder: session.holder, partitions, is_last: epoch == FINAL_EPOCH })
    }

    /// Validates and advances the session epoch for a ShareAcknowledge request, which cannot open a session.
    pub fn acknowledge(
        &mut self,
        key: &ShareSessionKey,
        epoch: i32,
    ) -> Result<ShareSessionContext, ErrorCode> {
        if epoch == INITIAL_EPOCH {
            return Err(match self.sessions.contains_key(key) {
                true => ErrorCode::InvalidShareSessionEpoch,
                false => ErrorCode::ShareSessionNotFound,
            });
        }
        let session = self.advance_epoch(key, epoch)?;
        Ok(ShareSessionContext {
            holder: session.holder,
            partitions: Vec::new(),
            is_last: epoch == FINAL_EPOCH,
        })
    }

    fn advance_epoch(&mut self, key: &ShareSessionKey, epoch: i32) -> Result<&mut ShareSession, ErrorCode> {
        let session = self.sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if !guard!(ShareSessionEpoch, epoch == FINAL_EPOCH || epoch == session.epoch) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        Ok(session)
    }

    /// Removes a session that its member has closed. Returns `None` if the session does not exist.
    pub fn end(&mut self, key: &ShareSessionKey) -> Option<EndedShareSession> {
        let ShareSession { holder, used_partitions, .. } = self.sessions.remove(key)?;
        Some(EndedShareSession { group_id: key.0.clone(), holder, used_partitions })
    }

    /// Ends and returns the session `key` because `connection` has closed. Returns `None` if the session does
    /// not exist or its member has since switched to another connection.
    pub fn handle_disconnect(&mut self, key: &ShareSessionKey, connection: u64) -> Option<EndedShareSession> {
        self.sessions.get(key).filter(|session| session.connection == connection)?;
        self.end(key)
    }

    /// Whether any session of the group fetches `partition` or may hold record locks in it.
    pub fn is_partition_in_use(&self, group_id: &str, partition: TopicPartition) -> bool {
        let first = (group_id.to_owned(), String::new());
        let group_sessions = self.sessions.range(first..).take_while(|((group, _), _)| group == group_id);
        group_sessions.into_iter().any(|(_, session)| session.used_partitions.contains(&partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId};

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
    }

    fn key(member: &str) -> ShareSessionKey {
        ("g".to_owned(), member.to_owned())
    }

    #[test]
    fn session_tracks_epoch_and_partitions() {
        let mut sessions = ShareSessions::default();
        let mut fetch = |epoch, added: &[TopicPartition], forgotten: &[TopicPartition]| {
            sessions.fetch((key("m"), 1), epoch, added, forgotten, 10).map(|context| context.partitions)
        };
        assert_eq!(fetch(1, &[], &[]), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(
            fetch(0, &[partition(0), partition(1), partition(2)], &[]),
            Ok(vec![partition(1), partition(2), partition(0)])
        );
        assert_eq!(fetch(2, &[], &[]), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(fetch(1, &[], &[partition(1)]), Ok(vec![partition(0), partition(2)]));
        assert_eq!(fetch(2, &[partition(3)], &[]), Ok(vec![partition(0), partition(2), partition(3)]));
        let acknowledged = sessions.acknowledge(&key("m"), 3).map(|context| context.is_last);
        assert_eq!(acknowledged, Ok(false));
        assert_eq!(sessions.acknowledge(&key("m"), 0), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.acknowledge(&key("m"), -1).map(|context| context.is_last), Ok(true));
        let ended = sessions.end(&key("m")).expect("the session exists");
        assert_eq!(
            ended.used_partitions.into_iter().collect::<Vec<_>>(),
            [partition(0), partition(1), partition(2), partition(3)]
        );
        assert_eq!(sessions.acknowledge(&key("m"), -1), Err(ErrorCode::ShareSessionNotFound));
    }

    #[test]
    fn a_session_ends_with_its_connection() {
        let mut sessions = ShareSessions::default();
        let first = sessions
            .fetch((key("m"), 1), 0, &[partition(0)], &[], 1)
            .expect("the session limit is not reached");
        assert_eq!(
            sessions.fetch((key("n"), 1), 0, &[partition(0)], &[], 1),
            Err(ErrorCode::ShareSessionLimitReached)
        );
        let reopened = sessions
            .fetch((key("m"), 2), 0, &[partition(1)], &[], 1)
            .expect("reopening replaces the old session");
        assert_eq!(first.holder, reopened.holder, "the member retains its locks");
        assert_eq!(sessions.handle_disconnect(&key("m"), 1), None, "the member uses another connection");
        assert!(
            sessions.is_partition_in_use("g", partition(0))
                && !sessions.is_partition_in_use("f", partition(0))
        );
        let ended = sessions.handle_disconnect(&key("m"), 2).expect("the session exists");
        assert_eq!(ended.used_partitions.len(), 2);
        assert!(sessions.is_empty());
    }
}
