//! Reads and writes the hello and its reply, which are the first messages on a peer connection. Reads never go
//! past the end of the message, because frames follow it.

use crate::listener::Stream;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{HELLO_BYTES_MAX, Hello, HelloError, HelloReply, PeerAddress, hello_bytes};
use std::fmt;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The reason why the handshake (a hello message and its reply) on a connection between nodes failed.
#[derive(Debug)]
pub(super) enum HandshakeError {
    /// The stream failed or ended during the handshake.
    Io(io::Error),
    /// The remote end sent bytes that are not a valid handshake message (a hello or its reply).
    Hello(HelloError),
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                f.write_str("the connection was closed before the handshake completed")
            }
            Self::Io(error) => error.fmt(f),
            Self::Hello(error) => error.fmt(f),
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<HelloError> for HandshakeError {
    fn from(error: HelloError) -> Self {
        Self::Hello(error)
    }
}

/// Sends `hello`, and returns the reply together with any peer addresses that the reply lists.
pub(super) async fn send_hello<S: Stream>(
    stream: &mut S,
    hello: &Hello,
) -> Result<(HelloReply, Vec<(BrokerId, PeerAddress)>), HandshakeError> {
    stream.write_all(&hello.encode()).await?;
    stream.flush().await?;
    let bytes = read_message(stream).await?;
    let (reply, peer_addresses, _) = HelloReply::decode(&bytes)?.ok_or(HelloError::Malformed)?;
    Ok((reply, peer_addresses))
}

/// Reads and decodes the hello, the first handshake message that a dialing peer sends.
pub(super) async fn read_hello<S: Stream>(stream: &mut S) -> Result<Hello, HandshakeError> {
    let bytes = read_message(stream).await?;
    let (hello, _) = Hello::decode(&bytes)?.ok_or(HelloError::Malformed)?;
    Ok(hello)
}

/// Sends the reply to a peer's handshake message, including the given addresses of other peers.
pub(super) async fn send_reply<S: Stream>(
    stream: &mut S,
    reply: &HelloReply,
    peer_addresses: &[(BrokerId, PeerAddress)],
) -> Result<(), HandshakeError> {
    let peer_addresses = peer_addresses.iter().map(|(id, address)| (*id, address));
    stream.write_all(&reply.encode(peer_addresses)).await?;
    stream.flush().await?;
    Ok(())
}

/// Reads exactly one handshake message, without consuming any later byte. Fails as soon as the bytes cannot be
/// the start of a valid message.
async fn read_message<S: Stream>(stream: &mut S) -> Result<Vec<u8>, HandshakeError> {
    /// The size of the magic and length fields that start every handshake message.
    const PREFIX_BYTES: usize = 6;
    let mut bytes = [0; HELLO_BYTES_MAX];
    let mut filled = 0;
    loop {
        let message_len = hello_bytes(&bytes[..filled])?;
        if message_len == Some(filled) {
            return Ok(bytes[..filled].to_vec());
        }
        let read = stream.read(&mut bytes[filled..message_len.unwrap_or(PREFIX_BYTES)]).await?;
        if read == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        filled += read;
    }
}
