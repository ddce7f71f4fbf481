//! Tests of the registry's routes, their parameters, and the errors for invalid requests.

use super::*;
use highwater_core::random::SplitMix64;

#[test]
fn a_version_is_found_by_number_id_guid_and_text() {
    let mut registry = TestRegistry::new();
    assert_eq!(
        [1, 2, 1].map(|fields| registry.register("a%2Fb+c", &evolving_record(fields))),
        [(1, 1), (2, 2), (1, 1)]
    );
    let latest = registry.get("/subjects/a%2Fb+c/versions/latest");
    assert_eq!(
        (&latest["subject"], &latest["id"], &latest["deleted"]),
        (&json!("a/b+c"), &json!(2), &json!(false))
    );
    let guid = latest["guid"].as_str().unwrap();
    assert_eq!(registry.get(&format!("/schemas/guids/{guid}"))["schema"], latest["schema"]);
    assert_eq!(registry.get(&format!("/schemas/guids/{guid}/ids")), json!([{ "context": ".", "id": 2 }]));
    assert_eq!(registry.get("/schemas/ids/1?fetchMaxId=True")["maxId"], 2);
    assert_eq!(registry.get("//schemas/ids/2/schema/"), registry.get("/subjects/a%2Fb+c/versions/-1/schema"));
    assert_eq!(registry.send("POST /subjects/a%2Fb+c", &evolving_record(2)), latest);
    assert_eq!(registry.expect_error("POST /subjects/a%2Fb+c", &evolving_record(3)).0, 40403);
}

#[test]
fn each_error_has_confluents_code() {
    let mut registry = TestRegistry::new();
    registry.register("s", &evolving_record(1));
    for (line, code) in [
        ("GET /nothing", 404),
        ("PATCH /subjects", 405),
        ("GET /subjects/%zz/versions", 400),
        ("GET /subjects/%ff/versions", 400),
        ("GET /subjects?limit=many", 400),
        ("GET /subjects/t/versions", 40401),
        ("GET /subjects/s/versions/2", 40402),
        ("DELETE /subjects/s/versions/2", 40402),
        ("GET /subjects/s/versions/0", 42202),
        ("GET /schemas/ids/2", 40403),
        ("GET /schemas/ids/99999999999", 40403),
        ("DELETE /subjects/s?permanent=true", 40405),
        ("DELETE /subjects/s/versions/1?permanent=true", 40407),
        ("GET /config/s", 40408),
        ("DELETE /config/s", 40401),
        ("GET /mode/s", 40409),
        ("GET /exporters", 404),
        ("POST /subjects/t/versions", 42201),
        ("POST /subjects/a%0Ab/versions", 42208),
        ("POST /subjects//versions", 42208),
        ("DELETE /contexts/.", 42211),
    ] {
        assert_eq!(registry.error_code(line), code, "{line}");
    }
    let (code, message) =
        registry.expect_error("POST /subjects/s/versions", &json!({ "schema": "{\n  \"type\": }" }));
    assert!(code == 42201 && message.contains("line 2, column 11"), "{message}");
    let (code, message) =
        registry.expect_error("POST /subjects/s/versions", &json!({ "schema": { "type": "int" } }));
    assert!(code == 400 && message.contains("must be a string"), "{message}");
}

#[test]
fn listings_support_pagination_prefixes_and_contexts() {
    let mut registry = TestRegistry::new();
    // Registers more subjects than a task examines in one step.
    let names = Vec::from_iter((0..600).map(|number| format!("s{number:03}")));
    for name in names.iter().map(String::as_str).chain([":.c:s001", ":.c:t", ":.d:u"]) {
        registry.register(name, &evolving_record(1));
    }
    registry.register("s001", &evolving_record(2));
    registry.send("DELETE /subjects/s002", &Value::Null);
    let mut task = registry.task("GET /subjects", b"").unwrap();
    assert!(task.step().is_none() && task.step().is_none(), "other work may run in between");
    assert_eq!(registry.get("/subjects?deleted=true&subjectPrefix="), json!(names));
    assert_eq!(registry.get("/subjects?offset=2&limit=2"), json!([":.d:u", "s000"]));
    assert_eq!(registry.get("/subjects?deletedOnly=true"), json!(["s002"]));
    assert_eq!(registry.get("/subjects?subjectPrefix=:*:s001"), json!([":.c:s001", "s001"]));
    assert_eq!(registry.get("/contexts/c/subjects"), json!([":.c:s001", ":.c:t"]));
    assert_eq!(registry.get("/contexts/c/contexts"), registry.get("/contexts"));
    assert_eq!(registry.get("/contexts/c/subjects?subjectPrefix=:*:u"), json!([":.d:u"]));
    assert_eq!(registry.get("/subjects/s001/versions?deletedOnly=true"), json!([]));
    assert_eq!(registry.get("/schemas?resourceType=topic"), json!([]));
    assert_eq!(registry.get("/contexts"), json!([".", ".c", ".d"]));
    assert_eq!(registry.get("/schemas?subjectPrefix=s001&offset=1")[0]["version"], 2);
    assert_eq!(registry.get("/schemas?latestOnly=true&limit=-1").as_array().unwrap().len(), 599);
    assert_eq!(registry.get("/schemas/ids/1/subjects?offset=1&limit=2"), json!(["s001", "s003"]));
    assert_eq!(registry.get("/subjects/s002/versions?deleted=true&deletedAsNegative=true"), json!([-1]));
    assert_eq!(registry.get("/subjects/s002/versions/1?deleted=true")["version"], 1);
}

#[test]
fn a_context_has_its_own_ids_and_settings() {
    let mut registry = TestRegistry::new();
    registry.register("s", &evolving_record(1));
    registry.send("POST /contexts/.c/subjects/t/versions", &evolving_record(2));
    let own = registry.get("/contexts/.c/schemas/ids/1");
    assert_ne!(registry.get("/schemas/ids/1"), own);
    assert_eq!(registry.get("/schemas/ids/1?subject=t"), own, "only that context has the subject");
    assert_eq!(registry.get("/subjects/t/versions/1")["subject"], ":.c:t");

    let level = |registry: &mut TestRegistry| {
        registry.get("/config/:.c:t?defaultToGlobal=true")["compatibilityLevel"].clone()
    };
    for (scope, set, effective) in
        [("", "FULL", "BACKWARD"), (":.__GLOBAL:", "NONE", "NONE"), (":.c:", "FORWARD", "FORWARD")]
    {
        registry.send(&format!("PUT /config/{scope}"), &json!({ "compatibility": set }));
        assert_eq!(level(&mut registry), effective, "{scope}");
    }
}

#[test]
fn the_compatibility_level_selects_the_versions_to_check_against() {
    let mut registry = TestRegistry::new();
    let candidate = record("R", &json!([{ "name": "f0", "type": "int" }]));
    registry.register("s", &evolving_record(0));
    registry.register("s", &evolving_record(1));
    let is_compatible = |registry: &mut TestRegistry, version: &str| {
        registry.send(&format!("POST /compatibility/subjects/s/versions{version}"), &candidate)["is_compatible"]
            == true
    };
    assert_eq!(
        ["", "/latest", "/1"].map(|version| is_compatible(&mut registry, version)),
        [true, true, false]
    );
    let RegistryTaskOutcome::Proposal(checked) =
        registry.task("POST /subjects/s/versions", candidate.to_string().as_bytes()).unwrap().run()
    else {
        panic!("the schema should be compatible with the latest version");
    };
    registry.send("PUT /config/s", &json!({ "compatibility": "backward_transitive" }));
    assert_eq!(registry.commit(&checked), Err(SchemaRejection::Stale));
    assert_eq!(["", "/latest"].map(|version| is_compatible(&mut registry, version)), [false, true]);
    let (code, message) = registry.expect_error("POST /subjects/s/versions", &candidate);
    assert!(code == 40901 && message.contains("f0") && message.contains("version 1"), "{message}");
    registry.send("PUT /config/s", &json!({ "compatibility": "NONE" }));
    assert_eq!(registry.register("s", &candidate), (3, 3));
}

#[test]
fn references_resolve_to_live_versions_of_the_same_context() {
    let mut registry = TestRegistry::new();
    registry.register(":.c:place", &record("Place", &json!([])));
    assert_eq!(registry.expect_error("POST /subjects/rider/versions", &rider_record("place", 1)).0, 42201);
    assert_eq!(registry.register(":.c:rider", &rider_record("place", -1)), (2, 1));
    assert_eq!(registry.get("/contexts/c/schemas/ids/2")["references"][0]["version"], 1);
    assert_eq!(registry.get("/subjects/:.c:place/versions/1/referencedby"), json!([2]));
    assert_eq!(registry.error_code("DELETE /subjects/:.c:place"), 42206);
    registry.send("DELETE /subjects/:.c:rider", &Value::Null);
    let referrers = [false, true]
        .map(|deleted| registry.get(&format!("/subjects/place/versions/1/referencedby?deleted={deleted}")));
    assert_eq!(referrers, [json!([]), json!([2])]);
    registry.send("DELETE /subjects/:.c:place", &Value::Null);
    assert_eq!(
        registry.expect_error("POST /subjects/:.c:other/versions", &rider_record("place", 1)).0,
        42201
    );
    registry.send("PUT /mode/:.c:other", &json!({ "mode": "IMPORT" }));
    let imported = with_fields(rider_record("place", 1), &json!({ "id": 9, "version": 4 }));
    assert_eq!([(); 2].map(|()| registry.register(":.c:other", &imported)), [(9, 4); 2]);
}

#[test]
fn settings_normalize_and_alias() {
    let mut registry = TestRegistry::new();
    let schema = |text: &str| json!({ "schemaType": "JSON", "schema": text });
    assert_eq!(registry.send("PUT /config/s", &json!({ "normalize": true })), json!({ "normalize": true }));
    assert_eq!(registry.get("/config/s"), json!({ "compatibilityLevel": "BACKWARD", "normalize": true }));
    let texts = [r#"{"title":"T","type":"object"}"#, r#"{"type":"object","title":"T"}"#];
    assert_eq!(texts.map(|text| registry.register("s", &schema(text))), [(1, 1); 2]);
    registry.send("PUT /config/other", &json!({ "alias": "s" }));
    assert_eq!(registry.get("/subjects/other/versions/1")["subject"], "s");
    assert_eq!(registry.get("/schemas?subjectPrefix=ot"), json!([]));
    assert_eq!(registry.get("/schemas?subjectPrefix=ot&aliases=true")[0]["aliases"], json!(["other"]));
}

#[test]
fn mangled_requests_get_json_responses() {
    let lines = [
        "POST /subjects/:.c:s/versions?normalize=true&format=serialized",
        "POST /subjects/s/versions",
        "POST /compatibility/subjects/s/versions/latest?verbose=true",
        "PUT /config/s",
        "PUT /mode/s?force=true",
        "DELETE /subjects/s/versions/latest",
        "GET /contexts/c/schemas?subjectPrefix=:*:%73&offset=1&limit=1",
    ];
    let rules = json!({ "domainRules": [{ "name": "r", "type": "CEL", "tags": ["t"] }] });
    let extra_fields = json!({
        "metadata": { "tags": { "a": ["b"] }, "properties": { "c": 1 } }, "ruleSet": rules, "defaultRuleSet": rules,
        "version": -1, "compatibility": "FULL", "mode": "READWRITE", "references": [],
    });
    let (mut registry, mut random, mut accepted) = (TestRegistry::new(), SplitMix64::new(46), 0);
    for round in 0..3000 {
        let mut below = |bound: usize| random.next_u64() as usize % bound;
        let mut parts = [
            lines[round % lines.len()].to_owned(),
            with_fields(evolving_record(below(3)), &extra_fields).to_string(),
        ]
        .map(String::into_bytes);
        for _ in 0..below(3) {
            let part = &mut parts[below(2)];
            let (to, from) = (below(part.len()), below(part.len()));
            part[to] = part[from];
        }
        let line = String::from_utf8_lossy(&parts[0]);
        let response = registry.exchange(&line, &parts[1]);
        assert!(response.status < 500, "{line}: {:?}", response.body);
        assert!(serde_json::from_slice::<Value>(&response.body).is_ok(), "{line}: {:?}", response.body);
        accepted += usize::from(response.status == 200);
    }
    assert!(accepted > 1000, "only {accepted} requests succeeded");
}

#[test]
fn a_lookup_is_quick_only_with_few_contexts_and_subjects_to_search() {
    let is_quick =
        |registry: &TestRegistry, target| registry.task(&format!("GET {target}"), b"").unwrap().is_quick();
    let targets = [
        "/schemas/ids/1",
        "/schemas/ids/2",
        "/subjects/s/versions/1",
        "/schemas/ids/2?format=serialized",
        "/subjects",
    ];
    let mut registry = TestRegistry::new();
    for number in 0..40 {
        registry.register(&format!("s{number}"), &evolving_record(1));
    }
    registry.register("s", &evolving_record(2));
    assert_eq!(targets.map(|target| is_quick(&registry, target)), [false, true, true, false, false]);
    for number in 0..40 {
        registry.register(&format!(":.c{number}:s"), &evolving_record(1));
    }
    assert_eq!(targets.map(|target| is_quick(&registry, target)), [false; 5]);
}
