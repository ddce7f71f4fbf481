//! Two mirrors of one source exist at once, and what the first has copied also affects the topics of the second.

use super::harness::{Operator, start_broker, start_with_acls, with_pair};

const LIMIT: &str = "share.delivery.count.limit";

/// Creates a mirror that reads its source only when a command makes it.
fn create_mirror(old: &Operator, new: &Operator, name_and_flags: &str) {
    new.run_ok(&format!("mirror create {name_and_flags} --from {} --interval 1h --wait", old.address));
}

fn start_first_stage(old: &Operator, new: &Operator) {
    old.run_ok("topic create orders refunds");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --cluster");
    old.run_ok("acl allow --user intern --operation alter --cluster");
    old.run_ok("acl allow --user ann --operation read --topic refunds");
    old.run_ok(&format!("group alter workers --config {LIMIT}=2"));
    create_mirror(old, new, "first --topics orders");
}

#[test]
fn a_value_that_the_first_mirror_no_longer_updates_needs_a_decision_in_the_second() {
    with_pair(start_with_acls, |old, new| {
        start_first_stage(old, new);
        new.run_ok("mirror promote first");
        create_mirror(old, new, "second --topics refunds");
        for (change, value) in [(format!("--config {LIMIT}=3"), "3"), (format!("--unset {LIMIT}"), "not set")]
        {
            old.run_ok(&format!("group alter workers {change}"));
            new.assert_output("mirror promote second", 1, &format!("is 2 here, and {value} at the source"));
        }
    });
}

#[test]
fn the_second_mirrors_promotion_applies_the_latest_changes_through_the_first() {
    with_pair(start_with_acls, |old, new| {
        start_first_stage(old, new);
        create_mirror(old, new, "second --topics refunds --no-acls");
        old.run_ok("acl remove --user ann --operation read --topic refunds");
        old.run_ok(&format!("group alter workers --config {LIMIT}=3"));
        new.run_ok("mirror promote second");
        assert!(!new.run_ok("acl list").contains("ann"));
    });
}

#[test]
fn the_second_mirrors_exclusion_stops_the_updates_of_the_first() {
    with_pair(start_with_acls, |old, new| {
        start_first_stage(old, new);
        create_mirror(old, new, &format!("second --topics refunds --exclude-settings {LIMIT}"));
        old.run_ok(&format!("group alter workers --config {LIMIT}=3"));
        new.assert_output("mirror verify first", 0, "is 2 here, and 3 at the source. Another stage");
    });
}

#[test]
fn an_excluded_administrator_that_the_first_mirror_copied_needs_a_decision() {
    with_pair(start_with_acls, |old, new| {
        start_first_stage(old, new);
        new.run_ok("mirror promote first");
        create_mirror(old, new, "second --topics refunds --exclude-acls intern");
        new.assert_output("mirror promote second", 1, "alter on the cluster for User:intern");
        new.run_ok("acl remove --user intern --operation alter --cluster");
        new.run_ok("mirror promote second");
    });
}

#[test]
fn the_last_mirror_is_not_deleted_while_an_earlier_stage_has_late_records() {
    with_pair(start_with_acls, |old, new| {
        start_first_stage(old, new);
        new.run_ok("mirror promote first");
        new.run_ok("mirror delete first");
        old.produce("orders", 0..5);
        create_mirror(old, new, "second --topics refunds");
        new.run_ok("mirror promote second refunds");
        new.assert_output("mirror delete second", 1, "Save them with `highwater consume orders`");
        new.run_ok("mirror create second --exclude-topics orders");
        new.run_ok("mirror delete second");
    });
}

#[test]
fn a_deleted_copy_returns_to_its_own_mirror_while_that_selects_it() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders refunds");
        new.run_ok(&format!(
            "mirror create ledger --from {} --topics orders* --keep-longer --wait",
            old.address
        ));
        new.mirror(old);
        new.run_ok("mirror pause ledger");
        new.run_ok("topic delete orders");
        new.assert_output("mirror verify old", 1, "orders: it waits for the mirror ledger");
        new.run_ok("mirror resume ledger");
        new.run_ok("mirror create ledger --wait");
        new.assert_output("mirror verify old", 0, "orders: the mirror ledger has it");

        new.run_ok("mirror create ledger --exclude-topics orders");
        new.run_ok("topic delete orders");
        assert!(new.run_ok("mirror create old --wait").contains("orders, refunds"));
    });
}

#[test]
fn a_standby_applies_the_revocations_of_a_paused_mirror() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --user ann --operation all --topic * --group * --cluster");
        for topic in ["orders", "refunds"] {
            new.run_ok(&format!(
                "mirror create m-{topic} --from {} --topics {topic} --standby --wait",
                old.address
            ));
        }
        new.run_ok("mirror pause m-orders");
        new.run_ok("mirror verify m-refunds");
        old.run_ok("acl remove --user ann");
        new.run_ok("mirror verify m-refunds");
        assert!(!new.run_ok("acl list").contains("ann"));
        new.run_ok("mirror resume m-orders");
        new.run_ok("mirror verify m-orders");
    });
}
