//! Named formats, typed filters, schema rules, and dumps of topics with several record types.

use super::harness::Broker;
use highwater_client::{Cluster, ClusterOptions};
use highwater_operations::client::Route;
use highwater_registry_client::Registry;
use serde_json::json;

fn start() -> Broker {
    let broker = Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"], &[]);
    broker.run("topic create t copy --partitions 1").ok();
    broker
}

fn register(broker: &Broker, subject: &str, name: &str, fields: &serde_json::Value) {
    let fields = fields.as_object().unwrap().iter().map(|(name, kind)| json!({ "name": name, "type": kind }));
    let schema = json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields) });
    broker.run_with(&format!("schema register {subject} -"), schema.to_string().as_bytes()).ok();
}

#[test]
fn keys_and_values_have_their_own_formats() {
    let broker = start();
    let formats = "--key-format long --value-format hex";
    broker.run_with(&format!("produce t -K : {formats} --dry-run"), b"1:00").ok();
    broker
        .run_with(&format!("produce t -K : {formats}"), b"258:00FF\r\nx:00")
        .assert_exit(1, &["line 2", "format long"]);
    assert_eq!(broker.run("consume t --json").json()["key"], "\0\0\0\0\0\0\u{1}\u{2}");
    assert_eq!(
        broker.run(&format!("consume t {formats} --key-contains 258 --format %k=%v")).ok(),
        "258=00ff"
    );

    let edited =
        broker.run(&format!("consume t {formats} --json")).ok().replace("decoded\":258", "decoded\":7");
    broker
        .run_with("produce copy --from-json", edited.as_bytes())
        .assert_exit(1, &["was 258, and is 7", "--key-format long"]);
    broker.run_with("produce copy --from-json --key-format long", edited.as_bytes()).ok();
    assert_eq!(broker.run(&format!("consume copy {formats} --format %k=%v")).ok(), "7=00ff");

    let load = |line: &str| broker.run_with("produce copy --from-json --value-format long", line.as_bytes());
    load(r#"{"value":"12"}"#).assert_exit(1, &["no value_decoded"]);
    load(r#"{"value":"12","value_format":"long","value_undecoded":"it has 2 bytes"}"#).ok();
    assert_eq!(broker.run("consume copy copy --tail 1").ok(), "12\n");
}

#[test]
fn conditions_do_not_order_text_against_numbers() {
    let broker = start();
    let values = ["N/A", "", "500", "2026-03-01"].map(|n| json!({ "n": n }).to_string());
    broker.run_with("produce t", values.join("\n").as_bytes()).ok();
    for (condition, offsets) in
        [("n>100", "2"), ("n<1", ""), ("n>2026", "3"), ("n>'100'", "023"), ("n>M", "0")]
    {
        let run = broker.run(&format!("consume t --format %o --where {condition}"));
        assert_eq!(run.ok(), offsets, "{condition}");
    }
}

#[test]
fn consume_reports_a_field_that_no_record_has() {
    let broker = start();
    broker.run_with("produce t", br#"{"n":5}"#).ok();
    broker
        .run("consume t --where nope=1")
        .assert_exit(0, &["No scanned record has a value in the field nope"]);
    assert_eq!(broker.run("consume t --where n=1").err, "");
}

#[test]
fn conditions_compare_protobuf_durations_by_value() {
    let broker = start();
    let schema = br#"syntax = "proto3"; import "google/protobuf/duration.proto";
        message Call { google.protobuf.Duration took = 1; }"#;
    broker.run_with("schema register t-value - --type protobuf", schema).ok();
    let calls = ["-2s", "0s", "1.5s", "9s", "120s"].map(|took| json!({ "took": took }).to_string());
    broker.run_with("produce t --value-format schema", calls.join("\n").as_bytes()).ok();
    for (condition, offsets) in [
        ("took>10s", "4"),
        ("took>10", "4"),
        ("took=2m", "4"),
        ("took=1500ms", "2"),
        ("took!=1.5s", "0134"),
        ("took>1.499999999s", "234"),
        ("took<=0s", "01"),
        ("took<-1s", "0"),
        ("took=9", ""),
        ("took='2m'", ""),
    ] {
        let run = broker.run(&format!("consume t --format %o --where {condition}"));
        assert_eq!(run.ok(), offsets, "{condition}");
    }
}

#[test]
fn conditions_compare_decimals_times_and_unions_by_value() {
    let broker = start();
    let fields = json!({
        "total": { "type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2 },
        "at": { "type": "long", "logicalType": "timestamp-micros" },
        "id": ["null", "int", "long"],
    });
    register(&broker, "t-value", "Order", &fields);
    let orders = br#"{"total":"20.00","at":"2024-05-31T12:00:00Z","id":7}
        {"total":"10000000000000000000.01","at":"2024-05-31T12:00:00.000001Z","id":{"long":7}}"#;
    broker.run_with("produce t --value-format schema", orders).ok();
    for (condition, offsets) in [
        ("total=20", "0"),
        ("total='20.00'", "0"),
        ("total>10000000000000000000", "1"),
        ("at=2024-05-31T14:00+02:00", "0"),
        ("at=1717156800000001", "1"),
        ("at>1717156800000", "1"),
        ("id=7", "01"),
        ("id!=7", ""),
        ("id.long=7", "1"),
    ] {
        assert_eq!(
            broker.run(&format!("consume t --format %o --where {condition}")).ok(),
            offsets,
            "{condition}"
        );
    }

    let standard = broker.run("consume t --avro-json standard").out;
    let load =
        |flags: &str| broker.run_with(&format!("produce copy --schema t-value{flags}"), standard.as_bytes());
    load("").assert_exit(1, &["--avro-json standard"]);
    load(" --avro-json standard").ok();
    assert_eq!(
        broker.run("consume copy --value-format hex").ok(),
        broker.run("consume t --value-format hex").ok()
    );
}

#[test]
fn a_load_keeps_the_type_of_each_record() {
    let broker = start();
    for name in ["Charged", "Refunded"] {
        register(&broker, &format!("t-{name}"), name, &json!({ "amount": "int" }));
        broker.run_with(&format!("produce t --schema t-{name}"), br#"{"amount":5}"#).ok();
    }
    let edited = broker.run("consume t --json").ok().replace("amount\":5", "amount\":6");
    let load = |flags: &str| broker.run_with(&format!("produce copy --from-json {flags}"), edited.as_bytes());
    load("--schema t-Charged --dry-run").assert_exit(1, &["line 2", "Refunded", "--keep-schemas"]);
    load("--keep-schemas --schema t-Charged --dry-run").assert_exit(1, &["line 2"]);
    load("--keep-schemas").ok();
    assert_eq!(broker.run("consume copy --value-format hex").ok(), "00000000010c\n00000000020c\n");
}

#[test]
fn a_load_sends_only_committed_records() {
    let broker = start();
    let dump = br#"{"value":"a","transaction":"aborted"}
        {"value":{"item":"Funghi"}}
        {"value":"c","transaction":"open"}"#;
    broker.run_with("produce t --from-json", dump).assert_exit(1, &["line 3", "read_committed"]);
    assert_eq!(broker.run("consume t").ok(), "{\"item\":\"Funghi\"}\n");
}

#[tokio::test]
async fn a_schema_rule_stops_a_write() {
    let broker = start();
    let rule = json!({ "name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD" });
    let body = json!({ "schema": "\"string\"", "ruleSet": { "domainRules": [rule] } });
    let definition = serde_json::from_value(body).unwrap();
    let client =
        Cluster::new(Route::Advertised(Default::default()), &broker.address, ClusterOptions::default())
            .unwrap();
    Registry::of_cluster(client).register("t-value", &definition, false).await.unwrap();
    broker
        .run_with("produce t --schema t-value", b"\"4111\"")
        .assert_exit(1, &["hide (ENCRYPT)", "--skip-rules"]);
    assert_eq!(broker.run("consume t").ok(), "");
    broker.run_with("produce t --schema t-value --skip-rules", b"\"4111\"").ok();
}

#[test]
fn a_dry_run_applies_the_rules_of_the_topic() {
    let broker = start();
    broker.run("topic create keyed __consumer_offsets --config cleanup.policy=compact").ok();
    broker.run_with("produce keyed -K : --key-format json --dry-run", br#"{"id":1}:v"#).ok();
    broker.run_with("produce keyed -K : --dry-run", b"k:v\nv").assert_exit(1, &["line 2", "needs a key"]);
    broker.run_with("produce __consumer_offsets -K : --dry-run", b"k:v").assert_exit(1, &["internal topic"]);
    assert_eq!(broker.run("consume keyed").ok(), "");
}

#[test]
fn a_topic_with_a_schema_refuses_plain_data() {
    let json = br#"{"n":1}"#;
    for (subject, flag) in
        [("t-value", "--value-format"), ("t-Order", "--value-format"), ("t-key", "--key-format")]
    {
        let broker = start();
        register(&broker, subject, "Order", &json!({ "n": "int" }));
        broker.run_with("produce t -k k", json).assert_exit(1, &[subject, flag]);
        broker.run_with("produce t --from-json", br#"{"key":"k","value":1}"#).assert_exit(1, &[subject]);
        broker.run_with(&format!("produce t -k 1 {flag} json"), json).assert_exit(1, &[subject]);
        assert_eq!(broker.run("consume t").ok(), "");
        broker.run_with(&format!("produce t -k k {flag} raw"), json).ok();
        broker.run_with("produce copy -k k", json).ok();
    }

    // Only the records show that the topic uses this subject.
    let broker = start();
    register(&broker, "Order", "Order", &json!({ "n": "int" }));
    broker.run_with("produce t --schema Order", json).ok();
    broker.run_with("produce t", json).assert_exit(1, &["schema 1", "--schema SUBJECT"]);
    broker.run_with("produce t -k k -Z", b"\n").ok();
}
