//! Liveness oracles, which check that the cluster recovers after the faults have ended.

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Replica, ReplicaRole};

/// The maximum number of controller elections that the quorum may need to stabilise after the faults end.
const ELECTIONS_MAX: i32 = 3;

/// L1: checks that exactly one node is the active controller and that all nodes agree on its id. `active`
/// counts the active controllers; `known_controllers` holds the controller id that each node knows, if any.
pub fn check_one_active_controller(
    active: usize,
    known_controllers: &[Option<BrokerId>],
) -> Result<(), String> {
    if active == 1 && known_controllers.windows(2).all(|pair| pair[0] == pair[1]) {
        return Ok(());
    }
    Err(format!(
        "{active} nodes are the active controller, and the nodes report these controllers: {known_controllers:?}"
    ))
}

/// L1: checks that the recovered quorum stops holding elections: its epoch may rise by at most `ELECTIONS_MAX`.
pub fn check_election_count(epoch_before: i32, epoch: i32) -> Result<(), String> {
    if epoch > epoch_before + ELECTIONS_MAX {
        return Err(format!("a healed quorum went from epoch {epoch_before} to {epoch}"));
    }
    Ok(())
}

/// L2: checks that every follower has fetched from the leader `replica` in the current leader epoch. Passes if
/// `replica` is not the leader. The ISR alone would not reveal the problem: a silent follower still counts as
/// in sync for a while. It then leaves the ISR, and never rejoins if the partition receives no writes.
pub fn check_all_followers_fetched(name: &str, replica: &Replica) -> Result<(), String> {
    let ReplicaRole::Leader(leader) = replica.role() else { return Ok(()) };
    match leader.followers_without_fetch().next() {
        Some(follower) => {
            let epoch = leader.leader_epoch;
            Err(format!("{name}: its leader of epoch {epoch} has had no contact with follower {follower}"))
        }
        None => Ok(()),
    }
}

/// L5: checks that every partition reassignment has completed or was cancelled.
pub fn check_no_reassignments(image: &MetadataImage) -> Result<(), String> {
    for topic in image.topics() {
        for (partition, state) in topic.partitions.iter() {
            if !state.adding.is_empty() || !state.removing.is_empty() {
                return Err(format!("{} {partition} is still being reassigned: {state:?}", topic.name));
            }
        }
    }
    Ok(())
}

/// O43: checks that no request leaked after all clients have disconnected. `waiting`, the number of pending
/// requests, must be 0. `watching`, the number of registrations for new records, must not exceed
/// `watching_max`, which allows for followers and cached fetch sessions.
pub fn check_no_waiters(
    subject: &str,
    waiting: usize,
    watching: usize,
    watching_max: usize,
) -> Result<(), String> {
    if waiting > 0 || watching > watching_max {
        return Err(format!(
            "{subject}: {waiting} waiters and {watching} watches remain; {watching_max} watches are allowed"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_missing_or_unknown_controller_is_detected() {
        let one = Some(BrokerId(1));
        assert!(check_one_active_controller(1, &[one, one, one]).is_ok());
        assert!(check_one_active_controller(1, &[one, one, None]).is_err());
        assert!(check_one_active_controller(0, &[one, one, one]).is_err());
        assert!(check_one_active_controller(2, &[one, one, one]).is_err());
        assert!(check_election_count(4, 7).is_ok());
        assert!(check_election_count(4, 8).is_err());
    }

    #[test]
    fn leaked_waiters_and_watches_are_detected() {
        assert!(check_no_waiters("orders 0", 0, 2, 2).is_ok());
        assert!(check_no_waiters("orders 0", 1, 0, 2).is_err());
        assert!(check_no_waiters("orders 0", 0, 3, 2).is_err());
    }
}
