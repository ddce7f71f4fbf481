//! The handler for ClusterControl, Highwater's own request for operations that Kafka's protocol lacks.
//!
//! This module decodes, routes and authorizes an operation. Each submodule implements [`ServeOperation`] for
//! one family of operations, and [`OPERATIONS`] lists them all.

mod elections;
mod healing;
mod health;
mod strays;
mod voters;

use super::authorization::Operation::{Alter, Describe};
use super::authorization::{BrokerAccess, ClusterAccess, missing_permission_message};
use super::{RequestCall, Responder};
use highwater_core::cluster_control::{self, ControlOperation, ControlTarget};
use highwater_core::health::{
    AssessRisks, CountHiddenReplicas, DescribeControllerHealth, DescribeNodeHealth,
};
use highwater_core::metadata::strays::{AdoptStrays, DeleteStrays, ListStrays, PrepareAdoption};
use highwater_net_tcp::ApiRange;
use highwater_protocol::messages::{ApiVersion, ClusterControlRequest, ClusterControlResponse};
use highwater_protocol::{ErrorCode, Message};
use serde_json::{Value, json};
use std::marker::PhantomData;
use std::time::Duration;

const KEY: i16 = ClusterControlRequest::KEY;
const VERSION: i16 = ClusterControlRequest::VERSION;

/// The maximum size of an operation's arguments, which the broker decodes before it authorizes the client.
const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// The versions of ClusterControl that the broker accepts.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The ApiVersions entry for ClusterControl. Only Highwater's own clients receive it.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// All operations that this release serves.
const OPERATIONS: &[OperationEntry] = &[
    OperationEntry::of::<AssessRisks>(),
    OperationEntry::of::<CountHiddenReplicas>(),
    OperationEntry::of::<DescribeControllerHealth>(),
    OperationEntry::of::<DescribeNodeHealth>(),
    OperationEntry::of::<highwater_core::healing::DescribeHealing>(),
    OperationEntry::of::<highwater_core::metadata::PreviewElections>(),
    OperationEntry::of::<highwater_core::voters::AlterMembership>(),
    OperationEntry::of::<highwater_core::voters::IsVoteMoving>(),
    OperationEntry::of::<highwater_core::voters::DescribeDepartures>(),
    OperationEntry::of::<ListStrays>(),
    OperationEntry::of::<DeleteStrays>(),
    OperationEntry::of::<PrepareAdoption>(),
    OperationEntry::of::<AdoptStrays>(),
];

/// Executes an operation on the node that its [`ControlOperation::TARGET`] names.
trait ServeOperation: ControlOperation {
    /// Runs on the connection's task, and so must not block. The client has the required permission on the
    /// cluster; `broker` checks any further permissions, such as those on topics.
    fn serve(self, broker: &BrokerAccess, cluster: ClusterAccess<'_>, responder: ControlResponder<Self>);
}

/// The type-erased functions of one operation.
struct OperationEntry {
    name: &'static str,
    dispatch: fn(RequestCall<'_>, &[u8]),
    describe_change: fn(&[u8]) -> Option<Value>,
}

impl OperationEntry {
    const fn of<O: ServeOperation>() -> Self {
        Self { name: O::NAME, dispatch: dispatch::<O>, describe_change: describe_arguments::<O> }
    }

    fn find(name: &str) -> Option<&'static Self> {
        OPERATIONS.iter().find(|entry| entry.name == name)
    }
}

/// Sends the response to an operation of type `O`.
struct ControlResponder<O> {
    responder: Responder,
    operation: PhantomData<fn(O)>,
}

impl<O: ControlOperation> ControlResponder<O> {
    fn send(self, output: &O::Output) {
        let result = cluster_control::encode(output);
        send_response(self.responder, &ClusterControlResponse { error_code: ErrorCode::None, result });
    }

    fn fail(self, error_code: ErrorCode, message: String) {
        send_error(self.responder, error_code, message);
    }

    /// Reports that this node has stopped being the active controller, so that the request is retried.
    fn not_controller(self) {
        self.responder.not_controller();
    }
}

pub(super) fn handle(call: RequestCall<'_>) {
    let request = match ClusterControlRequest::from_bytes(&call.raw.body, VERSION) {
        Ok(request) => request,
        Err(error) => return call.responder.reject(format!("ClusterControl: {error}")),
    };
    let Some(entry) = OperationEntry::find(&request.operation) else {
        let message = "this node does not know the operation: run the command of the node's release";
        return send_error(call.responder, ErrorCode::UnsupportedVersion, message.to_owned());
    };
    (entry.dispatch)(call, &request.arguments);
}

/// Returns the audit log's JSON for a request, or `None` if the request cannot change anything. A node neither
/// executes nor forwards an operation that it cannot decode.
pub(super) fn describe_change(body: &bytes::Bytes) -> Option<Value> {
    let request = ClusterControlRequest::from_bytes(body, VERSION).ok()?;
    (OperationEntry::find(&request.operation)?.describe_change)(&request.arguments)
}

fn describe_arguments<O: ControlOperation>(arguments: &[u8]) -> Option<Value> {
    let operation = decode_arguments::<O>(arguments).filter(|operation| !operation.is_read_only())?;
    Some(json!({ "operation": O::NAME, "arguments": serde_json::to_value(&operation).ok() }))
}

fn decode_arguments<O: ControlOperation>(arguments: &[u8]) -> Option<O> {
    if arguments.len() > ARGUMENT_BYTES_MAX { None } else { cluster_control::decode(arguments) }
}

fn dispatch<O: ServeOperation>(call: RequestCall<'_>, arguments: &[u8]) {
    let Some(operation) = decode_arguments::<O>(arguments) else {
        let message =
            format!("the arguments of {} are malformed or exceed {ARGUMENT_BYTES_MAX} bytes", O::NAME);
        return send_error(call.responder, ErrorCode::InvalidRequest, message);
    };
    let Some(call) = route(call, O::TARGET) else { return };
    let permission = if operation.is_read_only() { Describe } else { Alter };
    let responder = ControlResponder::<O> { responder: call.responder, operation: PhantomData };
    match call.broker.cluster(permission) {
        Ok(cluster) => operation.serve(call.broker, cluster, responder),
        Err(code) => responder.fail(code, missing_permission_message(permission, "the cluster")),
    }
}

/// Returns the call if this node executes it, and otherwise forwards or rejects it.
fn route(call: RequestCall<'_>, target: ControlTarget) -> Option<RequestCall<'_>> {
    if target == ControlTarget::Receiver {
        return Some(call);
    }
    if !call.broker.metadata().image().supports_redundancy() {
        let message = "the operation needs highwater.metadata.version=8: upgrade all nodes, and then run \
                       `highwater cluster features upgrade`";
        send_error(call.responder, ErrorCode::UnsupportedVersion, message.to_owned());
        return None;
    }
    call.forward_unless_active_controller()
}

fn send_error(responder: Responder, error_code: ErrorCode, message: String) {
    send_response(responder, &ClusterControlResponse { error_code, result: message.into() });
}

fn send_response(responder: Responder, response: &ClusterControlResponse) {
    let frame = response.frame(responder.header().correlation_id);
    responder.send_frame(frame, Duration::ZERO);
}
