//! What became of each rider's records: every one has a number, so that one that is lost or comes late is noticed.

use highwater_core::sorted::SortedSet;
use serde::Serialize;

/// The records of one rider.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// Sent, and not acknowledged. Nothing was promised of these.
    open: SortedSet<u64>,
    /// Passed over by the consumers.
    missing: SortedSet<u64>,
    /// The highest number that was delivered.
    last: u64,
    acknowledged: u64,
    delivered: u64,
    repeated: u64,
    out_of_order: u64,
}

/// The same in figures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Figures {
    pub(super) acknowledged: u64,
    pub(super) delivered: u64,
    /// Acknowledged, and passed over.
    pub(super) lost: u64,
    pub(super) out_of_order: u64,
    /// Delivered again: a phone has repeated a request, or a group reads on where it last committed.
    pub(super) repeated: u64,
}

impl Tally {
    /// A record leaves; numbers begin at 1.
    pub(super) fn sent(&mut self, number: u64) {
        self.open.insert(number);
    }

    pub(super) fn acknowledged(&mut self, number: u64) {
        if self.open.remove(&number) {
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
        self.open.is_empty() && self.missing.is_empty() && self.last == last_sent
    }

    /// Nothing more will come: what was acknowledged and has not come by now is lost.
    pub(super) fn end(&mut self, last_sent: u64) {
        self.missing.extend(self.last + 1..=last_sent);
        self.last = self.last.max(last_sent);
    }

    /// How many records were sent and are not acknowledged yet.
    pub(super) fn waiting(&self) -> usize {
        self.open.len()
    }

    pub(super) fn figures(&self) -> Figures {
        let lost = self.missing.iter().filter(|number| !self.open.contains(number)).count();
        Figures {
            acknowledged: self.acknowledged,
            delivered: self.delivered,
            lost: lost as u64,
            out_of_order: self.out_of_order,
            repeated: self.repeated,
        }
    }
}

impl std::iter::Sum for Figures {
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
        let figures = tally(4, &[1, 2, 4], &[1, 4]).figures();
        assert_eq!(
            (figures.acknowledged, figures.delivered, figures.lost),
            (3, 2, 1),
            "2 is lost, 3 was not promised"
        );
    }

    #[test]
    fn reading_again_is_no_disorder_and_coming_late_is() {
        let figures = tally(4, &[1, 2, 3, 4], &[1, 2, 1, 2, 4, 3]).figures();
        assert_eq!((figures.lost, figures.repeated, figures.out_of_order), (0, 2, 1));
    }

    #[test]
    fn at_the_end_nothing_is_on_its_way_any_more() {
        let mut tally = tally(3, &[1, 2], &[1]);
        assert_eq!(tally.figures().lost, 0);
        tally.end(3);
        assert_eq!(tally.figures().lost, 1);
    }
}
