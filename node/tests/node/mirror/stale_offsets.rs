//! Groups whose offsets a later selection omits, or the source has lost.

use super::harness::{Operator, start_broker, with_pair};
use super::leftovers::start_stage;
use super::waves::{commit, committed, create_orders};

fn create_topics(source: &Operator) {
    create_orders(source, 2);
    source.run_ok("topic create refunds");
    source.run_ok("group reset-offsets billing --topic refunds --to-offset 0 --execute");
}

#[test]
fn an_unmatched_group_needs_a_decision_after_a_rollback() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders --groups billing");
        new.run_ok("mirror promote old");
        start_stage(old, new, "refunds --groups shipping");
        new.run_ok("topic delete orders");
        commit(old, 8);
        start_stage(old, new, "orders,refunds");
        new.assert_output("mirror promote old orders", 1, "--groups does not match the group billing");
        new.run_ok("mirror create old --groups *");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 8);
    });
}

#[test]
fn an_unmatched_group_needs_no_decision_in_the_first_selection_or_once_excluded() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders --groups shipping");
        new.run_ok("mirror promote old");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "--exclude-groups billing");
        new.run_ok("mirror create old --exclude-groups billing");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn attach_refuses_to_remove_a_position_whose_source_offsets_have_expired() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror verify old");
        old.run_ok("group delete-offsets billing --topic orders");
        let keep = "group reset-offsets billing --topic orders:0 --to-offset 6 --execute";
        new.assert_output("mirror attach old billing --execute", 1, keep);
        old.run_ok(keep);
        new.run_ok("mirror attach old billing --execute");
        assert_eq!(committed(new), 6);
    });
}
