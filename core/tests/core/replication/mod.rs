//! Property tests of three replicas of one partition. No interleaving of messages, message losses and crashes
//! may lose an acknowledged record.

pub(crate) mod world;

use proptest::prelude::*;
use world::{EventCounts, ReplicationHarness, op_from_bytes, run};

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_records_are_never_lost(ops in prop::collection::vec((any::<u8>(), any::<u8>()), 1..400)) {
        let mut harness = ReplicationHarness::new();
        for (kind, choice) in ops {
            harness.step(op_from_bytes(kind, choice));
        }
    }
}

#[test]
fn random_runs_cover_every_counted_event() {
    let mut total = EventCounts::default();
    for seed in 0..20 {
        let counts = run(seed, 600);
        total.add(&counts);
    }
    let EventCounts { acked, elections, truncations, data_losses, isr_changes, isr_rejections } = total;
    let min_count =
        [acked, elections, truncations, data_losses, isr_changes, isr_rejections].into_iter().min();
    assert!(min_count > Some(10), "an event occurs too rarely: {total:?}");
}
