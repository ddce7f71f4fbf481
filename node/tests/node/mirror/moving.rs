//! The planned move, and the one after a disaster.

use super::harness::{End, Operator, eventually, fresh, numbers, quick};
use crate::broker::harness::Serve;
use crate::cluster::harness::DevCluster;
use serde_json::json;
use std::path::Path;
use std::process::Command;

#[test]
fn three_nodes_get_the_same_batches_and_offsets_and_take_writes_after_the_promotion() {
    let source = fresh();
    let old = Operator::at(source.address());
    old.done("topic create orders --partitions 2 --config retention.ms=900000000");
    old.produce("orders --partition 0 --compression zstd", 0..10);
    old.transact("orders", "kept", End::Commit);
    old.transact("orders", "dropped", End::Abort);
    old.produce("orders --partition 1", 10..15);
    old.done("group reset-offsets billing --topic orders --to-offset 4 --execute");
    let cluster = DevCluster::start(&["--set", "offsets.topic.num.partitions=1"]);
    let new = Operator::at(cluster.bootstrap());

    let checked = new.json(&format!("mirror check --from {}", old.address));
    assert_eq!((&checked["groups"], &checked["problems"]), (&json!(["billing"]), &json!([])));
    assert!(new.mirror(&old).contains("has 1 topic"));
    assert!(new.mirror(&old).contains("exists already"));
    let refused = new.run("produce orders", "early\n");
    assert!(refused.code == 1 && refused.said.contains("is a mirror"), "{}", refused.said);
    // Each node forwards commands to the controller.
    for node in new.address.split(',') {
        Operator::at(node).says("mirror status old", 0, "orders");
    }
    new.says("mirror promote orders", 2, "highwater mirror promote old orders");
    new.says("mirror promote older", 1, "this cluster has old");
    new.says("mirror delete old", 1, "still copies orders");

    old.produce("orders --partition 1", 15..20);
    for _ in 0..2 {
        assert_eq!(new.json("mirror promote old")["promoted"], json!(["orders"]));
    }
    for partition in 0..2 {
        assert_eq!(new.batches("orders", partition), old.batches("orders", partition));
    }
    assert!(new.done("topic describe orders").contains("900000000"));
    new.produce("orders --partition 1", 20..25);
    let verified = new.json("mirror verify old");
    assert_eq!((&verified["topics"][0]["records"], &verified["groups"]), (&json!(22), &json!(["billing"])));
    let read = new.done("consume orders --group billing --isolation-level read_committed");
    let mut read = Vec::from_iter(read.lines());
    read.sort_by_key(|line| line.parse::<i32>().ok());
    assert_eq!(read.join("\n") + "\n", format!("kept\n{}{}", numbers(4..10), numbers(14..25)));

    old.produce("orders --partition 1", 0..3);
    new.until("mirror status", "orders has 3 offsets at the source that came too late");
    new.says("mirror delete old", 0, "topics that stay: orders");
    new.says("mirror delete old", 0, "does not exist");
}

#[test]
fn a_new_producer_with_the_id_of_a_copied_one_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let serve = quick(Serve::at(dir.path())).listen(&crate::ports::lasting_address());
    let source = serve.start();
    let old = Operator::at(source.address());
    old.done("topic create orders");
    old.produce("orders", 0..1);
    // A node takes a new block of ids at each start. The source uses the first id of both blocks that the copy will take.
    source.kill();
    let _source = serve.start();
    old.produce("orders", 1..2);
    for restarts in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let serve = quick(Serve::at(dir.path()));
        let mut target = serve.start();
        Operator::at(target.address()).done(&format!("mirror create old --from {}", old.address));
        Operator::at(target.address()).done("mirror promote old");
        if restarts {
            target.kill();
            target = serve.start();
        }
        let new = Operator::at(target.address());
        new.produce("orders", 2..3);
        assert_eq!(new.done("consume orders"), numbers(0..3), "with a restart: {restarts}");
        let senders = new.batches("orders", 0).into_iter();
        let senders =
            Vec::from_iter(senders.map(|(it, _)| (it.producer_id, it.producer_epoch, it.base_sequence)));
        assert!(
            senders[2].0.0 >= 0 && senders[..2].contains(&senders[2]),
            "the test needs a collision: {senders:?}"
        );
    }
}

#[test]
fn failover_says_what_is_missing_and_nothing_else_is() {
    let dir = tempfile::tempdir().unwrap();
    let serve = quick(Serve::at(dir.path())).listen(&crate::ports::lasting_address());
    let (source, target) = (serve.start(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.done("topic create payments");
    old.produce("orders", 0..10);
    old.transact("payments", "open", End::Never);
    new.mirror(&old);
    new.says(
        "mirror promote old --timeout 200ms",
        1,
        "a transaction is open at the source, from offset 0 on",
    );
    new.done("mirror pause old orders");
    // The leader has heard of the pause once it says nothing new of the source.
    new.until("mirror status old orders --json", r#""lag_records":null"#);
    old.produce("orders", 10..17);
    source.kill();
    new.until("mirror status", "the source cannot be read since");
    eventually("highwater_mirror_source_failing{mirror=\"old\"} 1", || target.page("/metrics").1);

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
    assert_eq!(new.done("consume orders"), numbers(0..10) + &numbers(100..102));
    assert_eq!(new.done("consume payments --isolation-level read_committed"), numbers(0..1));

    let _source = serve.start();
    assert_eq!(old.done("consume orders --from 10"), numbers(10..17));
    let verified = new.run("mirror verify old --json", "");
    assert!(
        verified.code == 1 && verified.out.contains("orders has 7 offsets at the source"),
        "{}",
        verified.said
    );
    let verified = &serde_json::from_str::<serde_json::Value>(&verified.out).unwrap()["topics"][0];
    assert_eq!((&verified["records"], &verified["not_copied"]), (&json!(10), &json!(7)));
}

#[test]
fn the_commands_of_the_manual_move_a_topic_when_they_are_pasted() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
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
    let ran = shell.current_dir(&home).output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()));
    new.produce("orders", 3..5);
    assert_eq!(new.done("consume orders"), numbers(0..5));
}
