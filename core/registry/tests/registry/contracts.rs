//! Tests of data contracts: the metadata and rule sets of schemas.

use super::*;

fn owned_by(owner: &str) -> Value {
    json!({ "metadata": { "properties": { "owner": owner } } })
}

#[test]
fn metadata_make_a_schema_of_their_own_in_any_spelling_and_are_inherited() {
    let mut registry = Registry::new();
    registry.register("s", &step(1));
    assert_eq!(registry.register("s", &owned_by("ada")), (2, 2), "the latest schema with new metadata");
    let wordy = json!({ "metadata": { "tags": {}, "sensitive": null, "properties": { "owner": "ada" } } });
    assert_eq!(registry.register("s", &with(step(1), &wordy)), (2, 2));
    assert_eq!(registry.register("s", &step(1)), (1, 1));
    assert_eq!([(); 2].map(|()| registry.register("s", &step(2))), [(3, 3); 2]);
    assert_eq!(registry.get("/schemas/ids/3")["metadata"], owned_by("ada")["metadata"]);
    registry.register("s", &with(step(3), &owned_by("bob")));
    assert_eq!(registry.get("/subjects/s/metadata?key=owner&value=ada")["version"], 3);
    assert_eq!(registry.code("GET /subjects/s/metadata?key=owner&value=eve"), 40403);
}

#[test]
fn settings_add_rules_before_and_behind_a_versions_own() {
    let mut registry = Registry::new();
    let rules = |rules: &[(&str, &str)]| json!({ "domainRules": Vec::from_iter(rules.iter().map(|(name, expr)| json!({ "name": name, "type": "CEL", "expr": expr }))) });
    let settings = json!({ "defaultRuleSet": rules(&[("a", "1"), ("b", "1")]), "overrideRuleSet": rules(&[("c", "3")]) });
    registry.send("PUT /config", &settings);
    let body = with(step(1), &json!({ "ruleSet": rules(&[("c", "2"), ("b", "2")]) }));
    assert_eq!([(); 2].map(|()| registry.register("s", &body)), [(1, 1); 2]);
    let stored = registry.get("/schemas/ids/1")["ruleSet"]["domainRules"].clone();
    let shown = stored
        .as_array()
        .unwrap()
        .iter()
        .map(|rule| format!("{}{}", rule["name"], rule["expr"]).replace('"', ""));
    assert_eq!(Vec::from_iter(shown), ["a1", "b2", "c3"]);
    let listed =
        ["CEL", "JSONATA"].map(|kind| registry.get(&format!("/schemas?ruleType={kind}")) != json!([]));
    assert_eq!(listed, [true, false]);
    let twice = with(step(1), &json!({ "ruleSet": rules(&[("a", "1"), ("a", "2")]) }));
    assert_eq!(registry.refusal("POST /subjects/s/versions", &twice).0, 42210);
}

#[test]
fn a_client_that_names_versions_can_go_back_to_an_earlier_schema() {
    let mut registry = Registry::new();
    let numbered = |fields, version: i32| with(step(fields), &json!({ "version": version }));
    assert_eq!(
        [1, 2, 1, 1].map(|fields| registry.register("s", &numbered(fields, -1))),
        [(1, 1), (2, 2), (3, 3), (3, 3)]
    );
    assert_eq!(registry.get("/schemas/ids/3")["metadata"]["properties"]["confluent:version"], "3");
    assert_eq!(registry.register("s", &step(2)), (2, 2), "a producer does not know the number");
    assert_eq!(registry.send("POST /subjects/s", &step(1))["version"], 3);
    assert_eq!(registry.refusal("POST /subjects/s/versions", &numbered(4, 9)).0, 42201);
    assert_eq!(registry.register("s", &numbered(4, 4)), (4, 4));
}

#[test]
fn a_group_is_compared_only_with_itself() {
    let mut registry = Registry::new();
    registry.send("PUT /config/s", &json!({ "compatibilityGroup": "owner" }));
    let of = |kind: &str, owner| with(json!({ "schema": format!("\"{kind}\"") }), &owned_by(owner));
    registry.register("s", &of("int", "ada"));
    registry.register("s", &of("string", "bob"));
    assert_eq!(registry.refusal("POST /subjects/s/versions", &of("bytes", "ada")).0, 40901);
    assert_eq!(registry.register("s", &of("long", "ada")), (3, 3));
    let ownerless = json!({ "schema": "\"boolean\"", "metadata": {} });
    assert_eq!(registry.register("s", &ownerless), (4, 4), "versions without the property are a group, too");
}
