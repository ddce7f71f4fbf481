//! The incarnation id of a broker process, which encodes the broker epoch that the process found in its data
//! directory at startup.
//!
//! A broker persists its epoch before it is unfenced
//! ([`LifecycleInput::EpochPersisted`](super::LifecycleInput::EpochPersisted)). A process that started with an
//! epoch older than the current registration's is therefore an older process, and its registration request is a
//! delayed one.
//!
//! Earlier releases generate the entire id at random. They accept this release's ids like any other. Their own
//! ids encode no epoch, although one in 65,536 happens to start with the same prefix.

use crate::ids::BrokerEpoch;

/// The prefix of the incarnation ids that encode a broker epoch.
const MARK: [u8; 2] = *b"hw";

/// Builds the incarnation id of a process that found `persisted_epoch` in its data directory. Every process
/// must supply fresh `random` bytes (KIP-380).
pub fn incarnation(remembered: Option<BrokerEpoch>, drawn: [u8; 8]) -> [u8; 16] {
    // A broker epoch is a metadata log offset, which never needs more than 48 bits.
    let told = remembered.map_or(0, |epoch| epoch.0.saturating_add(1)).to_be_bytes();
    let mut name = [0; 16];
    name[..2].copy_from_slice(&MARK);
    name[2..8].copy_from_slice(&told[2..]);
    name[8..].copy_from_slice(&drawn);
    name
}

/// Returns the broker epoch that the process with this incarnation id found on disk at startup, or epoch −1 if
/// it found none. Returns `None` if the id does not encode an epoch.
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
        assert_eq!(remembered_by(&[7; 16]), None, "a random id from an earlier release");
    }
}
