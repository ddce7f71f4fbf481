//! What the proxy needs to know of each kind of request.

use super::frames::LENGTH_BYTES;
use crate::Request;
use crate::nodes::Running;
use crate::timeline::{Fact, Place};
use bytes::Bytes;
use highwater_core::ids::TopicId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, RequestHeader, Uuid, decode_response};

/// What a connection's requests leave unsaid.
pub(super) struct Context {
    pub(super) running: Running,
    /// A fetch in a session names only the offsets that have changed.
    pub(super) positions: SortedMap<Place, i64>,
}

impl Context {
    /// Newer requests name a topic by its id.
    pub(super) fn place(&self, name: &str, id: Uuid, partition: i32) -> Place {
        let image = self.running.node.image();
        let known = image.topic(name).or_else(|| image.topic_by_id(TopicId(id.0)));
        let unknown = || if name.is_empty() { id.to_string() } else { crate::timeline::printable(name) };
        Place { topic: known.map_or_else(|| unknown().into(), |topic| topic.name.clone()), partition }
    }
}

/// The first error of an answer, and what request and answer say together.
#[derive(Default)]
pub(super) struct ResponseSummary {
    pub(super) error: ErrorCode,
    pub(super) facts: Vec<Fact>,
}

impl ResponseSummary {
    pub(super) fn of(error: ErrorCode, facts: impl IntoIterator<Item = Fact>) -> Self {
        Self { error, facts: facts.into_iter().collect() }
    }

    pub(super) fn add(&mut self, error: ErrorCode, facts: impl IntoIterator<Item = Fact>) {
        if !self.error.is_error() {
            self.error = error;
        }
        self.facts.extend(facts);
    }
}

pub(super) trait Watched: highwater_protocol::Request + Sync {
    const KIND: Request;

    /// The ids of the group and of the member, which may be empty.
    fn member(&self) -> Option<(&str, &str)> {
        None
    }

    fn is_answered(&self) -> bool {
        true
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response;

    fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary;
}

/// [`Watched`] without its types, so that the exchange is compiled once.
pub(super) trait AnyRequest: Sync {
    fn kind(&self) -> Request;
    fn sender(&self) -> Option<(&str, &str)>;
    fn awaits_answer(&self) -> bool;
    fn refusal_frame(&self, header: &RequestHeader, code: ErrorCode) -> Option<Bytes>;
    fn refused(&self, code: ErrorCode, context: &mut Context) -> ResponseSummary;
    fn answered(&self, header: &RequestHeader, frame: &Bytes, context: &mut Context) -> ResponseSummary;
}

impl<R: Watched> AnyRequest for R {
    fn kind(&self) -> Request {
        R::KIND
    }

    fn sender(&self) -> Option<(&str, &str)> {
        self.member()
    }

    fn awaits_answer(&self) -> bool {
        self.is_answered()
    }

    fn refusal_frame(&self, header: &RequestHeader, code: ErrorCode) -> Option<Bytes> {
        header.response().frame(&self.refusal(code)).ok()
    }

    fn refused(&self, code: ErrorCode, context: &mut Context) -> ResponseSummary {
        self.outcome(&self.refusal(code), context)
    }

    fn answered(&self, header: &RequestHeader, frame: &Bytes, context: &mut Context) -> ResponseSummary {
        let decoded = decode_response::<R>(&frame.slice(LENGTH_BYTES..), header.version);
        self.outcome(&decoded.expect("the broker writes what our client reads").1, context)
    }
}
