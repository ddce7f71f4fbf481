//! Mock brokers that use the Kafka protocol over in-memory streams, and respond through a handler that the test
//! supplies.
#![allow(
    dead_code,
    unreachable_pub,
    missing_debug_implementations,
    reason = "each test file uses a part of it"
)]

use highwater_client::{ClientOptions, Cluster, ClusterOptions, Dial};
use highwater_net_tcp::{
    ApiTable, CloseReason, ConnCtx, ConnInfo, Listen, Reply, ReplyQueue, RequestBatch, Server, ServerLimits,
    Service, ServiceRequest,
};
use highwater_protocol::messages::*;
use highwater_protocol::{
    ApiKey, BrokerFeatures, Reader, RequestBody, ResponseBody, ResponseHeader, Uuid, api_versions_response,
};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A test's request handler. Receives the broker id and the request, and returns the response, or `None` to
/// leave the client waiting.
pub type RequestHandler = dyn Fn(i32, RequestBody) -> Option<ResponseBody> + Send + Sync;

pub struct MockBroker {
    node_id: i32,
    handler: Arc<RequestHandler>,
    table: Arc<ApiTable>,
    pub requests: Mutex<Vec<(ApiKey, i16)>>,
}

impl Service for MockBroker {
    type State = ();

    fn api_table(&self) -> Arc<ApiTable> {
        self.table.clone()
    }

    fn connected(&self, _conn: &ConnInfo, _replies: &ReplyQueue) {}

    fn handle(&self, _conn: &mut ConnCtx<()>, batch: &mut RequestBatch<'_>, replies: &ReplyQueue) {
        for ServiceRequest { slot, header, body, .. } in batch {
            let key = ApiKey::from_code(header.api_key).unwrap();
            let version = header.api_version;
            self.requests.lock().unwrap().push((key, version));
            let Ok(body) = RequestBody::decode(&mut Reader::new(&body), key, version) else {
                replies.reply(slot, Reply::close("malformed"));
                continue;
            };
            let response = match body {
                RequestBody::ApiVersions(_) => {
                    let mut response = api_versions_response(version, &BrokerFeatures::default());
                    let offered = |api: &ApiVersion| self.table.range(api.api_key).copied();
                    response.api_keys.retain_mut(|api| {
                        offered(api).map(|range| api.max_version = range.version_max).is_some()
                    });
                    Some(response.into())
                }
                body => (self.handler)(self.node_id, body),
            };
            if let Some(response) = response {
                let head = ResponseHeader { key, version, correlation_id: header.correlation_id };
                replies.reply(slot, Reply::framed(response.frame(head).unwrap(), vec![]));
            }
        }
    }

    fn disconnected(&self, _conn: ConnCtx<()>, _reason: &CloseReason) {}
}

struct MemoryListener(mpsc::UnboundedReceiver<DuplexStream>);

impl Listen for MemoryListener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, ([10, 0, 0, 1], 40_000).into())),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([10, 0, 0, 2], 9092).into())
    }
}

/// A set of mock brokers with the host names `b1`, `b2` and so on, which a client dials in memory.
#[derive(Clone)]
pub struct MockCluster {
    connectors: Arc<Vec<mpsc::UnboundedSender<DuplexStream>>>,
    pub servers: Arc<Vec<Server<MockBroker>>>,
    pub brokers: Arc<Vec<Arc<MockBroker>>>,
}

impl Dial for MockCluster {
    type Stream = DuplexStream;

    async fn dial(&self, host: &str, _port: u16) -> io::Result<DuplexStream> {
        let number: usize = host.trim_start_matches('b').parse().map_err(|_| io::ErrorKind::NotFound)?;
        let connector = number
            .checked_sub(1)
            .and_then(|n| self.connectors.get(n))
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let (client_end, server_end) = tokio::io::duplex(1 << 16);
        connector.send(server_end).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(client_end)
    }
}

impl MockCluster {
    pub fn build(
        brokers: i32,
        table: ApiTable,
        handler: impl Fn(i32, RequestBody) -> Option<ResponseBody> + Send + Sync + 'static,
    ) -> Self {
        let (handler, table): (Arc<RequestHandler>, _) = (Arc::new(handler), Arc::new(table));
        let (mut connectors, mut servers, mut services) = (Vec::new(), Vec::new(), Vec::new());
        for node_id in 1..=brokers {
            let (handler, table) = (handler.clone(), table.clone());
            let broker = Arc::new(MockBroker { node_id, handler, table, requests: Mutex::default() });
            let server = Server::new(broker.clone(), ServerLimits::default(), Instant::now());
            let (connector, incoming) = mpsc::unbounded_channel();
            let serving = server.clone();
            tokio::spawn(async move { serving.serve("PLAINTEXT", MemoryListener(incoming)).await });
            connectors.push(connector);
            servers.push(server);
            services.push(broker);
        }
        Self { connectors: Arc::new(connectors), servers: Arc::new(servers), brokers: Arc::new(services) }
    }

    /// Creates a client for the mock brokers, with short retry backoffs.
    pub fn client(&self, bootstrap: &str) -> Cluster<MockCluster> {
        Cluster::new(self.clone(), bootstrap, options()).unwrap()
    }

    /// Returns the number of requests for API `key` that the broker with id `broker` has received.
    pub fn request_count(&self, broker: usize, key: ApiKey) -> usize {
        self.brokers[broker - 1]
            .requests
            .lock()
            .unwrap()
            .iter()
            .filter(|(requested, _)| *requested == key)
            .count()
    }
}

pub fn options() -> ClusterOptions {
    ClusterOptions {
        client: ClientOptions { request_max: Duration::from_secs(5), ..ClientOptions::default() },
        call_max: Duration::from_secs(20),
        retry_backoff: Duration::from_millis(2),
        retry_backoff_max: Duration::from_millis(10),
        allow_auto_topic_creation: false,
    }
}

/// Builds a Metadata response with `brokers` brokers and one topic `t`, whose partitions are led by `leaders`.
pub fn metadata(brokers: i32, leaders: &[i32]) -> MetadataResponse {
    let broker = |node_id| MetadataResponseBroker {
        node_id,
        host: format!("b{node_id}"),
        port: 9092,
        ..Default::default()
    };
    let partition = |(index, leader): (usize, &i32)| MetadataResponsePartition {
        partition_index: index as i32,
        leader_id: *leader,
        leader_epoch: 5,
        ..Default::default()
    };
    MetadataResponse {
        brokers: (1..=brokers).map(broker).collect(),
        cluster_id: Some("town".into()),
        controller_id: 1,
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: Uuid([7; 16]),
            partitions: leaders.iter().enumerate().map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}
