//! The proxy's interface to each request type that it decodes.

use super::frames::LENGTH_BYTES;
use crate::Request;
use crate::nodes::RunningNode;
use crate::timeline::{Fact, PartitionName};
use bytes::Bytes;
use highwater_core::ids::TopicId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, RequestHeader, Uuid, decode_response};

/// The state that is needed to interpret a connection's requests.
pub(super) struct ConnectionContext {
    pub(super) running: RunningNode,
    /// A fetch in a session names only the offsets that have changed.
    pub(super) positions: SortedMap<PartitionName, i64>,
}

impl ConnectionContext {
    /// Newer requests name a topic by its id.
    pub(super) fn partition_name(&self, name: &str, id: Uuid, index: i32) -> PartitionName {
        let image = self.running.node.image();
        let known = image.topic(name).or_else(|| image.topic_by_id(TopicId(id.0)));
        let unknown = || if name.is_empty() { id.to_string() } else { crate::timeline::printable(name) };
        PartitionName { topic: known.map_or_else(|| unknown().into(), |topic| topic.name.clone()), index }
    }
}

/// A response's first error, and the facts from the request and the response.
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

pub(super) trait ObservedRequest: highwater_protocol::Request + Sync {
    const KIND: Request;

    /// The ids of the group and of the member, which may be empty.
    fn member(&self) -> Option<(&str, &str)> {
        None
    }

    fn has_response(&self) -> bool {
        true
    }

    /// Whether this is a write that does not wait for the followers.
    fn has_weak_acks(&self) -> bool {
        false
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response;

    fn summarize(&self, response: &Self::Response, context: &mut ConnectionContext) -> ResponseSummary;
}

/// A type-erased [`ObservedRequest`], so that the exchange is compiled only once.
pub(super) trait AnyRequest: Sync {
    fn kind(&self) -> Request;
    fn sender(&self) -> Option<(&str, &str)>;
    fn expects_response(&self) -> bool;
    fn has_weak_acks(&self) -> bool;
    fn refusal_frame(&self, header: &RequestHeader, code: ErrorCode) -> Option<Bytes>;
    fn summarize_error(&self, code: ErrorCode, context: &mut ConnectionContext) -> ResponseSummary;
    fn summarize_response(
        &self,
        header: &RequestHeader,
        frame: &Bytes,
        context: &mut ConnectionContext,
    ) -> ResponseSummary;
}

impl<R: ObservedRequest> AnyRequest for R {
    fn kind(&self) -> Request {
        R::KIND
    }

    fn sender(&self) -> Option<(&str, &str)> {
        self.member()
    }

    fn expects_response(&self) -> bool {
        self.has_response()
    }

    fn has_weak_acks(&self) -> bool {
        ObservedRequest::has_weak_acks(self)
    }

    fn refusal_frame(&self, header: &RequestHeader, code: ErrorCode) -> Option<Bytes> {
        header.response().frame(&self.refusal(code)).ok()
    }

    fn summarize_error(&self, code: ErrorCode, context: &mut ConnectionContext) -> ResponseSummary {
        self.summarize(&self.refusal(code), context)
    }

    fn summarize_response(
        &self,
        header: &RequestHeader,
        frame: &Bytes,
        context: &mut ConnectionContext,
    ) -> ResponseSummary {
        let decoded = decode_response::<R>(&frame.slice(LENGTH_BYTES..), header.version);
        self.summarize(&decoded.expect("the broker writes what our client reads").1, context)
    }
}
