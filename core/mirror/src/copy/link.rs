//! What is asked of one broker of the source: one request at a time, and one fetch session for all its partitions (KIP-227).

use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::messages::FetchPartition;

/// A request that is under way.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) at: Timestamp,
    /// The partitions whose ends it asks for, each with the epoch that it names.
    pub(super) ends: SortedMap<TopicPartition, i32>,
}

/// The partitions of one fetch.
#[derive(Debug, Default)]
pub(super) struct Delta {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) changed: Vec<(TopicPartition, FetchPartition)>,
    pub(super) forgotten: Vec<TopicPartition>,
}

#[derive(Debug, Default)]
pub(super) struct Link {
    /// The partitions as the source knows them from the last fetch, each with the number of the fetch that named it last.
    session: SortedMap<TopicPartition, (FetchPartition, u64)>,
    /// The number of the last fetch.
    fetches: u64,
    /// What the next fetch changes.
    changes: SortedMap<TopicPartition, Option<FetchPartition>>,
    /// The partitions that wait for their start and end.
    pub(super) ends: SortedSet<TopicPartition>,
    /// 0 while the source keeps no session for us.
    session_id: i32,
    session_epoch: i32,
    is_outdated: bool,
    /// Counts fetches without a session, so that another partition comes first in each.
    full_fetches: usize,
    pub(super) asked: Option<Asked>,
    /// The number of the last fetch that was answered, and when it was sent.
    heard: Option<(u64, Timestamp)>,
    /// The source has asked for a pause (KIP-219).
    pub(super) not_before: Option<Instant>,
}

impl Link {
    /// The next fetch is to have this of a partition, or nothing.
    pub(super) fn set(&mut self, id: TopicPartition, wanted: Option<FetchPartition>) {
        if self.session.get(&id).map(|(asked, _)| asked) == wanted.as_ref() {
            self.changes.remove(&id);
        } else {
            self.changes.insert(id, wanted);
        }
    }

    /// What the last fetch asked of a partition, unless the partition has moved on since.
    pub(super) fn still_asked(&self, id: TopicPartition) -> Option<&FetchPartition> {
        self.session.get(&id).filter(|_| !self.changes.contains_key(&id)).map(|(asked, _)| asked)
    }

    /// The offset that a partition asks for, and when the last answered fetch with that offset was sent.
    pub(super) fn last_heard(&self, id: TopicPartition) -> Option<(Offset, Timestamp)> {
        let ((asked, since), (answered, at)) = (self.session.get(&id)?, self.heard?);
        (*since <= answered && !self.changes.contains_key(&id)).then_some((Offset(asked.fetch_offset), at))
    }

    /// The answer to the last fetch, which was sent at this time, is taken.
    pub(super) const fn heard(&mut self, at: Timestamp) {
        self.heard = Some((self.fetches, at));
    }

    /// The next fetch closes the session, and opens another one with all partitions.
    pub(super) const fn ask_anew(&mut self) {
        self.is_outdated = true;
    }

    /// Whether the last fetch named only what had changed.
    pub(super) const fn is_incremental(&self) -> bool {
        self.session_epoch != 0
    }

    /// All partitions that it has or is about to have.
    pub(super) fn partitions(&self) -> SortedSet<TopicPartition> {
        self.session.keys().chain(self.changes.keys()).chain(&self.ends).copied().collect()
    }

    /// The partitions for which it will ask again.
    pub(super) fn wanted_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions()
            .into_iter()
            .filter(|id| self.changes.get(id) != Some(&None) || self.ends.contains(id))
    }

    /// The next fetch. `None` if no partition wants one.
    pub(super) fn next_fetch(&mut self) -> Option<Delta> {
        if std::mem::take(&mut self.is_outdated) {
            self.session_epoch = 0;
        }
        self.fetches += 1;
        let mut delta =
            Delta { session_id: self.session_id, session_epoch: self.session_epoch, ..Delta::default() };
        for (id, change) in std::mem::take(&mut self.changes) {
            match change {
                Some(wanted) => {
                    self.session.insert(id, (wanted.clone(), self.fetches));
                    delta.changed.push((id, wanted));
                }
                None => {
                    self.session.remove(&id);
                    delta.forgotten.push(id);
                }
            }
        }
        if self.session.is_empty() {
            self.ask_anew();
            return None;
        }
        if self.session_epoch == 0 {
            delta.forgotten.clear();
            delta.changed = self.session.iter().map(|(id, (wanted, _))| (*id, wanted.clone())).collect();
            // Only the first partition with records may exceed its limit of bytes.
            let first = self.full_fetches % delta.changed.len();
            delta.changed.rotate_left(first);
            self.full_fetches = self.full_fetches.wrapping_add(1);
        }
        Some(delta)
    }

    /// The source has answered a fetch. With a full cache of sessions it names none.
    pub(super) fn answered(&mut self, session_id: i32) {
        self.session_id = session_id;
        self.session_epoch = if session_id == 0 { 0 } else { self.session_epoch.checked_add(1).unwrap_or(1) };
    }

    /// The source has answered a fetch with nothing but a pause. An incremental fetch counts all the same.
    pub(super) fn throttled(&mut self, session_id: i32) {
        if self.is_incremental() { self.answered(session_id) } else { self.session_is_lost() }
    }

    /// The source does not know the session any more.
    pub(super) fn session_is_lost(&mut self) {
        (self.session_id, self.session_epoch) = (0, 0);
    }
}
