//! A mirror drops or overwrites data only on request.

use super::harness::{Operator, eventually, numbers, start_broker, web_ui_status, with_test_settings};
use crate::broker::harness::Serve;
use crate::ports::stable_address;
use serde_json::json;
use std::process::Command;

#[test]
fn a_source_that_has_lost_records_stops_the_partition_until_it_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let (data, earlier) = (dir.path().join("data"), dir.path().join("earlier"));
    let address = stable_address();
    let serve = |data| with_test_settings(Serve::at(data)).listen(&address).start();
    let target = start_broker();
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    let source = serve(&data);
    old.run_ok("topic create orders");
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
        target.admin_get("/metrics").1
    });
    eventually(r#""reason":"diverged","offset":5"#, || web_ui_status(&target));
    new.assert_output("mirror verify old", 1, "orders partition 0: the batches at offset 5 differ");
    let preview = new.json("mirror resume old --truncate");
    let truncation =
        json!([{"topic": "orders", "partition": 0, "reason": "diverged", "from": 5, "offsets": 5}]);
    assert_eq!(preview["would_drop"], truncation);
    assert_eq!(new.run_ok("consume orders"), numbers(0..10));

    new.assert_output("mirror resume old --truncate --execute", 0, "drops 5 offsets, from 5 on");
    new.run_ok("mirror status --wait");
    new.assert_output("mirror resume old --truncate --execute", 0, "No partition has records to drop");
    assert_eq!(new.run_ok("consume orders"), numbers(0..5) + &numbers(50..58));
    new.run_ok("mirror verify old");
}

#[test]
fn a_recreated_source_topic_keeps_its_copy_until_truncation() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.run_ok("topic delete orders");
    old.run_ok("topic create orders");
    old.produce("orders", 20..28);
    new.until("mirror status", "deleted and created again");
    new.assert_output("mirror resume old", 0, "stays stopped if this still applies");
    new.assert_output("mirror status --wait", 1, "deleted and created again");
    assert_eq!(new.run_ok("consume orders"), numbers(0..5));

    new.assert_output("mirror resume old orders --truncate --execute", 0, "copied anew");
    new.run_ok("mirror status --wait");
    assert_eq!(new.batches("orders", 0), old.batches("orders", 0));
}

#[test]
fn an_existing_target_topic_is_neither_overwritten_nor_deleted() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders orders-eu order payments logs");
    old.produce("orders", 0..5);
    new.run_ok("topic create orders");
    new.produce("orders", 7..9);
    let flags = format!("--from {} --topics orders*,payments", old.address);
    new.assert_output(
        &format!("mirror check {flags}"),
        1,
        "orders: not copied, because a topic of that name exists here already",
    );
    new.assert_output(&format!("mirror create old {flags}"), 0, "orders: not copied");
    // Omitted options keep their values.
    assert_eq!(new.json("mirror create old --rate 1MB")["topics"], json!(["orders-eu", "payments"]));
    // The paused topic would fail the wait, so the check must come first.
    new.run_ok("mirror pause old payments");
    new.assert_output("mirror create old --topics orders,payments --wait", 1, "does not copy every topic");
    new.run_ok("mirror resume old payments");
    new.run_ok("mirror create old --exclude-topics orders --wait");

    new.assert_output("mirror delete old --delete-topics", 0, "would be deleted: orders-eu, payments");
    new.run_ok("topic describe payments");
    new.run_ok("mirror delete old --delete-topics --execute");
    new.assert_output("topic describe payments", 1, "UNKNOWN_TOPIC");
    assert_eq!(new.run_ok("consume orders"), numbers(7..9));
}

#[test]
fn verify_finds_a_group_whose_offset_is_not_copied() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.run_ok("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.assert_output("mirror verify old", 0, "the offsets of 1 group were compared");
    // Changing the interval restarts the mirror's task, which cancels any sync round in progress.
    new.run_ok("mirror pause old");
    new.run_ok("mirror create old --interval 1h");
    old.run_ok("group reset-offsets billing --topic orders --to-offset 4 --execute");
    new.assert_output(
        "mirror verify old",
        1,
        "group billing in orders partition 0: its offset is 4 at the source, and 2 here",
    );
    new.run_ok("mirror failover old");
    new.assert_output("mirror status old", 0, "The mirror is paused");
}

#[test]
fn a_stopped_partition_blocks_promotion_and_stays_stopped_after_source_loss_and_restart() {
    let dir = tempfile::tempdir().unwrap();
    let address = stable_address();
    let serve = || with_test_settings(Serve::at(dir.path())).listen(&address).start();
    let (source, target) = (start_broker(), serve());
    let (old, new) = (Operator::at(source.address()), Operator::at(&address));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    old.run_ok("topic delete orders");
    new.assert_output("mirror promote old --timeout 1h", 1, "` drops it");
    // `verify` first records the status that the leaders report.
    new.assert_output("mirror verify old", 1, "no longer has it");
    source.kill();
    target.stop_cleanly();

    let _target = serve();
    new.until("mirror status", "orders partition 0 has stopped");
    new.assert_output("mirror failover old", 0, "orders partition 0 had stopped (deleted)");
}

#[test]
fn truncation_replaces_a_topic_that_was_recreated_with_fewer_partitions() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders --partitions 2");
    old.produce("orders --partition 1", 0..5);
    new.mirror(&old);
    old.run_ok("topic delete orders");
    old.run_ok("topic create orders --partitions 1");
    old.produce("orders", 20..28);
    new.until("mirror status", "deleted and created again");
    new.assert_output("mirror resume old --truncate --execute", 0, "fewer partitions");
    new.run_ok("mirror status --wait");
    new.run_ok("mirror promote old");
    assert_eq!(new.run_ok("consume orders"), numbers(20..28));
}

#[test]
fn promote_does_not_take_another_cluster_for_a_recreated_topic() {
    let dir = tempfile::tempdir().unwrap();
    let address = stable_address();
    let serve = |name| with_test_settings(Serve::at(&dir.path().join(name))).listen(&address).start();
    let (source, target) = (serve("original"), start_broker());
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.mirror(&old);
    source.kill();

    let _rebuilt = serve("rebuilt");
    old.run_ok("topic create orders");
    new.until("mirror status", "answers at the source's address");
    new.assert_output("mirror promote old --timeout 30s", 1, "answers at the source's address");
}

#[test]
fn a_wait_names_the_topics_that_another_mirror_has() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    new.run_ok(&format!("mirror create first --from {} --topics orders --wait", old.address));
    let second = format!("mirror create second --from {} --topics orders,payments --wait", old.address);
    new.assert_output(&second, 0, "has not waited for that mirror");
    new.run_ok(&format!("mirror create third --from {} --topics orders", old.address));
    new.assert_output("mirror verify third", 1, "No topic was compared");
}
