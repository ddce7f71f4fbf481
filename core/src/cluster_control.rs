//! The operations that commands send in a ClusterControl request, because Kafka has no request for them.
//!
//! Arguments and results are encoded with postcard, which has no optional fields. A released operation
//! therefore never changes its types: a later release adds an operation with a new name instead.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The arguments of one operation of the ClusterControl API.
pub trait ControlOperation: Serialize + DeserializeOwned {
    /// The name that identifies the operation on the wire and in the audit log.
    const NAME: &'static str;

    /// The node that executes the operation.
    const TARGET: ControlTarget;

    /// The result of a successful operation.
    type Output: Serialize + DeserializeOwned;

    /// Whether the operation changes nothing. It then needs the permission `describe` on the cluster. Otherwise
    /// it needs `alter`, and the broker audits it.
    fn is_read_only(&self) -> bool;
}

/// The node that executes a [`ControlOperation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlTarget {
    /// The node to which the client is connected.
    Receiver,
    /// The active controller, to which other nodes forward the request. Requires metadata level 8, because a
    /// controller of an older release would close the client's connection.
    ActiveController,
}

/// Encodes the arguments or the result of an operation.
pub fn encode(payload: &impl Serialize) -> Bytes {
    postcard::to_vec(payload).expect("control payloads always serialize").into()
}

/// Decodes the arguments or the result of an operation. Returns `None` if they are malformed.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (payload, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(payload)
}
