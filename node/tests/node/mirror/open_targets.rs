//! With `allow.everyone.if.no.acl.found`, a missing ACL opens its resource. No mirror may cause that silently.

use super::harness::{Operator, start_with_acls, with_pair, with_test_settings};
use super::leftovers::start_stage;
use crate::broker::harness::Serve;

#[test]
fn the_last_acl_of_a_resource_stays_if_only_the_target_is_open_by_default() {
    let closed = with_test_settings(Serve::ephemeral()).set("authorizer.class.name=StandardAuthorizer");
    let brokers = [closed.set("super.users=User:ANONYMOUS").start(), start_with_acls()];
    let [old, new] = brokers.each_ref().map(|broker| Operator::at(broker.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    old.run_ok("acl allow --user leaver --operation read --group reports");
    start_stage(&old, &new, "orders");
    old.run_ok("acl remove --user leaver");
    new.assert_output("mirror promote old", 1, "a resource without ACLs is open to everybody here");
    new.assert_output("acl explain --user eve --operation read --group reports", 0, "lacks");
    new.run_ok("acl allow --user ann --operation read --group reports");
    new.run_ok("mirror promote old --accept acls");
    assert!(!new.run_ok("acl list").contains("leaver"));
}

#[test]
fn the_advice_to_remove_the_last_administrator_starts_with_a_replacement() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        old.run_ok("acl remove --user ANONYMOUS");
        new.assert_output("mirror verify old", 1, "First name another administrator");
    });
}

#[test]
fn an_exclusion_that_opens_a_topic_or_the_cluster_needs_a_decision() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders --cluster");
        start_stage(old, new, "orders --exclude-acls ANONYMOUS");
        let refusal = new.assert_output("mirror promote old", 1, "ACLs on the topic orders are excluded");
        assert!(refusal.contains("ACLs on the cluster are excluded"), "{refusal}");
        new.run_ok("acl allow --user ANONYMOUS --operation all --topic orders --cluster");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_later_stage_does_not_lock_out_the_group_of_an_open_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        old.run_ok("acl allow --user ann --operation read --group billing");
        start_stage(old, new, "refunds");
        new.assert_output("acl list", 0, "no rules");
        new.assert_output("mirror promote old", 1, "it could lock them out: allow read on");
    });
}
