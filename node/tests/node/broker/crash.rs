//! Repeatedly kills a broker with SIGKILL while producers and a consumer group are active. The page cache
//! survives, so every acknowledged record must be stored exactly once, in order and without gaps.

use super::client::{Client, Membership};
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::producer::{Acked, Producer};
use crate::ports::stable_address;
use highwater_client::ClientError;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const PARTITIONS: i32 = 3;
const TOPIC: &str = "numbers";
const GROUP: &str = "readers";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thirty_kills_lose_no_acknowledged_record() {
    survive_kills(30, stable_address(), &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_kills_lose_nothing_with_durable_acks() {
    survive_kills(20, stable_address(), &["highwater.acks.durable=true"]).await;
}

async fn survive_kills(kills: u64, address: String, settings: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let mut serve = Serve::at(dir.path()).listen(&address).set("group.initial.rebalance.delay.ms=0");
    for setting in settings {
        serve = serve.set(setting);
    }
    let mut broker = serve.start();
    let address = broker.address();
    let client = Client::connect(address).await;
    client.create_topic(TOPIC, PARTITIONS, &[("segment.bytes", "1048576")]).await;
    let member = client.join(GROUP).await;
    let work = Workload::start(address, member).await;

    let mut topics_acked = Vec::new();
    for round in 0..kills {
        // Vary the time of the kill, from just after startup to full load.
        work.wait_for_progress(&broker, 1 + round * 37 % 150).await;
        let name = format!("made-in-round-{round}");
        let retention = (1_000_000 + round).to_string();
        let client = Client::connect(address).await;
        client.create_topic(&name, 1, &[("retention.ms", &retention)]).await;
        topics_acked.push((name, retention));
        broker.kill();
        broker = serve.start();
    }
    work.wait_for_progress(&broker, 1).await;
    let result = work.finish().await;

    let client = Client::connect(address).await;
    for (partition, acked) in (0..).zip(&result.acked) {
        check_partition(&client, partition, acked).await;
    }
    let committed = client.committed(GROUP, TOPIC, 0).await;
    let (least, most) = result.committed;
    assert!(least > 0, "the group has committed an offset");
    assert!((least..=most).contains(&committed), "{committed} is not within {least} to {most}");
    let topics = client.topics().await;
    for (name, retention) in topics_acked {
        assert_eq!(topics.get(&name), Some(&1), "{name} is gone");
        assert_eq!(client.topic_config(&name, "retention.ms").await, Some(retention), "{name}");
    }
    let log = broker.stop_cleanly();
    assert!(!log.contains("ERROR"), "{log}");
}

/// Asserts that the partition contains exactly the acknowledged records. Each producer waited for all its
/// acknowledgements.
async fn check_partition(client: &Client, partition: i32, acked: &[Acked]) {
    let found = client.read_all(TOPIC, partition).await;
    let sent = acked.iter().map(|batch| batch.count).sum::<u64>();
    assert_eq!(u64::try_from(found.len()).unwrap(), sent, "records in partition {partition}");
    for (n, (offset, value)) in (0_i64..).zip(&found) {
        assert_eq!((*offset, value.as_ref()), (n, n.to_string().as_bytes()), "partition {partition}");
    }
    for batch in acked {
        assert_eq!(u64::try_from(batch.base_offset), Ok(batch.first), "the response has the batch's offset");
    }
}

/// Running producers, and a group member that commits offsets.
struct Workload {
    stopping: Arc<AtomicBool>,
    progress: Arc<AtomicU64>,
    producers: Vec<JoinHandle<Vec<Acked>>>,
    committer: JoinHandle<(i64, i64)>,
}

/// The acknowledgements that a [`Workload`] received.
struct WorkloadResult {
    acked: Vec<Vec<Acked>>,
    /// The last acknowledged commit, and the last attempted one.
    committed: (i64, i64),
}

impl Workload {
    async fn start(address: SocketAddr, member: Membership) -> Self {
        let (stopping, progress) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut producers = Vec::new();
        for partition in 0..PARTITIONS {
            let producer = Producer::new(address, TOPIC, partition, progress.clone()).await;
            producers.push(tokio::spawn(producer.run(stopping.clone())));
        }
        let committer = tokio::spawn(commit_until_stopped(address, member, stopping.clone()));
        Self { stopping, progress, producers, committer }
    }

    /// Waits until `batches` more batches are acknowledged.
    async fn wait_for_progress(&self, broker: &Broker, batches: u64) {
        let target = self.progress.load(Ordering::Relaxed) + batches;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.progress.load(Ordering::Relaxed) < target {
            let is_running = !self.committer.is_finished() && self.producers.iter().all(|p| !p.is_finished());
            assert!(is_running, "a producer or the committer has stopped");
            assert!(Instant::now() < deadline, "the producers make no progress\n{}", broker.log());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn finish(self) -> WorkloadResult {
        self.stopping.store(true, Ordering::Relaxed);
        let mut acked = Vec::new();
        for producer in self.producers {
            acked.push(producer.await.expect("the producer does not panic"));
        }
        WorkloadResult { acked, committed: self.committer.await.expect("the committer does not panic") }
    }
}

/// Commits increasing offsets in one generation. The membership must survive when the coordinator reloads its log.
async fn commit_until_stopped(
    address: SocketAddr,
    member: Membership,
    stopping: Arc<AtomicBool>,
) -> (i64, i64) {
    let (mut acked, mut tried) = (0, 0);
    while !stopping.load(Ordering::Relaxed) {
        let Ok(client) = Client::try_connect(address).await else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        while !stopping.load(Ordering::Relaxed) {
            tried += 1;
            match client.commit(&member, TOPIC, 0, tried).await {
                Ok(()) => acked = tried,
                Err(ClientError::Kafka(code, _)) => {
                    assert!(code.is_retriable(), "the commit is rejected: {code:?}");
                }
                Err(_) => break,
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    (acked, tried)
}
