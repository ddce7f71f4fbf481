//! Tests for the object store guards that need a second cluster on the same bucket, which no simulator
//! provides.

use crate::Proof;
use highwater_core::guard::Guard::SweepHoldsClaim;
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::time::Timestamp;
use highwater_tier::backup;
use highwater_tier::claim::{Owner, claim};
use highwater_tier::garbage::{Collection, CollectionError, collect};
use highwater_tier::memory::{MemoryStore, finish};
use std::time::Duration;

pub(crate) const PROOFS: &[Proof] = &[(a_cluster_that_was_overtaken_deletes_nothing, &[SweepHoldsClaim])];

fn a_cluster_that_was_overtaken_deletes_nothing() {
    let store = MemoryStore::default();
    let mut image = MetadataImage::default();
    image.replay(&Record::Cluster { id: "lost".to_owned() });
    image.replay(&Record::StoreMark { mark: 1 });
    let owner = Owner::of(&image).expect("the cluster has its mark");
    let standing = finish(claim(&store, 0, &owner, Timestamp(0))).unwrap();
    for time in [Timestamp(1), Timestamp(2)] {
        finish(backup::write(&store, 0, &image, time)).unwrap();
    }
    // A restore has taken ownership of the store and may be reading the older backup.
    finish(claim(&store, 1, &Owner { mark: 2, ..owner }, Timestamp(3))).unwrap();
    let before = store.objects();

    let claim = standing.claim().expect("the store had no owner");
    let swept = finish(collect(
        &store,
        Collection { claim, lease: None, now: Timestamp(1000), delay: Duration::ZERO, present: &image },
    ));
    assert_eq!(store.objects(), before);
    assert_eq!(swept, Err(CollectionError::Overtaken));
}
