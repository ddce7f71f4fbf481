//! Tests a node that has sent its close message to a peer that never closes the connection.

use super::common::{RawPeer, node_config};
use highwater_client::TcpDial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{LinkEvent, LinkMessage, TrafficClass};
use highwater_net_tcp::peer::PeerOptions;
use highwater_net_tcp::{Listen, SocketOptions, Stream, TcpListen};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A socket that counts the calls to `poll_read`.
struct PollCountingStream(TcpStream, Arc<AtomicUsize>);

impl AsyncRead for PollCountingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for PollCountingStream {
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

impl Stream for PollCountingStream {}

struct PollCountingListener(TcpListen, Arc<AtomicUsize>);

impl Listen for PollCountingListener {
    type Stream = PollCountingStream;

    async fn accept(&mut self) -> io::Result<(PollCountingStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((PollCountingStream(stream, self.1.clone()), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[tokio::test]
async fn closing_link_does_not_spin_while_it_lingers() {
    let read_polls = Arc::new(AtomicUsize::new(0));
    let address = "127.0.0.1:0".parse().expect("an address");
    let listener = TcpListen::bind(address, SocketOptions::default()).await.expect("a free port");
    let bound = listener.local_addr().expect("it is bound");
    let mut config = node_config(1);
    config.options = PeerOptions { linger_timeout: Duration::from_millis(300), ..config.options };
    let mut one =
        config.start_on(TcpDial::default(), PollCountingListener(listener, read_polls.clone()), bound);
    let (mut raw_peer, _) = RawPeer::handshake(&one, &node_config(2), TrafficClass::Control).await;
    one.wait_for_link_event(BrokerId(2), LinkEvent::Up).await;

    let before = read_polls.load(Ordering::Relaxed);
    one.transport.stop();
    assert_eq!(raw_peer.read_link_message().await, Some(LinkMessage::Stopping));
    one.wait_for_counters("the linger timeout closes the link", |counts| counts.links_open() == 0).await;
    let polls = read_polls.load(Ordering::Relaxed) - before;
    assert!(polls < 50, "the lingering task polled its socket {polls} times");
}
