//! Finding, exporting and sending records through the JSON API.

use crate::input::harness::Broker;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

pub(super) const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"item","type":"string"},{"name":"tip","type":"int"}]}"#;

/// A node with the topic `t`.
pub(super) struct Node {
    pub(super) broker: Broker,
    pub(super) admin: String,
}

impl Node {
    pub(super) fn with_partitions(count: usize) -> Self {
        let broker =
            Broker::with(&["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0", "--admin-write"], &[]);
        broker.run(&format!("topic create t --partitions {count}")).ok();
        let page = broker.ready.split_whitespace().find_map(|word| word.strip_prefix("page=http://"));
        let admin = page.unwrap().trim_end_matches('/').to_owned();
        Self { broker, admin }
    }

    pub(super) fn load(&self, records: impl IntoIterator<Item = Value>) {
        let lines: Vec<_> = records.into_iter().map(|record| record.to_string()).collect();
        self.broker
            .run_with("produce t --from-json --force --value-format raw", lines.join("\n").as_bytes())
            .ok();
    }

    /// Sends a request, and reads only the head of the response.
    fn send_request(&self, request: &str, body: &str) -> Response {
        let (admin, length) = (&self.admin, body.len());
        let mut stream = TcpStream::connect(admin).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let headers = format!(
            "Host: {admin}\r\nOrigin: http://{admin}\r\nConnection: close\r\nContent-Type: application/json"
        );
        write!(stream, "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).unwrap() > "\r\n".len() {}
        Response { stream, is_chunked: head.contains("transfer-encoding: chunked") }
    }

    pub(super) fn get(&self, path: &str) -> String {
        self.send_request(&format!("GET /api/{path}"), "").body().unwrap()
    }

    pub(super) fn post(&self, path: &str, sent: &Value) -> Value {
        self.send_request(&format!("POST /api/{path}"), &sent.to_string()).body().unwrap().parse().unwrap()
    }

    /// Runs a search, and returns the last line of the response.
    pub(super) fn search(&self, query: &str) -> Value {
        self.get(&format!("search?topic=t&{query}")).lines().last().unwrap().parse().unwrap()
    }
}

struct Response {
    stream: BufReader<TcpStream>,
    is_chunked: bool,
}

impl Response {
    /// Returns `None` if the body is truncated.
    fn body(self) -> Option<String> {
        let text = std::io::read_to_string(self.stream).ok()?;
        if !self.is_chunked {
            return Some(text);
        }
        let (mut body, mut rest) = (String::new(), text.as_str());
        while rest != "0\r\n\r\n" {
            let (length, remainder) = rest.split_once("\r\n")?;
            let (chunk, remainder) =
                remainder.split_at_checked(usize::from_str_radix(length, 16).unwrap())?;
            body.push_str(chunk);
            rest = remainder.strip_prefix("\r\n")?;
        }
        Some(body)
    }
}

fn escaped(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat()
}

#[test]
fn a_search_reads_each_record_in_its_range_once() {
    let node = Node::with_partitions(2);
    let start = highwater_broker::runtime::clock::Clock::wall().0 - 60_000;
    node.load((0..10_000).map(|n| json!({ "partition": n % 2, "timestamp": start + n, "key": format!("order-{n}."), "value": "paid" })));
    let found = |query: &str| {
        let line = node.search(query);
        assert!(line["state"] == "complete" && line["offsets_done"] == line["offsets"], "{line}");
        format!("{} of {}: {}", line["hits"], line["read"], line["shown"])
    };
    assert_eq!(found("key=ORDER-13."), "1 of 10000: [[1,6]]");
    assert_eq!(found("text=paid&count=3"), "10000 of 10000: [[1,4999],[0,4999],[1,4998]]");
    assert_eq!(found("text=paid&count=2&from=earliest"), "10000 of 10000: [[0,0],[1,0]]");
    assert_eq!(found(&format!("count=1&from=@{}&until=@{}", start + 101, start + 200)), "99 of 99: [[1,50]]");
    assert_eq!(found("count=1&partition=0&until=7"), "7 of 7: [[0,6]]");
    assert_eq!(found("from=9&until=7"), "0 of 0: []");
    let page = |query: &str| node.get(&format!("records?topic=t&count=3&{query}")).parse::<Value>().unwrap();
    assert_eq!(page("")["previous"], "0:4999,1:4998");
    assert_eq!(page("before=0:4999,1:4998")["records"][2]["key"], "order-9996.");
    assert_eq!(page("from=1,234")["next"], "0:1236,1:1235");
    assert_eq!(page("from=-1s&at=0:5,1:5")["next"], "0:7,1:6", "the time has overtaken the cursor");
    assert_eq!(page("at=0:1236,1:1235")["records"][0]["key"], "order-2471.");

    node.broker.run("topic alter t --partitions 3").ok();
    node.broker.run_with("produce t --partition 2", b"late").ok();
    assert_eq!(found("text=late"), "1 of 10001: [[2,0]]");
}

#[test]
fn a_condition_matches_one_field() {
    let node = Node::with_partitions(1);
    let values = [
        r#"{"id":9007199254740993,"to":{"city":"Z\u00fcrich"},"total":20.0,"items":[{"n":"a"},{"n":"b"}],"zip":"007"}"#,
        r#" {"id":9007199254740992,"to":{"city":"Paris"},"total":"100","items":[{"n":"b"}],"http.status":500,"tags":["x && y"]}"#,
        r#"{"city":"Paris","total":null,"day":"2026-03-01","zip":7}"#,
        "Paris",
        &("[".repeat(5000) + &"]".repeat(5000)),
    ];
    node.load(values.map(|value| json!({ "value": value })));
    for (condition, offsets) in [
        ("to.city=Paris", &[1][..]),
        (" .to.city == \u{201c}Z\u{fc}rich\u{201d} ", &[0]),
        ("to.city=paris", &[]),
        ("to.city~PAR", &[1]),
        ("to.city!=Paris", &[0]),
        ("id=9007199254740993", &[0]),
        ("total=20", &[0]),
        ("total>20", &[1]),
        ("total>=20 && total<100", &[0]),
        ("total=null", &[2]),
        ("total='null'", &[]),
        ("zip=7", &[2]),
        ("day<=2026-04", &[2]),
        ("items.n=b", &[0, 1]),
        ("$.items[0].n=b", &[1]),
        ("tags='x && y' && http.status=500", &[1]),
    ] {
        let positions: Vec<_> = offsets.iter().map(|offset| [0, *offset]).collect();
        assert_eq!(
            node.search(&format!("from=0&where={}", escaped(condition)))["shown"],
            json!(positions),
            "{condition}"
        );
    }
    for wrong in ["Paris", "=1", "a=1 and b=2", "a='open", "a=1 &&"] {
        let refusal = node.search(&format!("where={}", escaped(wrong)));
        assert!(
            refusal["error"].as_str().unwrap().starts_with(&format!("'{wrong}' is no condition")),
            "{refusal}"
        );
    }
}

#[test]
fn a_condition_matches_omitted_protobuf_defaults() {
    let node = Node::with_partitions(1);
    let schema = b"syntax='proto3'; message P { bool paid = 1; optional int32 tip = 2; P next = 3; }";
    node.broker.run_with("schema register t-value - --type protobuf", schema).ok();
    node.broker.run_with("produce t --schema t-value", b"{}\n{\"paid\":true,\"next\":{}}").ok();
    for (condition, hits) in [("paid=false", 1), ("next.paid=false", 1), ("tip=0", 0)] {
        assert_eq!(node.search(&format!("where={condition}"))["hits"], hits, "{condition}");
        assert_eq!(node.broker.run(&format!("consume t --where {condition}")).ok().lines().count(), hits);
    }
}

#[test]
fn an_export_has_complete_records_and_csv_escapes_formulas() {
    let node = Node::with_partitions(1);
    let long = "x".repeat(20_000);
    let guarded = ["=1+1", "+1", "-1", "@A1", "\t=1", " =1", "007", "1e5", "TRUE", "Mar-1", "'a"];
    let plain = ["market-1", "a,\"b\"\n=c", "Z\u{fc}rich", "", &long];
    node.load(guarded.iter().chain(&plain).map(|text| json!({ "key": text, "value": text })));
    node.load([json!({ "value_base64": "/wA=", "headers": [{ "key": "h", "value": null }] })]);
    node.broker.run_with("schema register t-value -", ORDER.as_bytes()).ok();
    let order = r#"{"item":"Ramen","tip":300}"#;
    node.broker.run_with("produce t --schema t-value", order.as_bytes()).ok();

    assert_eq!(node.get("search?topic=t&export=jsonl"), node.broker.run("consume t --json").ok());
    let hits = node.get("search?topic=t&export=jsonl&where=tip%3E299");
    assert_eq!((hits.lines().count(), &*hits), (1, node.broker.run("consume t --json --where tip>299").ok()));

    let file = node.get("search?topic=t&export=csv");
    assert!(file.starts_with("\u{feff}topic,"));
    let rows = csv::Reader::from_reader(file.as_bytes()).into_records();
    let rows: Vec<_> = rows.map(|row| row.unwrap().iter().skip(4).collect::<Vec<_>>().join("|")).collect();
    let mut expected = Vec::from(guarded.map(|text| format!("'{text}|'{text}|[]|text|text")));
    expected.extend(plain.map(|text| format!("{text}|{text}|[]|text|text")));
    expected.push(r#"|'/wA=|[{"key":"h","value":null}]|null|base64"#.to_owned());
    expected.push(format!("|{order}|[]|null|decoded"));
    assert_eq!(rows, expected);

    node.broker.run_with("produce t", b"\0\0\0\0\x63\xff").ok();
    assert!(
        node.get("search?topic=t&where=tip=1")
            .contains("1 of the keys and values could be searched only as bytes")
    );
    assert!(node.send_request("GET /api/search?topic=t&where=tip=1&export=csv", "").body().is_none());
}

#[test]
fn concurrent_searches_are_limited_and_an_incomplete_export_is_aborted() {
    let node = Node::with_partitions(1);
    // Enough data to overflow the socket buffers, so that an export stays open until the test reads it.
    let records = ("x".repeat(300_000) + "\n").repeat(70);
    node.broker.run_with("produce t", records.as_bytes()).ok();
    assert_eq!(node.search("count=500")["shown"].as_array().unwrap().len(), 28, "8 MiB of hits are kept");
    let export = || node.send_request("GET /api/search?topic=t&export=jsonl", "");
    let mut unread: Vec<_> = (0..4).map(|_| export()).collect();
    assert!(node.search("until=1")["error"].as_str().unwrap().contains("already runs 4 searches"));
    unread.truncate(2);
    let deadline = Instant::now() + Duration::from_secs(60);
    while node.search("until=1")["hits"] != 1 {
        assert!(Instant::now() < deadline, "a disconnected client must free its slot");
        std::thread::sleep(Duration::from_millis(20));
    }

    node.broker.run("topic trim t --before-offset 69 --execute").ok();
    assert!(unread.remove(0).body().is_none());
    assert_eq!(export().body().unwrap().lines().count(), 1);

    node.broker.run("topic delete t").ok();
    node.broker.run("topic create t").ok();
    node.broker.run_with("produce t", records.as_bytes()).ok();
    assert!(unread.remove(0).body().is_none(), "an export must not continue in a recreated topic");
}

#[test]
fn a_record_is_produced_with_its_topics_schema_or_resent_unchanged() {
    let node = Node::with_partitions(1);
    node.broker.run_with("schema register t-Order -", ORDER.as_bytes()).ok();
    let ambiguous = node.post("records", &json!({ "topic": "t", "value": "{}", "usual_schemas": true }));
    assert!(ambiguous["error"].as_str().unwrap().contains("t-Order"));
    node.broker.run_with("schema register t-value -", ORDER.as_bytes()).ok();
    let stored = |receipt: Value| {
        let offset = receipt["offset"].as_i64().unwrap_or_else(|| panic!("{receipt}"));
        let mut record: Value =
            node.get(&format!("record?topic=t&partition=0&offset={offset}")).parse().unwrap();
        record
            .as_object_mut()
            .unwrap()
            .retain(|name, _| name.starts_with("key") || name.starts_with("value") || name == "headers");
        record
    };
    let send = |mut sent: Value| {
        sent["topic"] = "t".into();
        node.post("records", &sent)
    };
    let headers = json!([{ "key": "z", "value_base64": "/w==" }, { "key": "z", "value": null }]);
    let binary = json!({ "key_base64": "/v8=", "value_base64": "/wA=", "headers": headers });
    node.load([binary.clone()]);
    let again = node.post("send-again?topic=t&partition=0&offset=0", &json!({}));
    assert_eq!(again["offset"], 1);
    assert_eq!(stored(again), binary);

    assert!(
        send(json!({ "key": "k", "vaule": "x" }))["error"]
            .as_str()
            .unwrap()
            .contains("missing field `value`")
    );
    let order =
        stored(send(json!({ "value": r#"{"item":"a","tip":1}"#, "headers": [["z", "1"], ["a", "2"]] })));
    assert_eq!(order["value"], "\0\0\0\0\u{1}\u{2}a\u{2}");
    assert_eq!(order["headers"], json!([{ "key": "z", "value": "1" }, { "key": "a", "value": "2" }]));
    assert!(
        send(json!({ "value": "{}" }))["error"].as_str().unwrap().contains("does not fit t-value version 1")
    );
    assert!(
        send(json!({ "value": "{}", "schema": "other" }))["error"]
            .as_str()
            .unwrap()
            .contains("subject other")
    );
    assert_eq!(stored(send(json!({ "value": "{}", "schema": "", "headers": { "a": "1" } })))["value"], "{}");
    assert_eq!(
        stored(send(json!({ "key": "k", "value": null }))),
        json!({ "key": "k", "value": null, "headers": [] })
    );

    let misplaced = node.post("records?value_format=long", &json!({ "topic": "t", "value": "5" }));
    assert!(misplaced["error"].as_str().unwrap().contains("body"));
    let without_schema = send(json!({ "value": "plain", "usual_schemas": false }));
    assert_eq!(stored(without_schema)["value"], "plain");

    node.broker.run_with("produce t --raw --value-format raw -z zstd", &b"x".repeat(2 << 20)).ok();
    assert_eq!(node.post("send-again?topic=t&partition=0&offset=6", &json!({}))["offset"], 7);
}
