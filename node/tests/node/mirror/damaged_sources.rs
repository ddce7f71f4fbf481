//! A source that has lost data must not destroy the ACLs of its standby.

use super::harness::{Operator, eventually, start_with_acls, with_pair, with_test_settings};
use super::waves::{commit, committed, create_orders};
use crate::broker::harness::{Broker, Serve};
use crate::ports::stable_address;
use std::path::Path;
use std::process::Command;

fn serve(dir: &Path, address: &str) -> Broker {
    let serve = with_test_settings(Serve::at(dir)).set("authorizer.class.name=StandardAuthorizer");
    serve.set("super.users=User:ANONYMOUS").listen(address).start()
}

const ALLOW_OPERATOR: &str = "acl allow --user ANONYMOUS --operation all --topic * --group * --cluster";

fn create_standby(old: &Operator, new: &Operator) {
    old.run_ok(ALLOW_OPERATOR);
    new.run_ok(&format!("mirror create old --from {} --standby --interval 100ms --wait", old.address));
}

#[test]
fn an_old_disk_brings_no_revoked_grant_back_until_the_copy_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let [current, earlier] = ["current", "earlier"].map(|name| dir.path().join(name));
    let address = stable_address();
    let (source, target) = (serve(&current, &address), start_with_acls());
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    old.run_ok("topic create orders --partitions 1");
    old.run_ok(ALLOW_OPERATOR);
    old.run_ok("acl allow --user eve --operation alter --cluster");
    old.produce("orders", 0..5);
    source.stop_cleanly();
    assert!(Command::new("cp").arg("-R").args([&current, &earlier]).status().unwrap().success());
    let source = serve(&current, &address);
    old.run_ok("acl remove --user eve");
    old.produce("orders", 5..10);
    create_standby(&old, &new);

    source.kill();
    let _source = serve(&earlier, &address);
    new.until("mirror status", "The source has lost copied records (orders)");
    assert!(!new.run_ok("acl list").contains("eve"));
    new.until("mirror status", "from offset 5 on");
    new.run_ok("mirror resume old --truncate --execute");
    new.until("acl list", "eve");
}

#[test]
fn a_source_without_any_copied_topic_removes_no_acl() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ann --operation read --topic *");
        old.run_ok("acl allow --user bob --operation read --topic *");
        create_standby(old, new);
        old.run_ok("topic delete orders");
        old.run_ok("acl remove --user bob");
        new.assert_output("mirror verify old", 1, "the source no longer has it");
        assert!(!new.run_ok("acl list").contains("bob"), "one deleted topic must not hold back a revocation");

        old.run_ok("topic delete refunds");
        old.run_ok("acl remove --user ann");
        new.assert_output(
            "mirror verify old",
            1,
            "The source has none of the copied topics (orders, refunds)",
        );
        new.run_ok("mirror failover old");
        new.run("mirror verify old", "");
        assert!(new.run_ok("acl list").contains("ann"));
    });
}

#[test]
fn the_clients_of_a_rescued_topic_keep_their_groups() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ann --operation read --topic orders --group billing");
        create_standby(old, new);
        old.run_ok("topic delete orders");
        new.assert_output("mirror verify old", 1, "the source no longer has it");
        new.run_ok("mirror failover old orders");
        old.run_ok("acl remove --user ann");
        new.assert_output("mirror verify old", 1, "a failed-over topic that the source has deleted");
        assert!(new.run_ok("acl list").contains("billing"));
    });
}

#[test]
fn a_failover_without_a_comparison_lists_the_acls_of_a_rehearsal() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl deny --user eve --operation read --topic orders");
    create_standby(&old, &new);
    source.kill();
    new.until("mirror status", "cannot be read");
    new.run_ok("acl allow --user tester --operation read --topic orders");
    new.run_ok("acl remove --user eve --permission deny");
    let output = new.assert_output("mirror failover old", 0, "may have left them: allow read on topic");
    assert!(output.contains("perhaps in a rehearsal: deny read"), "{output}");
}

#[test]
fn a_returned_source_grants_no_access_to_failed_over_topics() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        create_standby(old, new);
        new.run_ok("mirror failover old");
        old.run_ok("topic create rescue");
        new.until("topic list", "rescue");
        old.run_ok("acl allow --user eve --operation all --topic * --cluster");
        new.assert_output("mirror verify old", 1, "would open orders, which failed over");
        assert!(!new.run_ok("acl list").contains("eve"));
        new.run_ok("topic delete orders");
        new.until("acl list", "eve");
    });
}

#[test]
fn a_source_without_any_copied_topic_removes_no_inherited_setting() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("group reset-offsets billing --topic orders --to-earliest --execute");
        old.run_ok("group alter billing --config consumer.session.timeout.ms=50000");
        create_standby(old, new);
        new.run_ok("mirror delete old --delete-topics --execute");
        create_standby(old, new);
        old.run_ok("topic delete orders");
        old.run_ok("group alter billing --unset consumer.session.timeout.ms");
        new.assert_output("mirror verify old", 1, "The source has none of the copied topics (orders)");
    });
}

#[test]
fn a_restarted_standby_still_reports_that_the_source_denied_all_writes() {
    let dir = tempfile::tempdir().unwrap();
    let address = stable_address();
    let source = start_with_acls();
    let target = serve(dir.path(), &address);
    let old = Operator::at(source.address());
    let new = Operator::at(&address);
    old.run_ok("topic create ledger");
    create_standby(&old, &new);
    old.run_ok("acl deny --user * --operation write --topic ledger");
    new.assert_output("mirror verify old", 1, "denies all writes");
    source.kill();
    target.stop_cleanly();
    let _target = serve(dir.path(), &address);
    new.assert_output("mirror failover old", 0, "Only the source has added this ACL: deny write on topic");
}

#[test]
fn an_old_disk_rewinds_no_offset_of_a_standby_in_an_intact_topic() {
    let dir = tempfile::tempdir().unwrap();
    let [current, earlier] = ["current", "earlier"].map(|name| dir.path().join(name));
    let address = stable_address();
    let source = serve(&current, &address);
    let target = start_with_acls();
    let old = Operator::at(&address);
    let new = Operator::at(target.address());
    create_orders(&old, 2);
    old.run_ok("topic create clicks --partitions 1");
    old.run_ok(ALLOW_OPERATOR);
    source.stop_cleanly();
    assert!(Command::new("cp").arg("-R").args([&current, &earlier]).status().unwrap().success());
    let source = serve(&current, &address);
    old.produce("clicks", 0..5);
    commit(&old, 8);
    old.run_ok("group reset-offsets shipping --topic orders --to-offset 4 --execute");
    create_standby(&old, &new);

    source.kill();
    let _source = serve(&earlier, &address);
    new.until("mirror status", "the source has lower ones or none: billing, shipping");
    assert_eq!(committed(&new), 8);
    new.until("mirror status", "from offset 0 on");
    new.run_ok("mirror resume old --truncate --execute");
    eventually("offset 2", || format!("offset {}", committed(&new)));
}
