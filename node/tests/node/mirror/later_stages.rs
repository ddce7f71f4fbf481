//! A later stage of a migration must not widen the access that the operator has set up at the target.

use super::harness::{Operator, eventually, start_with_acls, with_pair};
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
        new.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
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

#[test]
fn acls_that_were_deleted_before_their_stage_return_or_need_a_decision() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --user eve --operation all --topic *");
        old.run_ok("acl allow --user shop --operation write --topic refunds");
        old.run_ok("acl deny --user eve --operation read --topic refunds");
        old.run_ok("acl deny --user eve --operation delete --topic *");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok("acl remove --topic refunds");
        new.run_ok("acl remove --permission deny --user eve");
        start_stage(old, new, "refunds");
        new.assert_output("acl explain --user eve --operation read --topic refunds", 0, "deny read");
        let refusal =
            new.assert_output("mirror promote old", 1, "deleted here: allow write on topic \"refunds\"");
        assert!(refusal.contains("deleted here: deny delete on every topic"), "{refusal}");
    });
}

#[test]
fn verify_fails_while_a_revoked_administrator_stays_between_stages() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --user leaver --user ops --operation all --cluster");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        for (user, remedy) in
            [("leaver", "acl remove --user leaver"), ("ops", "mirror create old --exclude-acls ops")]
        {
            old.run_ok(&format!("acl remove --user {user}"));
            new.assert_output("mirror verify old", 1, "its user still administers this cluster");
            new.run_ok(remedy);
            new.run_ok("mirror verify old");
        }
        new.assert_output("mirror verify old", 0, "the notes list differences in access");
        assert!(new.run_ok("acl list").contains("ops"));
    });
}

#[test]
fn acls_can_be_turned_on_only_with_a_topic_to_copy() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic refunds");
        start_stage(old, new, "orders --no-acls");
        new.run_ok("mirror promote old");
        new.assert_output("mirror create old --acls", 1, "copies no ACLs for writable topics");
        start_stage(old, new, "refunds --acls");
        assert!(new.run_ok("acl list").contains("refunds"));
    });
}

#[test]
fn a_mistyped_stage_and_a_deletion_at_the_source_get_a_hint() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        complete_stage(old, new, "orders");
        new.assert_output(
            &format!("mirror create old --from {} --topics refnds", old.address),
            0,
            "No topic of the source matches",
        );
        new.assert_output("mirror create old --exclude-acls anm", 0, "--exclude-acls matches no ACL");
        old.assert_output("mirror delete old", 0, "this cluster has no mirrors");
    });
}

#[test]
fn excluding_a_denied_user_does_not_open_a_later_stage() {
    for is_same_mirror in [true, false] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("topic create orders refunds");
            old.run_ok("acl allow --user ANONYMOUS --user ann --operation all --topic *");
            start_stage(old, new, "orders");
            new.run_ok("mirror promote old");
            old.run_ok("acl deny --user ann --operation read --topic *");
            if is_same_mirror {
                start_stage(old, new, "refunds");
            } else {
                new.run_ok("mirror delete old --keep-revoked-grants");
            }
            start_stage(old, new, "refunds --exclude-acls ann");
            if is_same_mirror {
                new.assert_output("acl explain --user ann --operation read --topic refunds", 0, "lacks");
            } else {
                new.assert_output("mirror promote old", 1, "an ACL that is excluded too");
            }
        });
    }
}

#[test]
fn a_second_attempt_without_acls_asks_about_the_grants_on_missing_topics() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user leaver --operation all --topic team. --prefix");
        start_stage(old, new, "orders");
        new.run_ok("mirror delete old --delete-topics --execute");
        start_stage(old, new, "orders --no-acls");
        new.assert_output("mirror promote old", 1, "will open topics that are created later");
        new.run_ok("acl remove --user leaver");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn promoting_a_mistyped_stage_fails() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok("mirror create old --topics refnds");
        for command in ["mirror create old --wait", "mirror promote old --dry-run", "mirror promote old"] {
            let output = new.assert_output(command, 1, "--topics matches none of this mirror's topics");
            assert!(!output.contains("producers can write"), "{output}");
        }
        new.run_ok("mirror promote old orders");
    });
}

#[test]
fn a_later_stage_ends_earlier_exclusions_only_by_name() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        for user in ["ANONYMOUS", "legacy", "CN=ann,O=shop"] {
            old.run_ok(&format!("acl allow --user {user} --operation all --topic *"));
        }
        let exclusions = "--exclude-topics refunds --exclude-groups billing --exclude-acls CN=ann,O=shop --exclude-acls leg*";
        start_stage(old, new, &format!("orders {exclusions}"));
        new.run_ok("mirror promote old");

        let create = "mirror create old --topics refunds --groups billing --wait";
        new.assert_output(create, 1, "an earlier exclusion of this mirror matches refunds, billing");
        new.assert_output(&format!("{create} --no-exclusions"), 1, "would also copy the excluded ACLs");
        for _ in 0..2 {
            new.assert_output(&format!("{create} --end-exclusion refunds,billing"), 0, "orders, refunds");
        }
        let acls = new.run_ok("acl list");
        assert!(!acls.contains("legacy") && !acls.contains("CN=ann"), "{acls}");
        new.assert_output("mirror create old --end-exclusion legacy", 1, "end the pattern that matches it");
        new.assert_output("mirror create old --end-exclusion l*", 1, "name each exclusion as it is listed");
        new.assert_output("mirror create old --end-exclusion User:legacy", 1, "as it is listed");
        new.run_ok("mirror create old --end-exclusion CN=ann,O=shop --wait");
        assert!(new.run_ok("acl list").contains("CN=ann,O=shop"));
    });
}

#[test]
fn a_revocation_that_waits_for_a_decision_appears_in_the_metrics() {
    let [source, target] = [start_with_acls(), start_with_acls()];
    let [old, new] = [&source, &target].map(|broker| Operator::at(broker.address()));
    old.run_ok("topic create orders refunds");
    old.run_ok("acl allow --user etl --operation read --group reports");
    complete_stage(&old, &new, "orders");
    start_stage(&old, &new, "refunds");
    let metric = |count| format!(r#"highwater_mirror_decisions{{mirror="old",kind="acls"}} {count}"#);
    eventually(&metric(0), || target.admin_get("/metrics").1);
    old.run_ok("acl remove --user etl");
    eventually(&metric(1), || target.admin_get("/metrics").1);
}

#[test]
fn a_grant_that_was_revoked_after_a_trial_or_during_a_pause_stays_revoked() {
    for interruption in ["mirror delete old --delete-topics --execute", "mirror pause old"] {
        with_pair(start_with_acls, |old, new| {
            old.run_ok("topic create orders");
            old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
            start_stage(old, new, "orders");
            new.run_ok(interruption);
            for cluster in [old, new] {
                cluster.run_ok("acl allow --user bob --operation read --topic orders");
            }
            new.run_ok("acl remove --user bob");
            if interruption.contains("pause") {
                new.run_ok("mirror resume old");
            }
            start_stage(old, new, "orders");
            new.assert_output("mirror promote old", 1, "would restore access that was revoked here");
            assert!(!new.run_ok("acl list").contains("bob"));
        });
    }
}

#[test]
fn a_failback_keeps_revocations_and_reports_outdated_settings() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
        old.run_ok("acl allow --user bob --operation read --topic orders");
        old.run_ok("group alter billing --config consumer.session.timeout.ms=50000");
        old.run_ok("group reset-offsets billing --topic orders --to-earliest --execute");
        complete_stage(old, new, "orders");
        new.run_ok("group alter billing --config consumer.session.timeout.ms=55000");
        old.run_ok("topic delete orders");
        start_stage(new, old, "orders");
        old.run_ok("acl remove --user bob");
        old.assert_output("mirror promote old", 1, "is 50000 here, and 55000 at the source");
        old.run_ok("mirror promote old --accept acls");
        assert!(!old.run_ok("acl list").contains("bob"));
    });
}

#[test]
fn a_failback_asks_about_the_denials_that_moved_the_clients() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --user shop --operation all --topic orders --group billing");
        complete_stage(old, new, "orders");
        old.run_ok("acl deny --user shop --operation write --topic orders");
        old.run_ok("acl deny --user shop --operation read --group billing");
        old.run_ok("topic delete orders");
        start_stage(new, old, "orders");
        let refusal = old.assert_output("mirror promote old", 1, "deny read on group");
        assert!(refusal.contains("deny write on topic"), "{refusal}");
        old.run_ok("acl remove --permission deny --user shop");
        old.run_ok("mirror promote old");
    });
}

#[test]
fn new_grants_wait_until_a_topic_is_being_copied() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster");
        new.run_ok(&format!("mirror create old --from {} --topics ordrs", old.address));
        assert!(!new.run_ok("acl list").contains("ANONYMOUS"));

        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        old.run_ok("acl allow --user cleaner --operation all --cluster --group cleaners");
        new.until("mirror status old", "not copied while no topic of this source is being copied");
        assert!(!new.run_ok("acl list").contains("cleaner"));
        start_stage(old, new, "refunds");
        assert!(new.run_ok("acl list").contains("cleaner"));
    });
}

#[test]
fn the_deletion_of_an_abandoned_attempt_names_its_grants() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user dev --operation all --group tests");
        old.run_ok("acl deny --user eve --operation all --group tests");
        old.run_ok("group alter workers --config share.delivery.count.limit=2");
        start_stage(old, new, "orders");
        let notes = new.assert_output(
            "mirror delete old --delete-topics --execute",
            0,
            "stay here until `highwater acl remove`",
        );
        assert!(notes.contains("User:eve") && notes.contains("limit of the group workers"), "{notes}");
    });
}

#[test]
fn a_mirror_without_acls_asks_about_the_grants_of_a_paused_mirror() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        for user in ["ANONYMOUS", "fired"] {
            old.run_ok(&format!("acl allow --user {user} --operation all --topic refunds"));
        }
        start_stage(old, new, "orders");
        new.run_ok("mirror pause old");
        old.run_ok("acl remove --user fired");
        new.run_ok(&format!("mirror create other --from {} --topics refunds --no-acls --wait", old.address));
        new.assert_output("mirror promote other", 1, "Another mirror copied this ACL");
    });
}

#[test]
fn a_later_stage_does_not_lock_out_the_clients_of_an_open_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create shop.orders shop.pay");
        complete_stage(old, new, "shop.orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic shop. --group shop. --prefix");
        start_stage(old, new, "shop.pay");
        new.assert_output("mirror promote old", 1, "it could lock them out");
        assert!(!new.run_ok("acl list").contains("shop."));
    });
}

#[test]
fn the_last_acl_of_an_own_topic_stays_in_an_open_cluster() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create shop.orders");
        new.run_ok("topic create shop.staff");
        old.run_ok("acl allow --user ANONYMOUS --operation read,describe-configs --topic shop. --prefix");
        start_stage(old, new, "shop.orders");
        old.run_ok("acl remove --user ANONYMOUS");
        new.until("mirror status old", "everybody could use shop.staff without it");
        assert!(new.run_ok("acl list").contains("shop."));
    });
}

#[test]
fn create_fails_if_a_pause_or_another_mirrors_exclusion_defeats_its_flags() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user legacy --operation read --group legacy");
        complete_stage(old, new, "orders --exclude-acls legacy");
        start_stage(old, new, "refunds");
        for flag in ["--end-exclusion legacy", "--no-exclusions", "--no-exclusions --dry-run"] {
            new.assert_output(&format!("mirror create old {flag}"), 1, "only this mirror's own exclusions");
        }
        new.run_ok("mirror pause old");
        new.run_ok("topic delete refunds");
        new.assert_output("mirror create old --topics ref* --wait", 1, "and the copy is paused");
    });
}

#[test]
fn a_later_stage_asks_about_a_revoked_grant_that_both_clusters_had_on_a_promoted_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        for cluster in [old, new] {
            cluster.run_ok("acl allow --user ANONYMOUS --user leaver --operation all --topic orders");
        }
        complete_stage(old, new, "orders");
        old.run_ok("acl remove --user leaver");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "Both clusters had this ACL");
    });
}

#[test]
fn ending_an_exclusion_fails_exactly_while_another_mirror_withholds_the_same_grants() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds payments");
        old.run_ok("acl allow --user ANONYMOUS --user ann --user bob --operation all --topic refunds");
        complete_stage(old, new, "orders --exclude-acls ann");
        start_stage(old, new, "refunds --exclude-acls ann,bob");
        let create_other = format!("mirror create other --from {} --topics payments", old.address);
        new.run_ok(&format!("{create_other} --exclude-acls ann"));

        new.run_ok("mirror create old --end-exclusion bob");
        assert!(new.run_ok("acl list").contains("bob"));
        let error =
            new.assert_output("mirror create old --end-exclusion ann", 1, "A deleted mirror has excluded");
        assert!(error.contains("`highwater mirror create other --end-exclusion ann`"), "{error}");

        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        let forget = format!("mirror forget {cluster_id} --acl-exclusions");
        assert!(error.contains(&format!("`highwater {forget} --execute`")), "{error}");
        new.assert_output(&forget, 0, "would be forgotten");
        new.assert_output("mirror create other --end-exclusion ann", 1, "A deleted mirror has excluded");
        assert!(!new.run_ok("acl list").contains("ann"));
        new.assert_output(&format!("{forget} --execute"), 0, "the grants that match ann");
        new.run_ok("mirror create old --end-exclusion ann");
        assert!(new.run_ok("acl list").contains("ann"));
    });
}

#[test]
fn a_user_whose_name_reads_as_a_pattern_is_excluded_until_the_exclusion_ends() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user auth0|5f7c --operation read --group billing");
        start_stage(old, new, "orders --exclude-acls bob,auth0|5f7c");
        assert!(!new.run_ok("acl list").contains("auth0"));
        new.run_ok("mirror create old --end-exclusion auth0|5f7c");
        assert!(new.run_ok("acl list").contains("auth0|5f7c"));
    });
}

#[test]
fn a_later_stage_does_not_restore_the_creation_of_topics_in_its_other_form() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --cluster --topic *");
        old.run_ok("acl allow --user creator --operation create --cluster");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        new.run_ok("acl remove --user creator");
        old.run_ok("acl allow --user creator --operation create --topic *");
        start_stage(old, new, "refunds");
        assert!(!new.run_ok("acl list").contains("creator"));
        new.assert_output("mirror promote old", 1, "it would restore access that was revoked here");
    });
}

#[test]
fn a_grant_that_was_set_and_revoked_between_the_stages_of_one_mirror_stays_revoked() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --cluster");
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        old.run_ok("acl allow --user contractor --operation all --topic * --cluster");
        new.run_ok("acl allow --user contractor --operation read --topic orders");
        new.run_ok("acl allow --user contractor --operation alter --cluster");
        new.run_ok("acl remove --user contractor");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "would restore access that was revoked here");
        assert!(!new.run_ok("acl list").contains("contractor"));
    });
}

#[test]
fn a_later_mirror_adds_no_administrator_even_as_a_standby_of_a_forgotten_source() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --cluster");
        old.run_ok("acl allow --user bob --operation read --topic * --group reports");
        complete_stage(old, new, "orders");
        new.run_ok("acl remove --user bob");
        old.run_ok("acl allow --user eve --operation alter --cluster");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "could then administer orders");
        new.run_ok("mirror delete old --delete-topics --execute");

        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        new.run_ok(&format!("mirror forget {cluster_id} --execute"));
        new.run_ok(&format!("mirror create old --from {} --topics refunds --standby", old.address));
        new.assert_output("mirror verify old", 1, "would also open orders");
        let acls = new.run_ok("acl list");
        assert!(!acls.contains("eve") && !acls.contains("bob"), "{acls}");
    });
}

#[test]
fn verify_fails_for_an_administrator_whom_both_clusters_had_or_the_source_denies() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        for cluster in [old, new] {
            cluster.run_ok("acl allow --user ANONYMOUS --user leaver --user ops --operation all --cluster");
        }
        start_stage(old, new, "orders");
        new.run_ok("mirror promote old");
        for change in ["acl remove --user leaver", "acl deny --user ops --operation all --cluster"] {
            old.run_ok(change);
            new.assert_output("mirror verify old", 1, "its user still administers this cluster");
            new.run_ok(change);
            new.run_ok("mirror verify old");
        }
    });
}

#[test]
fn a_rehearsal_with_another_source_does_not_hide_a_revoked_administrator() {
    with_pair(start_with_acls, |old, new| {
        let staging_source = start_with_acls();
        let staging = Operator::at(staging_source.address());
        for cluster in [old, &staging] {
            cluster.run_ok("topic create orders");
            cluster.run_ok("acl allow --user ANONYMOUS --user leaver --operation all --cluster");
        }
        new.mirror(&staging);
        new.run_ok("mirror delete old --delete-topics --execute");
        new.mirror(old);
        new.run_ok("mirror promote old --accept acls");
        old.run_ok("acl remove --user leaver");
        new.assert_output("mirror verify old", 1, "its user still administers this cluster");
    });
}
