//! Tests on a single full node that prove the guards of ListOffsets necessary.

use crate::GuardProof;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::config::ConfigMap;
use highwater_core::guard::Guard;
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use highwater_protocol::ApiKey;
use highwater_protocol::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use highwater_sim::shared::disk::DiskFaults;
use highwater_sim::shared::rng::Rng;
use highwater_sim::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use highwater_sim::whole::client_host::ClientHost;
use highwater_sim::whole::machine::{CrashKind, SimMachine};
use highwater_sim::whole::network::NetFaults;
use highwater_sim::whole::workload::reading::{EARLIEST, MAX_TIMESTAMP, list_offset};
use highwater_sim::whole::workload::{admin, writing};
use madsim::runtime::{Handle, Runtime};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub(crate) const PROOFS: &[GuardProof] =
    &[(searches_skip_deleted_records_while_the_disk_stalls, &[Guard::SearchFromLogStart])];

const TOPIC: &str = "orders";

/// The simulated time in which a request reaches the partition.
const DELIVERY_TIME: Duration = Duration::from_millis(200);

/// Checks that ListOffsets returns the first matching record at or after the log start offset, although a
/// stalled append keeps the log's files from applying a deletion (O70).
fn searches_skip_deleted_records_while_the_disk_stalls() {
    let mut runtime = Runtime::with_seed_and_config(0, madsim::Config::default());
    runtime.set_time_limit(Duration::from_secs(60));
    let offsets = runtime.block_on(async {
        let world = SimWorld::new(1, NetFaults::new(Rng::new(0), 0), false, false);
        let mut machine = SimMachine::new(&world, Rng::new(0), 1, ConfigMap::new());
        assert!(machine.start().await);
        let clients = ClientHost::create();
        let disk = machine.disk().clone();
        let stall =
            move || disk.inject(DiskFaults { slow_permille: 1000, is_stalled: true, ..Default::default() });
        let offsets = clients.spawn(search_during_stall(world, stall)).await.expect("the client finishes");

        let partitions = machine.node().expect("the node runs").partition_table().all();
        let partition = partitions.iter().find(|partition| &**partition.topic() == TOPIC).expect("it exists");
        assert_eq!(partition.inspect(|_, log| log.log_start()), Ok(Offset(0)), "the files must lag");

        // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
        Handle::current().kill(clients.id());
        machine.crash(CrashKind::Kill);
        sleep(Duration::from_millis(5)).await;
        offsets
    });
    assert_eq!(offsets, [2, 2, 4, -1, 4]);
}

/// Writes three batches of two records, stalls an append, and deletes the first batch, which has the largest
/// timestamp. Returns the earliest offset, the offsets of three timestamps, and that of the largest timestamp.
async fn search_during_stall(world: Arc<SimWorld>, stall: impl FnOnce()) -> Vec<i64> {
    let new_client = |name| SimClient::new(&world, Rng::new(0), name);
    let mut client = new_client("reader");
    let topic = admin::create(&mut client, TOPIC, 1, &[]).await.expect("the node has no faults");
    // The cached routes may predate the topic.
    client.invalidate_routes();
    let now = Clock::wall().0;
    for (offset, ahead_ms) in [(0, 90_000), (2, 30_000), (4, 50_000)] {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(Timestamp(now + ahead_ms), None, Some(b"first"), &[]);
        let request = writing::produce_request(&topic, 0, builder, b"second");
        assert_eq!(writing::send(&mut client, topic.key(0), &request).await, Some(offset));
    }

    stall();
    tokio::spawn(write_record(new_client("writer"), topic.clone()));
    sleep(DELIVERY_TIME).await;
    tokio::spawn(delete_records(new_client("operator"), topic.clone(), 2));
    sleep(DELIVERY_TIME).await;

    // Version 7 introduced the search for the largest timestamp.
    client.set_version_range(ApiKey::ListOffsets, 7, i16::MAX);
    let mut offsets = Vec::new();
    for timestamp in [EARLIEST, 0, now + 40_000, now + 60_000, MAX_TIMESTAMP] {
        offsets.push(list_offset(&mut client, &topic, 0, timestamp).await.expect("the node responds").offset);
    }
    offsets
}

async fn write_record(mut client: SimClient, topic: TopicInfo) {
    writing::write(&mut client, &topic, 0, &"stalled".into()).await;
}

async fn delete_records(mut client: SimClient, topic: TopicInfo, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.name.clone(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 2000 };
    client.send(RequestTarget::Leader(topic.key(0)), &request).await;
}
