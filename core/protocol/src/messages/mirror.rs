//! Mirror (18521): one step of `highwater mirror`. This request is Highwater's own, like [`super::RestoreRequest`].
//!
//! The active controller answers it, and other nodes forward it there. The crate `highwater-mirror` writes and reads its contents.

use bytes::Bytes;

use crate::{DecodeError, EncodeError, ErrorCode, Length, Message, Reader, Writer};

/// Changes a mirror, or asks about it.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct MirrorRequest {
    pub command: Bytes,
}

/// The answer, or why the command is refused.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct MirrorResponse {
    pub error_code: ErrorCode,
    /// The answer. After an error, its message in UTF-8.
    pub answer: Bytes,
}

impl MirrorRequest {
    /// The API key, next to that of Restore.
    pub const KEY: i16 = 0x4859;
    /// The only version.
    pub const VERSION: i16 = 0;

    /// A whole request frame, its length first.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.command.len() + 64);
        w.put_i32(0);
        w.put_i16(Self::KEY);
        w.put_i16(Self::VERSION);
        w.put_i32(correlation_id);
        w.put_length(Length::Short, Some(client_id.len()));
        w.put(client_id.as_bytes());
        self.encode(&mut w, Self::VERSION);
        w.patch_frame_length(0);
        w.finish()
    }
}

impl MirrorResponse {
    /// A refusal.
    pub fn refused(error_code: ErrorCode, message: String) -> Self {
        Self { error_code, answer: message.into() }
    }

    /// A whole response frame, its length first.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.answer.len() + 64);
        w.put_i32(0);
        w.put_i32(correlation_id);
        self.encode(&mut w, MirrorRequest::VERSION);
        w.patch_frame_length(0);
        w.finish()
    }

    /// Reads a response frame without its length.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(frame);
        let _correlation_id = r.i32()?;
        Self::decode(&mut r, MirrorRequest::VERSION)
    }
}
