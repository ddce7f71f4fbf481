//! Identifies the history of a metadata log, so that two copies can be compared.
//!
//! In Raft, an offset and an epoch identify a record. That fails if the voters lose their disks or return to a
//! snapshot, because they then reuse both. Each term therefore also has a token: the checksum of its first
//! batch, which contains the time of the election and a random number. A restarted leader always starts a new
//! term, so a token and an offset identify all records below that offset.
//!
//! Tokens need no feature level, because the batches of older releases have checksums, too. The snapshots of
//! those releases lack the list of terms, so a comparison can have an unknown result.

use super::message::SnapshotId;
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
    /// `None` if a snapshot without a lineage has replaced the term's first batch.
    token: Option<u32>,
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
        match self.terms_before(end).last() {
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
        let Some(term) = self.terms_before(point.end).last() else {
            let is_epoch_possible = self.terms.first().is_none_or(|oldest| point.epoch <= oldest.epoch);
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
        let Ok(index) = self.terms.binary_search_by_key(&point.epoch, |term| term.epoch) else {
            return false;
        };
        self.terms[index].token.zip(point.token).is_some_and(|(local, remote)| local != remote)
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
