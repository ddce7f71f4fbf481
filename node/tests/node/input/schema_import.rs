//! `highwater schema import` and `export` between two real registries.

use super::harness::{Broker, command, run};
use super::schemas::{ITEM, TIP, broker, order, register, url};
use crate::launcher::Background;
use highwater_registry_client::{Registry, Remote};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

const PLACE: &str = r#"{"type":"record","name":"Place","fields":[{"name":"city","type":"string"}]}"#;

/// Starts a registry with an id gap, a reference to a subject that sorts later, a deleted version, compatibility
/// levels, a mode and a context.
pub(super) fn populated_registry() -> Broker {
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
    let (source, target) = (populated_registry(), broker());
    let import = format!("schema import --from {} --json", url(&source));
    let empty = export(&target);
    assert_eq!(target.run(&format!("{import} --dry-run")).json()["registered"], 5);
    assert_eq!(export(&target), empty);

    // Create the state that an interrupted import leaves.
    let mut part = export(&source);
    part["subjects"] = json!({ "orders-value": { "mode": "IMPORT", "versions": [part["subjects"]["orders-value"]["versions"][0]] } });
    part["subjects"]["orders-value"]["versions"][0]["deleted"] = false.into();
    target.run_with("schema import --from -", part.to_string().as_bytes()).ok();

    let done = target.run(&import).json();
    assert_eq!((&done["registered"], &done["deleted"]), (&json!(4), &json!(1)));
    assert_eq!(export(&target), export(&source));
    let again = target.run(&import).json();
    assert_eq!([&again["registered"], &again["deleted"], &again["configured"]], [0, 0, 0]);
    assert_eq!(
        register(&target, "new-value", "\"double\"")["id"],
        6,
        "new ids are higher than the imported ones"
    );
}

#[test]
fn conflicting_ids_are_reported_and_a_context_avoids_them() {
    let (source, target) = (populated_registry(), broker());
    source.run("schema delete :.test:orders-value --permanent").ok();
    register(&target, "own", "\"float\"");
    // This schema gets id 2, which the source uses for a different schema of the same subject.
    register(&target, "z/place", &PLACE.replace("city", "town"));
    let file = source.file("schemas.json", source.run("schema export").ok().as_bytes());

    let import = format!("schema import --from {file}");
    target
        .run(&import)
        .assert_exit(1, &["z/place: version 1 (id 2) is another schema", "a-value: version 1 uses z/place"]);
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
fn a_merge_renumbers_conflicting_versions_and_refuses_a_taken_id() {
    let target = populated_registry();
    let before = export(&target);
    let mut file = before.clone();
    file["subjects"]["orders-value"]["config"]["compatibilityLevel"] = "NONE".into();
    file["subjects"]["z/place"]["versions"][0] =
        json!({ "version": 1, "id": 100, "schema": PLACE.replace("city", "town") });
    let contract = &mut file["subjects"]["z/place"]["versions"][0];
    contract["metadata"] = json!({ "properties": { "owner": "maps" } });
    contract["ruleSet"] = json!({ "domainRules": [{ "disabled": false, "kind": "TRANSFORM", "mode": "WRITEREAD", "name": "pii", "type": "ENCRYPT" }] });
    let merge = |file: &Value, flags: &str| {
        target.run_with(&format!("schema import --from - --merge {flags}"), file.to_string().as_bytes())
    };
    merge(&file, "--json").assert_exit(1, &["a-value has id 3, which belongs to a different schema"]);
    file["subjects"]["a-value"]["versions"][0]["id"] = 101.into();
    let preview = merge(&file, "--json --dry-run").json();
    assert_eq!(export(&target), before);

    for added in [2, 0] {
        let done = merge(&file, "--json").json();
        assert_eq!([&done["registered"], &done["deleted"], &done["configured"]], [added, added, 0]);
        assert_eq!(done["differences"], preview["differences"]);
    }
    for text in ["stays FULL, but is NONE", "id 101 has another GUID", "first register version 2 of z/place"]
    {
        assert!(preview["differences"].to_string().contains(text), "{preview}");
    }
    let mut after = export(&target);
    let [referrer, place] = ["a-value", "z/place"]
        .map(|name| after["subjects"][name]["versions"].as_array_mut().unwrap().remove(1));
    assert_eq!([&referrer["id"], &place["id"], &referrer["references"][0]["version"]], [101, 100, 2]);
    assert_eq!(after, before);

    target.run("schema mode z/place --unset").ok();
    target.run("schema level --set NONE").ok();
    for advice in ["z/place --from-version 2", "a-value --from-version 2 --reference"] {
        let mut commands = preview["differences"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|line| line.as_str()?.split('`').nth(1));
        let advised = commands.find(|it| it.contains(advice)).unwrap();
        target.run(&advised.replace("highwater ", "").replace('\'', "")).ok();
    }
    let latest = export(&target)["subjects"]["z/place"]["versions"].as_array_mut().unwrap().pop().unwrap();
    assert_eq!([&latest["version"], &latest["id"]], [3, 100]);
    assert_eq!([&latest["metadata"], &latest["ruleSet"]], [&place["metadata"], &place["ruleSet"]]);
}

#[test]
fn import_with_follow_copies_later_changes() {
    let (source, target) = (broker(), broker());
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "scratch", "\"int\"");
    let mut follow =
        command(&["schema", "import", "--follow", "--json", "--from", url(&source), "-b", &target.address]);
    let mut follower = Background::spawn(follow.stdout(Stdio::piped()).stderr(Stdio::null()));
    let rounds = BufReader::new(follower.take_stdout()).lines();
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

/// Imports a file with one version per subject, and asserts that a preceding dry run reports the same result.
#[track_caller]
fn import_as_previewed(target: &Broker, versions: &Value) -> Value {
    let mut file = json!({ "format": 1, "contexts": {}, "subjects": {} });
    for (name, version) in versions.as_object().unwrap() {
        file["subjects"][name] = json!({ "versions": [version] });
        file["subjects"][name]["versions"][0]["version"] = 1.into();
    }
    let [previewed, done] = [" --dry-run", ""].map(|flag| {
        let output =
            target.run_with(&format!("schema import --from - --json{flag}"), file.to_string().as_bytes());
        let mut report: Value = serde_json::from_str(&output.out).expect(&output.err);
        assert_eq!(output.code == Some(0), report["failed"] == json!({}));
        report["is_dry_run"].take();
        assert_eq!(report["dry_run"].take(), !flag.is_empty());
        report
    });
    assert_eq!(previewed, done);
    done
}

#[test]
fn the_id_of_a_skipped_schema_stays_reserved() {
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
        .assert_exit(0, &["ids above"]);
    assert_eq!(register(&target, ":.emptied:new", "\"float\"")["id"], 200_001);
    assert_eq!(register(&target, "new", "\"float\"")["id"], 200_001);
}

#[test]
fn a_dry_run_finds_every_id_and_guid_conflict() {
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
        target.run(&format!("schema import --from {}{flag}", url(&source))).assert_exit(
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
fn a_subject_conflicts_if_its_reference_conflicts() {
    let target = broker();
    let references = json!([{ "name": "Place", "subject": "place", "version": 1 }]);
    let mut versions = json!({ "place": { "id": 1, "schema": PLACE } });
    versions["a"] = json!({ "id": 2, "schema": r#"["Place"]"#, "references": references });
    import_as_previewed(&target, &versions);
    versions["place"]["schema"] = PLACE.replace("city", "town").into();
    assert!(import_as_previewed(&target, &versions)["failed"]["a"].is_string());
}

#[test]
fn the_advised_command_opens_the_target_although_a_setting_names_the_source() {
    let (source, target) = (broker(), broker());
    source.run("schema mode --set READONLY").ok();
    let config = source.file("client.properties", format!("schema.registry.url={}", url(&source)).as_bytes());
    for flags in [String::new(), format!(" --schema-registry {}", url(&target))] {
        let import = target.run(&format!("schema import --from {} --config {config}{flags}", url(&source)));
        let advice =
            import.err.split('`').find_map(|part| part.strip_prefix("highwater ")).expect(&import.err);
        run(&format!("{advice} --config {config}")).ok();
        assert_eq!(export(&source)["global"]["mode"], "READONLY");
        assert_eq!(export(&target)["global"]["mode"], "READWRITE");
    }
}

#[test]
fn an_identical_version_with_another_id_conflicts_only_if_the_sources_id_is_taken() {
    let (source, target) = (broker(), broker());
    register(&source, "gone", "\"string\"");
    source.run("schema delete gone").ok();
    source.run("schema delete gone --permanent").ok();
    register(&target, "shared", "\"int\"");
    register(&source, "shared", "\"int\"");
    register(&source, "shared", "\"long\"");
    let import = format!("schema import --from {}", url(&source));
    let before = export(&target);
    assert!(target.run(&format!("{import} --dry-run")).ok().contains("1 version added"));
    assert_eq!(export(&target), before);
    assert!(target.run(&import).ok().contains("1 version added"));
    assert!(target.run(&import).ok().contains("0 versions added"));
    let after = export(&target);
    assert_eq!(after["subjects"]["shared"]["versions"][1]["id"], 3);
    assert_eq!(after["subjects"]["__highwater_mirror_id_2"]["versions"][0]["id"], 2);

    register(&target, "own", "\"float\"");
    register(&target, "taken", "\"bytes\"");
    register(&source, "taken", "\"bytes\"");
    for command in [format!("{import} --dry-run"), import] {
        target.run(&command).assert_exit(1, &["taken: version 1 has id 5 here"]);
    }
}
