//! Tests how a restore treats records, transactions and group offsets.

use super::*;
use crate::backup;
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::replay_if_owned;
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_protocol::messages::{
    GroupMetadataKey, GroupMetadataValue, MemberMetadata, OffsetCommitKey, OffsetCommitValue,
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use highwater_protocol::{Message, Uuid};

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

fn commit(
    group: &str,
    partition: TopicPartition,
    offset: i64,
    transactional_producer: Option<i64>,
) -> ValidBatch {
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
    batch(&key.to_versioned_bytes(1).unwrap(), &value.to_versioned_bytes(4).unwrap(), transactional_producer)
}

fn keys(logged: &[CoordinatorLogEntry]) -> Vec<&[u8]> {
    logged.iter().filter_map(CoordinatorLogEntry::record).map(|record| &record.key[..]).collect()
}

fn damage_in(plan: &RestorePlan) -> Vec<(i64, i64, &str)> {
    plan.damage
        .iter()
        .map(|damage| (damage.offsets.start.0, damage.offsets.end.0, &damage.reason[..13]))
        .collect()
}

#[test]
fn only_compacted_and_internal_topics_are_downloaded_unless_download_all_is_set() {
    let mut lost = LostCluster::default();
    let saved = [
        lost.topic("orders", 1, &[])[0],
        lost.topic("prices", 1, COMPACTED)[0],
        lost.topic(OFFSETS_TOPIC, 1, &[])[0],
    ];
    lost.topic("unsaved", 1, &[]);
    lost.save(saved[0], &plain_batches(3), 3);
    lost.save(saved[1], &plain_batches(3), 3);
    lost.save(saved[2], &[commit("g", saved[0], 1, None)], 1);

    let plan = lost.plan(OPTIONS);
    let tiered = |plan: &RestorePlan| saved.map(|partition| restored_pointer(plan, partition).is_tiered());
    assert_eq!(tiered(&plan), [true, false, false]);
    assert_eq!(plan.newly_tiered, ["orders"]);
    assert!(plan.repairs.is_empty(), "nothing needs a repair");
    let unsaved = plan.restoration.topics.iter().find(|topic| topic.name == "unsaved").unwrap();
    assert_eq!((unsaved.partitions[0].pointer, unsaved.settings.len()), (None, 0));

    assert_eq!(tiered(&lost.plan(RestoreOptions { download_all: true, ..OPTIONS })), [false; 3]);
    assert_eq!(tiered(&lost.plan(RestoreOptions { compact_by_default: true, ..OPTIONS })), [false; 3]);
}

#[test]
fn transaction_open_at_the_saved_end_receives_its_original_marker() {
    for settings in [&[], COMPACTED] {
        let mut lost = LostCluster::default();
        let orders = lost.topic("orders", 1, settings)[0];
        let log = [
            batch(b"aborted earlier", b"", Some(1)),
            batch(b"aborted", b"", Some(2)),
            marker(TransactionMarker::Abort, 1),
            batch(b"committed", b"", Some(1)),
            batch(b"plain", b"", None),
            marker(TransactionMarker::Commit, 1),
            marker(TransactionMarker::Abort, 2),
        ];
        lost.save(orders, &log, 5);
        let plan = lost.plan(OPTIONS);
        let ends = [
            CoordinatorLogEntry::Marker(TransactionMarker::Commit, producer(1)),
            CoordinatorLogEntry::Marker(TransactionMarker::Abort, producer(2)),
        ];
        assert_eq!(lost.restored_records(&plan, orders)[5..], ends);
        assert_eq!(
            restored_pointer(&plan, orders).uploaded_at,
            WRITE_TIME,
            "a repair does not change the upload time"
        );
        let torn = Vec::from_iter(plan.torn.iter().map(|torn| (torn.producer_id.0, torn.partitions.len())));
        assert_eq!(torn, [(1, 1)], "only the committed transaction can lack records");
    }
}

#[test]
fn transaction_stays_aborted_if_the_last_chunk_is_from_a_replica_that_never_saw_it() {
    for settings in [&[], COMPACTED] {
        let mut lost = LostCluster::default();
        let orders = lost.topic("orders", 1, settings)[0];
        let log = [
            batch(b"aborted", b"", Some(1)),
            batch(b"plain", b"", None),
            marker(TransactionMarker::Abort, 1),
        ];
        let last = lost.save(orders, &log, 2)[1];
        // The manifest entry fixes the footer's size, so assign the aborted transaction to another producer
        // instead of removing it.
        let object = lost.get(last.name(orders));
        let mut footer = ChunkFooter::decode(&object[last.bytes as usize..], &last).unwrap();
        footer.aborted[0].producer_id = ProducerId(2);
        let (_, parts) =
            Chunk { batches: object.slice(..last.bytes as usize), footer }.seal(last.id, WRITE_TIME);
        run_ready(lost.store.put(&last.name(orders).to_string(), parts)).unwrap();

        let plan = lost.plan(OPTIONS);
        assert_eq!(
            lost.restored_records(&plan, orders)[2..],
            [CoordinatorLogEntry::Marker(TransactionMarker::Abort, producer(1))]
        );
    }
}

#[test]
fn copy_contains_records_and_repairs_and_does_not_modify_the_source() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    let log = [plain_batches(9), vec![batch(b"aborted", b"", Some(1)), marker(TransactionMarker::Abort, 1)]]
        .concat();
    lost.save(orders, &log, 10);
    let backup = MetadataBackup {
        name: BackupName { generation: 0, offset: Offset(1), time: WRITE_TIME },
        image: lost.image.clone(),
    };
    let (before, target, progress) =
        (lost.store.objects(), LostCluster::default(), RestoreProgress::default());
    let mut copied = run_ready(plan(
        &lost.store,
        &RestoreState::from_backup(&backup),
        RestoreScope::Cluster,
        OPTIONS,
        &progress,
    ))
    .unwrap();
    run_ready(copied.copy(CopyParams {
        source: &lost.store,
        target: &target.store,
        is_same_store: false,
        catalog: None,
        options: OPTIONS,
        progress: &progress,
    }))
    .unwrap();
    assert_eq!((lost.store.objects(), copied.damage.len()), (before, 0));

    copied.partitions[0].restored = copied.restoration.topics[0].partitions[0].pointer;
    assert_eq!(target.restored_records(&copied, orders), lost.restored_records(&lost.plan(OPTIONS), orders));
}

#[test]
fn group_offsets_are_lowered_to_the_saved_ends_and_members_are_removed() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 2, &[]);
    let offsets = lost.topic(OFFSETS_TOPIC, 1, COMPACTED)[0];
    lost.save(orders[0], &plain_batches(9), 5);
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
        marker(TransactionMarker::Commit, 1),
    ];
    lost.save(offsets, &log, 6);

    let plan = lost.plan(OPTIONS);
    let mut groups = GroupDurable::default();
    for logged in lost.restored_records(&plan, offsets) {
        replay_if_owned::<GroupCoordinator>(&mut groups, &logged).unwrap();
    }
    for (group, partition, expected) in [
        ("ahead", 0, (5, -1)),
        ("ahead", 1, (0, -1)),
        ("at the end", 0, (5, 4)),
        ("transactional", 0, (5, -1)),
    ] {
        let committed = groups.offset(group, "orders", PartitionIndex(partition)).unwrap();
        assert_eq!((committed.offset, committed.leader_epoch), expected, "{group}");
    }
    assert!(groups.offset("of a deleted topic", "orders", PartitionIndex(0)).is_none());
    assert_eq!(plan.lowered.len(), 3);
    assert_eq!((groups.groups["ahead"].members.len(), groups.groups["ahead"].generation), (0, 4));
}

#[test]
fn transaction_log_identifies_possibly_torn_transactions_and_is_not_restored() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 2, &[]);
    let transactions = lost.topic(TRANSACTIONS_TOPIC, 1, COMPACTED)[0];
    for &partition in &orders {
        lost.save(partition, &plain_batches(1), 1);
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
    let transactional_ids =
        Vec::from_iter(plan.torn.iter().filter_map(|torn| torn.transactional_id.as_deref()));
    assert_eq!(transactional_ids, ["across the ends", "undecided"]);
    assert!(plan.restoration.topics.iter().all(|topic| topic.name != TRANSACTIONS_TOPIC));
}

#[test]
fn manifests_identify_possibly_torn_transactions_after_the_transaction_log_ends() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 3, &[]);
    let transactions = lost.topic(TRANSACTIONS_TOPIC, 1, COMPACTED)[0];
    let key = TransactionLogKey { transactional_id: "pay".to_owned() }.to_versioned_bytes(0).unwrap();
    let value = TransactionLogValue { producer_id: 1, ..Default::default() }.to_versioned_bytes(1).unwrap();
    lost.save(transactions, &[batch(&key, &value, None)], 1);
    let first = [batch(b"first", b"", Some(1)), marker(TransactionMarker::Commit, 1)];
    lost.save(orders[0], &first, 2);
    lost.save(orders[1], &first, 2);
    lost.save(orders[2], &plain_batches(1), 1);
    assert_eq!(lost.plan(OPTIONS).torn, []);

    let number = TransactionNumber { coordinator_epoch: LeaderEpoch(3), number: Sequence(1) };
    let later = TransactionMarker::Commit.batch(
        (ProducerId(1), ProducerEpoch(0)),
        number,
        Timestamp(WRITE_TIME.0 + 1),
    );
    lost.save(orders[0], &[batch(b"second", b"", Some(1)), later], 2);
    let plan = lost.plan(OPTIONS);
    let [torn] = &plan.torn[..] else { panic!("one producer is at risk") };
    assert_eq!(torn.transactional_id.as_deref(), Some("pay"));
    assert_eq!(Vec::from_iter(torn.partitions.iter().map(|(_, index)| index.0)), [1]);
}

#[test]
fn full_verification_finds_every_damaged_or_missing_object() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain_batches(7), 7);
    let verifying_options = RestoreOptions { verify_all: true, ..OPTIONS };
    assert_eq!(lost.plan(verifying_options).damage, []);

    for (name, intact) in lost.store.objects() {
        let mut flipped = intact.to_vec();
        flipped[intact.len() / 3] ^= 1;
        for body in
            [None, Some(intact.slice(..intact.len() - 1)), Some(intact.slice(..0)), Some(flipped.into())]
        {
            let others = lost.store.objects().into_iter().filter(|(other, _)| *other != name);
            let store = MemoryStore::with_objects(others.chain(body.map(|body| (name.clone(), body))));
            let reported =
                LostCluster { store, image: lost.image.clone(), last_id: 0 }.plan(verifying_options).damage;
            assert_eq!(Vec::from_iter(reported.iter().map(|damage| damage.object.to_string())), [&*name]);
        }
    }
}

#[test]
fn restore_without_full_verification_still_detects_a_missing_object() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain_batches(7), 7);
    for (name, _) in lost.store.objects() {
        let store =
            MemoryStore::with_objects(lost.store.objects().into_iter().filter(|(other, _)| *other != name));
        let reported = LostCluster { store, image: lost.image.clone(), last_id: 0 }.plan(OPTIONS).damage;
        assert_eq!(Vec::from_iter(reported.iter().map(|damage| damage.object.to_string())), [&*name]);
    }
}

#[test]
fn download_skips_a_missing_chunk_and_replaces_its_markers() {
    let mut lost = LostCluster::default();
    let prices = lost.topic("prices", 1, COMPACTED)[0];
    let log = [
        batch(b"first", b"", None),
        batch(b"lost", b"", None),
        batch(b"aborted", b"", Some(1)),
        marker(TransactionMarker::Abort, 1),
        batch(b"committed", b"", Some(1)),
        marker(TransactionMarker::Commit, 1),
    ];
    let chunks = lost.save(prices, &log, log.len());
    for chunk in [chunks[1], chunks[3]] {
        run_ready(lost.store.delete(&chunk.name(prices).to_string())).unwrap();
    }

    let plan = lost.plan(OPTIONS);
    assert_eq!(damage_in(&plan), [(1, 2, "it is missing"), (3, 4, "it is missing")]);
    let restored = lost.restored_records(&plan, prices);
    assert_eq!(keys(&restored), [&b"first"[..], b"aborted", b"committed"]);
    assert_eq!(
        restored[2],
        CoordinatorLogEntry::Marker(TransactionMarker::Abort, producer(1)),
        "the next commit must not cover it"
    );
    assert_eq!(restored_pointer(&plan, prices).end, Offset(6));
}

#[test]
fn a_batch_that_was_damaged_before_its_upload_counts_as_a_damaged_chunk() {
    let mut lost = LostCluster::default();
    let prices = lost.topic("prices", 1, COMPACTED)[0];
    let log = [batch(b"first", b"", None), batch(b"damaged", b"", None), batch(b"last", b"", None)];
    let entry = lost.save(prices, &log, log.len())[1];
    // An older release computed the block's checksum over the damaged batch.
    let name = entry.name(prices).to_string();
    let mut damaged = run_ready(lost.store.get(&name, Some(0..entry.bytes))).unwrap().to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let chunk = Chunk::from_batches(entry.start, &damaged.into(), 1 << 20, |_, _| {}).unwrap();
    let (resealed, parts) = chunk.seal(entry.id, WRITE_TIME);
    assert_eq!(resealed, entry);
    run_ready(lost.store.put(&name, parts)).unwrap();

    let plan = lost.plan(OPTIONS);
    let reason = "it was uploaded with damage: batch at offset 1: the batch does not match its checksum";
    let damage = Vec::from_iter(plan.damage.iter().map(|damage| (damage.offsets.clone(), &*damage.reason)));
    assert_eq!(damage, [(Offset(1)..Offset(2), reason)]);
    assert_eq!(keys(&lost.restored_records(&plan, prices)), [&b"first"[..], b"last"]);
}

#[test]
fn partition_with_a_missing_manifest_keeps_its_end_offset() {
    let mut lost = LostCluster::default();
    let orders = lost.topic("orders", 1, &[])[0];
    lost.save(orders, &plain_batches(3), 3);
    let manifest = ObjectName::manifest(orders, lost.image.pointer(orders).unwrap().manifest.unwrap());
    run_ready(lost.store.delete(&manifest.to_string())).unwrap();

    let plan = lost.plan(OPTIONS);
    assert_eq!(damage_in(&plan), [(0, 3, "it is missing")]);
    let pointer = restored_pointer(&plan, orders);
    assert_eq!((pointer.start, pointer.end, pointer.manifest), (Offset(3), Offset(3), None));
}

#[test]
fn newest_readable_matching_backup_is_selected() {
    let mut lost = LostCluster::default();
    let write = |lost: &LostCluster, time| {
        run_ready(backup::write(&lost.store, 0, &lost.image, Timestamp(time))).unwrap();
    };
    lost.replay(&Record::Cluster { id: "old".to_owned() });
    let deleted = lost.topic("orders", 1, &[])[0].topic_id;
    write(&lost, 100);
    lost.topic("other", 1, &[]);
    write(&lost, 200);
    lost.replay(&Record::RemoveTopic { id: deleted });
    lost.replay(&Record::Topic { id: TopicId([50; 16]), name: "orders".to_owned() });
    write(&lost, 300);
    lost.set_config(ConfigResource::BrokerDefault, "num.partitions", "2");
    write(&lost, 400);
    let names = run_ready(backup::list(&lost.store)).unwrap();
    run_ready(lost.store.put(&names[3].to_string(), vec![Bytes::from_static(b"damaged")])).unwrap();

    let newest = |count: usize| {
        let chosen = run_ready(crate::history::newest_backup(&lost.store, &names[..count])).unwrap();
        chosen.map(|chosen| (chosen.backup.name.time.0, chosen.unreadable.len()))
    };
    assert_eq!([4, 2, 0].map(newest), [Some((300, 1)), Some((200, 0)), None]);
    let topics = run_ready(crate::history::find_topics(&lost.store, &names, "orders")).unwrap();
    let topics = Vec::from_iter(topics.iter().map(|topic| (topic.backup.time.0, topic.topic_id.unwrap())));
    assert_eq!(topics, [(200, deleted), (300, TopicId([50; 16]))]);
}
