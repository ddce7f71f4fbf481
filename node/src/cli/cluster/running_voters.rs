//! Which other voters of a stopped node's cluster still run. They are greeted at their listeners for nodes, which answer without
//! a controller.

use highwater_broker::controller::rescue::RescuePlan;
use highwater_cli_common::connect::block_on;
use highwater_cli_common::output::note;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    HandshakeRejection, Hello, HelloReply, LocalPeer, PeerAddress, PeerIdentity, TrafficClass,
};
use highwater_report::CliError;
use highwater_report::random::random;
use std::fmt;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a machine may take to accept a connection, and then a node to answer.
const ANSWER_MAX: Duration = Duration::from_millis(1500);

/// A program that runs at the address of a voter, and is not known to be harmless.
#[derive(Debug)]
pub(super) struct Running {
    id: BrokerId,
    at: PeerAddress,
    /// False if it does not say whose it is, as a node with TLS or one that stands still.
    is_of_cluster: bool,
}

impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, at, is_of_cluster } = self;
        if *is_of_cluster {
            write!(f, "node {id} of this cluster runs at {at}")
        } else {
            write!(f, "a program listens at {at}, the address of node {id}")
        }
    }
}

/// Greets all other voters at once.
pub(super) fn find(rescue: &RescuePlan, cluster_id: Option<String>) -> Result<Vec<Running>, CliError> {
    let me = rescue.me;
    let identity = PeerIdentity { id: me.id, incarnation: random()?, directory_id: me.directory_id.0 };
    let local = LocalPeer { identity, cluster_id, address: None };
    let placed = rescue.other_voters.iter().filter_map(|(id, at)| Some((*id, at.clone()?)));
    let greetings = placed.map(|(id, at)| greet(local.hello(id, TrafficClass::Control), at));
    block_on(async { Ok(futures_util::future::join_all(greetings).await.into_iter().flatten().collect()) })
}

async fn greet(hello: Hello, at: PeerAddress) -> Option<Running> {
    let id = hello.to;
    let mut stream = match timeout(ANSWER_MAX, TcpStream::connect((at.host.as_str(), at.port))).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => return None,
        _ => {
            note(format!("node {id} cannot be reached at {at}: make sure that it does not run"));
            return None;
        }
    };
    let is_of_cluster = match timeout(ANSWER_MAX, answer(&mut stream, &hello)).await.ok().flatten() {
        // A node with an empty disk has joined no cluster, and cannot vote in this one.
        Some(HelloReply::Accepted { cluster_id: None, .. }) => return None,
        Some(HelloReply::Rejected(HandshakeRejection::ForeignCluster { .. })) => return None,
        Some(HelloReply::Accepted { .. }) => true,
        Some(HelloReply::Rejected(_)) | None => false,
    };
    Some(Running { id, at, is_of_cluster })
}

async fn answer(stream: &mut TcpStream, hello: &Hello) -> Option<HelloReply> {
    stream.write_all(&hello.encode()).await.ok()?;
    let mut bytes = Vec::new();
    // The decoder refuses an answer beyond its limit.
    while stream.read_buf(&mut bytes).await.ok()? > 0 {
        if let Some((answer, ..)) = HelloReply::decode(&bytes).ok()? {
            return Some(answer);
        }
    }
    None
}
