//! Access that an earlier stage or attempt has copied must not outlast the operator's later orders unnoticed.

use super::harness::{Operator, start_with_acls, with_pair};
use super::leftovers::{complete_stage, start_stage};

/// Creates two topics, and lets Eve read all topics and administer the cluster.
fn create_topics(source: &Operator) {
    source.run_ok("topic create orders refunds");
    source.run_ok("acl allow --user ANONYMOUS --operation all --topic * --cluster");
    source.run_ok("acl allow --user eve --operation read --topic *");
    source.run_ok("acl allow --user eve --operation alter --cluster");
}

#[test]
fn an_exclusion_removes_a_trials_grants_when_the_second_attempt_runs_in_stages() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders,refunds");
        new.run_ok("topic delete orders refunds");
        start_stage(old, new, "orders --exclude-acls eve");
        assert!(!new.run_ok("acl list").contains("eve"));
    });
}

#[test]
fn an_excluded_grant_of_an_earlier_stage_needs_a_decision_if_it_opens_a_copy() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders");
        start_stage(old, new, "refunds --exclude-acls eve");
        let refusal = new.assert_output("mirror promote old", 1, "alter on the cluster for User:eve");
        assert!(refusal.contains("may need it: allow read"), "{refusal}");
        new.run_ok("acl remove --user eve --operation read --topic *");
        new.run_ok("acl remove --user eve --operation alter --cluster");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_standby_differs_if_it_lacks_the_denial_of_an_administrator_without_topics() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders --cluster");
        old.run_ok("acl allow --user eve --operation all --cluster");
        old.run_ok("acl deny --user eve --operation alter --cluster");
        start_stage(old, new, "orders --standby");
        new.run_ok("acl remove --permission deny --user eve --operation alter --cluster");
        new.assert_output("mirror verify old", 1, "deny alter on the cluster for User:eve");
    });
}

#[test]
fn a_later_stage_does_not_open_a_topic_of_the_target() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok("topic create secret");
        old.run_ok("acl allow --user bob --operation read --topic *");
        start_stage(old, new, "refunds");
        assert!(!new.run_ok("acl list").contains("bob"));
        new.assert_output("mirror promote old", 1, "it would also open secret");
    });
}

#[test]
fn a_trials_denial_needs_a_decision_in_an_attempt_without_acls() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
        old.run_ok("acl deny --user ann --operation read --topic orders");
        new.mirror(old);
        new.run_ok("mirror delete old --delete-topics --execute");
        start_stage(old, new, "orders --no-acls");
        new.assert_output("mirror promote old", 1, "whether the source has removed it: deny read");
    });
}

const LIMIT: &str = "share.delivery.count.limit";

#[test]
fn a_later_mirror_withholds_the_group_setting_that_an_earlier_stage_excluded() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        old.run_ok(&format!("group alter workers --config {LIMIT}=2"));
        complete_stage(old, new, &format!("orders --exclude-settings {LIMIT}"));
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "is not set here, and 2 at the source. Another stage");
    });
}

#[test]
fn an_exclusion_does_not_hide_a_trials_group_setting() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        old.run_ok(&format!("group alter workers --config {LIMIT}=2"));
        new.mirror(old);
        new.run_ok("mirror delete old --delete-topics --execute");
        old.run_ok(&format!("group alter workers --unset {LIMIT}"));
        start_stage(old, new, &format!("orders --exclude-settings {LIMIT}"));
        let remedy = format!("group alter workers --unset {LIMIT}");
        new.assert_output("mirror promote old", 1, &remedy);
        new.run_ok(&remedy);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_mirror_is_not_deleted_while_a_revoked_administrator_stays() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old");
        let revoke = "acl remove --user eve --operation alter --cluster";
        old.run_ok(revoke);
        new.assert_output("mirror delete old", 1, "its user still administers this cluster");
        new.run_ok(revoke);
        new.run_ok("mirror delete old");
    });
}

#[test]
fn a_copied_group_setting_needs_a_decision_once_the_same_mirror_excludes_it() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        old.run_ok(&format!("group alter workers --config {LIMIT}=2"));
        assert!(new.mirror(old).contains("limit of the group workers from the default to 2"));
        new.run_ok(&format!("mirror create old --exclude-settings {LIMIT}"));
        new.assert_output("mirror promote old", 1, "It was copied before the mirror left it out");
    });
}

#[test]
fn an_inherited_denial_stays_deleted() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        let denial = "--user bob --operation read --topic refunds";
        old.run_ok(&format!("acl deny {denial}"));
        complete_stage(old, new, "orders");
        start_stage(old, new, "refunds");
        new.run_ok(&format!("acl remove --permission deny {denial}"));
        new.assert_output("mirror verify old", 0, "This ACL was deleted here: deny read");
        assert!(!new.run_ok("acl list").contains("bob"));
    });
}

#[test]
fn a_mistyped_selection_gives_nobody_access() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        let create = |topics: &str| format!("mirror create old --from {} --topics {topics}", old.address);
        for topics in ["ordres", "ordr*"] {
            new.assert_output(&format!("{} --wait", create(topics)), 1, "--topics matches no topic");
            new.assert_output("mirror status", 0, "there is no mirror");
        }
        new.run_ok(&create("ordr*"));
        new.assert_output("mirror create old --wait", 1, "--topics matches none");
        new.assert_output("acl list", 0, "no rules");
        start_stage(old, new, "orders");
        new.assert_output("acl list", 0, "eve");
    });
}

#[test]
fn a_grant_that_a_paused_mirror_excluded_needs_a_decision_in_the_next_attempt() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror pause old");
        new.run_ok("mirror create old --exclude-acls eve");
        new.run_ok("mirror delete old --delete-topics --execute --force");
        start_stage(old, new, "orders");
        new.assert_output(
            "mirror promote old",
            1,
            "before removing it: allow alter on the cluster for User:eve",
        );
        new.run_ok("acl remove --user eve");
        new.run_ok("mirror verify old");
        assert!(!new.run_ok("acl list").contains("eve"));
    });
}

#[test]
fn a_mirror_that_stops_reading_acls_names_the_administrators_that_it_copied() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old");
        let unknown = "whether the source has removed it: allow alter on the cluster for User:eve";
        new.assert_output("mirror create old --no-acls", 0, unknown);
        new.assert_output("mirror verify old", 0, unknown);
    });
}

#[test]
fn a_stage_after_forget_names_the_acls_that_it_adds_and_undoes_no_removal() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        let grant = "--user ann --operation read --group billing";
        old.run_ok(&format!("acl allow {grant}"));
        old.run_ok(&format!("group alter workers --config {LIMIT}=2"));
        complete_stage(old, new, "orders");
        new.run_ok(&format!("acl remove {grant}"));
        new.run_ok(&format!("group alter workers --unset {LIMIT}"));
        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        new.run_ok(&format!("mirror forget {cluster_id} --execute"));
        old.run_ok("acl allow --user bob --operation read --topic refunds");
        let create = format!("mirror create old --from {} --topics refunds", old.address);
        new.assert_output(&create, 0, "These ACLs are added here: allow read on");
        assert!(!new.run_ok("acl list").contains("User:ann"));
        new.assert_output("mirror promote old", 1, "is not set here, and 2 at the source");
    });
}

#[test]
fn a_paused_mirror_is_not_deleted_while_a_revoked_administrator_stays() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old orders");
        new.run_ok("mirror pause old");
        let revoke = "acl remove --user eve --operation alter --cluster";
        let delete = "mirror delete old --delete-topics --execute";
        old.run_ok(revoke);
        new.assert_output(delete, 1, "its user still administers this cluster");
        new.run_ok(revoke);
        new.run_ok(delete);
    });
}

#[test]
fn the_advice_about_an_unchecked_acl_says_what_its_removal_opens_or_blocks() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        old.run_ok("acl deny --user eve --operation read --topic refunds");
        complete_stage(old, new, "orders");
        start_stage(old, new, "refunds --no-acls");
        let refusal = new.assert_output("mirror promote old", 1, "User:eve. It restricts its user's grants");
        assert!(refusal.contains("every topic for User:eve. If no client of orders needs it"), "{refusal}");
    });
}

#[test]
fn a_second_attempt_must_repeat_or_lift_the_restrictions_of_the_first() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        start_stage(old, new, "* --no-acls --exclude-topics refunds");
        new.run_ok("mirror delete old --delete-topics --execute");
        let create = format!("mirror create old --from {} --wait", old.address);
        let refusal = new.assert_output(&create, 1, "It had --no-acls");
        assert!(refusal.contains("It excluded refunds. Repeat --exclude-topics refunds"), "{refusal}");
        new.assert_output(&format!("{create} --acls"), 1, "It excluded refunds");
        new.assert_output(&format!("{create} --no-exclusions"), 1, "It had --no-acls");
        assert!(!new.run_ok("acl list").contains("eve"));
        assert!(!new.run_ok("topic list").contains("refunds"));
        new.run_ok(&format!("{create} --no-acls --exclude-topics refunds --dry-run"));
        new.run_ok(&format!("{create} --no-acls --topics orders,refunds --dry-run"));
        new.assert_output(&format!("{create} --acls --no-exclusions"), 0, "These ACLs are added here");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn an_abandoned_second_attempt_lists_the_grants_of_the_first() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        complete_stage(old, new, "orders,refunds");
        new.run_ok("topic delete orders refunds");
        new.mirror(old);
        let output =
            new.assert_output("mirror delete old --delete-topics --execute", 0, "These copied ACLs stay");
        assert!(output.contains("allow read on every topic for User:eve"), "{output}");
    });
}

#[test]
fn deleting_the_last_mirror_needs_a_decision_about_revoked_grants() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.run_ok("acl remove --user eve --operation read");
        new.assert_output("mirror delete old", 1, "allow read on every topic for User:eve");
        new.run_ok("mirror delete old --keep-revoked-grants");
        assert!(new.run_ok("acl list --operation read").contains("eve"));
    });
}

#[test]
fn abandoning_a_later_stage_checks_the_earlier_one() {
    for (topics, delete) in
        [("refunds", "mirror delete old --delete-topics --execute"), ("missing", "mirror delete old")]
    {
        with_pair(start_with_acls, |old, new| {
            create_topics(old);
            old.run_ok("acl allow --user ann --operation read --topic orders");
            complete_stage(old, new, "orders");
            old.run_ok("acl remove --user ann");
            old.produce("orders", 0..3);
            new.run_ok(&format!("mirror create old --from {} --topics {topics}", old.address));
            new.assert_output("mirror verify old", 1, "lacks records of the source");
            let refusal = new.assert_output(delete, 1, "an earlier stage is incomplete");
            assert!(refusal.contains("--keep-revoked-grants") && refusal.contains("User:ann"), "{refusal}");
        });
    }
}

#[test]
fn a_mirror_without_acls_does_not_take_over_the_check_for_revoked_grants() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok(&format!("mirror create second --from {} --topics refunds --no-acls", old.address));
        old.run_ok("acl remove --user eve --operation read");
        new.assert_output("mirror delete old", 1, "--keep-revoked-grants");
    });
}

#[test]
fn deleting_the_last_mirror_needs_a_decision_about_a_denied_user_but_not_about_a_fence() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.run_ok("acl deny --user * --operation write --topic *");
        new.run_ok("mirror delete old --dry-run");
        let deny = "acl deny --user eve --operation all --cluster --topic orders";
        old.run_ok(deny);
        let refusal = new.assert_output("mirror delete old", 1, "deny all on the cluster for User:eve");
        assert!(refusal.contains("deny all on topic \"orders\" for User:eve"), "{refusal}");
        new.run_ok(deny);
        new.run_ok("mirror delete old");
    });
}

#[test]
fn deleting_the_last_mirror_also_checks_the_grants_that_both_clusters_had() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        for cluster in [old, new] {
            cluster.run_ok("acl allow --user ann --user bob --operation read --topic orders");
        }
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.run_ok("acl remove --user ann --user bob");
        new.run_ok("mirror create old --exclude-acls bob");
        let refusal = new.assert_output("mirror delete old", 1, "User:ann");
        assert!(!refusal.contains("User:bob"), "{refusal}");
        let remedy = refusal.split('`').find_map(|it| it.strip_prefix("highwater acl remove")).unwrap();
        new.run_ok(&format!("acl remove{}", remedy.replace('\'', "")));
        new.run_ok("mirror delete old");
    });
}

#[test]
fn abandoning_a_paused_trial_does_not_keep_a_revoked_administrator_silently() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror pause old");
        old.run_ok("acl remove --user eve");
        let delete = "mirror delete old --delete-topics --execute";
        let refusal = new.assert_output(delete, 1, "removed allow alter on the cluster for User:eve");
        assert!(!refusal.contains("every topic"), "{refusal}");
        new.run_ok("acl remove --user eve --operation alter --cluster");
        new.run_ok(delete);
    });
}

#[test]
fn turning_acls_off_names_the_access_that_the_source_has_revoked() {
    with_pair(start_with_acls, |old, new| {
        create_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.run_ok("acl remove --user eve");
        new.assert_output("mirror delete old", 1, "--keep-revoked-grants");
        new.assert_output("mirror create old --no-acls", 0, "this difference: The source has removed allow");
    });
}
