//! Identifies the history of a metadata log, so that two copies can be compared.
//!
//! In Raft, an offset and an epoch identify a record. That fails if the voters lose their disks or return to a
//! snapshot, because they then reuse both. Each term therefore also has a token: the checksum of its first
//! batch, which contains the time of the election and a random number. A restarted leader always starts a new
//! term, so a token and an offset identify all records below that offset.
//!
//! Tokens need no feature level, because the batches of older releases have checksums, too. The snapshots of
//! those releases lack the list of terms, so a comparison can have an unknown result.
//!
//! A recovered quorum retains the terms that its survivor had seen committed. They serve only to detect a node
//! that returns from a fork of that history ([`Lineage::is_fork_of_recovered`]).

use super::message::SnapshotId;
use super::superseding::{are_rivals, has_recovery_between};
use crate::batch::BatchHeader;
use crate::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// The maximum number of terms in a snapshot, which then take about 150 kB.
const SNAPSHOT_TERMS_MAX: usize = 10_000;

/// The records that one leader appended in one epoch. A term ends where the next one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Term {
    epoch: LeaderEpoch,
    /// The lowest offset that is known to belong to the term.
    start: Offset,
    /// `None` if a snapshot without a lineage has replaced the term's first batch. An entry without a token
    /// also marks the end of the terms before a recovery.
    token: Option<u32>,
}

/// Returns the term of the last record below `end`.
fn last_term_before(terms: &[Term], end: Offset) -> Option<&Term> {
    terms[..terms.partition_point(|term| term.start < end)].last()
}

/// Identifies all records of a metadata log below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// The exclusive end of the records.
    pub end: Offset,
    /// The epoch of the last record, or [`LeaderEpoch::NONE`] if there is none.
    pub epoch: LeaderEpoch,
    token: Option<u32>,
}

/// Whether a log contains the records that a [`HistoryPoint`] identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Containment {
    Contained,
    /// The log ends before the point, or has other records there.
    Missing,
    /// Offsets and epochs agree as far as they are known, but a token is unknown.
    Unknown,
}

/// The terms of a metadata log, including those that a snapshot has replaced. The default is an empty log's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    terms: Vec<Term>,
    end: Offset,
}

impl Lineage {
    /// Returns the lineage of a snapshot whose earlier terms are unknown.
    pub fn unknown_before(snapshot: SnapshotId) -> Self {
        let term = Term { epoch: snapshot.epoch, start: snapshot.end.plus(-1), token: None };
        Self { terms: vec![term], end: snapshot.end }
    }

    /// Returns the lineage of `snapshot`, with which a quorum is recovered from this log. The records below
    /// `committed` must be known to be committed.
    pub fn recovered(&self, committed: Offset, snapshot: SnapshotId) -> Self {
        let (_, current) = self.split_at_recovery();
        let mut terms: Vec<_> = current.iter().copied().filter(|term| term.start < committed).collect();
        if let Some(&Term { epoch, .. }) = terms.last() {
            terms.push(Term { epoch, start: committed, token: None });
        }
        terms.extend(Self::unknown_before(snapshot).terms);
        Self { terms, end: snapshot.end }
    }

    /// Returns the terms before the last recovery, and those since.
    fn split_at_recovery(&self) -> (&[Term], &[Term]) {
        let last_epoch = self.terms.last().map_or(LeaderEpoch::NONE, |term| term.epoch);
        self.terms.split_at(self.terms.partition_point(|term| has_recovery_between(term.epoch, last_epoch)))
    }

    /// Whether these committed records provably contradict those from which `quorum` was recovered. Both
    /// histories may then have issued the same leader epochs. A log that is only ahead or behind is no fork.
    pub fn is_fork_of_recovered(&self, quorum: &Self) -> bool {
        let (survivor_terms, _) = quorum.split_at_recovery();
        let Some(end_marker) = survivor_terms.last() else { return false };
        let local = self.point_at(self.end.min(end_marker.start));
        last_term_before(survivor_terms, local.end)
            .filter(|term| !are_rivals(term.epoch, local.epoch))
            .and_then(|term| term.token.zip(local.token))
            .is_some_and(|(survivor, local)| survivor != local)
    }

    /// Extends the lineage by the next batch of the log.
    pub fn observe(&mut self, header: &BatchHeader) {
        if self.terms.last().is_none_or(|last| last.epoch < header.leader_epoch) {
            let token = Some(header.crc);
            self.terms.push(Term { epoch: header.leader_epoch, start: header.base_offset, token });
        }
        self.end = header.next_offset();
    }

    pub(super) fn truncate(&mut self, end: Offset) {
        self.terms.truncate(self.terms_before(end).len());
        self.end = end;
    }

    /// Returns the lineage of a snapshot that ends at `end`. It omits the oldest terms if there are too many.
    pub(super) fn prefix(&self, end: Offset) -> Self {
        let terms = self.terms_before(end);
        Self { terms: terms[terms.len().saturating_sub(SNAPSHOT_TERMS_MAX)..].to_vec(), end }
    }

    fn terms_before(&self, end: Offset) -> &[Term] {
        &self.terms[..self.terms.partition_point(|term| term.start < end)]
    }

    /// Returns the point that identifies the records below `end`, which must not exceed the log's end.
    pub fn point_at(&self, end: Offset) -> HistoryPoint {
        let (_, current) = self.split_at_recovery();
        match last_term_before(current, end) {
            Some(term) => HistoryPoint { end, epoch: term.epoch, token: term.token },
            None => HistoryPoint { end, epoch: LeaderEpoch::NONE, token: None },
        }
    }

    /// Returns the point that identifies the entire log.
    pub fn tip(&self) -> HistoryPoint {
        self.point_at(self.end)
    }

    /// Determines whether this log contains the records that `point` identifies in another log.
    pub fn find(&self, point: HistoryPoint) -> Containment {
        if point.end <= Offset::ZERO {
            return Containment::Contained;
        }
        if point.end > self.end {
            return Containment::Missing;
        }
        let (_, current) = self.split_at_recovery();
        let Some(term) = last_term_before(current, point.end) else {
            let is_epoch_possible = current.first().is_none_or(|oldest| point.epoch <= oldest.epoch);
            return if is_epoch_possible { Containment::Unknown } else { Containment::Missing };
        };
        match term.token.zip(point.token) {
            Some((local, remote)) if local == remote => Containment::Contained,
            None if term.epoch == point.epoch => Containment::Unknown,
            _ => Containment::Missing,
        }
    }

    /// Whether this log and the log of `point` have different terms with the same epoch. Only voters that have
    /// lost their state elect two leaders in one epoch.
    pub(super) fn has_reused_epoch(&self, point: HistoryPoint) -> bool {
        let (_, current) = self.split_at_recovery();
        let Ok(index) = current.binary_search_by_key(&point.epoch, |term| term.epoch) else {
            return false;
        };
        current[index].token.zip(point.token).is_some_and(|(local, remote)| local != remote)
    }
}

#[cfg(test)]
mod tests {
    use super::Containment::{Contained, Missing, Unknown};
    use super::*;

    /// Builds a lineage from the epoch, start and token of each term.
    fn lineage(terms: impl IntoIterator<Item = (i32, i64, u32)>, end: i64) -> Lineage {
        let term = |(epoch, start, token)| Term {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
            token: Some(token),
        };
        Lineage { terms: terms.into_iter().map(term).collect(), end: Offset(end) }
    }

    #[test]
    fn a_rollback_within_a_term_stays_visible_however_far_the_log_grows() {
        let original = lineage([(1, 0, 71)], 20);
        for end in [12, 20, 500] {
            let rolled_back = lineage([(1, 0, 71), (2, 10, 72)], end);
            assert_eq!(rolled_back.find(original.point_at(Offset(10))), Contained);
            assert_eq!(rolled_back.find(original.point_at(Offset(11))), Missing);
            assert_eq!(rolled_back.prefix(Offset(end)).find(original.tip()), Missing);
        }
    }

    #[test]
    fn equal_offsets_and_epochs_do_not_hide_another_history() {
        let original = lineage([(1, 0, 71)], 20);
        let wiped = lineage([(1, 0, 99)], 20);
        assert_eq!(wiped.find(original.tip()), Missing);
        assert!(wiped.has_reused_epoch(original.tip()));
        assert!(!original.has_reused_epoch(original.tip()));
        assert_eq!(wiped.find(Lineage::default().tip()), Contained);
    }

    #[test]
    fn a_recovered_quorum_distinguishes_a_fork_from_a_log_that_is_ahead_or_behind() {
        let snapshot = SnapshotId { end: Offset(1 << 32), epoch: LeaderEpoch(1 << 25) };
        let survivor = lineage([(1, 0, 71), (2, 10, 72), (3, 20, 73)], 25);
        let quorum = survivor.recovered(Offset(20), snapshot).prefix(snapshot.end);
        for (log, is_fork) in [
            (lineage([(1, 0, 71)], 5), false),
            (lineage([(1, 0, 71), (2, 10, 72)], 90), false),
            (lineage([(1, 0, 71), (2, 10, 72), (4, 20, 74)], 90), false),
            (Lineage::unknown_before(SnapshotId { end: Offset(15), epoch: LeaderEpoch(2) }), false),
            (lineage([(1, 0, 71), (2, 10, 99)], 12), true),
            (lineage([(1, 0, 71), (2, 10, 99)], 90), true),
            (lineage([(1, 0, 71), (2, 10, 72), (3, 15, 99)], 90), true),
        ] {
            assert_eq!(log.is_fork_of_recovered(&quorum), is_fork, "{log:?}");
            assert_eq!(quorum.find(log.tip()), Unknown);
            assert!(!quorum.has_reused_epoch(log.tip()));
        }
        assert!(!quorum.is_fork_of_recovered(&quorum));
        assert!(!Lineage::default().is_fork_of_recovered(&quorum));
    }

    #[test]
    fn a_point_before_the_retained_terms_is_unknown() {
        let full = lineage((0..20_000).map(|term: i32| (term, i64::from(term), term.unsigned_abs())), 20_000);
        let snapshot = full.prefix(Offset(20_000));
        assert_eq!(snapshot.find(full.point_at(Offset(10_000))), Unknown);
        assert_eq!(snapshot.find(full.point_at(Offset(10_001))), Contained);
    }

    #[test]
    fn a_snapshot_of_an_older_release_is_compared_by_offset_and_epoch() {
        let full = lineage([(1, 0, 71), (2, 10, 72)], 20);
        let older = Lineage::unknown_before(SnapshotId { end: Offset(15), epoch: LeaderEpoch(2) });
        assert_eq!(full.find(older.tip()), Unknown);
        for end in 1..=15 {
            assert_eq!(older.find(full.point_at(Offset(end))), Unknown);
        }
        assert_eq!(lineage([(1, 0, 99)], 50).find(older.tip()), Missing);
        assert_eq!(older.find(lineage([(3, 0, 99)], 5).tip()), Missing);
    }
}
