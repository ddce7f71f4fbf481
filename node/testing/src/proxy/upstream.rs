//! A proxy's connection to its broker. For a fault-free client, it reconnects after the broker has restarted.

use super::Proxy;
use super::frames::Frames;
use super::sasl::SaslState;
use crate::nodes::{ClientRole, RunningNode};
use bytes::Bytes;
use highwater_protocol::{ApiKey, RequestHeader};
use std::sync::Arc;
use tokio::io::DuplexStream;

pub(super) struct Upstream {
    proxy: Proxy,
    frames: Frames<DuplexStream>,
    /// The incarnation of the node at the other end of `frames`.
    pub(super) running: RunningNode,
    pub(super) sasl: SaslState,
}

/// Whether the broker may delay the response for long. An outage cannot wait for such a request, but the proxy can
/// repeat it, because it writes no record.
pub(super) const fn is_long_poll(key: ApiKey) -> bool {
    matches!(key, ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
}

impl Upstream {
    /// Returns `None` if the node is down.
    pub(super) async fn connect(proxy: Proxy) -> Option<Self> {
        if proxy.role == ClientRole::FaultFree {
            proxy.shared.outage_gate.admit().await;
        }
        let running = proxy.machine.running()?;
        let frames = Frames::new(proxy.machine.connect(proxy.role)?);
        Some(Self { proxy, frames, running, sasl: SaslState::Anonymous })
    }

    /// Waits until the broker's side has closed, and the client's side has to close as well.
    pub(super) async fn closed(&mut self) {
        self.frames.closed().await;
        if self.can_reconnect() {
            std::future::pending::<()>().await;
        }
    }

    /// Sends a request that has no response.
    pub(super) async fn send(&mut self, frame: &[u8]) -> Option<()> {
        if self.proxy.role == ClientRole::FaultFree {
            self.proxy.shared.outage_gate.admit().await;
            self.reconnect_if_restarted().await?;
        }
        self.frames.send(frame).await
    }

    /// Sends a request, and returns its response, or `None` if the connection is lost.
    pub(super) async fn round_trip(&mut self, frame: &[u8], header: Option<&RequestHeader>) -> Option<Bytes> {
        if self.proxy.role != ClientRole::FaultFree {
            return self.frames.round_trip(frame).await;
        }
        loop {
            let permit = self.proxy.shared.outage_gate.admit().await;
            self.reconnect_if_restarted().await?;
            if !header.is_some_and(|header| is_long_poll(header.key)) {
                return self.frames.round_trip(frame).await;
            }
            drop(permit);
            let response = self.frames.round_trip(frame).await;
            if response.is_some() || !self.can_reconnect() {
                return response;
            }
        }
    }

    fn can_reconnect(&self) -> bool {
        self.proxy.role == ClientRole::FaultFree
            && (self.proxy.shared.outage_gate.is_closed() || self.restarted_node().is_some())
    }

    fn restarted_node(&self) -> Option<RunningNode> {
        self.proxy.machine.running().filter(|running| !Arc::ptr_eq(&running.node, &self.running.node))
    }

    async fn reconnect_if_restarted(&mut self) -> Option<()> {
        let Some(running) = self.restarted_node() else { return Some(()) };
        self.running = running;
        self.frames = Frames::new(self.proxy.machine.connect(self.proxy.role)?);
        self.sasl.restore(&mut self.frames, self.proxy.shared.access.login.as_ref()).await
    }
}
