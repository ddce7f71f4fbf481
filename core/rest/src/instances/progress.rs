//! How far an instance has read in each of its partitions, and what of that may be committed.
//!
//! A record goes through three states:
//!
//! 1. *staged* in the answer of a poll. If that answer reaches nobody, the record is read again;
//! 2. *in hand*: the client works on it, so its partition does not move to another member;
//! 3. *done*, once the client polls again or commits it. Only now does an automatic commit cover it.

use crate::Problem;
use highwater_core::client::consumer::Position;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;

/// The progress in one partition.
#[derive(Debug, Default)]
pub struct Cursor {
    /// After all that was handed out; `None` until it is known where to begin.
    position: Option<Position>,
    /// After all that the present poll has read.
    staged: Option<Position>,
    /// The first position in each leader epoch that was read since the last seek.
    epochs: Vec<Position>,
    committed: Option<Offset>,
    /// After the last record that is staged or in hand.
    unfinished: Option<Offset>,
    /// Whether the group wants the partition for another member.
    is_revoked: bool,
    /// The last poll that got records of it.
    served_in: u64,
    /// Whether the position lies outside of the log.
    pub is_out_of_range: bool,
    /// When the search for its first position began, while that lasts.
    pub sought_since: Option<Timestamp>,
    /// Reading from this offset meets a huge record.
    pub huge_after: Option<Offset>,
    /// Why the last attempt to read has failed.
    pub problem: Option<Problem>,
}

impl Cursor {
    /// Where the next fetch begins, if the partition is to be fetched.
    pub fn next(&self) -> Option<Position> {
        if self.is_revoked || self.is_out_of_range { None } else { self.staged.or(self.position) }
    }

    /// Whether it is held only until its records are done.
    pub const fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// Whether somebody has to find out where to go on.
    pub const fn lacks_position(&self) -> bool {
        // A reset would pass over staged records that may yet be taken back.
        let has_staged_records = self.staged.is_some() && self.unfinished.is_some();
        self.position.is_none() || (self.is_out_of_range && !has_staged_records)
    }

    /// Goes on at `position`.
    pub fn seek(&mut self, position: Position) {
        self.position = Some(position);
        self.sought_since = None;
        self.epochs = vec![position];
        self.staged = None;
        self.is_out_of_range = false;
        self.problem = None;
    }

    /// The group's committed offset is this.
    pub fn note_commit(&mut self, offset: Offset) {
        self.committed = Some(offset);
        self.unfinished.take_if(|end| *end <= offset);
    }
}

/// See the [module](self).
#[derive(Debug, Default)]
pub struct Progress {
    cursors: SortedMap<TopicPartition, Cursor>,
    polls: u64,
    has_lost_records_in_hand: bool,
}

impl Progress {
    /// The partitions that the instance holds, revoked ones included.
    pub const fn cursors(&self) -> &SortedMap<TopicPartition, Cursor> {
        &self.cursors
    }

    /// One of them.
    pub fn cursor(&mut self, partition: TopicPartition) -> Option<&mut Cursor> {
        self.cursors.get_mut(&partition)
    }

    /// Adds those of `assigned` that are new, and revokes all others.
    pub fn assign(&mut self, assigned: &SortedSet<TopicPartition>) {
        for partition in assigned {
            self.cursors.entry(*partition).or_default();
        }
        for (partition, cursor) in self.cursors.iter_mut() {
            cursor.is_revoked = !assigned.contains(partition);
        }
    }

    /// Whether [`Progress::release`] would give up a partition.
    pub fn can_release(&self) -> bool {
        self.cursors.values().any(|cursor| cursor.is_revoked && cursor.unfinished.is_none())
    }

    /// Gives up the revoked partitions whose records are done.
    pub fn release(&mut self) {
        self.cursors.retain(|_, cursor| !cursor.is_revoked || cursor.unfinished.is_some());
    }

    /// The group has taken all partitions away.
    pub fn lose_all(&mut self) {
        self.has_lost_records_in_hand |= self.cursors.values().any(|cursor| cursor.unfinished.is_some());
        self.cursors.clear();
    }

    /// Whether the client works on records whose partition the group has taken away.
    pub const fn has_lost_records_in_hand(&self) -> bool {
        self.has_lost_records_in_hand
    }

    /// The client is done with all that it was given.
    pub fn finish_records(&mut self) {
        self.has_lost_records_in_hand = false;
        self.cursors.values_mut().for_each(|cursor| cursor.unfinished = None);
    }

    /// The present poll has read up to `next`. `last` is the last record that it took on the way, if it took any.
    pub fn stage(&mut self, partition: TopicPartition, last: Option<Offset>, next: Position) {
        let Some(cursor) = self.cursors.get_mut(&partition) else { return };
        cursor.staged = Some(next);
        cursor.epochs.truncate(cursor.epochs.partition_point(|first| first.offset < next.offset));
        if cursor.epochs.last().is_none_or(|first| first.leader_epoch != next.leader_epoch) {
            cursor.epochs.push(next);
        }
        if let Some(last) = last {
            cursor.unfinished = Some(last.plus(1));
            cursor.served_in = self.polls + 1;
        }
    }

    /// The answer of the present poll is on its way to the client.
    pub fn hand_out(&mut self) {
        self.polls += 1;
        for cursor in self.cursors.values_mut() {
            cursor.position = cursor.staged.take().or(cursor.position);
        }
    }

    /// The answer of the present poll has reached nobody.
    pub fn take_back(&mut self) {
        for cursor in self.cursors.values_mut() {
            if cursor.staged.take().is_some() {
                cursor.unfinished = None;
                cursor.is_out_of_range = false;
            }
        }
    }

    /// Whether there are partitions, and each has a position.
    pub fn is_ready(&self) -> bool {
        !self.cursors.is_empty() && !self.cursors.values().any(Cursor::lacks_position)
    }

    /// The leader does not have the offset that was fetched.
    pub fn note_out_of_range(&mut self, partition: TopicPartition) {
        if let Some(cursor) = self.cursor(partition) {
            cursor.is_out_of_range = true;
        }
    }

    /// How the last attempt to read a partition has ended.
    pub fn note_problem(&mut self, partition: TopicPartition, problem: Option<Problem>) {
        if let Some(cursor) = self.cursor(partition) {
            cursor.problem = problem;
        }
    }

    /// Why a partition cannot be read. What only the client can mend comes first.
    pub fn problem(&self) -> Option<&Problem> {
        self.cursors
            .values()
            .filter_map(|cursor| cursor.problem.as_ref())
            .min_by_key(|problem| problem.is_retriable())
    }

    /// Forgets the problems that only the client can mend, and returns one. They come back with the next attempt.
    pub fn take_lasting_problem(&mut self) -> Option<Problem> {
        let mut first = None;
        for cursor in self.cursors.values_mut() {
            first = first.or(cursor.problem.take_if(|problem| !problem.is_retriable()));
        }
        first
    }

    /// The partitions to fetch, those first that have waited longest. So a backlog in one starves no other.
    pub fn in_turn(&self) -> Vec<(TopicPartition, Position)> {
        let turns =
            self.cursors.iter().filter_map(|(at, cursor)| Some(((cursor.served_in, *at), cursor.next()?)));
        turns.collect::<SortedMap<_, _>>().into_iter().map(|((_, at), position)| (at, position)).collect()
    }

    /// An offset to commit, with the leader epoch of the record before it if this instance has read that. By the epoch a
    /// successor notices that the log was truncated meanwhile (KIP-320).
    pub fn with_epoch(&self, partition: TopicPartition, offset: Offset) -> Position {
        let has_read = |cursor: &&Cursor| cursor.position.is_some_and(|end| offset <= end.offset);
        let cursor = self.cursors.get(&partition).filter(has_read);
        let first = cursor.and_then(|cursor| cursor.epochs.iter().rfind(|first| first.offset <= offset));
        Position { offset, leader_epoch: first.map_or(LeaderEpoch::NONE, |first| first.leader_epoch) }
    }

    /// What a commit without offsets covers.
    pub fn handed_out(&self) -> Vec<(TopicPartition, Offset)> {
        self.cursors.iter().filter_map(|(at, cursor)| Some((*at, cursor.position?.offset))).collect()
    }

    /// What an automatic commit covers.
    pub fn done_and_uncommitted(&self) -> Vec<(TopicPartition, Offset)> {
        let mut offsets = self.handed_out();
        offsets.retain(|(at, offset)| {
            let cursor = &self.cursors[at];
            cursor.unfinished.is_none() && cursor.committed != Some(*offset)
        });
        offsets
    }
}
