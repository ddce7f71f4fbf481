//! Tests that a lookup finds a registered schema from an equivalent text that is written differently.

use super::*;
use highwater_core::coordinator::schemas::{StoredSchema, Subject};

const NUMBER: &str = "confluent:version";

impl Registry {
    /// Looks up the schema in `body` under the subject `s`, and returns the matching version number, or `None`
    /// if no version matches.
    fn found(&mut self, body: &Value) -> Option<i64> {
        let response = self.exchange("POST /subjects/s", body.to_string().as_bytes());
        assert!(matches!(response.status, 200 | 404), "{:?}", response.body);
        serde_json::from_slice::<Value>(&response.body).unwrap()["version"].as_i64()
    }
}

fn avro(schema: &Value) -> Value {
    json!({ "schema": schema.to_string() })
}

fn place(doc: &str) -> Value {
    json!({ "type": "record", "name": "Place", "doc": doc, "fields": [{ "name": "type", "type": "int" }] })
}

#[test]
fn a_referenced_type_may_be_written_out_wherever_it_stands() {
    let holders: [fn(Value) -> Value; 5] = [
        |inner| json!({ "type": "record", "name": "R", "fields": [{ "name": "a", "type": inner }, { "name": "b", "type": "Place" }] }),
        |inner| json!({ "type": "record", "name": "R", "doc": "\"type\":[\\", "fields": [{ "name": "a", "type": ["null", inner] }] }),
        |inner| json!(["null", inner]),
        |inner| json!({ "type": "array", "items": inner }),
        |inner| json!({ "type": "map", "values": inner }),
    ];
    for holder in holders {
        let mut registry = Registry::new();
        let docs = ["an \"odd\" ], text", "plain"];
        for (version, doc) in (1..).zip(docs) {
            registry.register("place", &avro(&place(doc)));
            registry.register("s", &with(rider("place", version), &avro(&holder(json!("Place")))));
        }
        let written_out = |doc| avro(&holder(place(doc)));
        assert_eq!(docs.map(|doc| registry.found(&written_out(doc))), [Some(1), Some(2)]);
        assert_eq!(docs.map(|doc| registry.register("s", &written_out(doc))), [(2, 1), (4, 2)]);
        assert_eq!(registry.found(&written_out("another")), None);
        registry.send("DELETE /subjects/s/versions/1", &Value::Null);
        assert_eq!(registry.found(&written_out(docs[0])), None);
        assert_eq!(registry.send("POST /subjects/s?deleted=true", &written_out(docs[0]))["version"], 1);
    }
}

#[test]
fn the_order_of_attributes_does_not_count_but_their_values_do() {
    let mut registry = Registry::new();
    let fixed = |rest: &str| json!({ "schema": format!(r#"{{"type":"fixed","name":"F","size":4,{rest}}}"#) });
    registry.register("s", &fixed(r#""x":1,"y":2,"aliases":["A","B"]"#));
    assert_eq!(registry.register("s", &fixed(r#""y":2,"x":1,"aliases":["B","A"]"#)), (1, 1));
    assert_eq!(registry.found(&fixed(r#""x":2,"y":1,"aliases":["A","B"]"#)), None);
}

#[test]
fn a_serializer_need_not_know_the_metadata_or_the_number() {
    for bare in [step(1), protobuf("message M {}"), json_schema(&json!({ "type": "string" }))] {
        let mut registry = Registry::new();
        let owned = with_property(bare.clone(), "owner", "ada");
        registry.register("s", &owned);
        assert_eq!(registry.found(&bare), Some(1));
        assert_eq!(registry.found(&with_property(bare.clone(), "owner", "bob")), None);
        let next = with(bare.clone(), &json!({ "version": -1 }));
        assert_eq!([(); 2].map(|()| registry.register("s", &next)), [(2, 2); 2]);
        assert_eq!((registry.found(&bare), registry.register("s", &bare)), (Some(2), (2, 2)));
        assert_eq!(registry.found(&owned), Some(1), "an exact match takes precedence");
        registry.send("DELETE /subjects/s/versions/1", &Value::Null);
        assert_eq!([&bare, &owned].map(|body| registry.found(body)), [Some(2); 2]);
        assert_eq!(registry.register("s", &bare), (2, 2));
    }
}

#[test]
fn a_number_finds_its_own_version_or_asks_for_a_new_one() {
    let mut registry = Registry::new();
    registry.register("s", &step(1));
    let second = with(step(1), &json!({ "version": 2 }));
    assert_eq!(registry.register("s", &second), (2, 2));
    assert_eq!(registry.refusal("POST /subjects/s/versions", &second).0, 42201);
    let numbered = |number| with_property(step(1), NUMBER, number);
    assert_eq!(["1", "2", "3"].map(|number| registry.found(&numbered(number))), [Some(1), Some(2), None]);
    assert_eq!(["0", "2", "0"].map(|number| registry.register("s", &numbered(number)).1), [3, 2, 4]);

    let is_repeatable = |body: Value| {
        Request::parse("POST", "/subjects/s/versions", body.to_string().into()).unwrap().is_repeatable()
    };
    assert_eq!([step(1), second, numbered("0")].map(is_repeatable), [true, false, false]);
}

#[test]
fn a_look_up_compares_only_the_versions_that_resemble_the_schema() {
    let mut registry = Registry::new();
    registry.register("place", &avro(&place("")));
    for number in 1..=200 {
        let fields = json!([{ "name": "home", "type": "Place", "doc": format!("take {number}") }]);
        registry.register("s", &with(rider("place", 1), &record("Rider", &fields)));
    }
    let text = registry.get("/subjects/s/versions/70?format=resolved")["schema"].as_str().unwrap().to_owned();
    let wanted = StoredSchema {
        kind: "AVRO".to_owned(),
        text,
        references: Vec::new(),
        metadata: None,
        rule_set: None,
        guid: [0; 16],
    };
    let alike = |registry: &Registry| {
        Vec::from_iter(registry.shard.durable().unwrap().alike(&Subject::parse("s"), &wanted))
    };
    assert_eq!(alike(&registry), [70]);
    registry.send("DELETE /subjects/s/versions/70", &Value::Null);
    registry.send("DELETE /subjects/s/versions/70?permanent=true", &Value::Null);
    assert!(alike(&registry).is_empty());
}

#[test]
fn the_normal_form_of_an_earlier_release_is_found() {
    let mut registry = Registry::new();
    let with_group =
        |fields: &str| protobuf(&format!("message M {{ oneof o {{ group G = 1 {{ {fields} }} }} }}"));
    registry.register("s", &with_group("optional int32 a = 2; optional int32 b = 3;"));
    let unsorted = with_group("optional int32 b = 3; optional int32 a = 2;");
    for route in ["s", "s/versions"] {
        assert_eq!(registry.send(&format!("POST /subjects/{route}?normalize=true"), &unsorted)["id"], 1);
    }
}
