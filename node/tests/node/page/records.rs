//! The record browser's JSON API: paging, columns, exact keys, editing, and unreachable leaders.

use super::search::{Node, ORDER};
use super::workload;
use crate::broker::harness::http_get_with_host;
use crate::cluster::harness::DevCluster;
use highwater_broker::runtime::clock::Clock;
use serde_json::{Value, json};

fn list(node: &Node, query: &str) -> Value {
    node.get(&format!("records?topic=t&{query}")).parse().unwrap()
}

fn values(page: &Value) -> String {
    let records = page["records"].as_array().unwrap_or_else(|| panic!("{page}"));
    records.iter().map(|record| record["value"].as_str().unwrap()).collect()
}

/// Resends a record of partition 1 with `edits`, and returns the copy or the error.
fn resend(node: &Node, offset: i64, edits: &Value) -> Value {
    let receipt = node.post(&format!("send-edited?topic=t&partition=1&offset={offset}"), edits);
    if receipt["error"].is_string() {
        return receipt;
    }
    node.get(&format!("record?topic=t&partition={}&offset={}", receipt["partition"], receipt["offset"]))
        .parse()
        .unwrap()
}

#[test]
fn a_relative_start_filters_every_page() {
    let node = Node::with_partitions(1);
    let now = Clock::wall().0;
    let ages_in_minutes = [("a", 1), ("b", 1), ("x", 120), ("c", 1)];
    node.load(ages_in_minutes.map(|(value, age)| json!({ "timestamp": now - age * 60_000, "value": value })));
    let first = list(&node, "from=1h%20ago&count=1");
    let rest = list(&node, &format!("from=1h%20ago&at={}", first["next"].as_str().unwrap()));
    assert_eq!([values(&first), values(&rest)], ["a", "bc"]);
}

#[test]
fn lists_and_searches_page_in_both_directions() {
    let node = Node::with_partitions(2);
    let start = Clock::wall().0 - 60_000;
    node.load((0..10).map(|n| json!({ "partition": n % 2, "timestamp": start + n, "value": n.to_string() })));
    let follow =
        |name: &str, cursor: &Value| list(&node, &format!("count=3&{name}={}", cursor.as_str().unwrap()));

    let middle = list(&node, &format!("count=3&jump=@{}", start + 5));
    assert_eq!(values(&middle), "567");
    assert_eq!(values(&follow("at", &middle["next"])), "89");
    let older = follow("before", &middle["reverse"]);
    assert_eq!(values(&older), "234");
    assert_eq!(values(&follow("at", &older["reverse"])), "567");
    assert_eq!(values(&follow("before", &list(&node, "jump=99")["reverse"])), "789");
    let oldest = list(&node, "count=3&order=oldest_first");
    assert_eq!(values(&oldest), "012");
    assert_eq!(json!([oldest["reverse"], oldest["end"], oldest["offsets"]]), json!([null, "0:5,1:5", 10]));

    for (order, expected) in
        [("newest_first", json!([3, [[0, 3], [1, 2]]])), ("oldest_first", json!([8, [[0, 4], [1, 4]]]))]
    {
        let line = node.search(&format!("count=2&order={order}&after={}:1:3", start + 7));
        assert_eq!(json!([line["preceding"], line["shown"]]), expected);
    }
}

#[test]
fn an_exact_key_selects_the_same_records_everywhere() {
    let node = Node::with_partitions(1);
    node.load([
        json!({ "key_base64": "/wA=", "value": "a" }),
        json!({ "key_base64": "/wAB", "value": "b" }),
        json!({ "key": "", "value": "c" }),
        json!({ "key": null, "value": "d" }),
    ]);
    for (key, value) in [("ff00", "a"), ("0x", "c")] {
        assert_eq!(values(&list(&node, &format!("key_hex={key}"))), value);
        assert_eq!(node.search(&format!("key_hex={key}"))["hits"], 1);
        let export = node.get(&format!("search?topic=t&export=jsonl&key_hex={key}"));
        assert_eq!(export.parse::<Value>().unwrap()["value"], value);
        assert_eq!(export, node.broker.run(&format!("consume t --json --key-hex {key}")).ok());
    }
    assert!(list(&node, "key_hex=f")["error"].as_str().unwrap().contains("hexadecimal"));
}

#[test]
fn columns_contain_fields_beyond_the_preview() {
    let node = Node::with_partitions(1);
    let padding = "x".repeat(20_000);
    node.load([json!({ "value": format!(r#"{{"a":"{padding}","id":9007199254740993,"items":[{{"n":1}},{{"n":2}}]}}"#) })]);
    let page = list(&node, "columns=id,items.n,missing,a");
    let truncated = format!("\"{}\u{2026}", &padding[..255]);
    assert_eq!(page["records"][0]["columns"], json!(["9007199254740993", "1, 2", null, truncated]));
}

#[test]
fn an_edit_keeps_the_schema_id_and_all_unedited_bytes() {
    let node = Node::with_partitions(2);
    node.broker.run_with("schema register t-value -", ORDER.as_bytes()).ok();
    node.broker.run_with("schema register t-value -", ORDER.replace("int", "long").as_bytes()).ok();
    let headers = json!([{ "key": "z", "value_base64": "/w==" }, { "key": "z", "value": null }]);
    let id_header = json!([{ "key": "__value_schema_id", "value": "\0\0\0\0\u{1}" }]);
    node.load([
        json!({ "partition": 1, "key_base64": "/v8=", "value": "\0\0\0\0\u{1}\u{2}a\u{2}", "headers": headers }),
        json!({ "partition": 1, "value": "\u{2}a\u{2}", "headers": id_header }),
    ]);
    let edit = json!({ "value": { "format": "schema", "text": r#"{"item":"b","tip":2}"# } });
    let copy = resend(&node, 0, &edit);
    assert_eq!(copy["value"], "\0\0\0\0\u{1}\u{2}b\u{4}");
    assert_eq!(
        json!([copy["partition"], copy["key_base64"], copy["headers"], copy["size"]]),
        json!([1, "/v8=", headers, 13])
    );
    assert_eq!(copy["batch"]["is_transactional"], false);
    assert_eq!(resend(&node, 1, &edit)["value"], "\u{2}b\u{4}", "the id stays in the header");

    let key = json!({ "format": "long", "text": "9007199254740993" });
    let header =
        json!({ "key": { "format": "text", "text": "h" }, "value": { "format": "hex", "text": "ff" } });
    let tombstone = resend(&node, 0, &json!({ "key": key, "value": null, "headers": [header] }));
    assert_eq!(tombstone["key"], "\0 \0\0\0\0\0\u{1}");
    assert_eq!(tombstone.get("value"), Some(&Value::Null));
    assert_eq!(tombstone["headers"], json!([{ "key": "h", "value_base64": "/w==" }]));

    for (edits, error) in [
        (json!({ "value": { "format": "schema", "text": "{}" } }), "does not fit schema 1"),
        (json!({ "key": { "format": "schema", "text": "1" } }), "has no schema id"),
        (json!({ "vaule": null }), "unknown field"),
        (json!({ "target_partition": 2 }), "no partition 2"),
    ] {
        let response = resend(&node, 0, &edits);
        assert!(response["error"].to_string().contains(error), "{response}");
    }
}

#[test]
fn a_key_does_not_silently_miss_its_partition() {
    let node = Node::with_partitions(2);
    let checked = json!({ "topic": "t", "key": "k", "value": "v", "placement_check": "refuse" });
    let hashed = node.post("records", &checked)["partition"].as_i64().unwrap();
    assert_eq!(node.post("records", &checked)["partition"], hashed);
    node.load([json!({ "partition": 1 - hashed, "key": "k", "value": "v" })]);
    assert!(node.post("records", &checked)["error"].to_string().contains("Choose a partition"));
    let warned =
        node.post("records", &json!({ "topic": "t", "key": "k", "value": null, "placement_check": "warn" }));
    assert!(warned["notes"].to_string().contains("murmur2"));
    let tombstone = node.post("records", &json!({ "topic": "t", "key": "k", "value": null }));
    assert_error(&tombstone, "Choose a partition");
    assert_error(&node.post("records", &json!({ "topic": "t", "key": "k" })), "missing field `value`");
    let unchecked = node.post("records", &json!({ "topic": "t", "key": "k", "value": "v" }));
    assert_eq!(unchecked["partition"], hashed);
    assert!(!unchecked["notes"].to_string().contains("murmur2"));
    let route = format!("send-edited?topic=t&partition={}&offset=0", 1 - hashed);
    assert_eq!(node.post(&route, &json!({ "value": null }))["partition"], 1 - hashed);
}

#[test]
fn a_record_of_a_recreated_topic_is_not_resent() {
    let node = Node::with_partitions(1);
    node.load([json!({ "value": "old" })]);
    let record: Value = node.get("record?topic=t&partition=0&offset=0").parse().unwrap();
    let route =
        format!("send-edited?topic=t&partition=0&offset=0&topic_id={}", record["topic_id"].as_str().unwrap());
    assert_eq!(node.post(&route, &json!({}))["offset"], 1);
    node.broker.run("topic delete t").ok();
    node.broker.run("topic create t --partitions 1").ok();
    node.load([json!({ "value": "new" })]);
    assert!(node.post(&route, &json!({}))["error"].to_string().contains("created again"));
}

#[test]
fn a_mistaken_query_is_explained() {
    let node = Node::with_partitions(1);
    node.load([json!({ "value": "a" })]);
    for route in ["records", "record", "letters", "search"] {
        assert!(
            node.get(&format!("{route}?topic=t&contains=x")).contains("`contains` is unknown"),
            "{route}"
        );
    }
    assert_eq!(values(&list(&node, "_=1")), "a");
    assert!(node.search("from=1798779536000")["notes"].to_string().contains("a time is @"));
    assert!(node.search("from=1&until=0")["notes"].to_string().contains("range is empty"));
}

#[test]
fn an_unreachable_leader_leaves_out_only_its_partitions() {
    // The paused node must remain the leader of its partition.
    let cluster = DevCluster::start(&["--set", "broker.session.timeout.ms=300000"]);
    cluster.cli(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "1"]);
    for partition in ["0", "1", "2"] {
        workload::run_with_input(&cluster, &["produce", "t", "--partition", partition], b"x");
    }
    let page = cluster.ready().split_whitespace().find_map(|word| word.strip_prefix("page=http://"));
    let admin = page.unwrap().trim_end_matches('/');
    cluster.node("pause", 3);
    let (_, lines) = http_get_with_host(admin.parse().unwrap(), admin, "/api/search?topic=t&text=x");
    cluster.node("resume", 3);
    for expected in ["the leader does not respond", r#""state":"incomplete""#, r#""hits":2"#] {
        assert!(lines.contains(expected), "{expected}: {lines}");
    }
}

fn assert_error(response: &Value, expected: &str) {
    assert!(response["error"].as_str().is_some_and(|error| error.contains(expected)), "{response}");
}

#[test]
fn changing_routes_reject_unknown_input() {
    let node = Node::with_partitions(1);
    node.load([json!({ "value": "a" })]);
    for (route, mut body) in [
        ("send-again?topic=t&partition=0&offset=0", json!({})),
        ("send-edited?topic=t&partition=0&offset=0", json!({})),
        ("redrive?", json!({ "topic": "t", "all": true })),
        ("actions/empty-topic?", json!({ "topic": "t", "execute": true, "confirm": "t" })),
    ] {
        assert_error(&node.post(&format!("{route}&dry_run=true"), &body), "`dry_run` is unknown");
        body["dry_run"] = true.into();
        assert_error(&node.post(route, &body), "unknown field `dry_run`");
    }
    assert_eq!(values(&list(&node, "")), "a");
}

#[test]
fn redrive_and_export_reject_another_topic_id() {
    let node = Node::with_partitions(1);
    node.load([json!({ "value": "a" })]);
    let export =
        |id: &str| node.get(&format!("search?topic=t&export=jsonl&topic_id={id}")).parse::<Value>().unwrap();
    let record: Value = node.get("record?topic=t&partition=0&offset=0").parse().unwrap();
    assert_eq!(export(record["topic_id"].as_str().unwrap())["value"], "a");
    assert_error(&export("former"), "created again");
    let redrive = json!({ "topic": "t", "topic_id": "former", "letters": [[0, 0]] });
    assert_error(&node.post("redrive", &redrive), "created again");
}

#[test]
fn advice_follows_the_error_type_and_preserves_quoted_input() {
    let node = Node::with_partitions(1);
    node.broker.run_with("schema register t-value -", ORDER.as_bytes()).ok();
    let incomplete = node.post("records", &json!({ "topic": "t", "schema": "t-value", "value": "{" }));
    let duplicate = node.post("actions/create-topic", &json!({ "topic": "t" }));
    for (response, expected) in [(incomplete, "document is incomplete"), (duplicate, "TOPIC_ALREADY_EXISTS")]
    {
        assert_error(&response, expected);
        assert!(!response.to_string().contains("--"), "{response}");
    }
    assert_error(&list(&node, "where=add%20--avro-json%20standard"), "add --avro-json standard");
}

#[test]
fn likely_mistakes_are_explained() {
    let node = Node::with_partitions(1);
    node.load([json!({ "value": r#"{"big_n":1}"# }), json!({ "value": "{}" })]);
    for response in [list(&node, "where=bigN%3D1"), node.search("where=bigN%3D1")] {
        assert!(response["notes"].to_string().contains("the field bigN"), "{response}");
    }
    assert_eq!(node.search("where=big_n%3D2")["notes"], json!([]));
    for (route, topic) in [("actions/alter-topic", "t"), ("actions/create-topic", "new")] {
        let preview =
            node.post(route, &json!({ "topic": topic, "settings": [["min.insync.replicas", "2"]] }));
        assert!(preview["warnings"].to_string().contains("replication factor of 1"), "{preview}");
    }
    let reset = json!({ "group": "g", "to": "to-earliest" });
    assert_error(&node.post("actions/reset-offsets", &reset), "choose a topic");
}

#[test]
fn plain_json_is_refused_if_only_the_records_show_a_schema() {
    let node = Node::with_partitions(1);
    let order = r#"{"item":"a","tip":1}"#;
    node.broker.run_with("schema register Order -", ORDER.as_bytes()).ok();
    node.broker.run_with("produce t --schema Order", order.as_bytes()).ok();
    assert_error(&node.post("records", &json!({ "topic": "t", "value": order })), "schema 1");
    assert_eq!(node.post("records", &json!({ "topic": "t", "value": order, "schema": "" }))["offset"], 1);
}
