//! Version 2 produce requests, and the metadata routes.

use super::Fixture;
use crate::cluster::harness::TEST_TIMEOUT;
use crate::http::client::{AVRO, Http};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Instant;

#[test]
fn each_record_is_at_its_acknowledged_offset_when_callers_share_batches() {
    let fixture = Fixture::start(1, &[]);
    fixture
        .cluster
        .create_topic_with("t", 3, &[("max.message.bytes", "2000"), ("compression.type", "lz4")])
        .unwrap();
    let write =
        |caller: usize| {
            let records = (0..800).map(|n| json!({ "key": n % 7, "value": [caller, n] }));
            let response = fixture.post("t", records.collect()).ok();
            let positions = response["offsets"].as_array().unwrap().iter().enumerate();
            Vec::from_iter(positions.map(|(n, position)| {
                format!("{} {} [{caller},{n}]", position["partition"], position["offset"])
            }))
        };
    let acknowledged = std::thread::scope(|scope| {
        [0, 1, 2]
            .map(|caller| scope.spawn(move || write(caller)))
            .map(|thread| thread.join().unwrap())
            .concat()
    });
    assert_eq!(acknowledged.len(), 2400);
    assert_eq!(BTreeSet::from_iter(fixture.stored("t", "%p %o %v")), BTreeSet::from_iter(acknowledged));
}

#[test]
fn a_request_with_an_invalid_record_stores_nothing_in_any_partition() {
    let fixture = Fixture::start(1, &[]);
    let settings = [
        ("max.message.bytes", "1000"),
        ("cleanup.policy", "compact"),
        ("message.timestamp.before.max.ms", "600000"),
    ];
    fixture.cluster.create_topic_with("t", 2, &settings).unwrap();
    for (bad, refusal, expected_text) in [
        (json!({ "partition": 1, "key": 1, "value": "x".repeat(928) }), (413, 413), "takes 1001 bytes"),
        (json!({ "partition": 1, "value": 1 }), (422, 422), "needs a key"),
        (
            json!({ "partition": 1, "key": 1, "timestamp": "2001-01-01T00:00:00Z" }),
            (422, 422),
            "before.max.ms",
        ),
        (
            json!({ "partition": 1, "key": 1, "timestamp": "2999-01-01T00:00:00Z" }),
            (422, 422),
            "after.max.ms",
        ),
        (json!({ "partition": 2, "key": 1 }), (404, 40402), "from 0 to 1"),
        (json!({ "partition": -1, "key": 1 }), (404, 40402), "from 0 to 1"),
    ] {
        let reply = fixture.post("t", json!([{ "partition": 0, "key": 0, "value": 0 }, bad]));
        assert_eq!(reply.refusal(), refusal);
        assert!(
            reply.message().starts_with("records[1]: ") && reply.message().contains(expected_text),
            "{reply:?}"
        );
    }
    let with_schema = r#"{"value_schema": "\"int\"", "records": [{"key": 0, "value": 0}]}"#;
    assert_eq!(fixture.http.post("/topics/t", "application/json", with_schema).status, 415);

    fixture.post("t", json!([{ "key": 1, "value": "x".repeat(927) }])).ok();
    assert_eq!(fixture.stored("t", "%k"), ["1"]);
}

#[test]
fn an_altered_or_recreated_topic_takes_effect_immediately() {
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic_with("t", 1, &[("max.message.bytes", "200")]).unwrap();
    let large = || fixture.post("t", json!([{ "value": "x".repeat(300) }]));
    assert_eq!(large().status, 413);
    fixture.cli(&["config", "set", "max.message.bytes=1000", "--topic", "t"]);
    large().ok();

    fixture.cli(&["topic", "delete", "t"]);
    fixture.cluster.create_topic("t", 2).unwrap();
    fixture.post("t/partitions/1", json!([{ "value": 1 }, { "value": 0, "partition": 0 }])).ok();
    assert_eq!(
        BTreeSet::from_iter(fixture.stored("t", "%p %o %v")),
        ["0 0 0", "1 0 1"].map(String::from).into()
    );
}

#[test]
fn an_offline_partition_returns_503_with_the_other_offsets_and_recovers() {
    let fixture = Fixture::start(3, &[("highwater.http.request.timeout.ms", "1000")]);
    fixture.cli(&["topic", "create", "t", "-p", "3", "-r", "1", "-c", "min.insync.replicas=1"]);
    let post_until_stored = |count: usize| {
        let started = Instant::now();
        loop {
            let reply =
                fixture.post("t", (0..3).map(|partition| json!({ "partition": partition })).collect());
            if (0..3).filter(|index| reply.json()["offsets"][index]["offset"].is_number()).count() == count {
                return reply;
            }
            assert!(started.elapsed() < TEST_TIMEOUT, "{reply:?}");
        }
    };
    post_until_stored(3).ok();
    let dead = (0..3).find(|partition| fixture.cluster.leader("t", *partition).unwrap() == 3).unwrap();
    fixture.cluster.kill(3).unwrap();
    let reply = post_until_stored(2);
    assert_eq!(reply.refusal(), (503, 50003));
    assert!(reply.message().starts_with(&format!("partition {dead} of topic t: ")), "{reply:?}");
    let in_version_3 = r#"{"partition_id": 0} {"partition_id": 1} {"partition_id": 2}"#;
    assert_eq!(fixture.http.post(&fixture.v3_path("t"), "application/json", in_version_3).status, 503);
    assert_eq!(fixture.http.get(&format!("/topics/t/partitions/{dead}/offsets")).status, 503);

    fixture.cluster.restart(3).unwrap();
    post_until_stored(3).ok();
}

#[test]
fn topics_are_described_in_confluents_form() {
    let fixture = Fixture::start(1, &[]);
    fixture.cluster.create_topic_with("t", 1, &[("retention.ms", "7200000")]).unwrap();
    fixture.post("t", json!([{ "value": 1 }, { "value": 2 }])).ok();
    let get = |path: &str| -> Value { fixture.http.get(path).ok() };
    let partition = json!({ "partition": 0, "leader": 1, "replicas": [{ "broker": 1, "leader": true, "in_sync": true }] });
    assert_eq!(get("/topics"), json!(["t"]));
    assert_eq!(get("/topics/t")["configs"]["retention.ms"], "7200000");
    assert_eq!(get("/topics/t")["partitions"], json!([partition]));
    assert_eq!(get("/topics/t/partitions"), json!([partition]));
    assert_eq!(get("/topics/t/partitions/0"), partition);
    assert_eq!(get("/topics/t/partitions/0/offsets"), json!({ "beginning_offset": 0, "end_offset": 2 }));
    assert_eq!(get("/brokers"), json!({ "brokers": [1] }));

    let listed = &get("/kafka/v3/clusters")["data"][0];
    let link = listed["metadata"]["self"].as_str().unwrap();
    assert_eq!(get(link.strip_prefix(fixture.cluster.rest_proxy()).unwrap()), *listed);
    for (path, code) in
        [("/topics/u", 40401), ("/topics/t/partitions/1/offsets", 40402), ("/v3/clusters/other", 404)]
    {
        assert_eq!(fixture.http.get(path).refusal(), (404, code));
    }
}

#[test]
fn an_incompatible_value_schema_registers_no_key_schema() {
    let fixture = Fixture::start(1, &[]);
    let post = |body: Value| fixture.http.post("/topics/t", AVRO, body.to_string());
    post(json!({ "value_schema": "\"int\"", "records": [{ "value": 1 }] })).ok();
    let both = json!({ "key_schema": "\"int\"", "value_schema": "\"string\"", "records": [{ "key": 1, "value": "a" }] });
    assert_eq!(post(both).status, 422);
    assert_eq!(Http::at(fixture.cluster.schema_registry()).get("/subjects").ok(), json!(["t-value"]));
}
