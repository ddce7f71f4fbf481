//! Schema id ranges that prevent the reuse of ids after data loss in `__schemas`.
//!
//! After an unclean election or a restore, the new leader may lack schemas, and their ids are unknown. The
//! controller therefore advances the leader epoch to the next multiple of `EPOCHS_PER_LOSS`, and each such jump
//! moves new ids into a separate range. A record that carries a lost id then finds no schema, never a wrong
//! schema. An import can still restore the old ids.
//!
//! A read-only restore cannot reserve a range in its source. It starts at one of many slots within the range, which
//! the epoch also encodes.

use crate::ids::LeaderEpoch;
use std::ops::Range;

/// The number of consecutive leader epochs of `__schemas` that share one range of schema ids. After a data
/// loss, the controller advances the epoch to the next multiple of this value, so that the lost ids are not
/// assigned again.
const EPOCHS_PER_LOSS: i32 = 1 << 24;

/// The size of each range of schema ids. After a data loss in `__schemas`, new ids start in the next range, so
/// that the lost ids are not assigned to other schemas.
pub const IDS_PER_LOSS: i64 = 100_000_000;

/// The number of consecutive leader epochs that share one slot, so that ordinary elections rarely skip ids.
const EPOCHS_PER_SLOT: i32 = 256;

const IDS_PER_SLOT: i64 = 1000;

/// The slots at which a read-only restore may start. The ids below them belong to the cluster that reserves the range.
/// All slots fit into the last range, which `i32::MAX` shortens.
const UNRESERVED_SLOTS: Range<i32> = 10_000..40_000;

/// Returns the leader epoch with which `__schemas` continues after a data loss. It is the first epoch after
/// `before`, the epoch before the loss, whose leader assigns schema ids from a new range. Returns `None` if no
/// range is left.
pub fn epoch_after_loss(before: LeaderEpoch) -> Option<LeaderEpoch> {
    let epoch = LeaderEpoch((before.0 / EPOCHS_PER_LOSS + 1).checked_mul(EPOCHS_PER_LOSS)?);
    (first_id(epoch) <= i64::from(i32::MAX)).then_some(epoch)
}

/// Advances `range_start`, a result of [`epoch_after_loss`], to the slot that the random number `seed` selects.
pub fn epoch_in_unreserved_range(range_start: LeaderEpoch, seed: u64) -> LeaderEpoch {
    let index = i32::try_from(seed % UNRESERVED_SLOTS.len() as u64).expect("the number of slots is an i32");
    LeaderEpoch(range_start.0 + (UNRESERVED_SLOTS.start + index) * EPOCHS_PER_SLOT)
}

/// Returns the lowest id that the leader of `__schemas` in `epoch` may assign to a new schema. It rises after
/// each data loss, so that lost ids are not reused.
pub(super) fn first_id(epoch: LeaderEpoch) -> i64 {
    let losses = epoch.0 / EPOCHS_PER_LOSS;
    let slot = (epoch.0 % EPOCHS_PER_LOSS / EPOCHS_PER_SLOT).min(UNRESERVED_SLOTS.end);
    let skipped_slots = if losses > 0 && slot >= UNRESERVED_SLOTS.start { slot } else { 0 };
    i64::from(losses) * IDS_PER_LOSS + i64::from(skipped_slots) * IDS_PER_SLOT + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_selects_a_slot_inside_the_range() {
        let start = LeaderEpoch(EPOCHS_PER_LOSS);
        for (seed, id) in [(0, 110_000_001), (1, 110_001_001), (29_999, 139_999_001), (30_000, 110_000_001)] {
            let epoch = epoch_in_unreserved_range(start, seed);
            assert_eq!([epoch, epoch.next()].map(first_id), [id; 2]);
            assert_eq!(epoch_after_loss(epoch), epoch_after_loss(start));
        }
        assert_eq!(first_id(LeaderEpoch(start.0 + 300_000)), 100_000_001);
        assert!(first_id(LeaderEpoch(22 * EPOCHS_PER_LOSS - 1)) < i64::from(i32::MAX));
    }

    #[test]
    fn each_loss_starts_a_new_id_range_until_ids_are_exhausted() {
        assert_eq!([LeaderEpoch::NONE, LeaderEpoch(0), LeaderEpoch(300_000)].map(first_id), [1; 3]);
        let epochs =
            std::iter::successors(epoch_after_loss(LeaderEpoch(7)), |epoch| epoch_after_loss(epoch.next()));
        assert!(epochs.map(first_id).eq((1..=21).map(|losses| losses * IDS_PER_LOSS + 1)));
    }
}
