//! Tests of the search for offsets that the object store marks as lost.

use crate::fixtures::{ModelCluster, partition};
use highwater_core::ids::Offset;
use highwater_tier::garbage::{StoredGap, find_gaps};
use highwater_tier::memory::run_ready;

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
    let gaps = run_ready(find_gaps(&*cluster.store, &pointers)).unwrap();
    assert_eq!(gaps, [StoredGap { partition: partition(1), offsets: Offset(10)..Offset(20) }]);
}
