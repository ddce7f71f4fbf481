//! A migration over weeks: some applications work here already, while the source changes or is taken apart.

use super::harness::{Operator, eventually, fresh, quick, with_acls};
use crate::broker::harness::Serve;
use serde_json::Value;

pub(super) fn commit(at: &Operator, offset: i64) {
    at.done(&format!("group reset-offsets billing --topic orders --to-offset {offset} --execute"));
}

pub(super) fn committed(at: &Operator) -> Value {
    at.json("group describe billing")["groups"][0]["partitions"][0]["committed_offset"].clone()
}

/// Creates `orders` with ten records, and gives `billing` an offset in it.
pub(super) fn create_orders(at: &Operator, offset: i64) {
    at.done("topic create orders");
    at.produce("orders", 0..10);
    commit(at, offset);
}

#[test]
fn offsets_in_a_new_topic_of_the_same_name_do_not_reach_a_promoted_one() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 9);
    new.mirror(&old);
    new.done("mirror promote old");
    old.done("topic delete orders");
    create_orders(&old, 2);
    new.says("mirror verify old", 1, "the source has another topic of this name now");
    assert_eq!(committed(&new), 9);
}

#[test]
fn a_group_that_has_read_dropped_records_holds_the_promotion_up() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    commit(&new, 6);
    old.done("topic delete orders");
    old.done("topic create orders");
    old.produce("orders", 0..10);
    new.until("mirror status", "stopped");
    new.says("mirror resume old --truncate --execute", 0, "would skip new ones: billing in orders");
    new.done("mirror status --wait");
    new.says("mirror promote old", 1, "that were dropped since");
    new.done("mirror attach old billing --execute");
    new.done("mirror promote old");
    assert_eq!(new.done("consume orders --group billing --from earliest").lines().count(), 10);
}

#[test]
fn a_promoted_mirror_that_cannot_copy_offsets_alerts_and_is_not_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let serve = quick(Serve::at(dir.path())).listen(&crate::ports::lasting_address());
    let (source, target) = (fresh(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.done("mirror promote old");
    new.done("mirror pause old");
    commit(&old, 7);
    new.says("mirror delete old", 1, "paused until `highwater mirror resume`");
    new.done("mirror resume old");

    source.kill();
    target.kill();
    let target = serve.start();
    eventually(r#"highwater_mirror_source_failing{mirror="old"} 1"#, || target.page("/metrics").1);
    new.says("mirror delete old", 1, "may have wrong offsets here: billing");
    new.done("mirror delete old --force");
}

#[test]
fn nobody_is_told_to_delete_the_topic_of_an_earlier_wave() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    new.mirror(&old);
    new.done("mirror promote old");
    let create = format!("mirror create later --from {}", old.address);
    new.done(&create);
    new.done("mirror delete old");
    new.says("mirror verify later", 0, "orders: an earlier mirror has moved it here");
    new.done("mirror delete later");
    assert!(!new.done(&create).contains("Delete"));
    new.says("mirror verify later", 0, "orders: an earlier mirror has moved it here");
}

#[test]
fn a_moved_consumer_that_is_shut_out_at_the_source_goes_on_here() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    old.done("acl allow --user ANONYMOUS --operation all --topic orders --group billing");
    let grants = [
        "--user moved --operation read --topic orders --group billing",
        "--user former --operation read --topic orders",
    ];
    for grant in grants {
        old.done(&format!("acl allow {grant}"));
    }
    new.mirror(&old);
    new.done("mirror verify old");
    commit(&new, 4);
    for grant in grants {
        old.done(&format!("acl remove {grant}"));
    }
    old.done("acl deny --user moved --operation read --group billing");
    let said = new.says("mirror verify old", 0, "so that the consumer can move");
    assert!(said.contains("would shut applications out here"), "{said}");
    let acls = new.done("acl list");
    assert_eq!([acls.matches("moved").count(), acls.matches("former").count()], [2, 0], "{acls}");
}

#[test]
fn a_new_default_here_does_not_reach_the_copies() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    new.done(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    // No round can mend anything.
    new.done("mirror pause old");
    for (name, value, kept) in [("retention.ms", "1", "604800000"), ("cleanup.policy", "compact", "delete")] {
        new.done(&format!("config set log.{name}={value}"));
        assert_eq!(new.json(&format!("config get {name} --topic orders"))["settings"][0]["value"], kept);
    }
}

#[test]
fn the_acls_that_only_the_target_has_are_named() {
    let (source, target) = (with_acls(), with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.done("acl allow --user ANONYMOUS --operation all --topic orders");
    old.done("acl allow --user former --operation read --topic orders");
    new.mirror(&old);
    new.done("mirror delete old --delete-topics --execute");
    old.done("acl remove --user former --operation read --topic orders");
    new.mirror(&old);
    assert!(!new.done("acl list").contains("former"));
    new.done("acl allow --user former --operation read --topic orders");
    assert!(new.says("mirror verify old", 0, "does not follow the source").contains("former"));
    new.done("acl deny --user * --operation write --topic orders");
    new.says("mirror promote old", 1, "will shut all producers out here");
    new.done("mirror create old --no-acls");
    new.says("mirror verify old", 1, "only a mirror with --acls sees");
    new.done("mirror create old --exclude-acls ANONYMOUS");
    new.says("mirror verify old", 0, "--no-acls leaves out");
}

#[test]
fn failover_names_the_groups_whose_output_may_be_missing() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    let said = new.says("mirror failover old", 0, "ahead of its copied output: billing");
    let rewind = said.split('`').find(|part| part.starts_with("highwater group")).unwrap();
    let rewind = rewind.trim_start_matches("highwater ");
    new.done(&rewind.replace("--to-earliest", "--shift-by -1"));
    assert_eq!(committed(&new), 1);
    new.done(rewind);
    assert_eq!(committed(&new), 0);
}

#[test]
fn a_restart_with_another_default_does_not_reach_the_copies_of_a_source_that_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let serve = quick(Serve::at(dir.path())).listen(&crate::ports::lasting_address());
    let (source, target) = (fresh(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    source.kill();
    target.kill();
    let _target = serve.set("log.retention.hours=1").start();
    assert!(new.says("mirror failover old", 0, "last recorded as complete").contains("reset-offsets"));
    assert_eq!(new.json("config get retention.ms --topic orders")["settings"][0]["value"], "604800000");
}

#[test]
fn giving_a_copy_up_first_says_what_only_this_cluster_has() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    commit(&new, 4);
    let output = new.says("mirror delete old --delete-topics", 0, "saved for the next copy: billing");
    assert!(!output.contains("lose their offsets"), "{output}");
    old.done("topic delete orders");
    new.until("mirror delete old --delete-topics", "that the source no longer has: orders");
}

#[test]
fn a_group_that_keeps_committing_at_the_source_without_members_keeps_the_mirror() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.done("mirror promote old");
    commit(&old, 4);
    new.done("mirror verify old");
    commit(&old, 6);
    new.says("mirror delete old", 1, "would no longer follow: billing");
    commit(&new, 7);
    new.done("mirror delete old");
}

#[test]
fn a_group_that_a_later_wave_has_dropped_keeps_the_mirror() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    new.done("mirror create old --groups shipping");
    new.done("mirror promote old");
    commit(&old, 6);
    new.says("mirror delete old", 1, "--groups no longer matches billing");
    new.done("mirror create old --groups shipping,billing");
    new.done("mirror delete old");
    assert_eq!(committed(&new), 6);
}

#[test]
fn an_offset_in_a_topic_that_the_source_hides_is_not_called_none() {
    let (source, target) = (with_acls(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    new.mirror(&old);
    old.done("acl allow --user shop --operation write --topic orders");
    new.done("mirror pause old");
    new.says("mirror verify old", 1, "missing or hidden at the source, and 2 here");
}

#[test]
fn check_does_not_count_what_another_mirror_has() {
    let (source, target) = (fresh(), fresh());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    create_orders(&old, 2);
    old.done("topic create payments");
    new.done(&format!("mirror create old --from {} --topics orders", old.address));
    new.says(&format!("mirror check --from {}", old.address), 0, "to copy: 1 topic, the offsets of 0 groups");
}
