//! What a mirror never drops or overwrites unasked.

use super::harness::{Operator, eventually, fresh, numbers, on_the_page, quick};
use crate::broker::harness::Serve;
use crate::ports::lasting_address;
use serde_json::json;
use std::process::Command;

#[test]
fn a_source_that_has_lost_records_stops_the_partition_until_it_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let (data, earlier) = (dir.path().join("data"), dir.path().join("earlier"));
    let address = lasting_address();
    let serve = |data| quick(Serve::at(data)).listen(&address).start();
    let target = fresh();
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    let source = serve(&data);
    old.done("topic create orders");
    old.produce("orders", 0..5);
    source.stop_cleanly();
    assert!(Command::new("cp").arg("-R").args([&data, &earlier]).status().unwrap().success());
    let source = serve(&data);
    old.produce("orders", 5..10);
    new.mirror(&old);
    source.kill();

    let _source = serve(&earlier);
    old.produce("orders", 50..58);
    new.until(
        "mirror status",
        "orders partition 0 has stopped: the source has lost records that the copy has, from offset 5",
    );
    eventually("highwater_mirror_partitions{mirror=\"old\",state=\"stopped\"} 1", || {
        target.page("/metrics").1
    });
    eventually(r#""reason":"diverged","offset":5"#, || on_the_page(&target));
    new.says("mirror verify old", 1, "orders partition 0: the batches at offset 5 differ");
    let preview = new.json("mirror resume old --truncate");
    let cut = json!([{"topic": "orders", "partition": 0, "reason": "diverged", "from": 5, "offsets": 5}]);
    assert_eq!(preview["would_drop"], cut);
    assert_eq!(new.done("consume orders"), numbers(0..10));

    new.says("mirror resume old --truncate --execute", 0, "drops 5 offsets, from 5 on");
    new.done("mirror status --wait");
    new.says("mirror resume old --truncate --execute", 0, "No partition has records to drop");
    assert_eq!(new.done("consume orders"), numbers(0..5) + &numbers(50..58));
    new.done("mirror verify old");
}

#[test]
fn a_topic_that_is_created_again_keeps_its_copy_until_it_is_truncated() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.done("topic delete orders");
    old.done("topic create orders");
    old.produce("orders", 20..28);
    new.until("mirror status", "deleted and created again");
    new.done("mirror resume old");
    new.says("mirror status --wait", 1, "deleted and created again");
    assert_eq!(new.done("consume orders"), numbers(0..5));

    new.says("mirror resume old orders --truncate --execute", 0, "copied anew");
    new.done("mirror status --wait");
    assert_eq!(new.batches("orders", 0), old.batches("orders", 0));
}

#[test]
fn a_topic_that_exists_here_is_neither_overwritten_nor_deleted() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders orders-eu order payments logs");
    old.produce("orders", 0..5);
    new.done("topic create orders");
    new.produce("orders", 7..9);
    let flags = format!("--from {} --topics orders*,payments", old.address);
    new.says(
        &format!("mirror check {flags}"),
        1,
        "orders: not copied, because a topic of that name exists here already",
    );
    new.says(&format!("mirror create old {flags}"), 0, "orders: not copied");
    // Options that are not named again stay.
    assert_eq!(new.json("mirror create old --rate 1MB")["topics"], json!(["orders-eu", "payments"]));

    new.says("mirror delete old --delete-topics", 0, "would be deleted: orders-eu, payments");
    new.done("topic describe payments");
    new.done("mirror delete old --delete-topics --execute");
    new.says("topic describe payments", 1, "UNKNOWN_TOPIC");
    assert_eq!(new.done("consume orders"), numbers(7..9));
}

#[test]
fn verify_finds_a_group_whose_offset_is_not_copied() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.done("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.says("mirror verify old", 0, "the offsets of 1 group were compared");
    // The other interval restarts the mirror's task, and so ends a round that is under way.
    new.done("mirror pause old");
    new.done("mirror create old --interval 1h");
    old.done("group reset-offsets billing --topic orders --to-offset 4 --execute");
    new.says(
        "mirror verify old",
        1,
        "group billing in orders partition 0: its offset is 4 at the source, and 2 here",
    );
}

#[test]
fn a_stop_refuses_a_promotion_and_outlives_both_the_source_and_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let address = lasting_address();
    let serve = || quick(Serve::at(dir.path())).listen(&address).start();
    let (source, target) = (fresh(), serve());
    let (old, new) = (Operator::at(source.address()), Operator::at(&address));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.done("topic delete orders");
    new.says("mirror promote old --timeout 1h", 1, "`highwater topic delete` drops it");
    // A comparison begins with a note of what the leaders say.
    new.says("mirror verify old", 1, "no longer has it");
    source.kill();
    target.stop_cleanly();

    let _target = serve();
    new.until("mirror status", "orders partition 0 has stopped");
    new.says("mirror failover old", 0, "orders partition 0 had stopped (deleted)");
}

#[test]
fn a_topic_that_is_created_again_with_fewer_partitions_is_replaced_by_a_truncation() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders --partitions 2");
    old.produce("orders --partition 1", 0..5);
    new.mirror(&old);
    old.done("topic delete orders");
    old.done("topic create orders --partitions 1");
    old.produce("orders", 20..28);
    new.until("mirror status", "deleted and created again");
    new.says("mirror resume old --truncate --execute", 0, "fewer partitions");
    new.done("mirror status --wait");
    new.done("mirror promote old");
    assert_eq!(new.done("consume orders"), numbers(20..28));
}
