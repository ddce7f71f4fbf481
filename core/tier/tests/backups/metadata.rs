//! Tests of the encoding of metadata backups, and of the schedule for writing them.

use crate::fixtures::{ModelCluster, partition};
use highwater_core::ids::{BrokerEpoch, BrokerId, ProducerId};
use highwater_core::metadata::{
    BrokerRegistration, BrokerState, ConfigResource, FORMAT_FEATURE, FORMAT_NEWEST, Record,
};
use highwater_core::random::SplitMix64;
use highwater_core::security::{Acl, Operation, PatternType, Permission, ResourceType, SecurityRecord};
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_tier::backup::{self, BackupError, BackupName, BackupSchedule, UnsavedChanges};
use highwater_tier::sealed;
use std::sync::Arc;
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

/// Returns a model cluster with varied metadata to back up: topics with uploads, broker registrations, a topic
/// setting, allocated producer ids and the record of an earlier restore.
fn populated_cluster() -> ModelCluster {
    let mut cluster = ModelCluster::owning_new_store();
    for topic in [1, 2] {
        cluster.create_topic(topic);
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
fn a_backup_round_trips_the_metadata() {
    let cluster = populated_cluster();
    let name = cluster.back_up();
    assert_eq!(name.to_string(), "metadata/0000-000000000015-0000050000000");
    assert_eq!(cluster.backups(), [name]);
    assert_eq!(cluster.load(name), cluster.image);
}

#[test]
fn a_backup_omits_the_store_credentials() {
    let mut cluster = ModelCluster::owning_new_store();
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
fn a_backup_from_a_newer_release_is_rejected_with_its_level() {
    let mut cluster = populated_cluster();
    cluster.image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_NEWEST + 1 });
    let (name, bytes) = backup::encode(0, &cluster.image, cluster.now);
    assert_eq!(backup::decode(name, &bytes), Err(BackupError::NewerLevel(name, FORMAT_NEWEST + 1)));
}

#[test]
fn a_backup_under_another_name_is_rejected() {
    let (name, bytes) = backup::encode(0, &populated_cluster().image, Timestamp(5));
    assert!(backup::decode(BackupName { generation: 1, ..name }, &bytes).is_err());
}

#[test]
fn corrupt_records_with_a_valid_checksum_cause_no_panic() {
    let image = populated_cluster().image;
    let name = BackupName { generation: 0, offset: image.offset(), time: Timestamp(5) };
    let records: Vec<Vec<u8>> = image.snapshot().iter().map(Record::encode).collect();
    let (mut loaded, mut rejected) = (0, 0);
    for seed in 0..3000 {
        let mut random = SplitMix64::new(seed);
        let mut random_below = |end: usize| (random.next_u64() % end as u64) as usize;
        let mut records = records.clone();
        for _ in 0..=random_below(3) {
            let (one, other) = (random_below(records.len()), random_below(records.len()));
            match random_below(4) {
                0 => records.swap(one, other),
                1 => records.insert(one, records[other].clone()),
                2 => drop(records.remove(one)),
                _ => {
                    let byte_index = random_below(records[one].len());
                    records[one][byte_index] ^= 1 << random_below(8);
                }
            }
        }
        match backup::decode(name, &sealed::seal(*b"HWmd", &(name, records))) {
            Ok(_) => loaded += 1,
            Err(_) => rejected += 1,
        }
    }
    assert!(loaded > 100 && rejected > 100, "{loaded} were loaded and {rejected} rejected");
}

#[test]
fn a_backup_is_due_each_interval_in_which_the_metadata_changed() {
    let mut cluster = ModelCluster::owning_new_store();
    let wall = cluster.now;
    let time_at = |seconds| Now { mono: Instant::ZERO + Duration::from_secs(seconds), wall };
    let mut schedule = BackupSchedule::default();
    assert!(schedule.is_due(time_at(0), MINUTE, 0, &cluster.image));
    schedule.record_written(time_at(0).mono, cluster.back_up());
    assert!(!schedule.is_due(time_at(600), MINUTE, 0, &cluster.image), "nothing has changed");

    let set_back = Now { wall: wall.minus_ms(3_600_000), ..time_at(600) };
    assert!(schedule.is_due(set_back, MINUTE, 0, &cluster.image), "the backup is from the future");

    cluster.create_topic(1);
    assert!(!schedule.is_due(time_at(59), MINUTE, 0, &cluster.image));
    assert!(schedule.is_due(time_at(60), MINUTE, 0, &cluster.image));

    assert!(
        !schedule.is_due(time_at(60), MINUTE, 1, &cluster.image),
        "the restore has only written its ownership marker"
    );
    cluster.image.replay(&Record::Restored { generation: 1 });
    assert!(schedule.is_due(time_at(60), MINUTE, 1, &cluster.image));

    assert!(schedule.may_save_deletion(time_at(1).mono, MINUTE));
    schedule.record_deletion_saved(time_at(1).mono);
    assert_eq!([60, 61].map(|at| schedule.may_save_deletion(time_at(at).mono, MINUTE)), [false, true]);
}

#[test]
fn a_removed_grant_and_a_new_denial_restrict_access() {
    let without_acls = populated_cluster().image;
    let with_acl = |permission| {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "orders".to_owned(),
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission,
        };
        without_acls.replayed(&[Record::Security(SecurityRecord::Acl(acl, true))])
    };
    let [granted, denied] = [Permission::Allow, Permission::Deny].map(with_acl);
    assert!(backup::has_restricted_access(&granted, &without_acls));
    assert!(backup::has_restricted_access(&without_acls, &denied));
    assert!(!backup::has_restricted_access(&without_acls, &granted));
    assert!(!backup::has_restricted_access(&denied, &without_acls));
    assert!(!backup::has_restricted_access(&denied, &denied));
}

#[test]
fn unsaved_changes_last_until_the_next_backup() {
    let mut cluster = ModelCluster::owning_new_store();
    let image = |cluster: &ModelCluster| Arc::new(cluster.image.clone());
    let mut changes = UnsavedChanges::since(image(&cluster));
    cluster.create_topic(1);
    changes.update(&image(&cluster));
    assert!(!changes.has_changed_topics());
    cluster.upload(1, false);
    changes.update(&image(&cluster));
    changes.update(&image(&cluster));
    assert!(changes.has_changed_topics());

    changes = UnsavedChanges::since(image(&cluster));
    cluster.upload(1, false);
    changes.update(&image(&cluster));
    assert!(!changes.has_changed_topics() && !changes.has_deleted_records());
    cluster.upload(1, true);
    changes.update(&image(&cluster));
    assert!(!changes.has_changed_topics() && changes.has_deleted_records());
    cluster.delete_topic(1);
    changes.update(&image(&cluster));
    assert!(changes.has_changed_topics());
}

#[test]
fn topics_with_uploads_are_backed_up_at_once_a_few_times_per_interval() {
    let mut schedule = BackupSchedule::default();
    let mut saved_seconds = Vec::new();
    for second in 0..62 {
        let now = Instant::ZERO + Duration::from_secs(second);
        if schedule.may_save_topic_change(now, MINUTE) {
            schedule.record_topic_change_saved(now);
            saved_seconds.push(second);
        }
    }
    assert_eq!(saved_seconds, [0, 1, 2, 3, 4, 60, 61]);
}
