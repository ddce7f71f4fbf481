//! The body of a request, within the limits of size, time and memory.

use super::caller::{Allowance, Caller, Share, counted};
use super::{Gateway, node_stops};
use crate::port::body::{self, BodyError};
use crate::port::{Boxed, Visit, headers};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use highwater_core::sync::Mutex;
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::json::shortened;
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The memory for the bodies of all requests under way, unless four of the largest need more.
const MEMORY_BYTES_MIN: usize = 128 << 20;
/// The largest body of a token that is bound to a key. It fits into such a token's part of the memory.
const BOUND_TOKEN_BYTES_MAX: usize = 4 << 20;
/// How long a body that is read piece by piece may pause.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How much is decompressed between two checks of the limits.
const INFLATE_STEP_BYTES: u64 = 64 << 10;

/// The memory for bodies. One user gets half of it.
#[derive(Clone)]
pub(super) struct BodyMemory {
    allowance: Arc<Allowance>,
    bytes_max: usize,
}

impl BodyMemory {
    pub(super) fn new(request_bytes_max: usize) -> Self {
        let bytes_max = MEMORY_BYTES_MIN.max(4 * request_bytes_max);
        Self { allowance: Allowance::half_per_user("bytes of requests under way", bytes_max), bytes_max }
    }

    /// A body must leave as much free as it has, so that large ones that stall never keep small ones out.
    fn grow(&self, share: &mut Share, size: usize) -> Result<(), RestApiError> {
        share.resize(size)?;
        if self.allowance.used() + size > self.bytes_max {
            return Err(RestApiError::new(RestErrorCode::Unavailable, BodyError::NoMemory.to_string()));
        }
        Ok(())
    }
}

/// What has not been read of a body. It goes back to the exchange, which must pass it before the connection's next request.
pub(super) struct Unread(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl Unread {
    pub(super) fn new(body: Incoming) -> (Self, oneshot::Receiver<Incoming>) {
        let (give_back, rest) = oneshot::channel();
        (Self(Some((body, give_back))), rest)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        if let Some((body, give_back)) = self.0.take() {
            // If the response has begun, nobody takes it, and hyper closes the connection afterwards.
            let _ = give_back.send(body);
        }
    }
}

/// Whose body it is.
#[derive(Clone)]
pub(super) struct Sender {
    pub(super) gateway: Arc<Gateway>,
    pub(super) visit: Arc<Visit>,
    pub(super) caller: Caller,
}

/// See the [module](self).
pub(crate) struct RequestBody {
    sender: Sender,
    unread: Unread,
    is_chunked: bool,
    is_gzip: bool,
    bytes_read: usize,
    /// When the wait for the next piece ends. It outlives a call of [`Self::next`] that is cancelled, and so does `inflating`.
    deadline: Option<Instant>,
    /// The lock is never contended. It lets a handler hold a `&Call` while it waits.
    inflating: Mutex<Option<Boxed<'static, Result<Bytes, RestApiError>>>>,
}

impl RequestBody {
    pub(super) fn new(sender: Sender, headers: &HeaderMap, unread: Unread) -> Result<Self, RestApiError> {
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
            sender,
            unread,
            is_chunked,
            is_gzip,
            bytes_read: 0,
            deadline: None,
            inflating: Mutex::default(),
        })
    }

    /// Whether the client has named no length.
    pub(crate) const fn is_chunked(&self) -> bool {
        self.is_chunked
    }

    /// Reads and decompresses all that is left.
    pub(crate) fn whole(&mut self) -> Boxed<'static, Result<Bytes, RestApiError>> {
        Box::pin(self.sender.clone().read_whole(Unread(self.unread.0.take()), self.is_gzip))
    }

    /// The next piece of a body of any length. A compressed body comes as one piece. Nothing is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.is_gzip {
            return self.next_inflated().await;
        }
        let Some((body, _)) = &mut self.unread.0 else { return Ok(None) };
        let Sender { gateway, caller, .. } = &self.sender;
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + PAUSE_MAX);
        let piece = tokio::select! {
            biased;
            () = gateway.port.stopping() => return Err(node_stops()),
            piece = timeout_at(deadline, body::next(body, self.bytes_read)) => piece,
        };
        self.deadline = None;
        let piece = piece.map_err(|_| {
            let message =
                format!("No byte of the body has come for {} s. Send a new request.", PAUSE_MAX.as_secs());
            RestApiError::new(RestErrorCode::RequestTimeout, message)
        })?;
        let Some(piece) = piece.map_err(|error| self.sender.refusal(&error))? else {
            self.unread.0 = None;
            return Ok(None);
        };
        self.bytes_read += piece.len();
        let share = gateway.bodies.allowance.take(caller, piece.len())?;
        // A copy, because a piece of a few bytes would keep a whole buffer of hyper.
        Ok(Some(counted(piece.to_vec(), share)))
    }

    async fn next_inflated(&mut self) -> Result<Option<Bytes>, RestApiError> {
        if self.unread.0.is_some() {
            let whole = self.whole();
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

impl Sender {
    fn bytes_max(&self) -> usize {
        let bytes_max = self.gateway.settings.request_bytes_max;
        if self.caller.bound_key().is_some() { bytes_max.min(BOUND_TOKEN_BYTES_MAX) } else { bytes_max }
    }

    async fn read_whole(self, mut unread: Unread, is_gzip: bool) -> Result<Bytes, RestApiError> {
        let Some((body, _)) = &mut unread.0 else { return Ok(Bytes::new()) };
        let memory = &self.gateway.bodies;
        let mut share = memory.allowance.take(&self.caller, 0)?;
        let mut reserved = Ok(());
        let mut reserve = |size| {
            reserved = memory.grow(&mut share, size);
            reserved.is_ok()
        };
        let read = body::whole(body, &self.visit, self.bytes_max(), &mut reserve).await;
        reserved?;
        let bytes = counted(read.map_err(|error| self.refusal(&error))?, share);
        unread.0 = None;
        if !is_gzip || bytes.is_empty() {
            return Ok(bytes);
        }
        let sender = self.clone();
        self.gateway.apart_for(&self.caller, move || sender.inflate(&bytes)).await?
    }

    fn inflate(&self, compressed: &[u8]) -> Result<Bytes, RestApiError> {
        let memory = &self.gateway.bodies;
        let mut share = memory.allowance.take(&self.caller, 0)?;
        let mut decoder = MultiGzDecoder::new(compressed);
        let mut bytes = Vec::new();
        loop {
            let step =
                decoder.by_ref().take(INFLATE_STEP_BYTES).read_to_end(&mut bytes).map_err(|error| {
                    RestApiError::new(
                        RestErrorCode::BadRequest,
                        format!("The Content-Encoding is gzip, but the body is no valid gzip: {error}."),
                    )
                })?;
            if step == 0 {
                return Ok(counted(bytes, share));
            }
            if bytes.len() > self.bytes_max() {
                return Err(self.refusal(&BodyError::TooLarge));
            }
            memory.grow(&mut share, bytes.len())?;
        }
    }

    fn refusal(&self, error: &BodyError) -> RestApiError {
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
            BodyError::Slow => RestApiError::new(
                RestErrorCode::RequestTimeout,
                format!("{error} Check its Content-Length, or send a smaller one."),
            ),
            BodyError::Broken { .. } => RestApiError::new(RestErrorCode::BadRequest, error.to_string()),
        }
    }
}
