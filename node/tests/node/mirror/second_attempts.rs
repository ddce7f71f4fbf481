//! Rollbacks and later stages, which rely on the history of a source cluster.

use super::harness::{Operator, start_broker, start_with_acls, with_pair};
use super::waves::{commit, committed, create_orders};
use crate::broker::client::Client;
use highwater_core::replica::PROMOTED_EPOCH_MIN;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

/// Moves a group from offset 2 at the source to 6 in the target, calls `roll_back` with the source and the target,
/// and checks the group's offset in the next copy.
fn check_rollback(expected: i64, roll_back: impl FnOnce(&Operator, &Operator)) {
    let source = start_broker();
    let target = start_broker();
    let old = Operator::at(source.address());
    let new = Operator::at(target.address());
    create_orders(&old, 2);
    new.mirror(&old);
    commit(&new, 6);
    roll_back(&old, &new);
    new.mirror(&old);
    assert!(!new.run_ok("mirror promote old --accept offsets").contains("mirror attach"));
    new.run_ok("mirror delete old");
    assert_eq!(committed(&new), expected);
}

#[test]
fn a_new_mirror_restores_the_offsets_of_a_deleted_copy() {
    check_rollback(6, |_, new| drop(new.run_ok("mirror delete old --delete-topics --execute")));
}

#[test]
fn a_restored_offset_ends_at_the_promotion() {
    check_rollback(10, |old, new| {
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.produce("orders", 10..15);
        commit(new, 15);
        new.run_ok("topic delete orders --force");
        old.produce("orders", 20..30);
    });
}

#[tokio::test]
async fn a_copy_rejects_a_position_from_the_promoted_topic_that_it_replaces() {
    let source = start_broker();
    let target = start_broker();
    let old = Operator::at(source.address());
    let new = Operator::at(target.address());
    create_orders(&old, 2);
    new.mirror(&old);
    let client = Client::connect(target.address()).await;
    let partition = OffsetCommitRequestPartition {
        committed_offset: 50,
        committed_leader_epoch: PROMOTED_EPOCH_MIN + 1,
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: "orders".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "billing".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let send = async || client.send_in(&request, 9).await.unwrap().topics[0].partitions[0].error_code;
    assert_eq!(send().await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(committed(&new), 2);
    new.run_ok("mirror promote old");
    assert_eq!(send().await, ErrorCode::None);
}

#[test]
fn a_group_that_returned_to_the_source_follows_it() {
    check_rollback(3, |old, new| {
        new.run_ok("mirror delete old --delete-topics --execute");
        commit(old, 3);
        new.mirror(old);
        new.assert_output("mirror verify old", 0, "billing gets the source's offsets instead");
        new.assert_output("mirror verify old", 0, "They were 6 in partition 0.");
        new.assert_output("mirror promote old --dry-run", 1, "--accept offsets");
        let preview = new.json("mirror attach old billing");
        assert_eq!([&preview["offsets"][0]["from"], &preview["offsets"][0]["to"]], [6, 3]);
    });
}

#[test]
fn a_group_that_overtook_its_trial_at_the_source_follows_it() {
    // A trial either reads ahead of the source's offset 2, or starts again from the beginning.
    for (trial_offset, is_observed) in [(6, true), (1, true), (6, false)] {
        with_pair(start_broker, |old, new| {
            create_orders(old, 2);
            new.mirror(old);
            commit(new, trial_offset);
            if is_observed {
                new.run("mirror verify old", "");
            }
            commit(old, 9);
            new.run("mirror verify old", "");
            new.run_ok("mirror delete old --delete-topics --execute");
            new.mirror(old);
            assert_eq!(committed(new), 9, "after a trial at {trial_offset}");
            commit(old, 10);
            new.run_ok("mirror promote old");
            assert_eq!(committed(new), 10);
        });
    }
}

#[test]
fn commits_in_an_unknown_order_leave_the_saved_offsets_to_a_decision() {
    check_rollback(8, |old, new| {
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        commit(old, 7);
        commit(new, 8);
        new.run_ok("topic delete orders --force");
        assert!(!new.mirror(old).contains("mirror forget"));
        new.assert_output("mirror promote old", 1, "They were 8 in partition 0. The source had 7");
    });
}

#[test]
fn saved_offsets_do_not_apply_to_a_recreated_topic() {
    check_rollback(2, |old, new| {
        new.run_ok("mirror delete old --delete-topics --execute");
        old.run_ok("topic delete orders");
        create_orders(old, 2);
    });
}

#[test]
fn a_new_mirror_respects_revocations_in_both_clusters() {
    let source = start_with_acls();
    let target = start_with_acls();
    let old = Operator::at(source.address());
    let new = Operator::at(target.address());
    old.run_ok("topic create orders");
    let users = ["shop", "intern", "contractor"];
    for user in users {
        old.run_ok(&format!("acl allow --user {user} --operation read --group readers"));
    }
    new.mirror(&old);
    new.run_ok("mirror delete old --delete-topics --execute");
    new.run_ok("acl remove --user intern");
    old.run_ok("acl remove --user contractor");
    new.mirror(&old);
    let acls = new.run_ok("acl list");
    assert_eq!(users.map(|user| acls.contains(user)), [true, false, false], "{acls}");
}

#[test]
fn the_grants_of_a_trial_need_a_decision_after_its_mirror_is_deleted() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster");
        new.mirror(old);
        new.run_ok("acl allow --user tester --operation alter --cluster");
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        let refusal = new.assert_output("mirror promote old", 1, "--accept acls");
        assert!(refusal.contains("tester"), "{refusal}");
        new.run_ok("acl remove --user tester");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn revocations_apply_again_after_all_promoted_topics_are_rolled_back() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders payments");
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster");
        old.run_ok("acl allow --user operator --operation describe --cluster");
        old.run_ok("acl allow --user ann --operation read --group readers");
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.run_ok("topic delete orders payments");
        new.run_ok(&format!("mirror create old --from {} --topics orders --wait", old.address));
        old.run_ok("acl remove --user operator");
        old.run_ok("acl remove --user ann");
        new.run_ok("mirror promote old");
        let acls = new.run_ok("acl list");
        assert!(!acls.contains("operator") && !acls.contains("ann"), "{acls}");
    });
}

#[test]
fn a_block_that_follows_the_rollback_applies_and_needs_a_decision() {
    for (block, rules) in
        [("acl remove --user ann", 0), ("acl deny --user ann --operation read --group billing", 3)]
    {
        with_pair(start_with_acls, |old, new| {
            create_orders(old, 2);
            old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
            old.run_ok("acl allow --user ann --operation read --topic orders --group billing");
            new.mirror(old);
            commit(new, 6);
            new.run_ok("mirror delete old --delete-topics --execute");
            old.run_ok(block);
            new.mirror(old);
            assert_eq!(new.run_ok("acl list").matches("User:ann").count(), rules);
            new.assert_output("mirror promote old --accept offsets", 1, "now blocks the client");
        });
    }
}

#[test]
fn deleting_a_group_discards_its_saved_offsets() {
    check_rollback(2, |old, new| {
        for flag in ["", " --execute"] {
            new.assert_output(
                &format!("mirror delete old --delete-topics{flag}"),
                0,
                "saved for the next copy: billing",
            );
        }
        new.assert_output(&format!("mirror check --from {}", old.address), 0, "billing gets its offsets");
        new.run_ok("group delete billing");
    });
}

#[test]
fn a_rewound_group_keeps_its_offset_but_not_its_revoked_permissions() {
    let source = start_with_acls();
    let target = start_with_acls();
    let old = Operator::at(source.address());
    let new = Operator::at(target.address());
    create_orders(&old, 8);
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders --group billing");
    old.run_ok("acl allow --user moved --operation read --topic orders --group billing");
    new.mirror(&old);
    commit(&new, 3);
    new.run("mirror verify old", "");
    old.run_ok("acl remove --user moved");
    old.run_ok("acl deny --user moved --operation read --group billing");
    new.run("mirror verify old", "");
    new.run_ok("mirror delete old --delete-topics --execute");
    new.run_ok(&format!("mirror create old --from {} --interval 100ms", old.address));
    new.until("mirror status", "billing got its offsets");
    assert_eq!(committed(&new), 3);
    assert!(!new.run_ok("acl list --user moved").contains("allow"));
    new.assert_output("mirror promote old", 1, "deny read on group");
}

#[test]
fn a_later_mirror_reports_writes_at_the_source_after_a_promotion() {
    check_rollback(6, |old, new| {
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        old.produce("orders", 10..15);
        old.run_ok("topic create clicks");
        new.run_ok(&format!("mirror create old --from {} --interval 100ms", old.address));
        new.assert_output("mirror verify old", 1, "from offset 10 on");
        new.assert_output("mirror promote old", 1, "from offset 10 on");
        new.run_ok("topic delete orders");
        new.until("mirror status", "billing got its offsets");
    });
}

#[test]
fn a_group_that_returned_in_one_topic_keeps_its_saved_offsets_in_the_others() {
    check_rollback(6, |old, new| {
        let commit_refunds = |cluster: &Operator, offset: i64| {
            cluster.run_ok(&format!(
                "group reset-offsets billing --topic refunds --to-offset {offset} --execute"
            ));
        };
        old.run_ok("topic create refunds --partitions 1");
        old.produce("refunds", 0..10);
        commit_refunds(old, 2);
        new.mirror(old);
        commit_refunds(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        commit_refunds(old, 3);
    });
}

#[test]
fn deleting_restored_offsets_ends_the_trial() {
    check_rollback(2, |old, new| {
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        new.until("mirror verify old", "billing got its offsets");
        new.assert_output(
            "mirror verify old",
            0,
            "They were 6 in partition 0. The source had 2 in partition 0.",
        );
        new.assert_output("mirror promote old --dry-run", 1, "billing got its offsets");
        assert!(
            new.json("mirror promote old --accept offsets --dry-run")["notes"]
                .to_string()
                .contains("got its offsets")
        );
        new.run_ok("group delete-offsets billing --topic orders");
        assert!(!new.run_ok("mirror verify old").contains("got its offsets"));
    });
}

#[test]
fn a_conflict_of_restored_offsets_outlasts_the_members_at_the_source() {
    check_rollback(2, |old, new| {
        new.run_ok("mirror delete old --delete-topics --execute");
        old.run_ok("topic create quiet --partitions 1");
        new.mirror(old);
        let member = old.spawn("consume quiet --group billing --follow");
        new.until("mirror verify old", "may skip records");
        drop(member);
        new.assert_output("mirror promote old", 1, "then at the source again");
        new.run_ok("mirror attach old billing --execute");
    });
}

#[test]
fn a_later_mirror_reports_a_trimmed_trial_until_it_is_excluded_or_deleted() {
    check_rollback(6, |old, new| {
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.run_ok("topic trim orders --all --execute");
        old.run_ok("topic create clicks --partitions 1");
        let create = format!("mirror create old --from {} --interval 100ms --wait", old.address);
        for command in [create.as_str(), "mirror verify old", "mirror promote old"] {
            new.assert_output(command, 1, "offsets 0 to 9 of partition 0");
        }
        new.run_ok("mirror create old --exclude-topics orders --wait");
        new.run_ok("mirror verify old");
        new.run_ok("mirror create old --no-exclusions");
        new.run_ok("topic delete orders");
    });
}

#[test]
fn the_position_of_a_group_that_committed_in_both_clusters_needs_a_decision() {
    check_rollback(8, |old, new| {
        new.run_ok("mirror verify old");
        commit(old, 3);
        new.until("mirror verify old", "then at the source again");
        commit(new, 8);
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        let reset = "group reset-offsets billing --topic orders:0 --to-offset 8 --execute";
        new.assert_output("mirror promote old --dry-run", 1, reset);
        new.run_ok(reset);
        assert!(!new.run_ok("mirror verify old").contains("may repeat records"));
    });
}

#[test]
fn the_position_in_a_failed_over_topic_needs_a_decision_until_the_source_reaches_it() {
    check_rollback(6, |old, new| {
        new.run_ok("mirror failover old");
        new.run_ok("mirror delete old");
        new.run_ok("topic delete orders --force");
        new.mirror(old);
        new.assert_output("mirror promote old --dry-run", 1, "It had reached 6 in partition 0.");
        commit(old, 6);
        new.mirror(old);
        new.run_ok("mirror promote old --dry-run");
    });
}

#[test]
fn a_new_wildcard_grant_does_not_undo_a_revocation_in_a_promoted_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("topic create refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        old.run_ok("acl allow --user intern --operation read --topic orders");
        new.mirror(old);
        new.run_ok("mirror promote old orders");
        new.run_ok("acl remove --user intern");
        old.run_ok("acl allow --user intern --operation read --topic *");
        new.assert_output("mirror promote old", 1, "would also open orders");
        assert!(!new.run_ok("acl list").contains("intern"));
    });
}

#[test]
fn a_second_rollback_keeps_the_decision_about_a_group_that_has_returned() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 8);
        new.run_ok("mirror verify old");
        new.run_ok("mirror delete old --delete-topics --execute");
        commit(old, 4);
        for _ in 0..2 {
            new.mirror(old);
            new.assert_output("mirror promote old --dry-run", 1, "They were 8");
            new.run_ok("mirror delete old --delete-topics --execute");
        }
    });
}

#[test]
fn attach_works_in_a_promoted_topic_that_has_gained_a_partition() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("topic alter orders --partitions 2");
        new.run_ok("group reset-offsets billing --topic orders --to-latest --execute");
        new.run_ok("mirror attach old billing --topic orders --execute");
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn a_second_attempt_fails_if_the_source_hides_a_topic_of_the_first() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders payments retired");
        new.mirror(old);
        new.run_ok("mirror delete old --delete-topics --execute");
        old.run_ok("topic delete retired");
        old.run_ok("acl allow --user ann --operation read --topic payments");

        let hidden = "payments: an earlier attempt copied it";
        new.assert_output(&format!("mirror create old --from {} --wait", old.address), 1, hidden);
        new.assert_output("mirror verify old", 1, hidden);
        new.assert_output("mirror promote old", 1, hidden);
        new.run_ok("mirror create old --exclude-topics payments --wait");
        new.assert_output("mirror create old --end-exclusion paymens", 1, "did you mean payments?");
        new.assert_output("mirror promote old", 0, "promoted with nothing missing: orders");
    });
}

#[test]
fn promote_fails_while_an_unreachable_source_keeps_a_deleted_topic_from_being_copied() {
    let (source, target) = (start_broker(), start_broker());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments");
    new.mirror(&old);
    new.run_ok("mirror promote old");
    drop(source);
    new.run_ok("topic delete payments --force");
    new.assert_output("mirror promote old", 1, "have no new copy: payments");
    new.assert_output("mirror promote old orders", 0, "promoted before: orders");
}

#[test]
fn promote_does_not_call_an_earlier_topic_complete_if_it_cannot_compare_it() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders payments");
        new.mirror(old);
        new.run_ok("mirror promote old orders");
        old.run_ok("acl allow --user ann --operation read --topic orders");
        let output = new.assert_output("mirror promote old", 0, "promoted with nothing missing: payments\n");
        assert!(output.contains("not compared with the source now: orders"), "{output}");
    });
}
