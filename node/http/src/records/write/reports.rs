//! Buffers the delivery reports of a version 3 stream until the client reads them.
//!
//! Many libraries read nothing until they have sent their whole body, so waiting for them would deadlock. Buffered
//! reports differ in little but their offsets, and are therefore compressed.

use crate::records::ChunkSource;
use crate::records::caller::{Budget, BudgetShare, Caller};
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use highwater_rest::{RestApiError, RestErrorCode};
use std::io::Read;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// Smaller groups of reports are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 2 << 10;

/// How long a client may go without reading once the buffer is full.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The reports for one group of records.
struct ReportGroup {
    text: Box<[u8]>,
    is_compressed: bool,
    _share: Option<BudgetShare>,
}

pub(super) struct Sender {
    groups: mpsc::UnboundedSender<ReportGroup>,
    memory: Arc<Budget>,
    caller: Caller,
    sent: u64,
    /// The number of groups that the connection has dequeued.
    taken: watch::Receiver<u64>,
    is_over_limit: bool,
}

pub(super) struct Receiver {
    groups: mpsc::UnboundedReceiver<ReportGroup>,
    taken: watch::Sender<u64>,
    lines: Bytes,
}

pub(super) fn channel(memory: Arc<Budget>, caller: Caller) -> (Sender, Receiver) {
    let (groups, unread) = mpsc::unbounded_channel();
    let (count, taken) = watch::channel(0);
    let sender = Sender { groups, memory, caller, sent: 0, taken, is_over_limit: false };
    (sender, Receiver { groups: unread, taken: count, lines: Bytes::new() })
}

impl Sender {
    /// Queues reports even above the memory limit, because their records are already stored.
    pub(super) fn send(&mut self, mut text: Vec<u8>) {
        let is_compressed = self.has_unread() && text.len() >= COMPRESSED_BYTES_MIN;
        if is_compressed {
            text = read_all(&mut DeflateEncoder::new(&text[..], Compression::fast()));
        }
        let share = self.memory.take(&self.caller, text.len() + size_of::<ReportGroup>()).ok();
        self.is_over_limit = share.is_none();
        self.sent += 1;
        // The client may have disconnected.
        let _ = self.groups.send(ReportGroup { text: text.into(), is_compressed, _share: share });
    }

    fn has_unread(&self) -> bool {
        *self.taken.borrow() < self.sent && !self.groups.is_closed()
    }

    /// If the last group exceeded the memory limit, waits until the client has read the buffered reports.
    pub(super) async fn wait_for_capacity(&mut self) -> Result<(), RestApiError> {
        while self.is_over_limit && self.has_unread() {
            if timeout(READ_TIMEOUT, self.taken.changed()).await.is_err() {
                let message = "Too many reports are unread. Read them while you send, or send the rest in a new request.";
                return Err(RestApiError::new(RestErrorCode::TooManyRequests, message));
            }
        }
        Ok(())
    }

    /// Ends the response, and waits until the connection has dequeued all of it or has closed.
    pub(super) async fn finish(mut self) {
        drop(self.groups);
        while self.taken.changed().await.is_ok() {}
    }
}

impl ChunkSource for Receiver {
    /// Clients of Confluent parse each chunk as one report.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        loop {
            if let Some(end) = self.lines.iter().position(|byte| *byte == b'\n') {
                return Poll::Ready(Some(self.lines.split_to(end + 1)));
            }
            let Some(ReportGroup { text, is_compressed, .. }) = ready!(self.groups.poll_recv(cx)) else {
                return Poll::Ready(None);
            };
            self.taken.send_modify(|taken| *taken += 1);
            self.lines = if is_compressed {
                read_all(&mut DeflateDecoder::new(&text[..])).into()
            } else {
                text.into()
            };
        }
    }
}

fn read_all(codec: &mut dyn Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec.read_to_end(&mut bytes).expect("this module wrote the input, which is in memory");
    bytes
}
