//! A reset ends a decision about a group's offsets only once it has corrected every partition.

use super::harness::{Operator, start_broker, with_pair};
use super::waves::{commit, committed, create_orders};

fn reset(cluster: &Operator, partitions: &str, offset: i64) {
    cluster
        .run_ok(&format!("group reset-offsets billing --topic {partitions} --to-offset {offset} --execute"));
}

/// Lets `billing` read to offset 8 of two partitions in a trial, while it is at offset 2 at the source.
fn run_trial(old: &Operator, new: &Operator) {
    old.run_ok("topic create orders --partitions 2");
    for partition in 0..2 {
        old.produce(&format!("orders --partition {partition}"), 0..10);
    }
    reset(old, "orders", 2);
    new.mirror(old);
    reset(new, "orders", 8);
    new.run_ok("mirror verify old");
}

fn return_to_source(old: &Operator, new: &Operator) {
    reset(old, "orders", 4);
    new.assert_output("mirror verify old", 1, "may skip records");
}

#[test]
fn a_returned_group_needs_a_decision_while_any_partition_is_ahead() {
    with_pair(start_broker, |old, new| {
        run_trial(old, new);
        return_to_source(old, new);
        for (partition, offset) in [("orders:0", 4), ("orders:1", 7)] {
            reset(new, partition, offset);
            new.assert_output("mirror promote old", 1, "has read further here");
        }
        reset(new, "orders:1", 4);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn restored_offsets_need_a_decision_until_they_are_back_at_the_sources() {
    with_pair(start_broker, |old, new| {
        run_trial(old, new);
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        reset(new, "orders", 7);
        new.assert_output("mirror promote old", 1, "got its offsets from the deleted copy back");
        reset(new, "orders", 2);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_group_may_repeat_records_until_every_partition_has_its_earlier_offset() {
    with_pair(start_broker, |old, new| {
        run_trial(old, new);
        return_to_source(old, new);
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        reset(new, "orders:0", 8);
        let refusal = new.assert_output("mirror promote old", 1, "may repeat records");
        assert!(refusal.contains("--topic orders:1 --to-offset 8"), "{refusal}");
        reset(new, "orders:1", 8);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_rewind_survives_a_rollback_with_a_decision() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 6);
        new.mirror(old);
        new.run_ok("mirror promote old");
        commit(new, 2);
        new.run_ok("mirror verify old");
        new.run_ok("topic delete orders");
        new.mirror(old);
        new.assert_output("mirror promote old", 1, "its position in the deleted copy");
        new.run_ok("mirror promote old --accept offsets");
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn a_saved_offset_before_the_start_of_the_new_copy_needs_a_decision() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        commit(old, 6);
        old.run_ok("topic trim orders --before-offset 8 --execute");
        new.mirror(old);
        new.assert_output("mirror promote old", 1, "but this copy starts at 8");
        commit(old, 8);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_group_that_was_moved_back_exactly_needs_no_decision() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        commit(old, 6);
        let created = new.mirror(old);
        assert!(!created.contains("--accept offsets"), "{created}");
        new.run_ok("mirror verify old");
        commit(old, 3);
        assert!(!new.run_ok("mirror promote old").contains("deleted copy"));
    });
}

#[test]
fn the_advice_that_ends_a_trial_resets_every_partition() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --partitions 6");
        for partition in 0..6 {
            old.produce(&format!("orders --partition {partition}"), 0..3);
        }
        old.run_ok("group reset-offsets billing --topic orders:0,1,2,3,4 --to-offset 2 --execute");
        new.mirror(old);
        new.run_ok("consume orders --group billing --from earliest");
        let output = new.assert_output("mirror promote old", 0, "If that was a trial");
        assert!(output.contains("`printf 'orders,%s\\n' 0,2 1,2 2,2 3,2 4,2 5,0 | highwater"), "{output}");
        let lines = "orders,0,2\norders,1,2\norders,2,2\norders,3,2\norders,4,2\norders,5,0\n";
        new.run("group reset-offsets billing --from-file /dev/stdin --execute", lines);
        assert_eq!(new.run_ok("consume orders --group billing").lines().count(), 8);
    });
}
