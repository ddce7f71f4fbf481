//! Tests of the ownership markers that decide which cluster may write to an object store.

use crate::fixtures::ModelCluster;
use bytes::Bytes;
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_TIERING, Record};
use highwater_tier::memory::run_ready;
use highwater_tier::ownership::{self, MARKERS_PREFIX, OwnershipError, OwnershipStatus};
use std::sync::Arc;

fn ownership_status(cluster: &ModelCluster, seen_generation: Option<u32>) -> OwnershipStatus {
    OwnershipStatus::from_newest(
        run_ready(ownership::newest(&*cluster.store, seen_generation)).unwrap(),
        &cluster.owner(),
    )
}

/// Tries to make `cluster` the owner of its object store, which permits it to write there, as the cluster's
/// active controller does. Returns the resulting ownership status.
fn establish(cluster: &ModelCluster) -> Result<OwnershipStatus, OwnershipError> {
    run_ready(ownership::establish(
        &*cluster.store,
        ownership_status(cluster, None),
        &cluster.image,
        false,
        cluster.now,
    ))
}

#[test]
fn a_second_cluster_with_the_same_id_is_rejected() {
    let store = Arc::default();
    let (first, second) = (ModelCluster::with_store(&store, 1), ModelCluster::with_store(&store, 2));
    assert_eq!(ownership_status(&second, None), OwnershipStatus::Unowned);
    assert_eq!(establish(&first).unwrap().generation(), Some(0));

    // The second cluster read the ownership status before the first cluster wrote its marker.
    let late =
        run_ready(ownership::establish(&*store, OwnershipStatus::Unowned, &second.image, false, second.now))
            .unwrap();
    assert!(matches!(&late, OwnershipStatus::Foreign(marker) if marker.owner == first.owner()), "{late:?}");
    first.back_up();
    assert_eq!(establish(&second), Ok(late));
    assert_eq!(store.names(MARKERS_PREFIX).len(), 1);
}

#[test]
fn a_marker_is_valid_even_if_the_put_response_is_lost() {
    let cluster = ModelCluster::with_store(&Arc::default(), 1);
    cluster.store.faults.lock().drop_put_responses = true;
    assert_eq!(establish(&cluster).unwrap().generation(), Some(0));
}

#[test]
fn markers_missing_from_a_listing_are_found() {
    let old = ModelCluster::owning_new_store();
    ModelCluster::with_store(&old.store, 2).take_ownership(1);
    ModelCluster::with_store(&old.store, 3).take_ownership(2);
    old.store.faults.lock().unlisted_substring = Some(MARKERS_PREFIX);
    for seen_generation in [None, Some(0)] {
        assert!(
            matches!(ownership_status(&old, seen_generation), OwnershipStatus::Foreign(marker) if marker.generation == 2)
        );
    }
    assert_eq!(ownership_status(&old, None).next_generation(), 3);
}

#[test]
fn no_marker_is_written_below_the_tiering_feature_level() {
    let mut cluster = ModelCluster::with_store(&Arc::default(), 1);
    cluster.image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_TIERING - 1 });
    assert_eq!(establish(&cluster), Ok(OwnershipStatus::Unowned));
}

#[test]
fn a_cluster_with_uploads_does_not_take_ownership_of_another_store() {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.create_topic(1);
    cluster.upload(1, false);
    cluster.store = Arc::default();
    assert_eq!(establish(&cluster), Err(OwnershipError::WrongStore));
    assert!(cluster.store.names("").is_empty());
}

#[test]
fn only_the_cluster_with_the_newest_backup_recreates_a_deleted_marker() {
    let old = ModelCluster::owning_new_store();
    old.back_up();
    let mut restored = ModelCluster::with_store(&old.store, 2);
    restored.take_ownership(1);
    restored.create_topic(1);
    restored.upload(1, false);
    restored.back_up();

    old.store.remove(&ownership::marker_name(1));
    assert_eq!(establish(&restored).unwrap().generation(), Some(1));

    old.store.remove(&ownership::marker_name(0));
    old.store.remove(&ownership::marker_name(1));
    assert_eq!(establish(&old), Err(OwnershipError::ForeignBackup("east".to_owned())));
    assert_eq!(establish(&restored).unwrap().generation(), Some(1));
}

#[test]
fn a_corrupt_marker_is_reported_and_can_be_superseded() {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.store.write(&ownership::marker_name(0), Bytes::from_static(b"<html>"));
    cluster.store.write("claims/notes.txt", Bytes::new());
    let error = run_ready(ownership::newest(&*cluster.store, None)).unwrap_err();
    assert!(error.to_string().contains("claims/0000 cannot be read: it is damaged"), "{error}");
    cluster.take_ownership(1);
    assert_eq!(ownership_status(&cluster, Some(0)).generation(), Some(1));
}

#[test]
fn backups_and_chunks_identify_the_owner_without_a_marker() {
    let mut owner = ModelCluster::owning_new_store();
    owner.create_topic(1);
    owner.upload(1, false);
    let marker = ownership_status(&owner, None).marker().cloned().unwrap();
    owner.store.remove(&ownership::marker_name(0));
    let other = ModelCluster::with_store(&owner.store, 2);
    assert!(matches!(establish(&other), Err(OwnershipError::ForeignRecords(_))));

    owner.back_up();
    let identified = run_ready(ownership::identify_owner(&*owner.store)).unwrap().unwrap();
    assert_eq!((identified.marker.owner, identified.is_derived), (marker.owner, true));
}
