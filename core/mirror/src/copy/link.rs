//! The copier's request state for one source broker: at most one request in flight, and one fetch session for
//! all of the broker's partitions (KIP-227).

use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Timestamp};
use highwater_protocol::messages::FetchPartition;

/// A Fetch or ListOffsets request to a source broker whose response has not arrived yet.
#[derive(Debug)]
pub(super) struct InFlightRequest {
    pub(super) sent_at: Timestamp,
    /// The partitions of a ListOffsets request, each with the source leader epoch that the request specifies.
    /// Empty for a fetch.
    pub(super) list_offsets_epochs: SortedMap<TopicPartition, i32>,
}

/// The session id, session epoch and partition changes to send in one Fetch request. A full fetch lists all
/// partitions as changed.
#[derive(Debug, Default)]
pub(super) struct FetchSessionDelta {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) changed: Vec<(TopicPartition, FetchPartition)>,
    pub(super) forgotten: Vec<TopicPartition>,
}

/// The fetch session with one source broker, and the request that is in flight to it.
#[derive(Debug, Default)]
pub(super) struct SourceBrokerLink {
    /// The partitions in the fetch session with a source broker, as of the last fetch. Each has its fetch
    /// parameters, and the sequence number of the fetch that last changed them.
    session: SortedMap<TopicPartition, (FetchPartition, u64)>,
    /// The sequence number of the last fetch from this source broker. It is a local counter, which identifies
    /// the fetches that included a partition's current parameters.
    fetch_sequence: u64,
    /// The partitions that the next fetch adds to the fetch session or updates in it. `None` removes the
    /// partition.
    changes: SortedMap<TopicPartition, Option<FetchPartition>>,
    /// The partitions that wait for a ListOffsets request for their start and end offsets.
    pub(super) awaiting_offsets: SortedSet<TopicPartition>,
    /// The id of the fetch session, or 0 while the source broker has no session for this mirror's fetches.
    session_id: i32,
    session_epoch: i32,
    should_recreate_session: bool,
    /// The number of full (not incremental) fetches so far. It rotates the partition order, because only the
    /// first partition with records may exceed its byte limit, and each partition needs that chance.
    full_fetches: usize,
    pub(super) in_flight: Option<InFlightRequest>,
    /// The sequence number and send time of the last fetch whose response was processed.
    last_completed: Option<(u64, Timestamp)>,
    /// The earliest time for the next request, if the source has throttled the mirror (KIP-219).
    pub(super) not_before: Option<Instant>,
}

impl SourceBrokerLink {
    /// Sets the parameters with which the next fetch requests a partition. `None` removes the partition from
    /// the session.
    pub(super) fn set_partition(&mut self, id: TopicPartition, fetch: Option<FetchPartition>) {
        if self.session.get(&id).map(|(requested, _)| requested) == fetch.as_ref() {
            self.changes.remove(&id);
        } else {
            self.changes.insert(id, fetch);
        }
    }

    /// Returns the parameters with which the last fetch requested a partition. Returns `None` if the partition
    /// is not in the fetch session, or its parameters have changed since.
    pub(super) fn unchanged_fetch(&self, id: TopicPartition) -> Option<&FetchPartition> {
        self.session.get(&id).filter(|_| !self.changes.contains_key(&id)).map(|(requested, _)| requested)
    }

    /// Returns a partition's fetch offset, and the send time of the last completed fetch with that offset.
    /// `None` if no such fetch has completed, or a change to the partition is pending.
    pub(super) fn last_completed_fetch(&self, id: TopicPartition) -> Option<(Offset, Timestamp)> {
        let ((requested, since), (completed, sent_at)) = (self.session.get(&id)?, self.last_completed?);
        (*since <= completed && !self.changes.contains_key(&id))
            .then_some((Offset(requested.fetch_offset), sent_at))
    }

    /// Records that the response to the last fetch, which was sent at `sent_at`, has been processed.
    pub(super) const fn complete_fetch(&mut self, sent_at: Timestamp) {
        self.last_completed = Some((self.fetch_sequence, sent_at));
    }

    /// Makes the next fetch close the fetch session and open a new one with all partitions.
    pub(super) const fn recreate_session(&mut self) {
        self.should_recreate_session = true;
    }

    /// Whether the fetch in flight is incremental, listing only the partitions that have changed. Call it
    /// before the response advances or resets the fetch session.
    pub(super) const fn is_incremental(&self) -> bool {
        self.session_epoch != 0
    }

    /// Returns all partitions that are in the fetch session, have a pending session change, or wait for a
    /// ListOffsets request.
    pub(super) fn tracked_partitions(&self) -> SortedSet<TopicPartition> {
        self.session.keys().chain(self.changes.keys()).chain(&self.awaiting_offsets).copied().collect()
    }

    /// Returns the partitions that the mirror will request from this source broker again, omitting partitions
    /// that only wait to be removed from the fetch session.
    pub(super) fn active_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.tracked_partitions()
            .into_iter()
            .filter(|id| self.changes.get(id) != Some(&None) || self.awaiting_offsets.contains(id))
    }

    /// Applies the pending partition changes to the fetch session, and returns the session fields and
    /// partitions for the next Fetch request. Returns `None` if the session has no partitions.
    pub(super) fn next_fetch(&mut self) -> Option<FetchSessionDelta> {
        assert!(self.in_flight.is_none(), "the session does not change while a request is in flight");
        assert!(self.session_id != 0 || !self.is_incremental(), "an incremental fetch needs a session");
        if std::mem::take(&mut self.should_recreate_session) {
            self.session_epoch = 0;
        }
        self.fetch_sequence += 1;
        let mut delta = FetchSessionDelta {
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            ..FetchSessionDelta::default()
        };
        for (id, change) in std::mem::take(&mut self.changes) {
            match change {
                Some(fetch) => {
                    self.session.insert(id, (fetch.clone(), self.fetch_sequence));
                    delta.changed.push((id, fetch));
                }
                None => {
                    let removed = self.session.remove(&id);
                    assert!(removed.is_some(), "a fetch forgets only partitions of its session");
                    delta.forgotten.push(id);
                }
            }
        }
        if self.session.is_empty() {
            self.recreate_session();
            return None;
        }
        if self.session_epoch == 0 {
            delta.forgotten.clear();
            delta.changed = self.session.iter().map(|(id, (fetch, _))| (*id, fetch.clone())).collect();
            // Only the first partition with records may exceed its byte limit, so the order rotates.
            let first = self.full_fetches % delta.changed.len();
            delta.changed.rotate_left(first);
            self.full_fetches = self.full_fetches.wrapping_add(1);
        }
        Some(delta)
    }

    /// Stores the fetch session's id and advances its epoch after a successful fetch response. `session_id` is
    /// 0 if the source created no session because its session cache is full; the next fetch is then a full
    /// fetch.
    pub(super) fn advance_session(&mut self, session_id: i32) {
        self.session_id = session_id;
        self.session_epoch = if session_id == 0 { 0 } else { self.session_epoch.checked_add(1).unwrap_or(1) };
    }

    /// Updates the fetch session after an empty, throttled fetch response. `session_id` is the session id in
    /// that response. A throttled incremental fetch still advances the session epoch, whereas a throttled full
    /// fetch must be repeated.
    pub(super) fn handle_throttled(&mut self, session_id: i32) {
        if self.is_incremental() { self.advance_session(session_id) } else { self.reset_session() }
    }

    /// Discards the fetch session's id and epoch, so that the next fetch is a full fetch. Called when the
    /// source broker rejects an incremental fetch or throttles a full fetch.
    pub(super) fn reset_session(&mut self) {
        (self.session_id, self.session_epoch) = (0, 0);
    }
}
