//! Compatibility wrapper for a connection to one broker, which returns the error type of release 7e67183.

use super::{ClientError, ClientOptions, Dial};
use highwater_client::{self as current, Request, Stream};

/// A cloneable handle to a connection to one broker.
#[derive(Clone, Debug)]
pub struct Connection(pub(super) current::Connection);

/// A request in flight: it has been sent, and its response has not been read yet.
#[derive(Debug)]
#[must_use = "the response may be an error"]
pub struct Pending<R>(current::Pending<R>);

impl Connection {
    /// Connects to a broker through `dial`, negotiates API versions, and authenticates if `dial` has
    /// credentials. See [`highwater_client::Connection::connect`].
    pub async fn connect<D: Dial>(
        dial: &D,
        host: &str,
        port: u16,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Ok(Self(current::Connection::connect(dial, host, port, options).await?))
    }

    /// Creates a connection on a stream that is already connected to a broker, and negotiates API versions. See
    /// [`highwater_client::Connection::open`].
    pub async fn open<S: Stream>(stream: S, options: ClientOptions) -> Result<Self, ClientError> {
        Ok(Self(current::Connection::open(stream, options).await?))
    }

    /// Returns the newest version of the request `R` that both client and broker support. Fails if there is
    /// none. See [`highwater_client::Connection::version`].
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        Ok(self.0.version::<R>()?)
    }

    /// Sends a request and waits for its response. See [`highwater_client::Connection::send`].
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.0.send(request).await?)
    }

    /// Sends a request without waiting for its response, so that the caller can pipeline requests. Waits first
    /// if the connection is at its limit of requests in flight. See [`highwater_client::Connection::begin`].
    pub async fn begin<R: Request>(&self, request: &R) -> Result<Pending<R>, ClientError> {
        Ok(Pending(self.0.begin(request).await?))
    }

    /// Sends a request in the given API `version`, without waiting for its response. See
    /// [`highwater_client::Connection::begin_in`].
    pub async fn begin_in<R: Request>(&self, request: &R, version: i16) -> Result<Pending<R>, ClientError> {
        Ok(Pending(self.0.begin_in(request, version).await?))
    }

    /// Sends a request to which the broker does not respond, namely a Produce request with `acks=0`. See
    /// [`highwater_client::Connection::send_unanswered`].
    pub fn send_unanswered<R: Request>(&self, request: &R) -> Result<(), ClientError> {
        Ok(self.0.send_unanswered(request)?)
    }

    /// Whether the connection has closed. See [`highwater_client::Connection::is_closed`].
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl<R: Request> Pending<R> {
    /// Waits for the response to this request and decodes it. See [`highwater_client::Pending::answer`].
    pub async fn answer(self) -> Result<R::Response, ClientError> {
        Ok(self.0.answer().await?)
    }
}
