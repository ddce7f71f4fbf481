//! Situations in which the commands must not guess what the operator intends.

use super::harness::{Operator, TransactionEnd, start_broker, start_with_acls, with_pair};
use super::leftovers::{complete_stage, start_stage};
use super::waves::{commit, committed, create_orders};

fn create_open_topics(source: &Operator) {
    source.run_ok("topic create first secret");
    source.run_ok("acl allow --user * --operation all --topic *");
}

#[test]
fn a_denial_for_all_topics_protects_a_later_stage_from_the_start() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        complete_stage(old, new, "first");
        old.run_ok("acl deny --user mal --operation all --topic *");
        start_stage(old, new, "secret");
        let explain = "acl explain --user mal --operation read --topic";
        new.assert_output(&format!("{explain} secret"), 0, "lacks the read");
        new.assert_output(&format!("{explain} first"), 0, "has the read");
        new.run_ok("acl deny --user mal --operation read --topic secret");
        assert!(!new.run_ok("mirror verify old").contains("acl remove"));
        new.assert_output("mirror promote old", 1, "--accept acls");
        new.run_ok("mirror promote old --accept acls");
        new.run_ok("mirror delete old --keep-revoked-grants");
        new.assert_output(&format!("{explain} secret"), 0, "lacks the read");
    });
}

#[test]
fn a_denial_of_all_writes_is_not_taken_for_a_fence() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        let deny = "acl deny --user * --operation write --topic secret";
        old.run_ok(deny);
        new.mirror(old);
        for flag in ["--dry-run", "--fence", "--accept offsets"] {
            new.assert_output(&format!("mirror promote old {flag}"), 1, "--accept acls");
        }
        new.run_ok("mirror promote old first --fence");
        new.run_ok(deny);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_revoked_writer_and_a_missing_authorizer_need_a_decision() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
        old.run_ok("acl allow --user app --operation write --topic orders");
        new.mirror(old);
        old.run_ok("acl remove --user app");
        new.assert_output("mirror promote old", 1, "User:app");
        let open_broker = start_broker();
        let open = Operator::at(open_broker.address());
        open.mirror(old);
        open.assert_output("mirror promote old", 1, "no authorizer");
    });
}

#[test]
fn restored_offsets_need_a_decision_even_after_the_group_advances() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        let create = format!("mirror create old --from {} --interval 100ms --wait", old.address);
        new.assert_output(&create, 0, "mirror attach old billing --execute");
        new.assert_output("mirror promote old", 1, "--accept offsets");
        commit(new, 7);
        new.assert_output("mirror promote old", 1, "--accept offsets");
        commit(new, 6);
        new.run_ok("mirror promote old --accept offsets");
        let reset = "group reset-offsets billing --topic orders:0 --to-offset 2 --execute";
        new.assert_output("mirror delete old --dry-run", 0, reset);
        new.run_ok(reset);
        assert!(!new.run_ok("mirror delete old").contains("got its offsets"));
        assert_eq!(committed(new), 2);
    });
}

#[test]
fn a_rollback_names_the_fence_of_an_abandoned_promotion() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        new.mirror(old);
        old.transact("first", "open", TransactionEnd::Never);
        new.assert_output("mirror promote old first --fence --timeout 200ms", 1, "nothing is promoted");
        new.assert_output(
            "mirror delete old --delete-topics --execute",
            0,
            "--operation Write --topic first`",
        );
    });
}

#[test]
fn a_group_that_read_late_records_at_the_source_blocks_the_deletion() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        old.produce("orders", 10..15);
        commit(old, 15);
        new.assert_output("mirror delete old", 1, "move them first");
    });
}

#[test]
fn commands_account_for_the_other_mirrors_of_the_source() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok(&format!("mirror create dup --from {}", old.address));
        let create = format!("mirror create dup --from {} --wait", old.address);
        new.assert_output(&create, 1, "orders: the mirror old has it");
        new.run_ok("mirror promote old");
        assert!(!new.run_ok("mirror delete old").contains("no longer follow"));
    });
}

#[test]
fn a_group_that_ran_at_the_source_after_a_trial_blocks_the_promotion() {
    for has_rejoined in [true, false] {
        with_pair(start_broker, |old, new| {
            create_orders(old, 2);
            old.run_ok("topic create quiet --partitions 1");
            if has_rejoined {
                new.mirror(old);
                commit(new, 6);
                new.run_ok("mirror verify old");
            }
            let member = old.spawn("consume quiet --group billing --follow");
            if !has_rejoined {
                new.mirror(old);
                commit(new, 6);
            }
            new.until("mirror verify old", "may skip records");
            drop(member);
            new.assert_output("mirror promote old", 1, "mirror attach old billing");
            new.run_ok("mirror attach old billing --execute");
            new.run_ok("mirror promote old");
            assert_eq!(committed(new), 2);
        });
    }
}

#[test]
fn a_rollback_names_the_producers_that_the_source_still_blocks() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create first");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        old.run_ok("acl allow --user revoked --operation write --topic first");
        new.mirror(old);
        old.run_ok("acl deny --user denied --operation write --topic first");
        old.run_ok("acl remove --user revoked");
        assert!(new.assert_output("mirror promote old", 1, "User:denied").contains("User:revoked"));
        new.assert_output("mirror delete old --delete-topics --execute", 0, "undo that there");
    });
}

#[test]
fn a_rollback_names_the_fence_of_a_completed_promotion() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old first --fence");
        new.run_ok("topic delete first");
        new.mirror(old);
        new.assert_output("mirror promote old --fence", 1, "If an earlier `promote --fence` left it");
        new.assert_output("mirror delete old --delete-topics --execute", 0, "Write --topic first`");
    });
}

#[test]
fn a_late_fence_is_refused_and_late_records_get_safe_advice() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old first");
        new.assert_output("mirror promote old first --fence", 1, "--operation write --topic first`");
        new.assert_output("mirror promote old --fence", 1, "already promoted: first. Name only the others");
        new.run_ok("mirror promote old secret --fence");
        old.produce("first", 0..1);
        let report = new.assert_output("mirror verify old", 1, "the only copy");
        let (unconditional, _) = report.split_once("If you have rolled the migration back").unwrap();
        assert!(!unconditional.contains("topic delete"), "{report}");
    });
}

#[test]
fn late_records_after_a_rollback_name_the_way_to_copy_the_topic_again() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        new.mirror(old);
        new.run_ok("mirror promote old first");
        new.run_ok("mirror delete old --delete-topics --execute");
        old.produce("first", 0..1);
        let create = format!("mirror create old --from {} --interval 100ms --wait", old.address);
        new.assert_output(&create, 1, "`highwater topic delete first`");
        new.assert_output("mirror verify old", 1, "`highwater topic delete first`");
        new.run_ok("topic delete first");
        new.run_ok("mirror create old --topics first --wait");
        new.run_ok("mirror promote old first");
    });
}

#[test]
fn turning_off_acls_reports_the_copied_grants() {
    with_pair(start_with_acls, |old, new| {
        create_open_topics(old);
        old.run_ok("acl allow --user gone --operation read --topic first");
        new.mirror(old);
        new.run_ok("mirror create old --no-acls");
        assert!(new.assert_output("mirror verify old", 0, "This mirror copied this ACL").contains("gone"));
        assert!(new.assert_output("mirror promote old", 1, "--accept acls").contains("gone"));
    });
}

#[test]
fn a_mirror_that_replaces_a_standby_warns_until_it_is_one() {
    const WARNING: &str = "An earlier mirror of this source had --standby";
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        let create = format!("mirror create old --from {} --wait", old.address);
        new.run_ok(&format!("{create} --standby"));
        new.run_ok("mirror delete old --delete-topics --execute");
        new.assert_output(&create, 0, WARNING);
        new.assert_output("mirror verify old", 0, WARNING);
        assert!(!new.run_ok(&format!("{create} --standby")).contains(WARNING));
    });
}

#[test]
fn a_standby_does_not_advise_deleting_a_topic_that_it_never_copied() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.run_ok("topic create orders");
        new.run(&format!("mirror create old --from {} --standby", old.address), "");
        let report = new.assert_output("mirror verify old", 1, "has its own topic of that name");
        assert!(!report.contains("After a rehearsal"), "{report}");
    });
}

#[test]
fn resuming_a_promoted_topic_is_refused() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.assert_output("mirror resume old orders", 1, "Roll back");
    });
}
