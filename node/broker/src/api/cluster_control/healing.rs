//! Serves the status of healing.

use super::{ControlResponder, ServeOperation};
use crate::api::authorization::{BrokerAccess, ClusterAccess};
use highwater_core::healing::{DescribeHealing, HealingStatus};
use highwater_protocol::ErrorCode;

impl ServeOperation for DescribeHealing {
    fn serve(self, broker: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        if let Some(id) = self.without
            && cluster.metadata().image().broker(id).is_none()
        {
            let message = format!(
                "node {id} is not a registered broker; `highwater cluster nodes` lists them. A dedicated \
                 controller has no replicas to recreate"
            );
            return responder.fail(ErrorCode::BrokerIdNotRegistered, message);
        }
        let broker = broker.clone();
        let respond = move |status: Option<HealingStatus>| {
            let Some(mut status) = status else { return responder.not_controller() };
            status.moves.retain(|listed| broker.can_describe_topic(&listed.topic));
            responder.send(&status);
        };
        cluster.healing().request_status(self.without, Box::new(respond));
    }
}
