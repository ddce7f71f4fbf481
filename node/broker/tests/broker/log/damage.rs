//! Tests of logs with a damaged range.

use super::{LogFixture, append, append_batch, batch, fill, read_offsets, small_segments};
use highwater_broker::storage::log::{Log, LogConfig, LogError};
use highwater_core::batch::Codec;
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;

/// Plans a read from `from` to the log end, and verifies its batches as a fetch does.
fn verified_read(log: &Log, from: i64) -> Result<(), LogError> {
    log.read(Offset(from), 1 << 20, log.end(), true)?.check()
}

#[test]
fn a_read_ends_at_a_damaged_range_and_does_not_jump_to_the_next_segment() {
    let mut fixture = LogFixture::new(small_segments());
    let (mut log, _) = fixture.open();
    fill(&mut log, 100);
    let first_segment_end = log.segments().next().unwrap().end.0;
    assert!(
        (6..100).contains(&first_segment_end),
        "the first segment is sealed and has three batches or more"
    );
    fixture.close(log);

    // Damage the last byte of the second batch, which has the offsets 2 and 3.
    let batch_bytes = batch(Offset(0), 0, &[0, 1], Codec::None).header.size_bytes();
    let path = fixture.file("00000000000000000000.log");
    let mut content = std::fs::read(&path).unwrap();
    content[2 * batch_bytes - 1] ^= 0xff;
    std::fs::write(&path, content).unwrap();

    let (mut log, _) = fixture.open();
    let Err(LogError::Corrupt(suspect)) = verified_read(&log, 0) else {
        panic!("the damage was not detected")
    };
    let damage = log.confirm_damage(&suspect).unwrap();
    assert_eq!((damage.corruption.offset, damage.next_offset), (Offset(2), Offset(4)));

    assert_eq!(read_offsets(&log, 0, 1 << 20, 100), [0, 1]);
    let intact_rest = Vec::from_iter(4..100);
    assert_eq!(read_offsets(&log, 4, 1 << 20, 100), intact_rest);
    // The log skips the damaged range itself. The replica rejects a fetch that starts inside it.
    assert_eq!(read_offsets(&log, 2, 1 << 20, 100), intact_rest);
}

#[test]
fn a_sealed_segment_that_was_truncated_between_two_batches_is_corrupt() {
    let batch_bytes = batch(Offset(0), 0, &[0, 1], Codec::None).header.size_bytes() as u64;
    for remaining_batches in [0, 2] {
        let mut fixture = LogFixture::new(small_segments());
        let (mut log, _) = fixture.open();
        fill(&mut log, 100);
        fixture.close(log);
        let segment = std::fs::File::options().write(true).open(fixture.file("00000000000000000000.log"));
        segment.unwrap().set_len(remaining_batches * batch_bytes).unwrap();

        let Err(LogError::Corrupt(corruption)) = fixture.try_open() else {
            panic!("the loss was not detected")
        };
        assert_eq!(corruption.offset, Offset(2 * remaining_batches as i64));
    }
}

#[test]
fn a_log_that_was_deleted_before_a_crash_can_be_created_again() {
    for is_removed_before_the_crash in [false, true] {
        let mut fixture = LogFixture::new(small_segments());
        let (mut log, _) = fixture.open();
        fill(&mut log, 10);
        fixture.close(log);
        let (mut log, _) = fixture.open();
        fixture.dir().delete_log(&mut log).unwrap();
        if is_removed_before_the_crash {
            let deleted = fixture.dir().take_deleted();
            fixture.dir().remove_deleted(&deleted[0].dir).unwrap();
        }
        fixture.crash(log);

        assert_eq!(fixture.open().0.end(), Offset(0));
    }
}

/// Writes a log with gaps, as a mirror or the follower of a compacted log does, with one batch in each segment. Closes
/// it, and removes its indexes. Returns the offsets of its records.
fn write_sparse_log_without_indexes(fixture: &mut LogFixture) -> [i64; 5] {
    const FAR: i64 = 1 << 40;
    fixture.config.segment_bytes = 100;
    let (mut log, _) = fixture.open();
    let append_at =
        |log: &mut Log, offset| append_batch(log, &batch(Offset(offset), 0, &[0], Codec::None)).unwrap();
    append_at(&mut log, 0);
    append_at(&mut log, 10);
    // This batch shares its segment, so that the truncation leaves a full segment that ends in a gap.
    log.reconfigure(small_segments());
    append_at(&mut log, 20);
    log.reconfigure(fixture.config.clone());
    assert_eq!(log.truncate_to(Offset(15), Timestamp(0)).unwrap(), Offset(15));
    for offset in [15, 30, FAR] {
        append_at(&mut log, offset);
    }
    fixture.close(log);
    for name in fixture.files().iter().filter(|name| name.ends_with(".index")) {
        std::fs::remove_file(fixture.file(name)).unwrap();
    }
    [0, 10, 15, 30, FAR]
}

#[test]
fn legitimate_gaps_are_no_loss_even_without_indexes() {
    let mut fixture = LogFixture::new(small_segments());
    let offsets = write_sparse_log_without_indexes(&mut fixture);
    let (log, _) = fixture.open();
    assert_eq!(read_offsets(&log, 0, 1 << 20, i64::MAX), offsets);
}

#[test]
fn a_removed_segment_is_noticed_among_legitimate_gaps_without_indexes() {
    let mut fixture = LogFixture::new(small_segments());
    write_sparse_log_without_indexes(&mut fixture);
    std::fs::remove_file(fixture.file("00000000000000000001.log")).unwrap();
    for _ in 0..2 {
        let error = fixture.try_open().unwrap_err();
        assert!(matches!(&error, LogError::Corrupt(lost) if lost.offset == Offset(1)), "{error}");
    }
}

#[test]
fn a_read_that_a_truncation_overtakes_does_not_make_later_batches_look_corrupt() {
    let fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 4);
    let outdated = log.read(Offset(2), 1 << 20, log.end(), true).unwrap();
    log.truncate_to(Offset(2), Timestamp(0)).unwrap();
    assert!(outdated.read().is_err());
    // This batch is longer than the truncated one, so the outdated region ends inside it.
    append(&mut log, 1, &[2, 3, 4]).unwrap();
    verified_read(&log, 0).unwrap();
}

#[test]
fn a_log_that_is_shorter_than_its_recorded_end_keeps_its_torn_batch() {
    let mut fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    append(&mut log, 0, &[1, 2]).unwrap();
    fixture.crash(log);
    let path = fixture.file("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes.truncate(bytes.len() - 5);
    std::fs::write(&path, &bytes).unwrap();
    assert!(matches!(fixture.try_open(), Err(LogError::Corrupt(_))));
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
}

#[test]
fn a_reset_that_cannot_be_recorded_leaves_a_log_that_survives_a_kill() {
    let mut fixture = LogFixture::new(LogConfig::default());
    let (mut log, _) = fixture.open();
    fill(&mut log, 6);
    // A directory in place of the temporary file fails the write, as a full disk would.
    let obstacle = fixture.dir().path().join("recovery-points.new");
    std::fs::remove_file(&obstacle).unwrap();
    std::fs::create_dir(&obstacle).unwrap();
    log.reset_to(Offset(50), Timestamp(0)).unwrap_err();
    std::fs::remove_dir(&obstacle).unwrap();
    drop(log);

    let (reopened, _) = fixture.open();
    fixture.crash(reopened);
    assert_eq!(fixture.open().0.end(), Offset(0));
}
