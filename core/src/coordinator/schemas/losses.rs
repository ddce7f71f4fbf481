//! Schema id ranges that prevent the reuse of ids after data loss in `__schemas`.
//!
//! After an unclean election or a restore, the new leader may lack schemas, and their ids are unknown. The
//! controller therefore advances the leader epoch to the next multiple of `EPOCHS_PER_LOSS`, and each such jump
//! moves new ids into a separate range. A record that carries a lost id then finds no schema, never a wrong
//! schema. An import can still restore the old ids.

use crate::ids::LeaderEpoch;

/// The number of consecutive leader epochs of `__schemas` that share one range of schema ids. After a data
/// loss, the controller advances the epoch to the next multiple of this value, so that the lost ids are not
/// assigned again.
const EPOCHS_PER_LOSS: i32 = 1 << 24;

/// The size of each range of schema ids. After a data loss in `__schemas`, new ids start in the next range, so
/// that the lost ids are not assigned to other schemas.
pub const IDS_PER_LOSS: i64 = 100_000_000;

/// Returns the leader epoch with which `__schemas` continues after a data loss. It is the first epoch after
/// `before`, the epoch before the loss, whose leader assigns schema ids from a new range. Returns `None` if no
/// range is left.
pub fn epoch_after_loss(before: LeaderEpoch) -> Option<LeaderEpoch> {
    let epoch = LeaderEpoch((before.0 / EPOCHS_PER_LOSS + 1).checked_mul(EPOCHS_PER_LOSS)?);
    (first_id(epoch) <= i64::from(i32::MAX)).then_some(epoch)
}

/// Returns the lowest id that the leader of `__schemas` in `epoch` may assign to a new schema. It rises after
/// each data loss, so that lost ids are not reused.
pub(super) fn first_id(epoch: LeaderEpoch) -> i64 {
    i64::from(epoch.0 / EPOCHS_PER_LOSS) * IDS_PER_LOSS + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_starts_a_new_id_range_until_ids_are_exhausted() {
        assert_eq!([LeaderEpoch::NONE, LeaderEpoch(0), LeaderEpoch(300_000)].map(first_id), [1; 3]);
        let epochs =
            std::iter::successors(epoch_after_loss(LeaderEpoch(7)), |epoch| epoch_after_loss(epoch.next()));
        assert!(epochs.map(first_id).eq((1..=21).map(|losses| losses * IDS_PER_LOSS + 1)));
    }
}
