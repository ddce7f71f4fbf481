//! Planned migrations, and failover after a disaster.

use super::harness::{
    Operator, TransactionEnd, eventually, numbers, start_broker, with_pair, with_test_settings,
};
use crate::broker::harness::Serve;
use crate::cluster::harness::DevCluster;
use serde_json::json;
use std::path::Path;
use std::process::Command;

#[test]
fn three_nodes_get_identical_batches_and_offsets_and_accept_writes_after_promotion() {
    let source = start_broker();
    let old = Operator::at(source.address());
    old.run_ok("topic create orders --partitions 2 --config retention.ms=900000000");
    old.produce("orders --partition 0 --compression zstd", 0..10);
    old.transact("orders", "kept", TransactionEnd::Commit);
    old.transact("orders", "dropped", TransactionEnd::Abort);
    old.produce("orders --partition 1", 10..15);
    old.run_ok("group reset-offsets billing --topic orders --to-offset 4 --execute");
    let cluster = DevCluster::start(&["--set", "offsets.topic.num.partitions=1"]);
    let new = Operator::at(cluster.bootstrap());

    let checked = new.json(&format!("mirror check --from {}", old.address));
    assert_eq!((&checked["groups"], &checked["problems"]), (&json!(["billing"]), &json!([])));
    assert!(new.mirror(&old).contains("has 1 topic"));
    assert!(new.mirror(&old).contains("exists already"));
    let refused = new.run("produce orders", "early\n");
    assert!(refused.code == 1 && refused.combined.contains("is a mirror"), "{}", refused.combined);
    // Each node forwards commands to the controller.
    for node in new.address.split(',') {
        Operator::at(node).assert_output("mirror status old", 0, "orders");
    }
    new.assert_output("mirror promote orders", 2, "highwater mirror promote old orders");
    new.assert_output("mirror promote older", 1, "these mirrors exist: old");
    new.assert_output("mirror delete old", 1, "still copies orders");

    old.produce("orders --partition 1", 15..20);
    for _ in 0..2 {
        assert_eq!(new.json("mirror promote old")["promoted"], json!(["orders"]));
    }
    for partition in 0..2 {
        assert_eq!(new.batches("orders", partition), old.batches("orders", partition));
    }
    assert!(new.run_ok("topic describe orders").contains("900000000"));
    new.produce("orders --partition 1", 20..25);
    let verified = new.json("mirror verify old");
    assert_eq!((&verified["topics"][0]["records"], &verified["groups"]), (&json!(22), &json!(["billing"])));
    let read = new.run_ok("consume orders --group billing --isolation-level read_committed");
    let mut read = Vec::from_iter(read.lines());
    read.sort_by_key(|line| line.parse::<i32>().ok());
    assert_eq!(read.join("\n") + "\n", format!("kept\n{}{}", numbers(4..10), numbers(14..25)));

    old.produce("orders --partition 1", 0..3);
    new.until("mirror status", "orders has 3 offsets at the source that came too late");
    new.assert_output("mirror delete old --force", 0, "topics that stay: orders");
    new.assert_output("mirror delete old", 0, "does not exist");
}

#[test]
fn a_new_producer_with_the_id_of_a_copied_one_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let serve = with_test_settings(Serve::at(dir.path())).listen(&crate::ports::stable_address());
    let source = serve.start();
    let old = Operator::at(source.address());
    old.run_ok("topic create orders");
    old.produce("orders", 0..1);
    // A node allocates a new block of producer ids at each start. Make the source use the first id of both blocks that
    // the target will allocate.
    source.kill();
    let _source = serve.start();
    old.produce("orders", 1..2);
    for should_restart in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let serve = with_test_settings(Serve::at(dir.path()));
        let mut target = serve.start();
        Operator::at(target.address()).run_ok(&format!("mirror create old --from {}", old.address));
        Operator::at(target.address()).run_ok("mirror promote old");
        if should_restart {
            target.kill();
            target = serve.start();
        }
        let new = Operator::at(target.address());
        new.produce("orders", 2..3);
        assert_eq!(new.run_ok("consume orders"), numbers(0..3), "with a restart: {should_restart}");
        let producers = new.batches("orders", 0).into_iter();
        let producers =
            Vec::from_iter(producers.map(|(it, _)| (it.producer_id, it.producer_epoch, it.base_sequence)));
        assert!(
            producers[2].0.0 >= 0 && producers[..2].contains(&producers[2]),
            "the test needs a collision: {producers:?}"
        );
    }
}

#[test]
fn failover_reports_exactly_the_missing_records() {
    let dir = tempfile::tempdir().unwrap();
    let serve = with_test_settings(Serve::at(dir.path())).listen(&crate::ports::stable_address());
    let (source, target) = (serve.start(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("topic create payments");
    old.produce("orders", 0..10);
    old.transact("payments", "open", TransactionEnd::Never);
    new.mirror(&old);
    new.assert_output(
        "mirror promote old --timeout 200ms",
        1,
        "a transaction is open at the source, from offset 0 on",
    );
    new.run_ok("mirror pause old orders");
    // The lag becomes unknown once the leader has applied the pause.
    new.until("mirror status old orders --json", r#""lag_records":null"#);
    old.produce("orders", 10..17);
    source.kill();
    new.until("mirror status", "the source cannot be read since");
    eventually("highwater_mirror_source_failing{mirror=\"old\"} 1", || target.admin_get("/metrics").1);

    let done = new.json("mirror failover old");
    let (orders, payments) = (&done["partitions"][0], &done["partitions"][1]);
    assert_eq!(
        (&orders["missing_from"], &orders["aborted_transactions"]),
        (&json!(10), &json!([])),
        "{done}"
    );
    assert_eq!((&payments["missing_from"], &payments["missing_records"]), (&json!(1), &json!(0)), "{done}");
    assert_eq!(payments["aborted_transactions"][0]["first_offset"], 0, "{done}");
    let again = &new.json("mirror failover old")["partitions"][0];
    assert_eq!((&again["missing_from"], &again["missing_records"]), (&json!(10), &json!(null)));
    new.produce("orders", 100..102);
    new.produce("payments", 0..1);
    assert_eq!(new.run_ok("consume orders"), numbers(0..10) + &numbers(100..102));
    assert_eq!(new.run_ok("consume payments --isolation-level read_committed"), numbers(0..1));

    let _source = serve.start();
    assert_eq!(old.run_ok("consume orders --from 10"), numbers(10..17));
    let verified = new.run("mirror verify old --json", "");
    assert!(
        verified.code == 1 && verified.stdout.contains("orders has 7 offsets at the source"),
        "{}",
        verified.combined
    );
    let verified = &serde_json::from_str::<serde_json::Value>(&verified.stdout).unwrap()["topics"][0];
    assert_eq!((&verified["records"], &verified["not_copied"]), (&json!(10), &json!(7)));
}

#[test]
fn the_commands_of_the_manual_move_a_topic_when_they_are_pasted() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..3);
    let page =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/migration.md")).unwrap();
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let script = String::from_iter(blocks).replace("kafka:9092", &old.address);
    let home = tempfile::tempdir().unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_highwater")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("bash");
    shell.args(["-ec", &script]).env_clear().env("PATH", path).env("HIGHWATER_BOOTSTRAP", &new.address);
    let output = shell.current_dir(&home).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    new.produce("orders", 3..5);
    assert_eq!(new.run_ok("consume orders"), numbers(0..5));
}

#[test]
fn a_copy_that_was_excluded_later_is_promoted_only_by_name() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders legacy");
        new.mirror(old);
        new.run_ok("mirror create old --exclude-topics legacy");
        let output = new.assert_output("mirror promote old", 0, "legacy: excluded, but its copy continues");
        assert!(output.contains("with nothing missing: orders\n"), "{output}");
        new.assert_output("mirror promote old legacy", 0, "with nothing missing: legacy");
    });
}
