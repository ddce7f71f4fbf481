//! Splits the byte stream from a broker into length-prefixed response frames.

use crate::ClientError;
use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

const LENGTH_PREFIX_BYTES: usize = 4;
/// The first byte of a TLS alert record, which a TLS listener sends in response to a plaintext request.
const TLS_ALERT: u8 = 0x15;
/// The minimum buffer space reserved for a read, so that one read can return several short responses.
const READ_BYTES_MIN: usize = 4 << 10;
/// The most memory reserved on the basis of a frame's declared length alone. Beyond this, the buffer grows in
/// proportion to the bytes received.
const PREALLOCATED_BYTES_MAX: usize = 4 << 20;

pub(crate) struct FrameReader<R> {
    reader: R,
    buf: BytesMut,
    frame_bytes_max: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R, frame_bytes_max: usize) -> Self {
        Self { reader, buf: BytesMut::new(), frame_bytes_max }
    }

    /// Reads the next response frame, and returns it without its length prefix.
    pub(crate) async fn next(&mut self) -> Result<Bytes, ClientError> {
        self.fill(LENGTH_PREFIX_BYTES).await?;
        if let [TLS_ALERT, 3, 0..=4, 0, ..] = self.buf[..] {
            return Err(ClientError::Security(
                "this listener speaks TLS: set security.protocol to SSL or SASL_SSL".to_owned(),
            ));
        }
        let length = self.buf.get_i32();
        let bytes = usize::try_from(length).ok().filter(|bytes| *bytes <= self.frame_bytes_max);
        let bytes = bytes.ok_or(ClientError::FrameLength(length))?;
        self.fill(bytes).await?;
        Ok(self.buf.split_to(bytes).freeze())
    }

    async fn fill(&mut self, bytes: usize) -> Result<(), ClientError> {
        while self.buf.len() < bytes {
            let buffered = self.buf.len();
            if self.buf.capacity() == buffered {
                self.buf
                    .reserve((bytes - buffered).clamp(READ_BYTES_MIN, buffered.max(PREALLOCATED_BYTES_MAX)));
            }
            if self.reader.read_buf(&mut self.buf).await? == 0 {
                return Err(ClientError::Closed);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_are_reassembled_at_any_split_point() {
        let sent = b"\0\0\0\x03one\0\0\0\0\0\0\0\x05three";
        for split in 0..sent.len() {
            let mut frames = FrameReader::new(AsyncReadExt::chain(&sent[..split], &sent[split..]), 5);
            for expected in ["one", "", "three"] {
                assert_eq!(frames.next().await.expect("the frame is complete"), expected);
            }
            assert!(matches!(frames.next().await, Err(ClientError::Closed)));
        }
    }

    #[tokio::test]
    async fn declared_length_allocates_bounded_memory() {
        let sent = [&(1i32 << 30).to_be_bytes()[..], &[0; 10_000]].concat();
        let mut frames = FrameReader::new(&sent[..], usize::MAX);
        assert!(matches!(frames.next().await, Err(ClientError::Closed)));
        assert!(frames.buf.capacity() <= 2 * PREALLOCATED_BYTES_MAX);
        assert!(matches!(FrameReader::new(&sent[..], 100).next().await, Err(ClientError::FrameLength(_))));
    }
}
