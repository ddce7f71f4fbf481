//! The `Listen` trait, from which a server accepts connections, and its implementation for real or simulated
//! TCP sockets.

pub use highwater_client::Stream;

use std::future::Future;
use std::io;
#[cfg(not(madsim))]
use std::net::IpAddr;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
#[cfg(not(madsim))]
use tokio::net::TcpSocket;
use tokio::net::{TcpListener, TcpStream};

/// A source of incoming connections for a server, such as a TCP listener.
pub trait Listen: Send + 'static {
    /// The byte stream of an accepted connection.
    type Stream: Stream;

    /// Waits for the next connection, and returns it with the client's address. Must be cancel safe: dropping
    /// the future must not lose a connection.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Returns the listening address, with the port that was actually assigned.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The socket options for a listener and the connections that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// Whether to set TCP_NODELAY, which sends small responses without delay. Kafka always sets it.
    pub nodelay: bool,
    /// The value of SO_SNDBUF (`socket.send.buffer.bytes`). `None` uses the operating system's automatic
    /// tuning, as −1 does in the setting.
    pub send_buffer_bytes: Option<usize>,
    /// The value of SO_RCVBUF (`socket.receive.buffer.bytes`). `None` uses the operating system's automatic
    /// tuning, as −1 does in the setting.
    pub receive_buffer_bytes: Option<usize>,
}

impl Default for SocketOptions {
    fn default() -> Self {
        Self { nodelay: true, send_buffer_bytes: None, receive_buffer_bytes: None }
    }
}

/// A TCP listener with the socket options for its connections.
#[derive(Debug)]
pub struct TcpListen {
    listener: TcpListener,
    options: SocketOptions,
}

impl TcpListen {
    /// Binds a listener to `addr`. Port 0 selects a free port.
    pub async fn bind(addr: SocketAddr, options: SocketOptions) -> io::Result<Self> {
        Ok(Self { listener: options.listen(addr).await?, options })
    }

    /// Binds a listener to `port` on all IPv4 and IPv6 addresses. Falls back to IPv4 only if the machine has no
    /// IPv6.
    pub async fn bind_all(port: u16, options: SocketOptions) -> io::Result<Self> {
        match Self::bind((Ipv6Addr::UNSPECIFIED, port).into(), options).await {
            Err(error) if is_ipv6_unavailable(&error) => {
                Self::bind((Ipv4Addr::UNSPECIFIED, port).into(), options).await
            }
            bound => bound,
        }
    }

    /// Wraps a TCP listener that is already bound.
    pub fn new(listener: TcpListener, options: SocketOptions) -> Self {
        Self { listener, options }
    }
}

/// Whether a bind error means that the machine has no IPv6, because either the protocol or the address is
/// unavailable.
fn is_ipv6_unavailable(error: &io::Error) -> bool {
    /// The OS error code EAFNOSUPPORT on Linux and on BSD systems.
    const PROTOCOL_UNSUPPORTED: [i32; 2] = [97, 47];
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error().is_some_and(|code| PROTOCOL_UNSUPPORTED.contains(&code))
}

impl Listen for TcpListen {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = self.listener.accept().await?;
        // If the client has already disconnected, the first read reports it.
        let _ = stream.set_nodelay(self.options.nodelay);
        // A dual-stack listener reports IPv4 clients as ::ffff:10.0.0.7, but limits, logs and operators use
        // 10.0.0.7.
        Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl SocketOptions {
    #[cfg(madsim)]
    async fn listen(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        TcpListener::bind(addr).await
    }

    #[cfg(not(madsim))]
    #[allow(clippy::unused_async, reason = "the simulator's sockets are bound in time")]
    async fn listen(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        /// The maximum number of connections that wait to be accepted. The operating system may impose a lower
        /// limit.
        const BACKLOG: u32 = 1024;
        let socket = match addr {
            SocketAddr::V4(_) => TcpSocket::new_v4(),
            SocketAddr::V6(_) => TcpSocket::new_v6(),
        }?;
        socket.set_reuseaddr(true)?;
        if addr.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) {
            // Accept IPv4 connections too, regardless of net.ipv6.bindv6only.
            socket2::SockRef::from(&socket).set_only_v6(false)?;
        }
        self.set_buffer_sizes(&socket)?;
        socket.bind(addr)?;
        socket.listen(BACKLOG)
    }

    /// Sets the socket's buffer sizes, which accepted sockets inherit. Must run before `listen`, because the
    /// TCP handshake fixes how far the window can grow (tcp(7)).
    #[cfg(not(madsim))]
    fn set_buffer_sizes(&self, socket: &TcpSocket) -> io::Result<()> {
        let size = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Some(bytes) = self.send_buffer_bytes {
            socket.set_send_buffer_size(size(bytes))?;
        }
        if let Some(bytes) = self.receive_buffer_bytes {
            socket.set_recv_buffer_size(size(bytes))?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_inherit_the_listener_buffer_sizes() {
        let options = SocketOptions {
            send_buffer_bytes: Some(30_000),
            receive_buffer_bytes: Some(20_000),
            ..SocketOptions::default()
        };
        let mut listen = TcpListen::bind("127.0.0.1:0".parse().unwrap(), options).await.unwrap();
        let client = TcpStream::connect(listen.local_addr().unwrap()).await.unwrap();
        let sizes = |socket: socket2::SockRef<'_>| {
            (socket.send_buffer_size().unwrap(), socket.recv_buffer_size().unwrap())
        };
        let listening = sizes(socket2::SockRef::from(&listen.listener));
        let (accepted, _) = listen.accept().await.unwrap();
        assert!(accepted.nodelay().unwrap());
        // Linux doubles the requested sizes to allow for its own bookkeeping.
        assert!([(30_000, 20_000), (60_000, 40_000)].contains(&listening), "{listening:?}");
        assert_eq!(sizes(socket2::SockRef::from(&accepted)), listening);
        drop(client);
    }

    #[tokio::test]
    async fn dual_stack_listener_reports_unmapped_client_addresses() {
        let mut listen = TcpListen::bind_all(0, SocketOptions::default()).await.unwrap();
        let port = listen.local_addr().unwrap().port();
        let client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (_, peer) = listen.accept().await.unwrap();
        assert_eq!(peer, client.local_addr().unwrap());
    }

    #[test]
    fn a_machine_without_ipv6_is_recognized() {
        let errors = [97, 99, 98, 13].map(io::Error::from_raw_os_error);
        assert_eq!(
            errors.each_ref().map(is_ipv6_unavailable),
            [true, cfg!(target_os = "linux"), false, false]
        );
    }
}
