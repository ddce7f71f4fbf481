//! Liveness oracles, which check that the cluster recovers after the faults have ended.

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Replica, Role};

/// The maximum number of controller elections that the quorum may need to stabilise after the faults end.
const ELECTIONS_MAX: i32 = 3;

/// L1: checks that exactly one node is the active controller and that all nodes agree on its id. `active`
/// counts the active controllers; `known_controllers` has each node's view.
pub fn one_active_controller(active: usize, known: &[Option<BrokerId>]) -> Result<(), String> {
    if active == 1 && known.windows(2).all(|pair| pair[0] == pair[1]) {
        return Ok(());
    }
    Err(format!("{active} nodes are the active controller, and the nodes report these controllers: {known:?}"))
}

/// L1: checks that the recovered quorum stops holding elections: its epoch may rise by at most `ELECTIONS_MAX`.
pub fn few_elections(epoch_before: i32, epoch: i32) -> Result<(), String> {
    if epoch > epoch_before + ELECTIONS_MAX {
        return Err(format!("a healed quorum went from epoch {epoch_before} to {epoch}"));
    }
    Ok(())
}

/// L2: checks that every follower has contacted the leader in the current leader epoch. A silent follower still
/// counts as in sync for a while. It then leaves the ISR, and never rejoins if the partition receives no
/// writes.
pub fn leader_has_heard_of_all(name: &str, replica: &Replica) -> Result<(), String> {
    let Role::Leader(leader) = replica.role() else { return Ok(()) };
    match leader.unheard().next() {
        Some(silent) => {
            let epoch = leader.leader_epoch;
            Err(format!("{name}: its leader of epoch {epoch} has had no contact with follower {silent}"))
        }
        None => Ok(()),
    }
}

/// L5: checks that every partition reassignment has completed or was cancelled.
pub fn nothing_is_moving(image: &MetadataImage) -> Result<(), String> {
    for topic in image.topics() {
        for (partition, state) in topic.partitions.iter() {
            if !state.adding.is_empty() || !state.removing.is_empty() {
                return Err(format!("{} {partition} is still being reassigned: {state:?}", topic.name));
            }
        }
    }
    Ok(())
}

/// O43: checks that, after all clients have disconnected, no request is still waiting and at most
/// `watching_max` watches remain (those of followers and cached fetch sessions).
pub fn nobody_waits(what: &str, waiting: usize, watching: usize, watching_max: usize) -> Result<(), String> {
    if waiting > 0 || watching > watching_max {
        return Err(format!("{what}: {waiting} waiters and {watching} watches remain; {watching_max} watches are allowed"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_controllers_none_and_one_that_is_not_known_are_noticed() {
        let one = Some(BrokerId(1));
        assert!(one_active_controller(1, &[one, one, one]).is_ok());
        assert!(one_active_controller(1, &[one, one, None]).is_err());
        assert!(one_active_controller(0, &[one, one, one]).is_err());
        assert!(one_active_controller(2, &[one, one, one]).is_err());
        assert!(few_elections(4, 7).is_ok());
        assert!(few_elections(4, 8).is_err());
    }

    #[test]
    fn whoever_still_waits_is_noticed() {
        assert!(nobody_waits("orders 0", 0, 2, 2).is_ok());
        assert!(nobody_waits("orders 0", 1, 0, 2).is_err());
        assert!(nobody_waits("orders 0", 0, 3, 2).is_err());
    }
}
