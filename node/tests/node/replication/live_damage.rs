//! Damage that occurs in the leader's active segment while the leader runs. Every kind of reader must get all
//! records, because the other replicas are intact.

use super::Cluster;
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::Retry;
use highwater_core::batch::complete_batches;
use std::os::unix::fs::FileExt;

const BATCHES: u32 = 4;
const BATCH_RECORDS: u32 = 5;
const DAMAGED_OFFSET: i64 = 10;

/// The ways in which a test damages the batch at `DAMAGED_OFFSET`.
#[derive(Clone, Copy, Debug)]
enum Damage {
    LastRecord,
    /// The batch claims to be longer than the file.
    Length,
    Magic,
    /// The file ends in the middle of the batch.
    Truncation,
}

const ALL_DAMAGE: [Damage; 4] = [Damage::LastRecord, Damage::Length, Damage::Magic, Damage::Truncation];

/// A topic whose only partition is damaged on its leader.
struct DamagedTopic {
    name: String,
    leader: usize,
}

impl DamagedTopic {
    fn create(cluster: &Cluster, damage: Damage, replication_factor: &str) -> Self {
        let name = format!("{damage:?}");
        cluster.run(&["topic", "create", &name, "--replication-factor", replication_factor], "");
        for batch in 0..BATCHES {
            cluster.produce(&name, batch * BATCH_RECORDS..(batch + 1) * BATCH_RECORDS);
        }
        let (leader, _) = cluster.leader(&name);
        let segment = cluster.topic_dir(leader, &format!("{name}-0")).join("00000000000000000000.log");
        let batches = complete_batches(std::fs::read(&segment).unwrap().into());
        // A slow producer may split its records into more batches.
        let (earlier, later): (Vec<_>, Vec<_>) =
            batches.partition(|(header, _)| header.base_offset.0 < DAMAGED_OFFSET);
        let start: u64 = earlier.iter().map(|(_, batch)| batch.len() as u64).sum();
        let size = later[0].1.len() as u64;
        let file = std::fs::OpenOptions::new().write(true).open(&segment).unwrap();
        match damage {
            Damage::LastRecord => file.write_all_at(b"!", start + size - 2),
            Damage::Length => file.write_all_at(&[1], start + 9),
            Damage::Magic => file.write_all_at(&[9], start + 16),
            Damage::Truncation => file.set_len(start + size / 2),
        }
        .unwrap();
        Self { name, leader }
    }

    /// Waits until the damaged log has been set aside for a new copy.
    fn wait_for_repair(&self, cluster: &Cluster) {
        cluster.wait_logged(self.leader, &format!("then remove the directory topic={} ", self.name));
    }
}

fn all_records() -> Vec<u32> {
    Vec::from_iter(0..BATCHES * BATCH_RECORDS)
}

#[test]
fn a_consumer_continues_with_another_replica() {
    let cluster = Cluster::start();
    for damage in ALL_DAMAGE {
        let topic = DamagedTopic::create(&cluster, damage, "3");
        assert_eq!(cluster.consume(&topic.name), all_records(), "{damage:?}");
        topic.wait_for_repair(&cluster);
        cluster.wait_in_sync(&topic.name);
    }
}

#[test]
fn a_share_group_continues_with_another_replica() {
    let cluster = Cluster::start();
    for damage in ALL_DAMAGE {
        let topic = DamagedTopic::create(&cluster, damage, "3");
        cluster.wait_until_processed(&topic.name, 0..BATCHES * BATCH_RECORDS);
        topic.wait_for_repair(&cluster);
    }
}

#[test]
fn a_share_group_waits_for_a_stopped_replica() {
    let mut cluster = Cluster::start();
    let topic = DamagedTopic::create(&cluster, Damage::LastRecord, "2");
    let replicas = cluster.replicas(&topic.name);
    let follower = replicas.iter().map(|node| *node as usize).find(|node| *node != topic.leader).unwrap();
    cluster.nodes[follower - 1].take().unwrap().stop();
    Retry::within(TEST_TIMEOUT).until("the group does not wait at the damage", || {
        cluster.process_queue(&topic.name);
        cluster.log_of(topic.leader).contains("a share group waits at offset 10")
    });
    cluster.restart(follower);
    cluster.wait_until_processed(&topic.name, 0..BATCHES * BATCH_RECORDS);
}

#[test]
fn a_new_follower_continues_with_another_replica() {
    let cluster = Cluster::start();
    for damage in ALL_DAMAGE {
        let topic = DamagedTopic::create(&cluster, damage, "2");
        let replicas = cluster.replicas(&topic.name);
        let new_follower = (1..=3).find(|node| !replicas.contains(node)).expect("one node has no replica");
        let target = format!("{},{new_follower}", topic.leader);
        cluster.run(&["cluster", "reassign", &topic.name, "--to", &target, "--no-wait"], "");
        topic.wait_for_repair(&cluster);
        let is_reassigned = || cluster.replicas(&topic.name).len() == 2;
        Retry::within(TEST_TIMEOUT)
            .until(&format!("{damage:?}: the reassignment does not end"), is_reassigned);
        assert_eq!(cluster.consume(&topic.name), all_records(), "{damage:?}");
    }
}

#[test]
fn a_group_keeps_its_offsets_if_the_next_coordinator_has_a_damaged_log() {
    const OFFSETS_TOPIC: &str = "__consumer_offsets";
    // The hash of this name selects the first partition of the offsets topic.
    const GROUP: &str = "d";
    let cluster = Cluster::start();
    let consume = || cluster.run(&["consume", "orders", "--group", GROUP], "");
    cluster.run(&["topic", "create", "orders", "--replication-factor", "3"], "");
    cluster.produce("orders", 0..2);
    assert_eq!(consume(), "0\n1\n");
    cluster.wait_in_sync(OFFSETS_TOPIC);

    let (coordinator, _) = cluster.leader(OFFSETS_TOPIC);
    let mut replicas = cluster.replicas(OFFSETS_TOPIC).into_iter().map(|node| node as usize);
    let successor = replicas.find(|node| *node != coordinator).expect("there are three replicas");
    let segment = cluster.topic_dir(successor, "__consumer_offsets-0").join("00000000000000000000.log");
    let bytes = std::fs::read(&segment).unwrap();
    let (_, first_batch) = complete_batches(bytes.into()).next().expect("the group has committed");
    let last = first_batch.len() - 1;
    let file = std::fs::OpenOptions::new().write(true).open(&segment).unwrap();
    file.write_all_at(&[!first_batch[last]], last as u64).unwrap();

    cluster.run(&["cluster", "drain", &coordinator.to_string()], "");
    cluster.wait_logged(successor, &format!("then remove the directory topic={OFFSETS_TOPIC} "));
    cluster.produce("orders", 2..4);
    assert_eq!(consume(), "2\n3\n");
}
