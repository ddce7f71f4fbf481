//! Stands between clients and a node. Like a Kafka broker, it takes the requests of a connection one at a time.

mod exchange;
mod frames;
mod hold;
mod members;
mod offsets;
mod readers;
mod records;
mod shared;
mod starts;
mod watched;

pub(crate) use shared::Shared;

use crate::access::{ClientStream, TlsAcceptor};
use crate::nodes::Machine;
use crate::nodes::network::Port;
use crate::timeline::Lane;
use crate::trouble::library::Library;
use bytes::Bytes;
use frames::{Frames, LENGTH_BYTES};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::ACCEPT_BACKOFF;
use highwater_protocol::{ApiKey, Message, Reader, RequestHeader, messages as wire};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::net::{TcpListener, TcpStream};
use watched::Context;

#[derive(Clone)]
pub(crate) struct Proxy {
    pub(crate) machine: Arc<Machine>,
    pub(crate) shared: Arc<Shared>,
    /// Whether only services know its address.
    pub(crate) is_for_services: bool,
    pub(crate) tls: Option<TlsAcceptor>,
}

struct Connection {
    proxy: Proxy,
    number: u64,
    client: Frames<Box<dyn ClientStream>>,
    broker: Frames<DuplexStream>,
    context: Context,
    /// Known from the first request on.
    library: Option<Library>,
    /// Whether it has had a response, besides that to ApiVersions.
    is_established: bool,
}

impl Proxy {
    pub(crate) async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    let (network, node) = (self.shared.network.clone(), [self.machine.id]);
                    let traffic = Box::pin(self.clone().attend(client));
                    tokio::spawn(async move { network.carry(&node, traffic).await });
                }
                Err(error) => {
                    self.note(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn attend(self, client: TcpStream) {
        let (shared, is_for_services) = (self.shared.clone(), self.is_for_services);
        let number = shared.next_connection();
        let mut relay = Box::pin(self.relay(client, number));
        tokio::select! {
            biased;
            // The connection stays open and silent, so that the service cannot react to its end before it dies.
            () = shared.services.until_doomed(), if is_for_services => { shared.services.until_dead().await; }
            _ = &mut relay => {}
        }
        shared.journal.lock().connection_closed(number);
        shared.readers.lock().connection_closed(number);
    }

    async fn relay(self, client: TcpStream, number: u64) -> Option<()> {
        client.set_nodelay(true).ok()?;
        let context = Context { running: self.machine.running()?, positions: SortedMap::new() };
        let client = self.shake_hands(client).await?;
        let port = if self.is_for_services { Port::Services } else { Port::Clients };
        let broker = Frames::new(self.shared.network.connect(port(self.machine.id))?);
        let mut connection = Connection {
            proxy: self,
            number,
            client: Frames::new(client),
            broker,
            context,
            library: None,
            is_established: false,
        };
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

    /// The proxy ends TLS, because it has to read the requests.
    async fn shake_hands(&self, client: TcpStream) -> Option<Box<dyn ClientStream>> {
        let Some(TlsAcceptor(accept)) = &self.tls else { return Some(Box::new(client)) };
        accept(client).await.inspect_err(|why| self.note(&format!("closes a connection: {why}"))).ok()
    }

    fn note(&self, text: &str) {
        self.shared.note(Lane::Node(self.machine.id), text);
    }

    fn kill_for(self, time: Duration) {
        if !self.machine.kill() {
            return;
        }
        self.shared.journal.lock().node_died(self.machine.id, "dies");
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
        self.identify(header.as_ref(), &content);
        if let Some(header) = &header {
            self.look_at(header, &body);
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
        let answer = self.broker.ask(frame).await?;
        self.is_established |= header.as_ref().is_some_and(|header| header.key != ApiKey::ApiVersions);
        if let Some(header) = header.filter(|header| header.key == ApiKey::ListOffsets) {
            self.see_listed_offsets(&header, &body, &answer);
        }
        self.client.send(&answer).await
    }

    fn identify(&mut self, header: Option<&RequestHeader>, request: &[u8]) {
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

    /// Takes note of what faults and findings depend on, and no fact tells.
    fn look_at(&self, header: &RequestHeader, body: &Bytes) {
        let (shared, reader) = (&self.proxy.shared, &mut Reader::new(body));
        if header.key == ApiKey::Fetch {
            self.see_fetch_offsets(header, body);
        } else if header.key == ApiKey::CreateTopics
            && let Ok(request) = wire::CreateTopicsRequest::decode(reader, header.version)
        {
            let has_number = |it: &&wire::CreatableTopic| it.num_partitions > 0 || !it.assignments.is_empty();
            for topic in request.topics.iter().filter(has_number) {
                shared.plan.lock().usage.partitions_chosen(&topic.name);
            }
        } else if header.key == ApiKey::LeaveGroup
            && let Ok(request) = wire::LeaveGroupRequest::decode(reader, header.version)
        {
            for member in &request.members {
                shared.readers.lock().left(&request.group_id, &member.member_id);
            }
        }
    }
}
