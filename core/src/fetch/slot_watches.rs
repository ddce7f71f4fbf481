//! Tracks the watch (a one-shot notification of new data) that a fetch session has set for each slot (a
//! partition's position in the session), and recognises stale notifications.
//!
//! A slot can be reused for another partition, or by another session of the same follower, while a notification
//! for its previous occupant is in flight: a watch has fired, or a disk operation has completed. Such a
//! notification must not count as the firing of the slot's current watch. Otherwise the session would lose
//! track of that watch, which would stay registered next to its replacement until the partition changes. A
//! watch may also fire before the code that set it has learned its token.

use crate::sorted::SortedMap;

/// Identifies one watch (a one-shot notification of new data in a partition), to distinguish it from earlier
/// watches for the same position in a fetch session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchNumber(u64);

/// The current watch (a one-shot notification of new data) for each partition of a fetch session. `K` is the
/// partition's slot, its position in the session; `W` is a handle with which the watch can be unregistered.
#[derive(Debug)]
pub(crate) struct SlotWatches<K, W> {
    by_slot: SortedMap<K, (WatchNumber, W)>,
    next: u64,
}

impl<K, W> Default for SlotWatches<K, W> {
    fn default() -> Self {
        Self { by_slot: SortedMap::new(), next: 0 }
    }
}

impl<K: Ord + Copy + std::fmt::Debug, W> SlotWatches<K, W> {
    /// Allocates a unique number for a watch (a one-shot notification of new data) that is about to be
    /// registered, so that its firing can be distinguished from that of earlier watches.
    pub(crate) const fn next_number(&mut self) -> WatchNumber {
        self.next += 1;
        WatchNumber(self.next)
    }

    /// Stores the handle and number of the watch (a one-shot notification of new data) for the fetch session's
    /// partition in `slot`. The watch may already have fired. In debug builds, panics if the slot already has a
    /// watch.
    pub(crate) fn insert(&mut self, slot: K, number: WatchNumber, watch: W) {
        let previous = self.by_slot.insert(slot, (number, watch));
        debug_assert!(previous.is_none(), "{slot:?} has a watch already");
    }

    /// Returns the handle of the watch (a one-shot notification of new data) for the partition in `slot`.
    /// Returns `None` if the watch with this `number` has fired or was taken.
    pub(crate) fn get_mut(&mut self, slot: K, number: WatchNumber) -> Option<&mut W> {
        self.by_slot.get_mut(&slot).filter(|(current, _)| *current == number).map(|(_, watch)| watch)
    }

    /// Forgets the watch (a one-shot notification of new data) for the partition in `slot` after it fired, and
    /// returns `true`. Returns `false` and changes nothing if `number` belongs to an earlier watch.
    pub(crate) fn handle_fired(&mut self, slot: K, number: WatchNumber) -> bool {
        let is_current = self.get_mut(slot, number).is_some();
        if is_current {
            self.by_slot.remove(&slot);
        }
        is_current
    }

    /// Takes the handle of the watch (a one-shot notification of new data) for the partition in `slot`, so that
    /// the caller can unregister it. Returns `None` if the slot has no watch.
    pub(crate) fn take(&mut self, slot: K) -> Option<W> {
        self.by_slot.remove(&slot).map(|(_, watch)| watch)
    }

    /// Takes the handles of all the fetch session's watches (one-shot notifications of new data), so that the
    /// caller can unregister them from their partitions.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = W> {
        std::mem::take(&mut self.by_slot).into_values().map(|(_, watch)| watch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_firing_does_not_remove_the_current_watch() {
        let mut watches = SlotWatches::default();
        let slot = 0;
        let early = watches.next_number();
        watches.insert(slot, early, "of who left");
        assert_eq!(watches.take(slot), Some("of who left"));
        let late = watches.next_number();
        watches.insert(slot, late, "of who came");
        assert!(!watches.handle_fired(slot, early), "the old watch is stale");
        assert!(watches.handle_fired(slot, late));
        assert_eq!(watches.take(slot), None, "a watch fires once");
    }

    #[test]
    fn a_watch_that_fires_during_registration_is_forgotten() {
        let mut watches = SlotWatches::default();
        let first = watches.next_number();
        watches.insert(0, first, None);
        assert!(watches.handle_fired(0, first), "the watch fires immediately");
        let second = watches.next_number();
        watches.insert(0, second, None);
        assert_eq!(watches.get_mut(0, first), None, "the first watch needs no handle any more");
        *watches.get_mut(0, second).expect("the second watch is being registered") = Some("here");
        assert_eq!(watches.take(0), Some(Some("here")), "the second watch is removed with the session");
    }
}
