//! Serves the operations that report the cluster's risks and a node's findings.

use super::{ControlResponder, ServeOperation};
use crate::api::authorization::{BrokerAccess, ClusterAccess};
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use highwater_core::cluster_control::ControlOperation;
use highwater_core::health::{
    AssessRisks, CountHiddenReplicas, DescribeControllerHealth, DescribeNodeHealth, NodeHealth, assess,
    count_hidden_replicas,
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
        respond_from_worker(broker, responder, move |broker| {
            let mut assessment = assess(&broker.metadata().image(), &quorum);
            assessment.retain_topic_names(|topic| broker.can_describe_topic(topic));
            assessment
        });
    }
}

impl ServeOperation for CountHiddenReplicas {
    fn serve(self, broker: &BrokerAccess, _: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        respond_from_worker(broker, responder, |broker| {
            count_hidden_replicas(&broker.metadata().image(), |topic| broker.can_describe_topic(topic))
        });
    }
}

/// Runs `scan` on a worker, because it may visit every partition, and responds with its result.
fn respond_from_worker<O: ControlOperation<Output: Send> + 'static>(
    broker: &BrokerAccess,
    responder: ControlResponder<O>,
    scan: impl Fn(&BrokerAccess) -> O::Output + Send + 'static,
) {
    let access = broker.clone();
    broker.pattern_workers().submit(ScanTask {
        scan: Box::new(move || scan(&access)),
        responder,
        result: None,
    });
}

struct ScanTask<O: ControlOperation> {
    scan: Box<dyn Fn() -> O::Output + Send>,
    responder: ControlResponder<O>,
    result: Option<O::Output>,
}

impl<O: ControlOperation<Output: Send> + 'static> TimeSlicedTask for ScanTask<O> {
    fn step(&mut self) -> bool {
        self.result = Some((self.scan)());
        false
    }

    fn is_awaited(&self) -> bool {
        !self.responder.responder.is_closed()
    }

    fn finish(self, _: Result<(), TaskAborted>) {
        match self.result {
            Some(output) => self.responder.send(&output),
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
        gauges: Some(cluster.health_gauges()),
    }
}
