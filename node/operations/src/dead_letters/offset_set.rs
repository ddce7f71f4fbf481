//! A set of redriven offsets, stored as ranges.

use highwater_core::sorted::SortedMap;

/// The prefix of the commit metadata in which earlier releases stored redriven offsets.
const PREFIX: &str = "sent ";
/// Brokers keep 4096 characters for a partition (`offset.metadata.max.bytes`).
const TEXT_MAX: usize = 4000;

/// A set of offsets in one dead-letter partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetSet {
    /// The set contains every offset below this one.
    below: i64,
    /// The first and last offset of each range above `below`. Ranges neither overlap nor touch.
    ranges: SortedMap<i64, i64>,
}

impl OffsetSet {
    /// Parses a committed offset and its metadata, such as `sent 17,19-23`.
    pub(super) fn read_metadata(below: i64, metadata: &str) -> Self {
        let mut sent = Self { below: below.max(0), ranges: SortedMap::new() };
        sent.read(metadata.strip_prefix(PREFIX).unwrap_or_default());
        sent
    }

    /// The inverse of [`Self::read_metadata`]. Omits the last ranges if they do not fit: redriving a record twice is
    /// safer than never.
    pub(super) fn metadata(&self) -> (i64, String) {
        let mut text = String::new();
        for (first, last) in &self.ranges {
            let range = range_text(*first, *last);
            if text.len() + range.len() >= TEXT_MAX {
                break;
            }
            text.push_str(if text.is_empty() { PREFIX } else { "," });
            text.push_str(&range);
        }
        (self.below, text)
    }

    /// Adds ranges such as `0-16,19`, and ignores malformed ones.
    pub(super) fn read(&mut self, ranges: &str) {
        for range in ranges.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            if let (Ok(first), Ok(last)) = (first.parse::<i64>(), last.parse::<i64>()) {
                self.add_range(first, last);
            }
        }
    }

    /// Formats the set for [`OffsetSet::read`].
    pub(super) fn text(&self) -> String {
        let ranges = self.ranges().map(|(first, last)| range_text(first, last));
        ranges.collect::<Vec<_>>().join(",")
    }

    fn ranges(&self) -> impl Iterator<Item = (i64, i64)> {
        let first = (self.below > 0).then(|| (0, self.below - 1));
        first.into_iter().chain(self.ranges.iter().map(|(first, last)| (*first, *last)))
    }

    /// Iterates over every offset. Suitable only for small sets.
    pub(super) fn iter(&self) -> impl Iterator<Item = i64> {
        self.ranges().flat_map(|(first, last)| first..=last)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.below == 0 && self.ranges.is_empty()
    }

    /// The highest offset; `None` if the set is empty.
    pub(super) fn last(&self) -> Option<i64> {
        self.ranges().last().map(|(_, last)| last)
    }

    /// Whether the set contains this offset.
    pub fn contains(&self, offset: i64) -> bool {
        let before = self.ranges.range(..=offset).next_back();
        offset < self.below || before.is_some_and(|(_, last)| offset <= *last)
    }

    pub(super) fn contains_all(&self, others: &Self) -> bool {
        others.ranges().all(|(first, last)| self.next_unsent(first) > last)
    }

    pub(super) fn add(&mut self, offset: i64) {
        self.add_range(offset, offset);
    }

    pub(super) fn add_all(&mut self, others: &Self) {
        others.ranges().for_each(|(first, last)| self.add_range(first, last));
    }

    /// Adds the offsets `first..=last`.
    pub(super) fn add_range(&mut self, first: i64, last: i64) {
        let (mut first, mut last) = (first.max(0), last.min(i64::MAX - 1));
        if first > last {
            return;
        }
        if let Some((before, end)) = self.ranges.range(..=first).next_back()
            && *end >= first - 1
        {
            first = *before;
        }
        while let Some((next, end)) = self.ranges.range(first..=last + 1).next() {
            let (next, end) = (*next, *end);
            last = last.max(end);
            self.ranges.remove(&next);
        }
        if first <= self.below {
            self.below = self.below.max(last + 1);
        } else {
            self.ranges.insert(first, last);
        }
        // Merge the ranges that `below` has now reached.
        while let Some((_, last)) = self.ranges.pop_first_if(|first| *first <= self.below) {
            self.below = self.below.max(last + 1);
        }
    }

    /// The first offset at or after `start` that is not in the set.
    pub(super) fn next_unsent(&self, start: i64) -> i64 {
        let start = start.max(self.below);
        let before = self.ranges.range(..=start).next_back();
        before.filter(|(_, last)| **last >= start).map_or(start, |(_, last)| last + 1)
    }

    /// The number of offsets in `start..end` that are not in the set.
    pub(super) fn count_unsent(&self, start: i64, end: i64) -> i64 {
        let start = start.max(self.below);
        let ranges = self.ranges.iter().map(|(first, last)| ((last + 1).min(end) - first.max(&start)).max(0));
        (end - start - ranges.sum::<i64>()).max(0)
    }
}

fn range_text(first: i64, last: i64) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::random::SplitMix64;

    #[test]
    fn ranges_merge_into_the_prefix_when_gaps_close() {
        let mut sent = OffsetSet::read_metadata(3, "");
        for offset in [9, 5, 7, 6, 5, 1] {
            sent.add(offset);
        }
        assert_eq!(sent.metadata(), (3, "sent 5-7,9".to_owned()));
        assert_eq!((sent.text().as_str(), sent.last()), ("0-2,5-7,9", Some(9)));
        assert_eq!(
            [2, 3, 4, 5, 7, 8, 9, 10].map(|at| sent.contains(at)),
            [true, false, false, true, true, false, true, false]
        );
        assert_eq!((sent.count_unsent(0, 12), sent.count_unsent(6, 12), sent.count_unsent(0, 6)), (5, 3, 2));
        assert_eq!([0, 3, 5, 6, 9].map(|at| sent.next_unsent(at)), [3, 3, 8, 8, 10]);
        sent.add_range(3, 4);
        assert_eq!(sent.metadata(), (8, "sent 9".to_owned()));
        sent.add(8);
        assert_eq!(sent.metadata(), (10, String::new()));
    }

    #[test]
    fn malformed_and_oversized_metadata_is_tolerated() {
        for text in ["", "somebody's own words", "sent ", "sent -", "sent 9-4,x", "sent 1-2"] {
            assert_eq!(OffsetSet::read_metadata(3, text).metadata(), (3, String::new()), "{text}");
        }
        assert!(OffsetSet::read_metadata(0, "sent 5-9223372036854775807").contains(1 << 60));
        let mut sent = OffsetSet::default();
        (1..5000).for_each(|at| sent.add(2 * at));
        let (below, text) = sent.metadata();
        assert!(text.len() < TEXT_MAX && text.starts_with("sent 2,4,6,"), "{text}");
        let read = OffsetSet::read_metadata(below, &text);
        assert!(read.contains(600) && !read.contains(9998));
    }

    #[test]
    fn ranges_match_a_reference_set() {
        let mut random = SplitMix64::new(7);
        for _ in 0..200 {
            let (mut sent, mut all) = (OffsetSet::default(), highwater_core::sorted::SortedSet::new());
            for _ in 0..12 {
                let first = (random.next_u64() % 40) as i64;
                let last = first + (random.next_u64() % 6) as i64 - 1;
                sent.add_range(first, last);
                all.extend(first..=last);
            }
            let mut read = OffsetSet::default();
            read.read(&sent.text());
            assert_eq!(read, sent);
            assert!((0..50).all(|at| sent.contains(at) == all.contains(&at)), "{sent:?} {all:?}");
            let left = (10..50).filter(|at| !all.contains(at)).count();
            assert_eq!(sent.count_unsent(10, 50), left as i64);
            assert_eq!(Some(sent.next_unsent(10)), (10..60).find(|at| !all.contains(at)));
        }
    }
}
