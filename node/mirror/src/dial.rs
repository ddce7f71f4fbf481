//! A type-erased dialer for a mirror's source cluster: TCP or TLS in production, and a simulated network in the
//! simulator.

use highwater_client::{Dial, Login, Stream};
use highwater_core::config::ConfigMap;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A function that creates the dialer for a source cluster from Kafka client settings. An error is a message
/// for the operator, and contains no secret.
pub type OpenSource = Arc<dyn Fn(&ConfigMap) -> Result<SourceDial, String> + Send + Sync>;

trait AnyStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: Stream> AnyStream for S {}

type DialFuture<'a> = Pin<Box<dyn Future<Output = io::Result<SourceStream>> + Send + 'a>>;

trait AnyDial: Send + Sync {
    fn dial_any<'a>(&'a self, host: &'a str, port: u16) -> DialFuture<'a>;

    fn login_any(&self) -> Option<&Login>;
}

impl<D: Dial> AnyDial for D {
    fn dial_any<'a>(&'a self, host: &'a str, port: u16) -> DialFuture<'a> {
        Box::pin(async move { Ok(SourceStream(Box::new(self.dial(host, port).await?))) })
    }

    fn login_any(&self) -> Option<&Login> {
        self.login()
    }
}

/// A type-erased [`Dial`], so that the mirror code is compiled only once for all transports.
#[derive(Clone)]
pub struct SourceDial(Arc<dyn AnyDial>);

impl SourceDial {
    /// Erases the type of `dial`, which opens the connections to a mirror's source cluster.
    pub fn new(dial: impl Dial) -> Self {
        Self(Arc::new(dial))
    }
}

impl fmt::Debug for SourceDial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceDial")
    }
}

impl Dial for SourceDial {
    type Stream = SourceStream;

    async fn dial(&self, host: &str, port: u16) -> io::Result<SourceStream> {
        self.0.dial_any(host, port).await
    }

    fn login(&self) -> Option<&Login> {
        self.0.login_any()
    }
}

/// A type-erased connection that a [`SourceDial`] opened.
pub struct SourceStream(Box<dyn AnyStream>);

impl fmt::Debug for SourceStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceStream")
    }
}

impl Stream for SourceStream {}

impl AsyncRead for SourceStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for SourceStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
