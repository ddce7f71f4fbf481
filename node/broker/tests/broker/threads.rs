//! Runs three nodes on real threads that yield after each unlock, to provoke every race that an unlock allows.
//!
//! The simulators are single-threaded and cannot find these races. Here a wrong order fails an assertion in a
//! node or client, and a lost wake-up leaves a client waiting forever.

use bytes::Bytes;
use highwater_broker::broker::Broker;
use highwater_broker::controller::InitialController;
use highwater_broker::node::{NodeSetup, Platform};
use highwater_broker::runtime::Runtime;
use highwater_broker::runtime::background::Workers;
use highwater_broker::runtime::cell::pause_after_unlocks;
use highwater_broker::runtime::clock::Clock;
use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::meta_store::{MetaStore, MetaStoreError, Put};
use highwater_client::{ClientOptions, Connection, TcpDial};
use highwater_core::batch::{self, BatchBuilder, Codec};
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use highwater_core::metadata::{Controller, Endpoint};
use highwater_core::registration::RegistrationState;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::PeerAddress;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_protocol::{ErrorCode, Request, Uuid, messages as wire};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const HOST: &str = "127.0.0.1";
const TOPIC: &str = "orders";
const PRODUCERS: i64 = 3;
const ROUNDS: i32 = 100;

/// The test timeout, which is so long that only a hanging test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The hook that lets other threads run after each unlock, to provoke races. A yield has no effect while cores
/// are free, so the thread occasionally sleeps for about the duration of a commit.
fn yield_or_sleep() {
    thread_local! { static UNLOCKS: Cell<u32> = const { Cell::new(0) }; }
    if UNLOCKS.replace(UNLOCKS.get() + 1).is_multiple_of(23) {
        std::thread::sleep(Duration::from_millis(8));
    } else {
        std::thread::yield_now();
    }
}

/// A `MetaStore` that discards all writes, which a node must tolerate.
#[derive(Debug)]
struct NoopMetaStore;

impl MetaStore for NoopMetaStore {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, MetaStoreError> {
        Ok(None)
    }

    fn put_batch(&self, _: &[Put]) -> Result<(), MetaStoreError> {
        Ok(())
    }

    fn flush(&self) -> Result<(), MetaStoreError> {
        Ok(())
    }

    fn scan(&self, _: &[u8], _: usize) -> Result<Vec<(Bytes, Bytes)>, MetaStoreError> {
        Ok(Vec::new())
    }
}

async fn listen() -> (TcpListen, u16) {
    let listener = TcpListen::bind(([127, 0, 0, 1], 0).into(), SocketOptions::default()).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Starts three brokers under `dir`, and returns each with its client port.
async fn start_brokers(dir: &Path) -> Vec<(Broker, u16)> {
    let peer_listeners = [listen().await, listen().await, listen().await];
    let voters: Vec<_> = (0..)
        .zip(&peer_listeners)
        .map(|(id, (_, port))| InitialController {
            id: BrokerId(id),
            host: HOST.into(),
            port: *port,
            directory_id: None,
        })
        .collect();
    let mut brokers = Vec::new();
    for (id, (peer_listener, peer_port)) in (0..).zip(peer_listeners) {
        let (clients, port) = listen().await;
        let setup = NodeSetup {
            node_id: BrokerId(id),
            roles: Default::default(),
            data_dir: dir.join(id.to_string()),
            cluster_id: None,
            initial_controllers: voters.clone(),
            bootstrap_servers: Vec::new(),
            fixed: [("min.insync.replicas".into(), "2".into())].into(),
            endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: HOST.into(), port }],
            peer_address: Some(PeerAddress { host: HOST.into(), port: peer_port }),
            open_files_max: 64,
            connections_max: 64,
            seed: [id as u8 + 1; 32],
        };
        let platform = Platform {
            disk: Arc::new(RealDisk),
            open_meta_store: Box::new(|_| Ok(Arc::new(NoopMetaStore))),
            open_peers: highwater_broker::peers::over(TcpDial::default(), peer_listener),
            move_door: None,
            control: tokio::runtime::Handle::current(),
        };
        // Run the workers as tasks, so that they use the threads that yield after unlocks.
        let runtime = Runtime { workers: Workers::Tasks, ..Runtime::real() };
        brokers.push((
            Broker::start_on(runtime, setup, platform, vec![("PLAINTEXT".into(), clients)]).unwrap(),
            port,
        ));
    }
    brokers
}

struct StressClient {
    brokers: Arc<Vec<(Broker, u16)>>,
    connection: Option<Connection>,
}

impl StressClient {
    /// Returns the test topic's id and the index of its leader in `brokers`, according to the first node's
    /// metadata.
    fn topic(&self) -> Option<(Uuid, usize)> {
        let image = self.brokers[0].0.node().image();
        let topic = image.topic(TOPIC)?;
        Some((Uuid(topic.id.0), topic.partitions.get(&PartitionIndex(0))?.leader?.0 as usize))
    }

    /// Sends a request to the partition leader, and retries until it succeeds; `TopicAlreadyExists` counts as
    /// success. Retries are needed because a busy host may cause elections.
    async fn send_until_ok<R: Request>(
        &mut self,
        request: impl Fn(Uuid) -> R,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> R::Response {
        loop {
            let (topic_id, leader) = self.topic().unwrap_or_default();
            if self.connection.is_none() {
                let options = ClientOptions { request_max: 2 * TEST_TIMEOUT, ..Default::default() };
                self.connection =
                    Connection::connect(&TcpDial::default(), HOST, self.brokers[leader].1, options)
                        .await
                        .ok();
            }
            if let Some(connection) = &self.connection
                && let Ok(response) = connection.send(&request(topic_id)).await
                && matches!(code(&response), ErrorCode::None | ErrorCode::TopicAlreadyExists)
            {
                return response;
            }
            self.connection = None;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn create_topic(mut self) {
        let topic = wire::CreatableTopic {
            name: TOPIC.into(),
            num_partitions: 1,
            replication_factor: 3,
            ..Default::default()
        };
        let request =
            wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, validate_only: false };
        self.send_until_ok(|_| request.clone(), |response| response.topics[0].error_code).await;
    }

    /// Changes the topic setting `name` repeatedly. Each change is a metadata commit, which every node must
    /// publish in order.
    async fn configure(mut self, name: &str) {
        for round in 0..ROUNDS {
            let config = wire::IncrementalAlterConfigsRequestAlterableConfig {
                name: name.into(),
                config_operation: 0,
                value: Some((100_000_000 + round).to_string()),
            };
            let resource = wire::IncrementalAlterConfigsRequestResource {
                resource_type: 2,
                resource_name: TOPIC.into(),
                configs: vec![config],
            };
            let request =
                wire::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
            self.send_until_ok(|_| request.clone(), |response| response.responses[0].error_code).await;
        }
    }

    async fn produce(mut self, id: ProducerId) {
        for round in 0..ROUNDS {
            let mut builder =
                BatchBuilder::new(Codec::None).idempotent(id, ProducerEpoch(0), Sequence(round));
            builder.push(Clock::wall(), None, Some(b"order"), &[]);
            let data =
                wire::PartitionProduceData { index: 0, records: Some(builder.build().bytes().clone()) };
            let request = |topic_id| wire::ProduceRequest {
                acks: -1,
                timeout_ms: i32::MAX,
                topic_data: vec![wire::TopicProduceData {
                    name: TOPIC.into(),
                    topic_id,
                    partition_data: vec![data.clone()],
                }],
                transactional_id: None,
            };
            self.send_until_ok(request, |response| response.responses[0].partition_responses[0].error_code)
                .await;
        }
    }

    /// Consumes all records and checks their order. The fetches have no effective timeout, so the test hangs if
    /// the broker fails to wake a waiting fetch.
    async fn consume(mut self) {
        let (mut fetch_offset, mut sequences) = (0, SortedMap::new());
        while fetch_offset < PRODUCERS * i64::from(ROUNDS) {
            let partition =
                wire::FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
            let request = |topic_id| wire::FetchRequest {
                max_wait_ms: i32::MAX,
                min_bytes: 1,
                topics: vec![wire::FetchTopic {
                    topic: TOPIC.into(),
                    topic_id,
                    partitions: vec![partition.clone()],
                }],
                ..Default::default()
            };
            let response =
                self.send_until_ok(request, |response| response.responses[0].partitions[0].error_code).await;
            for (header, _) in batch::complete_batches(
                response.responses[0].partitions[0].records.clone().unwrap_or_default(),
            ) {
                let next = sequences.entry(header.producer_id).or_insert(0);
                assert_eq!((header.base_offset.0, header.base_sequence.0), (fetch_offset, *next));
                *next += 1;
                fetch_offset += 1;
            }
        }
    }
}

async fn stress(dir: &Path) {
    let brokers = Arc::new(start_brokers(dir).await);
    let client = || StressClient { brokers: brokers.clone(), connection: None };
    client().create_topic().await;
    let mut clients = JoinSet::new();
    for id in 0..PRODUCERS {
        clients.spawn(client().produce(ProducerId(id)));
        clients.spawn(client().consume());
    }
    for name in ["retention.ms", "retention.bytes", "segment.ms", "segment.bytes"] {
        clients.spawn(client().configure(name));
    }
    clients.join_all().await;
    let nodes = || brokers.iter().map(|(broker, _)| broker.node());
    let newest = nodes().map(|node| node.image().offset()).max().unwrap();
    for node in nodes() {
        node.wait_until_applied(newest).await;
        assert_eq!(node.halt_reason(), None);
        assert!(
            node.partition_table().all().iter().all(|partition| partition.watermarks().is_ok()),
            "a step has panicked"
        );
    }
}

#[test]
fn correctness_does_not_depend_on_thread_order_after_an_unlock() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(12)
        .on_thread_start(|| pause_after_unlocks(yield_or_sleep))
        .enable_all()
        .build()
        .unwrap();
    let result = runtime.block_on(async { tokio::time::timeout(TEST_TIMEOUT, stress(dir.path())).await });
    result.expect("the test hangs: a wake-up was lost, or a worker has panicked");
}

/// Checks that a fenced broker loses its lease even if the active controller, on the same node, cannot apply
/// the fencing because its background job worker is blocked, as by a slow disk.
#[test]
fn controller_with_blocked_jobs_grants_no_lease_to_a_fenced_broker() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(6).enable_all().build().unwrap();
    let brokers = runtime.block_on(start_brokers(dir.path()));
    let _guard = runtime.enter();
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    let wait = |message: &str| {
        assert!(std::time::Instant::now() < deadline, "{message}");
        std::thread::sleep(Duration::from_millis(10));
    };
    // A busy machine may cause an election. In that case, retry with the next controller.
    loop {
        let mut nodes = brokers.iter().map(|(broker, _)| broker.node());
        let Some(node) = nodes.find(|node| node.controller().is_active() && node.membership().has_lease())
        else {
            wait("no controller is elected");
            continue;
        };
        let (release, released) = std::sync::mpsc::channel::<()>();
        node.jobs().submit(move || tokio::task::block_in_place(|| released.recv().unwrap_or_default()));
        let epoch = node.controller().epoch();
        let fence =
            |controller: &Controller| controller.plan_fence_brokers(node.plan_context(), &[node.id()]);
        node.controller().submit(fence, |_| {});
        while node.membership().registration_state() != RegistrationState::Fenced
            && node.controller().epoch() == epoch
        {
            wait("the broker never learns that it is fenced");
        }
        let is_same_epoch = node.controller().epoch() == epoch;
        assert!(!is_same_epoch || !node.membership().has_lease());
        drop(release);
        if is_same_epoch {
            return;
        }
    }
}
