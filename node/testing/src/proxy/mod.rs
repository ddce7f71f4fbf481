//! Stands between clients and a node. Like a Kafka broker, it takes the requests of a connection one at a time.

mod exchange;
mod frames;
mod members;
mod offsets;
mod records;
mod watched;

use crate::nodes::network::{Network, Port};
use crate::nodes::{Machine, Running};
use crate::timeline::{Journal, Lane};
use crate::trouble::plan::Plan;
use bytes::Bytes;
use frames::{Frames, LENGTH_BYTES};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_net_tcp::ACCEPT_BACKOFF;
use highwater_protocol::{ApiKey, Message, Reader, RequestHeader, messages as wire};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::net::{TcpListener, TcpStream};
use watched::Context;

/// What the proxies of a cluster have in common.
pub(crate) struct Shared {
    pub(crate) network: Arc<Network>,
    pub(crate) plan: Mutex<Plan>,
    pub(crate) journal: Mutex<Journal>,
    /// The `client.id` of each member that each group has had.
    pub(crate) members: Mutex<SortedMap<String, SortedMap<String, String>>>,
}

impl Shared {
    pub(crate) fn note(&self, lane: Lane, text: &str) {
        self.journal.lock().note(lane, text);
    }

    pub(crate) async fn note_rebalances(&self, coordinator: &Running, group: &str) {
        let rebalances = coordinator.rebalances(group).await;
        let members = self.members.lock().get(group).cloned().unwrap_or_default();
        self.journal.lock().see_rebalances(group, rebalances, &members);
    }
}

#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) machine: Arc<Machine>,
    pub(crate) shared: Arc<Shared>,
}

struct Connection {
    proxy: Proxy,
    client: Frames<TcpStream>,
    broker: Frames<DuplexStream>,
    context: Context,
}

impl Proxy {
    pub(crate) async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    let (network, node) = (self.shared.network.clone(), [self.machine.id]);
                    let traffic = Box::pin(self.clone().relay(client));
                    tokio::spawn(async move { network.carry(&node, traffic).await });
                }
                Err(error) => {
                    self.note(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn relay(self, client: TcpStream) -> Option<()> {
        client.set_nodelay(true).ok()?;
        let context = Context { running: self.machine.running()?, positions: SortedMap::new() };
        let broker = Frames::new(self.shared.network.connect(Port::Clients(self.machine.id))?);
        let mut connection = Connection { proxy: self, client: Frames::new(client), broker, context };
        loop {
            let frame = tokio::select! {
                biased;
                () = connection.broker.closed() => None,
                frame = connection.client.next() => frame,
            };
            if frame.is_none() && connection.client.is_foreign() {
                connection.proxy.note("closes a connection that does not speak Kafka in plain text");
            }
            connection.pass(&frame?).await?;
        }
    }

    fn note(&self, text: &str) {
        self.shared.note(Lane::Node(self.machine.id), text);
    }

    fn kill_for(self, time: Duration) {
        if !self.machine.kill() {
            return;
        }
        self.note("dies");
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            match self.machine.start().await {
                Ok(true) => self.note("starts again"),
                Ok(false) => {}
                Err(error) => self.note(&error.to_string()),
            }
        });
    }
}

impl Connection {
    /// `None` closes the connection. The broker judges what the proxy cannot read.
    async fn pass(&mut self, frame: &Bytes) -> Option<()> {
        let content = frame.slice(LENGTH_BYTES..);
        let mut reader = Reader::new(&content);
        let header = RequestHeader::decode(&mut reader).ok();
        let body = content.slice(content.len() - reader.remaining()..);
        macro_rules! watch {
            ($($key:ident: $request:ident,)*) => {$(
                if let Some(header) = header.as_ref().filter(|header| header.key == ApiKey::$key)
                    && let Ok(request) = wire::$request::decode(&mut Reader::new(&body), header.version)
                {
                    return self.exchange(frame, header, &request).await;
                }
            )*};
        }
        watch! {
            Produce: ProduceRequest,
            Fetch: FetchRequest,
            ShareFetch: ShareFetchRequest,
            ShareAcknowledge: ShareAcknowledgeRequest,
            OffsetCommit: OffsetCommitRequest,
            OffsetFetch: OffsetFetchRequest,
            TxnOffsetCommit: TxnOffsetCommitRequest,
            InitProducerId: InitProducerIdRequest,
            EndTxn: EndTxnRequest,
            JoinGroup: JoinGroupRequest,
            SyncGroup: SyncGroupRequest,
            LeaveGroup: LeaveGroupRequest,
            Heartbeat: HeartbeatRequest,
            ConsumerGroupHeartbeat: ConsumerGroupHeartbeatRequest,
            ShareGroupHeartbeat: ShareGroupHeartbeatRequest,
            StreamsGroupHeartbeat: StreamsGroupHeartbeatRequest,
        }
        let answer = self.broker.ask(frame).await?;
        self.client.send(&answer).await
    }
}
