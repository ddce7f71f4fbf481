//! Version 3: single records and streams of them.

use super::Fixture;
use crate::http::client::Reply;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

const PLAIN_JSON: &str = "application/json";
const BAD: &str = r#"{"value": {"type": "BINARY", "data": "not Base64!"}}"#;

fn record(n: usize) -> String {
    json!({ "value": { "type": "JSON", "data": n } }).to_string()
}

/// Starts a chunked request. An empty chunk ends it.
fn open(fixture: &Fixture, topic: &str, chunks: &[&str]) -> TcpStream {
    let path = fixture.v3_path(topic);
    let mut connection = fixture.http.connect();
    write!(connection, "POST {path} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
        .unwrap();
    send(&connection, chunks);
    connection
}

fn send(mut connection: &TcpStream, chunks: &[&str]) {
    let framed = String::from_iter(chunks.iter().map(|chunk| format!("{:x}\r\n{chunk}\r\n", chunk.len())));
    connection.write_all(framed.as_bytes()).unwrap();
}

fn fields(reply: &Reply, name: &str) -> Vec<Value> {
    reply.body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[name].take()).collect()
}

#[test]
fn a_delivery_report_describes_the_stored_record() {
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic("t", 2).unwrap();
    fixture.cluster.create_topic_with("stamped", 2, &[("message.timestamp.type", "LogAppendTime")]).unwrap();
    let time = "2026-01-01T00:00:00.250Z";
    let sent = json!({
        "partition_id": 1,
        "timestamp": time,
        "key": { "type": "STRING", "data": "rider" },
        "value": { "type": "BINARY", "data": "aGk=" },
    });
    let post = |path: &str| fixture.http.post(path, PLAIN_JSON, sent.to_string());
    let path = fixture.v3_path("t");
    let expected = json!({
        "error_code": 200,
        "cluster_id": path.split('/').nth(3),
        "topic_name": "t",
        "partition_id": 1,
        "offset": 0,
        "timestamp": time,
        "key": { "type": "STRING", "size": 5 },
        "value": { "type": "BINARY", "size": 2 },
    });
    assert_eq!(post(&path).ok(), expected);
    assert!(post(&fixture.v3_path("stamped")).ok()["timestamp"].as_str() > Some(time));
    assert_eq!(post("/v3/clusters/other/topics/t/records").status, 404);
    assert_eq!(fixture.stored("t", "%p %k %v"), ["1 rider hi"]);
}

#[test]
fn a_request_that_stores_nothing_does_not_get_200() {
    let fixture = Fixture::start(1, &[("auto.create.topics.enable", "false")]);
    fixture.cluster.create_topic("t", 1).unwrap();
    let good = record(0);
    for (topic, body, status) in [
        ("t", BAD, 400),
        ("t", &BAD.repeat(2), 400),
        ("t", &good[..9], 400),
        ("t", &format!("[{good}]"), 400),
        ("t", r#"{"partition_id": 1}"#, 404),
        ("t", " ", 422),
        ("absent", &good, 404),
    ] {
        assert_eq!(fixture.http.post(&fixture.v3_path(topic), PLAIN_JSON, body).status, status, "{body}");
        assert_eq!(
            Reply::read(&mut BufReader::new(open(&fixture, topic, &[body, ""]))).status,
            status,
            "{body}"
        );
    }
    let truncated = good.repeat(1500) + &good[..9];
    assert_eq!(fixture.http.post(&fixture.v3_path("t"), PLAIN_JSON, truncated).status, 400);
    assert!(fixture.stored("t", "%v").is_empty());
}

#[test]
fn a_stream_reports_each_record_before_the_next_is_sent() {
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic("t", 1).unwrap();
    let connection = open(&fixture, "t", &[BAD]);
    let mut reader = BufReader::new(&connection);
    let head = Reply::read_head(&mut reader).unwrap();
    assert_eq!(head.status, 200);
    let lines = BufReader::new(head.body_of(reader)).lines();
    let mut reports = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert_eq!(reports.next().unwrap()["error_code"], 400);
    for (sent, code) in [(&*record(1), 200), ("{not JSON}", 400), (&*record(2), 200)] {
        send(&connection, &[&sent[..4], &sent[4..]]);
        assert_eq!(reports.next().unwrap()["error_code"], code);
    }
    send(&connection, &["{", ""]);
    assert!(reports.next().unwrap()["message"].as_str().unwrap().starts_with("record 5: the body ends"));
    assert_eq!(reports.next(), None);
    assert_eq!(fixture.stored("t", "%v"), ["1", "2"]);
}

#[test]
fn a_long_body_keeps_its_order_for_a_client_that_reads_only_at_the_end() {
    const RECORDS: usize = 2500;
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic("t", 1).unwrap();
    let records = Vec::from_iter((0..2 * RECORDS).map(record));
    let whole = fixture.http.post(&fixture.v3_path("t"), PLAIN_JSON, records[..RECORDS].join("\n"));
    let chunks = Vec::from_iter(records[RECORDS..].iter().map(String::as_str).chain([""]));
    let chunked = Reply::read(&mut BufReader::new(open(&fixture, "t", &chunks)));
    assert_eq!(
        [fields(&whole, "offset"), fields(&chunked, "offset")].concat(),
        Vec::from_iter(0..2 * RECORDS)
    );
    assert_eq!(fixture.stored("t", "%v"), Vec::from_iter((0..2 * RECORDS).map(|n| n.to_string())));
}

#[test]
fn only_a_valid_record_creates_its_topic() {
    let fixture = Fixture::start(1, &[]);
    let post = |body: &str| fixture.http.post(&fixture.v3_path("new"), PLAIN_JSON, body);
    assert_eq!(post(BAD).status, 400);
    assert!(post(r#"{"value": {"data": 1}}"#).message().contains("need the type JSON"));
    assert_eq!(fixture.http.get("/topics/new").status, 404);
    assert_eq!(fields(&post(&format!("{BAD}{}", record(1))), "error_code"), [400, 200]);
}

#[test]
fn a_body_with_content_length_gets_its_response_after_all_records_complete() {
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic("t", 1).unwrap();
    let reply = fixture.http.post(&fixture.v3_path("t"), PLAIN_JSON, BAD.repeat(1200) + &record(1));
    assert_eq!((reply.status, reply.header("transfer-encoding")), (200, None));
    assert_eq!(fields(&reply, "error_code")[1199..], [400, 200]);
}

#[test]
fn a_client_that_reads_only_at_the_end_learns_where_its_stream_has_failed() {
    // Both the delivery reports and the rest of the request body overflow the socket buffers.
    const RECORDS: usize = 20_000;
    let topic = "t".repeat(200);
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic(&topic, 1).unwrap();
    let connection = open(&fixture, &topic, &[&"{}".repeat(RECORDS), "]", &"{}".repeat(16 << 20), ""]);
    let reply = Reply::read(&mut BufReader::new(connection));
    let (stored, last) = reply.body.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(stored.lines().count(), RECORDS);
    assert!(
        stored.lines().enumerate().all(|(offset, line)| line.contains(&format!(r#""offset":{offset},"#)))
    );
    assert!(last.contains("record 20001: expected `{`"), "{last}");
}
