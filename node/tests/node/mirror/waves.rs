//! A migration in waves: some applications already use the target, while the source changes or is decommissioned.

use super::harness::{Operator, eventually, start_broker, start_with_acls, with_pair, with_test_settings};
use crate::broker::harness::Serve;
use serde_json::Value;

pub(super) fn commit(cluster: &Operator, offset: i64) {
    cluster.run_ok(&format!("group reset-offsets billing --topic orders --to-offset {offset} --execute"));
}

pub(super) fn committed(cluster: &Operator) -> Value {
    cluster.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"].clone()
}

/// Creates `orders` with ten records, and gives `billing` an offset in it.
pub(super) fn create_orders(cluster: &Operator, offset: i64) {
    cluster.run_ok("topic create orders");
    cluster.produce("orders", 0..10);
    commit(cluster, offset);
}

#[test]
fn offsets_in_a_new_topic_of_the_same_name_do_not_reach_a_promoted_one() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 9);
    new.mirror(&old);
    new.run_ok("mirror promote old");
    old.run_ok("topic delete orders");
    create_orders(&old, 2);
    new.assert_output("mirror verify old", 1, "the source has another topic of this name now");
    assert_eq!(committed(&new), 9);
}

#[test]
fn a_group_that_consumed_truncated_records_blocks_promotion() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    commit(&new, 6);
    old.run_ok("topic delete orders");
    old.run_ok("topic create orders");
    old.produce("orders", 0..10);
    new.until("mirror status", "stopped");
    new.assert_output("mirror resume old --truncate --execute", 0, "would skip new ones: billing in orders");
    new.run_ok("mirror status --wait");
    new.assert_output("mirror promote old", 1, "that were dropped since");
    new.run_ok("mirror attach old billing --execute");
    new.run_ok("mirror promote old");
    assert_eq!(new.run_ok("consume orders --group billing --from earliest").lines().count(), 10);
}

#[test]
fn a_promoted_mirror_that_cannot_copy_offsets_alerts_and_is_not_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let serve = with_test_settings(Serve::at(dir.path())).listen(&crate::ports::stable_address());
    let (source, target) = (start_broker(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.run_ok("mirror promote old");
    new.run_ok("mirror pause old");
    commit(&old, 7);
    new.assert_output("mirror delete old", 1, "paused until `highwater mirror resume old`");
    new.run_ok("mirror resume old");

    source.kill();
    target.kill();
    let target = serve.start();
    eventually(r#"highwater_mirror_source_failing{mirror="old"} 1"#, || target.admin_get("/metrics").1);
    new.assert_output("mirror delete old", 1, "may have wrong offsets here: billing");
    new.run_ok("mirror delete old --force");
}

#[test]
fn an_unreadable_source_blocks_mirror_deletion_only_after_a_promotion() {
    let (source, target) = (start_with_acls(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    for (name, topic) in [("old", "orders"), ("standby", "payments")] {
        new.run_ok(&format!("mirror create {name} --from {} --topics {topic} --wait", old.address));
    }
    new.run_ok("mirror promote old");
    new.run_ok("mirror failover standby");
    old.run_ok("acl allow --user shop --operation write --topic orders");
    new.assert_output("mirror delete old", 1, "needs the describe permission");
    source.kill();
    new.assert_output("mirror delete old", 1, "--force if the source is decommissioned");
    new.run_ok("mirror delete standby");
    new.assert_output("mirror delete old --force", 0, "not compared");
}

#[test]
fn no_command_suggests_deleting_a_topic_of_an_earlier_wave() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.mirror(&old);
    new.run_ok("mirror promote old");
    let create = format!("mirror create later --from {}", old.address);
    new.run_ok(&create);
    new.run_ok("mirror delete old");
    new.assert_output("mirror verify later", 0, "orders: an earlier mirror has moved it here");
    new.run_ok("mirror delete later");
    assert!(!new.run_ok(&create).contains("Delete"));
    new.assert_output("mirror verify later", 0, "orders: an earlier mirror has moved it here");
}

#[test]
fn a_migrated_consumer_that_is_denied_at_the_source_keeps_its_target_acls() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders --group billing");
    let grants = [
        "--user moved --operation read --topic orders --group billing",
        "--user former --operation read --topic orders",
    ];
    for grant in grants {
        old.run_ok(&format!("acl allow {grant}"));
    }
    new.mirror(&old);
    new.run_ok("mirror verify old");
    commit(&new, 4);
    for grant in grants {
        old.run_ok(&format!("acl remove {grant}"));
    }
    old.run_ok("acl deny --user moved --operation read --group billing");
    let output = new.assert_output("mirror verify old", 0, "so that the consumer can move");
    assert!(output.contains("would shut applications out here"), "{output}");
    let acls = new.run_ok("acl list");
    assert_eq!([acls.matches("moved").count(), acls.matches("former").count()], [2, 0], "{acls}");
}

#[test]
fn a_new_target_default_does_not_affect_mirror_topics() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    // Pause the mirror, so that no sync round can repair the settings.
    new.run_ok("mirror pause old");
    for (name, value, expected) in
        [("retention.ms", "1", "604800000"), ("cleanup.policy", "compact", "delete")]
    {
        new.run_ok(&format!("config set log.{name}={value}"));
        assert_eq!(new.json(&format!("config get {name} --topic orders"))["settings"][0]["value"], expected);
    }
}

#[test]
fn the_acls_that_only_the_target_has_are_named() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    old.run_ok("acl allow --user former --operation read --topic orders");
    new.mirror(&old);
    new.run_ok("mirror delete old --delete-topics --execute");
    old.run_ok("acl remove --user former --operation read --topic orders");
    new.mirror(&old);
    assert!(!new.run_ok("acl list").contains("former"));
    new.run_ok("acl allow --user former --operation read --topic orders");
    assert!(new.assert_output("mirror verify old", 0, "Only this cluster has this ACL").contains("former"));
    new.run_ok("acl deny --user * --operation write --topic orders");
    new.assert_output("mirror promote old", 1, "will shut all producers out here");
    new.run_ok("mirror create old --no-acls");
    new.assert_output("mirror promote old", 1, "only a mirror with --acls sees");
    new.assert_output("mirror verify old", 0, "--no-acls leaves out");
}

#[test]
fn failover_names_the_groups_whose_output_may_be_missing() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    let output = new.assert_output("mirror failover old", 0, "ahead of its copied output: billing");
    let rewind = output.split('`').find(|part| part.starts_with("highwater group")).unwrap();
    let rewind = rewind.trim_start_matches("highwater ");
    new.run_ok(&rewind.replace("--to-earliest", "--shift-by -1"));
    assert_eq!(committed(&new), 1);
    new.run_ok(rewind);
    assert_eq!(committed(&new), 0);
}

#[test]
fn a_restart_with_a_new_default_does_not_affect_mirror_topics_of_a_lost_source() {
    let dir = tempfile::tempdir().unwrap();
    let serve = with_test_settings(Serve::at(dir.path())).listen(&crate::ports::stable_address());
    let (source, target) = (start_broker(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    source.kill();
    target.kill();
    let _target = serve.set("log.retention.hours=1").start();
    assert!(
        new.assert_output("mirror failover old", 0, "last recorded as complete").contains("reset-offsets")
    );
    assert_eq!(new.json("config get retention.ms --topic orders")["settings"][0]["value"], "604800000");
}

#[test]
fn deleting_mirror_topics_previews_the_data_that_only_the_target_has() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    commit(&new, 4);
    let output =
        new.assert_output("mirror delete old --delete-topics", 0, "saved for the next copy: billing");
    assert!(!output.contains("lose their offsets"), "{output}");
    assert!(!new.assert_output("topic delete orders --dry-run", 0, "would be").contains("no longer has"));
    old.run_ok("topic delete orders");
    new.until("mirror delete old --delete-topics", "that the source no longer has: orders");
    for command in ["topic delete orders --dry-run", "topic delete orders"] {
        new.assert_output(command, 1, "--force");
        new.assert_output(&format!("{command} --force"), 0, "that the source no longer has: orders");
    }
}

#[test]
fn a_memberless_group_that_still_commits_at_the_source_blocks_mirror_deletion() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.run_ok("mirror promote old");
    commit(&old, 4);
    new.run_ok("mirror verify old");
    commit(&old, 6);
    new.assert_output("mirror delete old", 1, "would no longer follow: billing");
    commit(&new, 7);
    new.run_ok("mirror delete old");
}

#[test]
fn a_group_that_a_later_wave_deselected_blocks_mirror_deletion() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.run_ok("mirror create old --groups shipping");
    new.run_ok("mirror promote old");
    commit(&old, 6);
    new.assert_output("mirror delete old", 1, "--groups no longer matches billing");
    new.run_ok("mirror create old --groups shipping,billing");
    new.run_ok("mirror delete old");
    assert_eq!(committed(&new), 6);
}

#[test]
fn an_offset_in_a_hidden_source_topic_is_not_reported_as_absent() {
    let (source, target) = (start_with_acls(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    old.run_ok("acl allow --user shop --operation write --topic orders");
    new.run_ok("mirror pause old");
    new.assert_output("mirror verify old", 1, "missing or hidden at the source, and 2 here");
}

#[test]
fn check_does_not_count_the_topics_of_another_mirror() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    old.run_ok("topic create payments");
    new.run_ok(&format!("mirror create old --from {} --topics orders", old.address));
    new.assert_output(
        &format!("mirror check --from {}", old.address),
        0,
        "to copy: 1 topic, the offsets of 0 groups",
    );
}

#[test]
fn a_selected_topic_that_failed_over_and_lacks_records_is_a_difference() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror failover old");
        new.run_ok("mirror create old --topics orders");
        old.run_ok("topic create payments");
        let create = format!("create later --from {} --wait", old.address);
        new.run_ok(&format!("mirror {create}"));
        old.produce("orders", 10..15);
        new.assert_output("mirror verify later", 1, "from offset 10 on");
        new.assert_output("mirror delete old", 1, "too late to be copied: orders");
        new.run_ok("mirror delete old --force");
        let check = format!("check --from {}", old.address);
        for command in [check.as_str(), create.as_str(), "verify later", "promote later"] {
            new.assert_output(&format!("mirror {command}"), 1, "from offset 10 on");
        }
        new.run_ok("mirror create later --exclude-topics orders --wait");
        new.run_ok("mirror verify later");

        new.run_ok("topic alter orders --partitions 2");
        new.run_ok("topic delete orders --dry-run");
        old.run_ok("topic trim orders --before-offset 4 --execute");
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 3");
        old.run_ok("topic delete orders");
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 9");
        let output =
            new.assert_output("topic delete orders --dry-run --force", 0, "0 was failed over at offset 10");
        assert!(output.contains("partition 1 was added later"), "{output}");
    });
}

#[test]
fn a_retry_with_the_same_mirror_explains_the_rollback_and_reserves_the_name() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.produce("orders", 10..15);
        for command in ["mirror create old --wait", "mirror promote old"] {
            let output = new.assert_output(command, 1, "`highwater topic delete orders`");
            assert!(!output.contains("caught up") && !output.contains("can write here now"), "{output}");
        }
        new.run_ok("mirror pause old");
        new.run_ok("topic delete orders");
        new.request_auto_creation(&["orders", "unrelated"]);
        assert!(!new.until("topic list", "unrelated").contains("orders"));
        new.run_ok("mirror create old --exclude-topics orders");
        new.request_auto_creation(&["orders"]);
        new.until("topic list", "orders");
    });
}

#[test]
fn a_mistyped_group_makes_the_unmatched_groups_need_a_decision() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        old.run_ok("group reset-offsets shipping --topic orders --to-offset 4 --execute");
        for (name, groups) in [("listed", "biling,shipping"), ("prefixed", "biling*")] {
            let target = start_broker();
            let target = Operator::at(target.address());
            target.run_ok(&format!("mirror create {name} --from {} --groups {groups} --wait", old.address));
            target.assert_output(&format!("mirror promote {name}"), 1, "does not match the group billing");
        }
        new.run_ok(&format!("mirror create old --from {} --groups shipping --wait", old.address));
        new.run_ok("mirror promote old");
    });
}
