//! Tests of the encoding of metadata backups, and of the schedule for writing them.

use crate::world::{Cluster, partition};
use highwater_core::ids::{BrokerEpoch, BrokerId, Offset, ProducerId};
use highwater_core::metadata::{
    BrokerRegistration, BrokerState, ConfigResource, FORMAT_FEATURE, FORMAT_NEWEST, Record,
};
use highwater_core::random::SplitMix64;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_tier::backup::{self, BackupError, BackupName, Schedule};
use highwater_tier::sealed;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

fn setting(resource: ConfigResource, name: &str, value: &str) -> Record {
    Record::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) }
}

fn registration(epoch: i64, state: BrokerState) -> Record {
    let registration = BrokerRegistration {
        incarnation: [epoch as u8; 16],
        epoch: BrokerEpoch(epoch),
        endpoints: Vec::new(),
        rack: None,
        state,
        directory_id: [1; 16],
        features: Vec::new(),
    };
    Record::RegisterBroker { id: BrokerId(1), registration }
}

/// Returns a cluster whose metadata contain topics, manifest pointers, brokers, a setting, producer ids and a
/// restore.
fn used() -> Cluster {
    let mut cluster = Cluster::first();
    for topic in [1, 2] {
        cluster.create(topic);
        cluster.upload(topic, false);
    }
    cluster.elect(2);
    cluster.image = cluster.image.replayed(&[
        registration(3, BrokerState::Active),
        registration(9, BrokerState::Fenced),
        setting(ConfigResource::Topic(partition(1).topic_id), "retention.ms", "5"),
        Record::ProducerIds { next: ProducerId(2000) },
        Record::Restored { generation: 3 },
    ]);
    cluster
}

#[test]
fn a_backup_gives_the_metadata_back() {
    let cluster = used();
    let name = cluster.back_up();
    assert_eq!(name.to_string(), "metadata/0000-000000000015-0000050000000");
    assert_eq!(cluster.backups(), [name]);
    assert_eq!(cluster.load(name), cluster.image);
}

#[test]
fn the_keys_of_the_store_stay_out() {
    let mut cluster = Cluster::first();
    cluster.image = cluster.image.replayed(&[
        setting(ConfigResource::BrokerDefault, "highwater.tiering.secret.access.key", "hunter2"),
        setting(ConfigResource::Broker(BrokerId(1)), "highwater.tiering.google.credentials", "hunter2"),
        setting(ConfigResource::BrokerDefault, "highwater.tiering.backup", "true"),
    ]);
    let (name, bytes) = backup::encode(0, &cluster.image, cluster.now);
    assert!(!bytes.windows(7).any(|part| part == b"hunter2"));
    let image = backup::decode(name, &bytes).unwrap().image;
    assert_eq!(image.config(&ConfigResource::BrokerDefault).len(), 1);
    assert_eq!(image.offset(), cluster.image.offset());
}

#[test]
fn a_backup_of_a_newer_release_says_so() {
    let mut cluster = used();
    cluster.image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_NEWEST + 1 });
    let (name, bytes) = backup::encode(0, &cluster.image, cluster.now);
    assert_eq!(backup::decode(name, &bytes), Err(BackupError::NewerLevel(name, FORMAT_NEWEST + 1)));
}

#[test]
fn a_backup_under_another_name_is_refused() {
    let (name, bytes) = backup::encode(0, &used().image, Timestamp(5));
    assert!(backup::decode(BackupName { generation: 1, ..name }, &bytes).is_err());
}

#[test]
fn wrong_records_behind_a_good_checksum_cause_no_panic() {
    let image = used().image;
    let name = BackupName { generation: 0, offset: image.offset(), time: Timestamp(5) };
    let records: Vec<Vec<u8>> = image.snapshot().iter().map(Record::encode).collect();
    let (mut loaded, mut refused) = (0, 0);
    for seed in 0..3000 {
        let mut random = SplitMix64::new(seed);
        let mut below = |end: usize| (random.next_u64() % end as u64) as usize;
        let mut records = records.clone();
        for _ in 0..=below(3) {
            let (one, other) = (below(records.len()), below(records.len()));
            match below(4) {
                0 => records.swap(one, other),
                1 => records.insert(one, records[other].clone()),
                2 => drop(records.remove(one)),
                _ => {
                    let at = below(records[one].len());
                    records[one][at] ^= 1 << below(8);
                }
            }
        }
        match backup::decode(name, &sealed::seal(*b"HWmd", &(name, records))) {
            Ok(_) => loaded += 1,
            Err(_) => refused += 1,
        }
    }
    assert!(loaded > 100 && refused > 100, "{loaded} were loaded and {refused} rejected");
}

#[test]
fn the_order_of_the_metadata_counts_among_backups_before_a_time() {
    let name =
        |generation, offset, time| BackupName { generation, offset: Offset(offset), time: Timestamp(time) };
    // The old cluster wrote one more backup after the restore.
    let names = [name(0, 50, 100), name(0, 90, 300), name(1, 7, 200)];
    assert_eq!(backup::newest_at(&names, Timestamp(99)), None);
    assert_eq!(backup::newest_at(&names, Timestamp(100)), Some(names[0]));
    assert_eq!(backup::newest_at(&names, Timestamp(400)), Some(names[2]));
}

#[test]
fn a_backup_is_due_each_interval_in_which_the_metadata_changed() {
    let mut cluster = Cluster::first();
    let wall = cluster.now;
    let at = |seconds| Now { mono: Instant::ZERO + Duration::from_secs(seconds), wall };
    let mut schedule = Schedule::default();
    assert!(schedule.is_due(at(0), MINUTE, 0, &cluster.image));
    schedule.written(at(0).mono, cluster.back_up());
    assert!(!schedule.is_due(at(600), MINUTE, 0, &cluster.image), "nothing has changed");

    let set_back = Now { wall: wall.minus_ms(3_600_000), ..at(600) };
    assert!(schedule.is_due(set_back, MINUTE, 0, &cluster.image), "the backup is from the future");

    cluster.create(1);
    assert!(!schedule.is_due(at(59), MINUTE, 0, &cluster.image));
    assert!(schedule.is_due(at(60), MINUTE, 0, &cluster.image));

    assert!(!schedule.is_due(at(60), MINUTE, 1, &cluster.image), "the restore has only written its ownership marker");
    cluster.image.replay(&Record::Restored { generation: 1 });
    assert!(schedule.is_due(at(60), MINUTE, 1, &cluster.image));
}
