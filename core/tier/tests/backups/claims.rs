//! Tests of the ownership markers that decide which cluster may write to an object store.

use crate::world::Cluster;
use bytes::Bytes;
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_TIERING, Record};
use highwater_tier::claim::{self, CLAIMS, ClaimError, Standing};
use highwater_tier::memory::finish;
use std::sync::Arc;

fn standing(cluster: &Cluster, seen: Option<u32>) -> Standing {
    Standing::of(finish(claim::newest(&*cluster.store, seen)).unwrap(), &cluster.owner())
}

/// Tries to establish the cluster's ownership of the store, as the cluster's active controller does.
fn establish(cluster: &Cluster) -> Result<Standing, ClaimError> {
    finish(claim::establish(&*cluster.store, standing(cluster, None), &cluster.image, false, cluster.now))
}

#[test]
fn the_second_cluster_is_refused_although_it_has_the_same_id() {
    let store = Arc::default();
    let (first, second) = (Cluster::beside(&store, 1), Cluster::beside(&store, 2));
    assert_eq!(standing(&second, None), Standing::Unclaimed);
    assert_eq!(establish(&first).unwrap().generation(), Some(0));

    // The second cluster read the ownership status before the first cluster wrote its marker.
    let late =
        finish(claim::establish(&*store, Standing::Unclaimed, &second.image, false, second.now)).unwrap();
    assert!(matches!(&late, Standing::Foreign(claim) if claim.owner == first.owner()), "{late:?}");
    first.back_up();
    assert_eq!(establish(&second), Ok(late));
    assert_eq!(store.names(CLAIMS).len(), 1);
}

#[test]
fn a_claim_counts_although_its_answer_is_lost() {
    let cluster = Cluster::beside(&Arc::default(), 1);
    cluster.store.faults.lock().loses_answers = true;
    assert_eq!(establish(&cluster).unwrap().generation(), Some(0));
}

#[test]
fn claims_that_a_listing_misses_are_found() {
    let old = Cluster::first();
    Cluster::beside(&old.store, 2).claim(1);
    Cluster::beside(&old.store, 3).claim(2);
    old.store.faults.lock().unlisted = Some(CLAIMS);
    for seen in [None, Some(0)] {
        assert!(matches!(standing(&old, seen), Standing::Foreign(claim) if claim.generation == 2));
    }
    assert_eq!(standing(&old, None).next_generation(), 3);
}

#[test]
fn nothing_is_claimed_below_the_level() {
    let mut cluster = Cluster::beside(&Arc::default(), 1);
    cluster.image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_TIERING - 1 });
    assert_eq!(establish(&cluster), Ok(Standing::Unclaimed));
}

#[test]
fn a_cluster_with_uploads_claims_no_other_store() {
    let mut cluster = Cluster::first();
    cluster.create(1);
    cluster.upload(1, false);
    cluster.store = Arc::default();
    assert_eq!(establish(&cluster), Err(ClaimError::WrongStore));
    assert!(cluster.store.names("").is_empty());
}

#[test]
fn a_deleted_claim_goes_back_to_the_cluster_of_the_newest_backup() {
    let old = Cluster::first();
    old.back_up();
    let mut restored = Cluster::beside(&old.store, 2);
    restored.claim(1);
    restored.create(1);
    restored.upload(1, false);
    restored.back_up();

    old.store.remove(&claim::name(1));
    assert_eq!(establish(&restored).unwrap().generation(), Some(1));

    old.store.remove(&claim::name(0));
    old.store.remove(&claim::name(1));
    assert_eq!(establish(&old), Err(ClaimError::ForeignBackup("east".to_owned())));
    assert_eq!(establish(&restored).unwrap().generation(), Some(1));
}

#[test]
fn a_damaged_claim_is_named_and_can_be_overtaken() {
    let mut cluster = Cluster::first();
    cluster.store.write(&claim::name(0), Bytes::from_static(b"<html>"));
    cluster.store.write("claims/notes.txt", Bytes::new());
    let error = finish(claim::newest(&*cluster.store, None)).unwrap_err();
    assert!(error.to_string().contains("claims/0000 cannot be read: it is damaged"), "{error}");
    cluster.claim(1);
    assert_eq!(standing(&cluster, Some(0)).generation(), Some(1));
}
