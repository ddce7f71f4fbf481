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
    /// See [`highwater_client::Connection::connect`].
    pub async fn connect<D: Dial>(
        dial: &D,
        host: &str,
        port: u16,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Ok(Self(current::Connection::connect(dial, host, port, options).await?))
    }

    /// See [`highwater_client::Connection::open`].
    pub async fn open<S: Stream>(stream: S, options: ClientOptions) -> Result<Self, ClientError> {
        Ok(Self(current::Connection::open(stream, options).await?))
    }

    /// See [`highwater_client::Connection::version`].
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        Ok(self.0.version::<R>()?)
    }

    /// See [`highwater_client::Connection::send`].
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.0.send(request).await?)
    }

    /// See [`highwater_client::Connection::begin`].
    pub async fn begin<R: Request>(&self, request: &R) -> Result<Pending<R>, ClientError> {
        Ok(Pending(self.0.begin(request).await?))
    }

    /// See [`highwater_client::Connection::begin_in`].
    pub async fn begin_in<R: Request>(&self, request: &R, version: i16) -> Result<Pending<R>, ClientError> {
        Ok(Pending(self.0.begin_in(request, version).await?))
    }

    /// See [`highwater_client::Connection::send_unanswered`].
    pub fn send_unanswered<R: Request>(&self, request: &R) -> Result<(), ClientError> {
        Ok(self.0.send_unanswered(request)?)
    }

    /// See [`highwater_client::Connection::is_closed`].
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl<R: Request> Pending<R> {
    /// See [`highwater_client::Pending::answer`].
    pub async fn answer(self) -> Result<R::Response, ClientError> {
        Ok(self.0.answer().await?)
    }
}
