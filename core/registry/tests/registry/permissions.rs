//! Tests that each route requires its own permission, and reveals nothing about subjects that the user may not
//! describe.

use super::*;

const FORBIDDEN: i64 = 40301;

fn registry() -> TestRegistry {
    let mut registry = TestRegistry::new();
    registry.register("orders-value", &evolving_record(1));
    registry.register(":.hr:payroll-key", &evolving_record(2));
    registry.register("payroll-value", &evolving_record(1));
    registry.register("payroll-value", &evolving_record(2));
    registry.register("place", &record("Place", &json!([])));
    registry.register("rider", &rider_record("place", 1));
    registry
}

#[test]
fn each_route_requires_exactly_its_permission() {
    let all = ["describe", "write", "delete", "alter-configs", "describe-configs"]
        .into_iter()
        .flat_map(|operation| ["orders", "cluster"].map(|name| format!("{operation} {name}")));
    let all: Vec<String> = all.collect();
    let body = with_fields(evolving_record(1), &json!({ "compatibility": "NONE", "mode": "READONLY" }));
    for (permission, lines) in [
        (
            "describe orders",
            &["GET /subjects/S/versions", "GET /subjects/S/versions/1", "GET /subjects/S/metadata"][..],
        ),
        (
            "describe orders",
            &["GET /subjects/S/versions/1/schema", "GET /subjects/S/versions/1/referencedby"],
        ),
        (
            "describe orders",
            &["POST /subjects/S", "POST /compatibility/subjects/S/versions", "GET /config/S", "GET /mode/S"],
        ),
        (
            "describe orders",
            &["GET /schemas/ids/1", "GET /schemas/ids/1/schema", "GET /schemas/ids/1/versions"],
        ),
        ("write orders", &["POST /subjects/S/versions", "POST /contexts/c/subjects/orders-key/versions"]),
        ("write orders", &["POST /subjects/S/versions/1/tags"]),
        ("delete orders", &["DELETE /subjects/S", "DELETE /subjects/S/versions/1"]),
        ("alter-configs orders", &["PUT /config/S", "DELETE /config/S", "PUT /mode/S", "DELETE /mode/S"]),
        ("describe-configs cluster", &["GET /config", "GET /mode", "GET /config/:.c:"]),
        (
            "alter-configs cluster",
            &["PUT /config", "DELETE /config", "PUT /mode/:.c:", "DELETE /mode", "DELETE /contexts/c"],
        ),
    ] {
        for line in lines.iter().map(|line| line.replace("/S", "/orders-value")) {
            let mut registry = registry();
            registry.set_permissions(&Vec::from_iter(
                all.iter().map(String::as_str).filter(|other| *other != permission),
            ));
            assert_eq!(registry.expect_error(&line, &body).0, FORBIDDEN, "{line}");
            registry.set_permissions(&[permission]);
            assert_ne!(registry.exchange(&line, body.to_string().as_bytes()).status, 403, "{line}");
        }
    }
}

#[test]
fn listings_and_ids_show_only_what_the_user_may_read() {
    let mut registry = registry();
    let guid = registry.get("/schemas/ids/2")["guid"].as_str().unwrap().to_owned();
    registry.set_permissions(&["describe orders", "describe place"]);
    assert_eq!(registry.get("/subjects"), json!(["orders-value", "place"]));
    assert_eq!(registry.get("/schemas").as_array().unwrap().len(), 2);
    assert_eq!(registry.get("/contexts"), json!(["."]));
    assert_eq!(registry.get("/schemas/ids/1/subjects"), json!(["orders-value"]));
    assert_eq!(registry.get("/schemas/ids/1?subject=payroll-value")["subject"], "orders-value");
    assert_eq!(registry.exchange("GET /schemas/ids/1", b"").cacheable_for_topic.as_deref(), Some("orders"));
    assert_eq!(registry.get("/subjects/place/versions/1/referencedby"), json!([]));
    for target in [
        "/schemas/ids/2?subject=orders-value",
        &format!("/schemas/guids/{guid}"),
        &format!("/schemas/guids/{guid}/ids"),
    ] {
        let (code, message) = registry.expect_error(&format!("GET {target}"), &Value::Null);
        assert!(code == FORBIDDEN && !message.contains("payroll"), "{target}: {message}");
    }
}

#[test]
fn references_aliases_and_imports_do_not_bypass_permissions() {
    let mut registry = registry();
    let trip = record("Trip", &json!([{ "name": "rider", "type": "Rider" }]));
    let trip =
        with_fields(trip, &json!({ "references": [{ "name": "Rider", "subject": "rider", "version": 1 }] }));
    let own = ["describe mine", "write mine", "alter-configs mine"];
    for partial_permission in ["describe rider", "describe place"] {
        registry.set_permissions(&[&own[..], &[partial_permission]].concat());
        assert_eq!(
            registry.expect_error("POST /subjects/mine/versions", &trip).0,
            FORBIDDEN,
            "{partial_permission}"
        );
    }
    assert_eq!(
        registry.expect_error("POST /subjects/mine/versions", &rider_record("no-such", 1)).0,
        FORBIDDEN
    );
    registry.set_permissions(&[&own[..], &["describe rider", "describe place"]].concat());
    registry.register("mine", &trip);

    registry.send("PUT /mode/mine?force=true", &json!({ "mode": "IMPORT" }));
    let last_id = with_fields(evolving_record(3), &json!({ "id": i32::MAX }));
    assert_eq!(registry.expect_error("POST /subjects/mine/versions", &last_id).0, FORBIDDEN);
    registry.send("PUT /config/mine", &json!({ "alias": "payroll-value" }));
    assert_eq!(registry.error_code("GET /subjects/mine/versions/1"), FORBIDDEN);
}

#[test]
fn a_reader_can_fetch_only_the_versions_that_its_schemas_reference() {
    let mut registry = registry();
    registry.register("place", &record("Place", &json!([{ "name": "code", "type": "int", "default": 0 }])));
    let references = json!({ "references": [{ "name": "Rider", "subject": "rider", "version": 1 }] });
    registry.register("trips-value", &with_fields(json!({ "schema": "[\"Rider\"]" }), &references));
    registry.set_permissions(&["describe trips"]);
    registry.get("/subjects/rider/versions/1?deleted=true");
    registry.get("/subjects/place/versions/1/schema");
    for rest in ["", "/2", "/9", "/latest", "/1/referencedby"] {
        assert_eq!(registry.error_code(&format!("GET /subjects/place/versions{rest}")), FORBIDDEN, "{rest}");
    }
    registry.set_permissions(&["describe orders", "write mine", "describe rider"]);
    let shadowing = json!({ "references": [
        { "name": "Place", "subject": "orders-value", "version": 1 }, { "name": "Place", "subject": "rider", "version": 1 },
    ] });
    assert_eq!(
        registry.expect_error("POST /subjects/mine/versions", &with_fields(evolving_record(1), &shadowing)).0,
        FORBIDDEN
    );
    registry.set_permissions(&["describe orders"]);
    assert_eq!(registry.error_code("GET /subjects/place/versions/1"), FORBIDDEN);
}

#[test]
fn clearing_a_context_requires_permission_on_each_subject() {
    let mut registry = registry();
    registry.send("PUT /mode/payroll-value", &json!({ "mode": "READONLY" }));
    registry.set_permissions(&["alter-configs cluster"]);
    assert_eq!(registry.error_code("DELETE /mode?recursive=true"), FORBIDDEN);
}

#[test]
fn a_reader_may_use_readable_references_in_lookups_and_compatibility_checks() {
    let mut registry = registry();
    registry.register("place", &record("Place", &json!([{ "name": "code", "type": "int", "default": 0 }])));
    registry.set_permissions(&["describe rider", "write mine"]);
    for line in ["POST /subjects/rider", "POST /compatibility/subjects/rider/versions"] {
        registry.send(line, &rider_record("place", 1));
        assert_eq!(
            [2, 9, -1].map(|version| registry.expect_error(line, &rider_record("place", version)).0),
            [FORBIDDEN; 3]
        );
    }
    assert_eq!(registry.expect_error("POST /subjects/mine/versions", &rider_record("place", 1)).0, FORBIDDEN);
    assert_eq!(registry.error_code("GET /v1/metadata/maxIds"), FORBIDDEN);
    assert_eq!(registry.error_code("GET /v1/metadata/usage/mine/1"), FORBIDDEN);
}
