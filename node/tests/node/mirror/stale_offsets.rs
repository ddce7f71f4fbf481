//! Groups whose offsets a later selection omits, the source has lost, or that have moved in only some topics.

use super::harness::{Operator, numbers, start_broker, with_pair};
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
        new.run_ok("mirror create old --groups * --wait");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 8);
    });
}

#[test]
fn an_unmatched_group_needs_no_decision_in_the_first_selection_or_once_excluded() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        old.run_ok("group reset-offsets shipping --topic orders --to-offset 0 --execute");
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

fn reset_workers(cluster: &Operator, offset: i64) {
    cluster.run_ok(&format!(
        "group reset-offsets workers --share --topic orders --to-offset {offset} --execute"
    ));
}

#[test]
fn a_rewind_in_a_promoted_topic_stays_under_this_mirror_and_the_next() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        reset_workers(old, 2);
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        commit(new, 1);
        reset_workers(new, 1);
        let assert_both_stay = || {
            let report = new.run_ok("mirror verify old");
            assert_eq!(report.matches("and 1 here. The topic has moved").count(), 2, "{report}");
        };
        assert_both_stay();
        new.run_ok("mirror delete old");
        start_stage(old, new, "refunds");
        assert_both_stay();
        commit(old, 5);
        new.assert_output("mirror verify old", 1, "do not follow");
    });
}

#[test]
fn the_reset_of_a_share_group_is_saved_listed_and_restored() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        reset_workers(old, 2);
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        reset_workers(new, 6);
        start_stage(old, new, "refunds");
        new.run_ok("topic delete orders");
        new.assert_output("mirror verify old", 0, "workers has saved offsets");
        start_stage(old, new, "orders");
        new.until("mirror verify old", "got its offsets");
        let discard = "group delete-offsets workers --topic orders";
        new.assert_output("mirror promote old", 1, discard);
        new.run_ok(discard);
        new.run_ok("mirror promote old");
    });
}

const TRY_REFUNDS: &str = "group reset-offsets billing --topic refunds --to-offset 3 --execute";

fn promote_orders(old: &Operator, new: &Operator) {
    create_topics(old);
    old.produce("refunds", 0..5);
    new.mirror(old);
    new.run_ok("mirror promote old orders");
}

#[test]
fn attach_for_a_later_stage_keeps_the_position_in_a_promoted_topic() {
    with_pair(start_broker, |old, new| {
        promote_orders(old, new);
        old.run_ok("topic create quiet --partitions 1");
        let _member = old.spawn("consume quiet --group billing --follow");
        for (offset, finding) in [(6, "has members only at the source"), (1, "do not follow")] {
            commit(new, offset);
            new.until("mirror verify old", finding);
            new.run_ok(TRY_REFUNDS);
            assert!(new.run_ok("mirror attach old billing --execute").contains("refunds"));
            assert_eq!(committed(new), offset);
        }
        let discard = "group delete-offsets billing --topic orders";
        new.assert_output("mirror verify old", 1, discard);
        new.run_ok(discard);
        new.until("mirror verify old", "no difference");
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn a_refusal_of_attach_names_every_promoted_topic() {
    with_pair(start_broker, |old, new| {
        promote_orders(old, new);
        new.run_ok("mirror promote old refunds");
        commit(new, 6);
        new.run_ok(TRY_REFUNDS);
        let refusal = new.assert_output("mirror attach old billing", 1, "Nothing is attached");
        for (command, point) in [("--topic orders`", "above 10 in"), ("--topic refunds`", "above 5 in")] {
            assert!(refusal.lines().any(|it| it.contains(command) && it.contains(point)), "{refusal}");
        }
        new.run_ok("mirror attach old billing --topic orders --execute");
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn delete_names_a_group_only_with_its_affected_topics() {
    with_pair(start_broker, |old, new| {
        promote_orders(old, new);
        commit(new, 6);
        let preview = new.run_ok("mirror delete old --delete-topics");
        assert!(!preview.contains("These groups"), "{preview}");
        new.run_ok("mirror promote old refunds");
        new.assert_output("mirror delete old", 0, "no longer follow: billing in refunds.");
    });
}

#[test]
fn a_rollback_keeps_the_copied_offsets_that_the_source_has_lost() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 7);
        reset_workers(old, 4);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.run_ok("group delete billing");
        old.run_ok("group delete workers");
        new.run_ok("topic delete orders");
        new.mirror(old);
        assert_eq!(committed(new), 7);
        new.assert_output(
            "mirror promote old",
            1,
            "workers got its offsets from the deleted copy back. They were 4",
        );
        new.run_ok("mirror promote old --accept offsets");
    });
}

#[test]
fn a_later_stage_recreates_a_deleted_group_only_on_request_or_after_a_source_commit() {
    for (is_attached, expected) in [(true, 2), (false, 3)] {
        with_pair(start_broker, |old, new| {
            create_orders(old, 2);
            new.mirror(old);
            commit(new, 6);
            new.run_ok("mirror promote old");
            new.run_ok("mirror delete old");
            new.run_ok("group delete billing");
            old.run_ok("topic create refunds");
            start_stage(old, new, "refunds");
            new.assert_output("mirror verify old", 0, "billing was deleted here");
            assert!(!new.run_ok("group list").contains("billing"));
            if is_attached {
                new.run_ok("mirror attach old billing --execute");
            } else {
                commit(old, 3);
            }
            new.run_ok("mirror promote old");
            assert_eq!(committed(new), expected);
        });
    }
}

#[test]
fn attach_for_one_topic_keeps_the_committed_and_saved_offsets_in_the_others() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        old.produce("refunds", 0..5);
        new.mirror(old);
        commit(new, 6);
        let attach_refunds = || {
            new.run_ok(TRY_REFUNDS);
            let report = new.run_ok("mirror attach old billing --topic refunds --execute");
            assert!(report.contains("refunds") && !report.contains("orders"), "{report}");
        };
        new.assert_output("mirror attach old billing --topic refund --execute", 1, "Nothing is attached");
        attach_refunds();
        new.run_ok("mirror delete old --delete-topics --execute");
        start_stage(old, new, "refunds");
        attach_refunds();
        start_stage(old, new, "orders,refunds");
        assert_eq!(committed(new), 6);
    });
}

#[test]
fn deleted_offsets_in_a_promoted_topic_do_not_return_silently() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        reset_workers(old, 2);
        start_stage(old, new, "orders");
        commit(new, 1);
        new.assert_output("mirror verify old", 1, "at the source keeps these");
        commit(old, 1);
        reset_workers(new, 6);
        new.run_ok("mirror promote old");
        // A round between the coordinator's deletion and the controller's record of it would recreate the group.
        new.run_ok("mirror create old --interval 10m");
        new.run_ok("mirror verify old");
        new.run_ok("group delete workers");
        new.assert_output("mirror verify old", 0, "workers was deleted here");
        new.run_ok("mirror delete old");
        new.run_ok("group delete-offsets billing --topic orders");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "billing had offsets here, which were deleted");
        new.run_ok("mirror attach old billing --topic orders --execute");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 1);
    });
}

#[test]
fn a_rollback_does_not_guess_the_source_offsets_of_a_group_that_was_left_out() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 8);
        old.run_ok("group reset-offsets shipping --topic orders --to-offset 0 --execute");
        start_stage(old, new, "orders --groups shipping");
        new.run_ok("mirror promote old");
        commit(new, 3);
        new.run_ok("mirror delete old");
        new.run_ok("topic delete orders --force");
        new.mirror(old);
        new.assert_output("mirror promote old", 1, "They were 3 in partition 0.");
        new.run_ok("mirror promote old --accept offsets");
    });
}

#[test]
fn a_running_consumer_blocks_the_deletion_of_a_copy() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        let member = new.spawn("consume orders --group billing --follow");
        new.until("group describe billing", "Stable");
        new.assert_output("topic delete orders", 1, "still consume orders");
        for (flag, code) in [(" --execute", 1), (" --dry-run", 1), ("", 0)] {
            new.assert_output(
                &format!("mirror delete old --delete-topics{flag}"),
                code,
                "still consume orders",
            );
        }
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.assert_output("topic delete orders", 1, "still consume orders");
        drop(member);
        let refusal = new.assert_output("topic delete orders", 1, "no mirror confirms");
        assert!(!refusal.contains("still consume"), "{refusal}");
    });
}

#[test]
fn a_moved_consumer_does_not_start_in_a_later_stage_before_its_offset() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        commit(new, 2);
        new.subscribe("billing", &["orders", "refunds"]);
        new.assert_output("mirror create old --topics orders,ref*", 1, "billing: refunds\n");

        // A consumer that may create topics takes the name, and the deletion would start the copy.
        new.run_ok("topic create refunds");
        new.assert_output("mirror create old --topics refunds --wait", 1, "exists here already");
        new.assert_output("topic delete refunds", 1, "still consume refunds");
    });
}

#[test]
fn a_stage_needs_force_while_a_group_with_offsets_in_its_topic_runs_here() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        // librdkafka leaves `refunds` out of its subscription until that topic exists.
        new.subscribe("billing", &["orders"]);
        new.run_ok("mirror promote old");
        new.assert_output("mirror create old --topics refunds", 1, "billing: refunds\n");
        assert!(!new.run_ok("topic list").contains("refunds"));
        new.run_ok("mirror create old --topics refunds --force");
        new.run_ok("mirror create old --wait");
    });
}

#[test]
fn the_subscription_of_an_excluded_group_does_not_block_a_stage() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        commit(new, 2);
        new.subscribe("billing", &["refunds"]);
        start_stage(old, new, "refunds --exclude-groups billing");
    });
}

#[test]
fn a_moved_group_keeps_its_offsets_in_a_later_stage_when_the_source_drops_them() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders refunds --partitions 1");
        for topic in ["orders", "refunds"] {
            old.produce(topic, 0..10);
            old.run_ok(&format!("group reset-offsets billing --topic {topic} --to-offset 4 --execute"));
        }
        new.mirror(old);
        new.run_ok("consume orders --group billing");
        new.run_ok("mirror promote old orders");
        old.run_ok("group delete billing");
        new.assert_output("mirror promote old refunds", 1, "the group has moved here in another topic");
        new.run_ok("mirror promote old refunds --accept offsets");
        assert_eq!(new.run_ok("consume refunds --group billing"), numbers(4..10));
    });
}
