//! `highwater mirror create --schemas` between two real registries.

use super::harness::Broker;
use super::schema_import::{export, populated_registry};
use super::schemas::{ITEM, TIP, broker, order, register, url};
use crate::retry::Retry;
use highwater_core::config::ConfigMap;
use highwater_registry_client::{Config, Registry, Remote};
use serde_json::{Value, json};
use std::time::Duration;

fn mirror(source: &Broker, target: &Broker, interval: &str) {
    let (from, registry) = (&source.address, url(source));
    target.run(&format!("mirror create old --from {from} --schemas {registry} --interval {interval}")).ok();
}

#[track_caller]
fn until(description: &str, condition: impl Fn() -> bool) {
    Retry::within(Duration::from_secs(60)).until(description, condition);
}

/// Retries a read-only command until it succeeds, and returns its output. An export can fail while the mirror
/// changes the registry, and a status while the controller is busy.
#[track_caller]
fn query(broker: &Broker, line: &str) -> String {
    Retry::within(Duration::from_secs(60)).run(|| {
        let output = broker.run(line);
        match output.code {
            Some(0) => Ok(output.out),
            code => Err(format!("`{line}` exited with {code:?}\n{}{}", output.out, output.err)),
        }
    })
}

#[track_caller]
fn export_with_retry(broker: &Broker) -> Value {
    serde_json::from_str(&query(broker, "schema export")).expect("one JSON document")
}

fn ids(broker: &Broker, subject: &str) -> Vec<Value> {
    let versions =
        export_with_retry(broker)["subjects"][subject]["versions"].as_array().cloned().unwrap_or_default();
    versions.iter().map(|version| version["id"].clone()).collect()
}

#[test]
fn a_registry_is_mirrored_with_its_ids_and_later_changes() {
    // The target has no registry port, like a controller-only node.
    let (source, target) = (populated_registry(), Broker::start());
    mirror(&source, &target, "100ms");
    until("the registry is copied", || export_with_retry(&target) == export(&source));

    source.run("schema level orders-value --set NONE").ok();
    source.run("schema delete a-value").ok();
    // A new subject triggers a full scan. Otherwise the mirror pauses for 100 times the duration of its last scan.
    register(&source, "new-value", "\"double\"");
    until("the changes follow", || export_with_retry(&target) == export(&source));
}

#[test]
fn a_target_with_its_own_subjects_keeps_its_global_level() {
    let (source, target) = (broker(), broker());
    source.run("schema level --set NONE").ok();
    target.run("schema level --set FULL").ok();
    register(&target, "own-value", "\"double\"");
    register(&source, "same-value", "\"double\"");
    mirror(&source, &target, "100ms");
    until("the copy has the source's level", || target.run("schema level same-value").out.contains("NONE"));
    assert!(query(&target, "schema level own-value").contains("FULL"));
}

#[test]
fn the_subjects_of_a_later_stage_get_the_current_global_level_of_the_source() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders pay --partitions 1").ok();
    register(&source, "orders-value", "\"double\"");
    register(&source, "pay-value", "\"double\"");
    source.run("schema level --set NONE").ok();
    mirror(&source, &target, "100ms");
    target.run("mirror create old --wait").ok();
    target.run("mirror promote old orders").ok();
    source.run("schema level --set FULL").ok();
    target.run("mirror promote old pay").ok();
    assert!(query(&target, "schema level pay-value").contains("FULL"));
    assert!(query(&target, "schema level orders-value").contains("NONE"));
}

#[test]
fn a_topic_of_the_target_does_not_hide_the_changes_to_a_shared_subject() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders --partitions 1").ok();
    target.run("topic create drill-out --partitions 1").ok();
    register(&source, "common", "\"int\"");
    mirror(&source, &target, "100ms");
    target.run("mirror create old --wait").ok();
    register(&target, "common", "\"long\"");
    target.run("mirror promote old").assert_exit(1, &["common", "--accept schemas"]);
}

#[test]
fn a_read_only_registry_is_a_difference_on_a_standby() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders --partitions 1").ok();
    mirror(&source, &target, "100ms");
    target.run("mirror create old --standby --wait").ok();
    target.run("schema mode --set READONLY").ok();
    let verified = target.run("mirror verify old");
    assert!(verified.code == Some(1) && verified.out.contains("has the mode READONLY"), "{}", verified.out);
    target.run("schema mode --set READWRITE").ok();
    target.run("mirror verify old").ok();
}

#[test]
fn a_conflicting_schema_id_is_reported_and_not_overwritten() {
    let (source, target) = (broker(), broker());
    register(&target, "own", "\"float\"");
    register(&source, "clashes", "\"int\"");
    register(&source, "fits", "\"long\"");
    mirror(&source, &target, "100ms");
    until("the status names the subject", || {
        query(&target, "mirror status old --json")
            .contains("The subject clashes is not copied whole: version 1 (id 1)")
    });
    assert_eq!(
        [ids(&target, "own"), ids(&target, "fits"), ids(&target, "clashes")],
        [vec![json!(1)], vec![json!(2)], vec![]]
    );
}

#[test]
fn promotion_copies_the_latest_schemas_and_then_only_additions_are_mirrored() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    source.run("topic create other").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    // With this interval, only the first sync round runs automatically.
    mirror(&source, &target, "1h");
    until("the first version is copied", || ids(&target, "orders-value") == [1]);

    register(&source, "orders-value", &order(&[ITEM, TIP]));
    source.run("schema mode --set READONLY").ok();
    target.run("mirror promote old orders").ok();
    assert_eq!(ids(&target, "orders-value"), [1, 2]);

    target.run("schema level orders-value --set FULL").ok();
    target.run("schema delete orders-value 1").ok();
    let moved = export(&target);
    assert_eq!(moved["global"]["mode"], "READWRITE");
    source.run("schema mode --set READWRITE").ok();
    register(&source, "other-value", "\"int\"");
    target.run("mirror promote old other").ok();
    assert_eq!(ids(&target, "other-value"), [3]);
    assert_eq!(export(&target)["subjects"]["orders-value"], moved["subjects"]["orders-value"]);
}

#[test]
fn create_rejects_an_address_that_is_not_a_registry() {
    let (source, target) = (broker(), broker());
    let from = &source.address;
    target
        .run(&format!("mirror create old --from {from} --schemas http://{from}"))
        .assert_exit(1, &["schema registry"]);
}

#[test]
fn a_later_wave_gets_its_schemas_through_the_mirror_of_the_first() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    mirror(&source, &target, "1h");
    target.run("mirror create old --topics orders").ok();
    assert!(target.run("mirror promote old").ok().contains("new versions in only one of them"));
    source.run("topic create other").ok();
    register(&source, "other-value", "\"int\"");
    target.run(&format!("mirror create later --from {} --topics other", source.address)).ok();
    target.run("mirror promote later").ok();
    assert_eq!(ids(&target, "other-value"), [1]);
}

#[test]
fn trial_changes_in_the_target_registry_are_reverted_or_reported() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "other-value", "\"int\"");
    assert!(
        target.run(&format!("mirror create old --from {}", source.address)).ok().contains("--schemas URL")
    );
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    target.run("schema delete other-value").ok();
    register(&target, "orders-value", &order(&[ITEM, TIP]));
    target
        .run("mirror promote old orders")
        .assert_exit(1, &["schema delete orders-value 2`", "Add --permanent"]);
    assert!(
        target
            .run("mirror promote old orders --accept schemas")
            .ok()
            .contains("than at the source: orders-value.")
    );
    assert_eq!(export(&target)["subjects"]["other-value"], export(&source)["subjects"]["other-value"]);

    source.run("schema level --set FULL").ok();
    assert!(target.run("mirror verify old").ok().contains("the global level"));
}

#[test]
fn schemas_that_both_registries_get_between_two_waves_have_different_ids() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    for context in ["", ":.test:"] {
        register(&source, &format!("{context}first"), "\"int\"");
    }
    mirror(&source, &target, "1h");
    target.run("mirror promote old orders").ok();
    assert_eq!(export(&target), export(&source));
    for context in ["", ":.test:"] {
        assert_eq!(register(&target, &format!("{context}orders-value"), "\"long\"")["id"], 200_001);
        register(&source, &format!("{context}other-value"), "\"float\"");
    }
    // Changing the mirror restarts it, and it must reuse the existing id gap.
    mirror(&source, &target, "30m");
    target.run("mirror promote old other").ok();
    assert_eq!([ids(&target, "other-value"), ids(&target, ":.test:other-value")], [[2], [2]]);
    assert_eq!(register(&target, "last", "\"double\"")["id"], 200_002);
    assert!(!export(&target).to_string().contains("__highwater"));
}

#[test]
fn a_conflicting_version_is_copied_after_the_target_deletes_its_own() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    register(&target, "orders-value", "\"long\"");
    let own_ids = ids(&target, "orders-value");
    register(&source, "orders-value", "\"int\"");
    target.run("mirror promote old").assert_exit(1, &["delete that version permanently"]);
    purge(&target, "orders-value");
    assert_eq!(ids(&target, &format!("__highwater_mirror_id_{}", own_ids[0])), own_ids);
    target.run("mirror promote old").ok();
    target.run("mirror verify old").ok();
    assert_eq!(ids(&target, "orders-value"), [1]);
}

fn purge(broker: &Broker, subject: &str) {
    broker.run(&format!("schema delete {subject}")).ok();
    broker.run(&format!("schema delete {subject} --permanent")).ok();
}

#[test]
fn create_rejects_the_targets_own_registry() {
    let (source, target) = (broker(), broker());
    target
        .run(&format!("mirror create old --from {} --schemas {}", source.address, url(&target)))
        .assert_exit(1, &["this cluster's own registry"]);
}

#[test]
fn verify_reports_registry_state_that_is_not_mirrored() {
    let (source, target) = (broker(), broker());
    register(&source, "gone", "\"int\"");
    mirror(&source, &target, "1h");
    assert!(target.run("mirror verify old").ok().contains("subjects without versions"));
    purge(&source, "gone");
    assert!(target.run("mirror verify old").ok().contains("than at the source: gone."));
}

#[test]
fn a_version_conflict_blocks_only_its_topic_and_keeps_the_sources_id() {
    let source = broker();
    let target = broker();
    source.run("topic create orders other").ok();
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    register(&target, "orders-value", "\"long\"");
    register(&source, "orders-value", "\"int\"");
    target.run("mirror promote old other").ok();
    target.run("mirror promote old").assert_exit(1, &["orders-value"]);
    assert_eq!(ids(&target, "__highwater_mirror_id_1"), [1]);
    assert!(target.run("mirror delete old --delete-topics").ok().contains("Schemas stay"));
    target.run("mirror create old --schemas none").ok();
    assert!(
        target
            .run("mirror promote old --accept schemas")
            .ok()
            .contains("without some of the source's schemas")
    );
}

#[test]
fn a_conflict_of_an_unselected_topic_blocks_only_its_own_stage() {
    let source = broker();
    let target = broker();
    source.run("topic create orders other pay").ok();
    let from = &source.address;
    let registry = url(&source);
    target.run(&format!("mirror create old --from {from} --schemas {registry} --topics orders,other")).ok();
    target.run("mirror verify old").ok();
    register(&target, "pay-value", "\"long\"");
    register(&source, "pay-value", &order(&[ITEM]));
    assert!(target.run("mirror promote old orders").ok().contains("before you migrate the topic pay"));

    register_referrer(&source, "pay-events", "pay-value");
    target.run("mirror promote old").assert_exit(1, &["correctly: 2 (pay-events).", "--accept schemas"]);
    target.run("mirror promote old --accept schemas").ok();
    target.run("mirror create old --topics pay --wait").assert_exit(1, &["pay-value is not copied whole"]);
    target.run("mirror promote old --accept schemas").assert_exit(1, &["delete that version permanently"]);
}

/// Promotes `orders` and deletes its mirror. The source then has the topic `other` for the next stage.
fn complete_first_stage(source: &Broker, target: &Broker) {
    source.run("topic create orders").ok();
    mirror(source, target, "1h");
    let import = format!("`highwater schema import --from {} --merge`", url(source));
    assert!(!target.run("mirror status old").ok().contains(&import));
    for verb in ["promote", "verify", "delete"] {
        assert!(target.run(&format!("mirror {verb} old")).ok().contains(&import), "{verb}");
    }
    source.run("topic create other").ok();
}

/// Registers a schema that references version 1 of `used`, which must be an `order`.
fn register_referrer(broker: &Broker, subject: &str, used: &str) {
    register(broker, &format!("{subject} --reference Order={used}:1"), r#"["Order"]"#);
}

#[test]
fn a_later_stage_copies_every_id_and_undoes_no_permanent_deletion() {
    let (source, target) = (broker(), broker());
    register(&source, "orders-key", "\"int\"");
    register(&source, "other-key", "\"int\"");
    register(&source, "shared", &order(&[ITEM]));
    register(&source, "shared", &order(&[ITEM, TIP]));
    register(&source, "used", &order(&[TIP]));
    register(&source, "twin", &order(&[ITEM]));
    register(&source, "com.Idle", "\"int\"");
    complete_first_stage(&source, &target);
    target.run("schema delete com.Idle").ok();
    for deleted in ["orders-key", "shared 2", "twin", "used"] {
        purge(&target, deleted);
    }
    register(&target, "orders-value", "\"long\"");
    register(&source, "orders-value", "\"float\"");
    register(&source, "orders-events", "\"double\"");
    register(&source, "orders-new", "\"int\"");
    register_referrer(&source, "other-value", "used");
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    target.run("mirror promote old --dry-run").assert_exit(1, &["may need them: com.Idle, used."]);
    let report = target.run("mirror promote old --accept schemas").ok().to_owned();
    assert!(
        report.contains("decode: orders-key, shared, twin.")
            && report.contains("source: com.Idle, used, orders-value."),
        "{report}"
    );
    assert!(ids(&target, "orders-key").is_empty() && ids(&target, "twin").is_empty());
    assert_eq!(ids(&target, "orders-new"), [1]);
    register(&target, "twin", "\"int\"");
    assert_eq!(export(&target)["subjects"]["twin"]["versions"][0]["version"], 1);
    let subjects = ["shared", "__highwater_mirror_purged_3", "__highwater_mirror_id_5", "orders-events"];
    assert_eq!(subjects.map(|name| ids(&target, name)), [[2], [3], [5], [6]]);
    assert_eq!(export(&target)["subjects"]["used"]["versions"][0]["deleted"], true);
}

#[test]
fn a_later_stage_keeps_referenced_subjects_and_asks_about_missing_ids() {
    let (source, target) = (broker(), broker());
    register(&source, "other-key", &order(&[ITEM]));
    register(&source, "other-value", "\"int\"");
    complete_first_stage(&source, &target);
    register_referrer(&target, "orders-value", "other-key");
    source.run("schema delete other-key").ok();
    source.run("schema delete other-value").ok();
    register(&source, "orders-value", &order(&[TIP]));
    register_referrer(&source, "orders-events", "orders-value");
    mirror(&source, &target, "1h");
    target
        .run("mirror promote old other")
        .assert_exit(1, &["correctly: 4 (orders-events).", "--accept schemas"]);
    let report = target.run("mirror promote old --accept schemas").ok().to_owned();
    assert!(
        report.contains("reference them: other-key.") && report.contains("decode: other-value."),
        "{report}"
    );
}

#[test]
fn check_lists_the_schema_conflicts_that_would_block_the_selected_topics() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders payments").ok();
    register(&source, "orders-value", "\"double\"");
    register(&target, "orders-value", "\"string\"");
    let before = export(&target);
    let check = format!("mirror check --from {} --schemas {}", source.address, url(&source));

    let refused = target.run(&check);
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.out.contains("problems:\n  The subject orders-value is not copied whole"),
        "{}",
        refused.out
    );
    let report = target.run(&format!("{check} --topics payments")).ok().to_owned();
    assert!(report.contains("Resolve this before you migrate the topic orders"), "{report}");
    assert_eq!(export(&target), before);
}

#[test]
fn subjects_that_the_source_hides_stay_and_need_a_decision() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "allow.everyone.if.no.acl.found=true"];
    let mut flags = vec!["--listen", "127.0.0.1:0", "--schemas", "127.0.0.1:0"];
    flags.extend(settings.into_iter().flat_map(|setting| ["--set", setting]));
    let (source, target) = (Broker::with(&flags, &[]), Broker::with(&flags, &[]));
    source.run("topic create orders").ok();
    register(&source, "com.Shared", "\"double\"");
    let source_flags = format!("--from {} --schemas {}", source.address, url(&source));
    target.run(&format!("mirror create old {source_flags} --no-acls --wait")).ok();

    // The subject's first ACL hides it from everybody else.
    source.run("acl allow --user ann --operation read --topic com.Shared").ok();
    let hidden = "has subjects that the mirror's user may not describe";
    target.run("mirror promote old").assert_exit(1, &[hidden, "--accept schemas"]);
    assert!(query(&target, "schema list").contains("com.Shared"));
    assert!(target.run(&format!("mirror check {source_flags}")).out.contains(hidden));
}

#[test]
fn check_reads_the_registry() {
    let source = broker();
    let target = broker();
    source.run("topic create orders").ok();
    let from = &source.address;
    target.run(&format!("mirror check --from {from} --schemas {}", url(&source))).ok();
    let refused = target.run(&format!("mirror check --from {from} --schemas http://{from}"));
    assert_eq!(refused.code, Some(1));
    assert!(refused.out.contains("schema registry cannot be read"), "{}", refused.out);
}

#[test]
fn a_promotion_without_the_registry_does_not_claim_to_be_complete() {
    let source = broker();
    let target = broker();
    source.run("topic create orders").ok();
    register(&source, "orders-value", "\"int\"");
    target.run(&format!("mirror create old --from {}", source.address)).ok();
    target.run("mirror promote old").assert_exit(1, &["--accept schemas"]);
    assert!(
        target
            .run("mirror promote old --accept schemas")
            .ok()
            .contains("this mirror copies no schemas: orders")
    );
    target
        .run(&format!("mirror create old --schemas {} --wait", url(&source)))
        .assert_exit(1, &["schema import"]);
    assert!(target.run("mirror verify old").ok().contains("schema import"));
}

#[test]
fn a_latest_version_that_the_source_purged_between_attempts_needs_a_decision() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "orders-value", &order(&[ITEM, TIP]));
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    target.run("mirror delete old --delete-topics --execute").ok();
    purge(&source, "orders-value 2");
    mirror(&source, &target, "1h");
    target.run("mirror promote old other").ok();
    target.run("mirror promote old").assert_exit(1, &["schema delete orders-value 2`", "--accept schemas"]);
    target.run("schema delete orders-value 2").ok();
    target.run("mirror promote old").ok();
}

#[test]
fn a_shared_subject_that_the_source_purged_between_attempts_needs_a_decision() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    register(&source, "com.shop.Old", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    target.run("mirror delete old --delete-topics --execute").ok();
    purge(&source, "com.shop.Old");
    mirror(&source, &target, "1h");
    target.run("mirror promote old").assert_exit(1, &["these subjects: com.shop.Old", "--accept schemas"]);
    target.run("schema delete com.shop.Old").ok();
    target.run("mirror promote old").ok();
}

#[test]
fn an_older_version_that_the_source_purged_between_attempts_is_soft_deleted() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "orders-value", &order(&[ITEM, TIP]));
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    target.run("mirror delete old --delete-topics --execute").ok();
    purge(&source, "orders-value 1");
    mirror(&source, &target, "1h");
    target.run("mirror promote old").ok();
    let versions = export(&target)["subjects"]["orders-value"]["versions"].take();
    let deleted = Vec::from_iter(versions.as_array().unwrap().iter().map(|it| it["deleted"] == true));
    assert_eq!(deleted, [true, false]);
}

#[test]
fn a_version_that_both_registries_got_keeps_both_ids_and_later_versions_follow() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    register(&source, "first", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror promote old orders").ok();
    register(&target, "shared", &order(&[ITEM]));
    register(&source, "shared", &order(&[ITEM]));
    register(&source, "shared", &order(&[ITEM, TIP]));
    register(&source, "other-value", &order(&[ITEM]));
    target.run("mirror promote old other").ok();
    assert_eq!(ids(&target, "shared"), [200_001, 3]);
    assert_eq!([ids(&target, "__highwater_mirror_id_2"), ids(&target, "other-value")], [[2], [2]]);
}

#[test]
fn an_identical_version_conflicts_if_the_sources_id_denotes_another_schema() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    register(&target, "own", "\"float\"");
    register(&target, "orders-value", "\"int\"");
    register(&source, "orders-value", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror promote old --accept schemas").assert_exit(1, &["version 1 has id 2 here"]);
    target.run("mirror create old --wait").assert_exit(1, &["cannot copy every schema", "orders-value"]);
    register(&target, "orders-key", "\"long\"");
    target.run("mirror promote old").assert_exit(1, &["which --accept does not cover", "resolved first"]);
    target.run("mirror create old --schemas none --wait").ok();
}

#[test]
fn a_subject_of_a_copied_topic_that_only_the_target_has_needs_a_decision() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    mirror(&source, &target, "1h");
    register(&target, "orders-value", "\"int\"");
    register(&target, "local-value", "\"int\"");
    target.run("mirror promote old other").ok();
    target.run("mirror promote old").assert_exit(1, &["schema delete orders-value 1`", "--accept schemas"]);
    target.run("schema delete orders-value 1").ok();
    target.run("mirror promote old").ok();
}

#[test]
fn shared_versions_and_levels_need_a_decision_once_all_promoted_topics_are_deleted() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders other").ok();
    register(&source, "shared", &order(&[ITEM]));
    for subject in ["kept", "retired"] {
        register(&source, subject, &order(&[ITEM]));
        register(&source, subject, &order(&[ITEM, TIP]));
    }
    mirror(&source, &target, "1h");
    target.run("mirror promote old").ok();
    register(&target, "shared", &order(&[ITEM, TIP]));
    target.run("schema level --set NONE").ok();
    target.run("schema level shared --set NONE").ok();
    target.run("schema delete kept 2").ok();
    source.run("schema delete retired 2").ok();
    target.run("mirror delete old").ok();
    target.run("topic delete orders other").ok();
    let from = &source.address;
    let registry = url(&source);
    target.run(&format!("mirror create old --from {from} --schemas {registry} --topics orders")).ok();
    let remedies = [
        "schema delete shared 2",
        "schema level --set BACKWARD",
        "schema level shared --set BACKWARD",
        "schema delete kept 2 --permanent",
        "schema delete retired 2",
    ];
    target.run("mirror promote old").assert_exit(1, &remedies);
    for remedy in remedies {
        target.run(remedy).ok();
    }
    target.run("mirror promote old").ok();
    assert_eq!(ids(&target, "kept"), ids(&source, "kept"));
}

#[track_caller]
fn assert_level(broker: &Broker, subject: &str, level: &str) {
    let output = query(broker, format!("schema level {subject}").trim_end());
    assert!(output.contains(level), "{subject} lacks the level {level}: {output}");
}

#[test]
fn a_later_stage_keeps_local_levels_and_updates_copied_ones() {
    let (source, target) = (broker(), broker());
    for subject in ["other-key", "other-value"] {
        register(&source, subject, "\"int\"");
        source.run(&format!("schema level {subject} --set FORWARD")).ok();
    }
    complete_first_stage(&source, &target);
    target.run("schema level other-value --set FULL").ok();
    source.run("schema level other-key --set NONE").ok();
    mirror(&source, &target, "1h");
    let remedy = "schema level other-value --set FORWARD";
    target.run("mirror promote old other").assert_exit(1, &["stays FULL", remedy, "--accept schemas"]);
    assert_level(&target, "other-value", "FULL");
    assert_level(&target, "other-key", "NONE");

    target.run(remedy).ok();
    target.run("mirror promote old other --dry-run").ok();
    source.run("schema level other-value --set NONE").ok();
    target.run("mirror promote old other").ok();
    assert_level(&target, "other-value", "NONE");
}

#[test]
fn a_first_mirror_keeps_the_levels_that_the_target_has_set() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders").ok();
    source.run("schema level --set NONE").ok();
    register(&source, "orders-key", "\"int\"");
    register(&source, "orders-value", "\"int\"");
    target.run("schema level --set FULL").ok();
    target.run("schema level orders-key --set FORWARD").ok();
    mirror(&source, &target, "1h");
    let remedies = ["schema level --set NONE", "schema level orders-key --set NONE"];
    target.run("mirror promote old").assert_exit(1, &remedies);
    target.run("mirror promote old --accept schemas").ok();
    for (subject, level) in [("", "FULL"), ("orders-key", "FORWARD"), ("orders-value", "NONE")] {
        assert_level(&target, subject, level);
    }
}

#[test]
fn another_registry_is_copied_only_after_the_first_is_forgotten() {
    let [source, staging, target] = [broker(), broker(), broker()];
    source.run("topic create orders --partitions 1").ok();
    register(&source, "orders-value", "\"double\"");
    register(&staging, "orders-value", "\"double\"");
    register(&staging, "experiment-value", "\"long\"");
    mirror(&source, &target, "100ms");
    let create = |name| format!("mirror create {name} --from {} --schemas {}", source.address, url(&staging));
    let refusals = [create("old"), create("old") + " --dry-run", create("later")].map(|it| target.run(&it));
    for refusal in &refusals {
        assert!(refusal.code == Some(1) && refusal.err.contains("Correct --schemas"), "{}", refusal.err);
    }
    assert!(ids(&target, "experiment-value").is_empty());

    let remedy = refusals[0].err.split('`').find_map(|it| it.strip_prefix("highwater ")).expect("a command");
    target.run(remedy).ok();
    assert!(target.run(&create("old")).ok().contains("is the schema registry of the cluster"));
    until("the other registry is copied", || !ids(&target, "experiment-value").is_empty());
}

#[test]
fn a_standby_keeps_its_ids_apart_when_its_source_migrates_from_a_third_cluster() {
    let [old, main, standby] = [broker(), broker(), broker()];
    register(&old, "orders-value", "\"int\"");
    mirror(&main, &standby, "1h");
    standby.run("mirror verify old").ok();
    mirror(&old, &main, "1h");
    main.run("mirror verify old").ok();
    standby.run("mirror verify old").ok();
    register(&main, "new-value", "\"long\"");
    register(&standby, "new-value", "\"double\"");
    assert_ne!(ids(&main, "new-value"), ids(&standby, "new-value"));
}

#[test]
fn a_paused_mirror_copies_the_schemas_that_a_running_one_needs() {
    let [source, target] = [broker(), broker()];
    source.run("topic create orders --partitions 1").ok();
    target.run(&format!("mirror create records --from {} --wait", source.address)).ok();
    mirror(&source, &target, "100ms");
    target.run("mirror pause old").ok();
    register(&source, "orders-value", "\"int\"");
    until("the schema is copied", || !ids(&target, "orders-value").is_empty());
}

#[test]
fn a_poll_finds_the_first_id_after_a_gap() {
    let [old, main, standby] = [broker(), broker(), broker()];
    register(&old, "orders-value", "\"int\"");
    mirror(&old, &main, "1h");
    main.run("mirror verify old").ok();
    // The next full read is due after six intervals, which is later than `until` waits.
    mirror(&main, &standby, "11s");
    standby.run("mirror verify old").ok();
    register(&main, "orders-value", "\"long\"");
    until("the new version is copied", || ids(&standby, "orders-value").len() == 2);
}

#[test]
fn a_standby_follows_the_registry_despite_a_topic_and_a_subject_of_its_own() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders --partitions 1").ok();
    register(&source, "shared", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror create old --standby --wait").ok();
    target.run("topic create drill --partitions 1").ok();
    register(&target, "drill-value", "\"int\"");
    source.run("schema level --set FULL").ok();
    source.run("schema delete shared").ok();
    target.run("mirror verify old").ok();
    assert!(query(&target, "schema level").contains("FULL"));
    assert!(!query(&target, "schema list").contains("shared"));
    assert!(target.run("mirror failover old").ok().contains("may use a schema that is missing here"));
}

#[test]
fn a_standby_follows_the_registry_although_it_keeps_a_retired_topic() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders legacy --partitions 1").ok();
    register(&source, "shared", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror create old --standby --wait").ok();
    source.run("topic delete legacy").ok();
    target.run("mirror verify old").assert_exit(1, &[]);
    target.run("mirror failover old legacy").ok();
    target.run("mirror create old --exclude-topics legacy").ok();
    source.run("schema level --set FULL").ok();
    source.run("schema delete shared").ok();
    target.run("mirror verify old").ok();
    assert!(query(&target, "schema level").contains("FULL"));
    assert!(!query(&target, "schema list").contains("shared"));
}

#[test]
fn a_trials_subject_does_not_hide_its_global_level() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders --partitions 1").ok();
    mirror(&source, &target, "1h");
    target.run("mirror promote old").ok();
    target.run("schema level --set NONE").ok();
    register(&target, "drill-value", "\"int\"");
    target.run("topic delete orders").ok();
    target.run("mirror create old --wait").ok();
    target.run("mirror promote old").assert_exit(1, &["schema level --set BACKWARD"]);
}

#[test]
fn a_global_setting_or_mode_that_differs_needs_a_decision() {
    let (source, target) = (broker(), broker());
    source.run("topic create orders pay --partitions 1").ok();
    mirror(&source, &target, "1h");
    target.run("mirror promote old orders").ok();
    enable_normalization(&source);
    target.run("schema mode --set READONLY").ok();
    let expected = ["normalize is not set here, and true at the source", "has the mode READONLY"];
    target.run("mirror promote old pay").assert_exit(1, &expected);
    target.run("schema mode --set READWRITE").ok();
    enable_normalization(&target);
    target.run("mirror promote old pay").ok();
}

fn enable_normalization(broker: &Broker) {
    let registry = Registry::at(Remote::new(url(broker), &ConfigMap::new()).unwrap());
    let config = Config::from_iter([("normalize".to_owned(), true.into())]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(registry.set_config("", Some(&config))).unwrap();
}

#[test]
fn repeating_create_after_the_last_promotion_says_that_it_copies_no_schemas() {
    let source = broker();
    let target = broker();
    source.run("topic create orders").ok();
    mirror(&source, &target, "100ms");
    target.run("mirror promote old").ok();
    let repeated = target.run(&format!("mirror create old --schemas {}", url(&source)));
    assert!(repeated.ok().contains("Schemas are no longer copied"), "{}", repeated.out);
}
