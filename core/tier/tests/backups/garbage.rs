//! Tests of which objects garbage collection deletes, and which it must retain.

use crate::fixtures::{DELAY, DELAY_MS, ModelCluster, UncommittedUpload, partition};
use bytes::Bytes;
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::random::SplitMix64;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_tier::backup::BackupSchedule;
use highwater_tier::garbage::{CollectionError, CollectionSummary, RestoreHold};
use highwater_tier::names::{TOPICS_PREFIX, partition_prefix};
use highwater_tier::ownership;
use std::time::Duration;

/// Returns a model cluster with one topic, number 1, which has committed `uploads` uploads to the object store.
fn cluster_with_uploads(uploads: usize) -> ModelCluster {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.create_topic(1);
    for _ in 0..uploads {
        cluster.upload(1, false);
    }
    cluster
}

#[test]
fn a_deleted_topic_is_collected_only_after_the_delay() {
    let mut cluster = cluster_with_uploads(9);
    let with_topic = cluster.back_up();
    cluster.advance_ms(1);
    cluster.delete_topic(1);
    let without_topic = cluster.back_up();

    cluster.advance_ms(DELAY_MS - 1);
    assert_eq!(cluster.collect_garbage().unwrap().basis, Some(with_topic));
    assert_eq!(cluster.store.names(TOPICS_PREFIX), cluster.referenced_objects(&cluster.load(with_topic)));

    cluster.advance_ms(1);
    assert_eq!(cluster.collect_garbage().unwrap().backups, 1);
    assert_eq!(cluster.backups(), [without_topic]);
    assert!(cluster.store.names(TOPICS_PREFIX).is_empty());
}

#[test]
fn an_uncommitted_chunk_is_retained_until_the_leader_epoch_changes() {
    let mut cluster = cluster_with_uploads(3);
    let slow = cluster.write_objects(1, false);
    cluster.collect_garbage_after_delay();
    cluster.propose(slow);
    assert_eq!(cluster.image.pointer(partition(1)).unwrap().version, 4);
    cluster.assert_intact();

    cluster.write_objects(1, false);
    cluster.elect(1);
    cluster.collect_garbage_after_delay();
    cluster.assert_no_garbage();
}

#[test]
fn a_superseded_cluster_stops_after_one_batch_of_deletions() {
    let mut cluster = cluster_with_uploads(60);
    cluster.back_up();
    cluster.advance_ms(DELAY_MS);
    let before = cluster.store.names(TOPICS_PREFIX).len();
    cluster.store.faults.lock().concurrent_write = Some((ownership::marker_name(1), Bytes::new()));
    assert_eq!(cluster.collect_garbage(), Err(CollectionError::OwnershipLost));
    assert_eq!(cluster.store.names(TOPICS_PREFIX).len(), before - 16);
    assert_eq!(cluster.collect_garbage(), Err(CollectionError::OwnershipLost));
    assert_eq!(cluster.store.names(TOPICS_PREFIX).len(), before - 16);
}

#[test]
fn a_partition_with_a_corrupt_manifest_page_retains_all_objects() {
    let mut cluster = cluster_with_uploads(5);
    cluster.create_topic(2);
    cluster.upload(2, false);
    cluster.upload(2, true);
    let page =
        cluster.referenced_objects(&cluster.image).into_iter().find(|name| name.ends_with(".page")).unwrap();
    cluster.store.write(&page, Bytes::from_static(b"damaged"));
    let before = cluster.store.names(&partition_prefix(partition(1)));

    let collected = cluster.collect_garbage_after_delay();
    assert_eq!(cluster.store.names(&partition_prefix(partition(1))), before);
    assert_eq!((collected.skipped, collected.objects), (1, 2), "the other topic is still collected");
    assert!(collected.first_error.unwrap().contains(&page));
}

#[test]
fn unknown_names_and_locked_objects_are_retained() {
    let mut cluster = cluster_with_uploads(30);
    let locked = cluster.store.names(TOPICS_PREFIX).into_iter().next().unwrap();
    let others = [format!("{locked}.bak"), "topics/README".to_owned(), "metadata/0000-1-1".to_owned()];
    others.iter().for_each(|name| cluster.store.write(name, Bytes::new()));
    cluster.store.faults.lock().undeletable_substring = Some(locked.clone());
    cluster.delete_topic(1);

    assert_eq!(cluster.collect_garbage_after_delay().skipped, 1);
    assert_eq!(
        Vec::from_iter(cluster.store.names(TOPICS_PREFIX)),
        [locked, others[0].clone(), others[1].clone()]
    );
    assert!(cluster.store.names("").contains(&others[2]));
}

#[test]
fn a_backup_that_cannot_be_deleted_keeps_its_objects() {
    let mut cluster = cluster_with_uploads(3);
    cluster.store.faults.lock().undeletable_substring = Some(cluster.back_up().to_string());
    cluster.delete_topic(1);
    cluster.back_up();
    cluster.advance_ms(DELAY_MS);
    assert!(matches!(cluster.collect_garbage(), Err(CollectionError::Store(_))));
    cluster.assert_intact();
}

#[test]
fn a_wrong_clock_neither_accelerates_nor_blocks_garbage_collection() {
    let mut cluster = cluster_with_uploads(3);
    let correct_time = cluster.now;
    cluster.back_up();
    cluster.delete_topic(1);
    for wrong_time in [Timestamp(1), Timestamp(correct_time.0 * 2)] {
        cluster.now = wrong_time;
        cluster.back_up();
    }
    cluster.now = correct_time;
    assert_eq!(cluster.collect_garbage(), Ok(CollectionSummary::default()));

    cluster.collect_garbage_after_delay();
    cluster.assert_no_garbage();
    assert_eq!(Vec::from_iter(cluster.backups().iter().map(|name| name.time)), [correct_time]);
}

#[test]
fn a_restored_cluster_collects_based_only_on_its_own_backups() {
    let mut old = cluster_with_uploads(4);
    let chosen = old.load(old.back_up());
    old.delete_topic(1);
    old.back_up();

    let mut new = ModelCluster::with_store(&old.store, 2);
    new.take_ownership(1);
    new.advance_ms(2 * DELAY_MS);
    assert_eq!(new.collect_garbage(), Ok(CollectionSummary::default()), "the restore was interrupted");
    new.restore_topic(1, &chosen);
    new.image.replay(&Record::Restored { generation: 1 });
    new.upload(1, false);
    assert_eq!(new.collect_garbage_after_delay().backups, 2);
    new.assert_no_garbage();

    // The old cluster runs again after the new cluster's ownership marker was deleted.
    old.store.remove(&ownership::marker_name(1));
    old.back_up();
    old.advance_ms(DELAY_MS);
    assert_eq!(old.collect_garbage(), Err(CollectionError::OwnershipLost));
}

#[test]
fn a_hold_protects_a_deleted_topic_until_its_restore_times_out() {
    let mut cluster = cluster_with_uploads(4);
    let chosen = cluster.load(cluster.back_up());
    cluster.delete_topic(1);
    cluster.back_up();
    cluster.advance_ms(DELAY_MS - 1);
    cluster.write_hold(1);

    cluster.advance_ms(DELAY_MS + RestoreHold::restore_timeout(DELAY).as_millis() as i64 - 1);
    cluster.collect_garbage().unwrap();
    cluster.referenced_objects(&chosen);

    cluster.advance_ms(1);
    cluster.collect_garbage().unwrap();
    assert!(cluster.store.names(TOPICS_PREFIX).is_empty());
}

#[test]
fn a_receipt_remains_as_long_as_a_backup_has_its_topic() {
    let mut cluster = cluster_with_uploads(1);
    let hold = RestoreHold {
        generation: cluster.generation,
        metadata_offset: cluster.image.offset(),
        time: cluster.now,
    };
    let receipt = hold.name(partition(1).topic_id);
    cluster.store.write(&receipt, Bytes::from_static(b"receipt"));
    cluster.upload(1, false);
    cluster.collect_garbage_after_delay();
    cluster.delete_topic(1);
    cluster.collect_garbage().unwrap();
    assert!(cluster.store.names(TOPICS_PREFIX).contains(&receipt));

    cluster.collect_garbage_after_delay();
    assert!(cluster.store.names(TOPICS_PREFIX).is_empty());
}

#[test]
fn a_restored_topic_survives_a_listing_that_misses_its_hold() {
    let mut cluster = cluster_with_uploads(4);
    let chosen = cluster.load(cluster.back_up());
    // The next backup references none of the objects that the chosen backup references.
    cluster.upload(1, true);
    cluster.upload(1, true);
    cluster.back_up();
    cluster.delete_topic(1);
    cluster.write_hold(1);
    cluster.restore_topic(1, &chosen);
    let uncommitted = cluster.write_objects(1, false);

    cluster.store.faults.lock().unlisted_substring = Some("restored-");
    cluster.advance_ms(DELAY_MS);
    assert!(cluster.collect_garbage().unwrap().objects > 0);
    cluster.propose(uncommitted);
    assert!(cluster.referenced_objects(&cluster.image).len() > cluster.referenced_objects(&chosen).len());
}

/// A test workload that applies random uploads, elections, topic deletions, restores, backups and garbage
/// collections to a model cluster. Each step selects one of the three newest topics.
struct RandomWorkload {
    cluster: ModelCluster,
    random: SplitMix64,
    schedule: BackupSchedule,
    topic_count: u8,
    uncommitted_uploads: Vec<UncommittedUpload>,
    /// The topic restore in progress, if any: the topic's number, the metadata backup to restore from, and the
    /// deadline by which the restore must finish.
    restore: Option<(u8, MetadataImage, Timestamp)>,
    restored_count: usize,
}

impl RandomWorkload {
    fn random_below(&mut self, end: usize) -> usize {
        (self.random.next_u64() % end as u64) as usize
    }

    fn step(&mut self) {
        let topic = self.topic_count - self.random_below(3) as u8;
        let exists = self.cluster.image.partition(partition(topic)).is_some();
        match self.random_below(20) {
            0..=4 if exists => {
                let expire_older = self.random_below(4) == 0;
                self.uncommitted_uploads.push(self.cluster.write_objects(topic, expire_older));
            }
            5..=8 if !self.uncommitted_uploads.is_empty() => {
                let index = self.random_below(self.uncommitted_uploads.len());
                self.cluster.propose(self.uncommitted_uploads.swap_remove(index));
            }
            9 if exists => self.cluster.elect(topic),
            10 if exists => {
                self.cluster.delete_topic(topic);
                self.uncommitted_uploads.retain(|upload| upload.partition != partition(topic));
            }
            11 if !exists && self.random_below(3) == 0 => {
                self.topic_count += 1;
                self.cluster.create_topic(self.topic_count);
            }
            0..=2 if !exists => self.start_restore(topic),
            12 => self.finish_restore(),
            13..=15 => self.back_up_if_due(),
            16..=17 => {
                let ms = self.random_below(DELAY_MS as usize / 3);
                self.cluster.advance_ms(ms as i64);
            }
            18..=19 if self.cluster.collect_garbage().unwrap().objects > 0 => self.cluster.assert_intact(),
            _ => {}
        }
    }

    fn back_up_if_due(&mut self) {
        let now = Now { mono: Instant::ZERO, wall: self.cluster.now };
        if self.schedule.is_due(now, Duration::ZERO, 0, &self.cluster.image) {
            self.schedule.record_written(now.mono, self.cluster.back_up());
        }
    }

    fn start_restore(&mut self, topic: u8) {
        let backups = self.cluster.backups();
        if backups.is_empty() || self.restore.is_some() {
            return;
        }
        let index = self.random_below(backups.len());
        let backup = self.cluster.load(backups[index]);
        if backup.partition(partition(topic)).is_some() {
            self.cluster.write_hold(topic);
            let deadline =
                Timestamp(self.cluster.now.0 + RestoreHold::restore_timeout(DELAY).as_millis() as i64);
            self.restore = Some((topic, backup, deadline));
        }
    }

    fn finish_restore(&mut self) {
        let Some((topic, backup, deadline)) = self.restore.take() else { return };
        if self.cluster.now < deadline && self.random_below(4) > 0 {
            self.cluster.restore_topic(topic, &backup);
            self.cluster.referenced_objects(&self.cluster.image);
            self.restored_count += 1;
        }
    }
}

#[test]
fn retained_backups_stay_intact_and_an_idle_store_ends_without_garbage() {
    let mut restored = 0;
    for seed in 0..150 {
        let mut cluster = ModelCluster::owning_new_store();
        (1..=3).for_each(|topic| cluster.create_topic(topic));
        let mut workload = RandomWorkload {
            cluster,
            random: SplitMix64::new(seed),
            schedule: BackupSchedule::default(),
            topic_count: 3,
            uncommitted_uploads: Vec::new(),
            restore: None,
            restored_count: 0,
        };
        println!("seed {seed}");
        (0..300).for_each(|_| workload.step());
        workload.cluster.assert_intact();

        // An upload that its leader never proposes becomes garbage only after an election.
        for topic in 1..=workload.topic_count {
            if workload.cluster.image.partition(partition(topic)).is_some() {
                workload.cluster.elect(topic);
            }
        }
        workload.back_up_if_due();
        workload.cluster.advance_ms(2 * DELAY_MS);
        workload.cluster.collect_garbage().unwrap();
        workload.cluster.assert_no_garbage();
        assert_eq!(workload.cluster.backups().len(), 1);
        restored += workload.restored_count;
    }
    assert!(restored > 100, "only {restored} topics were restored");
}
