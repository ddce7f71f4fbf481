//! Sends the requests that this node makes itself to the active controller.

use super::{Forwarder, InternalRequestError, RawRequest, Responder, ResponseCallback};
use crate::audit::{self, AuditActor};
use highwater_core::health::QuorumHealth;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::security::NODE;
use highwater_net_tcp::{ConnId, ConnInfo, RequestHeader};
use highwater_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
};
use highwater_protocol::{ApiKey, Request, decode_response};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The client on whose behalf a request is sent: its connection, principal and client id.
pub(crate) type Requester<'a> = (&'a ConnInfo, &'a str, Option<Arc<str>>);

/// Returns the connection of a request that no client has caused.
pub(super) fn local_connection() -> ConnInfo {
    ConnInfo { id: ConnId(0), peer: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), listener: Arc::from("") }
}

impl Forwarder {
    /// Queries the active controller for the state of the voters. Returns `None` if no controller responds within the
    /// timeout of DescribeQuorum.
    pub(crate) async fn query_quorum_health(&self) -> Option<QuorumHealth> {
        let partitions = vec![DescribeQuorumRequestPartitionData { partition_index: 0 }];
        let topics =
            vec![DescribeQuorumRequestTopicData { topic_name: METADATA_TOPIC.to_owned(), partitions }];
        let (sender, receiver) = oneshot::channel();
        self.send_request(
            &(&local_connection(), NODE, None),
            &DescribeQuorumRequest { topics },
            |response| {
                // The caller may have stopped waiting.
                let _ = sender.send(response);
            },
        );
        let response = receiver.await.ok()?.ok()?;
        QuorumHealth::from_response(response.topics.first()?.partitions.first()?)
    }

    /// Forwards `request` to the active controller, as soon as there is one, and calls `on_response` with the
    /// result.
    pub(super) fn send_request<R: Request>(
        &self,
        (conn, principal, client_id): &Requester<'_>,
        request: &R,
        on_response: impl FnOnce(Result<R::Response, InternalRequestError>) + Send + 'static,
    ) {
        let (api_version, client_id) = (R::VERSIONS.max, client_id.clone());
        let header = RequestHeader { api_key: R::KEY.code(), api_version, correlation_id: 0, client_id };
        let body = match request.to_bytes(api_version) {
            Ok(body) => body,
            Err(error) => return on_response(Err(InternalRequestError::Rejected(error.to_string().into()))),
        };
        let callback = ResponseCallback::new(move |result| {
            on_response(result.and_then(|frame| match decode_response::<R>(&frame, api_version) {
                Ok((_, response)) => Ok(response),
                Err(error) => Err(InternalRequestError::Rejected(error.to_string().into())),
            }));
        });
        let raw = RawRequest { header, body };
        let mut responder = Responder::to_node(callback, &raw.header);
        if R::KEY == ApiKey::CreateTopics {
            let actor = AuditActor::for_client((*principal).into(), conn, &raw.header);
            responder =
                responder.with_audit(audit::ConnectionAuditState::start_auto_create_line(actor, &raw));
        }
        self.forward(conn, principal, &raw, responder);
    }
}
