//! Sans-IO tests of request parsing and response building.

use super::below;
use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex, TopicId};
use highwater_core::metadata::{MetadataImage, MirrorRole, Topic};
use highwater_core::random::SplitMix64;
use highwater_core::time::Timestamp;
use highwater_rest::write::{
    ProduceTarget, ProducedRecord, RECORDS_MAX, RecordDraft, RecordOutcome, RecordSplitter, v2, v3,
};
use highwater_rest::{EmbeddedFormat, RestApiError, RestErrorCode};
use serde_json::Value;
use std::sync::Arc;

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn draft(format: EmbeddedFormat, record: &str) -> Result<RecordDraft, RestApiError> {
    let body = format!(r#"{{"records":[{record}]}}"#);
    Ok(v2::parse(body.as_bytes(), format, None, NOW)?.drafts.remove(0))
}

fn stored_value(format: EmbeddedFormat, json: &str) -> Result<Bytes, RestApiError> {
    Ok(draft(format, &format!(r#"{{"value":{json}}}"#))?.record.value.unwrap_or("null".into()))
}

#[test]
fn json_is_stored_as_jackson_writes_it_but_with_every_digit() {
    for (sent, stored) in [
        (" { \"b\" :\r\n[ 1 ,\t{ } ] , \"a\" : \" x \" } ", r#"{"b":[1,{}],"a":" x "}"#),
        (r#""Z\u00fcrich \/ \u0022 \u000a \u001f""#, r#""Zürich / \" \n \u001F""#),
        (r#"["🛵", "\ud83d\udef5", "\ud83d"]"#, r#"["\uD83D\uDEF5","\uD83D\uDEF5","\uD83D"]"#),
        ("[0.10000000000000000000001, -1E+400, 1.50]", "[0.10000000000000000000001,-1E+400,1.50]"),
    ] {
        assert_eq!(stored_value(EmbeddedFormat::Json, sent).unwrap(), stored);
    }
}

#[test]
fn mutated_json_is_accepted_exactly_if_serde_json_accepts_it() {
    let intact =
        Vec::from_iter(r#"[{"a": [0, -1.5e+1, true], "é\n": null}, "🛵\u00e9\\", [], {}, false]"#.chars());
    let mut random = SplitMix64::new(63);
    let mut accepted = 0;
    for _ in 0..10_000 {
        let mut text = intact.clone();
        for _ in 0..2 {
            let index = below(&mut random, text.len());
            let other = intact[below(&mut random, intact.len())];
            match below(&mut random, 3) {
                0 => text[index] = other,
                1 => text.insert(index, other),
                _ => _ = text.remove(index),
            }
        }
        let text = String::from_iter(text);
        let actual = stored_value(EmbeddedFormat::Json, &text)
            .ok()
            .map(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
        let reference =
            serde_json::from_str::<serde::de::IgnoredAny>(&text).map(|_| serde_json::from_str(&text).ok());
        assert_eq!(actual, reference.ok(), "{text}");
        accepted += usize::from(actual.is_some());
    }
    assert!(accepted > 100, "only {accepted} texts were valid");
}

#[test]
fn a_body_truncated_at_any_byte_is_rejected() {
    let body = "\u{feff}{\"records\": [{\"key\": \"\\u00e9é\", \"value\": [1.5, null], \"partition\": 1}]}"
        .as_bytes();
    assert!(v2::parse(body, EmbeddedFormat::Json, None, NOW).is_ok());
    for end in 0..body.len() {
        assert!(matches!(
            v2::parse(&body[..end], EmbeddedFormat::Json, None, NOW).unwrap_err().status,
            400 | 422
        ));
    }
}

#[test]
fn a_parse_error_reports_its_location() {
    let deep = format!(r#"{{"value":{}"#, "[".repeat(100_000));
    let many = "{},".repeat(RECORDS_MAX) + "{}";
    for (record, status, prefix) in [
        ("{},\n{\"vaule\": 1}", 422, "records[1].vaule (line 2, column 10): unknown field"),
        (r#"{"value":1,"value":2}"#, 422, "records[0].value (line 1, column 32): the field is there twice"),
        (r#"{"partition":1.5}"#, 422, "records[0].partition"),
        (r#"{"timestamp":"yesterday"}"#, 422, "records[0].timestamp"),
        (r#"{"headers":[{"name":"a","value":"!"}]}"#, 400, "records[0].headers[0].value"),
        (
            r#"{"timestamp":1800000000250000}"#,
            422,
            "records[0].timestamp (line 1, column 42): expected a time with its zone",
        ),
        ("null", 422, "records[0] (line 1, column 13): expected an object, but found null"),
        (&deep, 400, "records[0].value (line 1, column 534): the JSON nests"),
        (&many, 413, "records[100000]"),
    ] {
        let problem = draft(EmbeddedFormat::Json, record).unwrap_err();
        assert!(problem.status == status && problem.message.starts_with(prefix), "{problem:?}");
    }
}

#[test]
fn fields_are_accepted_in_the_encodings_of_common_libraries() {
    for base64 in [r#""/+8=""#, r#""/+8""#, r#""\/+8\u003d\n""#] {
        assert_eq!(stored_value(EmbeddedFormat::Binary, base64).unwrap(), &b"\xff\xef"[..]);
    }
    for time in [r#""2027-01-15T09:00:00.25+01:00""#, "1800000000.25", "1800000000250"] {
        let record = format!(r#"{{"timestamp":{time},"partition":"2","key":null,"headers":null}}"#);
        let RecordDraft { partition, record } = draft(EmbeddedFormat::Json, &record).unwrap();
        assert_eq!((partition, record.timestamp.ms_since(NOW)), (Some(PartitionIndex(2)), 250));
    }
    let request = v3::parse(r#"{"value":{"data":"🛵\n","type":"string"}}"#.as_bytes(), NOW).unwrap();
    assert_eq!(request.draft.record.value.unwrap(), "🛵\n");
}

#[test]
fn a_stream_yields_the_same_records_for_any_chunk_size() {
    let records = [r#"{"a":"}\"{\\"}"#, "{\n\"b\": {}\n}", "{not json}", "{}"];
    let stream = format!("\u{feff}{}{}\r\n {}\n{}\n", records[0], records[1], records[2], records[3]);
    for size in 1..=stream.len() {
        let mut splitter = RecordSplitter::new(20);
        let mut found = Vec::new();
        for mut chunk in stream.as_bytes().chunks(size).map(Bytes::copy_from_slice) {
            while let Some(record) = splitter.split(&mut chunk).unwrap() {
                found.push(String::from_utf8(record).unwrap());
            }
        }
        assert_eq!(found, records);
        splitter.finish().unwrap();
        assert_eq!(splitter.split(&mut "{".repeat(21).into()).unwrap_err().status, 413);
    }
}

#[test]
fn the_status_is_a_4xx_only_if_no_record_can_be_stored() {
    let stored = RecordOutcome::Stored(ProducedRecord {
        partition: PartitionIndex(0),
        offset: Offset(7),
        timestamp: NOW,
    });
    let refused = RecordOutcome::Rejected(Arc::new(RestApiError::new(RestErrorCode::TooLarge, "large")));
    let unknown = RecordOutcome::Unknown("no leader".into());
    for (outcomes, expected) in [
        ([&stored, &stored], 200),
        ([&refused, &RecordOutcome::Skipped], 413),
        ([&stored, &refused], 500),
        ([&refused, &unknown], 500),
        ([&stored, &unknown], 503),
    ] {
        let (status, body) = v2::build_response(&outcomes.map(RecordOutcome::clone), [None, None]);
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, body["message"].is_string()), (expected, expected != 200));
        assert_eq!(body["offsets"][0]["offset"] == 7, *outcomes[0] == stored);
    }
}

#[test]
fn a_mirror_topic_is_refused_until_its_promotion_begins() {
    let topic = Arc::new(Topic { id: TopicId([1; 16]), name: "t".into(), partitions: Default::default() });
    let mut config = MetadataImage::default().topic_config(BrokerId(1), &Default::default(), topic.id);
    for (is_becoming_writable, status) in [(false, Some(409)), (true, None)] {
        config.mirror =
            Some(MirrorRole { name: "old".into(), is_becoming_writable, has_local_retention: false });
        assert_eq!(ProduceTarget::new(topic.clone(), &config).err().map(|problem| problem.status), status);
    }
}

#[test]
fn a_whole_body_of_version_3_has_the_limit_of_version_2() {
    assert_eq!(v3::count_records(&b"{}".repeat(RECORDS_MAX)), Ok(RECORDS_MAX));
    assert_eq!(v3::count_records(&b"{}".repeat(RECORDS_MAX + 1)).unwrap_err().status, 413);
}
