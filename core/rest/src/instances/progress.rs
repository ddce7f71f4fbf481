//! Tracks how far a consumer instance has read in each of its partitions, and which offsets may be committed.
//!
//! A record passes through three states:
//!
//! 1. *Staged* in the response to a poll. If the response cannot be delivered, the record is read again.
//! 2. *In progress*, once the response is sent. The client is processing the record, so its partition does not
//!    move to another group member.
//! 3. *Done*, once the client polls again or commits the record. Only then does an automatic commit cover it.

use super::numbering::{PollNumbering, ResponseStatus};
use super::order::{PollDecision, RequestOrder};
use crate::{InstanceAction, QueryParameters, RestApiError, RestErrorCode};
use highwater_core::client::consumer::Position;
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;

/// The outcome of sending a poll's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The client's connection has accepted the whole response.
    Confirmed,
    /// The response was dropped, or its confirmation has not arrived in time.
    Unconfirmed,
}

/// A consumer instance's progress in one partition.
#[derive(Debug, Default)]
pub struct PartitionProgress {
    /// The position of the next record to deliver to the client. A seek sets it, and each delivered response
    /// advances it. `None` until the start position is known.
    position: Option<Position>,
    /// The position after all records that the current poll has read, but not delivered yet.
    staged: Option<Position>,
    /// The position of the last seek, followed by the first position that a poll reached in each later leader
    /// epoch. `InstanceProgress::with_epoch` uses them to find the leader epoch for a commit.
    epochs: Vec<Position>,
    committed: Option<Offset>,
    /// The offset that the client last committed explicitly, unless a seek has followed.
    explicit_commit: Option<Offset>,
    /// The target of the last seek, if it may be beyond the end of the log. It is not committed automatically.
    pub unverified_offset: Option<Offset>,
    /// The offset at which the last response started, while the instance executes requests that arrived before
    /// that response was sent. Those requests neither commit nor finish the records from this offset on.
    unacknowledged_from: Option<Offset>,
    /// The position at which the response to a numbered poll started, until the client reports it as received.
    replay_from: Option<Position>,
    /// The offset after the last record that is in the current poll's response or that the client is still
    /// processing. `None` if the client has finished all records, by polling again or by committing them.
    unfinished_end: Option<Offset>,
    /// Whether the partition is no longer assigned to the instance, after a group rebalance or a change of the
    /// manual assignment.
    is_revoked: bool,
    /// The number of the last poll that returned records from this partition, or 0 if none has. The least
    /// recently served partitions are fetched first.
    last_served_poll: u64,
    /// Whether the position is outside the offset range of the leader's log.
    pub is_out_of_range: bool,
    /// The time of the first attempt to look up the initial position. If the lookup is retried, an instance
    /// that starts at the log end goes back to this time, so that it skips no records produced since. Cleared
    /// once the position is set.
    pub lookup_started_at: Option<Timestamp>,
    /// The offset of a fetch whose response contained a very large record and had to be discarded. A poll needs
    /// a node-wide permit to hold such a record in memory, and none was free. The next poll from this offset
    /// acquires the permit first, so that it does not decompress the response in vain again.
    pub huge_fetch_offset: Option<Offset>,
    /// The error from the last attempt to read the partition, if that attempt failed.
    pub error: Option<RestApiError>,
}

impl PartitionProgress {
    /// Returns the position for the next fetch, or `None` if the partition is revoked, out of range, or has no
    /// position yet.
    pub fn fetch_position(&self) -> Option<Position> {
        if self.is_revoked || self.is_out_of_range { None } else { self.staged.or(self.position) }
    }

    /// Returns whether the partition is revoked. The instance retains such a partition only until the client
    /// has finished its records.
    pub const fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// Returns whether the position must be looked up or reset before the partition can be fetched: it is
    /// unknown, or it is out of range and the current poll's response holds no records of this partition.
    pub const fn needs_position(&self) -> bool {
        // Defer the reset while records are staged: if their response is not delivered, the reset would skip
        // them.
        let has_staged_records = self.staged.is_some() && self.unfinished_end.is_some();
        self.position.is_none() || (self.is_out_of_range && !has_staged_records && self.replay_from.is_none())
    }

    /// Sets the position from which reading continues, discards the position that the current poll has reached,
    /// and clears the partition's error and out-of-range flag.
    pub fn seek(&mut self, position: Position) {
        self.position = Some(position);
        self.lookup_started_at = None;
        self.unacknowledged_from = None;
        self.replay_from = None;
        self.explicit_commit = None;
        self.unverified_offset = None;
        self.epochs = vec![position];
        self.staged = None;
        self.is_out_of_range = false;
        self.error = None;
    }

    /// Records that the group's committed offset is `offset`. If the commit covers all records that the client
    /// was still processing, they count as finished.
    pub fn record_commit(&mut self, offset: Offset) {
        self.committed = Some(offset);
        self.unfinished_end.take_if(|end| *end <= offset);
    }
}

/// A consumer instance's progress in all its partitions. The [module documentation](self) describes the states
/// of a record.
#[derive(Debug, Default)]
pub struct InstanceProgress {
    partitions: SortedMap<TopicPartition, PartitionProgress>,
    polls: u64,
    order: RequestOrder,
    numbering: PollNumbering,
    has_lost_unfinished_records: bool,
    /// Whether a client has tried to create an instance of the same name since records were last finished.
    has_name_conflict: bool,
}

impl InstanceProgress {
    /// Returns the progress of each partition that the instance owns, including revoked partitions that it has
    /// not released yet.
    pub const fn partitions(&self) -> &SortedMap<TopicPartition, PartitionProgress> {
        &self.partitions
    }

    /// Returns the progress of one partition, or `None` if the instance does not own the partition.
    pub fn partition_mut(&mut self, partition: TopicPartition) -> Option<&mut PartitionProgress> {
        self.partitions.get_mut(&partition)
    }

    /// Applies a new assignment: adds the new partitions, and marks the partitions that are not in `assigned`
    /// as revoked.
    pub fn assign(&mut self, assigned: &SortedSet<TopicPartition>) {
        for partition in assigned {
            self.partitions.entry(*partition).or_default();
        }
        for (partition, progress) in self.partitions.iter_mut() {
            progress.is_revoked = !assigned.contains(partition);
        }
    }

    /// Returns whether any revoked partition has no unfinished records, so that [`InstanceProgress::release`]
    /// would remove it.
    pub fn can_release(&self) -> bool {
        self.partitions.values().any(|progress| progress.is_revoked && progress.unfinished_end.is_none())
    }

    /// Removes the revoked partitions whose records the client has finished, so that they can move to other
    /// group members.
    pub fn release(&mut self) {
        self.partitions.retain(|_, progress| !progress.is_revoked || progress.unfinished_end.is_some());
    }

    /// Drops all partitions immediately, without waiting for the client to finish their records, because the
    /// instance is no longer a member of the group.
    pub fn lose_all(&mut self) {
        self.has_lost_unfinished_records |=
            self.partitions.values().any(|progress| progress.unfinished_end.is_some());
        self.partitions.clear();
    }

    /// Returns whether the instance lost a partition while the client was still processing records from it.
    /// `finish_records` clears this flag.
    pub fn has_lost_unfinished_records(&self) -> bool {
        !guard!(InstanceOwnsRecords, !self.has_lost_unfinished_records)
    }

    /// Records that the instance starts its next request. The caller must first report the outcome of the
    /// previous poll to [`InstanceProgress::complete_delivery`].
    pub fn start_request(&mut self) {
        if !self.order.is_next_overlapping() {
            self.partitions.values_mut().for_each(|progress| progress.unacknowledged_from = None);
        }
        self.order.start_request();
    }

    /// Applies the current request's parameters `poll` and `received`. A poll that does not report the last
    /// numbered poll as received goes back to the start of its records. Fails for an outdated poll.
    pub fn apply_poll_numbers(
        &mut self,
        action: InstanceAction,
        query: &QueryParameters,
    ) -> Result<(), RestApiError> {
        let has_unnumbered_records = !self.numbering.is_active()
            && self.partitions.values().any(|progress| progress.unfinished_end.is_some());
        if has_unnumbered_records && query.number("received")?.is_some() {
            let message = "Nothing was changed, because received cannot refer to the last poll, which had no \
                           number. Process its records and commit without received, or create a new instance.";
            return Err(RestApiError::new(RestErrorCode::BadRequest, message));
        }
        let status = self.numbering.admit(action, query)?;
        for progress in self.partitions.values_mut() {
            match status {
                ResponseStatus::Received => progress.replay_from = None,
                ResponseStatus::Lost if progress.replay_from.is_some() => {
                    progress.position = progress.replay_from.take();
                    progress.is_out_of_range = false;
                }
                ResponseStatus::Lost | ResponseStatus::Unknown => {}
            }
        }
        Ok(())
    }

    /// Fails if a commit without offsets lacks the parameter `received`, and would therefore leave out the
    /// records of a numbered poll.
    pub fn check_implicit_commit(&self, query: &QueryParameters) -> Result<(), RestApiError> {
        let awaits_receipt = |progress: &PartitionProgress| {
            progress.replay_from.is_some() && progress.unfinished_end.is_some()
        };
        if query.number("received")?.is_some() || !self.partitions.values().any(awaits_receipt) {
            return Ok(());
        }
        let message = "Nothing was committed, because the last poll was numbered. Add ?received=N with the number \
                       of the last poll that you have processed, or send the offsets in the body.";
        Err(RestApiError::new(RestErrorCode::BadRequest, message))
    }

    /// Records a successful commit of an offset that the client has named. Until the next seek, implicit commits
    /// do not move behind it.
    pub fn record_explicit_commit(&mut self, partition: TopicPartition, offset: Offset) {
        if let Some(progress) = self.partition_mut(partition) {
            progress.explicit_commit = Some(offset);
        }
    }

    /// Decides whether the current poll returns the records that it has staged, given the number of requests
    /// that have arrived since the poll. Withheld records will be read again.
    pub fn decide_poll(&mut self, queued_requests: usize) -> PollDecision {
        let decision = self.order.decide(queued_requests);
        if decision == PollDecision::Withhold {
            self.discard_staged();
        }
        decision
    }

    /// Returns whether an earlier poll has withheld records. The current poll then must not wait for more.
    pub const fn has_withheld_records(&self) -> bool {
        self.order.is_withholding()
    }

    /// Advances past the staged records if their response was delivered, and otherwise discards them.
    pub fn complete_delivery(&mut self, outcome: DeliveryOutcome) {
        if guard!(InstanceResponseDelivered, outcome == DeliveryOutcome::Confirmed) {
            self.mark_delivered();
        } else {
            self.discard_staged();
        }
    }

    /// Marks all delivered records as processed by the client, which lets automatic commits cover them and
    /// revoked partitions be released. Also clears `has_lost_unfinished_records`.
    pub fn finish_records(&mut self) {
        self.has_lost_unfinished_records = false;
        self.has_name_conflict = false;
        for progress in self.partitions.values_mut() {
            if progress.unacknowledged_from.is_none() && progress.replay_from.is_none() {
                progress.unfinished_end = None;
            }
        }
    }

    /// Records that a client has tried to create an instance of the same name, as a restarted worker does.
    pub const fn record_name_conflict(&mut self) {
        self.has_name_conflict = true;
    }

    /// Finishes the delivered records because the client deletes the instance or unsubscribes. After a name
    /// conflict, that client may never have seen them, so only the parameter `received` can vouch for them.
    ///
    /// Polls have no such exception: a client that tries to create its instance before every poll must advance.
    pub fn finish_records_before_leaving(&mut self) {
        if !self.has_name_conflict || self.numbering.is_active() {
            self.finish_records();
        }
    }

    /// Records that the current poll has read `partition` up to `next`. `last` is the offset of the last record
    /// that it added to the response, if any.
    pub fn stage(&mut self, partition: TopicPartition, last: Option<Offset>, next: Position) {
        let Some(progress) = self.partitions.get_mut(&partition) else { return };
        progress.staged = Some(next);
        progress.epochs.truncate(progress.epochs.partition_point(|first| first.offset < next.offset));
        if progress.epochs.last().is_none_or(|first| first.leader_epoch != next.leader_epoch) {
            progress.epochs.push(next);
        }
        debug_assert!(
            progress.epochs.is_sorted_by(|a, b| a.offset < b.offset),
            "epoch starts are in offset order"
        );
        if let Some(last) = last {
            progress.unfinished_end = Some(last.plus(1));
            progress.last_served_poll = self.polls + 1;
        }
    }

    /// Advances each partition to the position that the current poll has reached, because the poll's response
    /// is being sent to the client.
    pub fn mark_delivered(&mut self) {
        self.polls += 1;
        for progress in self.partitions.values_mut() {
            if self.order.is_next_overlapping() && progress.staged.is_some() {
                let start = progress.position.map(|position| position.offset);
                progress.unacknowledged_from = progress.unacknowledged_from.or(start);
            }
            if self.numbering.is_active() && progress.staged.is_some() && progress.unfinished_end.is_some() {
                progress.replay_from = progress.position;
            }
            progress.position = progress.staged.take().or(progress.position);
        }
    }

    /// Discards the positions that the current poll has reached, because its response could not be delivered.
    /// The records will be read again.
    pub fn discard_staged(&mut self) {
        for progress in self.partitions.values_mut() {
            if progress.staged.take().is_some() {
                // The records of an earlier response remain unfinished until a request acknowledges them.
                let delivered_end = progress.position.map(|position| position.offset);
                progress.unfinished_end = progress.unacknowledged_from.and(delivered_end);
                progress.is_out_of_range = false;
            }
        }
    }

    /// Returns whether the instance has at least one partition, and no partition needs its position looked up
    /// or reset.
    pub fn is_ready(&self) -> bool {
        !self.partitions.is_empty() && !self.partitions.values().any(PartitionProgress::needs_position)
    }

    /// Records that the fetch offset of `partition` is outside the leader's log.
    pub fn mark_out_of_range(&mut self, partition: TopicPartition) {
        if let Some(progress) = self.partition_mut(partition) {
            progress.is_out_of_range = true;
        }
    }

    /// Records the result of the last attempt to read `partition`: an error, or `None` for success.
    pub fn set_error(&mut self, partition: TopicPartition, error: Option<RestApiError>) {
        if let Some(progress) = self.partition_mut(partition) {
            progress.error = error;
        }
    }

    /// Returns the read error of one partition, if any has one. Non-retriable errors, which only the client can
    /// fix, take precedence.
    pub fn error(&self) -> Option<&RestApiError> {
        self.partitions
            .values()
            .filter_map(|progress| progress.error.as_ref())
            .min_by_key(|error| error.is_retriable())
    }

    /// Clears all non-retriable errors, which only the client can fix, and returns the first. They recur on the
    /// next attempt if the cause remains.
    pub fn take_non_retriable_error(&mut self) -> Option<RestApiError> {
        let mut first = None;
        for progress in self.partitions.values_mut() {
            first = first.or(progress.error.take_if(|error| !error.is_retriable()));
        }
        first
    }

    /// Returns the partitions to fetch with their positions, least recently served first, so that a backlog in
    /// one partition cannot starve the others.
    pub fn fetch_order(&self) -> Vec<(TopicPartition, Position)> {
        let fetchable = self.partitions.iter().filter_map(|(partition, progress)| {
            Some(((progress.last_served_poll, *partition), progress.fetch_position()?))
        });
        fetchable
            .collect::<SortedMap<_, _>>()
            .into_iter()
            .map(|((_, partition), position)| (partition, position))
            .collect()
    }

    /// Pairs an offset to commit with the leader epoch of the preceding record, if this instance has read that
    /// record, and otherwise with `LeaderEpoch::NONE`. The epoch lets the partition's next consumer detect a
    /// log truncation (KIP-320).
    pub fn with_epoch(&self, partition: TopicPartition, offset: Offset) -> Position {
        let has_read =
            |progress: &&PartitionProgress| progress.position.is_some_and(|end| offset <= end.offset);
        let progress = self.partitions.get(&partition).filter(has_read);
        let first =
            progress.and_then(|progress| progress.epochs.iter().rfind(|first| first.offset <= offset));
        Position { offset, leader_epoch: first.map_or(LeaderEpoch::NONE, |first| first.leader_epoch) }
    }

    /// Returns the offset of the next record to deliver, for each partition whose position is known. If nothing
    /// was delivered since the start or the last seek, that is the offset at which reading starts. A commit
    /// request without explicit offsets commits these. They exclude a response that was sent after the current
    /// request arrived, and that of a numbered poll which the client has not reported as received. A
    /// partition is omitted if its offset would undo an explicit commit.
    pub fn delivered_offsets(&self) -> Vec<(TopicPartition, Offset)> {
        self.partitions
            .iter()
            .filter_map(|(partition, progress)| {
                let next = progress.replay_from.or(progress.position)?.offset;
                let offset = progress.unacknowledged_from.map_or(next, |start| start.min(next));
                progress
                    .explicit_commit
                    .is_none_or(|explicit| explicit <= offset)
                    .then_some((*partition, offset))
            })
            .collect()
    }

    /// Returns the offsets for an automatic commit: the position of each partition in which the client has
    /// finished all delivered records, unless that position is already committed or may not exist.
    pub fn done_and_uncommitted(&self) -> Vec<(TopicPartition, Offset)> {
        let mut offsets = self.delivered_offsets();
        offsets.retain(|(partition, offset)| {
            let progress = &self.partitions[partition];
            progress.unfinished_end.is_none()
                && progress.committed != Some(*offset)
                && progress.unverified_offset != Some(*offset)
        });
        offsets
    }
}
