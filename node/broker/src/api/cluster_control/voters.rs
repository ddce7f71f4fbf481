//! Serves the operations of `highwater cluster add-voter`, `remove-voter`, `decommission` and `undrain`.

use super::{ControlResponder, ServeOperation};
use crate::api::authorization::{BrokerAccess, ClusterAccess};
use crate::controller::NotController;
use highwater_core::voters::{AlterMembership, DescribeDepartures, IsVoteMoving};

impl ServeOperation for AlterMembership {
    fn serve(self, _: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        let voters = cluster.controller().voters();
        cluster.controller().submit_for_client(
            |controller| self.plan(controller.latest(), &voters),
            move |outcome| match outcome {
                Ok(is_known) => responder.send(&is_known),
                Err(NotController) => responder.not_controller(),
            },
        );
    }
}

impl ServeOperation for IsVoteMoving {
    fn serve(self, _: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        match cluster.controller().is_vote_moving(self.node) {
            Some(is_moving) => responder.send(&is_moving),
            None => responder.not_controller(),
        }
    }
}

impl ServeOperation for DescribeDepartures {
    fn serve(self, _: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        match cluster.controller().departures() {
            Some(departures) => responder.send(&departures),
            None => responder.not_controller(),
        }
    }
}
