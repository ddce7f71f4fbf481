//! Serves the operations that report the cluster's risks and a node's findings.

use super::{ControlResponder, ServeOperation};
use crate::api::authorization::{BrokerAccess, ClusterAccess};
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use highwater_core::health::{
    AssessRisks, Assessment, DescribeControllerHealth, DescribeNodeHealth, NodeHealth, QuorumHealth, assess,
};
use highwater_protocol::ErrorCode;

/// The maximum number of voters in a request. The assessment's cost is quadratic in it.
const VOTERS_MAX: usize = 256;

impl ServeOperation for AssessRisks {
    fn serve(self, broker: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        let Self { quorum } = self;
        if quorum.voters.len().max(quorum.missing_voters.len()) > VOTERS_MAX {
            return responder
                .fail(ErrorCode::InvalidRequest, format!("the request lists more than {VOTERS_MAX} voters"));
        }
        if cluster.controller().staleness().is_some() {
            let message = format!("node {} has no current metadata", broker.id());
            return responder.fail(ErrorCode::BrokerNotAvailable, message);
        }
        broker.pattern_workers().submit(AssessmentTask {
            broker: broker.clone(),
            quorum,
            responder,
            result: None,
        });
    }
}

/// Runs the assessment on a worker, because it visits every partition.
struct AssessmentTask {
    broker: BrokerAccess,
    quorum: QuorumHealth,
    responder: ControlResponder<AssessRisks>,
    result: Option<Assessment>,
}

impl TimeSlicedTask for AssessmentTask {
    fn step(&mut self) -> bool {
        let mut assessment = assess(&self.broker.metadata().image(), &self.quorum);
        assessment.retain_topic_names(|topic| self.broker.can_describe_topic(topic));
        self.result = Some(assessment);
        false
    }

    fn is_awaited(&self) -> bool {
        !self.responder.responder.is_closed()
    }

    fn finish(self, _: Result<(), TaskAborted>) {
        match self.result {
            Some(assessment) => self.responder.send(&assessment),
            None => self.responder.fail(ErrorCode::RequestTimedOut, "the node is busy: try again".to_owned()),
        }
    }
}

impl ServeOperation for DescribeNodeHealth {
    fn serve(self, broker: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        responder.send(&node_health(broker, cluster));
    }
}

impl ServeOperation for DescribeControllerHealth {
    fn serve(self, broker: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        responder.send(&node_health(broker, cluster));
    }
}

fn node_health(broker: &BrokerAccess, cluster: ClusterAccess<'_>) -> NodeHealth {
    NodeHealth {
        node: broker.id(),
        cluster_id: cluster.metadata().image().cluster_id().map(str::to_owned),
        findings: cluster.health_findings(),
    }
}
