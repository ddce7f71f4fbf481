//! Answers with cold records that their clients have not taken yet.
//!
//! Such an answer holds blocks of the cache. A client that has stopped reading would keep them until its connection times out,
//! and a few such clients would stop all cold reads of the node. So they lose their connections once others wait for long.

use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_net_tcp::ReplyQueue;
use std::fmt;
use std::sync::{Arc, Weak};

/// The answers of a node that are on their way out.
#[derive(Default)]
pub(super) struct Unsent(Mutex<Vec<Weak<Answer>>>);

impl fmt::Debug for Unsent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unsent")
    }
}

/// It lives until its last records are written to the socket.
struct Answer {
    since: Instant,
    connection: ReplyQueue,
}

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
    /// Notes that an answer with these records leaves now.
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

    /// Closes the connections whose answers have waited since before `at`. Returns their number.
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
