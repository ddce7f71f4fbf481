//! A later stage of a migration must not widen the access that the operator has set up at the target.

use super::harness::{start_with_acls, with_pair};
use super::leftovers::{complete_stage, start_stage};

#[test]
fn a_grant_that_was_revoked_between_two_mirrors_stays_revoked() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        complete_stage(old, new, "orders");
        for cluster in [old, new] {
            cluster.run_ok("acl allow --user contractor --operation read --topic refunds --group reports");
            cluster.run_ok("acl allow --user ANONYMOUS --operation all --topic refunds");
        }
        old.run_ok("acl allow --user billing --operation read --topic refunds");
        new.run_ok("acl remove --user contractor");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "would restore access that was revoked here");
        let acls = new.run_ok("acl list");
        assert!(acls.contains("billing") && !acls.contains("contractor"), "{acls}");
    });
}

#[test]
fn a_stage_without_acls_keeps_later_stages_from_copying_broad_grants() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user legacy --operation all --group * --transactional-id *");
        old.run_ok("acl allow --user legacy --operation read --group shipping");
        old.run_ok("acl allow --user billing --operation read --group billing");
        new.run_ok("acl allow --user shipping --operation read --group shipping");
        complete_stage(old, new, "orders --no-acls");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "applications of orders, which moved with --no-acls");
        let acls = new.run_ok("acl list");
        assert!(acls.contains("billing") && !acls.contains("legacy"), "{acls}");
    });
}

#[test]
fn a_later_stage_names_the_topics_that_lack_a_deleted_grant() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        old.run_ok("acl allow --user shop --operation write --topic *");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok("acl remove --user shop");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 0, "Access to refunds therefore differs from the source");
    });
}
