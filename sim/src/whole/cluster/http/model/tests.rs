//! Shows that each oracle rejects a wrong history, including those that no disabled guard produces.

use super::*;
use crate::whole::cluster::http::{KEYS, READER, RIDER, WRITER};

/// Returns a model in which `sender` has sent one record for each key.
fn model_with_writes(sender: Identity) -> HttpModel {
    let mut model = HttpModel::default();
    for key in KEYS {
        model.register_write(sender, key);
    }
    model
}

fn log(records: &[RecordId]) -> TopicLog {
    [records.to_vec(), Vec::new()]
}

fn received(offset: usize, value: RecordId) -> ReceivedRecord {
    ReceivedRecord { partition: 0, offset, key: KEYS[value].to_owned(), value }
}

#[track_caller]
fn assert_violates(verdict: Verdict, oracle: &str) {
    assert_eq!(verdict.map_err(|violation| violation.oracle), Err(oracle));
}

#[test]
fn lost_moved_duplicated_and_refused_records_are_detected() {
    let mut model = model_with_writes(WRITER);
    model.record_outcome(0, WriteOutcome::Stored { partition: 0, offset: 0 });
    model.record_outcome(2, WriteOutcome::Refused);
    model.check_writes(&log(&[0, 1])).unwrap();
    for wrong in [&[][..], &[1, 0], &[0, 1, 1], &[0, 2]] {
        assert_violates(model.check_writes(&log(wrong)), "O115");
    }
}

#[test]
fn commit_across_a_record_that_was_not_received_is_detected() {
    let mut model = model_with_writes(WRITER);
    model.record_polled("group", received(0, 0));
    model.record_polled("group", received(2, 2));
    model.check_commit("group", 0, 1).unwrap();
    assert_violates(model.check_commit("group", 0, 3), "O116");
    assert_violates(model.check_polled(&log(&[0, 1, 3])), "O116");
}

#[test]
fn stream_may_go_back_only_with_a_gap_after_a_rollback() {
    let mut model = model_with_writes(WRITER);
    let stream = model.register_stream(READER, None);
    model.record_streamed(stream, &received(0, 0)).unwrap();
    assert_violates(model.record_streamed(stream, &received(0, 0)), "O117");
    assert_violates(model.record_reset(stream), "O117");

    model.roll_back(0);
    assert_violates(model.check_streams(&log(&[1])), "O117");
    model.record_reset(stream).unwrap();
    model.record_streamed(stream, &received(0, 1)).unwrap();
    model.check_streams(&log(&[1])).unwrap();
}

#[test]
fn bound_token_that_accesses_another_key_is_detected() {
    let mut model = model_with_writes(RIDER);
    let stream = model.register_stream(RIDER, None);
    model.record_streamed(stream, &received(0, 0)).unwrap();
    assert_violates(model.record_streamed(stream, &received(1, 1)), "O118");
    assert_violates(model.check_writes(&log(&[0, 1])), "O118");
}

#[test]
fn write_after_a_ban_is_detected() {
    let mut model = model_with_writes(GUEST);
    model.ban_guest();
    let late = model.register_write(GUEST, KEYS[0]);
    model.check_writes(&log(&[0])).unwrap();
    assert_violates(model.check_writes(&log(&[0, late])), "O119");
}
