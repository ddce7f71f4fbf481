//! Tests of the validation that new versions must pass and that imported versions skip.

use super::*;

const REGISTER: &str = "POST /subjects/s/versions";

#[test]
fn an_invalid_default_or_name_is_rejected_unless_already_registered() {
    for bad in [
        record("R", &json!([{ "name": "tip", "type": "long", "default": "none" }])),
        record("shop-db.R", &json!([])),
        record("R", &json!([{ "name": "rider-id", "type": "long" }])),
    ] {
        let mut registry = TestRegistry::new();
        for line in [REGISTER, "POST /compatibility/subjects/s/versions"] {
            let (code, message) = registry.expect_error(line, &bad);
            assert!(code == 42201 && message.contains("validateNewSchemas"), "{message}");
        }
        registry.send("PUT /config/s", &json!({ "validateNewSchemas": false }));
        registry.register("s", &bad);
        registry.send("DELETE /config/s", &Value::Null);
        assert_eq!(registry.register("s", &bad), (1, 1), "existing producers can still register the schema");
        assert_eq!(registry.register("s", &evolving_record(0)), (2, 2));
    }
}

#[test]
fn an_import_keeps_text_id_and_guid_of_any_schema() {
    let mut registry = TestRegistry::new();
    registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));
    let guid = "00000000-0000-0000-0000-000000000007";
    let spaced = json!({ "schema": "{ \"type\": \"array\", \"items\": \"int\" }" });
    let imported = with_fields(spaced.clone(), &json!({ "id": 7, "guid": guid }));
    assert_eq!([(); 2].map(|()| registry.register("s", &imported)), [(7, 1); 2]);
    assert_eq!(registry.get(&format!("/schemas/guids/{guid}"))["schema"], spaced["schema"]);
    assert_eq!(registry.send("POST /subjects/s", &spaced)["id"], 7);
    assert_eq!(
        registry
            .expect_error(REGISTER, &with_fields(evolving_record(1), &json!({ "id": 8, "guid": guid })))
            .0,
        42205
    );

    registry.register("s", &json!({ "schema": "no schema at all", "id": 9 }));
    assert_eq!(registry.get("/schemas/ids/9")["schema"], "no schema at all");
    registry.send("DELETE /mode", &Value::Null);
    assert_eq!(registry.register("t", &evolving_record(1)), (10, 1));
}

#[test]
fn validate_fields_guards_reserved_names() {
    for body in [
        evolving_record(1),
        protobuf("message M { optional int32 f0 = 1; }"),
        json_schema(&json!({ "properties": { "f0": {} } })),
    ] {
        let mut registry = TestRegistry::new();
        let reserving = |names| with_property(body.clone(), "confluent:reserved", names);
        registry.register("unguarded", &reserving("f0"));
        registry.send("PUT /config", &json!({ "validateFields": true, "compatibility": "NONE" }));
        registry.register("s", &reserving("old"));
        assert_eq!(
            ["old, f0", "older"].map(|names| registry.expect_error(REGISTER, &reserving(names)).0),
            [40901; 2]
        );
        registry.register("s", &reserving("old,older"));
    }
}

#[test]
fn validate_fields_requires_imports_and_plain_property_names() {
    let mut registry = TestRegistry::new();
    registry.register("place", &protobuf("message Place {}"));
    let using = |import: &str| {
        with_fields(
            rider_record("place", 1),
            &protobuf(&format!("{import} message Rider {{ optional Place home = 1; }}")),
        )
    };
    registry.register("unguarded", &using(""));
    registry.send("PUT /config", &json!({ "validateFields": true }));
    assert!(registry.expect_error(REGISTER, &using("")).1.contains("import \"Place\";"));
    assert_eq!(
        registry.expect_error(REGISTER, &json_schema(&json!({ "properties": { "$$a": {} } }))).0,
        42201
    );
    registry.register("s", &using("import \"Place\";"));
}

#[test]
fn a_rule_that_no_client_could_run_is_rejected() {
    let mut registry = TestRegistry::new();
    for fault in [
        json!({ "type": null }),
        json!({ "name": "a b" }),
        json!({ "mode": "UPGRADE" }),
        json!({ "mode": "READ", "onFailure": "DLQ,NONE" }),
    ] {
        let rules = json!({ "domainRules": [with_fields(json!({ "name": "r", "type": "CEL" }), &fault)] });
        assert_eq!(
            registry.expect_error(REGISTER, &with_fields(evolving_record(1), &json!({ "ruleSet": rules }))).0,
            42210,
            "{fault}"
        );
        assert_eq!(
            registry.expect_error("PUT /config", &json!({ "defaultRuleSet": rules })).0,
            42210,
            "{fault}"
        );
    }
}

#[test]
fn an_invalid_default_is_reported_with_the_reference_that_contains_it() {
    let mut registry = TestRegistry::new();
    registry.send("PUT /config/place", &json!({ "validateNewSchemas": false }));
    registry.register("place", &record("Place", &json!([{ "name": "x", "type": "int", "default": null }])));
    let (_, message) = registry.expect_error("POST /subjects/rider/versions", &rider_record("place", 1));
    assert!(message.contains("in the reference `Place`"), "{message}");
}

#[test]
fn a_deleted_id_is_reusable_only_if_its_references_resolve_to_the_same_schemas() {
    for (place_id, fields, status) in [(1, json!([]), 200), (3, json!([{ "name": "x", "type": "int" }]), 422)]
    {
        let mut registry = TestRegistry::new();
        registry.register("place", &record("Place", &json!([])));
        registry.register("rider", &rider_record("place", 1));
        for target in ["rider", "rider?permanent=true", "place", "place?permanent=true"] {
            registry.send(&format!("DELETE /subjects/{target}"), &Value::Null);
        }
        registry.send("PUT /mode", &json!({ "mode": "IMPORT" }));
        registry.register("place", &with_fields(record("Place", &fields), &json!({ "id": place_id })));
        let body = with_fields(rider_record("place", 1), &json!({ "id": 2 })).to_string();
        assert_eq!(registry.exchange("POST /subjects/rider/versions", body.as_bytes()).status, status);
    }
}
