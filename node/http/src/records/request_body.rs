//! Reads the body of a request, within limits on size, time and memory.

use super::caller::{Budget, BudgetShare, Caller, attach_share};
use super::{Gateway, stopping_error};
use crate::port::body::{self, BodyError};
use crate::port::{BoxFuture, ConnectionContext, headers};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use parking_lot::Mutex;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// The memory for the bodies of all requests in flight, unless four bodies of the maximum size need more.
const MEMORY_BYTES_MIN: usize = 128 << 20;
/// The largest body of a token that is bound to a key. It fits into such a token's part of the memory.
const BOUND_TOKEN_BYTES_MAX: usize = 4 << 20;
/// The longest wait for the next chunk of a streamed body.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of bytes decompressed between two checks of the limits.
const INFLATE_STEP_BYTES: u64 = 64 << 10;

/// The memory budget for request bodies, of which one user may use half.
#[derive(Clone)]
pub(super) struct BodyMemory {
    budget: Arc<Budget>,
    bytes_max: usize,
}

impl BodyMemory {
    pub(super) fn new(request_bytes_max: usize) -> Self {
        let bytes_max = MEMORY_BYTES_MIN.max(4 * request_bytes_max);
        Self { budget: Budget::half_per_user("bytes of requests in flight", bytes_max), bytes_max }
    }

    /// Grows `share` to `size` bytes. As many bytes must remain free, so that stalled large bodies never block small ones.
    fn grow(&self, share: &mut BudgetShare, size: usize) -> Result<(), RestApiError> {
        share.resize(size)?;
        if self.budget.used() + size > self.bytes_max {
            return Err(RestApiError::new(RestErrorCode::Unavailable, BodyError::NoMemory.to_string()));
        }
        Ok(())
    }
}

/// The unread remainder of a body. Dropping it returns it to `exchange`, which must discard it before the connection
/// can serve another request.
pub(super) struct UnreadBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl UnreadBody {
    pub(super) fn new(body: Incoming) -> (Self, oneshot::Receiver<Incoming>) {
        let (sender, rest) = oneshot::channel();
        (Self(Some((body, sender))), rest)
    }
}

impl Drop for UnreadBody {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take() {
            // If the response has started, the receiver is gone, and hyper closes the connection afterwards.
            let _ = sender.send(body);
        }
    }
}

/// The caller and the connection whose limits apply to a body.
#[derive(Clone)]
pub(super) struct BodyOwner {
    pub(super) gateway: Arc<Gateway>,
    pub(super) context: Arc<ConnectionContext>,
    pub(super) caller: Caller,
}

/// A request body, which a handler reads either completely or in chunks.
pub(crate) struct RequestBody {
    owner: BodyOwner,
    unread: UnreadBody,
    is_chunked: bool,
    is_gzip: bool,
    bytes_read: usize,
    /// The deadline for the next chunk. Like `inflating`, it survives the cancellation of [`Self::next`].
    deadline: Option<Instant>,
    /// The lock is never contended. It lets a handler hold a `&Call` while it waits.
    inflating: Mutex<Option<BoxFuture<'static, Result<Bytes, RestApiError>>>>,
}

impl RequestBody {
    pub(super) fn new(
        owner: BodyOwner,
        headers: &HeaderMap,
        unread: UnreadBody,
    ) -> Result<Self, RestApiError> {
        let encoding = headers::text(headers, "content-encoding").unwrap_or_default().to_ascii_lowercase();
        let is_gzip = match encoding.as_str() {
            "gzip" | "x-gzip" => true,
            // Some clients put the character set here.
            "" | "identity" | "utf-8" => false,
            other => {
                let message = format!(
                    "The Content-Encoding '{}' is not supported. Use gzip, or none.",
                    shortened(other)
                );
                return Err(RestApiError::new(RestErrorCode::UnsupportedMediaType, message));
            }
        };
        let is_chunked = unread.0.as_ref().is_some_and(|(body, _)| body.size_hint().exact().is_none());
        Ok(Self {
            owner,
            unread,
            is_chunked,
            is_gzip,
            bytes_read: 0,
            deadline: None,
            inflating: Mutex::default(),
        })
    }

    /// Whether the request has no `Content-Length`.
    pub(crate) const fn is_chunked(&self) -> bool {
        self.is_chunked
    }

    /// Reads and decompresses the remainder of the body.
    pub(crate) fn read_to_end(&mut self) -> BoxFuture<'static, Result<Bytes, RestApiError>> {
        Box::pin(self.owner.clone().read_to_end(UnreadBody(self.unread.0.take()), self.is_gzip))
    }

    /// Returns the next chunk of a body of any length. A compressed body is a single chunk. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.is_gzip {
            return self.next_inflated().await;
        }
        let Some((body, _)) = &mut self.unread.0 else { return Ok(None) };
        let BodyOwner { gateway, caller, .. } = &self.owner;
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + CHUNK_TIMEOUT);
        let remaining = deadline.saturating_duration_since(Instant::now());
        let chunk = tokio::select! {
            biased;
            () = gateway.port.stopping() => return Err(stopping_error()),
            chunk = timeout(remaining, body::next(body, self.bytes_read)) => chunk,
        };
        self.deadline = None;
        let chunk = chunk.map_err(|_| {
            let message = format!(
                "No byte of the body has arrived for {} s. Send a new request.",
                CHUNK_TIMEOUT.as_secs()
            );
            RestApiError::new(RestErrorCode::RequestTimeout, message)
        })?;
        let Some(chunk) = chunk.map_err(|error| self.owner.to_api_error(&error))? else {
            self.unread.0 = None;
            return Ok(None);
        };
        self.bytes_read += chunk.len();
        let share = gateway.bodies.budget.take(caller, chunk.len())?;
        // Copy the chunk, because even a few bytes would keep hyper's entire buffer allocated.
        Ok(Some(attach_share(chunk.to_vec(), share)))
    }

    async fn next_inflated(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.unread.0.is_some() {
            let whole = self.read_to_end();
            *self.inflating.lock() = Some(whole);
        }
        let whole = std::future::poll_fn(|cx| match &mut *self.inflating.lock() {
            Some(whole) => whole.as_mut().poll(cx).map(Some),
            None => std::task::Poll::Ready(None),
        })
        .await;
        *self.inflating.lock() = None;
        whole.transpose()
    }
}

impl BodyOwner {
    fn bytes_max(&self) -> usize {
        let bytes_max = self.gateway.settings.request_bytes_max;
        if self.caller.bound_key().is_some() { bytes_max.min(BOUND_TOKEN_BYTES_MAX) } else { bytes_max }
    }

    async fn read_to_end(self, mut unread: UnreadBody, is_gzip: bool) -> Result<Bytes, RestApiError> {
        let Some((body, _)) = &mut unread.0 else { return Ok(Bytes::new()) };
        let memory = &self.gateway.bodies;
        let mut share = memory.budget.take(&self.caller, 0)?;
        let mut reserved = Ok(());
        let mut reserve = |size| {
            reserved = memory.grow(&mut share, size);
            reserved.is_ok()
        };
        let read = body::read_to_end(body, &self.context, self.bytes_max(), &mut reserve).await;
        reserved?;
        let bytes = attach_share(read.map_err(|error| self.to_api_error(&error))?, share);
        unread.0 = None;
        if !is_gzip || bytes.is_empty() {
            return Ok(bytes);
        }
        let owner = self.clone();
        self.gateway.offload_for(&self.caller, move || owner.inflate(&bytes)).await?
    }

    fn inflate(&self, compressed: &[u8]) -> Result<Bytes, RestApiError> {
        let memory = &self.gateway.bodies;
        let mut share = memory.budget.take(&self.caller, 0)?;
        let mut decoder = MultiGzDecoder::new(compressed);
        let mut bytes = Vec::new();
        loop {
            let step =
                decoder.by_ref().take(INFLATE_STEP_BYTES).read_to_end(&mut bytes).map_err(|error| {
                    RestApiError::new(
                        RestErrorCode::BadRequest,
                        format!("The Content-Encoding is gzip, but the body is not valid gzip: {error}."),
                    )
                })?;
            if step == 0 {
                return Ok(attach_share(bytes, share));
            }
            if bytes.len() > self.bytes_max() {
                return Err(self.to_api_error(&BodyError::TooLarge));
            }
            memory.grow(&mut share, bytes.len())?;
        }
    }

    fn to_api_error(&self, error: &BodyError) -> RestApiError {
        match error {
            BodyError::TooLarge => {
                let bytes_max = self.bytes_max();
                let is_setting = bytes_max == self.gateway.settings.request_bytes_max;
                let limit = if is_setting {
                    "highwater.http.max.request.bytes"
                } else {
                    "the limit of a token with a key"
                };
                let message = format!(
                    "The body has more than {bytes_max} bytes ({limit}). Send fewer records in one request."
                );
                RestApiError::new(RestErrorCode::TooLarge, message)
            }
            BodyError::NoMemory => RestApiError::new(RestErrorCode::Unavailable, error.to_string()),
            BodyError::TimedOut => RestApiError::new(
                RestErrorCode::RequestTimeout,
                format!("{error} Check its Content-Length, or send a smaller one."),
            ),
            BodyError::Malformed { .. } => RestApiError::new(RestErrorCode::BadRequest, error.to_string()),
        }
    }
}
