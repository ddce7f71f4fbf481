//! Tests of searches by timestamp in a log that starts inside a batch.

use super::{LogFixture, append_batch, batch, small_segments};
use highwater_broker::storage::log::LogAccess;
use highwater_core::batch::Codec;
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;

#[test]
fn largest_timestamp_ignores_the_deleted_records_of_a_batch() {
    let fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    for timestamps in [[900, 500, 100], [200, 300, 300]] {
        let next = batch(log.end(), 0, &timestamps, Codec::Gzip);
        append_batch(&mut log, &next).unwrap();
    }
    for (start, expected) in [(0, 0), (1, 1), (2, 4), (5, 5)] {
        log.advance_log_start(Offset(start), Timestamp(0)).unwrap();
        let found = log.find_max_timestamp().unwrap().map(|record| record.offset);
        assert_eq!(found, Some(Offset(expected)), "log start {start}");
    }
}
