//! Tracks the fetch responses with cold records (records read from the object store) that their clients have
//! not read yet.
//!
//! Such a response pins blocks of the cache. A client that has stopped reading would pin them until its
//! connection times out, and a few such clients would block all cold reads of the node. So the node closes
//! their connections when other reads have waited too long for memory.

use bytes::Bytes;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, Weak};

/// A node's fetch responses with records from the object store that have not been written to their sockets
/// completely.
#[derive(Default)]
pub(super) struct UnsentResponses(Mutex<Vec<Weak<UnsentResponse>>>);

impl fmt::Debug for UnsentResponses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnsentResponses")
    }
}

/// The queueing time and connection of a fetch response with records from the object store. It is dropped once
/// the response's last records are written to the socket.
struct UnsentResponse {
    queued_at: Instant,
    connection: ReplyQueue,
}

/// Record bytes that keep their `UnsentResponse` alive until they are dropped.
struct TrackedRecords {
    bytes: Bytes,
    _response: Arc<UnsentResponse>,
}

impl AsRef<[u8]> for TrackedRecords {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl UnsentResponses {
    /// Starts to track a response that is queued on `connection` at `now`. Wraps each buffer in `records`, so
    /// that tracking ends when the last buffer is dropped.
    pub(super) fn add<'a>(
        &self,
        now: Instant,
        connection: &ReplyQueue,
        records: impl Iterator<Item = &'a mut Bytes>,
    ) {
        let response = Arc::new(UnsentResponse { queued_at: now, connection: connection.clone() });
        for bytes in records {
            *bytes = Bytes::from_owner(TrackedRecords {
                bytes: std::mem::take(bytes),
                _response: response.clone(),
            });
        }
        let mut responses = self.0.lock();
        if responses.len() == responses.capacity() {
            responses.retain(|response| response.strong_count() > 0);
        }
        responses.push(Arc::downgrade(&response));
    }

    /// Closes the connections whose responses were queued at or before `cutoff`. Returns the number of these
    /// responses.
    pub(super) fn close_older_than(&self, cutoff: Instant) -> usize {
        let mut stalled = Vec::new();
        self.0.lock().retain(|response| match response.upgrade() {
            Some(response) if response.queued_at <= cutoff => {
                stalled.push(response);
                false
            }
            response => response.is_some(),
        });
        for response in &stalled {
            response
                .connection
                .close("the client is not reading tiered records, and other fetches need their memory");
        }
        stalled.len()
    }
}
