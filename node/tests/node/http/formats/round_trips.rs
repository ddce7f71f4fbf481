//! A browser can write back any data that it reads in a named format, and can use that data as a key filter.

use super::next_record;
use crate::broker::harness::{Broker, Serve};
use crate::http::client::Http;
use serde_json::{Value, json};

const JSON: &str = "application/json";
const LARGE_ID: &str = r#"{"id":1795375800123456789,"text":"1795375800123456789"}"#;
const UUID: &str = r#""550E8400-e29b-41d4-a716-446655440000""#;

fn start() -> (Broker, Http) {
    let broker = Serve::ephemeral().args(["--http", "127.0.0.1:0", "--schemas", "127.0.0.1:0"]).start();
    let http = Http::at(broker.ready_value("http").unwrap());
    (broker, http)
}

/// Writes a record with version 3, and returns its offset.
fn write(http: &Http, topic: &str, mut record: Value) -> Value {
    let cluster = http.get("/v3/clusters").ok()["data"][0]["cluster_id"].take();
    let path =
        format!("/v3/clusters/{}/topics/{topic}/records?avro_json=readable", cluster.as_str().unwrap());
    record["partition_id"] = json!(0);
    http.post(&path, JSON, record.to_string()).ok()["offset"].take()
}

fn read(http: &Http, topic: &str, query: &str) -> Value {
    next_record(&mut http.events(&format!("/topics/{topic}/events?partition=0&{query}")))
}

/// Changes numbers as `JSON.parse` and `JSON.stringify` do. Adding zero drops the sign of a negative zero.
fn through_browser(value: Value) -> Value {
    match value {
        Value::Number(number) => (number.as_f64().unwrap() + 0.0).to_string().parse().unwrap(),
        Value::Array(items) => items.into_iter().map(through_browser).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, item)| (name, through_browser(item))).collect()
        }
        other => other,
    }
}

fn assert_round_trip(http: &Http, topic: &str, format: &str, mut part: Value, text: &str) {
    part["data_text"] = json!(text);
    let original = write(http, topic, json!({"value": part}));
    let record = through_browser(read(http, topic, &format!("from={original}&value_format={format}")));
    part["data_text"] = record["value_text"].clone();
    part["message"] = record["value_message"].clone();
    if part["data_text"].is_null() {
        part["data"] = record["value"].clone();
    }
    let copy = write(http, topic, json!({"value": part}));
    let stored = |offset| read(http, topic, &format!("from={offset}&value_format=hex"))["value"].take();
    assert_eq!(stored(copy), stored(original), "{format}: {text} was read as {record}");
}

#[test]
fn formats_without_a_schema_reproduce_the_stored_bytes() {
    let (_broker, http) = start();
    let cases: [(&str, &str, &[&str]); 11] = [
        ("text", "STRING", &[r#""null""#, r#""""#, r#""\ufeff\r\n\u0000""#]),
        ("raw", "BINARY", &[r#""/w==""#]),
        ("base64", "BINARY", &[r#""AP8=""#]),
        ("hex", "HEX", &[r#""1234""#, r#""""#]),
        ("short", "SHORT", &["-32768"]),
        ("int", "INT", &["2147483647"]),
        ("long", "LONG", &["9223372036854775807"]),
        ("float", "FLOAT", &["0.1", "-0.0", r#""NaN""#]),
        ("double", "DOUBLE", &["1e17", "-0.0", r#""-Infinity""#]),
        ("uuid", "UUID", &[UUID]),
        ("json", "JSON", &[LARGE_ID, "null", "[1.0]", "-0", "0.10000000000000001", "[0.5,7]"]),
    ];
    for (format, kind, texts) in cases {
        for text in texts {
            assert_round_trip(&http, "t", format, json!({"type": kind}), text);
        }
    }
}

#[test]
fn the_format_schema_reproduces_the_stored_bytes() {
    let (_broker, http) = start();
    let message = r#"syntax = "proto3"; message M { uint64 id = 1; double d = 2; }"#;
    let cases: [(&str, &str, &[&str]); 5] = [
        ("JSONSCHEMA", "{}", &[LARGE_ID, "null"]),
        ("JSONSCHEMA", r#"{"properties":{"id":{"type":"integer"}}}"#, &[LARGE_ID]),
        ("AVRO", r#"["null","int","long","double"]"#, &["null", r#"{"long":1}"#, r#"{"double":1}"#]),
        ("AVRO", r#"{"type":"long","logicalType":"timestamp-micros"}"#, &["9223372036854775807"]),
        ("PROTOBUF", message, &[r#"{"id":"18446744073709551615","d":0.5}"#, r#"{"d":-0.0}"#]),
    ];
    for (index, (kind, schema, texts)) in cases.into_iter().enumerate() {
        for text in texts {
            assert_round_trip(
                &http,
                &format!("t{index}"),
                "schema",
                json!({"type": kind, "schema": schema}),
                text,
            );
        }
    }
}

#[test]
fn version_2_stores_exact_text_unchanged() {
    let (_broker, http) = start();
    let post = |record: Value| http.post("/topics/t", JSON, json!({"records": [record]}).to_string());
    post(json!({"key_text": "[1, 2]", "value_text": LARGE_ID, "partition": 0})).ok();
    let record = read(&http, "t", "from=0&key_format=json&value_format=json&key=%5B1,%202%5D");
    assert_eq!([&record["key_text"], &record["value_text"]], ["[1, 2]", LARGE_ID]);
    assert_eq!(post(json!({"value": 1, "value_text": "2"})).status, 422);
    assert_eq!(post(json!({"value_text": "{"})).status, 422);
}

#[test]
fn a_key_filter_is_encoded_like_a_written_key() {
    let (_broker, http) = start();
    // This long and the one below both look like the Avro string "ab" after a schema id.
    write(&http, "t", json!({"key": {"type": "LONG", "data": 0x0204_6162}}));
    let uuid = UUID.trim_matches('"');
    for (format, data, filter) in [
        ("uuid", json!(uuid), uuid),
        ("json", json!([1, 2]), "%5B1,%202%5D"),
        ("long", json!(0x0104_6162), "17064290"),
    ] {
        let offset = write(&http, "t", json!({"key": {"type": format, "data": data}}));
        assert_eq!(read(&http, "t", &format!("from=0&key_format={format}&key={filter}"))["offset"], offset);
    }
    for invalid in ["uuid&key=7", "json&key=a", "text&key=%FF", "schema&key=7"] {
        assert_eq!(http.get(&format!("/topics/t/events?key_format={invalid}")).status, 400, "{invalid}");
    }
}

#[test]
fn a_copy_keeps_its_protobuf_message() {
    let (_broker, http) = start();
    let schema = r#"syntax = "proto3"; package p; message A { int32 n = 1; } message B { int32 n = 2; }"#;
    for message in ["p.A", "p.B"] {
        let part = json!({"type": "PROTOBUF", "schema": schema, "message": message});
        assert_round_trip(&http, "t", "schema", part, r#"{"n":5}"#);
    }
    let post = |query: &str, message: Option<&str>| {
        let records = json!([{"value": {"n": 5}, "partition": 0}]);
        let body = json!({"value_schema": schema, "value_message": message, "records": records});
        http.post(&format!("/topics/t{query}"), "application/vnd.kafka.protobuf.v2+json", body.to_string())
    };
    assert_eq!(post("?avro_json=readable", None).refusal(), (422, 42207));
    assert_eq!(post("", Some("B")).refusal(), (422, 42203));
    for (requested, stored) in [(None, "p.A"), (Some("p.B"), "p.B")] {
        let offset = post("", requested).ok()["offsets"][0]["offset"].take();
        assert_eq!(read(&http, "t", &format!("from={offset}&value_format=schema"))["value_message"], stored);
    }
}

#[test]
fn a_copy_keeps_an_older_schema_version_and_an_early_timestamp() {
    let (_broker, http) = start();
    for schema in [r#""int""#, r#""long""#] {
        write(&http, "t", json!({"value": {"type": "AVRO", "schema": schema, "data": 5}}));
    }
    let original = read(&http, "t", "from=0&value_format=schema");
    let value = json!({"schema_id": original["value_schema_id"], "data": original["value"]});
    write(&http, "t", json!({"value": value, "timestamp": "1970-01-02T00:00:00.001Z"}));
    let copy = read(&http, "t", "from=2&value_format=schema");
    assert_eq!(copy["value_schema_id"], original["value_schema_id"]);
    assert_eq!(copy["timestamp"], 86_400_001);
}
