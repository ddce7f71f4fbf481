//! Calls on their way to another node, and those that other nodes send here.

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

/// The version of both messages that is written and read.
const VERSION: u8 = 0;
/// How often a call that waits looks whether the other node is still the one to answer.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// What stands before the body of a call. Fields are only added at the end.
#[derive(Debug, Serialize, Deserialize)]
struct PeerCall {
    correlation: u64,
    method: String,
    target: String,
    /// The sending node vouches for its client.
    principal: String,
    host: IpAddr,
    /// How long the sending node waits.
    patience_ms: u32,
}

/// What stands before the body of a response.
#[derive(Debug, Serialize, Deserialize)]
struct PeerReply {
    correlation: u64,
    /// The status, and [`Response::lasting_for`].
    outcome: Result<(u16, Option<String>), Miss>,
}

/// A call that is with another node. Dropping it tells the caller that nobody knows what became of the call.
pub(super) struct Waiting {
    node: BrokerId,
    tell: oneshot::Sender<Result<Response, Miss>>,
}

/// Closes a question when its caller stops waiting, for whatever reason.
struct Open<'a>(&'a Schemas, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.asked.lock().close(self.1);
    }
}

fn frame(kind: FrameKind, header: &impl Serialize, body: Bytes) -> Frame {
    let header = postcard::to_allocvec(header).expect("nothing that postcard cannot write");
    Frame::with_payload(kind, VERSION, header, vec![body])
}

impl Schemas {
    /// One attempt at another node.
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
            // A node that has handed over in good order says what became of the call, so it gets one more interval.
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
        // The way back may still be opening, or full. Without the reply the client would wait until its deadline.
        while self.shell.peers.send(from, Class::Bulk, reply.clone()).is_err() && self.pause(deadline).await {
        }
    }

    fn answered(&self, reply: PeerReply, body: Bytes) {
        let Some(waiting) = self.asked.lock().close(reply.correlation) else { return };
        // The caller may have given up.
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
                "a message of the schema registry cannot be read; it is dropped"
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
