//! Tests the guard that stops the garbage collection of a superseded cluster, without a simulator.

use crate::GuardProof;
use highwater_core::guard::Guard::SweepHoldsClaim;
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::time::Timestamp;
use highwater_tier::backup;
use highwater_tier::garbage::{CollectionError, CollectionParams, collect};
use highwater_tier::memory::{MemoryStore, run_ready};
use highwater_tier::ownership::{StoreOwner, acquire};
use std::time::Duration;

pub(crate) const PROOFS: &[GuardProof] = &[(superseded_cluster_deletes_nothing, &[SweepHoldsClaim])];

fn superseded_cluster_deletes_nothing() {
    let store = MemoryStore::default();
    let mut image = MetadataImage::default();
    image.replay(&Record::Cluster { id: "lost".to_owned() });
    image.replay(&Record::StoreMark { mark: 1 });
    let owner = StoreOwner::from_image(&image).expect("the cluster has its mark");
    let ownership = run_ready(acquire(&store, 0, &owner, Timestamp(0))).unwrap();
    for time in [Timestamp(1), Timestamp(2)] {
        run_ready(backup::write(&store, 0, &image, time)).unwrap();
    }
    // A restore has taken ownership of the store and may be reading the older backup.
    run_ready(acquire(&store, 1, &StoreOwner { mark: 2, ..owner }, Timestamp(3))).unwrap();
    let before = store.objects();

    let marker = ownership.marker().expect("the store had no owner");
    let collected = run_ready(collect(
        &store,
        CollectionParams {
            ownership_marker: marker,
            lease: None,
            now: Timestamp(1000),
            delay: Duration::ZERO,
            current_image: &image,
        },
    ));
    assert_eq!(store.objects(), before);
    assert_eq!(collected, Err(CollectionError::OwnershipLost));
}
