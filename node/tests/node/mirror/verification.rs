//! The reports of `verify`, `promote` and `delete` when the mirror is incomplete, and the remedies that they suggest.

use super::harness::{
    Operator, eventually, numbers, start_broker, start_with_acls, with_pair, with_test_settings,
};
use crate::broker::harness::{Broker, Serve};

#[test]
fn a_topic_name_conflict_blocks_promotion_unless_other_topics_are_selected() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments refunds __amazon_msk_canary");
    new.run_ok("topic create refunds");
    let create = format!("mirror create old --from {} --interval 100ms --wait", old.address);
    new.assert_output(&create, 1, "__amazon_msk_canary: left behind as a part of Amazon MSK");
    for verb in ["verify", "promote"] {
        new.assert_output(&format!("mirror {verb} old"), 1, "refunds: not copied");
    }
    eventually(r#"highwater_mirror_findings{mirror="old",verdict="differs"} 1"#, || {
        target.admin_get("/metrics").1
    });
    new.assert_output("mirror promote old orders", 0, "promoted with nothing missing: orders");
    new.run_ok("mirror create old --exclude-topics refunds");
    new.assert_output("mirror verify old", 0, "refunds: left out");
    new.assert_output("mirror promote old", 0, "promoted with nothing missing: orders, payments");

    old.produce("orders", 0..1);
    for verb in ["verify", "promote"] {
        new.assert_output(
            &format!("mirror {verb} old"),
            1,
            "orders has 1 offset at the source that came too late",
        );
    }
    new.assert_output("mirror delete old", 1, "came too late");
    new.assert_output("mirror delete old --force", 0, "came too late");
}

#[test]
fn the_topics_of_an_earlier_wave_are_still_mirrored() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    new.run_ok(&format!("mirror create old --from {} --topics orders", old.address));
    new.assert_output(
        "mirror create old --topics payments",
        0,
        "go on being copied until they are promoted or deleted here: orders",
    );
    old.run_ok("topic alter orders --partitions 2 --config retention.bytes=123456789");
    old.produce("orders --partition 1", 0..3);
    new.run_ok("mirror status --wait");
    assert_eq!(new.run_ok("consume orders"), numbers(0..3));
    assert!(new.run_ok("topic describe orders").contains("123456789"));
}

#[test]
fn a_group_with_trial_commits_is_reported_until_attached_and_then_follows_the_source() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..10);
    let commit = |cluster: &Operator, offset| {
        cluster.run_ok(&format!("group reset-offsets billing --topic orders --to-offset {offset} --execute"))
    };
    commit(&old, 2);
    old.run_ok("config set share.record.lock.duration.ms=45000 --group workers");
    new.mirror(&old);
    assert!(new.run_ok("config get --group workers").contains("45000"));
    commit(&new, 4);
    commit(&old, 7);
    for verb in ["verify", "promote"] {
        new.assert_output(
            &format!("mirror {verb} old"),
            1,
            "`highwater mirror attach old billing --execute --topic orders`",
        );
    }
    assert_eq!(new.json("mirror attach old billing")["offsets"][0]["from"], 4);
    new.assert_output("mirror attach old shipping", 1, "no offsets of the group shipping");
    assert_eq!(new.json("mirror attach old billing --execute")["offsets"][0]["to"], 7);
    commit(&old, 8);
    new.assert_output("mirror verify old", 0, "no difference");
    assert_eq!(new.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"], 8);

    old.run_ok("group delete billing");
    new.run_ok("mirror promote old");
    assert_eq!(new.run_ok("consume orders --group billing --from earliest"), numbers(0..10));
}

#[test]
fn a_share_group_loses_its_start_offset_when_its_topic_is_mirrored_again() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..10);
    old.run_ok("group reset-offsets workers --share --topic orders --to-offset 6 --execute");
    new.mirror(&old);
    new.run_ok("mirror verify old");
    assert!(new.run_ok("group describe workers").contains("orders"));
    old.run_ok("topic delete orders");
    old.run_ok("topic create orders");
    old.produce("orders", 0..10);
    new.until("mirror status", "stopped");
    assert!(new.run_ok("group describe workers").contains("orders"), "a failover would need it");
    new.run_ok("mirror resume old --truncate --execute");
    new.run_ok("mirror promote old");
    assert!(!new.run_ok("group describe workers").contains("orders"));
}

#[test]
fn a_group_that_cannot_be_read_is_neither_equal_nor_different_and_keeps_its_offset() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    old.run_ok("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.assert_output(
        &format!("mirror check --from {}", old.address),
        0,
        "The source has allow.everyone.if.no.acl.found=true",
    );
    new.run_ok(&format!("mirror create old --from {} --interval 100ms --no-acls --wait", old.address));
    new.run_ok("mirror verify old");
    old.run_ok("acl deny --user * --operation all --group billing");
    let output = new.assert_output("mirror verify old", 1, "not everything could be compared");
    assert!(output.contains("the group billing") && !output.contains("differences"), "{output}");
    eventually(r#"highwater_mirror_source_failing{mirror="old"} 1"#, || target.admin_get("/metrics").1);
    new.until("mirror status", "a part of the source cannot be read");
    new.run_ok("mirror create old --exclude-groups billing");
    new.assert_output("mirror verify old", 0, "leaves these groups out: billing");
    assert_eq!(new.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"], 2);
}

#[test]
fn a_producer_that_is_denied_at_the_source_can_write_to_the_target() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    new.mirror(&old);
    old.run_ok("acl deny --user ANONYMOUS --operation write --topic orders");
    new.assert_output("mirror promote old", 1, "would shut applications out here");
    new.run_ok("mirror promote old --accept acls");
    new.produce("orders", 0..1);
}

#[test]
fn a_later_wave_neither_removes_nor_restores_the_acls_of_an_earlier_one() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    for user in ["shop", "former"] {
        old.run_ok(&format!("acl allow --user {user} --operation read --group readers-{user}"));
        old.run_ok(&format!("config set consumer.session.timeout.ms=50000 --group {user}"));
    }
    for (name, topic) in [("later", "payments"), ("earlier", "orders")] {
        new.run_ok(&format!("mirror create {name} --from {} --topics {topic} --wait", old.address));
    }
    new.run_ok("acl remove --user former --operation read --group readers-former");
    new.run_ok("group alter former -u consumer.session.timeout.ms");
    new.run_ok("mirror promote earlier");
    old.run_ok("acl remove --user shop --operation read --group readers-shop");
    old.run_ok("group alter shop -u consumer.session.timeout.ms");
    for command in ["mirror verify later", "mirror delete earlier", "mirror verify later"] {
        new.run_ok(command);
        for (user, is_retained) in [("shop", true), ("former", false)] {
            assert_eq!(new.run_ok("acl list").contains(user), is_retained, "{user} after {command}");
            let settings = new.run_ok(&format!("config get --group {user}"));
            assert_eq!(settings.contains("50000"), is_retained, "{user} after {command}");
        }
    }
}

#[test]
fn records_deleted_only_in_the_target_count_as_a_difference() {
    let source = start_broker();
    let target = start_with_fast_retention();
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    new.run_ok("mirror create old --exclude-settings retention.ms");
    new.run_ok("config set log.retention.ms=1");
    new.until_empty("orders");
    for verb in ["verify", "promote"] {
        new.assert_output(&format!("mirror {verb} old"), 1, "default deletes records that the source keeps");
    }
    new.run_ok("topic alter orders --config retention.ms=-1");
    new.assert_output("mirror verify old", 1, "0 to 4 were deleted here, and the source keeps them");
    new.run_ok("topic alter orders --config retention.ms=1");
    let output =
        new.assert_output("mirror verify old", 0, "0 to 4 were deleted here, and the source still has them");
    assert!(output.contains("starts later") && !output.contains("equal"), "{output}");
    new.run_ok("mirror create old --no-exclusions");
    new.run_ok("mirror status --wait");
    new.assert_output("mirror verify old", 1, "the offsets 0 to 4 were deleted here");
    new.assert_output("mirror promote old", 1, "--accept gaps");
    new.assert_output("mirror promote old --accept gaps", 0, "promoted without old records");
}

#[test]
fn an_exclusion_removes_a_copied_grant_and_keeps_a_copied_denial() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user guest --operation read --group granted");
    // Without another ACL, the removal would open the group to everybody.
    new.run_ok("acl allow --user staff --operation read --group gr --prefix");
    old.run_ok("acl deny --user guest --operation read --group denied");
    new.mirror(&old);
    new.assert_output("mirror create old --exclude-acls guest", 0, "removed here: allow read on group");
    new.assert_output("mirror verify old", 0, "copied before it was excluded");
    let acls = new.run_ok("acl list");
    assert_eq!([acls.contains("granted"), acls.contains("denied")], [false, true]);
}

#[test]
fn a_denial_that_was_deleted_during_a_trial_needs_a_decision() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user * --operation all --topic orders");
    old.run_ok("acl deny --user eve --operation read --topic orders");
    new.mirror(&old);
    new.run_ok("acl remove --permission deny --user eve");
    new.run_ok("topic delete orders");
    new.run_ok("mirror create old --wait");
    new.assert_output("mirror promote old", 1, "Access therefore differs from the source");
}

#[test]
fn a_second_attempt_names_the_topics_and_grants_of_the_first() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders prices");
    new.mirror(&old);
    new.run_ok("mirror promote old");
    new.run_ok("acl allow --user tester --operation read --topic orders");
    // That ACL keeps the operator from reading the topic's offsets.
    new.run_ok("topic delete orders --discard-produced");
    new.assert_output("mirror create old --wait", 0, "that they have got here since: prices.");
    new.assert_output("mirror promote old", 1, "a trial has left it");
    new.assert_output("mirror promote old --accept acls", 0, "that they have got here since: prices.");
}

#[test]
fn an_excluded_cleanup_policy_does_not_leave_a_compacted_topic_to_the_default() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create state --config cleanup.policy=compact");
    new.run_ok(&format!("mirror create old --from {} --exclude-settings cleanup.policy --wait", old.address));
    new.assert_output("mirror promote old", 1, "default deletes records that the source keeps");
    new.run_ok("topic alter state --config cleanup.policy=compact");
    new.run_ok("mirror promote old");
}

#[test]
fn the_metrics_count_an_open_decision_of_a_standby_as_a_difference() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    new.run_ok(&format!("mirror create old --from {} --interval 100ms --standby", old.address));
    new.run_ok("acl allow --user tester --operation read --topic orders");
    new.run_ok("mirror status old --wait");
    eventually(r#"highwater_mirror_findings{mirror="old",verdict="differs"} 1"#, || {
        target.admin_get("/metrics").1
    });
}

#[test]
fn a_topic_that_the_source_hides_is_named_before_and_after_its_promotion() {
    let (source, target) = (start_with_acls(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    new.mirror(&old);
    new.run_ok("mirror promote old orders");
    old.run_ok("acl allow --user shop --operation write --topic orders");
    new.assert_output("mirror status --wait", 0, "orders: it is unknown whether a producer still writes");
    new.assert_output("mirror verify old", 1, "--exclude-topics orders");
    new.run_ok("mirror create old --exclude-topics orders");
    assert_eq!(new.json("mirror verify old")["topics"][0]["result"], "not-compared");

    old.run_ok("acl allow --user shop --operation write --topic payments");
    new.assert_output(
        "mirror promote old --accept acls",
        1,
        "Nothing is promoted.\npayments: the mirror's user needs the describe",
    );
}

#[test]
fn check_reports_a_differing_broker_setting_that_affects_clients() {
    let (source, target) = (
        with_test_settings(Serve::ephemeral()).set("transaction.max.timeout.ms=3600000").start(),
        start_broker(),
    );
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.assert_output(
        &format!("mirror check --from {}", old.address),
        0,
        "transaction.max.timeout.ms is 900000 here, and 3600000",
    );
}

#[test]
fn accepted_gaps_and_late_partitions_count_as_missing() {
    let (source, target) = (start_with_fast_retention(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    new.run_ok("mirror pause old");
    new.until("mirror status --partitions", "paused");
    old.produce("orders", 5..10);
    old.run_ok("topic alter orders --config retention.ms=1");
    old.until_empty("orders");
    old.run_ok("config unset retention.ms --topic orders");
    new.run_ok("mirror resume old");
    new.until("mirror status", "Missed offsets: 5. `highwater mirror resume old orders --accept-missed`");
    new.assert_output("mirror promote old", 1, "--accept gaps");
    new.run_ok("mirror resume old --accept-missed");
    new.assert_output("mirror promote old", 0, "promoted without old records");

    old.run_ok("topic alter orders --partitions 2");
    old.produce("orders --partition 1", 0..7);
    let verified: serde_json::Value =
        serde_json::from_str(&new.run("mirror verify old --json", "").stdout).unwrap();
    assert_eq!(verified["topics"][0]["not_copied"], 7);
}

fn start_with_fast_retention() -> Broker {
    with_test_settings(Serve::ephemeral())
        .set("log.retention.check.interval.ms=100")
        .set("log.initial.task.delay.ms=0")
        .start()
}

#[test]
fn failover_does_not_advise_a_failover() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.mirror(&old);
    old.run_ok("topic delete orders");
    new.assert_output("mirror verify old", 1, "`highwater mirror failover old orders` keeps");
    let output = new.assert_output("mirror failover old", 0, "the source no longer has it");
    assert!(!output.contains("mirror failover"), "{output}");
}

#[test]
fn a_failover_of_a_paused_mirror_says_that_the_acls_are_stale() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.mirror(&old);
    new.run_ok("mirror pause old");
    new.assert_output("mirror failover old", 0, "date from the pause");
}

#[test]
fn wait_fails_while_the_offsets_of_a_group_cannot_be_read() {
    let (source, target) = (start_with_acls(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    super::waves::create_orders(&old, 2);
    new.mirror(&old);
    old.run_ok("acl deny --user * --operation all --group billing");
    new.assert_output("mirror create old --wait", 1, "cannot be compared in full");
    new.run_ok("mirror create old --exclude-groups billing --wait");
}

#[test]
fn a_copy_that_keeps_longer_stops_expiring_records_when_the_source_only_compacts() {
    let (source, target) = (start_broker(), start_with_fast_retention());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders --partitions 1 --config retention.ms=3600000");
    old.produce("orders", 0..5);
    new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    old.run_ok("topic alter orders --config cleanup.policy=compact");
    new.assert_output("mirror verify old", 1, "retention.ms is -1 instead of 3600000");

    new.run_ok("mirror create old --exclude-settings retention.ms");
    new.run_ok("topic alter orders --config retention.ms=1");
    new.until_empty("orders");
    new.run_ok("mirror create old --no-exclusions");
    new.run_ok("topic alter orders --config cleanup.policy=compact");
    new.assert_output("mirror verify old", 1, "0 to 4 were deleted here, and the source keeps them");
    new.assert_output("mirror promote old", 1, "--accept gaps");
}

#[test]
fn a_standby_reports_a_new_topic_that_the_source_hides() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        new.run_ok(&format!("mirror create old --from {} --standby --interval 100ms --wait", old.address));
        old.run_ok("acl allow --user app --operation all --topic secret");
        new.until("mirror status", "may not describe: secret");
        new.assert_output("mirror verify old", 1, "may not describe: secret");
        new.run_ok("mirror create old --exclude-topics secret --wait");
    });
}

#[test]
fn a_migration_notes_the_topics_that_the_source_may_be_hiding() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        new.mirror(old);
        old.run_ok("acl allow --user app --operation all --topic secret");
        new.assert_output("mirror promote old", 0, "may not describe: secret");
    });
}
