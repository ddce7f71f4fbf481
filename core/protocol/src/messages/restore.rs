//! Restore (18520): one step of `highwater restore`. This request is Highwater's own, like [`super::SchemaRegistryRequest`].
//!
//! The active controller answers it, and other nodes forward it there. Its contents are metadata, which this crate does not know:
//! `highwater_core::metadata::restoration` writes and reads them.

use bytes::Bytes;

use crate::{DecodeError, EncodeError, ErrorCode, Length, Message, Reader, Writer};

/// Asks about a cluster, or restores topics into it.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct RestoreRequest {
    /// What to restore. A request without it only asks for the survey of the cluster.
    pub restoration: Bytes,
    /// Check the restoration, and change nothing.
    pub validate_only: bool,
}

/// What the cluster is like, or what it has done.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct RestoreResponse {
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    /// The survey, if the request had no restoration; or the answer to a command of `highwater backup`.
    pub survey: Bytes,
    /// Where the cluster differs from the backup, in sentences for the operator.
    pub notes: Vec<String>,
}

impl RestoreRequest {
    /// The API key, next to that of the schema registry.
    pub const KEY: i16 = 0x4858;
    /// The only version.
    pub const VERSION: i16 = 0;

    /// A whole request frame, its length first.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.restoration.len() + 64);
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

impl RestoreResponse {
    /// A refusal.
    pub fn refused(error_code: ErrorCode, message: String) -> Self {
        Self { error_code, error_message: Some(message), ..Self::default() }
    }

    /// A whole response frame, its length first.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.survey.len() + 64);
        w.put_i32(0);
        w.put_i32(correlation_id);
        self.encode(&mut w, RestoreRequest::VERSION);
        w.patch_frame_length(0);
        w.finish()
    }

    /// Reads a response frame without its length.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(frame);
        let _correlation_id = r.i32()?;
        Self::decode(&mut r, RestoreRequest::VERSION)
    }
}
