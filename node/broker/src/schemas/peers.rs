//! Forwards schema registry calls to other nodes, and serves the calls that other nodes forward to this one.

use super::{Miss, SchemaCall, Schemas};
use crate::peers::{FrameHandler, LinkWatcher};
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent, PeerIdentity};
use highwater_registry::{Request, Response};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;

/// The frame version of forwarded calls and their replies. It is the only version that this node writes and
/// reads.
const VERSION: u8 = 0;
/// How often a forwarded call checks whether its target is still the node that serves the registry.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The frame header of a forwarded schema registry call; the call's body is the payload. New fields may only be
/// appended.
#[derive(Debug, Serialize, Deserialize)]
struct PeerCall {
    correlation: u64,
    method: String,
    target: String,
    /// The client's principal. The receiver trusts the forwarding node to have authenticated it.
    principal: String,
    host: IpAddr,
    /// How long the forwarding node waits for the reply, in milliseconds.
    patience_ms: u32,
}

/// The frame header of the reply to a forwarded call; the response's body is the payload.
#[derive(Debug, Serialize, Deserialize)]
struct PeerReply {
    correlation: u64,
    /// The response's HTTP status and [`Response::lasting_for`], or the reason why there is no response.
    outcome: Result<(u16, Option<String>), Miss>,
}

/// A call that was forwarded to another node and awaits its reply. Dropping it reports an unknown outcome to
/// the caller.
pub(super) struct Waiting {
    node: BrokerId,
    tell: oneshot::Sender<Result<Response, Miss>>,
}

/// Removes a forwarded call from the pending calls when its caller stops waiting, for any reason.
struct Open<'a>(&'a Schemas, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.asked.lock().close(self.1);
    }
}

fn frame(kind: FrameKind, header: &impl Serialize, body: Bytes) -> Frame {
    let header = postcard::to_allocvec(header).expect("postcard can serialize the header");
    Frame::with_payload(kind, VERSION, header, vec![body])
}

impl Schemas {
    /// Makes one attempt to have `node` serve the call, and waits for its reply until `deadline`.
    pub(super) async fn ask(
        &self,
        node: BrokerId,
        call: &SchemaCall,
        deadline: Instant,
    ) -> Result<Response, Miss> {
        let (tell, mut reply) = oneshot::channel();
        let correlation = self.asked.lock().open(|_| Waiting { node, tell });
        let _open = Open(self, correlation);
        let header = PeerCall {
            correlation,
            method: call.method.clone(),
            target: call.target.clone(),
            principal: call.principal.to_string(),
            host: call.host,
            patience_ms: u32::try_from(deadline.since(self.clock.mono()).as_millis()).unwrap_or(u32::MAX),
        };
        let sent =
            self.shell.peers.send(node, Class::Bulk, frame(FrameKind::Schemas, &header, call.body.clone()));
        sent.map_err(|_| Miss::Untried)?;
        let mut was_answerer = true;
        loop {
            let look_at = deadline.min(self.clock.mono() + LOOK_INTERVAL);
            if let Some(reply) = self.clock.before(Some(look_at), &mut reply).await {
                return reply.unwrap_or(Err(Miss::Unconfirmed));
            }
            // A node that has handed over leadership cleanly still reports the call's outcome, so wait for one
            // more interval.
            if !was_answerer || look_at == deadline || self.is_stopped.load(Relaxed) {
                return Err(Miss::Unconfirmed);
            }
            was_answerer = self.answerer() == Ok(Some(node));
        }
    }

    async fn answer_peer(self: Arc<Self>, from: BrokerId, header: PeerCall, body: Bytes) {
        let PeerCall { correlation, method, target, principal, host, patience_ms } = header;
        let call = SchemaCall { method, target, body, principal: principal.into(), host };
        let deadline = self.clock.mono() + Duration::from_millis(patience_ms.into());
        let attempt = match (Request::parse(&call.method, &call.target, call.body.clone()), self.admit(&call))
        {
            (Ok(request), Ok(_admitted)) => self.answer(&call, &Arc::new(request), deadline).await,
            (Err(problem), _) | (_, Err(problem)) => Ok(problem.into()),
        };
        let (outcome, body) = match attempt {
            Ok(Response { status, body, lasting_for }) => (Ok((status, lasting_for)), body),
            Err(miss) => (Err(miss), Bytes::new()),
        };
        let reply = frame(FrameKind::SchemasReply, &PeerReply { correlation, outcome }, body);
        // Retry, because the return link may still be connecting or may be full. Without the reply, the client
        // would wait until its deadline.
        while self.shell.peers.send(from, Class::Bulk, reply.clone()).is_err() && self.pause(deadline).await {
        }
    }

    fn answered(&self, reply: PeerReply, body: Bytes) {
        let Some(waiting) = self.asked.lock().close(reply.correlation) else { return };
        // The caller may have stopped waiting.
        let _ = waiting.tell.send(reply.outcome.map(|(status, lasting_for)| Response {
            status,
            body,
            lasting_for,
        }));
    }
}

impl FrameHandler for Schemas {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let body = frame.payload.into_iter().next().unwrap_or_default();
        if frame.version == VERSION
            && frame.kind == FrameKind::Schemas
            && let Ok((call, _)) = postcard::take_from_bytes(&frame.header)
        {
            if let Some(me) = self.me.upgrade() {
                tokio::spawn(me.answer_peer(from.id, call, body));
            }
        } else if frame.version == VERSION
            && frame.kind == FrameKind::SchemasReply
            && let Ok((reply, _)) = postcard::take_from_bytes(&frame.header)
        {
            self.answered(reply, body);
        } else {
            tracing::warn!(
                from = from.id.0,
                "dropping a schema registry message that cannot be decoded"
            );
        }
    }
}

impl LinkWatcher for Schemas {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            let lost = self.asked.lock().close_if(|waiting| waiting.node == peer);
            drop(lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_other_releases_read() {
        let (method, target, principal) = ("GET".to_owned(), "/".to_owned(), "P".to_owned());
        let call = PeerCall {
            correlation: 5,
            method,
            target,
            principal,
            host: [127, 0, 0, 1].into(),
            patience_ms: 9,
        };
        assert_eq!(postcard::to_allocvec(&call).unwrap(), b"\x05\x03GET\x01/\x01P\x00\x7f\x00\x00\x01\x09");
        let bytes = |outcome| postcard::to_allocvec(&PeerReply { correlation: 5, outcome }).unwrap();
        assert_eq!(bytes(Ok((200, Some("t".to_owned())))), b"\x05\x00\xc8\x01\x01\x01t");
        assert_eq!([Miss::Untried, Miss::Unconfirmed].map(|miss| bytes(Err(miss))), [[5, 1, 0], [5, 1, 1]]);
    }
}
