//! What `verify`, `promote` and `delete` say when the source has more than the mirror took, and whether their remedies work.

use super::harness::{Operator, eventually, fresh, numbers, quick, with_acls};
use crate::broker::harness::{Broker, Serve};

#[test]
fn a_topic_whose_name_is_taken_here_holds_up_all_but_the_named_topics() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders payments refunds __amazon_msk_canary");
    new.done("topic create refunds");
    assert!(new.mirror(&old).contains("__amazon_msk_canary: left behind as a part of Amazon MSK"));
    for verb in ["verify", "promote"] {
        new.says(&format!("mirror {verb} old"), 1, "refunds: not copied");
    }
    eventually(r#"highwater_mirror_findings{mirror="old",verdict="differs"} 1"#, || {
        target.page("/metrics").1
    });
    new.says("mirror promote old orders", 0, "promoted with nothing missing: orders");
    new.done("mirror create old --exclude-topics refunds");
    new.says("mirror verify old", 0, "refunds: left out");
    new.says("mirror promote old", 0, "promoted with nothing missing: orders, payments");

    old.produce("orders", 0..1);
    for verb in ["verify", "promote"] {
        new.says(&format!("mirror {verb} old"), 1, "orders has 1 offset at the source that came too late");
    }
    new.says("mirror delete old", 0, "came too late");
}

#[test]
fn the_topics_of_an_earlier_wave_go_on_following() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders payments");
    new.done(&format!("mirror create old --from {} --topics orders", old.address));
    new.says(
        "mirror create old --topics payments",
        0,
        "go on being copied until they are promoted or deleted here: orders",
    );
    old.done("topic alter orders --partitions 2 --config retention.bytes=123456789");
    old.produce("orders --partition 1", 0..3);
    new.done("mirror status --wait");
    assert_eq!(new.done("consume orders"), numbers(0..3));
    assert!(new.done("topic describe orders").contains("123456789"));
}

#[test]
fn a_group_that_was_tried_here_is_named_until_it_is_attached_and_then_loses_what_the_source_loses() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..10);
    let commit = |at: &Operator, offset| {
        at.done(&format!("group reset-offsets billing --topic orders --to-offset {offset} --execute"))
    };
    commit(&old, 2);
    old.done("config set share.record.lock.duration.ms=45000 --group workers");
    new.mirror(&old);
    assert!(new.done("config get --group workers").contains("45000"));
    commit(&new, 4);
    commit(&old, 7);
    for verb in ["verify", "promote"] {
        new.says(&format!("mirror {verb} old"), 1, "`highwater mirror attach old billing`");
    }
    assert_eq!(new.json("mirror attach old billing")["offsets"][0]["from"], 4);
    new.says("mirror attach old shipping", 1, "no offsets of the group shipping");
    assert_eq!(new.json("mirror attach old billing --execute")["offsets"][0]["to"], 7);
    commit(&old, 8);
    new.says("mirror verify old", 0, "no difference");
    assert_eq!(new.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"], 8);

    old.done("group delete billing");
    new.done("mirror promote old");
    assert_eq!(new.done("consume orders --group billing --from earliest"), numbers(0..10));
}

#[test]
fn a_share_group_loses_its_start_in_a_topic_that_is_copied_anew() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..10);
    old.done("group reset-offsets workers --share --topic orders --to-offset 6 --execute");
    new.mirror(&old);
    new.done("mirror verify old");
    assert!(new.done("group describe workers").contains("orders"));
    old.done("topic delete orders");
    old.done("topic create orders");
    old.produce("orders", 0..10);
    new.until("mirror status", "stopped");
    assert!(new.done("group describe workers").contains("orders"), "a failover would need it");
    new.done("mirror resume old --truncate --execute");
    new.done("mirror promote old");
    assert!(!new.done("group describe workers").contains("orders"));
}

#[test]
fn a_group_that_cannot_be_read_is_neither_equal_nor_different_and_keeps_its_offset() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    old.done("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.says(
        &format!("mirror check --from {}", old.address),
        0,
        "The source has allow.everyone.if.no.acl.found=true",
    );
    new.done(&format!("mirror create old --from {} --interval 100ms --no-acls --wait", old.address));
    new.done("mirror verify old");
    old.done("acl deny --user * --operation all --group billing");
    let said = new.says("mirror verify old", 1, "not everything could be compared");
    assert!(said.contains("the group billing") && !said.contains("differences"), "{said}");
    eventually(r#"highwater_mirror_source_failing{mirror="old"} 1"#, || target.page("/metrics").1);
    new.until("mirror status", "a part of the source cannot be read");
    new.done("mirror create old --exclude-groups billing");
    new.says("mirror verify old", 0, "leaves these groups out: billing");
    assert_eq!(new.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"], 2);
}

#[test]
fn a_writer_that_is_shut_out_at_the_source_gets_in_here() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.done("acl allow --user ANONYMOUS --operation all --topic orders");
    new.mirror(&old);
    old.done("acl deny --user ANONYMOUS --operation write --topic orders");
    new.says("mirror promote old", 0, "would shut applications out here");
    new.produce("orders", 0..1);
}

#[test]
fn the_mirror_of_a_later_wave_neither_removes_nor_brings_back_the_rules_of_an_earlier_one() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders payments");
    for user in ["shop", "former"] {
        old.done(&format!("acl allow --user {user} --operation read --group readers-{user}"));
        old.done(&format!("config set consumer.session.timeout.ms=50000 --group {user}"));
    }
    for (name, topic) in [("later", "payments"), ("earlier", "orders")] {
        new.done(&format!("mirror create {name} --from {} --topics {topic} --wait", old.address));
    }
    new.done("acl remove --user former --operation read --group readers-former");
    new.done("group alter former -u consumer.session.timeout.ms");
    new.done("mirror promote earlier");
    old.done("acl remove --user shop --operation read --group readers-shop");
    old.done("group alter shop -u consumer.session.timeout.ms");
    for command in ["mirror verify later", "mirror delete earlier", "mirror verify later"] {
        new.done(command);
        for (user, is_kept) in [("shop", true), ("former", false)] {
            assert_eq!(new.done("acl list").contains(user), is_kept, "{user} after {command}");
            let settings = new.done(&format!("config get --group {user}"));
            assert_eq!(settings.contains("50000"), is_kept, "{user} after {command}");
        }
    }
}

#[test]
fn a_copy_that_has_deleted_what_the_source_keeps_differs() {
    let source = fresh();
    let target = eager_to_delete();
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    new.done(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    new.done("mirror create old --exclude-settings retention.ms");
    new.done("config set log.retention.ms=1");
    new.until_empty("orders");
    for verb in ["verify", "promote"] {
        new.says(&format!("mirror {verb} old"), 1, "default deletes records that the source keeps");
    }
    new.done("topic alter orders --config retention.ms=-1");
    new.says("mirror verify old", 1, "0 to 4 were deleted here, and the source keeps them");
    new.done("topic alter orders --config retention.ms=1");
    let said = new.says("mirror verify old", 0, "0 to 4 were deleted here, and the source still has them");
    assert!(said.contains("starts later") && !said.contains("equal"), "{said}");
    new.done("mirror create old --no-exclusions");
    new.done("mirror status --wait");
    new.says("mirror verify old", 1, "the offsets 0 to 4 were deleted here");
    new.says("mirror promote old", 0, "promoted without old records");
}

#[test]
fn an_exclusion_removes_a_copied_grant_and_keeps_a_copied_denial() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.done("acl allow --user guest --operation read --group granted");
    old.done("acl deny --user guest --operation read --group denied");
    new.mirror(&old);
    new.done("mirror create old --exclude-acls guest");
    new.says("mirror verify old", 0, "copied before it was excluded");
    let acls = new.done("acl list");
    assert_eq!([acls.contains("granted"), acls.contains("denied")], [false, true]);
}

#[test]
fn a_topic_that_the_source_hides_is_named_before_and_after_its_promotion() {
    let (source, target) = (with_acls(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders payments");
    new.mirror(&old);
    new.done("mirror promote old orders");
    old.done("acl allow --user shop --operation write --topic orders");
    new.says("mirror status --wait", 0, "orders: it is unknown whether a producer still writes");
    new.says("mirror verify old", 1, "--exclude-topics orders");
    new.done("mirror create old --exclude-topics orders");
    assert_eq!(new.json("mirror verify old")["topics"][0]["result"], "not-compared");

    old.done("acl allow --user shop --operation write --topic payments");
    new.says("mirror promote old", 1, "Nothing is promoted.\npayments: the mirror's user needs the describe");
}

#[test]
fn check_names_a_setting_of_brokers_that_clients_would_notice() {
    let (source, target) =
        (quick(Serve::ephemeral()).set("transaction.max.timeout.ms=3600000").start(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    new.says(
        &format!("mirror check --from {}", old.address),
        0,
        "transaction.max.timeout.ms is 900000 here, and 3600000",
    );
}

#[test]
fn accepted_gaps_and_late_partitions_count_as_missing() {
    let (source, target) = (eager_to_delete(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    new.mirror(&old);
    new.done("mirror pause old");
    new.until("mirror status --partitions", "paused");
    old.produce("orders", 5..10);
    old.done("topic alter orders --config retention.ms=1");
    old.until_empty("orders");
    old.done("config unset retention.ms --topic orders");
    new.done("mirror resume old");
    new.until("mirror status", "--accept-missed");
    new.done("mirror resume old --accept-missed");
    new.says("mirror promote old", 0, "promoted without old records");

    old.done("topic alter orders --partitions 2");
    old.produce("orders --partition 1", 0..7);
    let verified: serde_json::Value =
        serde_json::from_str(&new.run("mirror verify old --json", "").out).unwrap();
    assert_eq!(verified["topics"][0]["not_copied"], 7);
}

fn eager_to_delete() -> Broker {
    quick(Serve::ephemeral())
        .set("log.retention.check.interval.ms=100")
        .set("log.initial.task.delay.ms=0")
        .start()
}

#[test]
fn failover_does_not_advise_a_failover() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    new.mirror(&old);
    old.done("topic delete orders");
    new.says("mirror verify old", 1, "`highwater mirror failover` keeps");
    let said = new.says("mirror failover old", 0, "the source no longer has it");
    assert!(!said.contains("mirror failover"), "{said}");
}
