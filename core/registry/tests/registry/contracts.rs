//! Tests of data contracts: the metadata and rule sets of schemas.

use super::*;

fn owned_by(owner: &str) -> Value {
    json!({ "metadata": { "properties": { "owner": owner } } })
}

#[test]
fn metadata_create_a_distinct_schema_regardless_of_spelling_and_are_inherited() {
    let mut registry = TestRegistry::new();
    registry.register("s", &evolving_record(1));
    assert_eq!(registry.register("s", &owned_by("ada")), (2, 2), "the latest schema with new metadata");
    let verbose = json!({ "metadata": { "tags": {}, "sensitive": null, "properties": { "owner": "ada" } } });
    assert_eq!(registry.register("s", &with_fields(evolving_record(1), &verbose)), (2, 2));
    assert_eq!(registry.register("s", &evolving_record(1)), (1, 1));
    assert_eq!([(); 2].map(|()| registry.register("s", &evolving_record(2))), [(3, 3); 2]);
    assert_eq!(registry.get("/schemas/ids/3")["metadata"], owned_by("ada")["metadata"]);
    registry.register("s", &with_fields(evolving_record(3), &owned_by("bob")));
    assert_eq!(registry.get("/subjects/s/metadata?key=owner&value=ada")["version"], 3);
    assert_eq!(registry.error_code("GET /subjects/s/metadata?key=owner&value=eve"), 40403);
}

#[test]
fn default_and_override_rules_merge_with_the_rules_of_a_version() {
    let mut registry = TestRegistry::new();
    let rules = |rules: &[(&str, &str)]| json!({ "domainRules": Vec::from_iter(rules.iter().map(|(name, expr)| json!({ "name": name, "type": "CEL", "expr": expr }))) });
    let settings = json!({ "defaultRuleSet": rules(&[("a", "1"), ("b", "1")]), "overrideRuleSet": rules(&[("c", "3")]) });
    registry.send("PUT /config", &settings);
    let body = with_fields(evolving_record(1), &json!({ "ruleSet": rules(&[("c", "2"), ("b", "2")]) }));
    assert_eq!([(); 2].map(|()| registry.register("s", &body)), [(1, 1); 2]);
    let stored = registry.get("/schemas/ids/1")["ruleSet"]["domainRules"].clone();
    let summaries = stored
        .as_array()
        .unwrap()
        .iter()
        .map(|rule| format!("{}{}", rule["name"], rule["expr"]).replace('"', ""));
    assert_eq!(Vec::from_iter(summaries), ["a1", "b2", "c3"]);
    let listed =
        ["CEL", "JSONATA"].map(|kind| registry.get(&format!("/schemas?ruleType={kind}")) != json!([]));
    assert_eq!(listed, [true, false]);
    let duplicate_names =
        with_fields(evolving_record(1), &json!({ "ruleSet": rules(&[("a", "1"), ("a", "2")]) }));
    assert_eq!(registry.expect_error("POST /subjects/s/versions", &duplicate_names).0, 42210);
}

#[test]
fn an_explicit_version_number_allows_registering_an_earlier_schema_again() {
    let mut registry = TestRegistry::new();
    let numbered =
        |fields, version: i32| with_fields(evolving_record(fields), &json!({ "version": version }));
    assert_eq!(
        [1, 2, 1, 1].map(|fields| registry.register("s", &numbered(fields, -1))),
        [(1, 1), (2, 2), (3, 3), (3, 3)]
    );
    assert_eq!(registry.get("/schemas/ids/3")["metadata"]["properties"]["confluent:version"], "3");
    assert_eq!(registry.register("s", &evolving_record(2)), (2, 2), "a producer does not know the number");
    assert_eq!(registry.send("POST /subjects/s", &evolving_record(1))["version"], 3);
    assert_eq!(registry.expect_error("POST /subjects/s/versions", &numbered(4, 9)).0, 42201);
    assert_eq!(registry.register("s", &numbered(4, 4)), (4, 4));
}

#[test]
fn compatibility_is_checked_only_within_a_compatibility_group() {
    let mut registry = TestRegistry::new();
    registry.send("PUT /config/s", &json!({ "compatibilityGroup": "owner" }));
    let owned_schema =
        |kind: &str, owner| with_fields(json!({ "schema": format!("\"{kind}\"") }), &owned_by(owner));
    registry.register("s", &owned_schema("int", "ada"));
    registry.register("s", &owned_schema("string", "bob"));
    assert_eq!(registry.expect_error("POST /subjects/s/versions", &owned_schema("bytes", "ada")).0, 40901);
    assert_eq!(registry.register("s", &owned_schema("long", "ada")), (3, 3));
    let ownerless = json!({ "schema": "\"boolean\"", "metadata": {} });
    assert_eq!(registry.register("s", &ownerless), (4, 4), "versions without the property are a group, too");
}
