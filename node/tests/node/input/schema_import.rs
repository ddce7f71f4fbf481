//! `highwater schema import` and `export` between two real registries.

use super::harness::{Broker, command};
use super::schemas::{Background, ITEM, TIP, broker, order, register, url};
use highwater_registry_client::{Registry, Remote};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

const PLACE: &str = r#"{"type":"record","name":"Place","fields":[{"name":"city","type":"string"}]}"#;

/// A registry with a gap in its ids, a reference against the order of names, a deleted version, a level, a mode and a context.
pub(super) fn lived_in() -> Broker {
    let source = broker();
    register(&source, "gone", "\"long\"");
    source.run("schema delete gone --permanent").ok();
    register(&source, "z/place", PLACE);
    register(&source, "a-value --reference Place=z/place", &order(&[r#"{"name":"to","type":"Place"}"#]));
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "orders-value", &order(&[ITEM, TIP]));
    source.run("schema delete orders-value 1").ok();
    source.run("schema level orders-value --set FULL").ok();
    source.run("schema level --set FORWARD").ok();
    source.run("schema mode z/place --set READONLY").ok();
    register(&source, ":.test:orders-value", "\"int\"");
    source
}

pub(super) fn export(broker: &Broker) -> Value {
    broker.run("schema export").json()
}

#[test]
fn a_copy_equals_its_source_and_a_second_run_changes_nothing() {
    let (source, target) = (lived_in(), broker());
    let import = format!("schema import --from {} --json", url(&source));
    let empty = export(&target);
    assert_eq!(target.run(&format!("{import} --dry-run")).json()["registered"], 5);
    assert_eq!(export(&target), empty);

    // As an import leaves it that was killed halfway.
    let mut part = export(&source);
    part["subjects"] = json!({ "orders-value": { "mode": "IMPORT", "versions": [part["subjects"]["orders-value"]["versions"][0]] } });
    part["subjects"]["orders-value"]["versions"][0]["deleted"] = false.into();
    target.run_with("schema import --from -", part.to_string().as_bytes()).ok();

    let done = target.run(&import).json();
    assert_eq!((&done["registered"], &done["deleted"]), (&json!(4), &json!(1)));
    assert_eq!(export(&target), export(&source));
    let again = target.run(&import).json();
    assert_eq!([&again["registered"], &again["deleted"], &again["configured"]], [0, 0, 0]);
    assert_eq!(register(&target, "new-value", "\"double\"")["id"], 6, "new ids lie above the imported ones");
}

#[test]
fn taken_ids_are_told_and_a_context_has_room() {
    let (source, target) = (lived_in(), broker());
    source.run("schema delete :.test:orders-value --permanent").ok();
    register(&target, "own", "\"float\"");
    // It gets id 2, which the source has given to the same subject for another schema.
    register(&target, "z/place", &PLACE.replace("city", "town"));
    let file = source.file("schemas.json", source.run("schema export").ok().as_bytes());

    let import = format!("schema import --from {file}");
    target
        .run(&import)
        .tells(1, &["z/place: version 1 (id 2) is another schema", "a-value: version 1 uses z/place"]);
    let names = export(&target)["subjects"].as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(names, ["orders-value", "own", "z/place"]);

    target.run(&format!("{import} --context old")).ok();
    let shown = target.run("schema show :.old:a-value --json").json();
    assert_eq!((&shown["id"], &shown["level"], shown.get("unparsed")), (&json!(3), &json!("FORWARD"), None));
    target.run("topic create a").ok();
    target.run_with("produce a --schema :.old:a-value", br#"{"to":{"city":"Bern"}}"#).ok();
    assert_eq!(target.run("consume a").ok(), "{\"to\":{\"city\":\"Bern\"}}\n");
}

#[test]
fn a_follower_copies_what_changes_later() {
    let (source, target) = (broker(), broker());
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "scratch", "\"int\"");
    let mut follow =
        command(&["schema", "import", "--follow", "--json", "--from", url(&source), "-b", &target.address]);
    let mut follower = Background(follow.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let rounds = BufReader::new(follower.0.stdout.take().unwrap()).lines();
    let mut rounds = rounds.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert_eq!(rounds.next().unwrap()["registered"], 2);

    register(&source, "orders-value", &order(&[ITEM, TIP]));
    assert_eq!(rounds.next().unwrap()["registered"], 1);
    source.run("schema delete scratch --permanent").ok();
    assert_eq!(rounds.next().unwrap()["deleted"], 1);
    let copy = export(&target);
    assert_eq!(copy["subjects"]["orders-value"], export(&source)["subjects"]["orders-value"]);
    assert_eq!(
        copy["subjects"]["scratch"]["versions"][0]["deleted"], true,
        "its records can still be read here"
    );
}

/// Imports a file with one version for each subject, after a dry run that must tell the same.
#[track_caller]
fn import_as_previewed(target: &Broker, versions: &Value) -> Value {
    let mut file = json!({ "format": 1, "contexts": {}, "subjects": {} });
    for (name, version) in versions.as_object().unwrap() {
        file["subjects"][name] = json!({ "versions": [version] });
        file["subjects"][name]["versions"][0]["version"] = 1.into();
    }
    let [previewed, done] = [" --dry-run", ""].map(|flag| {
        let ran =
            target.run_with(&format!("schema import --from - --json{flag}"), file.to_string().as_bytes());
        let mut told: Value = serde_json::from_str(&ran.out).expect(&ran.err);
        assert_eq!(ran.code == Some(0), told["failed"] == json!({}));
        told["is_dry_run"].take();
        assert_eq!(told["dry_run"].take(), !flag.is_empty());
        told
    });
    assert_eq!(previewed, done);
    done
}

#[test]
fn the_id_of_a_schema_that_is_left_out_stays_free_for_it() {
    let target = broker();
    let references = json!([{ "name": "Place", "subject": "place", "version": 1 }]);
    let mut versions = json!({
        "a": { "id": 2, "schema": r#"["null","Place"]"#, "references": references },
        ":.test:b": { "id": 1, "schemaType": "XML", "schema": "<a/>" },
    });
    assert_eq!(import_as_previewed(&target, &versions)["registered"], 0);
    for subject in ["new", ":.test:new"] {
        assert_eq!(register(&target, subject, "\"int\"")["id"], 200_001);
    }
    versions["place"] = json!({ "id": 1, "schema": PLACE });
    assert_eq!(import_as_previewed(&target, &versions)["registered"], 2);
}

#[test]
fn an_id_that_the_source_has_deleted_permanently_is_not_assigned_again() {
    let (source, target) = (broker(), broker());
    register(&source, "kept", "\"int\"");
    register(&source, "gone", "\"long\"");
    source.run("schema delete gone --permanent").ok();
    register(&source, ":.emptied:gone", "\"long\"");
    source.run("schema delete :.emptied:gone --permanent").ok();
    target
        .run_with("schema import --from -", export(&source).to_string().as_bytes())
        .tells(0, &["ids above"]);
    assert_eq!(register(&target, ":.emptied:new", "\"float\"")["id"], 200_001);
    assert_eq!(register(&target, "new", "\"float\"")["id"], 200_001);
}

#[test]
fn a_dry_run_finds_each_id_and_guid_with_two_meanings() {
    let target = broker();
    register(&target, "own", "\"int\"");
    let guid = target.run("schema show own --json").json()["guid"].take();
    let versions = json!({
        "first": { "id": 2, "schema": "\"long\"" },
        "id-twice": { "id": 2, "schema": "\"float\"" },
        "id-taken": { "id": 1, "schema": "\"double\"" },
        "guid-taken": { "id": 3, "guid": guid, "schema": "\"bytes\"" },
        "guid-differs": { "id": 1, "guid": "abababab-abab-abab-abab-abababababab", "schema": "\"int\"" },
        "respelt": { "id": 1, "schema": r#"{ "type": "int" }"# },
    });
    for registered in [3, 0] {
        let done = import_as_previewed(&target, &versions);
        let failed = Vec::from_iter(done["failed"].as_object().unwrap().keys());
        assert_eq!(failed, ["guid-differs", "guid-taken", "id-taken", "id-twice"]);
        assert_eq!(done["registered"], registered);
    }
}

fn configure(broker: &Broker, scope: &str, config: &Value) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let registry = Registry::at(Remote::new(url(broker), &Default::default()).unwrap());
        registry.set_config(scope, config.as_object()).await.unwrap();
    });
}

#[test]
fn an_alias_hides_no_versions_from_an_import() {
    let (source, target) = (broker(), broker());
    let import = format!("schema import --from {}", url(&source));
    register(&source, "old-renamed", "\"int\"");
    for round in 0..2 {
        configure(&source, "old", &json!({ "alias": null, "compatibility": "NONE" }));
        for size in 1..=3 {
            register(
                &source,
                "old",
                &json!({ "type": "fixed", "name": "F", "size": 3 * round + size }).to_string(),
            );
        }
        source.run(&format!("schema delete old {}", round + 1)).ok();
        configure(&source, "old", &json!({ "alias": "old-renamed" }));
        target.run(&import).ok();
    }
    let copy = export(&target);
    assert_eq!(copy, export(&source));
    assert_eq!(copy["subjects"]["old"]["versions"][5]["id"], 7);
    assert_eq!(copy["subjects"]["old"]["versions"][1]["deleted"], true);
    assert_eq!(target.run_with("schema check old - --json", b"\"long\"").json()["level"], "BACKWARD");

    configure(&target, "taken", &json!({ "alias": "other" }));
    let done = import_as_previewed(&target, &json!({ "taken": { "id": 1, "schema": "\"int\"" } }));
    assert!(done["failed"]["taken"].as_str().unwrap().contains("alias of other"));
}

#[test]
fn inherited_settings_stay_inherited_and_replaced_ones_are_named() {
    let (source, target) = (broker(), broker());
    for (subject, config) in
        [("heir", json!({ "normalize": true })), ("own", json!({ "compatibility": "NONE" }))]
    {
        register(&source, subject, "\"int\"");
        configure(&source, subject, &config);
    }
    configure(&source, ":.__GLOBAL:", &json!({ "compatibility": "NONE" }));
    configure(&target, "", &json!({ "compatibility": "FORWARD", "compatibilityGroup": "g" }));
    target.run("schema mode --set READONLY_OVERRIDE").ok();
    for flag in [" --dry-run", ""] {
        target.run(&format!("schema import --from {}{flag}", url(&source))).tells(
            0,
            &[
                "FORWARD -> NONE",
                "READONLY_OVERRIDE -> READWRITE",
                "compatibilityGroup of the whole registry stays g",
            ],
        );
    }
    configure(&target, ":.__GLOBAL:", &json!({ "compatibility": "FULL" }));
    target.run("schema mode :.__GLOBAL: --set READONLY").ok();
    let copy = export(&target);
    assert_eq!(
        ["heir", "own"].map(|name| &copy["subjects"][name]["config"]["compatibilityLevel"]),
        ["FULL", "NONE"]
    );
    assert_eq!(copy["global"]["mode"], "READONLY");
}

#[test]
fn a_subject_differs_if_what_it_references_does() {
    let target = broker();
    let references = json!([{ "name": "Place", "subject": "place", "version": 1 }]);
    let mut versions = json!({ "place": { "id": 1, "schema": PLACE } });
    versions["a"] = json!({ "id": 2, "schema": r#"["Place"]"#, "references": references });
    import_as_previewed(&target, &versions);
    versions["place"]["schema"] = PLACE.replace("city", "town").into();
    assert!(import_as_previewed(&target, &versions)["failed"]["a"].is_string());
}
