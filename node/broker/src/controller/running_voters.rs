//! Finds the voters of a stopped node's quorum that still run. The probe is a handshake with each voter's peer
//! listener, which responds even if the cluster has no controller.

use crate::runtime::clock::Clock;
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    HandshakeRejection, Hello, HelloReply, LocalPeer, PeerAddress, TrafficClass,
};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How long a host may take to accept the connection, and then how long its node may take to reply.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A program that listens at a voter's address, and may be that voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningVoter {
    pub id: BrokerId,
    pub address: PeerAddress,
    /// `false` if the program does not identify its cluster, like a node that uses TLS or is suspended.
    pub is_identified: bool,
}

impl fmt::Display for RunningVoter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, address, is_identified } = self;
        if *is_identified {
            write!(f, "node {id} of this cluster runs at {address}")
        } else {
            write!(f, "a program listens at {address}, the address of node {id}")
        }
    }
}

enum ProbeOutcome {
    /// Nothing listens at the address, or the node there cannot vote in this cluster.
    Absent,
    /// The host neither accepts nor refuses the connection.
    Unreachable,
    Running {
        is_identified: bool,
    },
}

/// Probes all `voters` concurrently, and returns those that may run. Calls `on_unreachable` for each voter whose
/// host does not respond.
pub(super) async fn find<D: Dial + Clone>(
    dial: &D,
    clock: &Clock,
    local: &LocalPeer,
    voters: Vec<(BrokerId, PeerAddress)>,
    mut on_unreachable: impl FnMut(BrokerId, &PeerAddress),
) -> Vec<RunningVoter> {
    let mut probes = Vec::new();
    for (id, address) in &voters {
        let hello = local.hello(*id, TrafficClass::Control);
        probes.push(tokio::spawn(probe(dial.clone(), clock.clone(), hello, address.clone())));
    }
    let mut running = Vec::new();
    for ((id, address), probe) in voters.into_iter().zip(probes) {
        match probe.await.expect("a probe neither panics nor is cancelled") {
            ProbeOutcome::Absent => {}
            ProbeOutcome::Unreachable => on_unreachable(id, &address),
            ProbeOutcome::Running { is_identified } => {
                running.push(RunningVoter { id, address, is_identified });
            }
        }
    }
    running
}

async fn probe(dial: impl Dial, clock: Clock, hello: Hello, address: PeerAddress) -> ProbeOutcome {
    let deadline = || Some(clock.mono() + PROBE_TIMEOUT);
    let mut stream = match clock.before(deadline(), dial.dial(&address.host, address.port)).await {
        Some(Ok(stream)) => stream,
        Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return ProbeOutcome::Absent,
        Some(Err(_)) | None => return ProbeOutcome::Unreachable,
    };
    match clock.before(deadline(), handshake(&mut stream, &hello)).await.flatten() {
        // A node with an empty disk has joined no cluster, and cannot vote in this one.
        Some(HelloReply::Accepted { cluster_id: None, .. }) => ProbeOutcome::Absent,
        Some(HelloReply::Rejected(HandshakeRejection::ForeignCluster { .. })) => ProbeOutcome::Absent,
        Some(HelloReply::Accepted { .. }) => ProbeOutcome::Running { is_identified: true },
        Some(HelloReply::Rejected(_)) | None => ProbeOutcome::Running { is_identified: false },
    }
}

async fn handshake(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), hello: &Hello) -> Option<HelloReply> {
    stream.write_all(&hello.encode()).await.ok()?;
    stream.flush().await.ok()?;
    let mut bytes = Vec::new();
    // The decoder rejects a reply that exceeds its size limit.
    while stream.read_buf(&mut bytes).await.ok()? > 0 {
        if let Some((reply, ..)) = HelloReply::decode(&bytes).ok()? {
            return Some(reply);
        }
    }
    None
}
