//! Tests that a lookup finds a registered schema from an equivalent text that is written differently.

use super::*;
use highwater_core::coordinator::schemas::{StoredSchema, Subject};

const VERSION_PROPERTY: &str = "confluent:version";

impl TestRegistry {
    /// Looks up the schema in `body` under the subject `s`, and returns the matching version number, or `None`
    /// if no version matches.
    fn find_version(&mut self, body: &Value) -> Option<i64> {
        let response = self.exchange("POST /subjects/s", body.to_string().as_bytes());
        assert!(matches!(response.status, 200 | 404), "{:?}", response.body);
        serde_json::from_slice::<Value>(&response.body).unwrap()["version"].as_i64()
    }
}

fn avro(schema: &Value) -> Value {
    json!({ "schema": schema.to_string() })
}

fn place_schema(doc: &str) -> Value {
    json!({ "type": "record", "name": "Place", "doc": doc, "fields": [{ "name": "type", "type": "int" }] })
}

#[test]
fn a_referenced_type_may_be_inlined_at_any_position() {
    let wrappers: [fn(Value) -> Value; 5] = [
        |inner| json!({ "type": "record", "name": "R", "fields": [{ "name": "a", "type": inner }, { "name": "b", "type": "Place" }] }),
        |inner| json!({ "type": "record", "name": "R", "doc": "\"type\":[\\", "fields": [{ "name": "a", "type": ["null", inner] }] }),
        |inner| json!(["null", inner]),
        |inner| json!({ "type": "array", "items": inner }),
        |inner| json!({ "type": "map", "values": inner }),
    ];
    for wrapper in wrappers {
        let mut registry = TestRegistry::new();
        let docs = ["an \"odd\" ], text", "plain"];
        for (version, doc) in (1..).zip(docs) {
            registry.register("place", &avro(&place_schema(doc)));
            registry
                .register("s", &with_fields(rider_record("place", version), &avro(&wrapper(json!("Place")))));
        }
        let inlined = |doc| avro(&wrapper(place_schema(doc)));
        assert_eq!(docs.map(|doc| registry.find_version(&inlined(doc))), [Some(1), Some(2)]);
        assert_eq!(docs.map(|doc| registry.register("s", &inlined(doc))), [(2, 1), (4, 2)]);
        assert_eq!(registry.find_version(&inlined("another")), None);
        registry.send("DELETE /subjects/s/versions/1", &Value::Null);
        assert_eq!(registry.find_version(&inlined(docs[0])), None);
        assert_eq!(registry.send("POST /subjects/s?deleted=true", &inlined(docs[0]))["version"], 1);
    }
}

#[test]
fn lookup_ignores_attribute_order_but_not_attribute_values() {
    let mut registry = TestRegistry::new();
    let fixed = |rest: &str| json!({ "schema": format!(r#"{{"type":"fixed","name":"F","size":4,{rest}}}"#) });
    registry.register("s", &fixed(r#""x":1,"y":2,"aliases":["A","B"]"#));
    assert_eq!(registry.register("s", &fixed(r#""y":2,"x":1,"aliases":["B","A"]"#)), (1, 1));
    assert_eq!(registry.find_version(&fixed(r#""x":2,"y":1,"aliases":["A","B"]"#)), None);
}

#[test]
fn lookup_succeeds_without_metadata_or_version_number() {
    for bare in [evolving_record(1), protobuf("message M {}"), json_schema(&json!({ "type": "string" }))] {
        let mut registry = TestRegistry::new();
        let owned = with_property(bare.clone(), "owner", "ada");
        registry.register("s", &owned);
        assert_eq!(registry.find_version(&bare), Some(1));
        assert_eq!(registry.find_version(&with_property(bare.clone(), "owner", "bob")), None);
        let next = with_fields(bare.clone(), &json!({ "version": -1 }));
        assert_eq!([(); 2].map(|()| registry.register("s", &next)), [(2, 2); 2]);
        assert_eq!((registry.find_version(&bare), registry.register("s", &bare)), (Some(2), (2, 2)));
        assert_eq!(registry.find_version(&owned), Some(1), "an exact match takes precedence");
        registry.send("DELETE /subjects/s/versions/1", &Value::Null);
        assert_eq!([&bare, &owned].map(|body| registry.find_version(body)), [Some(2); 2]);
        assert_eq!(registry.register("s", &bare), (2, 2));
    }
}

#[test]
fn a_version_property_finds_that_version_or_requests_a_new_one() {
    let mut registry = TestRegistry::new();
    registry.register("s", &evolving_record(1));
    let second = with_fields(evolving_record(1), &json!({ "version": 2 }));
    assert_eq!(registry.register("s", &second), (2, 2));
    assert_eq!(registry.expect_error("POST /subjects/s/versions", &second).0, 42201);
    let numbered = |number| with_property(evolving_record(1), VERSION_PROPERTY, number);
    assert_eq!(
        ["1", "2", "3"].map(|number| registry.find_version(&numbered(number))),
        [Some(1), Some(2), None]
    );
    assert_eq!(["0", "2", "0"].map(|number| registry.register("s", &numbered(number)).1), [3, 2, 4]);

    let is_repeatable = |body: Value| {
        RegistryRequest::parse("POST", "/subjects/s/versions", body.to_string().into())
            .unwrap()
            .is_idempotent()
    };
    assert_eq!([evolving_record(1), second, numbered("0")].map(is_repeatable), [true, false, false]);
}

#[test]
fn lookup_compares_only_similar_versions() {
    let mut registry = TestRegistry::new();
    registry.register("place", &avro(&place_schema("")));
    for number in 1..=200 {
        let fields = json!([{ "name": "home", "type": "Place", "doc": format!("take {number}") }]);
        registry.register("s", &with_fields(rider_record("place", 1), &record("Rider", &fields)));
    }
    let text = registry.get("/subjects/s/versions/70?format=resolved")["schema"].as_str().unwrap().to_owned();
    let requested = StoredSchema {
        kind: "AVRO".to_owned(),
        text,
        references: Vec::new(),
        metadata: None,
        rule_set: None,
        guid: [0; 16],
    };
    let candidates = |registry: &TestRegistry| {
        Vec::from_iter(registry.shard.durable().unwrap().similar_versions(&Subject::parse("s"), &requested))
    };
    assert_eq!(candidates(&registry), [70]);
    registry.send("DELETE /subjects/s/versions/70", &Value::Null);
    registry.send("DELETE /subjects/s/versions/70?permanent=true", &Value::Null);
    assert!(candidates(&registry).is_empty());
}

#[test]
fn lookup_finds_a_schema_normalized_by_an_earlier_release() {
    let mut registry = TestRegistry::new();
    let with_group =
        |fields: &str| protobuf(&format!("message M {{ oneof o {{ group G = 1 {{ {fields} }} }} }}"));
    registry.register("s", &with_group("optional int32 a = 2; optional int32 b = 3;"));
    let unsorted = with_group("optional int32 b = 3; optional int32 a = 2;");
    for route in ["s", "s/versions"] {
        assert_eq!(registry.send(&format!("POST /subjects/{route}?normalize=true"), &unsorted)["id"], 1);
    }
}
