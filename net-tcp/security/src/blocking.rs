//! TLS on a socket that blocks, for the floor of `highwater bench`.

use crate::check::Check;
use crate::socket::{READ_BYTES, WRITE_BYTES};
use crate::tls::Tls;
use rustls::{ServerConnection, StreamOwned};
use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

impl Tls {
    /// The listener's side of a connection, for a thread that may wait. The handshake runs when it is first used.
    pub fn accept_blocking(self: &Arc<Self>, stream: TcpStream) -> io::Result<impl Read + Write + use<>> {
        let config = self.server_config(Check::new(self, false));
        let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
        connection.set_buffer_limit(Some(WRITE_BYTES));
        Ok(StreamOwned::new(connection, ReadAhead(BufReader::with_capacity(READ_BYTES, stream))))
    }
}

/// rustls asks for 4 KiB at a time, so more is read ahead.
struct ReadAhead(BufReader<TcpStream>);

impl Read for ReadAhead {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl Write for ReadAhead {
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
