//! Writing and reading with the registry of a real node.

use super::next_record;
use crate::broker::harness::{Broker, Serve};
use crate::http::client::{AVRO, BINARY, Http, Reply, V2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// A user's clients. All records go to the topic `t`.
struct User {
    records: Http,
    registry: Http,
}

fn serve() -> Serve {
    Serve::ephemeral().args(["--http", "127.0.0.1:0", "--schemas", "127.0.0.1:0"])
}

fn position(more_fields: &str) -> String {
    format!(
        r#"{{"type":"record","name":"x.Position","fields":[{{"name":"rider","type":"int"}}{more_fields}]}}"#
    )
}

impl User {
    fn of(broker: &Broker) -> Self {
        Self {
            records: Http::at(broker.ready_value("http").unwrap()),
            registry: Http::at(broker.ready_value("schemas").unwrap()),
        }
    }

    fn named(broker: &Broker, name: &str) -> Self {
        let Self { records, registry } = Self::of(broker);
        Self { records: records.basic(name, "pw"), registry: registry.basic(name, "pw") }
    }

    fn register(&self, subject: &str, body: &Value) -> Value {
        self.registry
            .post(&format!("/subjects/{subject}/versions"), "application/json", body.to_string())
            .ok()["id"]
            .take()
    }

    fn v2(&self, media: &str, body: &Value) -> Reply {
        self.records.post("/topics/t", media, body.to_string())
    }

    fn v3(&self, value: &Value) -> Reply {
        let clusters = self.records.get("/v3/clusters").ok();
        let path =
            format!("/v3/clusters/{}/topics/t/records", clusters["data"][0]["cluster_id"].as_str().unwrap());
        self.records.post(&path, "application/json", json!({ "value": value }).to_string())
    }

    fn read(&self, query: &str) -> Value {
        next_record(&mut self.records.events(&format!("/topics/t/events?{query}")))
    }
}

#[test]
fn each_schema_type_round_trips_in_the_serializer_wire_format() {
    let broker = serve().start();
    let user = User::of(&broker);
    user.registry.request("PUT", "/config", Some(("application/json", br#"{"compatibility":"NONE"}"#))).ok();
    let kinds: [(&str, &str, &[u8]); 3] = [
        ("avro", &position(""), b"\0\0\0\0\x01\x0e"),
        ("protobuf", r#"syntax = "proto3"; message P { int32 rider = 1; }"#, b"\0\0\0\0\x02\0\x08\x07"),
        ("jsonschema", r#"{"required":["rider"]}"#, b"\0\0\0\0\x03{\"rider\":7}"),
    ];
    for (format, schema, bytes) in kinds {
        let body = json!({"value_schema": schema, "records": [{"value": {"rider": 7}}, {"value": null}]});
        let written = user.v2(&format!("application/vnd.kafka.{format}.v2+json"), &body).ok();
        let offset = written["offsets"][0]["offset"].as_i64().unwrap();
        assert_eq!(user.read(&format!("from={offset}&format=binary"))["value"], STANDARD.encode(bytes));
        let record = user.read(&format!("from={offset}"));
        assert_eq!(record["value"], json!({"rider": 7}));
        assert_eq!(record["value_schema_id"], written["value_schema_id"]);
        assert_eq!(user.read(&format!("from={}&format=binary", offset + 1))["value"], Value::Null);
    }
}

#[test]
fn version_3_supports_every_way_to_select_a_schema() {
    let broker = serve().start();
    let user = User::of(&broker);
    let check = |mut value: Value, subject: &str, version: i32| {
        value["data"] = json!({"rider": 7});
        let used = user.v3(&value).ok()["value"].take();
        assert_eq!(
            [&used["subject"], &used["schema_version"]],
            [&json!(subject), &json!(version)],
            "{value}"
        );
    };
    check(json!({"type": "AVRO", "schema": position("")}), "t-value", 1);
    check(json!({}), "t-value", 1);
    user.register("t-value", &json!({"schema": position(r#",{"name":"speed","type":"int","default":0}"#)}));
    check(json!({}), "t-value", 2);
    check(json!({"schema_version": 1}), "t-value", 1);
    check(json!({"schema_id": 1}), "t-value", 1);
    check(json!({"type": "AVRO", "schema": position("")}), "t-value", 1);
    check(json!({"type": "AVRO", "schema": position(""), "subject": "a/b?c ü"}), "a/b?c ü", 1);
    for (strategy, subject) in [("RECORD_NAME", "x.Position"), ("TOPIC_RECORD_NAME", "t-x.Position")] {
        check(json!({"type": "AVRO", "schema": position(""), "subject_name_strategy": strategy}), subject, 1);
        check(json!({"schema_id": 1, "subject_name_strategy": strategy}), subject, 1);
    }
    user.registry.request("PUT", "/config/short", Some(("application/json", br#"{"alias":"t-value"}"#))).ok();
    check(json!({"schema_id": 2, "subject": "short"}), "t-value", 2);

    for mut wrong in [
        json!({"schema_id": 1, "schema_version": 1}),
        json!({"schema": "\"int\""}),
        json!({"subject_name_strategy": "RECORD_NAME"}),
    ] {
        wrong["data"] = json!(1);
        assert_eq!(user.v3(&wrong).status, 400, "{wrong}");
    }
}

#[test]
fn a_refused_request_leaves_neither_records_nor_a_schema() {
    let broker = serve().start();
    broker.command("topic create t");
    let user = User::of(&broker);
    let mismatch = user.v2(AVRO, &json!({"value_schema": position(""), "records": [{"value": {"rider": 7}}, {"value": {"rider": "x"}}]}));
    assert_eq!(mismatch.refusal(), (422, 42203));
    assert!(
        mismatch.message().contains("records[1].value") && mismatch.message().contains("rider"),
        "{}",
        mismatch.body
    );
    assert_eq!(user.registry.get("/subjects").ok(), json!([]));

    let foreign = user.register("other-value", &json!({"schema": "\"long\""}));
    user.register("t-value", &json!({"schema": "\"double\""}));
    let rule = json!({"name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD"});
    let encrypted =
        user.register("t-value", &json!({"schema": "\"double\"", "ruleSet": {"domainRules": [rule]}}));
    let rule = json!({"name": "positive", "kind": "CONDITION", "type": "CEL", "mode": "WRITE"});
    let conditional =
        user.register("t-value", &json!({"schema": "\"double\"", "ruleSet": {"domainRules": [rule]}}));
    for (field, schema, code) in [
        ("value_schema", json!("{"), 42205),
        ("value_schema", json!("\"int\""), 42207),
        ("value_schema_id", json!(99), 42207),
        ("value_schema_id", foreign, 42207),
        ("value_schema_id", encrypted, 42207),
        ("value_schema_id", conditional, 42207),
        ("value_schema", Value::Null, 42202),
    ] {
        assert_eq!(
            user.v2(AVRO, &json!({field: schema, "records": [{"value": 1}]})).refusal(),
            (422, code),
            "{schema}"
        );
    }
    assert_eq!(user.records.get("/topics/t/partitions/0/offsets").ok()["end_offset"], 0);
}

#[test]
fn streams_and_instances_return_the_lossless_json_that_was_written() {
    let broker = serve().start();
    let user = User::of(&broker);
    let price = r#"{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}"#;
    let schema = position(&format!(r#",{{"name":"id","type":"long"}},{{"name":"price","type":{price}}}"#));
    let value = json!({"rider": 7, "id": "1795375800123456789", "price": "12345678901234567890.10"});
    let body = json!({"value_schema": schema, "records": [{"value": value}]});
    assert_eq!(user.v2(AVRO, &body).refusal(), (422, 42203));
    user.records.post("/topics/t?avro_json=readable", AVRO, body.to_string()).ok();
    assert_eq!(user.read("from=0&value_format=schema")["value"], value);
    assert_eq!(user.read("from=0")["value"]["id"], 1_795_375_800_123_456_789_i64);
    let standard = user.read("from=0&value_format=schema&avro_json=standard")["value"].take();
    assert_ne!(standard["price"], value["price"]);
    user.v3(&json!({"data": standard})).ok();
    assert_eq!(user.read("from=1&value_format=schema")["value"], value);

    let settings = json!({"name": "i", "value.format": "schema", "auto.offset.reset": "earliest"});
    user.records.post("/consumers/g", V2, settings.to_string()).ok();
    let assignment = r#"{"partitions": [{"topic": "t", "partition": 0}]}"#;
    assert_eq!(user.records.post("/consumers/g/instances/i/assignments", V2, assignment).status, 204);
    assert_eq!(user.records.get("/consumers/g/instances/i/records?timeout=20000").ok()[0]["value"], value);
}

#[test]
fn auto_marks_the_schema_of_another_topic_as_a_guess() {
    let broker = serve().start();
    let user = User::of(&broker);
    let schema = json!({"schema": position(r#",{"name":"a","type":"int"},{"name":"b","type":"int"}"#)});
    for subject in ["other-value", "t-x.Position"] {
        assert_eq!(user.register(subject, &schema), 1);
    }
    // As a long, this number starts like the schema id 1.
    user.v3(&json!({"type": "LONG", "data": "16909320"})).ok();
    let bytes = user.read("from=0&format=binary")["value"].take();
    user.v2(BINARY, &json!({"records": [{"key": bytes, "value": bytes}]})).ok();

    let guessed = user.read("from=1");
    assert_eq!(guessed["key"], guessed["value"]);
    assert_eq!([&guessed["key_guess"], &guessed["value_guess"]], [&json!("schema"), &Value::Null]);
    let named = user.read("from=0&key_format=long&key=16909320");
    assert_eq!([&named["key"], &named["value"]], [&json!("16909320"), &guessed["value"]]);
    for invalid in ["key_format=long&key=x", "value_format=xml", "avro_json=plain"] {
        assert_eq!(user.records.get(&format!("/topics/t/events?{invalid}")).status, 400, "{invalid}");
    }
}

#[test]
fn no_record_gets_the_id_of_a_deleted_schema() {
    let broker = serve().start();
    let user = User::of(&broker);
    let write =
        |field: &str, schema: &Value| user.v2(AVRO, &json!({field: schema, "records": [{"value": 1}]}));
    let old = write("value_schema", &json!("\"int\"")).ok()["value_schema_id"].take();
    write("value_schema_id", &old).ok();
    for path in ["/subjects/t-value", "/subjects/t-value?permanent=true"] {
        user.registry.delete(path).ok();
        assert_eq!(write("value_schema_id", &old).refusal(), (422, 42207));
    }
    let new = write("value_schema", &json!("\"int\"")).ok()["value_schema_id"].take();
    user.registry.get(&format!("/schemas/ids/{new}")).ok();
}

#[test]
fn references_are_followed_in_their_context_and_bad_records_block_no_reader() {
    let broker = serve().start();
    let user = User::of(&broker);
    let uses = |name: &str, subject: &str| json!([{"name": name, "subject": subject, "version": 1}]);
    user.register(":.eu:city", &json!({"schema": r#"{"type":"enum","name":"x.City","symbols":["Pune"]}"#}));
    user.register(":.eu:position", &json!({"schema": position(r#",{"name":"city","type":"x.City"}"#), "references": uses("x.City", "city")}));
    let id = user.register(":.eu:t-value", &json!({"schema": r#"{"type":"array","items":"x.Position"}"#, "references": uses("x.Position", "position")}));
    let bad = [b"\0\0\0\0\x63\x02", b"\0\0\0\0\x03\x02"].map(|bytes| STANDARD.encode(bytes));
    user.v2(BINARY, &json!({"records": [{"value": bad[0]}, {"value": bad[1]}]})).ok();
    let trip = json!([{"rider": 7, "city": "Pune"}]);
    user.v2(AVRO, &json!({"value_schema_id": id, "records": [{"value": trip}]})).ok();

    let mut events = user.records.events("/topics/t/events?from=earliest");
    for (bytes, reason) in bad.iter().zip(["Schema 99 not found", "do not fit schema 3"]) {
        let record = next_record(&mut events);
        assert_eq!([&record["value"], &record["value_encoding"]], [&json!(bytes), &json!("base64")]);
        assert!(record["value_error"].as_str().unwrap().contains(reason), "{record}");
    }
    assert_eq!(next_record(&mut events)["value"], trip);
}

#[test]
fn a_cached_schema_requires_read_permission_on_its_subject() {
    let broker = serve()
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms=PLAIN")
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config=M required user_root=pw user_ada=pw;")
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:root")
        .start();
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=root -X sasl.password=pw";
    broker.command(&format!("acl allow -u ada -o all --topic t {login}"));
    let [root, ada] = ["root", "ada"].map(|name| User::named(&broker, name));
    let id = root.register("secret", &json!({"schema": position("")}));
    let value = json!({"subject": "secret", "schema_id": id, "data": {"rider": 7}});
    root.v3(&value).ok();
    assert_eq!(ada.v3(&value).status, 403);
    ada.v3(&json!({"type": "AVRO", "schema": "\"int\"", "data": 1})).ok();
    broker.wait_for_log("POST /subjects/t-value/versions");
    let is_audit_of_ada =
        |line: &str| ["/subjects/t-value", "User:ada", "via=\"HTTP\""].iter().all(|part| line.contains(part));
    assert!(broker.log().lines().any(is_audit_of_ada), "{}", broker.log());
    for _ in 0..2 {
        assert_eq!(root.read("from=earliest")["value"], json!({"rider": 7}));
        let hidden = ada.read("from=earliest");
        assert_eq!(hidden["value_encoding"], "base64");
        assert!(!hidden.to_string().contains("secret"), "{hidden}");
    }
}

#[test]
fn a_topic_with_a_subject_takes_plain_data_only_as_binary() {
    let broker = serve().start();
    let user = User::of(&broker);
    user.register("t-value", &json!({ "schema": position("") }));
    let v2 = |record: Value| user.v2("application/json", &json!({ "records": [{ "value": null }, record] }));
    assert_eq!(v2(json!({ "value": { "rider": 7 } })).refusal(), (422, 42202));
    for kind in ["JSON", "STRING"] {
        assert_eq!(user.v3(&json!({ "type": kind, "data": "7" })).refusal(), (422, 42202));
    }
    assert_eq!(user.v3(&json!({ "type": "BINARY", "data": "e30=" })).ok()["offset"], 0);
    v2(json!({ "key": "k", "value": null })).ok();
}
