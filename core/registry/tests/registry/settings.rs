//! Tests of setting and clearing the registry's configuration and modes.

use super::*;

#[test]
fn null_clears_one_setting_or_the_mode() {
    let mut registry = TestRegistry::new();
    registry.send("PUT /config/s", &json!({ "compatibility": "FULL", "normalize": true }));
    assert_eq!(
        registry.send("PUT /config/s", &json!({ "normalize": null })),
        json!({ "compatibility": "FULL" })
    );
    registry.send("PUT /config/s", &json!({ "compatibility": null }));
    assert_eq!(registry.error_code("GET /config/s"), 40408);

    registry.send("PUT /mode/s", &json!({ "mode": "READONLY" }));
    assert_eq!(registry.expect_error("PUT /mode/s", &json!({ "mdoe": "IMPORT" })).0, 42204);
    assert_eq!(registry.send("PUT /mode/s", &json!({ "mode": null })), json!({}));
    assert_eq!(registry.error_code("GET /mode/s"), 40409);
}

#[test]
fn a_recursive_deletion_stays_within_its_context() {
    for route in ["config", "mode"] {
        let mut registry = TestRegistry::new();
        let scopes = [":.eu:", ":.eu:a", ":.eu2:a", "a"];
        for scope in scopes {
            registry.send(
                &format!("PUT /{route}/{scope}"),
                &json!({ "compatibility": "NONE", "mode": "IMPORT" }),
            );
        }
        for (target, statuses) in [
            (":.eu:", [404, 200, 200, 200]),
            (":.eu:?recursive=true", [404, 404, 200, 200]),
            ("?recursive=true", [404, 404, 200, 404]),
        ] {
            registry.send(&format!("DELETE /{route}/{target}"), &Value::Null);
            let actual = scopes.map(|scope| registry.exchange(&format!("GET /{route}/{scope}"), b"").status);
            assert_eq!(actual, statuses, "{route}/{target}");
        }
    }
}

#[test]
fn global_forward_mode_requires_ids_from_another_registry() {
    let mut registry = TestRegistry::new();
    registry.register("s", &evolving_record(1));
    let forward = json!({ "mode": "FORWARD" });
    assert_eq!(registry.expect_error("PUT /mode", &forward).0, 42204);
    registry.send("PUT /mode/:.__GLOBAL:", &forward);
    assert_eq!(registry.get("/mode/s?defaultToGlobal=true"), forward);
    assert_eq!(registry.expect_error("POST /subjects/s/versions", &evolving_record(2)).0, 42205);
    assert_eq!(
        registry.register("s", &with_fields(evolving_record(2), &json!({ "id": 8, "version": 5 }))),
        (8, 5)
    );
}

#[test]
fn the_lenient_policy_allows_adding_and_removing_optional_properties() {
    let mut registry = TestRegistry::new();
    let object = |name: &str, kind: &str, required: &[&str]| {
        json_schema(
            &json!({ "type": "object", "properties": { name: { "type": kind } }, "required": required }),
        )
    };
    registry.register("s", &object("fare", "number", &[]));
    let bodies =
        [object("tip", "number", &[]), object("tip", "number", &["tip"]), object("fare", "string", &[])];
    for (policy, verdicts) in [("STRICT", [false; 3]), ("LENIENT", [true, false, false])] {
        registry.send("PUT /config", &json!({ "compatibilityPolicy": policy, "compatibility": "FULL" }));
        let is_compatible =
            |body| registry.send("POST /compatibility/subjects/s/versions", body)["is_compatible"] == true;
        assert_eq!(bodies.each_ref().map(is_compatible), verdicts, "{policy}");
    }
    let verdict = registry.send("POST /compatibility/subjects/s/versions?verbose=true", &bodies[2]);
    assert_eq!(verdict["messages"][2], "{oldSchemaVersion: 1}", "after one finding for each direction");
    assert_eq!(registry.expect_error("PUT /config", &json!({ "compatibilityPolicy": "LAX" })).0, 400);
}
