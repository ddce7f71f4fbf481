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
const INCARNATION_PREFIX: [u8; 2] = *b"hw";

/// Builds the incarnation id, which identifies one run of a broker process to the controller (KIP-380). Every
/// process must supply fresh `random` bytes.
///
/// The id encodes `persisted_epoch`, the broker epoch that the process found in its data directory. This lets
/// the controller recognise a delayed registration request from an older process.
pub fn incarnation(persisted_epoch: Option<BrokerEpoch>, random: [u8; 8]) -> [u8; 16] {
    // A broker epoch is a metadata log offset, which never needs more than 48 bits.
    let encoded_epoch = persisted_epoch.map_or(0, |epoch| epoch.0.saturating_add(1)).to_be_bytes();
    let mut id = [0; 16];
    id[..2].copy_from_slice(&INCARNATION_PREFIX);
    id[2..8].copy_from_slice(&encoded_epoch[2..]);
    id[8..].copy_from_slice(&random);
    id
}

/// Returns the broker epoch that the process with this incarnation id found on disk at startup, or epoch −1 if
/// it found none. Returns `None` if the id does not encode an epoch.
pub(crate) fn persisted_epoch_of(incarnation: &[u8; 16]) -> Option<BrokerEpoch> {
    let [prefix @ .., a, b, c, d, e, f] = incarnation.first_chunk::<8>()?;
    let encoded_epoch = i64::from_be_bytes([0, 0, *a, *b, *c, *d, *e, *f]);
    (*prefix == INCARNATION_PREFIX).then_some(BrokerEpoch(encoded_epoch - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incarnation_id_encodes_the_epoch_persisted_at_startup() {
        for persisted_epoch in
            [None, Some(BrokerEpoch(0)), Some(BrokerEpoch(7)), Some(BrokerEpoch((1 << 47) - 2))]
        {
            let id = incarnation(persisted_epoch, [9; 8]);
            assert_eq!(persisted_epoch_of(&id), Some(persisted_epoch.unwrap_or(BrokerEpoch(-1))));
            assert_eq!(id[8..], [9; 8]);
        }
        assert_eq!(persisted_epoch_of(&[7; 16]), None, "a random id from an earlier release");
    }
}
