//! The bodies of requests and of responses.

use super::Visit;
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
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// After this time a client that still sends can be evicted from a full port.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// How long a refusal waits for the rest of the body, which the connection must pass before its next request.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);

/// A body that is made while it is sent. It is polled only while the client reads, and dropped when the client leaves.
pub(crate) trait Chunks: Send {
    /// `None` ends the body.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
}

/// The body of a response.
pub(crate) enum Content {
    Whole(Bytes),
    /// The request's body can be read meanwhile.
    Streamed(Box<dyn Chunks>),
    /// The last response of its connection. It is ended when the port stops.
    Endless(Box<dyn Chunks>),
    /// An error aborts the connection, so that the client does not take a truncated body for a complete one.
    Fallible(UnsyncBoxBody<Bytes, BoxError>),
}

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// Why the body of a request was not read.
#[derive(Debug)]
pub(crate) enum BodyError {
    TooLarge,
    NoMemory,
    Slow,
    /// It is cut off, or its chunks are malformed.
    Broken {
        bytes_read: usize,
        error: hyper::Error,
    },
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => f.write_str("The body is too large."),
            Self::NoMemory => f.write_str(
                "The bodies of other requests fill this node's memory for them. Try again, or send a smaller body.",
            ),
            Self::Slow => write!(f, "The body has not arrived within {} s.", BODY_TIME_MAX.as_secs()),
            Self::Broken { bytes_read, error } => {
                write!(f, "The body cannot be read after byte {bytes_read}: {}.", error.source().unwrap_or(error))
            }
        }
    }
}

/// The next bytes of a body. Nothing is lost if the future is dropped.
pub(crate) async fn next(body: &mut Incoming, bytes_read: usize) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(|error| BodyError::Broken { bytes_read, error })?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Reads all of a body. `reserve` is asked for its size so far as the bytes arrive, so that a length alone holds no memory.
pub(crate) async fn whole(
    body: &mut Incoming,
    visit: &Visit,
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
    visit.unsettle();
    let read = timeout(BODY_TIME_MAX - SLOW_AFTER, &mut reading).await;
    visit.settle();
    read.unwrap_or(Err(BodyError::Slow))
}

/// Drops what a handler has left of a body. Returns whether the connection can take another request.
pub(crate) async fn discard(body: &mut Incoming, expects_continue: bool) -> bool {
    if body.is_end_stream() {
        return true;
    }
    // Reading would tell such a client to send the body.
    if expects_continue {
        return false;
    }
    let rest = async {
        while next(body, 0).await?.is_some() {}
        Ok::<_, BodyError>(())
    };
    matches!(timeout(DISCARD_TIME_MAX, rest).await, Ok(Ok(())))
}
