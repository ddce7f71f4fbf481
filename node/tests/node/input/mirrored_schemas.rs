//! `highwater mirror create --schemas` between two real registries.

use super::harness::Broker;
use super::schema_import::{export, lived_in};
use super::schemas::{ITEM, TIP, broker, order, register, url};
use crate::retry::Retry;
use serde_json::{Value, json};
use std::time::Duration;

fn mirror(source: &Broker, ours: &Broker, interval: &str) {
    let (from, registry) = (&source.address, url(source));
    ours.run(&format!("mirror create old --from {from} --schemas {registry} --interval {interval}")).ok();
}

#[track_caller]
fn until(what: &str, is_so: impl Fn() -> bool) {
    Retry::within(Duration::from_secs(60)).until(what, is_so);
}

/// Retries a read-only command until it succeeds, and returns its output. An export can fail while the mirror
/// changes the registry, and a status while the controller is busy.
#[track_caller]
fn query(broker: &Broker, line: &str) -> String {
    Retry::within(Duration::from_secs(60)).run(|| {
        let ran = broker.run(line);
        match ran.code {
            Some(0) => Ok(ran.out),
            code => Err(format!("`{line}` exited with {code:?}\n{}{}", ran.out, ran.err)),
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
fn a_registry_comes_along_with_its_ids_and_follows() {
    // Ours has no port for the registry, like a controller that is no broker.
    let (source, ours) = (lived_in(), Broker::start());
    mirror(&source, &ours, "100ms");
    until("the registry is copied", || export_with_retry(&ours) == export(&source));

    source.run("schema level orders-value --set NONE").ok();
    source.run("schema delete a-value").ok();
    // A new subject makes the mirror read everything. Without one it rests for a hundred times as long as its last reading took.
    register(&source, "new-value", "\"double\"");
    until("the changes follow", || export_with_retry(&ours) == export(&source));
}

#[test]
fn an_id_that_means_something_else_here_is_named_and_kept() {
    let (source, ours) = (broker(), broker());
    register(&ours, "own", "\"float\"");
    register(&source, "clashes", "\"int\"");
    register(&source, "fits", "\"long\"");
    mirror(&source, &ours, "100ms");
    until("the status names the subject", || {
        query(&ours, "mirror status old --json")
            .contains("The subject clashes is not copied whole: version 1 (id 1)")
    });
    assert_eq!(
        [ids(&ours, "own"), ids(&ours, "fits"), ids(&ours, "clashes")],
        [vec![json!(1)], vec![json!(2)], vec![]]
    );
}

#[test]
fn a_promotion_brings_the_last_schemas_and_later_only_additions_follow() {
    let (source, ours) = (broker(), broker());
    source.run("topic create orders").ok();
    source.run("topic create other").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    // No round comes by itself after the first.
    mirror(&source, &ours, "1h");
    until("the first version is copied", || ids(&ours, "orders-value") == [1]);

    register(&source, "orders-value", &order(&[ITEM, TIP]));
    source.run("schema mode --set READONLY").ok();
    ours.run("mirror promote old orders").ok();
    assert_eq!(ids(&ours, "orders-value"), [1, 2]);

    ours.run("schema level orders-value --set FULL").ok();
    ours.run("schema delete orders-value 1").ok();
    let moved = export(&ours);
    assert_eq!(moved["global"]["mode"], "READWRITE");
    source.run("schema mode --set READWRITE").ok();
    register(&source, "other-value", "\"int\"");
    ours.run("mirror promote old other").ok();
    assert_eq!(ids(&ours, "other-value"), [3]);
    assert_eq!(export(&ours)["subjects"]["orders-value"], moved["subjects"]["orders-value"]);
}

#[test]
fn create_says_when_the_address_is_no_registry() {
    let (source, ours) = (broker(), broker());
    let from = &source.address;
    ours.run(&format!("mirror create old --from {from} --schemas http://{from}"))
        .tells(1, &["schema registry"]);
}

#[test]
fn a_later_wave_gets_its_schemas_through_the_mirror_of_the_first() {
    let (source, ours) = (broker(), broker());
    source.run("topic create orders").ok();
    mirror(&source, &ours, "1h");
    ours.run("mirror create old --topics orders").ok();
    assert!(ours.run("mirror promote old").ok().contains("new versions in only one of them"));
    source.run("topic create other").ok();
    register(&source, "other-value", "\"int\"");
    ours.run(&format!("mirror create later --from {} --topics other", source.address)).ok();
    ours.run("mirror promote later").ok();
    assert_eq!(ids(&ours, "other-value"), [1]);
}

#[test]
fn what_a_trial_changes_in_our_registry_is_restored_or_named() {
    let (source, ours) = (broker(), broker());
    source.run("topic create orders other").ok();
    register(&source, "orders-value", &order(&[ITEM]));
    register(&source, "other-value", "\"int\"");
    assert!(ours.run(&format!("mirror create old --from {}", source.address)).ok().contains("--schemas URL"));
    mirror(&source, &ours, "1h");
    ours.run("mirror verify old").ok();
    ours.run("schema delete other-value").ok();
    register(&ours, "orders-value", &order(&[ITEM, TIP]));
    assert!(ours.run("mirror promote old orders").ok().contains("than at the source: orders-value."));
    assert_eq!(export(&ours)["subjects"]["other-value"], export(&source)["subjects"]["other-value"]);

    source.run("schema level --set FULL").ok();
    assert!(ours.run("mirror verify old").ok().contains("the global level"));
}

#[test]
fn schemas_that_both_registries_get_between_two_waves_have_different_ids() {
    let (source, ours) = (broker(), broker());
    source.run("topic create orders other").ok();
    for context in ["", ":.test:"] {
        register(&source, &format!("{context}first"), "\"int\"");
    }
    mirror(&source, &ours, "1h");
    ours.run("mirror promote old orders").ok();
    assert_eq!(export(&ours), export(&source));
    for context in ["", ":.test:"] {
        assert_eq!(register(&ours, &format!("{context}orders-value"), "\"long\"")["id"], 200_001);
        register(&source, &format!("{context}other-value"), "\"float\"");
    }
    // A changed mirror starts anew, and finds the gap in place.
    mirror(&source, &ours, "30m");
    ours.run("mirror promote old other").ok();
    assert_eq!([ids(&ours, "other-value"), ids(&ours, ":.test:other-value")], [[2], [2]]);
    assert_eq!(register(&ours, "last", "\"double\"")["id"], 200_002);
    assert!(!export(&ours).to_string().contains("__highwater"));
}

#[test]
fn a_version_that_both_registries_have_assigned_is_copied_once_ours_is_deleted() {
    let (source, ours) = (broker(), broker());
    source.run("topic create orders").ok();
    mirror(&source, &ours, "1h");
    ours.run("mirror verify old").ok();
    register(&ours, "orders-value", "\"long\"");
    register(&source, "orders-value", "\"int\"");
    ours.run("mirror promote old").tells(1, &["delete that version permanently"]);
    purge(&ours, "orders-value");
    ours.run("mirror promote old").ok();
    ours.run("mirror verify old").ok();
    assert_eq!(ids(&ours, "orders-value"), [1]);
}

fn purge(broker: &Broker, subject: &str) {
    broker.run(&format!("schema delete {subject}")).ok();
    broker.run(&format!("schema delete {subject} --permanent")).ok();
}

#[test]
fn create_refuses_our_own_registry() {
    let (source, ours) = (broker(), broker());
    ours.run(&format!("mirror create old --from {} --schemas {}", source.address, url(&ours)))
        .tells(1, &["this cluster's own registry"]);
}

#[test]
fn verify_names_what_does_not_follow_in_a_registry() {
    let (source, ours) = (broker(), broker());
    register(&source, "gone", "\"int\"");
    mirror(&source, &ours, "1h");
    assert!(ours.run("mirror verify old").ok().contains("subjects without versions"));
    purge(&source, "gone");
    assert!(ours.run("mirror verify old").ok().contains("than at the source: gone."));
}

#[test]
fn a_version_conflict_blocks_only_its_topic_and_keeps_the_sources_id() {
    let source = broker();
    let target = broker();
    source.run("topic create orders other").ok();
    mirror(&source, &target, "1h");
    target.run("mirror verify old").ok();
    register(&target, "orders-value", "\"int\"");
    register(&source, "orders-value", "\"int\"");
    target.run("mirror promote old other").ok();
    target.run("mirror promote old").tells(1, &["orders-value"]);
    assert_eq!(ids(&target, "__highwater_mirror_id_1"), [1]);
    assert!(target.run("mirror delete old --delete-topics").ok().contains("Schemas stay"));
    target.run("mirror create old --schemas none").ok();
    assert!(target.run("mirror promote old").ok().contains("without some of the source's schemas"));
}

#[test]
fn subjects_of_an_earlier_stage_neither_block_nor_come_back() {
    let source = broker();
    let target = broker();
    source.run("topic create orders").ok();
    register(&source, "orders-key", "\"int\"");
    mirror(&source, &target, "1h");
    target.run("mirror promote old").ok();
    target.run("mirror delete old").ok();
    purge(&target, "orders-key");
    register(&target, "orders-value", "\"long\"");
    register(&source, "orders-value", "\"float\"");
    source.run("topic create other").ok();
    mirror(&source, &target, "1h");
    assert!(target.run("mirror promote old").ok().contains("orders-key, orders-value"));
    assert!(ids(&target, "orders-key").is_empty());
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
    assert!(target.run("mirror promote old").ok().contains("this mirror copies no schemas: orders"));
}
