//! The source deletes records that a moved group has not read.

use super::harness::{Operator, eventually, numbers, start_broker, with_pair};
use super::waves::{commit, create_orders};

fn move_billing(old: &Operator, new: &Operator) {
    create_orders(old, 2);
    new.mirror(old);
    commit(new, 4);
    old.run_ok("group delete billing");
}

fn wait_for_first_record(cluster: &Operator, value: i32) {
    eventually(&format!("<{value}\n"), || format!("<{}", cluster.run("consume orders", "").stdout));
}

#[test]
fn a_copy_keeps_trimmed_records_until_the_moved_group_has_read_them() {
    with_pair(start_broker, |old, new| {
        move_billing(old, new);
        old.run_ok("topic trim orders --before-offset 8 --execute");
        new.until("mirror status", "deleted offsets 4 to 7 of partition 0, and this copy keeps them");
        wait_for_first_record(new, 4);
        new.assert_output("mirror promote old", 1, "--accept offsets");
        new.assert_output("mirror delete old --delete-topics --execute", 1, "nothing is deleted");
        commit(new, 10);
        new.run_ok("mirror promote old");
        wait_for_first_record(new, 8);
    });
}

#[test]
fn a_lowered_retention_does_not_follow_once_a_group_has_moved() {
    with_pair(start_broker, |old, new| {
        move_billing(old, new);
        old.run_ok("topic alter orders --config retention.ms=3600000");
        new.assert_output(
            "mirror promote old",
            1,
            "retention.ms is 3600000 at the source, and stays 604800000",
        );
        new.run_ok("mirror promote old --accept settings");
        assert!(!new.run_ok("topic describe orders").contains("3600000"));
    });
}

#[test]
fn retention_ends_the_hold_of_an_abandoned_group() {
    with_pair(start_broker, |old, new| {
        move_billing(old, new);
        old.run_ok("topic trim orders --before-offset 8 --execute");
        new.until("mirror status", "this copy keeps them");
        new.run_ok("mirror create old --exclude-settings retention.ms");
        new.run_ok("topic alter orders --config retention.ms=1");
        new.until("mirror status", "billing has not read offsets 4 to 7 of partition 0");
        // The source still has the last two records, so the copy's retention spares them.
        wait_for_first_record(new, 8);
        new.assert_output("mirror promote old", 1, "--accept gaps");
    });
}

#[test]
fn a_source_that_overtakes_the_copy_leaves_the_unread_records() {
    with_pair(start_broker, |old, new| {
        move_billing(old, new);
        new.run_ok("mirror verify old");
        new.run_ok("mirror pause old");
        old.produce("orders", 10..13);
        old.produce("orders", 13..15);
        old.run_ok("topic trim orders --before-offset 13 --execute");
        new.run_ok("mirror resume old");
        new.until("mirror status", "this copy keeps them");
        new.until("consume orders", "14");
        assert_eq!(new.run_ok("consume orders"), numbers(4..10) + &numbers(13..15));
        commit(new, 15);
        wait_for_first_record(new, 13);
    });
}
