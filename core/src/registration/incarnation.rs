//! The name of a broker's process, which shows how much its data directory knew when the process began.
//!
//! A registration is saved in the data directory before the broker is let in
//! ([`Input::Remembered`](super::Input::Remembered)). So a process that began with an older registration than the
//! present one is an older process, and its request comes late. The name has room for the epoch of that registration.
//! Earlier releases draw the whole name at random. They accept ours as such a name, and theirs say nothing here,
//! except for one in 65,536 that begins like ours.

use crate::ids::BrokerEpoch;

/// What names that tell something begin with.
const MARK: [u8; 2] = *b"hw";

/// The name of a process that finds `remembered` on its disk. `drawn` is drawn anew by every process (KIP-380).
pub fn incarnation(remembered: Option<BrokerEpoch>, drawn: [u8; 8]) -> [u8; 16] {
    // Epochs are offsets of the metadata log; 48 bits are more than it ever has.
    let told = remembered.map_or(0, |epoch| epoch.0.saturating_add(1)).to_be_bytes();
    let mut name = [0; 16];
    name[..2].copy_from_slice(&MARK);
    name[2..8].copy_from_slice(&told[2..]);
    name[8..].copy_from_slice(&drawn);
    name
}

/// The registration that a process of this name knew of when it began, −1 if none. `None` if the name does not tell.
pub(crate) fn remembered_by(incarnation: &[u8; 16]) -> Option<BrokerEpoch> {
    let [mark @ .., a, b, c, d, e, f] = incarnation.first_chunk::<8>()?;
    let told = i64::from_be_bytes([0, 0, *a, *b, *c, *d, *e, *f]);
    (*mark == MARK).then_some(BrokerEpoch(told - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_what_the_process_knew_when_it_began() {
        for remembered in [None, Some(BrokerEpoch(0)), Some(BrokerEpoch(7)), Some(BrokerEpoch((1 << 47) - 2))]
        {
            let name = incarnation(remembered, [9; 8]);
            assert_eq!(remembered_by(&name), Some(remembered.unwrap_or(BrokerEpoch(-1))));
            assert_eq!(name[8..], [9; 8]);
        }
        assert_eq!(remembered_by(&[7; 16]), None, "drawn by a release before");
    }
}
