//! Offsets and ACLs that an earlier stage or attempt has left behind.

use super::harness::{Operator, start_broker, start_with_acls, with_pair};
use super::waves::{commit, committed, create_orders};

pub(super) fn start_stage(old: &Operator, new: &Operator, topics: &str) {
    new.run_ok(&format!(
        "mirror create old --from {} --interval 100ms --wait --topics {topics}",
        old.address
    ));
}

pub(super) fn complete_stage(old: &Operator, new: &Operator, topics: &str) {
    start_stage(old, new, topics);
    new.run_ok("mirror promote old");
    new.run_ok("mirror delete old");
}

fn commit_refunds(cluster: &Operator, offset: i64) {
    cluster.run_ok(&format!("group reset-offsets billing --topic refunds --to-offset {offset} --execute"));
}

fn create_topics(source: &Operator) {
    create_orders(source, 2);
    source.run_ok("topic create refunds");
    source.produce("refunds", 0..10);
    commit_refunds(source, 2);
}

fn roll_back_trial(old: &Operator, new: &Operator) {
    create_topics(old);
    new.mirror(old);
    commit(new, 6);
    commit_refunds(new, 6);
    new.run_ok("mirror delete old --delete-topics --execute");
}

#[test]
fn offsets_follow_in_the_topics_of_an_earlier_stage() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        commit(old, 8);
        start_stage(old, new, "refunds");
        new.run_ok("mirror verify old");
        assert_eq!(committed(new), 8);
        commit(new, 9);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_group_that_used_both_clusters_between_stages_needs_a_decision() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        commit(new, 8);
        commit(old, 4);
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "has worked in both clusters");
        new.run_ok("mirror attach old billing --execute");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 4);
    });
}

#[test]
fn a_return_in_one_topic_keeps_the_saved_offsets_of_other_stages() {
    for stages in [["orders", "refunds"], ["refunds", "orders"]] {
        with_pair(start_broker, |old, new| {
            roll_back_trial(old, new);
            commit_refunds(old, 3);
            for topic in stages {
                start_stage(old, new, topic);
                new.assert_output("mirror promote old --dry-run", 1, "--accept offsets");
                new.run_ok("mirror promote old --accept offsets");
                new.run_ok("mirror delete old");
            }
            assert_eq!(committed(new), 6);
        });
    }
}

#[test]
fn a_return_in_one_topic_needs_a_decision_in_a_quiet_one() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        new.mirror(old);
        commit(new, 6);
        commit_refunds(new, 6);
        new.run_ok("mirror create old --exclude-groups other --wait");
        new.run_ok("mirror promote old --dry-run");
        commit_refunds(old, 3);
        new.assert_output("mirror promote old orders", 1, "--accept offsets");
        commit(new, 7);
        new.assert_output("mirror promote old orders", 1, "--accept offsets");
        new.run_ok("mirror attach old billing --execute");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn a_return_after_a_restore_needs_a_decision() {
    with_pair(start_broker, |old, new| {
        roll_back_trial(old, new);
        start_stage(old, new, "orders");
        new.until("mirror verify old", "got its offsets");
        assert!(!new.run_ok("mirror verify old").contains("read further"));
        new.assert_output("mirror forget old --group billing", 1, "a mirror's name");
        commit_refunds(old, 3);
        new.assert_output("mirror promote old", 1, "--accept offsets");
        commit(old, 3);
        new.assert_output("mirror promote old", 1, "may skip records");
    });
}

#[test]
fn a_group_that_moves_after_the_deletion_keeps_its_position() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        complete_stage(old, new, "orders");
        commit(new, 9);
        new.run_ok("topic delete orders --force");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old --accept offsets");
        assert_eq!(committed(new), 9);
    });
}

#[test]
fn a_retry_without_a_rollback_fails() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        complete_stage(old, new, "orders");
        for command in ["check", "create old --wait --dry-run", "create old --wait"] {
            new.assert_output(&format!("mirror {command} --from {}", old.address), 1, "nothing to copy");
        }
        new.assert_output("mirror status", 0, "there is no mirror");
    });
}

#[test]
fn a_mirror_that_has_nothing_to_copy_changes_nothing() {
    with_pair(start_with_acls, |old, new| {
        create_with_grant(old, "read --topic x --prefix");
        new.run_ok(&format!("mirror create old --from {} --no-acls --wait", old.address));
        let repeat = format!("mirror create again --from {} --wait", old.address);
        new.assert_output(&repeat, 1, "nothing to copy");
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.assert_output(&repeat, 1, "nothing to copy");
        new.assert_output("acl list", 0, "no rules");
        new.assert_output("mirror status", 0, "there is no mirror");
    });
}

fn create_with_grant(source: &Operator, grant: &str) {
    source.run_ok("topic create a1 a2");
    source.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
    source.run_ok(&format!("acl allow --user app --operation {grant}"));
}

#[test]
fn a_writer_that_lost_access_between_stages_needs_a_decision() {
    for change in ["remove", "deny"] {
        with_pair(start_with_acls, |old, new| {
            create_with_grant(old, "write --topic a --prefix");
            complete_stage(old, new, "a1");
            old.run_ok(&format!("acl {change} --user app --operation write --topic a --prefix"));
            start_stage(old, new, "a2");
            new.assert_output("mirror promote old", 1, "User:app");
            new.run_ok("mirror promote old --accept acls");
            assert!(new.run_ok("acl list").contains("User:app"));
        });
    }
}

#[test]
fn attach_finds_no_offsets_at_a_source_that_never_had_a_group() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders");
        old.produce("orders", 0..10);
        new.mirror(old);
        commit(new, 6);
        new.assert_output("mirror attach old billing --execute", 1, "group delete-offsets billing");
        new.run_ok("group delete-offsets billing --topic orders");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn promote_starts_the_new_copy_of_a_named_topic() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.run_ok(&format!("mirror create old --from {} --interval 1m --wait", old.address));
        new.run_ok("mirror promote old orders");
        new.run_ok("topic delete orders");
        new.assert_output("mirror promote old orders", 0, "nothing missing: orders");
        new.assert_output("mirror promote old order", 1, "did you mean orders?");
        for preview in ["mirror promote old orders --dry-run", "mirror promote old --dry-run"] {
            new.run_ok("topic delete orders");
            new.assert_output(preview, 0, "would promote mirror old: orders");
        }
    });
}

#[test]
fn waiting_fails_while_a_recreated_topic_prevents_the_second_copy() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        new.run_ok("topic delete orders --force");
        new.run_ok("topic create orders");
        let create = format!("mirror create old --from {} --interval 100ms --wait", old.address);
        new.assert_output(&create, 1, "does not copy every topic");
        new.run_ok("topic delete orders");
        new.run_ok(&create);
    });
}

#[test]
fn forget_explains_its_effects_on_a_rollback() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        let source = new.json(&format!("mirror check --from {}", old.address));
        complete_stage(old, new, "orders");
        let forget = format!("mirror forget {}", source["source_cluster_id"].as_str().unwrap());
        new.assert_output(&forget, 0, "Finish any rollback");
        new.run_ok(&format!("{forget} --execute"));
        new.assert_output(&format!("mirror create old --from {} --wait", old.address), 1, "--exclude-topics");
        new.assert_output("mirror promote old", 1, "delete the topic here");
    });
}

#[test]
fn a_revoked_grant_needs_a_decision_after_forget() {
    with_pair(start_with_acls, |old, new| {
        create_with_grant(old, "read --topic a1");
        let source = new.json(&format!("mirror check --from {}", old.address));
        complete_stage(old, new, "a1");
        new.run_ok(&format!("mirror forget {} --execute", source["source_cluster_id"].as_str().unwrap()));
        new.run_ok("topic delete a1");
        old.run_ok("acl remove --user app");
        start_stage(old, new, "a1");
        new.assert_output("mirror promote old", 1, "User:app");
        new.run_ok("acl remove --user app");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_wider_grant_does_not_undo_a_revocation_after_a_rollback() {
    for resource in ["--topic *", "--group app", "--cluster"] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
            create_with_grant(old, &format!("describe {resource}"));
            complete_stage(old, new, "a1");
            new.run_ok("acl remove --user app");
            new.run_ok("topic delete a1");
            old.run_ok("acl remove --user app");
            old.run_ok(&format!("acl allow --user app --operation all {resource}"));
            start_stage(old, new, "a1,a2");
            new.assert_output("mirror promote old", 1, "restore access that was revoked here");
            assert!(!new.run_ok("acl list").contains("User:app"), "{resource}");
        });
    }
}

#[test]
fn a_rollback_leaves_no_revoked_grant_on_other_resources() {
    for (grant, status, output) in
        [("write --transactional-id app", 1, "User:app"), ("read --group app", 0, "a1")]
    {
        with_pair(start_with_acls, |old, new| {
            create_with_grant(old, grant);
            complete_stage(old, new, "a1,a2");
            new.run_ok("topic delete a1 a2");
            old.run_ok("acl remove --user app");
            start_stage(old, new, "a1");
            assert!(!new.run_ok("acl list").contains("User:app"));
            new.assert_output("mirror promote old --dry-run", status, output);
            new.run_ok("mirror delete old --delete-topics --execute");
            start_stage(old, new, "a1,a2");
            assert!(!new.run_ok("acl list").contains("User:app"));
        });
    }
}

#[test]
fn late_writes_to_an_unselected_earlier_stage_need_a_decision() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        start_stage(old, new, "refunds");
        old.produce("orders", 10..15);
        new.assert_output("mirror verify old", 1, "from offset 10 on");
        new.assert_output("mirror promote old", 1, "from offset 10 on");
        new.run_ok("mirror create old --exclude-topics orders");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_commit_at_the_source_in_another_topic_leaves_the_saved_offsets_to_a_decision() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        commit_refunds(old, 3);
        start_stage(old, new, "orders");
        new.until("mirror verify old", "got its offsets");
        new.assert_output("mirror promote old", 1, "--accept offsets");
        assert_eq!(committed(new), 6);
    });
}

#[test]
fn a_migrated_topic_keeps_its_offset_until_the_group_commits_at_the_source() {
    for offset in [1, 15] {
        with_pair(start_broker, |old, new| {
            create_topics(old);
            complete_stage(old, new, "orders");
            new.produce("orders", 10..15);
            commit(new, offset);
            start_stage(old, new, "refunds");
            commit_refunds(new, 6);
            new.run_ok("mirror attach old billing --execute");
            new.run_ok("mirror verify old");
            assert_eq!(committed(new), offset);
            commit(old, 10);
            new.assert_output("mirror verify old", 1, "mirror attach old billing");
            new.run_ok("mirror promote old refunds");
        });
    }
}

#[test]
fn a_revoked_reader_of_a_deleted_copy_needs_a_decision() {
    for (accepted, grants) in [("offsets", 0), ("offsets,acls", 2)] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
            old.run_ok("acl allow --user app --operation read --topic orders --group billing");
            roll_back_trial(old, new);
            new.mirror(old);
            old.run_ok("acl remove --user app");
            new.assert_output("mirror promote old --accept offsets", 1, "perhaps as a trial");
            if grants == 0 {
                new.run_ok("acl remove --user app");
            }
            new.run_ok(&format!("mirror promote old --accept {accepted}"));
            assert_eq!(new.run_ok("acl list").matches("User:app").count(), grants);
        });
    }
}

#[test]
fn a_reader_who_was_revoked_during_a_trial_cannot_read_the_next_copy() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
        old.run_ok("acl allow --user app --operation read --topic orders --group billing");
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 6);
        new.mirror(old);
        old.run_ok("acl remove --user app");
        new.assert_output("mirror verify old", 0, "so that the consumer can move");
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        assert!(!new.run_ok("acl list").contains("User:app"));
        new.assert_output("mirror promote old --accept offsets", 1, "now blocks the client here");
    });
}

#[test]
fn a_withheld_block_of_a_consumer_needs_a_decision_once_it_applies() {
    for block in ["acl remove --user app", "acl deny --user app --operation read --group billing"] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
            old.run_ok("acl allow --user app --operation read --topic orders --group billing");
            roll_back_trial(old, new);
            new.mirror(old);
            old.run_ok(block);
            new.run("mirror verify old", "");
            new.run_ok("mirror attach old billing --execute");
            new.until("mirror verify old", "now blocks the client");
            new.assert_output("mirror promote old", 1, "now blocks the client");
            new.run_ok("mirror promote old --accept acls");
        });
    }
}

#[test]
fn a_reset_of_restored_offsets_ends_the_decision_permanently() {
    with_pair(start_broker, |old, new| {
        roll_back_trial(old, new);
        start_stage(old, new, "orders");
        assert_eq!(committed(new), 6);
        commit(new, 2);
        new.run_ok("mirror verify old");
        commit(new, 8);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn attach_removes_trial_offsets_in_a_topic_without_source_offsets() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        old.run_ok("group delete-offsets billing --topic refunds");
        new.mirror(old);
        commit_refunds(new, 6);
        new.run_ok("mirror attach old billing --execute");
        assert!(!new.run_ok("group describe billing").contains("refunds"));
    });
}

#[test]
fn a_return_in_an_earlier_stage_blocks_a_stage_that_the_group_does_not_read() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 6);
        complete_stage(old, new, "orders");
        commit(old, 3);
        old.run_ok("topic create refunds");
        start_stage(old, new, "refunds");
        commit(new, 7);
        new.assert_output("mirror promote old", 1, "then at the source again");
        new.run_ok("mirror attach old billing --execute");
        new.run_ok("mirror promote old");
        assert_eq!(committed(new), 3);
    });
}

#[test]
fn attach_takes_effect_or_fails_in_a_promoted_topic() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.run_ok(&format!("mirror create old --from {} --interval 1m --wait", old.address));
        assert_eq!(committed(new), 2);
        commit(new, 6);
        new.assert_output("mirror promote old", 0, "orders:0 --to-offset 2");
        let discard = "group delete-offsets billing --topic orders";
        new.assert_output("mirror attach old billing --execute", 1, discard);
        new.run_ok(discard);
        new.run_ok("mirror verify old");
        assert_eq!(committed(new), 2);

        commit(new, 6);
        commit(old, 6);
        new.run_ok("mirror attach old billing --execute");
        commit(old, 8);
        new.run_ok("mirror verify old");
        assert_eq!(committed(new), 8);
    });
}

#[test]
fn attach_and_topic_delete_name_the_promotion_point() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "refunds");
        new.run_ok("mirror promote old");
        new.produce("refunds", 10..15);
        commit_refunds(new, 15);
        new.run_ok("mirror verify old");
        new.assert_output("mirror attach old billing", 1, "above 10 in partition 0");
        commit_refunds(old, 10);
        new.assert_output("mirror verify old", 1, "mirror attach");
        new.assert_output("mirror attach old billing --execute", 0, "refunds:0 --to-offset 10");
        new.run_ok("mirror delete old --force");
        new.assert_output("topic delete refunds --dry-run --force", 0, "promoted at offset 10");
    });
}

#[test]
fn attach_keeps_an_earlier_stage_if_the_current_stage_already_follows() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        commit(new, 6);
        start_stage(old, new, "refunds");
        new.assert_output("mirror attach old billing --execute", 0, "nothing to attach");
        new.run_ok("mirror verify old");
        assert_eq!(committed(new), 6);
    });
}

#[test]
fn an_excluded_group_is_told_to_reset_its_restored_offsets() {
    with_pair(start_broker, |old, new| {
        roll_back_trial(old, new);
        start_stage(old, new, "orders --exclude-groups billing");
        let reset = "group reset-offsets billing --topic orders:0 --to-offset 2 --execute";
        let refusal = new.assert_output("mirror promote old", 1, "look up its current offsets");
        assert!(!refusal.contains("--to-offset 2") && !refusal.contains("The source had"), "{refusal}");
        new.run_ok(reset);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn trial_offsets_of_a_group_that_the_source_lacks_need_a_decision_after_the_mirror_is_deleted() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "refunds");
        new.run_ok("mirror promote old");
        new.run_ok("group reset-offsets trial --topic refunds --to-offset 5 --execute");
        new.run_ok("mirror delete old");
        new.run_ok("topic delete refunds --force");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "reset-offsets trial --topic refunds --to-earliest");
    });
}

#[test]
fn promote_includes_a_deleted_topic_that_its_comparison_copies_again() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders,refunds");
        new.run_ok("mirror create old --interval 60s");
        new.run_ok("mirror promote old");
        new.run_ok("topic delete refunds");
        new.run_ok("mirror promote old");
        new.produce("refunds", 10..15);
    });
}

#[test]
fn a_wider_grant_does_not_undo_a_revocation_on_a_later_stages_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
        create_with_grant(old, "read --topic a2");
        start_stage(old, new, "a1");
        new.run_ok("mirror promote old");
        new.run_ok("acl remove --user app");
        old.run_ok("acl allow --user app --operation all --topic a2");
        new.run_ok("mirror verify old");
        start_stage(old, new, "a2");
        new.assert_output("mirror promote old", 1, "restore access that was revoked here");
        assert!(!new.run_ok("acl list").contains("User:app"));
    });
}

#[test]
fn a_mirror_without_copies_is_not_promoted_and_survives_a_preview_of_its_deletion() {
    with_pair(start_broker, |old, new| {
        new.run_ok(&format!("mirror create old --from {} --topics misspelled", old.address));
        for command in ["promote old --dry-run", "promote old", "failover old"] {
            new.assert_output(&format!("mirror {command}"), 1, "no topic is writable");
        }
        new.assert_output("mirror delete old --delete-topics", 0, "nothing is deleted yet");
        new.run_ok("mirror status old");
    });
}

#[test]
fn promote_succeeds_if_all_topics_have_failed_over() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders");
        start_stage(old, new, "orders");
        new.run_ok("mirror failover old");
        new.assert_output("mirror promote old", 0, "no topic to promote");
    });
}

#[test]
fn promote_succeeds_if_an_earlier_mirror_has_promoted_the_selected_topic() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        complete_stage(old, new, "orders");
        new.run_ok(&format!("mirror create again --from {} --topics orders", old.address));
        new.assert_output("mirror promote again", 0, "an earlier mirror has moved it here");
    });
}

#[test]
fn the_next_mirror_asks_about_a_revoked_grant_while_the_first_still_exists() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
        create_with_grant(old, "read --topic a1");
        start_stage(old, new, "a1");
        new.run_ok("mirror promote old");
        new.run_ok(&format!("mirror create next --from {} --wait --topics a2", old.address));
        old.run_ok("acl remove --user app");
        new.assert_output("mirror promote next", 1, "Another mirror copied this ACL");
        new.run_ok("mirror promote next --accept acls");
    });
}

#[test]
fn a_repeated_promotion_does_not_claim_a_fence_that_the_source_lacks() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
        create_with_grant(old, "read --topic a1");
        start_stage(old, new, "a1");
        new.run_ok("mirror promote old --fence");
        new.run_ok("mirror promote old --fence");
        old.run_ok("acl remove --user * --operation write --topic a1");
        new.assert_output("mirror promote old --fence", 1, "cannot fence topics that are already promoted");
        start_stage(old, new, "a2");
        new.assert_output("mirror promote old --fence", 1, "already promoted: a1");
    });
}

#[test]
fn the_revocation_of_a_withheld_grant_needs_a_decision_about_its_replacement() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
        create_with_grant(old, "write --topic a --prefix");
        complete_stage(old, new, "a1");
        old.run_ok("acl allow --user bob --operation read --topic *");
        start_stage(old, new, "a2");
        new.run_ok("acl allow --user bob --operation read --topic a2");
        new.run_ok("mirror promote old --dry-run");
        old.run_ok("acl remove --user bob");
        new.assert_output("mirror promote old", 1, "the source has removed it: allow read on topic \"a2\"");
    });
}

#[test]
fn a_second_attempt_does_not_copy_a_late_block_together_with_another_users_grant() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --group *");
        create_with_grant(old, "write --topic a1");
        start_stage(old, new, "a1");
        new.run_ok("mirror delete old --delete-topics --execute");
        start_stage(old, new, "a1");
        // The pause makes both changes arrive in one round.
        new.run_ok("mirror pause old");
        old.run_ok("acl allow --user bob --operation read --topic a1");
        old.run_ok("acl deny --user app --operation write --topic a1");
        new.run_ok("mirror resume old");
        let acls = new.until("acl list", "User:bob");
        assert!(!acls.contains("deny"), "{acls}");
    });
}

#[test]
fn a_trial_that_ends_in_one_mirror_needs_a_decision_in_the_other() {
    with_pair(start_broker, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        new.run_ok(&format!(
            "mirror create second --from {} --interval 100ms --wait --topics refunds",
            old.address
        ));
        commit(new, 6);
        commit_refunds(new, 6);
        new.run_ok("mirror verify second");
        new.assert_output("mirror attach old billing --execute", 0, "mirror attach second billing --execute");
        new.assert_output("mirror promote second", 1, "--accept offsets");
        new.run_ok("mirror attach second billing --execute");
        for mirror in ["old", "second"] {
            new.run_ok(&format!("mirror promote {mirror}"));
        }
    });
}
