//! Opens a connection and performs the hello handshake. Both the dialer and bootstrap discovery use this step.

use super::Shared;
use super::handshake::{self, HandshakeError};
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{Hello, HelloAnswer, PeerAddress};
use std::fmt;
use std::io;
use tokio::time::timeout;

/// The reason why an outgoing connection produced no hello reply.
#[derive(Debug)]
pub(super) enum CallError {
    /// The connection could not be established.
    Connect(io::Error),
    /// The named phase (connecting, or waiting for the hello reply) timed out.
    TimedOut(&'static str),
    /// The handshake failed: the stream broke, or the remote end does not use the peer protocol.
    Handshake(HandshakeError),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::TimedOut(what) => write!(f, "{what} takes too long"),
            Self::Handshake(error) => error.fmt(f),
        }
    }
}

/// A newly opened connection, together with the remote node's reply to the hello.
pub(super) struct Called<S> {
    pub(super) stream: S,
    pub(super) answer: HelloAnswer,
    /// The addresses of other nodes that the remote node included in its reply. Empty except for discovery
    /// hellos.
    pub(super) others: Vec<(BrokerId, PeerAddress)>,
}

impl<D: Dial> Shared<D> {
    /// Connects to `address`, sends `hello` and reads the reply. Connecting and the handshake each have a
    /// timeout.
    pub(super) async fn call(&self, at: &PeerAddress, hello: &Hello) -> Result<Called<D::Stream>, CallError> {
        let stream = timeout(self.options.connect_max, self.dial.dial(&at.host, at.port)).await;
        let mut stream =
            stream.map_err(|_| CallError::TimedOut("connecting"))?.map_err(CallError::Connect)?;
        let answer = timeout(self.options.hello_max, handshake::call(&mut stream, hello)).await;
        let answer = answer.map_err(|_| CallError::TimedOut("the answer to the hello"))?;
        let (answer, others) = answer.map_err(CallError::Handshake)?;
        Ok(Called { stream, answer, others })
    }
}
