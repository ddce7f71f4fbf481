//! Before a node founds a cluster, listens for the calls of a cluster in which it has lost its disk.
//!
//! This applies to a sole founder and to an initial voter, if it has no metadata and its peer port is fixed.

use super::advice::StartFailure;
use highwater_broker::node::{NodeSetup, Platform};
use highwater_broker::start::founder::Founder;
use highwater_operations::CliError;
use highwater_platform::PeerListener;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallOutcome {
    /// The node founds no cluster, or no other node can know its port. It has not waited.
    NotApplicable,
    Joining,
    NotCalledYet,
    /// No cluster has called. The node founds one with other voters, so it does not yield to a later call.
    FoundingJointly,
}

/// Changes `setup` so that the node joins the cluster that calls it, if one does.
pub(super) async fn join_calling_cluster(
    listener: &PeerListener,
    pending_max: usize,
    setup: &mut NodeSetup,
    platform: &mut Platform,
) -> Result<CallOutcome, CliError> {
    let Some(founder) = Founder::detect(setup, &*platform.disk) else {
        return Ok(CallOutcome::NotApplicable);
    };
    let is_at_known_port = match &mut platform.move_door {
        None => true,
        // If this fails, the start tries again and reports the error.
        Some(rebind) => {
            let own = setup.initial_controllers.iter().find(|voter| voter.id == setup.node_id);
            own.is_some_and(|own| rebind(&own.address()).is_ok())
        }
    };
    if !is_at_known_port {
        return Ok(CallOutcome::NotApplicable);
    }
    let Some(call) = listener.listen_for_cluster(&founder, pending_max).await else {
        return Ok(if founder.is_only_voter() {
            CallOutcome::NotCalledYet
        } else {
            CallOutcome::FoundingJointly
        });
    };
    founder.join(&call, setup).map_err(|error| CliError::new(StartFailure(error)))?;
    Ok(CallOutcome::Joining)
}
