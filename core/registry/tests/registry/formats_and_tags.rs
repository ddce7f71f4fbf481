//! Tests of the `format` parameter, which changes the returned schema text, and of schema tags.

use super::*;

fn field_tags(path: &str, tags: &[&str]) -> Value {
    json!([{ "schemaEntity": { "entityPath": path, "entityType": "sr_field" }, "tags": tags }])
}

#[test]
fn a_format_changes_the_text_and_not_the_guid() {
    let mut registry = TestRegistry::new();
    registry.register(":.c:place", &record("Place", &json!([])));
    registry.register(":.c:s", &rider_record("place", 1));
    let stored = registry.get("/subjects/s/versions/1");
    let resolved = registry.get("/schemas/ids/2?subject=s&format=resolved&referenceFormat=qualified");
    assert!(resolved["schema"].as_str().unwrap().contains(r#""name":"Place""#));
    assert_eq!(
        (&resolved["guid"], &resolved["references"][0]["subject"]),
        (&stored["guid"], &json!(":.c:place"))
    );
    assert_eq!(registry.get("/subjects/s/versions/1?format=serialized"), stored);

    let plain = registry.send("POST /subjects/p/versions", &protobuf("message M { optional int32 a = 1; }"));
    let extended = protobuf(
        "message M { optional int32 a = 1 [(unit) = 2]; extensions 5; } extend M { optional bool b = 5; }",
    );
    assert_eq!(
        registry.send("POST /subjects/q/versions?format=ignore_extensions", &extended)["schema"],
        plain["schema"]
    );
}

#[test]
fn tags_are_added_found_propagated_and_removed() {
    let message =
        |extra_fields: &str| protobuf(&format!("message R {{ optional int32 f0 = 1; {extra_fields} }}"));
    for (first, second) in
        [(evolving_record(1), evolving_record(2)), (message(""), message("optional int32 f1 = 2;"))]
    {
        let mut registry = TestRegistry::new();
        let plain = registry.send("POST /subjects/s/versions", &first);
        let tags = field_tags("R.f0", &["PII", "EU"]);
        assert_eq!(registry.register("s", &with_fields(first, &json!({ "schemaTagsToAdd": tags }))), (2, 2));
        assert_eq!(
            registry.register("s", &with_fields(second, &json!({ "propagateSchemaTags": true }))),
            (3, 3)
        );
        assert_eq!(registry.get("/schemas/ids/3?findTags=EU")["schemaTags"], tags);
        assert_eq!(registry.get("/subjects/s/versions/3?findTags=US")["schemaTags"], json!([]));
        let retag = "POST /subjects/s/versions/2/tags";
        let untagged = registry.send(retag, &json!({ "tagsToRemove": tags }));
        assert_eq!((&untagged["schema"], &untagged["version"]), (&plain["schema"], &json!(4)));
        assert_eq!(
            registry.expect_error(retag, &json!({ "tagsToAdd": field_tags("R.f9", &["PII"]) })).0,
            42201
        );
    }
}
