//! Restores the voting right of a quorum voter whose disk was replaced, without operator action.
//!
//! ```text
//!  new disk caught up, old silent ─▶ mark restore pending ─▶ remove old ─▶ add new ─▶ clear the mark
//! ```
//!
//! The voter set changes by one voter at a time. Swapping the disks in a single record would allow two
//! majorities without a common voter if the old disk returned. The pending restore is recorded in the metadata,
//! so a new leader can complete it.
//!
//! The active controller checks for the next step whenever a replica fetches. This needs no timer, and adds
//! only one lookup to a voter's fetch.

use super::supervisor::VoterStep;
use crate::config::ConfigMap;
use crate::metadata::MetadataImage;
use crate::metadata::voting::{clear_pending_voter_record, pending_voter_record};
use crate::quorum::{Quorum, QuorumRole, ReplicaKey};
use crate::time::Instant;
use std::time::Duration;

/// The minimum time for which a voter's replica on a replaced disk must not have fetched before it is removed
/// from the voter set.
const OLD_DISK_SILENCE_MIN: Duration = Duration::from_secs(3);

/// How recently a node's replica on a replacement disk must have been caught up with the quorum leader's log
/// for the node to become a voter again.
const CAUGHT_UP_AGE_MAX: Duration = Duration::from_secs(1);

/// Returns the active controller's next step to make a node whose disk was replaced a quorum voter again.
/// `from` is the node's replica, which has just fetched. Returns `None` if no step is needed or possible now.
/// `image` must include all records that the leader has appended.
pub(super) fn next_step(
    quorum: &Quorum,
    image: &MetadataImage,
    from: ReplicaKey,
    now: Instant,
) -> Option<VoterStep> {
    let QuorumRole::Leader(leader) = quorum.role() else { return None };
    let is_restore_pending = image.is_pending_voter(from.id);
    if quorum.voters().contains(from) {
        return is_restore_pending.then(|| VoterStep::AppendRecord(clear_pending_voter_record(from.id)));
    }
    let listed_voter = quorum.voters().get(from.id);
    if listed_voter.is_none() && !is_restore_pending {
        return None;
    }
    let registration = image.broker(from.id);
    // A controller-only node has no broker registration.
    let may_vote = registration.is_none_or(|broker| broker.is_active() && broker.can_vote());
    let caught_up_at = quorum.replica_status(from, now).caught_up_at;
    let is_caught_up = caught_up_at.is_some_and(|at| now < at + CAUGHT_UP_AGE_MAX);
    if !may_vote || !is_caught_up {
        return None;
    }
    let Some(listed_voter) = listed_voter else { return Some(VoterStep::add(image, from)) };
    let old = ReplicaKey { id: from.id, directory_id: listed_voter.directory_id };
    let old_fetched_at = quorum.replica_status(old, now).fetched_at.unwrap_or(leader.elected_at);
    let mut silence_min = OLD_DISK_SILENCE_MIN;
    if registration.is_some_and(|broker| broker.directory_id != from.directory_id.0) {
        // The registration may belong to the lost disk, whose replicas count as in sync until its session
        // expires. Until then, only the missing voter shows that the node has not recovered.
        let session_ms = image.broker_config(from.id, &ConfigMap::new()).broker_session_timeout_ms;
        silence_min += Duration::from_millis(u64::try_from(session_ms).unwrap_or(0));
    }
    if now < old_fetched_at + silence_min {
        return None;
    }
    Some(if is_restore_pending {
        VoterStep::RemoveVoter(old)
    } else {
        VoterStep::AppendRecord(pending_voter_record(from.id))
    })
}
