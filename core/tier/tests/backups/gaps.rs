//! Tests of the search for offsets that the object store marks as lost.

use crate::fixtures::{ModelCluster, partition};
use highwater_core::ids::Offset;
use highwater_tier::garbage::{audit, audit_reuse_period};
use highwater_tier::memory::run_ready;

#[test]
fn only_an_expensive_audit_is_reused() {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.create_topic(1);
    cluster.upload(1, false);
    let pointer = (partition(1), *cluster.image.pointer(partition(1)).unwrap());
    let seconds = [100, 160, 5000].map(|partitions| audit_reuse_period(&vec![pointer; partitions]).as_secs());
    assert_eq!(seconds, [0, 60, 1800]);
}

#[test]
fn a_gap_is_found_although_the_first_read_of_its_manifest_is_corrupt() {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.create_topic(1);
    for chunk_bytes in [5, 0, 5] {
        cluster.chunk_bytes = chunk_bytes;
        cluster.upload(1, false);
    }
    let pointers = [(partition(1), *cluster.image.pointer(partition(1)).unwrap())];

    cluster.store.faults.lock().corrupt_next_read = true;
    let audits = run_ready(audit(&*cluster.store, &pointers)).unwrap();
    assert_eq!(audits[0].gaps, [Offset(10)..Offset(20)]);
    assert_eq!(audits[0].lost, []);
}

#[test]
fn a_chunk_that_lacks_its_last_byte_is_lost() {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.create_topic(1);
    // Each stored chunk has 5 bytes.
    for chunk_bytes in [5, 6, 5] {
        cluster.chunk_bytes = chunk_bytes;
        cluster.upload(1, false);
    }
    let pointers = [(partition(1), *cluster.image.pointer(partition(1)).unwrap())];

    let audits = run_ready(audit(&*cluster.store, &pointers)).unwrap();
    let lost = Vec::from_iter(audits[0].lost.iter().map(|lost| (lost.offsets.clone(), lost.is_truncated)));
    assert_eq!(lost, [(Offset(10)..Offset(20), true)]);
}
