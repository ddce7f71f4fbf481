//! Sans-IO tests: rendering stored records as JSON, keys with schemas, and memory limits.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_codec::{DataFormat, GenerationalCache};
use highwater_core::batch::Header;
use highwater_core::random::SplitMix64;
use highwater_rest::formats::{
    DecodedRecord, PartEncoder, PartFormat, RecordPart, RenderMode, SchemaType, StoredRecord, framed_string,
};
use highwater_schema::Schema;
use serde_json::{Value, json};

fn render(value: &[u8], headers: &[Header], format: PartFormat) -> String {
    let record = StoredRecord {
        topic: "t",
        partition: 1,
        offset: 2,
        timestamp: 3,
        key: None,
        value: Some(value),
        headers,
    };
    let mut out = Vec::new();
    record.write(RenderMode::uniform(format), &DecodedRecord::default(), &mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn a_record_keeps_its_digits_and_its_headers() {
    let headers =
        [Header { key: "a".into(), value: Some("b".into()) }, Header { key: vec![0xff].into(), value: None }];
    let expected = concat!(
        r#"{"topic":"t","key":null,"value":[0.10000000000000000001,1e999,"a \" b"],"partition":1,"offset":2,"timestamp":3,"#,
        r#""headers":[{"name":"a","value":"Yg=="},{"name":"/w==","name_encoding":"base64","value":null}]}"#
    );
    assert_eq!(
        render(b" [0.10000000000000000001,\r\n 1e999, \"a \\\" b\"]\n", &headers, PartFormat::ConfluentJson),
        expected
    );
}

#[test]
fn any_bytes_render_as_one_unambiguous_line() {
    let fragments: [&[u8]; 14] = [
        b"[",
        b"]",
        b"{\"a\":",
        b"}",
        b"\"",
        b"\\",
        b"1",
        b",",
        b" ",
        b"\n",
        b"\r",
        b"\0",
        b"\xff",
        "ü".as_bytes(),
    ];
    let mut random = SplitMix64::new(1);
    let mut draw = |count: usize| random.next_u64() as usize % count;
    let drawn =
        (0..5000).map(|_| (0..draw(7)).flat_map(|_| fragments[draw(fragments.len())]).copied().collect());
    let deep: Vec<u8> = ["[".repeat(50_000), "]".repeat(50_000)].concat().into();
    for bytes in drawn.chain([deep]) {
        let as_json = serde_json::from_slice::<Value>(&bytes).ok();
        for format in [PartFormat::AUTO, PartFormat::ConfluentJson] {
            let line = render(&bytes, &[], format);
            assert!(!line.contains(['\r', '\n']), "{line}");
            let record: Value = serde_json::from_str(&line).unwrap();
            let expected = match (record["value_encoding"].as_str(), &as_json) {
                (None, Some(json)) => json.clone(),
                (Some("base64"), None) => json!(STANDARD.encode(&bytes)),
                (Some("text"), None) if format == PartFormat::AUTO => {
                    json!(str::from_utf8(&bytes).unwrap())
                }
                _ => panic!("{bytes:?} is shown as {line}"),
            };
            assert_eq!(record["value"], expected);
        }
    }
}

fn encoding(kind: SchemaType, schema: &str, json: String, count: usize) -> PartEncoder {
    let schema = Schema::parse(kind, schema, &[]).unwrap();
    PartEncoder::new(schema.into(), None, RecordPart::Key, vec![Some(json.into()); count], |index, _| {
        index.to_string()
    })
}

#[test]
fn the_text_of_a_schema_framed_string_is_extracted() {
    for (kind, schema) in [(SchemaType::Avro, r#""string""#), (SchemaType::Json, "{}")] {
        for text in (1..300).map(|length| "k".repeat(length)) {
            let mut encoding = encoding(kind, schema, format!("\"{text}\""), 1);
            encoding.step().unwrap();
            assert_eq!(framed_string(encoding.bytes_of(0).unwrap()), Some(text.as_bytes()));
        }
    }
    for other in [&b"\0\0\0\0\0\x04ab"[..], b"\0\0\0\0\x01\x04abc", b"\0\0\0\0\x01\0", b"\x04ab"] {
        assert_eq!(framed_string(other), None, "{other:?}");
    }
}

#[test]
fn a_short_request_cannot_take_much_memory() {
    let padded = json!({"type": "record", "name": "R", "fields": [{"name": "f", "type": "string", "default": "x".repeat(100_000)}]});
    let mut defaults = encoding(SchemaType::Avro, &padded.to_string(), "{}".to_owned(), 20);
    assert_eq!((0..20).try_for_each(|_| defaults.step()).unwrap_err().status, 413);

    let mut zeros = encoding(SchemaType::Json, "{}", format!("[{}0]", "0,".repeat(500_000)), 1);
    assert_eq!(zeros.step().unwrap_err().status, 413);
}

#[test]
fn named_formats_survive_a_parser_that_has_only_doubles() {
    let cases: [(DataFormat, &[u8], &str); 12] = [
        (DataFormat::Text, b"1795375800123456789", r#""1795375800123456789""#),
        (DataFormat::Text, b"null", r#""null""#),
        (DataFormat::Long, b"\0\0\0\0\0\0\0\x07", r#""7""#),
        (DataFormat::Int, b"\0\0\0\x07", "7"),
        (DataFormat::Raw, b"\xff", r#""/w==","value_encoding":"base64""#),
        (DataFormat::Json, b"null", r#"null,"value_text":"null""#),
        (
            DataFormat::Json,
            b"[9007199254740991, 0.30000000000000004]",
            "[9007199254740991,0.30000000000000004]",
        ),
        (DataFormat::Json, b"-9007199254740992", r#"-9007199254740992,"value_text":"-9007199254740992""#),
        (DataFormat::Json, b"[1e999]", r#"[1e999],"value_text":"[1e999]""#),
        (DataFormat::Json, br#"{"1e999":"\"1e999"}"#, r#"{"1e999":"\"1e999"}"#),
        (DataFormat::Auto, b"1.10", r#"1.10,"value_guess":"json","value_text":"1.10""#),
        (DataFormat::Auto, b"[1e999]", "[1e999]"),
    ];
    for (format, bytes, expected) in cases {
        let line = render(bytes, &[], PartFormat::Codec(format));
        assert!(line.contains(&format!(r#""value":{expected},"partition""#)), "{format}: {line}");
    }
}

#[test]
fn bytes_that_do_not_fit_a_named_format_arrive_as_base64_with_the_reason() {
    for format in [DataFormat::Text, DataFormat::Json, DataFormat::Long, DataFormat::Uuid, DataFormat::Schema]
    {
        let line = render(b"\xff", &[], PartFormat::Codec(format));
        assert!(line.contains(r#""value":"/w==","value_encoding":"base64","value_error":"#), "{line}");
    }
}

#[test]
fn the_cache_is_bounded_and_retains_recently_used_entries() {
    let mut cache = GenerationalCache::new(1 << 20);
    for number in 0..100 {
        cache.insert(number, number, 100 << 10);
        assert_eq!(cache.find(&0), Some(&mut 0));
    }
    assert!((1..90).all(|number| cache.find(&number).is_none()));
    assert_eq!(cache.find(&99), Some(&mut 99));
}
