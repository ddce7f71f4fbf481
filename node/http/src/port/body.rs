//! The bodies of requests and of responses.

use super::ConnectionContext;
use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Incoming};
use std::error::Error;
use std::fmt;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time a client that still sends can be evicted from a full port.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// How long an error response waits for the rest of the body, which must be consumed before the next request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A body that is generated incrementally. The connection polls it only while the client reads, and drops it when the
/// client disconnects.
pub(crate) trait ChunkSource: Send {
    /// `None` ends the body.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
}

/// The body of a response.
pub(crate) enum ResponseBody {
    Full(Bytes),
    /// The handler can continue to read the request body while this body is sent.
    Streamed(Box<dyn ChunkSource>),
    /// The last response on its connection. Stopping the port ends it.
    Endless(Box<dyn ChunkSource>),
    /// An error aborts the connection, so that the client does not take a truncated body for a complete one.
    Fallible(UnsyncBoxBody<Bytes, BoxError>),
}

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// A failure to read a request body.
#[derive(Debug)]
pub(crate) enum BodyError {
    TooLarge,
    NoMemory,
    TimedOut,
    /// The body is truncated, or its chunked encoding is malformed.
    Malformed {
        bytes_read: usize,
        error: hyper::Error,
    },
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => f.write_str("The body is too large."),
            Self::NoMemory => f.write_str(
                "This node's memory for request bodies is full. Try again, or send a smaller body.",
            ),
            Self::TimedOut => write!(f, "The body has not arrived within {} s.", BODY_TIMEOUT.as_secs()),
            Self::Malformed { bytes_read, error } => {
                write!(
                    f,
                    "The body cannot be read after byte {bytes_read}: {}.",
                    error.source().unwrap_or(error)
                )
            }
        }
    }
}

/// Returns the next chunk of a body. This function is cancel safe.
pub(crate) async fn next(body: &mut Incoming, bytes_read: usize) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(|error| BodyError::Malformed { bytes_read, error })?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Reads an entire body. Calls `reserve` with the cumulative size as chunks arrive, so that a `Content-Length` alone
/// reserves no memory.
pub(crate) async fn read_to_end(
    body: &mut Incoming,
    context: &ConnectionContext,
    bytes_max: usize,
    reserve: &mut (dyn FnMut(usize) -> bool + Send),
) -> Result<Vec<u8>, BodyError> {
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(BodyError::TooLarge);
    }
    let mut reading = pin!(async {
        let mut bytes = Vec::new();
        while let Some(data) = next(body, bytes.len()).await? {
            let size = bytes.len() + data.len();
            if size > bytes_max {
                return Err(BodyError::TooLarge);
            }
            if !reserve(size) {
                return Err(BodyError::NoMemory);
            }
            bytes.extend_from_slice(&data);
        }
        Ok(bytes)
    });
    if let Ok(read) = timeout(SLOW_AFTER, &mut reading).await {
        return read;
    }
    context.mark_evictable();
    let read = timeout(BODY_TIMEOUT - SLOW_AFTER, &mut reading).await;
    context.mark_active();
    read.unwrap_or(Err(BodyError::TimedOut))
}

/// Discards the unread remainder of a body. Returns whether the connection can serve another request.
pub(crate) async fn discard(body: &mut Incoming, expects_continue: bool) -> bool {
    if body.is_end_stream() {
        return true;
    }
    // Reading would trigger `100 Continue`, and the client would then send the body.
    if expects_continue {
        return false;
    }
    let rest = async {
        while next(body, 0).await?.is_some() {}
        Ok::<_, BodyError>(())
    };
    matches!(timeout(DISCARD_TIMEOUT, rest).await, Ok(Ok(())))
}
