//! Tests of uploads from a leader whose log has damaged records.

use super::*;
use crate::upload::{UploadRequest, UploadShortfall};
use highwater_core::batch::stamp;

const LOST: LostRange = LostRange { first: Offset(3), next: Offset(5) };

/// Returns a leader with ten records. Its follower, broker 2, is not in the ISR.
fn leader_with_follower() -> UploadHarness {
    let mut harness = UploadHarness::leader(tiered_settings());
    harness.elect_among(1, vec![BrokerId(1), BrokerId(2)]);
    harness.produce_records(10);
    harness
}

#[test]
fn lost_records_block_the_upload_only_while_another_replica_may_have_them() {
    let mut harness = leader_with_follower();
    harness.input(ReplicaInput::Damaged(LOST));
    let request = UploadRequest::for_stable_records(&harness.replica);
    assert!(!request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));
    harness.run();
    assert_eq!(
        (harness.uploaded_offsets(), &harness.failures[..]),
        (offsets(0..3), &[UploaderError::Lost(LOST)][..])
    );
    assert!(request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));
    assert_eq!(
        request.shortfall(&harness.replica, harness.uploader.repair_state()),
        Some(UploadShortfall::DamagedRecords)
    );

    harness.elect(2);
    assert!(!request.is_satisfied(&harness.replica, &harness.log, harness.uploader.repair_state()));
    harness.advance_seconds(2);
    harness.run();
    assert_eq!(harness.uploaded_offsets(), [0, 1, 2, 5, 6, 7, 8, 9]);
    assert_eq!(request.shortfall(&harness.replica, harness.uploader.repair_state()), None);
    let gaps = harness.chunks().into_iter().filter(|(footer, _)| footer.is_lost());
    assert_eq!(
        gaps.map(|(footer, _)| (footer.start, footer.end)).collect::<Vec<_>>(),
        [(LOST.first, LOST.next)]
    );
}

#[test]
fn a_follower_blocks_the_upload_only_if_its_log_reaches_into_the_damage() {
    for (follower_end, uploaded_end) in [(2, 10), (3, 10), (4, 3), (6, 3)] {
        let mut harness = leader_with_follower();
        let leader_epoch = LeaderEpoch(1);
        let offset = Offset(follower_end);
        let position = FetchPosition {
            leader_epoch,
            offset,
            safe_end: offset,
            last_epoch: leader_epoch,
            log_start: Offset::ZERO,
        };
        let fetch = FollowerFetch { broker: BrokerId(2), broker_epoch: BrokerEpoch(1), position };
        harness.input(ReplicaInput::FollowerFetched(fetch));
        harness.input(ReplicaInput::Damaged(LOST));
        harness.run();
        assert_eq!(harness.pointer().end, Offset(uploaded_end), "the follower ends at {follower_end}");
    }
}

#[test]
fn damage_does_not_make_later_records_wait_for_another_interval() {
    let interval = Duration::from_secs(60);
    let settings = UploaderSettings { interval, chunk_bytes: 100 * batch_bytes(), ..backup_settings() };
    let mut harness = UploadHarness::leader(settings);
    harness.produce_records(9);
    harness.run();
    // These records share one segment, because a closed segment is uploaded without delay.
    harness.produce_records(3);
    harness.input(ReplicaInput::Damaged(LostRange { first: Offset(10), next: Offset(11) }));
    harness.run();
    assert_eq!(harness.pointer().end, Offset(9));

    harness.advance_seconds(interval.as_secs());
    harness.run();
    assert_eq!(harness.uploaded_offsets(), [offsets(0..10), vec![11]].concat());
}

#[test]
fn a_last_batch_with_a_damaged_base_offset_is_not_uploaded() {
    let mut harness = UploadHarness::leader(backup_settings());
    harness.produce_records(3);
    let last = harness.log.batches.last_mut().unwrap();
    // The log remembers the true offset, while the batch's bytes have another one.
    let header = last.header;
    *last = stamp(&single_record_batch(None), Offset(258), header.leader_epoch, None);
    last.header = header;
    harness.run();
    assert_eq!(harness.pointer().end, Offset(2));
    assert!(matches!(&harness.failures[..], [UploaderError::Disk(reason)] if reason.contains("offset 258")));
}
