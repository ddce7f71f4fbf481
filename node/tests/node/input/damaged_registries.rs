//! A mirror must not pass the loss or the replacement of the source's schema registry on to the target.

use super::harness::Broker;
use super::schemas::{broker, register, url};

/// Starts a source with two topics and their subjects, and a target that mirrors both.
fn mirrored_pair() -> (Broker, Broker) {
    let (source, target) = (broker(), broker());
    source.run("topic create orders refunds --partitions 1").ok();
    register(&source, "orders-value", "\"double\"");
    register(&source, "refunds-value", "\"long\"");
    register(&source, "common", "\"int\"");
    let (from, registry) = (&source.address, url(&source));
    target
        .run(&format!("mirror create old --from {from} --schemas {registry} --standby --interval 1h --wait"))
        .ok();
    (source, target)
}

/// Has the mirror copy the registry, and returns whether each of the three subjects is live in the target.
fn live_subjects(target: &Broker) -> [bool; 3] {
    target.run("mirror verify old");
    let listed = target.run("schema list").ok().to_owned();
    ["orders-value", "refunds-value", "common"].map(|name| listed.contains(name))
}

#[test]
fn a_copy_that_outlives_its_original_keeps_its_subject() {
    let (source, target) = mirrored_pair();
    source.run("topic delete orders").ok();
    source.run("schema delete orders-value").ok();
    source.run("schema delete refunds-value").ok();
    assert_eq!(live_subjects(&target), [true, false, true]);
}

#[test]
fn a_source_without_any_copied_topic_deletes_no_subject() {
    let (source, target) = mirrored_pair();
    source.run("topic delete orders refunds").ok();
    source.run("schema delete common").ok();
    assert_eq!(live_subjects(&target), [true; 3]);

    // The target may have the only copy of a subject, so no message advises its deletion.
    register(&target, "orders-value", "[\"double\", \"null\"]");
    let report = target.run("mirror verify old").out;
    assert!(report.contains("the source may have lost them: orders-value"), "{report}");
    assert!(!report.contains("schema delete"), "{report}");
}

#[test]
fn a_registry_that_has_lost_all_subjects_deletes_none() {
    let (source, target) = mirrored_pair();
    for subject in ["orders-value", "refunds-value", "common"] {
        source.run(&format!("schema delete {subject}")).ok();
        source.run(&format!("schema delete {subject} --permanent")).ok();
    }
    assert_eq!(live_subjects(&target), [true; 3]);
}

#[test]
fn a_promotion_names_the_subjects_that_the_source_has_frozen() {
    let (source, target) = mirrored_pair();
    source.run("schema mode orders-value --set READONLY").ok();
    assert!(
        target
            .run("mirror promote old")
            .ok()
            .contains("read-only at the source, and here too: orders-value.")
    );
}

#[test]
fn a_merge_after_the_promotion_revives_no_permanently_deleted_version() {
    let (source, target) = mirrored_pair();
    register(&source, "common", "\"long\"");
    register(&source, "common", r#"["null","long"]"#);
    target.run("mirror promote old").ok();
    target.run("schema delete common 3").ok();
    target.run("schema delete common 3 --permanent").ok();
    let merged = target.run(&format!("schema import --from {} --merge", url(&source)));
    merged.ok();
    assert!(merged.err.contains("version 3 of common was permanently deleted here"), "{}", merged.err);
    let export: serde_json::Value = serde_json::from_str(target.run("schema export").ok()).unwrap();
    assert_eq!(export["subjects"]["common"]["versions"][2]["deleted"], true);
}
