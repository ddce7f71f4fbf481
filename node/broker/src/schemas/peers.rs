//! Forwards schema registry calls to other nodes, and serves the calls that other nodes forward to this one.

use super::{AttemptFailure, SchemaCall, SchemaRegistryService};
use crate::peers::{FrameHandler, LinkWatcher, appended_field};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use highwater_core::transport::{
    ClockReading, Frame, FrameKind, LinkEvent, PeerIdentity, RemoteDeadline, TrafficClass,
};
use highwater_registry::{RegistryRequest, RegistryResponse};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;

/// The frame version of forwarded schema registry requests and their replies. It is the only version that this
/// node writes and reads.
const VERSION: u8 = 0;
/// How often a node that has forwarded a schema registry request checks whether the receiver still serves the
/// registry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The frame header of a forwarded schema registry call; the call's body is the payload. An
/// `Option<RemoteDeadline>` follows these fields, except in frames from older releases. Only writes have a deadline.
#[derive(Debug, Serialize, Deserialize)]
struct ForwardedCallHeader {
    correlation: u64,
    method: String,
    target: String,
    /// The client's principal. The receiver trusts the forwarding node to have authenticated it.
    principal: String,
    host: IpAddr,
    /// How long the forwarding node waits for the reply, in milliseconds.
    timeout_ms: u32,
}

/// The frame header of the reply to a forwarded call; the response's body is the payload. An
/// `Option<ClockReading>` follows these fields, except in frames from older releases.
#[derive(Debug, Serialize, Deserialize)]
struct ForwardedReplyHeader {
    correlation: u64,
    /// The result of the forwarded schema registry request, or the reason why there is no response. `Ok` holds
    /// the HTTP status and, if the response may be cached, the topic whose ACLs protect it
    /// ([`RegistryResponse::cacheable_for_topic`]).
    outcome: Result<(u16, Option<String>), AttemptFailure>,
}

/// The reply to one copy of a forwarded call.
enum CallReply {
    Attempted(Result<RegistryResponse, AttemptFailure>),
    /// The receiver has skipped the call, because its deadline had passed.
    Expired(ClockReading),
}

/// A call that was forwarded to another node and awaits its reply. Dropping it reports an unknown outcome to
/// the caller.
pub(super) struct PendingForwardedCall {
    node: BrokerId,
    is_idempotent: bool,
    sender: oneshot::Sender<CallReply>,
}

/// Removes a forwarded schema registry request from the service's pending requests when its caller stops
/// waiting, for any reason. The number is the request's correlation id.
struct PendingCallGuard<'a>(&'a SchemaRegistryService, u64);

impl Drop for PendingCallGuard<'_> {
    fn drop(&mut self) {
        self.0.forwarded.lock().remove(self.1);
    }
}

fn frame(kind: FrameKind, header: &impl Serialize, body: Bytes) -> Frame {
    let header = postcard::to_vec(header).expect("postcard can serialize the header");
    Frame::with_payload(kind, VERSION, header, vec![body])
}

impl SchemaRegistryService {
    /// Makes one attempt to have `node` serve a schema registry request, and waits for the reply. Fails with
    /// `NotApplied` if the request cannot be sent, and with `Unconfirmed` if no reply arrives.
    pub(super) async fn forward(
        &self,
        node: BrokerId,
        call: &SchemaCall,
        request: &RegistryRequest,
        deadline: Instant,
    ) -> Result<RegistryResponse, AttemptFailure> {
        let mut remote_deadline = request.is_write().then_some(RemoteDeadline::UNKNOWN);
        loop {
            let reading = match self.exchange(node, call, request, deadline, remote_deadline).await? {
                CallReply::Attempted(attempt) => return attempt,
                CallReply::Expired(reading) => reading,
            };
            let time_left = deadline.since(self.clock.mono());
            remote_deadline = remote_deadline.and_then(|expired| expired.renewed(reading, time_left));
            if time_left.is_zero() || remote_deadline.is_none() {
                return Err(AttemptFailure::NotApplied);
            }
        }
    }

    /// Sends one copy of a call, and waits for its reply until `deadline` passes or this node stops.
    ///
    /// An idempotent call also fails when a connection is reset or `node` stops serving the registry, so that it
    /// can be retried. Any other call must keep waiting: the copy may still be in flight, and would overwrite the
    /// changes that the client makes after the error (O97).
    async fn exchange(
        &self,
        node: BrokerId,
        call: &SchemaCall,
        request: &RegistryRequest,
        deadline: Instant,
        remote_deadline: Option<RemoteDeadline>,
    ) -> Result<CallReply, AttemptFailure> {
        let is_idempotent = request.is_idempotent();
        let (sender, mut reply) = oneshot::channel();
        let correlation =
            self.forwarded.lock().register(|_| PendingForwardedCall { node, is_idempotent, sender });
        let _guard = PendingCallGuard(self, correlation);
        let header = ForwardedCallHeader {
            correlation,
            method: call.method.clone(),
            target: call.target.clone(),
            principal: call.principal.to_string(),
            host: call.host,
            timeout_ms: u32::try_from(deadline.since(self.clock.mono()).as_millis()).unwrap_or(u32::MAX),
        };
        let sent = self.shell.peers.send(
            node,
            TrafficClass::Bulk,
            frame(FrameKind::Schemas, &(header, remote_deadline), call.body.clone()),
        );
        sent.map_err(|_| AttemptFailure::NotApplied)?;
        let mut was_serving = true;
        loop {
            let poll_at = deadline.min(self.clock.mono() + POLL_INTERVAL);
            if let Some(reply) = self.clock.before(Some(poll_at), &mut reply).await {
                return reply.map_err(|_| AttemptFailure::Unconfirmed);
            }
            // A node that has handed over leadership cleanly still reports the call's outcome, so wait for one
            // more interval.
            if (is_idempotent && !was_serving) || poll_at == deadline || self.is_stopped.load(Relaxed) {
                return Err(AttemptFailure::Unconfirmed);
            }
            was_serving = self.serving_node() == Ok(Some(node));
        }
    }

    async fn serve_forwarded(
        self: Arc<Self>,
        from: BrokerId,
        header: ForwardedCallHeader,
        remote_deadline: Option<RemoteDeadline>,
        body: Bytes,
    ) {
        let ForwardedCallHeader { correlation, method, target, principal, host, timeout_ms } = header;
        let call = SchemaCall { method, target, body, principal: principal.into(), host };
        let now = self.clock.mono();
        let timeout = Duration::from_millis(timeout_ms.into());
        let time_left = remote_deadline.map_or(Ok(timeout), |deadline| deadline.time_left(now));
        let attempt = match time_left {
            Ok(time_left) => self.parse_and_serve(&call, now + time_left).await,
            Err(_) => Err(AttemptFailure::NotApplied),
        };
        let (outcome, body) = match attempt {
            Ok(RegistryResponse { status, body, cacheable_for_topic }) => {
                (Ok((status, cacheable_for_topic)), body)
            }
            Err(failure) => (Err(failure), Bytes::new()),
        };
        let header = (ForwardedReplyHeader { correlation, outcome }, time_left.err());
        let reply = frame(FrameKind::SchemasReply, &header, body);
        // Retry, because the return link may still be connecting or may be full. Without the reply, the client
        // would wait until its deadline.
        while self.shell.peers.send(from, TrafficClass::Bulk, reply.clone()).is_err()
            && self.back_off(now + timeout).await
        {}
    }

    async fn parse_and_serve(
        &self,
        call: &SchemaCall,
        deadline: Instant,
    ) -> Result<RegistryResponse, AttemptFailure> {
        match (RegistryRequest::parse(&call.method, &call.target, call.body.clone()), self.admit(call)) {
            (Ok(request), Ok(_admitted)) => self.serve_locally(call, &Arc::new(request), deadline).await,
            (Err(error), _) | (_, Err(error)) => Ok(error.into()),
        }
    }

    fn handle_reply(&self, header: ForwardedReplyHeader, reading: Option<ClockReading>, body: Bytes) {
        let Some(pending) = self.forwarded.lock().remove(header.correlation) else { return };
        let to_response =
            |(status, cacheable_for_topic)| RegistryResponse { status, body, cacheable_for_topic };
        let reply = match reading {
            Some(reading) => CallReply::Expired(reading),
            None => CallReply::Attempted(header.outcome.map(to_response)),
        };
        // The caller may have stopped waiting.
        let _ = pending.sender.send(reply);
    }
}

impl FrameHandler for SchemaRegistryService {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let body = frame.payload.into_iter().next().unwrap_or_default();
        if frame.version == VERSION
            && frame.kind == FrameKind::Schemas
            && let Ok((call, rest)) = postcard::take_from_bytes(&frame.header)
        {
            if let Some(service) = self.weak_self.upgrade() {
                tokio::spawn(service.serve_forwarded(from.id, call, appended_field(rest), body));
            }
        } else if frame.version == VERSION
            && frame.kind == FrameKind::SchemasReply
            && let Ok((reply, rest)) = postcard::take_from_bytes(&frame.header)
        {
            self.handle_reply(reply, appended_field(rest), body);
        } else {
            tracing::warn!(from = from.id.0, "dropping a schema registry message that cannot be decoded");
        }
    }
}

impl LinkWatcher for SchemaRegistryService {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            let lost =
                self.forwarded.lock().remove_if(|pending| pending.node == peer && pending.is_idempotent);
            drop(lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_format_is_stable() {
        let (method, target, principal) = ("GET".to_owned(), "/".to_owned(), "P".to_owned());
        let call = ForwardedCallHeader {
            correlation: 5,
            method,
            target,
            principal,
            host: [127, 0, 0, 1].into(),
            timeout_ms: 9,
        };
        assert_eq!(postcard::to_vec(&call).unwrap(), b"\x05\x03GET\x01/\x01P\x00\x7f\x00\x00\x01\x09");
        let bytes = |outcome| postcard::to_vec(&ForwardedReplyHeader { correlation: 5, outcome }).unwrap();
        assert_eq!(bytes(Ok((200, Some("t".to_owned())))), b"\x05\x00\xc8\x01\x01\x01t");
        assert_eq!(
            [AttemptFailure::NotApplied, AttemptFailure::Unconfirmed].map(|failure| bytes(Err(failure))),
            [[5, 1, 0], [5, 1, 1]]
        );
    }
}
