//! A single instance: polls, seeks and errors.

use super::*;
use std::io::{Read, Write};
use std::net::Shutdown;

const LONG_TIMEOUT: &str = "timeout=20000";

#[test]
fn the_first_poll_returns_records_and_small_polls_rotate_through_partitions() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 10..14);
    write(&http, "t", 1, 20..24);
    let reader = Instance::subscriber(
        &http,
        &json!({"name": "a b/ü", "auto.commit.enable": "false", "max.poll.records": 3}),
    );
    assert_eq!(reader.poll("timeout=20000&max_bytes=1"), [10]);
    assert_eq!(reader.poll("timeout=20000&max_bytes=5"), [20, 21]);
    assert_eq!(reader.poll(LONG_TIMEOUT), [11, 12, 13]);
    reader.post_ok("offsets", &json!({}));
    assert_eq!([reader.committed(0), reader.committed(1)], [Some(4), Some(2)]);

    let done =
        json!({"offsets": [{"topic": "t", "partition": "0", "offset": 1, "metadata": "note", "value": 11}]});
    reader.post_ok("offsets", &done);
    assert_eq!(
        reader.get("offsets").ok()["offsets"][0],
        json!({"topic": "t", "partition": 0, "offset": 2, "metadata": "note"})
    );
}

#[test]
fn positions_are_set_by_offset_time_and_end() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let reader = Instance::create(&http, &json!({"auto.offset.reset": "none"}));
    reader.post_ok("assignments", &partitions(&[0]));
    until("the refusal", || {
        let reply = reader.get("records");
        // A poll that times out before the offset lookup ends is empty. `refusal` panics if it has records.
        let is_empty = reply.status == 200 && reply.json() == json!([]);
        !is_empty && reply.refusal() == (409, 40903)
    });
    reader.post_ok("positions", &offset(0, 1));
    assert_eq!(reader.read(2), [1, 2]);
    reader.post_ok("positions", &offset(0, 99));
    assert!(reader.get("records?timeout=20000").message().contains("outside of partition 0"));
    reader.post_ok("positions/beginning", &partitions(&[]));
    assert_eq!(reader.read(3), [0, 1, 2]);

    let time = |text: &str| json!({"timestamps": [{"topic": "t", "partition": 0, "timestamp": text}]});
    reader.post_ok("positions", &time("2001-01-01T00:00:00Z"));
    assert_eq!(reader.read(3), [0, 1, 2]);
    for (route, body) in [("positions", time("2200-01-01T00:00:00Z")), ("positions/end", partitions(&[0]))] {
        reader.post_ok("positions", &offset(0, 0));
        reader.post_ok(route, &body);
        write(&http, "t", 0, 7..8);
        assert_eq!(reader.read(1), [7]);
    }
}

#[test]
fn a_committed_offset_outside_of_the_log_is_reset_and_logged() {
    let (broker, http) = start(&serve());
    write(&http, "t", 0, 0..2);
    Instance::create(&http, &json!({})).post_ok("offsets", &offset(0, 99));
    assert_eq!(Instance::subscriber(&http, &json!({})).poll(LONG_TIMEOUT), [0, 1]);
    broker.wait_for_log("auto.offset.reset moves it to offset 0");
}

#[test]
fn latest_means_the_time_of_the_subscription_also_for_later_topics() {
    let (broker, http) = start(&serve());
    write(&http, "t", 0, 0..1);
    let reader = Instance::create(&http, &json!({"auto.offset.reset": "latest"}));
    reader.post_ok("subscription", &json!({"topic_pattern": "[t_].*"}));
    assert_eq!(reader.committed(0), Some(1), "a successor begins here, too");
    write(&http, "t", 0, 1..2);
    broker.command("topic create t2");
    write(&http, "t2", 0, 2..3);
    assert_eq!(reader.read(2), [1, 2]);
    assert_eq!(reader.get("subscription").ok(), json!({"topics": ["t", "t2"]}));

    broker.command("topic delete t2");
    broker.command("topic create t2");
    write(&http, "t2", 0, 3..5);
    let first = json!({"offsets": [{"topic": "t2", "partition": 0, "offset": 0}]});
    assert!(reader.post("offsets", &first).message().contains("created again"));
    assert_eq!(reader.read(2), [3, 4]);
    reader.post_ok("offsets", &first);
}

#[test]
fn a_poll_whose_client_disconnects_loses_no_record() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    let reader = Instance::subscriber(&http, &json!({"fetch.min.bytes": 1000}));
    let mut stream = http.connect();
    write!(stream, "GET {}/records?timeout=60000 HTTP/1.1\r\nHost: localhost\r\n\r\n", reader.path).unwrap();
    // The poll commits its start position, reads the records, and then waits for more.
    let observer = Instance::create(&http, &json!({}));
    until("the poll", || observer.committed(0) == Some(0));
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap_or(0), 0);
    assert_eq!(reader.read(3), [0, 1, 2]);
}

#[test]
fn huge_responses_are_sent_one_at_a_time_and_count_only_if_complete() {
    let (_broker, http) = start(&serve().set("message.max.bytes=10000000"));
    // In Base64, this record overflows the buffers of both sockets.
    http.post(
        "/topics/t/partitions/0",
        JSON,
        format!(r#"{{"records": [{{"value": "{}"}}]}}"#, "x".repeat(8 << 20)),
    )
    .ok();
    let reader = Instance::subscriber(&http, &json!({"format": "binary"}));
    let mut stream = http.connect();
    write!(stream, "GET {}/records?{LONG_TIMEOUT} HTTP/1.1\r\nHost: localhost\r\n\r\n", reader.path).unwrap();
    stream.read_exact(&mut [0; 1000]).unwrap();
    let other = Instance::create(&http, &json!({"auto.commit.enable": false}));
    other.post_ok("assignments", &partitions(&[0]));
    until("the refusal", || other.get("records?timeout=1").body.contains("busy with another such record"));
    drop(stream);
    assert!(reader.get(&format!("records?{LONG_TIMEOUT}")).body.len() > 8 << 20);
    assert_eq!(reader.committed(0), Some(0));
    assert!(reader.poll("timeout=1").is_empty());
    assert_eq!(reader.committed(0), Some(1));
}

#[test]
fn invalid_requests_report_the_error_location_and_change_nothing() {
    let (_broker, http) = start(&serve().set("highwater.http.max.consumers=1"));
    let check = |reply: Reply, code: i64, part: &str| {
        assert!(reply.refusal().1 == code && reply.message().contains(part), "{code} {part}: {}", reply.body);
    };
    let reader = Instance::create(&http, &json!({"name": "a"}));
    for (body, code, part) in [
        (r#"{"name": "a"}"#, 40902, "already exists"),
        (r#"{"name": ".."}"#, 42204, "name"),
        (r#"{"format": "xml"}"#, 42204, "format must be"),
        (r#"{"auto.commit": false}"#, 422, "auto.commit.enable"),
        (r#"{"auto.commit.enable": false, "enable.auto.commit": true}"#, 42204, "values differ"),
        (r#"{"id": "a", "auto.commit.enable": false, "enable.auto.commit": "false"}"#, 40902, "exists"),
        (r#"{"name": "#, 400, "column 9"),
        ("", 50003, "highwater.http.max.consumers"),
    ] {
        check(http.post("/consumers/g", V2, body), code, part);
    }
    check(reader.get("records"), 40903, "/subscription");
    check(reader.post("positions/end", &partitions(&[])), 40903, "has no partitions");
    check(reader.post("subscription", &json!({"topic_pattern": "("})), 422, "topic_pattern");
    reader.post_ok("assignments", &partitions(&[0]));
    for (route, body, code, part) in [
        ("subscription", json!({"topics": ["t"]}), 40903, "DELETE"),
        ("subscription", json!({"topics": ["t", "a b"]}), 422, "topics[1]"),
        ("assignments", partitions(&[1, 2]), 40402, "no partition 2"),
        ("positions", offset(1, 0), 40903, "does not read partition 1"),
        ("offsets", offset(0, i64::MAX), 422, "offsets[0].offset"),
        ("offsets", json!({"ofsets": []}), 422, "ofsets"),
    ] {
        check(reader.post(route, &body), code, part);
    }
    assert_eq!(reader.get("assignments").ok(), partitions(&[0]));
    assert_eq!(reader.committed(0), None);
    reader.delete();
    check(reader.get("records"), 40403, "Create it again");
    Instance::create(&http, &json!({"name": "a"}));
}

#[test]
fn a_seek_is_committed_automatically_only_within_the_log() {
    let (_broker, http) = start(&serve());
    write(&http, "t", 0, 0..3);
    for target in [3, 4] {
        let reader = Instance::subscriber(&http, &json!({}));
        reader.post_ok("positions", &offset(0, target));
        reader.delete();
        assert_eq!(Instance::create(&http, &json!({})).committed(0), Some(3));
    }
}
