//! Ids after an unclean election or a restore. The new leader may lack schemas, and nobody knows which ids those had.
//!
//! So the controller lets the leader epoch leap, and each leap moves new ids into a range of their own. Records that name a
//! lost id find no schema, and never a wrong one. An import may still bring the old ids back.

use crate::ids::LeaderEpoch;

/// The epochs between two losses.
const EPOCHS_PER_LOSS: i32 = 1 << 24;

/// The ids between two losses.
pub const IDS_PER_LOSS: i64 = 100_000_000;

/// The leader epoch in which the registry goes on after a loss; `None` if no range of ids is left.
pub fn epoch_after_loss(before: LeaderEpoch) -> Option<LeaderEpoch> {
    let epoch = LeaderEpoch((before.0 / EPOCHS_PER_LOSS + 1).checked_mul(EPOCHS_PER_LOSS)?);
    (first_id(epoch) <= i64::from(i32::MAX)).then_some(epoch)
}

/// The lowest id that a leader of this epoch gives to a new schema.
pub(super) fn first_id(epoch: LeaderEpoch) -> i64 {
    i64::from(epoch.0 / EPOCHS_PER_LOSS) * IDS_PER_LOSS + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_loss_has_its_own_ids_until_none_are_left() {
        assert_eq!([LeaderEpoch::NONE, LeaderEpoch(0), LeaderEpoch(300_000)].map(first_id), [1; 3]);
        let epochs =
            std::iter::successors(epoch_after_loss(LeaderEpoch(7)), |epoch| epoch_after_loss(epoch.next()));
        assert!(epochs.map(first_id).eq((1..=21).map(|losses| losses * IDS_PER_LOSS + 1)));
    }
}
