//! Opens a connection and performs the hello handshake. Both the dialer and bootstrap discovery use this step.

use super::TransportContext;
use super::handshake::{self, HandshakeError};
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{Hello, HelloReply, PeerAddress};
use std::fmt;
use std::io;
use tokio::time::timeout;

/// The reason why an outgoing connection to another node received no reply to its hello, the first message of
/// the handshake.
#[derive(Debug)]
pub(super) enum ConnectError {
    /// The connection could not be established.
    Io(io::Error),
    /// The named phase (connecting, or waiting for the hello reply) timed out.
    TimedOut(&'static str),
    /// The handshake failed: the stream broke, or the remote end does not use the peer protocol.
    Handshake(HandshakeError),
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::TimedOut(phase) => write!(f, "{phase} timed out"),
            Self::Handshake(error) => error.fmt(f),
        }
    }
}

/// A newly opened connection to another node, together with that node's handshake reply, which may be a
/// rejection.
pub(super) struct HandshakeResult<S> {
    pub(super) stream: S,
    pub(super) reply: HelloReply,
    /// The addresses of other nodes that the remote node included in its handshake reply. Empty unless the
    /// handshake was a discovery query to a bootstrap address.
    pub(super) peer_addresses: Vec<(BrokerId, PeerAddress)>,
}

impl<D: Dial> TransportContext<D> {
    /// Connects to `address`, sends `hello` and reads the reply. Connecting and the handshake each have a
    /// timeout.
    pub(super) async fn connect_and_handshake(
        &self,
        address: &PeerAddress,
        hello: &Hello,
    ) -> Result<HandshakeResult<D::Stream>, ConnectError> {
        let stream = timeout(self.options.connect_timeout, self.dial.dial(&address.host, address.port)).await;
        let mut stream =
            stream.map_err(|_| ConnectError::TimedOut("connecting"))?.map_err(ConnectError::Io)?;
        let reply = timeout(self.options.hello_timeout, handshake::send_hello(&mut stream, hello)).await;
        let reply = reply.map_err(|_| ConnectError::TimedOut("waiting for the hello reply"))?;
        let (reply, peer_addresses) = reply.map_err(ConnectError::Handshake)?;
        Ok(HandshakeResult { stream, reply, peer_addresses })
    }
}
