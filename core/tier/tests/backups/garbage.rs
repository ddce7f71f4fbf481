//! Tests of which objects garbage collection deletes, and which it must retain.

use crate::world::{Cluster, DELAY, DELAY_MS, Upload, partition};
use bytes::Bytes;
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::random::SplitMix64;
use highwater_core::time::{Instant, Now, Timestamp};
use highwater_tier::backup::Schedule;
use highwater_tier::claim;
use highwater_tier::garbage::{Collected, CollectionError, Hold};
use highwater_tier::names::{TOPICS, partition_prefix};
use std::time::Duration;

/// Returns a cluster whose topic 1 has completed `uploads` uploads.
fn with_uploads(uploads: usize) -> Cluster {
    let mut cluster = Cluster::first();
    cluster.create(1);
    for _ in 0..uploads {
        cluster.upload(1, false);
    }
    cluster
}

#[test]
fn a_deleted_topic_goes_after_the_delay_and_not_before() {
    let mut cluster = with_uploads(9);
    let with_topic = cluster.back_up();
    cluster.wait(1);
    cluster.delete(1);
    let without = cluster.back_up();

    cluster.wait(DELAY_MS - 1);
    assert_eq!(cluster.sweep().unwrap().basis, Some(with_topic));
    assert_eq!(cluster.store.names(TOPICS), cluster.named(&cluster.load(with_topic)));

    cluster.wait(1);
    assert_eq!(cluster.sweep().unwrap().backups, 1);
    assert_eq!(cluster.backups(), [without]);
    assert!(cluster.store.names(TOPICS).is_empty());
}

#[test]
fn a_piece_on_its_way_stays_until_its_leader_is_deposed() {
    let mut cluster = with_uploads(3);
    let slow = cluster.put(1, false);
    cluster.sweep_later();
    cluster.propose(slow);
    assert_eq!(cluster.image.pointer(partition(1)).unwrap().version, 4);
    cluster.assert_whole();

    cluster.put(1, false);
    cluster.elect(1);
    cluster.sweep_later();
    cluster.assert_clean();
}

#[test]
fn an_overtaken_cluster_stops_after_one_batch() {
    let mut cluster = with_uploads(60);
    cluster.back_up();
    cluster.wait(DELAY_MS);
    let before = cluster.store.names(TOPICS).len();
    cluster.store.faults.lock().written_meanwhile = Some((claim::name(1), Bytes::new()));
    assert_eq!(cluster.sweep(), Err(CollectionError::Overtaken));
    assert_eq!(cluster.store.names(TOPICS).len(), before - 16);
    assert_eq!(cluster.sweep(), Err(CollectionError::Overtaken));
    assert_eq!(cluster.store.names(TOPICS).len(), before - 16);
}

#[test]
fn a_partition_whose_page_is_damaged_keeps_everything() {
    let mut cluster = with_uploads(5);
    cluster.create(2);
    cluster.upload(2, false);
    cluster.upload(2, true);
    let page = cluster.named(&cluster.image).into_iter().find(|name| name.ends_with(".page")).unwrap();
    cluster.store.write(&page, Bytes::from_static(b"damaged"));
    let before = cluster.store.names(&partition_prefix(partition(1)));

    let swept = cluster.sweep_later();
    assert_eq!(cluster.store.names(&partition_prefix(partition(1))), before);
    assert_eq!((swept.skipped, swept.objects), (1, 2), "the other topic is still collected");
    assert!(swept.first_error.unwrap().contains(&page));
}

#[test]
fn unknown_names_and_locked_objects_stay() {
    let mut cluster = with_uploads(30);
    let locked = cluster.store.names(TOPICS).into_iter().next().unwrap();
    let others = [format!("{locked}.bak"), "topics/README".to_owned(), "metadata/0000-1-1".to_owned()];
    others.iter().for_each(|name| cluster.store.write(name, Bytes::new()));
    cluster.store.faults.lock().locked = Some(locked.clone());
    cluster.delete(1);

    assert_eq!(cluster.sweep_later().skipped, 1);
    assert_eq!(Vec::from_iter(cluster.store.names(TOPICS)), [locked, others[0].clone(), others[1].clone()]);
    assert!(cluster.store.names("").contains(&others[2]));
}

#[test]
fn a_backup_that_cannot_be_deleted_keeps_its_objects() {
    let mut cluster = with_uploads(3);
    cluster.store.faults.lock().locked = Some(cluster.back_up().to_string());
    cluster.delete(1);
    cluster.back_up();
    cluster.wait(DELAY_MS);
    assert!(matches!(cluster.sweep(), Err(CollectionError::Store(_))));
    cluster.assert_whole();
}

#[test]
fn a_wrong_clock_neither_hurries_nor_stops_the_sweep() {
    let mut cluster = with_uploads(3);
    let right = cluster.now;
    cluster.back_up();
    cluster.delete(1);
    for wrong in [Timestamp(1), Timestamp(right.0 * 2)] {
        cluster.now = wrong;
        cluster.back_up();
    }
    cluster.now = right;
    assert_eq!(cluster.sweep(), Ok(Collected::default()));

    cluster.sweep_later();
    cluster.assert_clean();
    assert_eq!(Vec::from_iter(cluster.backups().iter().map(|name| name.time)), [right]);
}

#[test]
fn a_restored_cluster_goes_only_by_its_own_backups() {
    let mut old = with_uploads(4);
    let chosen = old.load(old.back_up());
    old.delete(1);
    old.back_up();

    let mut new = Cluster::beside(&old.store, 2);
    new.claim(1);
    new.wait(2 * DELAY_MS);
    assert_eq!(new.sweep(), Ok(Collected::default()), "the restore was interrupted");
    new.bring_back(1, &chosen);
    new.image.replay(&Record::Restored { generation: 1 });
    new.upload(1, false);
    assert_eq!(new.sweep_later().backups, 2);
    new.assert_clean();

    // The old cluster runs again after the new cluster's ownership marker was deleted.
    old.store.remove(&claim::name(1));
    old.back_up();
    old.wait(DELAY_MS);
    assert_eq!(old.sweep(), Err(CollectionError::Overtaken));
}

#[test]
fn a_hold_keeps_a_deleted_topic_until_its_restore_has_failed() {
    let mut cluster = with_uploads(4);
    let chosen = cluster.load(cluster.back_up());
    cluster.delete(1);
    cluster.back_up();
    cluster.wait(DELAY_MS - 1);
    cluster.hold(1);

    cluster.wait(DELAY_MS + Hold::time_max(DELAY).as_millis() as i64 - 1);
    cluster.sweep().unwrap();
    cluster.named(&chosen);

    cluster.wait(1);
    cluster.sweep().unwrap();
    assert!(cluster.store.names(TOPICS).is_empty());
}

#[test]
fn a_restored_topic_survives_a_listing_that_misses_its_hold() {
    let mut cluster = with_uploads(4);
    let chosen = cluster.load(cluster.back_up());
    // The next backup references none of the objects that the chosen backup references.
    cluster.upload(1, true);
    cluster.upload(1, true);
    cluster.back_up();
    cluster.delete(1);
    cluster.hold(1);
    cluster.bring_back(1, &chosen);
    let on_its_way = cluster.put(1, false);

    cluster.store.faults.lock().unlisted = Some("restored-");
    cluster.wait(DELAY_MS);
    assert!(cluster.sweep().unwrap().objects > 0);
    cluster.propose(on_its_way);
    assert!(cluster.named(&cluster.image).len() > cluster.named(&chosen).len());
}

/// Applies random uploads, elections, topic deletions, restores, backups and garbage collections to a cluster.
/// Each step selects one of the three newest topics.
struct History {
    cluster: Cluster,
    random: SplitMix64,
    schedule: Schedule,
    topics: u8,
    uploads: Vec<Upload>,
    /// The restore in progress: the topic whose objects are on hold, the backup to restore from, and the
    /// restore's deadline.
    restore: Option<(u8, MetadataImage, Timestamp)>,
    restored: usize,
}

impl History {
    fn below(&mut self, end: usize) -> usize {
        (self.random.next_u64() % end as u64) as usize
    }

    fn step(&mut self) {
        let topic = self.topics - self.below(3) as u8;
        let exists = self.cluster.image.partition(partition(topic)).is_some();
        match self.below(20) {
            0..=4 if exists => {
                let expires = self.below(4) == 0;
                self.uploads.push(self.cluster.put(topic, expires));
            }
            5..=8 if !self.uploads.is_empty() => {
                let any = self.below(self.uploads.len());
                self.cluster.propose(self.uploads.swap_remove(any));
            }
            9 if exists => self.cluster.elect(topic),
            10 if exists => {
                self.cluster.delete(topic);
                self.uploads.retain(|upload| upload.partition != partition(topic));
            }
            11 if !exists && self.below(3) == 0 => {
                self.topics += 1;
                self.cluster.create(self.topics);
            }
            0..=2 if !exists => self.begin_restore(topic),
            12 => self.end_restore(),
            13..=15 => self.back_up_if_due(),
            16..=17 => {
                let ms = self.below(DELAY_MS as usize / 3);
                self.cluster.wait(ms as i64);
            }
            18..=19 if self.cluster.sweep().unwrap().objects > 0 => self.cluster.assert_whole(),
            _ => {}
        }
    }

    fn back_up_if_due(&mut self) {
        let now = Now { mono: Instant::ZERO, wall: self.cluster.now };
        if self.schedule.is_due(now, Duration::ZERO, 0, &self.cluster.image) {
            self.schedule.written(now.mono, self.cluster.back_up());
        }
    }

    fn begin_restore(&mut self, topic: u8) {
        let backups = self.cluster.backups();
        if backups.is_empty() || self.restore.is_some() {
            return;
        }
        let any = self.below(backups.len());
        let backup = self.cluster.load(backups[any]);
        if backup.partition(partition(topic)).is_some() {
            self.cluster.hold(topic);
            let until = Timestamp(self.cluster.now.0 + Hold::time_max(DELAY).as_millis() as i64);
            self.restore = Some((topic, backup, until));
        }
    }

    fn end_restore(&mut self) {
        let Some((topic, backup, until)) = self.restore.take() else { return };
        if self.cluster.now < until && self.below(4) > 0 {
            self.cluster.bring_back(topic, &backup);
            self.cluster.named(&self.cluster.image);
            self.restored += 1;
        }
    }
}

#[test]
fn every_kept_backup_stays_whole_and_a_quiet_store_gets_clean() {
    let mut restored = 0;
    for seed in 0..150 {
        let mut cluster = Cluster::first();
        (1..=3).for_each(|topic| cluster.create(topic));
        let mut history = History {
            cluster,
            random: SplitMix64::new(seed),
            schedule: Schedule::default(),
            topics: 3,
            uploads: Vec::new(),
            restore: None,
            restored: 0,
        };
        println!("seed {seed}");
        (0..300).for_each(|_| history.step());
        history.cluster.assert_whole();

        // An upload that its leader never proposes becomes garbage only after an election.
        for topic in 1..=history.topics {
            if history.cluster.image.partition(partition(topic)).is_some() {
                history.cluster.elect(topic);
            }
        }
        history.back_up_if_due();
        history.cluster.wait(2 * DELAY_MS);
        history.cluster.sweep().unwrap();
        history.cluster.assert_clean();
        assert_eq!(history.cluster.backups().len(), 1);
        restored += history.restored;
    }
    assert!(restored > 100, "only {restored} topics were restored");
}
