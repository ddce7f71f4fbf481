//! Tests how a restore treats records, transactions and group offsets.

use super::*;
use crate::backup;
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::replay_own;
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_protocol::messages::{
    GroupMetadataKey, GroupMetadataValue, MemberMetadata, OffsetCommitKey, OffsetCommitValue,
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use highwater_protocol::{Message, Uuid};

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

fn commit(group: &str, partition: TopicPartition, offset: i64, transaction_of: Option<i64>) -> ValidBatch {
    let key = OffsetCommitKey {
        group: group.to_owned(),
        topic: "orders".to_owned(),
        partition: partition.partition.0,
    };
    let value = OffsetCommitValue {
        offset,
        leader_epoch: 4,
        topic_id: Uuid(partition.topic_id.0),
        ..Default::default()
    };
    batch(&key.to_versioned_bytes(1).unwrap(), &value.to_versioned_bytes(4).unwrap(), transaction_of)
}

fn keys(logged: &[Logged]) -> Vec<&[u8]> {
    logged.iter().filter_map(Logged::record).map(|record| &record.key[..]).collect()
}

fn damage_in(plan: &Plan) -> Vec<(i64, i64, &str)> {
    plan.damage
        .iter()
        .map(|damage| (damage.offsets.start.0, damage.offsets.end.0, &damage.why[..13]))
        .collect()
}

#[test]
fn only_compacted_and_internal_topics_are_downloaded_unless_all_are_asked_for() {
    let mut lost = Lost::default();
    let saved = [
        lost.topic("orders", 1, &[])[0],
        lost.topic("prices", 1, COMPACTED)[0],
        lost.topic(OFFSETS_TOPIC, 1, &[])[0],
    ];
    lost.topic("unsaved", 1, &[]);
    lost.save(saved[0], &plain(3), 3);
    lost.save(saved[1], &plain(3), 3);
    lost.save(saved[2], &[commit("g", saved[0], 1, None)], 1);

    let plan = lost.plan(OPTIONS);
    let tiered = |plan: &Plan| saved.map(|partition| pointer_in(plan, partition).is_tiered());
    assert_eq!(tiered(&plan), [true, false, false]);
    assert_eq!(plan.newly_tiered, ["orders"]);
    assert!(plan.repairs.is_empty(), "nothing needs a repair");
    let unsaved = plan.restoration.topics.iter().find(|topic| topic.name == "unsaved").unwrap();
    assert_eq!((unsaved.partitions[0].pointer, unsaved.settings.len()), (None, 0));

    assert_eq!(tiered(&lost.plan(Options { downloads_all: true, ..OPTIONS })), [false; 3]);
    assert_eq!(tiered(&lost.plan(Options { compacts_by_default: true, ..OPTIONS })), [false; 3]);
}

#[test]
fn a_transaction_that_the_end_cuts_gets_the_marker_that_it_had() {
    for settings in [&[], COMPACTED] {
        let mut lost = Lost::default();
        let orders = lost.topic("orders", 1, settings)[0];
        let log = [
            batch(b"aborted earlier", b"", Some(1)),
            batch(b"aborted", b"", Some(2)),
            marker(Marker::Abort, 1),
            batch(b"committed", b"", Some(1)),
            batch(b"plain", b"", None),
            marker(Marker::Commit, 1),
            marker(Marker::Abort, 2),
        ];
        lost.save(orders, &log, 5);
        let plan = lost.plan(OPTIONS);
        let ends = [Logged::Marker(Marker::Commit, producer(1)), Logged::Marker(Marker::Abort, producer(2))];
        assert_eq!(lost.restored(&plan, orders)[5..], ends);
        assert_eq!(pointer_in(&plan, orders).uploaded_at, THEN, "a repair does not change the upload time");
        let torn = Vec::from_iter(plan.torn.iter().map(|torn| (torn.producer_id.0, torn.partitions.len())));
        assert_eq!(torn, [(1, 1)], "only the committed transaction can lack records");
    }
}

#[test]
fn a_transaction_stays_aborted_although_the_last_piece_is_from_a_replica_that_never_saw_it() {
    for settings in [&[], COMPACTED] {
        let mut lost = Lost::default();
        let orders = lost.topic("orders", 1, settings)[0];
        let log = [batch(b"aborted", b"", Some(1)), batch(b"plain", b"", None), marker(Marker::Abort, 1)];
        let last = lost.save(orders, &log, 2)[1];
        // The manifest entry fixes the footer's size, so assign the aborted transaction to another producer
        // instead of removing it.
        let object = lost.get(last.name(orders));
        let mut footer = Footer::decode(&object[last.bytes as usize..], &last).unwrap();
        footer.aborted[0].producer_id = ProducerId(2);
        let (_, parts) = Piece { batches: object.slice(..last.bytes as usize), footer }.seal(last.id, THEN);
        finish(lost.store.put(&last.name(orders).to_string(), parts)).unwrap();

        let plan = lost.plan(OPTIONS);
        assert_eq!(lost.restored(&plan, orders)[2..], [Logged::Marker(Marker::Abort, producer(1))]);
    }
}

#[test]
fn a_copy_has_the_records_and_the_repairs_and_leaves_its_source_alone() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 1, &[])[0];
    let log = [plain(9), vec![batch(b"aborted", b"", Some(1)), marker(Marker::Abort, 1)]].concat();
    lost.save(orders, &log, 10);
    let backup = Backup {
        name: BackupName { generation: 0, offset: Offset(1), time: THEN },
        image: lost.image.clone(),
    };
    let (before, target, progress) = (lost.store.objects(), Lost::default(), Progress::default());
    let mut copied = finish(plan(&lost.store, &backup, Scope::Cluster, OPTIONS, &progress)).unwrap();
    finish(copied.copy(Copying {
        from: &lost.store,
        to: &target.store,
        options: OPTIONS,
        progress: &progress,
    }))
    .unwrap();
    assert_eq!((lost.store.objects(), copied.damage.len()), (before, 0));

    copied.partitions[0].restored = copied.restoration.topics[0].partitions[0].pointer;
    assert_eq!(target.restored(&copied, orders), lost.restored(&lost.plan(OPTIONS), orders));
}

#[test]
fn groups_go_back_to_the_ends_and_lose_their_members() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 2, &[]);
    let offsets = lost.topic(OFFSETS_TOPIC, 1, COMPACTED)[0];
    lost.save(orders[0], &plain(9), 5);
    let deleted = TopicPartition { topic_id: TopicId([99; 16]), ..orders[0] };
    let group =
        GroupMetadataValue { generation: 3, members: vec![MemberMetadata::default()], ..Default::default() };
    let group_key = GroupMetadataKey { group: "ahead".to_owned() }.to_versioned_bytes(2).unwrap();
    let log = [
        batch(&group_key, &group.to_versioned_bytes(3).unwrap(), None),
        commit("ahead", orders[0], 8, None),
        commit("ahead", orders[1], 2, None),
        commit("at the end", orders[0], 5, None),
        commit("of a deleted topic", deleted, 70, None),
        commit("transactional", orders[0], 7, Some(1)),
        marker(Marker::Commit, 1),
    ];
    lost.save(offsets, &log, 6);

    let plan = lost.plan(OPTIONS);
    let mut groups = GroupDurable::default();
    for logged in lost.restored(&plan, offsets) {
        replay_own::<GroupCoordinator>(&mut groups, &logged).unwrap();
    }
    for (group, partition, expected) in [
        ("ahead", 0, (5, -1)),
        ("ahead", 1, (0, -1)),
        ("at the end", 0, (5, 4)),
        ("of a deleted topic", 0, (70, 4)),
        ("transactional", 0, (5, -1)),
    ] {
        let committed = groups.offset(group, "orders", PartitionIndex(partition)).unwrap();
        assert_eq!((committed.offset, committed.leader_epoch), expected, "{group}");
    }
    assert_eq!(plan.lowered.len(), 3);
    assert_eq!((groups.groups["ahead"].members.len(), groups.groups["ahead"].generation), (0, 4));
}

#[test]
fn the_transaction_log_names_what_may_be_torn_and_is_not_restored() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 2, &[]);
    let transactions = lost.topic(TRANSACTIONS_TOPIC, 1, COMPACTED)[0];
    for &partition in &orders {
        lost.save(partition, &plain(1), 1);
    }
    let state = |id: &str, producer_id, transaction_status, (started, updated), partition_ids: &[i32]| {
        let topic_id = Uuid(orders[0].topic_id.0);
        let written =
            PartitionsSchema { topic: "orders".to_owned(), topic_id, partition_ids: partition_ids.to_vec() };
        let value = TransactionLogValue {
            producer_id,
            transaction_status,
            transaction_partitions: Some(vec![written]),
            transaction_start_timestamp_ms: started,
            transaction_last_update_timestamp_ms: updated,
            ..Default::default()
        };
        let key = TransactionLogKey { transactional_id: id.to_owned() }.to_versioned_bytes(0).unwrap();
        batch(&key, &value.to_versioned_bytes(1).unwrap(), None)
    };
    let (ongoing, committing, aborting) = (1, 2, 3);
    let log = [
        state("before the ends", 1, ongoing, (800, 800), &[0, 1]),
        state("before the ends", 1, committing, (800, 900), &[0, 1]),
        state("across the ends", 2, committing, (900, 1100), &[0, 1]),
        state("behind the ends", 3, committing, (1100, 1200), &[0, 1]),
        state("aborted", 4, aborting, (900, 1100), &[0, 1]),
        state("in one partition", 5, committing, (900, 1100), &[0]),
        state("undecided", 6, ongoing, (900, 900), &[0, 1]),
    ];
    lost.save(transactions, &log, log.len());

    let plan = lost.plan(OPTIONS);
    let named = Vec::from_iter(plan.torn.iter().filter_map(|torn| torn.transactional_id.as_deref()));
    assert_eq!(named, ["across the ends", "undecided"]);
    assert!(plan.restoration.topics.iter().all(|topic| topic.name != TRANSACTIONS_TOPIC));
}

#[test]
fn behind_the_transaction_log_the_lists_name_what_may_be_torn() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 3, &[]);
    let transactions = lost.topic(TRANSACTIONS_TOPIC, 1, COMPACTED)[0];
    let key = TransactionLogKey { transactional_id: "pay".to_owned() }.to_versioned_bytes(0).unwrap();
    let value = TransactionLogValue { producer_id: 1, ..Default::default() }.to_versioned_bytes(1).unwrap();
    lost.save(transactions, &[batch(&key, &value, None)], 1);
    let first = [batch(b"first", b"", Some(1)), marker(Marker::Commit, 1)];
    lost.save(orders[0], &first, 2);
    lost.save(orders[1], &first, 2);
    lost.save(orders[2], &plain(1), 1);
    assert_eq!(lost.plan(OPTIONS).torn, []);

    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(3), number: Sequence(1) };
    let later = Marker::Commit.batch((ProducerId(1), ProducerEpoch(0)), number, Timestamp(THEN.0 + 1));
    lost.save(orders[0], &[batch(b"second", b"", Some(1)), later], 2);
    let plan = lost.plan(OPTIONS);
    let [torn] = &plan.torn[..] else { panic!("one producer is at risk") };
    assert_eq!(torn.transactional_id.as_deref(), Some("pay"));
    assert_eq!(Vec::from_iter(torn.partitions.iter().map(|(_, index)| index.0)), [1]);
}

#[test]
fn a_rehearsal_finds_every_damaged_or_missing_object() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain(7), 7);
    let rehearsal = Options { checks_all: true, ..OPTIONS };
    assert_eq!(lost.plan(rehearsal).damage, []);

    for (name, whole) in lost.store.objects() {
        let mut flipped = whole.to_vec();
        flipped[whole.len() / 3] ^= 1;
        for body in [None, Some(whole.slice(..whole.len() - 1)), Some(whole.slice(..0)), Some(flipped.into())]
        {
            let others = lost.store.objects().into_iter().filter(|(other, _)| *other != name);
            let store = MemoryStore::with(others.chain(body.map(|body| (name.clone(), body))));
            let found = Lost { store, image: lost.image.clone(), ids: 0 }.plan(rehearsal).damage;
            assert_eq!(Vec::from_iter(found.iter().map(|damage| damage.object.to_string())), [&*name]);
        }
    }
}

#[test]
fn a_restore_that_reads_no_piece_still_misses_one() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain(7), 7);
    for (name, _) in lost.store.objects() {
        let store = MemoryStore::with(lost.store.objects().into_iter().filter(|(other, _)| *other != name));
        let found = Lost { store, image: lost.image.clone(), ids: 0 }.plan(OPTIONS).damage;
        assert_eq!(Vec::from_iter(found.iter().map(|damage| damage.object.to_string())), [&*name]);
    }
}

#[test]
fn a_download_goes_around_a_missing_piece_and_its_markers() {
    let mut lost = Lost::default();
    let prices = lost.topic("prices", 1, COMPACTED)[0];
    let log = [
        batch(b"first", b"", None),
        batch(b"lost", b"", None),
        batch(b"aborted", b"", Some(1)),
        marker(Marker::Abort, 1),
        batch(b"committed", b"", Some(1)),
        marker(Marker::Commit, 1),
    ];
    let pieces = lost.save(prices, &log, log.len());
    for piece in [pieces[1], pieces[3]] {
        finish(lost.store.delete(&piece.name(prices).to_string())).unwrap();
    }

    let plan = lost.plan(OPTIONS);
    assert_eq!(damage_in(&plan), [(1, 2, "it is missing"), (3, 4, "it is missing")]);
    let restored = lost.restored(&plan, prices);
    assert_eq!(keys(&restored), [&b"first"[..], b"aborted", b"committed"]);
    assert_eq!(restored[2], Logged::Marker(Marker::Abort, producer(1)), "the next commit must not cover it");
    assert_eq!(pointer_in(&plan, prices).end, Offset(6));
}

#[test]
fn a_partition_without_its_list_keeps_its_offsets() {
    let mut lost = Lost::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain(3), 3);
    let list = ObjectName::list(orders, lost.image.pointer(orders).unwrap().list.unwrap());
    finish(lost.store.delete(&list.to_string())).unwrap();

    let plan = lost.plan(OPTIONS);
    assert_eq!(damage_in(&plan), [(0, 3, "it is missing")]);
    let pointer = pointer_in(&plan, orders);
    assert_eq!((pointer.start, pointer.end, pointer.list), (Offset(3), Offset(3), None));
}

#[test]
fn the_newest_readable_backup_that_fits_is_taken() {
    let mut lost = Lost::default();
    let write = |lost: &Lost, time| {
        finish(backup::write(&lost.store, 0, &lost.image, Timestamp(time))).unwrap();
    };
    lost.add(&Record::Cluster { id: "old".to_owned() });
    let deleted = lost.topic("orders", 1, &[])[0].topic_id;
    write(&lost, 100);
    lost.topic("other", 1, &[]);
    write(&lost, 200);
    lost.add(&Record::RemoveTopic { id: deleted });
    lost.add(&Record::Topic { id: TopicId([50; 16]), name: "orders".to_owned() });
    write(&lost, 300);
    lost.set(ConfigResource::BrokerDefault, "num.partitions", "2");
    write(&lost, 400);
    let names = finish(backup::list(&lost.store)).unwrap();
    finish(lost.store.put(&names[3].to_string(), vec![Bytes::from_static(b"damaged")])).unwrap();

    let newest = |at: Option<i64>| {
        let chosen = finish(newest_backup(&lost.store, &names, at.map(Timestamp))).unwrap();
        chosen.map(|chosen| (chosen.backup.name.time.0, chosen.unreadable.len()))
    };
    assert_eq!(
        [None, Some(299), Some(200), Some(99)].map(newest),
        [Some((300, 1)), Some((200, 0)), Some((200, 0)), None]
    );
    let (chosen, id) =
        finish(deleted_topic(&lost.store, &names, None, "orders", &|id| id == deleted)).unwrap().unwrap();
    assert_eq!((chosen.backup.name.time.0, id), (200, deleted));
}
