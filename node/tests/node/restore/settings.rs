//! The settings and replicas of restored topics, where the restored backup alone would give the wrong ones.

use super::omissions::{PRODUCE, SAVE_TEN_ORDERS, assert_line, at_now};
use super::{Fixture, address, numbers};
use crate::broker::harness::{Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use serde_json::{Value, json};

#[test]
fn replication_survives_a_restore_onto_one_node() {
    let fixture = Fixture::new();
    let old = fixture.cluster();
    fixture.run_all(
        &old.bootstrap(),
        &["topic create orders -r 3 -c min.insync.replicas=2", PRODUCE, "backup now"],
    );
    drop(old);
    let small = fixture.broker("small").start();
    fixture.run_all(&address(&small), &["restore URL --force", "backup now"]);
    small.kill();

    let new = fixture.cluster();
    assert_line(&fixture.run_ok(&new.bootstrap(), "restore URL"), &["return to 3 replicas", "orders"]);
    assert_line(&fixture.run_ok(&new.bootstrap(), "topic describe orders"), &["min.insync.replicas=2"]);
    let described: Value =
        serde_json::from_str(&fixture.run_ok(&new.bootstrap(), "topic describe orders --json")).unwrap();
    assert_eq!(described["topics"][0]["partitions"][0]["replicas"].as_array().map(Vec::len), Some(3));
}

#[test]
fn added_partitions_are_backed_up_before_the_interval_ends() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let before = at_now();
    fixture.run_ok(&bootstrap, "topic alter orders --partitions 3");
    let json = |args: &str| serde_json::from_str::<Value>(&fixture.run_ok(&bootstrap, args)).unwrap();
    Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
        let report = json("restore URL --topic orders --dry-run --json");
        if report["partitions"][2].is_object() { Ok(()) } else { Err(format!("the backup has {report}")) }
    });
    let after = at_now();
    fixture.run_ok(&bootstrap, &format!("{PRODUCE} --partition 2"));

    for (name, at, partitions) in [("before", &before, 1), ("after", &after, 3)] {
        let report = fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as {name} {at}"));
        assert!(!report.contains("could not be uploaded"), "{report}");
        let described = json(&format!("topic describe {name} --json"));
        assert_eq!(described["topics"][0]["partitions"].as_array().map(Vec::len), Some(partitions));
    }
    assert_line(&fixture.run_ok("", &format!("restore URL --dry-run {before}")), &["orders (1 of 3)"]);
}

#[test]
fn settings_that_changed_around_the_time_are_named_and_delete_nothing() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, "config set --topic orders cleanup.policy=compact retention.bytes=1000000");
    fixture.run_ok(&bootstrap, "config set log.retention.ms=-1");
    let at = at_now();

    let copy = fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as copy {at}"));
    let cluster = fixture.run_ok("", &format!("restore URL --dry-run {at}"));
    assert_line(&cluster, &["log.retention.ms changed", "for the cluster"]);
    for report in [copy, cluster] {
        assert_line(&report, &["retention.ms changed from 604800000 to -1", "uses -1"]);
        assert_line(&report, &["retention.bytes changed from -1 to 1000000", "uses the default"]);
        assert_line(&report, &["cleanup.policy changed from delete to compact", "uses an empty value"]);
    }
    fixture.run_ok(&bootstrap, "config set --topic copy cleanup.policy=compact");
}

#[test]
fn a_restore_to_a_time_explains_what_is_newer_than_its_backup() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(
        &bootstrap,
        &["topic create orders", "backup now", "topic create rides", "produce rides --file ten.txt"],
    );
    let dry_run = format!("restore URL --dry-run {}", at_now());
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now", "topic create trips", "backup now"]);

    let report = fixture.run_ok("", &dry_run);
    assert_line(&report, &["EMPTY: orders", "a later time"]);
    assert_line(&report, &["branch 0 has topics or records", "orders, trips"]);
    assert_line(&fixture.run_ok("", &format!("{dry_run} --topic rides")), &["from its first backup"]);
}

#[test]
fn restored_subjects_keep_their_protection_and_need_an_open_registry() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, &["schema register orders-value order.avsc", "schema level --set FULL"]);
    let export = || serde_json::from_str::<Value>(&fixture.run_ok(&bootstrap, "schema export")).unwrap();
    let mut file = export();
    file["subjects"]["orders-value"]["config"] = json!({ "normalize": true, "compatibilityGroup": "major" });
    file["subjects"]["orders-key"] = json!({ "config": { "alias": "shared" }, "versions": [] });
    std::fs::write(fixture.dir.path().join("settings.json"), file.to_string()).unwrap();
    fixture.run_all(
        &bootstrap,
        &["schema import --from settings.json", "schema mode orders-value --set READONLY"],
    );
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let restore = format!("restore URL --topic orders {}", at_now());
    let copy = format!("{restore} --as copy");
    fixture.run_all(&bootstrap, &["schema level --set NONE", "schema mode --set READONLY"]);
    fixture.assert_fails(&bootstrap, &copy, "`highwater schema mode --set READWRITE`");
    assert!(!fixture.run_ok(&bootstrap, "schema list").contains("copy"));
    // The original's subject needs no change.
    fixture.run_all(&bootstrap, &["topic delete orders", &restore, "schema mode --set READWRITE"]);
    assert_line(&fixture.run_ok(&bootstrap, &copy), &["PUT /config/copy-key", r#"{"alias":"shared"}"#]);
    assert_eq!(
        export()["subjects"]["copy-value"]["config"],
        json!({ "compatibilityLevel": "FULL", "normalize": true, "compatibilityGroup": "major" })
    );
    assert_line(&fixture.run_ok(&bootstrap, "schema level copy-value"), &["has level FULL"]);
    assert_line(&fixture.run_ok(&bootstrap, "schema mode copy-value"), &["has mode READONLY"]);

    // A run that is interrupted before its last step leaves this mode.
    fixture.run_all(&bootstrap, &["topic delete copy", "schema mode copy-value --set IMPORT", &copy]);
    assert_line(&fixture.run_ok(&bootstrap, "schema level copy-value"), &["has level FULL"]);
    assert_line(&fixture.run_ok(&bootstrap, "schema mode copy-value"), &["has mode READONLY"]);
}

#[test]
fn the_limits_of_a_tiered_copy_are_explained() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let early = format!("restore URL --topic copy --as early {}", at_now());
    fixture.run_all(&bootstrap, &["restore URL --topic orders --as copy", "backup now"]);
    fixture.assert_fails(&bootstrap, &early, "name its original");

    let download = "restore URL --topic copy --as NEW --download --set remote.storage.enable=false";
    fixture.assert_fails(&bootstrap, "topic alter copy -c cleanup.policy=compact", download);
    fixture.run_all(&bootstrap, &[download, "topic alter NEW -c cleanup.policy=compact"]);
    for command in [
        "config set --topic copy remote.storage.enable=false remote.log.delete.on.disable=true --dry-run",
        "topic alter copy -c remote.storage.enable=false -c remote.log.delete.on.disable=true",
    ] {
        assert_line(&fixture.run(&bootstrap, command).2, &["deletes", "copy-0 (offsets 0 to 9)"]);
    }
}

#[test]
fn a_restored_cluster_keeps_backing_up_its_downloaded_topics() {
    let fixture = Fixture::new();
    let old = fixture.broker("old").start();
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.stop_cleanly();
    for data in ["first", "second"] {
        let url = format!("highwater.tiering.url={}", fixture.url());
        let new = Serve::at(&fixture.dir.path().join(data)).set(&url).start();
        let bootstrap = address(&new);
        fixture.run_ok(&bootstrap, "restore URL --force --download --set remote.storage.enable=false");
        assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10));
        fixture.run_ok(&bootstrap, "backup now");
        new.stop_cleanly();
    }
}

#[test]
fn a_copy_names_the_current_grants_that_it_does_not_receive() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_ok(&address(&old), "acl allow -u ada -o read -t orders");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let at = at_now();
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.stop_cleanly();
    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture
        .run_all(&bootstrap, &[&format!("restore URL --force {at}"), "acl allow -u bob -o read -t orders"]);
    let report = fixture.run_ok(&bootstrap, "restore URL --branch 0 --topic orders --as copy");
    assert_line(&report, &["lacks these current grants on orders", "User:bob"]);
}
