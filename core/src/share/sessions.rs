//! The share sessions of a broker: which partitions each member reads here (KIP-932).
//!
//! A member has one session with each broker that leads partitions of its own. Requests of a session are numbered, and
//! name only what changes. With the session ends what the member [has](Holder): whoever drives this gives it back.

use highwater_protocol::ErrorCode;

use super::runs::Holder;
use crate::guard;
use crate::ids::TopicPartition;
use crate::sorted::{SortedMap, SortedSet};

/// The epoch with which a session begins.
const FIRST: i32 = 0;
/// The epoch with which it ends.
const LAST: i32 = -1;

/// Names a session: the group, and its member.
pub type ShareSessionKey = (String, String);

/// All share sessions of a broker.
#[derive(Debug)]
pub struct ShareSessions {
    sessions: SortedMap<ShareSessionKey, Session>,
    holder_last: Holder,
}

#[derive(Debug)]
struct Session {
    /// By which connection the member speaks. Its session ends with it.
    connection: u64,
    holder: Holder,
    /// The epoch of the next request.
    epoch: i32,
    /// What it reads.
    partitions: SortedSet<TopicPartition>,
    /// Where it may have records.
    touched: SortedSet<TopicPartition>,
}

/// What a request of a session is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareTurn {
    /// The member here.
    pub holder: Holder,
    /// What it reads; another partition is the first with each request, so that all get their turn.
    pub partitions: Vec<TopicPartition>,
    /// The session is over once this request is carried out.
    pub is_last: bool,
}

/// A session that is over: what its member has here goes back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedShareSession {
    pub group_id: String,
    /// The member here.
    pub holder: Holder,
    /// Where it may have records.
    pub touched: SortedSet<TopicPartition>,
}

impl Default for ShareSessions {
    fn default() -> Self {
        Self { sessions: SortedMap::new(), holder_last: Holder(0) }
    }
}

impl ShareSessions {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// A ShareFetch begins: opens the session, or takes its next step.
    pub fn fetch(
        &mut self,
        (key, connection): (ShareSessionKey, u64),
        epoch: i32,
        named: &[TopicPartition],
        forgotten: &[TopicPartition],
        sessions_max: usize,
    ) -> Result<ShareTurn, ErrorCode> {
        if epoch == FIRST {
            let before = self.sessions.remove(&key);
            if before.is_none() && self.sessions.len() >= sessions_max {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            // A member that begins anew still has what it had.
            let (holder, touched) = match before {
                Some(session) => (session.holder, session.touched),
                None => {
                    self.holder_last.0 += 1;
                    (self.holder_last, SortedSet::new())
                }
            };
            let session = Session { connection, holder, epoch: 0, partitions: SortedSet::new(), touched };
            self.sessions.insert(key.clone(), session);
        }
        let session = self.step(&key, epoch)?;
        session.connection = connection;
        session.partitions.extend(named);
        session.touched.extend(named);
        for partition in forgotten {
            session.partitions.remove(partition);
        }
        let mut partitions: Vec<TopicPartition> = session.partitions.iter().copied().collect();
        let turn = usize::try_from(session.epoch).unwrap_or(0);
        let first = turn.checked_rem(partitions.len()).unwrap_or(0);
        partitions.rotate_left(first);
        Ok(ShareTurn { holder: session.holder, partitions, is_last: epoch == LAST })
    }

    /// A ShareAcknowledge takes the session's next step.
    pub fn acknowledge(&mut self, key: &ShareSessionKey, epoch: i32) -> Result<ShareTurn, ErrorCode> {
        if epoch == FIRST {
            return Err(match self.sessions.contains_key(key) {
                true => ErrorCode::InvalidShareSessionEpoch,
                false => ErrorCode::ShareSessionNotFound,
            });
        }
        let session = self.step(key, epoch)?;
        Ok(ShareTurn { holder: session.holder, partitions: Vec::new(), is_last: epoch == LAST })
    }

    fn step(&mut self, key: &ShareSessionKey, epoch: i32) -> Result<&mut Session, ErrorCode> {
        let session = self.sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if !guard!(ShareSessionEpoch, epoch == LAST || epoch == session.epoch) {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        Ok(session)
    }

    /// Ends a session: the member has said goodbye.
    pub fn end(&mut self, key: &ShareSessionKey) -> Option<EndedShareSession> {
        let Session { holder, touched, .. } = self.sessions.remove(key)?;
        Some(EndedShareSession { group_id: key.0.clone(), holder, touched })
    }

    /// Ends a session whose connection is gone, unless the member speaks by another one by now.
    pub fn disconnected(&mut self, key: &ShareSessionKey, connection: u64) -> Option<EndedShareSession> {
        self.sessions.get(key).filter(|session| session.connection == connection)?;
        self.end(key)
    }

    /// Whether a member of a group reads a partition here, or has records of it.
    pub fn is_read(&self, group_id: &str, partition: TopicPartition) -> bool {
        let first = (group_id.to_owned(), String::new());
        let of_group = self.sessions.range(first..).take_while(|((group, _), _)| group == group_id);
        of_group.into_iter().any(|(_, session)| session.touched.contains(&partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{PartitionIndex, TopicId};

    fn at(index: i32) -> TopicPartition {
        TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) }
    }

    fn key(member: &str) -> ShareSessionKey {
        ("g".to_owned(), member.to_owned())
    }

    #[test]
    fn a_session_counts_its_requests_and_remembers_its_partitions() {
        let mut sessions = ShareSessions::default();
        let mut fetch = |epoch, named: &[TopicPartition], forgotten: &[TopicPartition]| {
            sessions.fetch((key("m"), 1), epoch, named, forgotten, 10).map(|turn| turn.partitions)
        };
        assert_eq!(fetch(1, &[], &[]), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(fetch(0, &[at(0), at(1), at(2)], &[]), Ok(vec![at(1), at(2), at(0)]));
        assert_eq!(fetch(2, &[], &[]), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(fetch(1, &[], &[at(1)]), Ok(vec![at(0), at(2)]));
        assert_eq!(fetch(2, &[at(3)], &[]), Ok(vec![at(0), at(2), at(3)]));
        let acknowledged = sessions.acknowledge(&key("m"), 3).map(|turn| turn.is_last);
        assert_eq!(acknowledged, Ok(false));
        assert_eq!(sessions.acknowledge(&key("m"), 0), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(sessions.acknowledge(&key("m"), -1).map(|turn| turn.is_last), Ok(true));
        let ended = sessions.end(&key("m")).expect("it was there");
        assert_eq!(ended.touched.into_iter().collect::<Vec<_>>(), [at(0), at(1), at(2), at(3)]);
        assert_eq!(sessions.acknowledge(&key("m"), -1), Err(ErrorCode::ShareSessionNotFound));
    }

    #[test]
    fn a_session_ends_with_its_connection() {
        let mut sessions = ShareSessions::default();
        let first = sessions.fetch((key("m"), 1), 0, &[at(0)], &[], 1).expect("there is room");
        assert_eq!(
            sessions.fetch((key("n"), 1), 0, &[at(0)], &[], 1),
            Err(ErrorCode::ShareSessionLimitReached)
        );
        let again = sessions.fetch((key("m"), 2), 0, &[at(1)], &[], 1).expect("it has a place");
        assert_eq!(first.holder, again.holder, "the member has what it had");
        assert_eq!(sessions.disconnected(&key("m"), 1), None, "it speaks by another connection");
        assert!(sessions.is_read("g", at(0)) && !sessions.is_read("f", at(0)));
        let ended = sessions.disconnected(&key("m"), 2).expect("it was there");
        assert_eq!(ended.touched.len(), 2);
        assert!(sessions.is_empty());
    }
}
