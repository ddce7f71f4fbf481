//! The proxy between clients and a node. Like a Kafka broker, it handles a connection's requests one at a time.

mod consumers;
mod exchange;
mod frames;
mod hold;
mod members;
mod offsets;
mod outage;
mod records;
mod sasl;
mod shared;
mod start_offsets;
mod upstream;
mod watched;

pub(crate) use shared::ClusterState;

use crate::access::{ClientStream, TlsAcceptor};
use crate::faults::library::Library;
use crate::nodes::network::BUFFER_BYTES;
use crate::nodes::{ClientRole, Machine};
use crate::timeline::Lane;
use bytes::Bytes;
use frames::{Frames, LENGTH_BYTES};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::ACCEPT_BACKOFF;
use highwater_protocol::{ApiKey, Message, Reader, RequestHeader, messages as wire};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::net::{TcpListener, TcpStream};
use upstream::Upstream;
use watched::ConnectionContext;

#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) machine: Arc<Machine>,
    pub(crate) shared: Arc<ClusterState>,
    pub(crate) role: ClientRole,
}

struct Connection {
    proxy: Proxy,
    id: u64,
    client: Frames<Box<dyn ClientStream>>,
    broker: Upstream,
    context: ConnectionContext,
    /// Known from the first request on.
    library: Option<Library>,
    /// See [`RequestInfo::is_established`](crate::faults::RequestInfo::is_established).
    is_established: bool,
    kill_state: Arc<Mutex<KillState>>,
}

/// Lets a killed service's last write or commit reach the journal, because the broker executes it regardless.
#[derive(Default)]
struct KillState {
    has_unrecorded_request: bool,
    is_service_killed: bool,
}

impl Proxy {
    pub(crate) async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => self.spawn_connection(self.clone().accept(client)),
                Err(error) => {
                    self.note(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Opens a connection to this proxy that needs no socket and no TLS.
    pub(crate) fn connect_in_process(&self) -> DuplexStream {
        let (local, remote) = tokio::io::duplex(BUFFER_BYTES);
        self.spawn_connection(self.clone().serve_connection(Box::new(remote)));
        local
    }

    fn spawn_connection(&self, traffic: impl Future<Output = ()> + Send + 'static) {
        let network = self.shared.network.clone();
        let node = [self.machine.id];
        let traffic = Box::pin(traffic);
        tokio::spawn(async move { network.run_while_connected(&node, traffic).await });
    }

    /// Terminates TLS, because the proxy has to read the requests.
    async fn accept(self, client: TcpStream) {
        let is_down = self.role != ClientRole::FaultFree && self.machine.running().is_none();
        if is_down || client.set_nodelay(true).is_err() {
            return;
        }
        let stream = match &self.shared.access.tls {
            Some(TlsAcceptor(handshake)) => handshake(client).await,
            None => Ok(Box::new(client) as Box<dyn ClientStream>),
        };
        match stream {
            Ok(stream) => self.serve_connection(stream).await,
            Err(error) => self.note(&format!("closes a connection: {error}")),
        }
    }

    async fn serve_connection(self, client: Box<dyn ClientStream>) {
        let shared = self.shared.clone();
        let is_service = self.role == ClientRole::Service;
        let id = shared.next_connection();
        let kill_state = Arc::<Mutex<KillState>>::default();
        let mut relay = Box::pin(self.relay(client, id, kill_state.clone()));
        tokio::select! {
            biased;
            // The connection stays open and silent, so that the service cannot react to a disconnect before it dies.
            () = shared.services.wait_for_kill_request(), if is_service => {
                kill_state.lock().is_service_killed = true;
                if kill_state.lock().has_unrecorded_request {
                    relay.as_mut().await;
                }
                shared.services.wait_until_killed().await;
            }
            _ = &mut relay => {}
        }
        shared.journal.lock().connection_closed(id);
        shared.consumers.lock().connection_closed(id);
    }

    async fn relay(
        self,
        client: Box<dyn ClientStream>,
        id: u64,
        kill_state: Arc<Mutex<KillState>>,
    ) -> Option<()> {
        let broker = Upstream::connect(self.clone()).await?;
        let context = ConnectionContext { running: broker.running.clone(), positions: SortedMap::new() };
        let mut connection = Connection {
            proxy: self,
            id,
            client: Frames::new(client),
            broker,
            context,
            library: None,
            is_established: false,
            kill_state,
        };
        loop {
            let frame = tokio::select! {
                biased;
                () = connection.broker.closed() => None,
                frame = connection.client.next() => frame,
            };
            if frame.is_none() && connection.client.is_other_protocol() {
                connection.proxy.note("closes a connection that does not speak Kafka in plain text");
            }
            connection.forward(&frame?).await?;
        }
    }

    fn note(&self, text: &str) {
        self.shared.note(Lane::Node(self.machine.id), text);
    }
}

impl Connection {
    /// Forwards one request and its response. Returns `None` to close the connection. A request that the proxy
    /// cannot decode goes to the broker unchanged.
    async fn forward(&mut self, frame: &Bytes) -> Option<()> {
        let content = frame.slice(LENGTH_BYTES..);
        let mut reader = Reader::new(&content);
        let header = RequestHeader::decode(&mut reader).ok();
        let body = content.slice(content.len() - reader.remaining()..);
        self.identify_library(header.as_ref(), &content);
        if let Some(header) = &header {
            self.observe(header, &body);
        }
        macro_rules! watch {
            ($($key:ident: $request:ident,)*) => {$(
                if let Some(header) = header.as_ref().filter(|header| header.key == ApiKey::$key)
                    && let Ok(request) = wire::$request::decode(&mut Reader::new(&body), header.version)
                {
                    self.exchange(frame, header, &request).await?;
                    self.is_established = true;
                    return Some(());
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
        let response = self.broker.round_trip(frame, header.as_ref()).await?;
        if let Some(header) = &header {
            self.broker.sasl.observe(header, &body, &response);
        }
        self.is_established |= header.as_ref().is_some_and(|header| header.key != ApiKey::ApiVersions);
        if let Some(header) = header.filter(|header| header.key == ApiKey::ListOffsets) {
            self.observe_listed_offsets(&header, &body, &response);
        }
        self.client.send(&response).await
    }

    fn identify_library(&mut self, header: Option<&RequestHeader>, request: &[u8]) {
        let libraries = &self.proxy.shared.libraries;
        if let Some((client, library)) = Library::of_request(request) {
            self.library = Some(libraries.lock().learn(client, library));
        } else if let Some(header) = header {
            let client = header.client_id.as_deref().unwrap_or_default();
            let library =
                self.library.get_or_insert_with(|| libraries.lock().of(client, header.correlation_id));
            if library.is_ruled_out_by(header.key, header.version) {
                *library = libraries.lock().learn(client, Library::Unnamed);
            }
        }
    }

    /// Records side effects of a request that its facts do not cover.
    fn observe(&self, header: &RequestHeader, body: &Bytes) {
        let shared = &self.proxy.shared;
        let reader = &mut Reader::new(body);
        if header.key == ApiKey::Fetch {
            self.observe_fetch_offsets(header, body);
        } else if header.key == ApiKey::CreateTopics
            && let Ok(request) = wire::CreateTopicsRequest::decode(reader, header.version)
        {
            let has_partition_count =
                |it: &&wire::CreatableTopic| it.num_partitions > 0 || !it.assignments.is_empty();
            for topic in request.topics.iter().filter(has_partition_count) {
                shared.plan.lock().usage.record_explicit_partitions(&topic.name);
            }
        } else if header.key == ApiKey::LeaveGroup
            && let Ok(request) = wire::LeaveGroupRequest::decode(reader, header.version)
        {
            for member in &request.members {
                shared.consumers.lock().remove_member(&request.group_id, &member.member_id);
            }
        }
    }
}
