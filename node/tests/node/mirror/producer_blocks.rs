//! ACLs that blocked producers at the source before a topic was copied again.

use super::harness::{Operator, start_with_acls, with_pair};

const ROLL_BACK: &str = "mirror delete old --delete-topics --execute";

/// Blocks two producers at the source between the target's commands `before` and `after`, and copies the topic again.
fn copy_again(old: &Operator, new: &Operator, before: &[&str], after: &[&str]) {
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
    old.run_ok("acl allow --user revoked --operation write --topic orders");
    old.run_ok("acl allow --user denied --operation write --topic orders");
    old.run_ok("acl deny --user policy --operation write --topic orders");
    new.mirror(old);
    for command in before {
        new.run_ok(command);
    }
    old.run_ok("acl deny --user denied --operation write --topic orders");
    old.run_ok("acl remove --user revoked");
    for command in after {
        new.run_ok(command);
    }
    new.mirror(old);
    let acls = new.run_ok("acl list");
    assert!(acls.matches("User:denied").count() == 2 && !acls.contains("User:revoked"), "{acls}");
}

#[test]
fn the_blocks_of_an_earlier_attempt_need_a_decision() {
    let attempts: [(&[&str], &[&str]); 3] = [
        (&[], &[ROLL_BACK]),
        (&[], &["mirror promote old --accept acls", "topic delete orders"]),
        (&["mirror promote old", "mirror delete old"], &["topic delete orders"]),
    ];
    for (before, after) in attempts {
        with_pair(start_with_acls, |old, new| {
            copy_again(old, new, before, after);
            assert!(new.assert_output("mirror promote old", 1, "User:denied").contains("Keep the block if"));
            new.run_ok("mirror promote old --accept acls --dry-run");
            new.run_ok("acl remove --user denied");
            new.run_ok("acl allow --user denied --operation write --topic orders");
            new.assert_output("mirror promote old", 1, "User:revoked");
            new.run_ok("acl allow --user revoked --operation write --topic orders");
            new.run_ok("mirror promote old");
        });
    }
}

#[test]
fn a_second_attempt_restores_the_denials_that_a_trial_deleted() {
    for command in ["mirror status old", "mirror delete old"] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("topic create orders");
            old.run_ok("acl allow --user * --operation all --topic * --group *");
            old.run_ok("acl deny --user eve --operation read --topic orders --group readers");
            old.run_ok("acl deny --user eve --operation write --topic orders");
            new.mirror(old);
            // No periodic round runs between the promotion and the deletion.
            new.run_ok("mirror create old --interval 60s");
            for step in ["mirror promote old", "acl remove --user eve", command, "topic delete orders"] {
                new.run_ok(step);
            }
            new.mirror(old);
            new.run_ok("mirror promote old");
            assert_eq!(new.run_ok("acl list").matches("User:eve").count(), 3, "{command}");
        });
    }
}

#[test]
fn a_smaller_second_attempt_updates_group_settings_or_needs_a_decision() {
    with_pair(start_with_acls, |old, new| {
        let set = |ms: u32| format!("config set --group readers consumer.session.timeout.ms={ms}");
        old.run_ok("topic create orders payments");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
        old.run_ok(&set(50_000));
        new.mirror(old);
        for step in ["mirror promote old", "mirror delete old", "topic delete orders payments"] {
            new.run_ok(step);
        }
        old.run_ok("topic delete payments");
        old.run_ok(&set(51_000));
        new.mirror(old);
        old.run_ok(&set(52_000));
        new.assert_output("mirror promote old", 1, "is 51000 here, and 52000 at the source");
        new.run_ok(&set(52_000));
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_grant_removed_during_a_rollback_needs_a_decision() {
    for command in ["mirror verify old", "mirror delete old"] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("topic create orders");
            old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
            old.run_ok("acl allow --user shop --operation write --topic orders");
            new.mirror(old);
            for step in ["mirror promote old", "acl remove --user shop", command, "topic delete orders"] {
                new.run_ok(step);
            }
            new.mirror(old);
            new.assert_output("mirror promote old", 1, "`highwater acl allow` restores it");
        });
    }
}

#[test]
fn blocks_after_the_end_of_a_trial_are_policy() {
    with_pair(start_with_acls, |old, new| {
        copy_again(old, new, &[ROLL_BACK], &[]);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn deleting_a_mirror_names_the_fence_of_a_topic_that_stays() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        new.mirror(old);
        new.run_ok("mirror promote old --fence");
        new.assert_output("mirror delete old", 0, "--operation Write --topic orders`");
    });
}

#[test]
fn a_partial_rollback_keeps_the_fence_of_a_promoted_topic_out_of_its_advice() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        super::leftovers::start_stage(old, new, "orders");
        new.run_ok("mirror promote old --fence");
        new.run_ok("mirror delete old");
        super::leftovers::start_stage(old, new, "refunds");
        let output = new.assert_output(ROLL_BACK, 0, "topics deleted: refunds");
        assert!(!output.contains("--operation Write --topic orders"), "{output}");
    });
}
