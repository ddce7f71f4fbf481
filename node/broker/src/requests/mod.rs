//! Components that the request handlers share: the caller's identity, quotas, fetch sessions, and responses
//! that are assembled from parts.

pub mod backlog;
pub mod caller;
mod counting;
pub mod fetches;
pub(crate) mod listing;
pub mod pauses;
pub(crate) mod presence;
pub(crate) mod readers;
pub(crate) mod response_collector;
pub(crate) mod scratch_pool;
pub mod throttle;

use bytes::Bytes;
use highwater_net_tcp::RequestHeader;

/// A client's request with its header parsed and its body still encoded.
#[derive(Clone, Debug)]
pub struct RawRequest {
    pub header: RequestHeader,
    /// The encoded request body, without the header.
    pub body: Bytes,
}
