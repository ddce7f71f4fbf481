//! Kafka's frames on one side of a proxy.

use crate::access::ClientStream;
use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(super) const LENGTH_BYTES: usize = 4;
const FRAME_BYTES_MAX: usize = 256 << 20;
const READ_BYTES: usize = 16 << 10;
const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

pub(super) struct Frames<S> {
    stream: S,
    buffer: BytesMut,
}

impl<S: ClientStream> Frames<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, buffer: BytesMut::new() }
    }

    /// Reads the next frame, including its length prefix. Returns `None` if the connection is closed or unusable.
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        loop {
            match self.length() {
                _ if self.is_other_protocol() => return None,
                Some(length) if length <= self.buffer.len() => {
                    return Some(self.buffer.split_to(length).freeze());
                }
                _ => self.read().await?,
            }
        }
    }

    /// The first bytes of TLS or HTTP look like a huge length.
    pub(super) fn is_other_protocol(&self) -> bool {
        self.length() > Some(FRAME_BYTES_MAX)
    }

    /// Waits until the peer closes the connection, and buffers any data that arrives first.
    pub(super) async fn closed(&mut self) {
        while self.buffer.len() < READ_AHEAD_BYTES_MAX {
            if self.read().await.is_none() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    pub(super) async fn send(&mut self, frame: &[u8]) -> Option<()> {
        self.stream.write_all(frame).await.ok()?;
        self.stream.flush().await.ok()
    }

    pub(super) async fn round_trip(&mut self, frame: &[u8]) -> Option<Bytes> {
        self.send(frame).await?;
        self.next().await
    }

    fn length(&self) -> Option<usize> {
        Some(LENGTH_BYTES.saturating_add(self.buffer.get(..LENGTH_BYTES)?.get_u32() as usize))
    }

    async fn read(&mut self) -> Option<()> {
        self.buffer.reserve(READ_BYTES);
        self.stream.read_buf(&mut self.buffer).await.ok().filter(|bytes| *bytes > 0).map(drop)
    }
}
