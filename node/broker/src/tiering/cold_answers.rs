//! Tracks fetch responses with cold records that their clients have not read yet.
//!
//! Such a response pins blocks of the cache. A client that has stopped reading would pin them until its
//! connection times out, and a few such clients would block all cold reads of the node. So the node closes
//! their connections when other reads have waited too long for memory.

use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use std::fmt;
use std::sync::{Arc, Weak};

/// A node's responses with cold records that have not been written to their sockets completely.
#[derive(Default)]
pub(super) struct Unsent(Mutex<Vec<Weak<Answer>>>);

impl fmt::Debug for Unsent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unsent")
    }
}

/// A fetch response with cold records, which lives until its last records are written to the socket.
struct Answer {
    since: Instant,
    connection: ReplyQueue,
}

/// Record bytes that keep their `UnsentResponse` alive until they are dropped.
struct Records {
    bytes: Bytes,
    _answer: Arc<Answer>,
}

impl AsRef<[u8]> for Records {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Unsent {
    /// Starts to track a response that is queued on `connection` at `now`, by wrapping each buffer in
    /// `records`.
    pub(super) fn add<'a>(
        &self,
        now: Instant,
        connection: &ReplyQueue,
        records: impl Iterator<Item = &'a mut Bytes>,
    ) {
        let answer = Arc::new(Answer { since: now, connection: connection.clone() });
        for bytes in records {
            *bytes = Bytes::from_owner(Records { bytes: std::mem::take(bytes), _answer: answer.clone() });
        }
        let mut answers = self.0.lock();
        if answers.len() == answers.capacity() {
            answers.retain(|answer| answer.strong_count() > 0);
        }
        answers.push(Arc::downgrade(&answer));
    }

    /// Closes the connections whose responses were queued at or before `cutoff`. Returns the number of these
    /// responses.
    pub(super) fn close_older(&self, at: Instant) -> usize {
        let mut stalled = Vec::new();
        self.0.lock().retain(|answer| match answer.upgrade() {
            Some(answer) if answer.since <= at => {
                stalled.push(answer);
                false
            }
            answer => answer.is_some(),
        });
        for answer in &stalled {
            answer
                .connection
                .close("it does not take records from the object store, whose memory others wait for");
        }
        stalled.len()
    }
}
