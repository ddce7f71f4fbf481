//! Tests that each route requires its own permission, and reveals nothing about subjects that the user may not
//! describe.

use super::*;

const FORBIDDEN: i64 = 40301;

fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register("orders-value", &step(1));
    registry.register(":.hr:payroll-key", &step(2));
    registry.register("payroll-value", &step(1));
    registry.register("payroll-value", &step(2));
    registry.register("place", &record("Place", &json!([])));
    registry.register("rider", &rider("place", 1));
    registry
}

#[test]
fn each_route_needs_exactly_its_right() {
    let all = ["describe", "write", "delete", "alter-configs", "describe-configs"]
        .into_iter()
        .flat_map(|operation| ["orders", "cluster"].map(|name| format!("{operation} {name}")));
    let all: Vec<String> = all.collect();
    let body = with(step(1), &json!({ "compatibility": "NONE", "mode": "READONLY" }));
    for (right, lines) in [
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
            registry
                .has_rights(&Vec::from_iter(all.iter().map(String::as_str).filter(|other| *other != right)));
            assert_eq!(registry.refusal(&line, &body).0, FORBIDDEN, "{line}");
            registry.has_rights(&[right]);
            assert_ne!(registry.exchange(&line, body.to_string().as_bytes()).status, 403, "{line}");
        }
    }
}

#[test]
fn listings_and_ids_show_only_what_the_user_may_read() {
    let mut registry = registry();
    let guid = registry.get("/schemas/ids/2")["guid"].as_str().unwrap().to_owned();
    registry.has_rights(&["describe orders", "describe place"]);
    assert_eq!(registry.get("/subjects"), json!(["orders-value", "place"]));
    assert_eq!(registry.get("/schemas").as_array().unwrap().len(), 2);
    assert_eq!(registry.get("/contexts"), json!(["."]));
    assert_eq!(registry.get("/schemas/ids/1/subjects"), json!(["orders-value"]));
    assert_eq!(registry.get("/schemas/ids/1?subject=payroll-value")["subject"], "orders-value");
    assert_eq!(registry.exchange("GET /schemas/ids/1", b"").lasting_for.as_deref(), Some("orders"));
    assert_eq!(registry.get("/subjects/place/versions/1/referencedby"), json!([]));
    for target in [
        "/schemas/ids/2?subject=orders-value",
        &format!("/schemas/guids/{guid}"),
        &format!("/schemas/guids/{guid}/ids"),
    ] {
        let (code, message) = registry.refusal(&format!("GET {target}"), &Value::Null);
        assert!(code == FORBIDDEN && !message.contains("payroll"), "{target}: {message}");
    }
}

#[test]
fn references_aliases_and_imports_lead_past_no_right() {
    let mut registry = registry();
    let trip = record("Trip", &json!([{ "name": "rider", "type": "Rider" }]));
    let trip = with(trip, &json!({ "references": [{ "name": "Rider", "subject": "rider", "version": 1 }] }));
    let own = ["describe mine", "write mine", "alter-configs mine"];
    for partly in ["describe rider", "describe place"] {
        registry.has_rights(&[&own[..], &[partly]].concat());
        assert_eq!(registry.refusal("POST /subjects/mine/versions", &trip).0, FORBIDDEN, "{partly}");
    }
    assert_eq!(registry.refusal("POST /subjects/mine/versions", &rider("no-such", 1)).0, FORBIDDEN);
    registry.has_rights(&[&own[..], &["describe rider", "describe place"]].concat());
    registry.register("mine", &trip);

    registry.send("PUT /mode/mine?force=true", &json!({ "mode": "IMPORT" }));
    let last_id = with(step(3), &json!({ "id": i32::MAX }));
    assert_eq!(registry.refusal("POST /subjects/mine/versions", &last_id).0, FORBIDDEN);
    registry.send("PUT /config/mine", &json!({ "alias": "payroll-value" }));
    assert_eq!(registry.code("GET /subjects/mine/versions/1"), FORBIDDEN);
}

#[test]
fn a_reader_gets_the_versions_that_its_schemas_import_and_no_others() {
    let mut registry = registry();
    registry.register("place", &record("Place", &json!([{ "name": "code", "type": "int", "default": 0 }])));
    let references = json!({ "references": [{ "name": "Rider", "subject": "rider", "version": 1 }] });
    registry.register("trips-value", &with(json!({ "schema": "[\"Rider\"]" }), &references));
    registry.has_rights(&["describe trips"]);
    registry.get("/subjects/rider/versions/1?deleted=true");
    registry.get("/subjects/place/versions/1/schema");
    for rest in ["", "/2", "/9", "/latest", "/1/referencedby"] {
        assert_eq!(registry.code(&format!("GET /subjects/place/versions{rest}")), FORBIDDEN, "{rest}");
    }
    registry.has_rights(&["describe orders", "write mine", "describe rider"]);
    let shadowing = json!({ "references": [
        { "name": "Place", "subject": "orders-value", "version": 1 }, { "name": "Place", "subject": "rider", "version": 1 },
    ] });
    assert_eq!(registry.refusal("POST /subjects/mine/versions", &with(step(1), &shadowing)).0, FORBIDDEN);
    registry.has_rights(&["describe orders"]);
    assert_eq!(registry.code("GET /subjects/place/versions/1"), FORBIDDEN);
}

#[test]
fn clearing_a_context_needs_the_right_on_each_subject() {
    let mut registry = registry();
    registry.send("PUT /mode/payroll-value", &json!({ "mode": "READONLY" }));
    registry.has_rights(&["alter-configs cluster"]);
    assert_eq!(registry.code("DELETE /mode?recursive=true"), FORBIDDEN);
}

#[test]
fn a_reader_may_look_up_and_check_with_the_imports_that_it_can_read() {
    let mut registry = registry();
    registry.register("place", &record("Place", &json!([{ "name": "code", "type": "int", "default": 0 }])));
    registry.has_rights(&["describe rider", "write mine"]);
    for line in ["POST /subjects/rider", "POST /compatibility/subjects/rider/versions"] {
        registry.send(line, &rider("place", 1));
        assert_eq!(
            [2, 9, -1].map(|version| registry.refusal(line, &rider("place", version)).0),
            [FORBIDDEN; 3]
        );
    }
    assert_eq!(registry.refusal("POST /subjects/mine/versions", &rider("place", 1)).0, FORBIDDEN);
    assert_eq!(registry.code("GET /v1/metadata/maxIds"), FORBIDDEN);
}
