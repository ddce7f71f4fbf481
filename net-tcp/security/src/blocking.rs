//! Server-side TLS on a blocking socket. `highwater bench` uses it for the minimal ("floor") server against
//! which it compares a broker.

use crate::socket::{READ_BYTES, WRITE_BYTES};
use crate::tls::TlsContext;
use crate::verifier::HandshakeVerifier;
use rustls::{ServerConnection, StreamOwned};
use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

impl TlsContext {
    /// Wraps an accepted blocking socket in server-side TLS. The handshake runs on the first read or write.
    pub fn accept_blocking(self: &Arc<Self>, stream: TcpStream) -> io::Result<impl Read + Write + use<>> {
        let config = self.server_config(HandshakeVerifier::new(self, false));
        let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
        connection.set_buffer_limit(Some(WRITE_BYTES));
        Ok(StreamOwned::new(connection, ReadAheadStream(BufReader::with_capacity(READ_BYTES, stream))))
    }
}

/// A TCP stream with buffered reads and unbuffered writes. The buffer saves system calls, because rustls reads
/// only 4 KiB at a time.
struct ReadAheadStream(BufReader<TcpStream>);

impl Read for ReadAheadStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl Write for ReadAheadStream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(buf)
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(bufs)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.get_mut().flush()
    }
}
