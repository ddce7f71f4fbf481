//! Distinguishes a restart from a second process with a node's id, which runs on a copied or an empty data directory.
//!
//! Both present the node's id with a new incarnation. The connected process, the *holder*,
//! keeps the id until its connections end, so no frame of the *challenger* reaches the quorum or the controller.
//! The receiver meanwhile probes the holder:
//!
//! | the holder | the challenger |
//! | --- | --- |
//! | has exited, so its host resets the connections | is admitted at its next attempt |
//! | is silent | is admitted when the connections time out |
//! | responds | is rejected as a duplicate, and stops if [`must_yield`] says so |

use super::{HandshakeRejection, PeerAddress, PeerIdentity};
use crate::guard;
use crate::sorted::SortedMap;
use crate::time::Instant;
use std::time::Duration;

/// How long a challenger must keep calling to count as running. The hellos of a process that has exited may
/// still arrive after its successor has connected.
const CHALLENGE_TIME_MIN: Duration = Duration::from_millis(100);

/// A holder of an older release ignores probes. It counts as running once its connection has outlived the idle
/// timeout by far.
const UNANSWERED_TIME_MAX: Duration = Duration::from_secs(10);

/// How long after its first dial a process may still be stopped as a duplicate.
const YIELD_PERIOD: Duration = Duration::from_secs(60);

const CHALLENGERS_MAX: usize = 8;

/// The processes that claim the id of one connected peer; see the [module](self).
#[derive(Debug, Default)]
pub struct IdChallenges {
    holder: Option<PeerIdentity>,
    by_incarnation: SortedMap<[u8; 16], Challenge>,
}

#[derive(Debug)]
struct Challenge {
    started_at: Instant,
    reply: Option<ProbeReply>,
}

#[derive(Clone, Copy, Debug)]
struct ProbeReply {
    received_at: Instant,
    holder_uptime: Duration,
}

impl IdChallenges {
    /// Decides whether `caller` may connect while `holder` is connected under the same node id.
    ///
    /// # Errors
    /// [`HandshakeRejection::Busy`] means that the holder may have exited, and that the transport must probe it.
    /// Any other rejection means that both processes run.
    pub fn admit(
        &mut self,
        now: Instant,
        holder: &PeerIdentity,
        caller: &PeerIdentity,
    ) -> Result<(), HandshakeRejection> {
        if guard!(PeerSingleProcess, holder.incarnation == caller.incarnation) {
            return Ok(());
        }
        let is_new_holder = self.holder.replace(*holder) != Some(*holder);
        if is_new_holder || self.by_incarnation.len() > CHALLENGERS_MAX {
            self.by_incarnation.clear();
        }
        let challenge = self
            .by_incarnation
            .entry(caller.incarnation)
            .or_insert(Challenge { started_at: now, reply: None });
        let duration = now.since(challenge.started_at);
        Err(match challenge.reply {
            Some(reply) if duration >= CHALLENGE_TIME_MIN => HandshakeRejection::DuplicateProcess {
                holder_uptime: reply.holder_uptime.saturating_add(now.since(reply.received_at)),
            },
            None if duration >= UNANSWERED_TIME_MAX => {
                HandshakeRejection::IdInUse { id: holder.id, directory_id: holder.directory_id }
            }
            _ => HandshakeRejection::Busy,
        })
    }

    /// Records that `from` has responded to the probe about `challenger`, and so has outlived that process's
    /// start.
    pub fn record_reply(
        &mut self,
        now: Instant,
        from: &PeerIdentity,
        challenger: [u8; 16],
        uptime: Duration,
    ) {
        if self.holder == Some(*from)
            && let Some(challenge) = self.by_incarnation.get_mut(&challenger)
        {
            challenge.reply = Some(ProbeReply { received_at: now, holder_uptime: uptime });
        }
    }
}

/// Decides which process may take a node id that has no holder.
///
/// A process at a new address may have moved, or may run on a copy of the disk. It waits until the node's known
/// addresses have been dialed in vain, so that an original which still runs there becomes the holder.
#[derive(Debug, Default)]
pub struct AddressCheck {
    last_admitted: Option<PeerIdentity>,
    /// The addresses at which the latest dial since the last admission did not find the node.
    vacant: Vec<PeerAddress>,
}

impl AddressCheck {
    /// Whether `caller`, which listens at `address`, must wait for a dial to one of the `known` addresses.
    pub fn must_wait(
        &self,
        caller: &PeerIdentity,
        address: Option<&PeerAddress>,
        known: &[PeerAddress],
    ) -> bool {
        self.last_admitted != Some(*caller)
            && !address.is_some_and(|address| known.contains(address))
            && !known.iter().all(|address| self.vacant.contains(address))
    }

    /// Records a failed dial. `is_vacant` is false if the node responded at `address`.
    pub fn record_failed_dial(&mut self, address: &PeerAddress, is_vacant: bool) {
        self.vacant.retain(|vacant| vacant != address);
        if is_vacant {
            self.vacant.push(address.clone());
        }
    }

    /// Records that `process` has connected, which outdates the earlier dials.
    pub fn record_admission(&mut self, process: PeerIdentity) {
        self.last_admitted = Some(process);
        self.vacant.clear();
    }
}

/// Whether a caller at `caller_address` ends the connections of the holder of its id, which have `holder_addresses`.
///
/// A node that has really moved gets its new address into the metadata within moments. A holder that remains at an
/// address that is not `known` is a copy that took the id while the original was restarting.
pub fn must_displace(
    caller_address: &PeerAddress,
    holder_addresses: &[Option<&PeerAddress>],
    known: &[PeerAddress],
) -> bool {
    let is_unknown = |address: &Option<&PeerAddress>| address.is_some_and(|address| !known.contains(address));
    known.contains(caller_address) && !holder_addresses.is_empty() && holder_addresses.iter().all(is_unknown)
}

/// Whether a process that was rejected as a duplicate must stop.
///
/// A peer that has just restarted may have admitted the copy first, so the older process never stops. Neither
/// does a process that has been dialing for a minute, because it may have acknowledged records by then.
pub fn must_yield(uptime: Duration, since_first_dial: Duration, holder_uptime: Duration) -> bool {
    uptime < holder_uptime && since_first_dial < YIELD_PERIOD
}
