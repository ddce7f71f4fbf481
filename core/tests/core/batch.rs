//! Tests the validation of record batches from clients (which are accepted, which are rejected, and with which
//! errors), the assignment of offsets and leader epochs (stamping), and the building of batches.

use bytes::Bytes;
use highwater_core::batch::{
    BatchAttributes, BatchBuilder, BatchError, BatchHeader, Codec, Compression, DecompressionScratch,
    HEADER_BYTES, Header, Recompression, Record, RecordError, TimestampType, ValidBatch, ValidationRules,
    is_crc_valid, records, stamp, validate, validate_with,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use proptest::prelude::*;

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const NOW: Timestamp = Timestamp(1_700_000_000_000);

fn rules() -> ValidationRules {
    ValidationRules { now: NOW, ..ValidationRules::default() }
}

fn batch_of(codec: Codec, values: &[&str]) -> ValidBatch {
    let mut builder = BatchBuilder::new(codec);
    for (i, value) in values.iter().enumerate() {
        builder.push(Timestamp(NOW.0 + i as i64), Some(b"key"), Some(value.as_bytes()), &[]);
    }
    builder.build()
}

/// Returns a copy of the batch's bytes with `change` applied. Recomputes the CRC unless the result is shorter
/// than a batch header.
fn altered(batch: &ValidBatch, change: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut bytes = batch.bytes().to_vec();
    change(&mut bytes);
    if bytes.len() >= HEADER_BYTES {
        let crc = highwater_core::batch::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    bytes.into()
}

/// Returns a batch with a valid CRC whose records section is `section` and whose header declares `codec` and
/// `count` records, whether or not they match, as a malicious client could send it.
fn with_records(codec: Codec, count: i32, section: &[u8]) -> Bytes {
    altered(&batch_of(Codec::None, &["x"]), |bytes| {
        bytes.truncate(HEADER_BYTES);
        bytes.extend_from_slice(section);
        let length = (bytes.len() - 12) as i32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[21..23].copy_from_slice(&codec.id().to_be_bytes());
        bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
    })
}

fn validation_error(bytes: Bytes, rules: &ValidationRules) -> BatchError {
    validate(bytes, rules).expect_err("the batch must be rejected")
}

fn read_records(bytes: &Bytes) -> Vec<Record> {
    records(bytes).unwrap().collect::<Result<_, _>>().unwrap()
}

#[test]
fn every_codec_is_accepted_without_copying_and_reads_back() {
    for codec in CODECS {
        let sent = batch_of(codec, &["one", "two", "three"]);
        let accepted = validate(sent.bytes().clone(), &rules()).unwrap();
        assert_eq!(accepted.bytes().as_ptr(), sent.bytes().as_ptr(), "{codec:?}: shared, not copied");
        assert_eq!(accepted.header(), sent.header());
        let values: Vec<_> =
            read_records(accepted.bytes()).into_iter().map(|r| (r.offset.0, r.value.unwrap())).collect();
        assert_eq!(values, [(0, Bytes::from("one")), (1, Bytes::from("two")), (2, Bytes::from("three"))]);
    }
}

#[test]
fn raw_snappy_from_librdkafka_is_accepted() {
    let plain = batch_of(Codec::None, &["one", "two"]);
    let compressed = snap::raw::Encoder::new().compress_vec(&plain.bytes()[HEADER_BYTES..]).unwrap();
    let accepted = validate(with_records(Codec::Snappy, 2, &compressed), &rules()).unwrap();
    assert_eq!(read_records(accepted.bytes()).len(), 2);
}

#[test]
fn a_request_must_contain_exactly_one_complete_batch_in_the_current_format() {
    let good = batch_of(Codec::None, &["a", "b"]);
    let bytes = good.bytes();
    for length in [0, 1, 16, 60, 61, bytes.len() - 1] {
        assert_eq!(
            validation_error(bytes.slice(..length), &rules()),
            BatchError::Missing,
            "truncated at {length}"
        );
    }
    let twice = Bytes::from([&bytes[..], bytes].concat());
    assert_eq!(validation_error(twice, &rules()), BatchError::Several);
    for magic in [0, 1] {
        let old = altered(&good, |b| b[16] = magic);
        assert_eq!(validation_error(old.clone(), &rules()), BatchError::OldFormat(magic as i8));
        assert_eq!(validation_error(old, &rules()).code(), ErrorCode::InvalidRecord);
    }
    let unknown = altered(&good, |b| b[16] = 7);
    assert_eq!(validation_error(unknown, &rules()).code(), ErrorCode::CorruptMessage);
    let oversized = altered(&good, |b| b[8..12].copy_from_slice(&i32::MAX.to_be_bytes()));
    assert_eq!(validation_error(oversized, &rules()), BatchError::Missing);
}

#[test]
fn invalid_header_fields_are_rejected() {
    type BatchMutation = fn(&mut Vec<u8>);
    let table: &[(&str, BatchMutation, ErrorCode)] = &[
        ("count above records", |b| b[57..61].copy_from_slice(&3i32.to_be_bytes()), ErrorCode::InvalidRecord),
        ("offset delta above count", |b| b[26] = 7, ErrorCode::InvalidRecord),
        (
            "count and delta agree, records do not",
            |b| {
                b[23..27].copy_from_slice(&999i32.to_be_bytes());
                b[57..61].copy_from_slice(&1000i32.to_be_bytes());
            },
            ErrorCode::InvalidRecord,
        ),
        (
            "no records",
            |b| {
                b[23..27].copy_from_slice(&(-1i32).to_be_bytes());
                b[57..61].copy_from_slice(&0i32.to_be_bytes());
            },
            ErrorCode::InvalidRecord,
        ),
        ("control", |b| b[22] |= 0x20, ErrorCode::InvalidRecord),
        ("transactional", |b| b[22] |= 0x10, ErrorCode::InvalidTxnState),
        ("delete horizon", |b| b[22] |= 0x40, ErrorCode::InvalidRecord),
        ("codec 5", |b| b[22] |= 5, ErrorCode::UnsupportedCompressionType),
        ("base offset", |b| b[7] = 1, ErrorCode::InvalidRecord),
        ("id without sequence", |b| b[43..51].copy_from_slice(&5i64.to_be_bytes()), ErrorCode::InvalidRecord),
    ];
    for (case, change, code) in table {
        let bytes = altered(&batch_of(Codec::None, &["a", "b"]), change);
        assert_eq!(validation_error(bytes, &rules()).code(), *code, "{case}");
    }
}

#[test]
fn a_wrong_crc_is_corruption() {
    let mut bytes = batch_of(Codec::None, &["a"]).bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    assert_eq!(validation_error(bytes.into(), &rules()).code(), ErrorCode::CorruptMessage);
}

#[test]
fn invalid_record_lengths_are_rejected_without_allocating() {
    let max = [0xfe, 0xff, 0xff, 0xff, 0x0f]; // i32::MAX
    let table: &[(&str, Vec<u8>)] = &[
        ("length beyond the batch", [&max[..], &[0; 8]].concat()),
        ("negative length", vec![0x01, 0, 0, 0, 0, 0, 0]),
        ("endless number", vec![0xff; 40]),
        ("key beyond the record", [&[14, 0, 0, 0][..], &max].concat()),
        ("value beyond the record", vec![14, 0, 0, 0, 1, 40, 0, 0]),
        ("header count beyond the record", [&[18, 0, 0, 0, 1, 1][..], &max].concat()),
        ("negative header count", vec![12, 0, 0, 0, 1, 1, 1]),
        ("a header without key", vec![16, 0, 0, 0, 1, 1, 2, 1, 1]),
        ("bytes behind the fields", vec![14, 0, 0, 0, 1, 1, 0, 9]),
        ("bytes behind the records", vec![12, 0, 0, 0, 1, 1, 0, 9]),
        ("offset delta 1 first", vec![12, 0, 0, 2, 1, 1, 0]),
        ("no record at all", vec![]),
    ];
    for (case, section) in table {
        let error = validation_error(with_records(Codec::None, 1, section), &rules());
        assert!(matches!(error, BatchError::Records { .. }), "{case}: {error}");
        let mut compressed = zstd::encode_all(&section[..], 1).unwrap();
        let error = validation_error(with_records(Codec::Zstd, 1, &compressed), &rules());
        assert!(matches!(error, BatchError::Records { .. }), "{case}, compressed: {error}");
        compressed.truncate(3);
        validation_error(with_records(Codec::Zstd, 1, &compressed), &rules());
    }
    assert!(
        validate(with_records(Codec::None, 1, &[12, 0, 0, 0, 1, 1, 0]), &rules()).is_ok(),
        "the well-formed record is accepted"
    );
}

#[test]
fn garbage_is_rejected_under_every_codec() {
    for codec in &CODECS[1..] {
        let error =
            validation_error(with_records(*codec, 1, b"this is not compressed data at all"), &rules());
        assert_eq!(error.code(), ErrorCode::InvalidRecord, "{codec:?}");
    }
}

#[test]
fn a_decompression_bomb_is_rejected_at_the_size_limit() {
    // One record with 64 MiB of zeroes, which compresses to a few KiB.
    let size = 64 << 20;
    let mut section = Vec::new();
    let varint = |out: &mut Vec<u8>, value: u64| {
        let mut raw = value << 1;
        while raw >= 0x80 {
            out.push(raw as u8 | 0x80);
            raw >>= 7;
        }
        out.push(raw as u8);
    };
    varint(&mut section, size + 9);
    section.extend_from_slice(&[0, 0, 0, 1]);
    varint(&mut section, size);
    section.extend(std::iter::repeat_n(0, size as usize));
    section.push(0);
    let compressed = zstd::encode_all(&section[..], 1).unwrap();
    let bytes = with_records(Codec::Zstd, 1, &compressed);
    assert!(bytes.len() < 16 << 10);
    let tight = ValidationRules { decompressed_bytes_max: 1 << 20, ..rules() };
    let error = validation_error(bytes.clone(), &tight);
    assert_eq!(error, BatchError::Records { index: 0, fault: "a record is longer than its batch" });
    assert!(validate(bytes, &rules()).is_ok(), "within the limit the batch is unusual but valid");

    // Many small records that together exceed the limit: decompression stops in mid-stream.
    let record = [12, 0, 0, 0, 1, 1, 0];
    let many = zstd::encode_all(&record.repeat(300_000)[..], 1).unwrap();
    let error = validation_error(with_records(Codec::Zstd, 300_000, &many), &tight);
    assert!(matches!(error, BatchError::Records { .. } | BatchError::Bomb { .. }), "{error}");
}

#[test]
fn zstd_needs_a_request_version_that_supports_it() {
    let old = ValidationRules { allow_zstd: false, ..rules() };
    assert_eq!(validation_error(batch_of(Codec::Zstd, &["a"]).bytes().clone(), &old), BatchError::ZstdTooOld);
    assert!(validate(batch_of(Codec::Lz4, &["a"]).bytes().clone(), &old).is_ok());
}

#[test]
fn the_size_limits_of_the_topic_apply() {
    let bytes = batch_of(Codec::None, &["0123456789"]).bytes().clone();
    let exact = ValidationRules { batch_bytes_max: bytes.len(), ..rules() };
    assert!(validate(bytes.clone(), &exact).is_ok());
    let small = ValidationRules { batch_bytes_max: bytes.len() - 1, ..rules() };
    assert_eq!(validation_error(bytes.clone(), &small).code(), ErrorCode::MessageTooLarge);
    // Everything but the header may have been discarded on receipt. The header alone yields the same error.
    assert_eq!(
        validation_error(bytes.slice(..HEADER_BYTES), &small),
        validation_error(bytes.clone(), &small)
    );
    let segment = ValidationRules { segment_bytes_max: bytes.len() - 1, ..rules() };
    assert_eq!(validation_error(bytes, &segment).code(), ErrorCode::RecordListTooLarge);
}

#[test]
fn compacted_topics_require_keys_and_report_records_without_one() {
    let compacted = ValidationRules { is_compacted: true, ..rules() };
    let mut builder = BatchBuilder::new(Codec::Gzip);
    for key in [Some(&b"k"[..]), None, Some(b""), None] {
        builder.push(NOW, key, Some(b"v"), &[]);
    }
    let bytes = builder.build().bytes().clone();
    assert!(validate(bytes.clone(), &rules()).is_ok());
    let error = validation_error(bytes, &compacted);
    assert_eq!(error.code(), ErrorCode::InvalidRecord);
    let message = "a record of a compacted topic needs a key".to_string();
    assert_eq!(
        error.record_errors(),
        [RecordError { index: 1, message: message.clone() }, RecordError { index: 3, message }]
    );
}

/// Checks that, as in Kafka 4.3, the error is `INVALID_TIMESTAMP` if any record fails the timestamp check, even
/// if other records have other errors. That code signals to the producer that it may be able to resend the
/// batch later.
#[test]
fn an_invalid_timestamp_in_any_record_determines_the_error_code() {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(NOW, None, None, &[]);
    builder.push(Timestamp(NOW.0 + 1_000_000_000), Some(b"key"), None, &[]);
    let compacted = ValidationRules { is_compacted: true, ..rules() };
    let error = validation_error(builder.build().bytes().clone(), &compacted);
    assert_eq!((error.code(), error.record_errors().len()), (ErrorCode::InvalidTimestamp, 2));
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(Timestamp(NOW.0 + 1_000_000_000), None, None, &[]);
    let error = validation_error(builder.build().bytes().clone(), &compacted);
    assert_eq!(error.code(), ErrorCode::InvalidRecord, "a record without a key is not checked further");
}

/// The Java consumer cannot read truncated LZ4 frames or frames with linked blocks, and would be stuck at such
/// a batch forever.
#[test]
fn lz4_frames_that_are_truncated_or_have_linked_blocks_are_rejected() {
    use std::io::Write;
    let plain = batch_of(Codec::None, &["x"]);
    let frame = |info| {
        let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&plain.bytes()[HEADER_BYTES..]).unwrap();
        encoder.finish().unwrap()
    };
    let info = lz4_flex::frame::FrameInfo::new();
    let independent = frame(info.clone().block_mode(lz4_flex::frame::BlockMode::Independent));
    assert!(validate(with_records(Codec::Lz4, 1, &independent), &rules()).is_ok());
    for unreadable in [
        frame(info.block_mode(lz4_flex::frame::BlockMode::Linked)),
        independent[..independent.len() - 4].to_vec(),
        independent[..independent.len() - 1].to_vec(),
    ] {
        let error = validation_error(with_records(Codec::Lz4, 1, &unreadable), &rules());
        assert!(matches!(error, BatchError::Decompression { codec: "lz4" }), "{error}");
    }
}

#[test]
fn timestamps_stay_within_the_topics_limits() {
    let rules = ValidationRules { timestamp_before_ms_max: 1000, timestamp_after_ms_max: 60_000, ..rules() };
    for (offset, ok) in [(0, true), (-1000, true), (-1001, false), (60_000, true), (60_001, false)] {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(NOW, None, None, &[]);
        builder.push(Timestamp(NOW.0 + offset), None, None, &[]);
        let built = builder.build();
        let bytes = built.bytes().clone();
        let outcome = validate(bytes.clone(), &rules);
        assert_eq!(outcome.is_ok(), ok, "{offset}");
        if let Err(error) = outcome {
            assert_eq!((error.code(), error.record_errors()[0].index), (ErrorCode::InvalidTimestamp, 1));
        }
        let append = ValidationRules { timestamp_type: TimestampType::LogAppendTime, ..rules };
        let with_append_time_flag = altered(&built, |bytes| bytes[22] |= 8);
        assert_eq!(
            validation_error(with_append_time_flag.clone(), &append).code(),
            ErrorCode::InvalidTimestamp,
            "only the broker may set LogAppendTime"
        );
        if let Ok(accepted) = validate(with_append_time_flag, &rules) {
            assert_eq!(
                accepted.header().attributes.timestamp_type(),
                TimestampType::CreateTime,
                "a CreateTime topic clears the producer's flag"
            );
        }
        assert!(validate(bytes, &append).is_ok(), "with LogAppendTime the producer's time does not matter");
    }
    let mut untimed = BatchBuilder::new(Codec::None);
    untimed.push(Timestamp::NONE, None, None, &[]);
    assert!(validate(untimed.build().bytes().clone(), &rules).is_ok(), "a missing timestamp is valid");
}

#[test]
fn a_wrong_max_timestamp_is_corrected_without_copying_the_records() {
    let sent = batch_of(Codec::Lz4, &["a", "b"]);
    let wrong_max_timestamp = altered(&sent, |b| b[35..43].copy_from_slice(&i64::MAX.to_be_bytes()));
    let accepted = validate(wrong_max_timestamp.clone(), &rules()).unwrap();
    assert_eq!(accepted.header().max_timestamp, Timestamp(NOW.0 + 1));
    let stamped = stamp(&accepted, Offset(5), LeaderEpoch(2), None);
    assert_eq!(stamped.head().len(), HEADER_BYTES);
    assert_eq!(
        stamped.rest().as_ptr(),
        wrong_max_timestamp[HEADER_BYTES..].as_ptr(),
        "record bytes are shared"
    );
    assert!(is_crc_valid(&stamped_bytes(&stamped)));
}

fn stamped_bytes(stamped: &highwater_core::batch::StampedBatch) -> Bytes {
    [stamped.head(), stamped.rest()].concat().into()
}

#[test]
fn stamping_sets_offset_and_epoch_outside_the_crc() {
    let sent = batch_of(Codec::Zstd, &["a", "b"]);
    let stamped = stamp(&sent, Offset(41), LeaderEpoch(3), None);
    assert_eq!(stamped.head().len(), 16);
    assert_eq!(stamped.rest().as_ptr(), sent.bytes()[16..].as_ptr());
    assert_eq!(stamped.size_bytes(), sent.size_bytes());
    let stored = stamped_bytes(&stamped);
    assert!(is_crc_valid(&stored));
    let header = BatchHeader::parse(&stored).unwrap();
    assert_eq!(header, stamped.header);
    assert_eq!(
        (header.base_offset, header.next_offset(), header.leader_epoch),
        (Offset(41), Offset(43), LeaderEpoch(3))
    );
    assert_eq!(read_records(&stored).last().unwrap().offset, Offset(42));
}

#[test]
fn log_append_time_is_the_time_of_all_records() {
    let sent = batch_of(Codec::Gzip, &["a", "b"]);
    let later = Timestamp(NOW.0 + 77);
    let stored = stamped_bytes(&stamp(&sent, Offset(0), LeaderEpoch(0), Some(later)));
    assert!(is_crc_valid(&stored));
    let header = BatchHeader::parse(&stored).unwrap();
    assert_eq!(header.attributes.timestamp_type(), TimestampType::LogAppendTime);
    assert!(read_records(&stored).iter().all(|r| r.timestamp == later));
}

#[test]
fn the_topics_codec_overrides_the_producers() {
    let long = "a rather repetitive value ".repeat(20);
    for from in CODECS {
        for to in CODECS {
            let sent = batch_of(from, &[&long, &long, &long]);
            for level in [None, Some(1), Some(9)] {
                let to = Compression { codec: to, level };
                let rules = ValidationRules { recompression: Recompression::To(to), ..rules() };
                let accepted = validate(sent.bytes().clone(), &rules).unwrap();
                assert_eq!(accepted.header().attributes.codec(), Ok(to.codec));
                assert!(is_crc_valid(accepted.bytes()));
                assert_eq!(read_records(accepted.bytes()), read_records(sent.bytes()), "{from:?} to {to:?}");
                let is_shared = accepted.bytes().as_ptr() == sent.bytes().as_ptr();
                assert_eq!(
                    is_shared,
                    from == to.codec,
                    "a batch that already has the topic's codec is not rewritten"
                );
            }
        }
    }
    let plain = ValidationRules {
        recompression: Recompression::To(Codec::None.into()),
        batch_bytes_max: 1000,
        ..rules()
    };
    let small = batch_of(Codec::Zstd, &[&long, &long, &long]);
    assert!(small.size_bytes() < 1000);
    let code = validation_error(small.bytes().clone(), &plain).code();
    assert_eq!(code, ErrorCode::MessageTooLarge, "it would not fit once decompressed");
}

#[test]
fn the_last_sequence_of_an_idempotent_batch_wraps_around() {
    let mut builder =
        BatchBuilder::new(Codec::None).idempotent(ProducerId(7), ProducerEpoch(0), Sequence(i32::MAX));
    builder.push(NOW, None, Some(b"a"), &[]);
    builder.push(NOW, None, Some(b"b"), &[]);
    let accepted = validate(builder.build().bytes().clone(), &rules()).unwrap();
    assert!(accepted.header().has_producer_id());
    assert_eq!(accepted.header().last_sequence(), Sequence(0));
}

#[test]
fn a_cleaned_batch_keeps_offsets_ids_and_end() {
    let mut builder = BatchBuilder::new(Codec::Lz4).idempotent(ProducerId(7), ProducerEpoch(1), Sequence(4));
    for i in 0..5 {
        builder.push(Timestamp(NOW.0 + i), Some(&[i as u8]), Some(b"v"), &[]);
    }
    let stored = stamped_bytes(&stamp(&builder.build(), Offset(100), LeaderEpoch(6), None));
    let original = BatchHeader::parse(&stored).unwrap();
    let mut retained = BatchBuilder::retaining(&original);
    let survivors: Vec<_> = read_records(&stored).into_iter().filter(|r| r.offset.0 % 2 == 1).collect();
    survivors.iter().for_each(|r| retained.retain(r));
    let cleaned = retained.build();
    assert!(is_crc_valid(cleaned.bytes()));
    assert_eq!(read_records(cleaned.bytes()), survivors);
    let header = cleaned.header();
    assert_eq!((header.base_offset, header.next_offset()), (Offset(100), Offset(105)));
    assert_eq!((header.producer_id, header.last_sequence()), (ProducerId(7), Sequence(8)));
    assert_eq!((header.record_count, header.leader_epoch), (2, LeaderEpoch(6)));
}

/// An empty batch must not declare a codec, because readers would try to decompress its empty records section
/// and fail.
#[test]
fn an_emptied_batch_drops_its_codec_and_retains_sequences_and_max_timestamp() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut builder = BatchBuilder::new(codec).idempotent(ProducerId(7), ProducerEpoch(1), Sequence(4));
        for i in 0..5 {
            builder.push(Timestamp(NOW.0 + i), Some(b"k"), Some(b"v"), &[]);
        }
        let stored = stamped_bytes(&stamp(&builder.build(), Offset(100), LeaderEpoch(6), None));
        let original = BatchHeader::parse(&stored).unwrap();
        let with_horizon = BatchBuilder::retaining(&original).delete_horizon(Timestamp(1));
        for emptied in [BatchBuilder::retaining(&original).build(), with_horizon.build()] {
            assert!(is_crc_valid(emptied.bytes()));
            let header = emptied.header();
            assert_eq!((header.next_offset(), header.record_count), (Offset(105), 0));
            assert_eq!(
                (header.attributes, emptied.size_bytes()),
                (BatchAttributes::default(), 61),
                "{codec:?}"
            );
            assert_eq!(
                (header.base_timestamp, header.max_timestamp),
                (Timestamp::NONE, original.max_timestamp)
            );
            assert_eq!((header.producer_id, header.last_sequence()), (ProducerId(7), Sequence(8)));
            assert!(read_records(emptied.bytes()).is_empty());
            // An earlier release left the codec set on emptied batches. Rebuilding such a batch clears the
            // codec.
            let mut sealed = BatchHeader { attributes: original.attributes, ..*header };
            sealed.update_crc(&[]);
            assert!(read_records(&Bytes::copy_from_slice(&sealed.encode())).is_empty());
            assert_eq!(BatchBuilder::retaining(&sealed).build().bytes(), emptied.bytes());
        }
    }
}

#[test]
fn an_empty_batch_equals_a_compacted_batch_of_one_record() {
    let mut original = BatchBuilder::new(Codec::None);
    original.push(NOW, None, None, &[]);
    let compacted = BatchBuilder::retaining(original.build().header()).build();
    assert_eq!(BatchBuilder::empty_batch(NOW).bytes(), compacted.bytes());
}

fn nullable_bytes(len_max: usize) -> impl Strategy<Value = Option<Vec<u8>>> {
    proptest::option::of(proptest::collection::vec(any::<u8>(), 0..len_max))
}

/// The inputs for one generated record: timestamp delta, key, value and headers.
type RecordFields = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(Vec<u8>, Option<Vec<u8>>)>);

fn arbitrary_records() -> impl Strategy<Value = Vec<RecordFields>> {
    let header = (proptest::collection::vec(any::<u8>(), 0..10), nullable_bytes(10));
    let headers = proptest::collection::vec(header, 0..3);
    let record = (-1_000_000..1_000_000i64, nullable_bytes(20), nullable_bytes(3000), headers);
    proptest::collection::vec(record, 1..20)
}

fn build_batch(codec: Codec, parts: &[RecordFields]) -> ValidBatch {
    let mut builder = BatchBuilder::new(codec);
    for (delta, key, value, headers) in parts {
        let headers: Vec<_> = headers
            .iter()
            .map(|(k, v)| Header { key: k.clone().into(), value: v.clone().map(Bytes::from) })
            .collect();
        builder.push(Timestamp(NOW.0 + delta), key.as_deref(), value.as_deref(), &headers);
    }
    builder.build()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Any batch from the builder passes validation unchanged, and its records read back as they were pushed.
    #[test]
    fn built_batches_are_valid(parts in arbitrary_records(), codec in 0..5usize) {
        let sent = build_batch(CODECS[codec], &parts);
        let accepted = validate(sent.bytes().clone(), &rules()).unwrap();
        prop_assert_eq!(accepted.header(), sent.header());
        let read = read_records(accepted.bytes());
        prop_assert_eq!(read.len(), parts.len());
        for (i, (record, (delta, key, value, headers))) in read.iter().zip(&parts).enumerate() {
            prop_assert_eq!(record.offset, Offset(i as i64));
            prop_assert_eq!(record.timestamp, Timestamp(NOW.0 + delta));
            prop_assert_eq!(record.key.as_deref(), key.as_deref());
            prop_assert_eq!(record.value.as_deref(), value.as_deref());
            let back: Vec<_> = record.headers.iter().map(|h| (h.key.to_vec(), h.value.as_ref().map(|v| v.to_vec()))).collect();
            prop_assert_eq!(&back, headers);
        }
    }

    /// Validation never panics on mutated bytes with a valid CRC. If it accepts the batch, every record is
    /// readable.
    #[test]
    fn altered_bytes_are_rejected_or_fully_readable(
        parts in arbitrary_records(), codec in 0..5usize,
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let bytes = altered(&build_batch(CODECS[codec], &parts), |bytes| {
            for (at, to) in &changes {
                let at = at.index(bytes.len());
                bytes[at] = *to;
            }
        });
        let mut scratch = DecompressionScratch::new();
        if let Ok(accepted) = validate_with(&mut scratch, bytes, &rules()) {
            prop_assert_eq!(records(accepted.bytes()).unwrap().filter(Result::is_ok).count(), accepted.header().record_count as usize);
        }
        let next = batch_of(CODECS[codec], &["after"]);
        prop_assert!(validate_with(&mut scratch, next.bytes().clone(), &rules()).is_ok(), "the scratch buffer is reusable");
    }
}

/// Returns the golden batches written by Apache Kafka's Java client, one per codec.
fn java_batches() -> Vec<(Codec, Bytes)> {
    let lines = include_str!("golden/java_batches.txt").lines().filter(|line| !line.starts_with('#'));
    let batches = lines.map(|line| {
        let (name, hex) = line.split_once(' ').unwrap();
        let codec = *CODECS.iter().find(|codec| codec.name() == name).unwrap();
        let bytes = hex.as_bytes().chunks(2).map(|pair| {
            let pair = std::str::from_utf8(pair).unwrap();
            u8::from_str_radix(pair, 16).unwrap()
        });
        (codec, bytes.collect())
    });
    batches.collect()
}

#[test]
fn batches_of_the_java_client_are_accepted_and_read() {
    let batches = java_batches();
    assert_eq!(batches.len(), CODECS.len());
    for (codec, bytes) in &batches {
        let accepted = validate(bytes.clone(), &rules()).unwrap();
        let header = accepted.header();
        assert_eq!(accepted.bytes().as_ptr(), bytes.as_ptr(), "{codec:?}: not copied");
        assert_eq!(header.attributes.codec(), Ok(*codec));
        assert_eq!((header.producer_id, header.producer_epoch), (ProducerId(4711), ProducerEpoch(2)));
        assert_eq!((header.base_sequence, header.last_sequence()), (Sequence(9), Sequence(11)));
        assert_eq!(header.max_timestamp, Timestamp(NOW.0 + 5));
        let header_of_first = Header { key: "h".into(), value: Some("x".into()) };
        let expected = [
            (NOW.0, Some("k1"), Some("value one value one value one"), vec![header_of_first]),
            (NOW.0 + 5, None, None, vec![]),
            (NOW.0 + 3, Some(""), Some(""), vec![]),
        ];
        for (record, (time, key, value, headers)) in read_records(bytes).iter().zip(expected) {
            assert_eq!(record.timestamp, Timestamp(time));
            assert_eq!(record.key.as_deref(), key.map(str::as_bytes));
            assert_eq!(record.value.as_deref(), value.map(str::as_bytes));
            assert_eq!(record.headers, headers);
        }
    }
}

#[test]
fn the_builder_writes_what_java_writes() {
    let (_, java) = java_batches().into_iter().find(|(codec, _)| *codec == Codec::None).unwrap();
    let mut builder =
        BatchBuilder::new(Codec::None).idempotent(ProducerId(4711), ProducerEpoch(2), Sequence(9));
    let header = Header { key: "h".into(), value: Some("x".into()) };
    builder.push(NOW, Some(b"k1"), Some(b"value one value one value one"), &[header]);
    builder.push(Timestamp(NOW.0 + 5), None, None, &[]);
    builder.push(Timestamp(NOW.0 + 3), Some(b""), Some(b""), &[]);
    assert_eq!(builder.build().bytes(), &java);
}

#[test]
fn decompressed_size_limit_applies_to_each_compressed_record() {
    let rules = ValidationRules { decompressed_record_bytes_max: 100, ..rules() };
    let small = "x".repeat(80);
    let large = "x".repeat(101);
    for codec in CODECS {
        assert!(validate(batch_of(codec, &[&small, &small]).bytes().clone(), &rules).is_ok());
        let result = validate(batch_of(codec, &[&small, &large]).bytes().clone(), &rules);
        let is_rejected = matches!(result, Err(BatchError::InvalidRecords(errors)) if errors[0].index == 1);
        assert_eq!(is_rejected, codec != Codec::None, "{codec:?}");
    }
}
