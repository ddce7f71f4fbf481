//! Tracks each rider's records by sequence number, to detect loss and reordering.

use highwater_core::sorted::SortedSet;
use serde::Serialize;

/// The records of one rider.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// Records that were sent but not acknowledged, and so have no delivery guarantee.
    unacknowledged: SortedSet<u64>,
    /// Sequence numbers that the consumers skipped.
    missing: SortedSet<u64>,
    /// The highest number that was delivered.
    last: u64,
    acknowledged: u64,
    delivered: u64,
    repeated: u64,
    out_of_order: u64,
}

/// The counts of a [`Tally`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct DeliveryStats {
    pub(super) acknowledged: u64,
    pub(super) delivered: u64,
    /// Records that were acknowledged but that the consumers skipped.
    pub(super) lost: u64,
    pub(super) out_of_order: u64,
    /// Duplicates, because a phone retried a request or a group resumed from its last commit.
    pub(super) repeated: u64,
}

impl Tally {
    /// Counts a record as sent. Sequence numbers start at 1.
    pub(super) fn sent(&mut self, number: u64) {
        self.unacknowledged.insert(number);
    }

    pub(super) fn acknowledged(&mut self, number: u64) {
        if self.unacknowledged.remove(&number) {
            self.acknowledged += 1;
        }
    }

    pub(super) fn delivered(&mut self, number: u64) {
        if number > self.last {
            self.missing.extend(self.last + 1..number);
            self.last = number;
            self.delivered += 1;
        } else if self.missing.remove(&number) {
            self.delivered += 1;
            self.out_of_order += 1;
        } else {
            self.repeated += 1;
        }
    }

    /// Whether every record up to this number is acknowledged and delivered.
    pub(super) fn is_settled(&self, last_sent: u64) -> bool {
        self.unacknowledged.is_empty() && self.missing.is_empty() && self.last == last_sent
    }

    /// Ends the run. Acknowledged records that have not been delivered now count as lost.
    pub(super) fn end(&mut self, last_sent: u64) {
        self.missing.extend(self.last + 1..=last_sent);
        self.last = self.last.max(last_sent);
    }

    /// How many records were sent and are not acknowledged yet.
    pub(super) fn waiting(&self) -> usize {
        self.unacknowledged.len()
    }

    pub(super) fn stats(&self) -> DeliveryStats {
        let lost = self.missing.iter().filter(|number| !self.unacknowledged.contains(number)).count();
        DeliveryStats {
            acknowledged: self.acknowledged,
            delivered: self.delivered,
            lost: lost as u64,
            out_of_order: self.out_of_order,
            repeated: self.repeated,
        }
    }
}

impl std::iter::Sum for DeliveryStats {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self {
            acknowledged: sum.acknowledged + one.acknowledged,
            delivered: sum.delivered + one.delivered,
            lost: sum.lost + one.lost,
            out_of_order: sum.out_of_order + one.out_of_order,
            repeated: sum.repeated + one.repeated,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(sent: u64, acknowledged: &[u64], delivered: &[u64]) -> Tally {
        let mut tally = Tally::default();
        (1..=sent).for_each(|number| tally.sent(number));
        acknowledged.iter().for_each(|number| tally.acknowledged(*number));
        delivered.iter().for_each(|number| tally.delivered(*number));
        tally
    }

    #[test]
    fn a_gap_is_a_loss_only_if_the_record_was_acknowledged() {
        let stats = tally(4, &[1, 2, 4], &[1, 4]).stats();
        assert_eq!(
            (stats.acknowledged, stats.delivered, stats.lost),
            (3, 2, 1),
            "2 is lost, 3 was not promised"
        );
    }

    #[test]
    fn duplicates_and_reordering_are_counted_separately() {
        let stats = tally(4, &[1, 2, 3, 4], &[1, 2, 1, 2, 4, 3]).stats();
        assert_eq!((stats.lost, stats.repeated, stats.out_of_order), (0, 2, 1));
    }

    #[test]
    fn undelivered_records_count_as_lost_at_the_end() {
        let mut tally = tally(3, &[1, 2], &[1]);
        assert_eq!(tally.stats().lost, 0);
        tally.end(3);
        assert_eq!(tally.stats().lost, 1);
    }
}
