//! Queries the running nodes of a stopped node's cluster for their metadata.

use super::{MetadataReply, MetadataRequest};
use crate::controller::salvage::SalvagedMetadata;
use crate::controller::snapshot;
use crate::runtime::clock::Clock;
use bytes::{Buf, Bytes, BytesMut};
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::SnapshotId;
use highwater_core::quorum::recovery_source::{MetadataProbe, MetadataSummary, UnknownCause};
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    FRAME_LENGTH_BYTES, Frame, FrameFormat, FrameKind, HandshakeRejection, Hello, HelloReply, LinkMessage,
    LocalPeer, PeerAddress, PeerIdentity, TrafficClass,
};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How long a host may take to accept the connection, and then how long its node may take for the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long TLS and authentication may take together.
const SECURE_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node may take to read and send its metadata.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// A node closes a connection on which it receives nothing for five seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The results of querying all other nodes.
#[derive(Debug, Default)]
pub(in crate::controller) struct ProbedNodes {
    pub(in crate::controller) probes: SortedMap<BrokerId, MetadataProbe>,
    /// The address from which each probe came.
    pub(in crate::controller) addresses: SortedMap<BrokerId, PeerAddress>,
}

#[derive(Clone, Debug)]
pub(in crate::controller) struct MetadataCopyClient<D> {
    pub(in crate::controller) dial: D,
    pub(in crate::controller) secure_dial: Option<D>,
    pub(in crate::controller) clock: Clock,
    /// The stopped node.
    pub(in crate::controller) node: BrokerId,
    pub(in crate::controller) cluster_id: String,
}

impl<D: Dial + Clone> MetadataCopyClient<D> {
    /// Queries the nodes that `local` lists, concurrently. Continues with the nodes and addresses in their replies, because
    /// `local` may be outdated.
    pub(in crate::controller) async fn probe_all(&self, local: &MetadataSummary) -> ProbedNodes {
        let mut nodes = ProbedNodes::default();
        let mut pending = local.nodes.clone();
        let mut tried = Vec::new();
        while !pending.is_empty() {
            let mut tasks = Vec::new();
            for (id, address) in pending.drain(..).filter(|(id, _)| *id != self.node) {
                let known =
                    nodes.probes.entry(id).or_insert(MetadataProbe::Unknown(UnknownCause::Unreachable));
                let Some(address) = address else { continue };
                if matches!(known, MetadataProbe::Unknown(_)) && !tried.contains(&(id, address.clone())) {
                    tried.push((id, address.clone()));
                    tasks.push((id, address.clone(), tokio::spawn(self.clone().probe(id, address))));
                }
            }
            for (id, address, task) in tasks {
                let probe = task.await.expect("a probe neither panics nor is cancelled");
                if let MetadataProbe::Summary(summary) = &probe {
                    pending.extend(summary.nodes.iter().cloned());
                }
                if nodes.probes.get(&id).is_none_or(|earlier| evidence(earlier) <= evidence(&probe)) {
                    nodes.probes.insert(id, probe);
                    nodes.addresses.insert(id, address);
                }
            }
        }
        nodes
    }

    async fn probe(self, id: BrokerId, address: PeerAddress) -> MetadataProbe {
        match self.request(id, &address, MetadataRequest::Summary).await {
            Ok((reply, _)) => MetadataProbe::Summary(reply.summary),
            Err(cause) => MetadataProbe::Unknown(cause),
        }
    }

    /// Downloads the metadata of node `id`. Returns `None` if that fails, or if they no longer match `expected`.
    pub(in crate::controller) async fn fetch(
        &self,
        id: BrokerId,
        address: &PeerAddress,
        expected: &MetadataSummary,
    ) -> Option<SalvagedMetadata> {
        let (reply, mut payload) = self.request(id, address, MetadataRequest::Snapshot).await.ok()?;
        let tip = expected.lineage.tip();
        let snapshot_id = SnapshotId { end: tip.end, epoch: tip.epoch };
        let loaded = snapshot::decode(payload.pop()?, snapshot_id).ok()?;
        let is_expected =
            loaded.lineage.tip() == tip && loaded.image.cluster_id() == Some(self.cluster_id.as_str());
        is_expected.then(|| SalvagedMetadata {
            changed_at: reply.changed_at,
            committed: expected.committed.min(tip.end),
            ..SalvagedMetadata::from_snapshot(snapshot_id, loaded)
        })
    }

    /// Returns the handshake request for node `to`. It has a negative node id, so that the receiver replies on the same
    /// connection, and does not take the command for a new process of the stopped node.
    fn hello(&self, to: BrokerId) -> Hello {
        let id = BrokerId((-2_i32).saturating_sub(self.node.0));
        let identity = PeerIdentity { id, incarnation: [0; 16], directory_id: [0; 16] };
        LocalPeer { identity, cluster_id: Some(self.cluster_id.clone()), address: None }
            .hello(to, TrafficClass::Bulk)
    }

    /// Tries a plain connection first, so that a failed handshake is never mistaken for a node that is down.
    async fn connect(&self, address: &PeerAddress) -> Result<D::Stream, UnknownCause> {
        let clock = &self.clock;
        let after = |timeout: Duration| Some(clock.mono() + timeout);
        let stream =
            match clock.before(after(CONNECT_TIMEOUT), self.dial.dial(&address.host, address.port)).await {
                Some(Ok(stream)) => stream,
                Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    return Err(UnknownCause::Stopped);
                }
                Some(Err(_)) | None => return Err(UnknownCause::Unreachable),
            };
        let Some(secure_dial) = &self.secure_dial else { return Ok(stream) };
        drop(stream);
        let secured =
            clock.before(after(SECURE_CONNECT_TIMEOUT), secure_dial.dial(&address.host, address.port)).await;
        secured.and_then(Result::ok).ok_or(UnknownCause::Unidentified)
    }

    async fn request(
        &self,
        id: BrokerId,
        address: &PeerAddress,
        request: MetadataRequest,
    ) -> Result<(MetadataReply, Vec<Bytes>), UnknownCause> {
        let clock = &self.clock;
        let after = |timeout: Duration| Some(clock.mono() + timeout);
        let stream = self.connect(address).await?;
        let mut connection = PeerConnection { stream, received: BytesMut::new() };
        let format =
            match clock.before(after(CONNECT_TIMEOUT), connection.handshake(&self.hello(id))).await.flatten()
            {
                // A node with an empty disk has joined no cluster.
                Some(HelloReply::Accepted { cluster_id: None, .. })
                | Some(HelloReply::Rejected(HandshakeRejection::ForeignCluster { .. })) => {
                    return Err(UnknownCause::Stopped);
                }
                Some(HelloReply::Accepted { format, .. }) => {
                    FrameFormat::from_version(format).ok_or(UnknownCause::NotServed)?
                }
                Some(HelloReply::Rejected(_)) | None => return Err(UnknownCause::Unidentified),
            };
        let frame =
            clock.before(after(REPLY_TIMEOUT), connection.exchange(clock, format, request)).await.flatten();
        frame.and_then(|frame| Some((super::decode(&frame)?, frame.payload))).ok_or(UnknownCause::NotServed)
    }
}

/// Ranks the results from several addresses of one node by how much they reveal about it.
const fn evidence(probe: &MetadataProbe) -> u8 {
    match probe {
        MetadataProbe::Unknown(UnknownCause::Stopped | UnknownCause::Unreachable) => 0,
        MetadataProbe::Unknown(UnknownCause::Unidentified | UnknownCause::NotServed) => 1,
        MetadataProbe::Summary(_) => 2,
    }
}

/// A connection for one request. Its methods return `None` if it breaks or carries invalid bytes.
struct PeerConnection<S> {
    stream: S,
    received: BytesMut,
}

impl<S: AsyncRead + AsyncWrite + Unpin> PeerConnection<S> {
    async fn send(&mut self, bytes: &[u8]) -> Option<()> {
        self.stream.write_all(bytes).await.ok()?;
        self.stream.flush().await.ok()
    }

    async fn receive(&mut self) -> Option<()> {
        (self.stream.read_buf(&mut self.received).await.ok()? > 0).then_some(())
    }

    async fn handshake(&mut self, hello: &Hello) -> Option<HelloReply> {
        self.send(&hello.encode()).await?;
        loop {
            self.receive().await?;
            // The decoder rejects a reply that exceeds its size limit.
            if let Some((reply, _, size)) = HelloReply::decode(&self.received).ok()? {
                self.received.advance(size);
                return Some(reply);
            }
        }
    }

    /// Sends `request`, and returns the reply. Skips the frames of other kinds.
    async fn exchange(
        &mut self,
        clock: &Clock,
        format: FrameFormat,
        request: MetadataRequest,
    ) -> Option<Frame> {
        self.send(&format.encode(&super::encode(&request))).await?;
        loop {
            match clock.before(Some(clock.mono() + KEEP_ALIVE_INTERVAL), self.receive_reply(format)).await {
                Some(reply) => return reply,
                None => self.send(&format.encode(&LinkMessage::KeepAlive.to_frame())).await?,
            }
        }
    }

    /// This method is cancel safe.
    async fn receive_reply(&mut self, format: FrameFormat) -> Option<Frame> {
        loop {
            match self.received.first_chunk().map(|prefix| u32::from_be_bytes(*prefix) as usize) {
                Some(length) if length > TrafficClass::Bulk.frame_bytes_max() => return None,
                Some(length) if self.received.len() >= FRAME_LENGTH_BYTES + length => {
                    self.received.advance(FRAME_LENGTH_BYTES);
                    let frame = format.decode(self.received.split_to(length).freeze()).ok()?;
                    if frame.kind == FrameKind::MetadataCopy {
                        return Some(frame);
                    }
                }
                _ => self.receive().await?,
            }
        }
    }
}
