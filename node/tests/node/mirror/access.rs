//! A source with TLS, authentication and ACLs, and common configuration mistakes.

use super::harness::{
    Operator, numbers, start_broker, start_with_acls, web_ui_status, with_pair, with_test_settings,
};
use super::waves::{commit, create_orders};
use crate::broker::harness::Serve;
use crate::ports::stable_address;

const PASSWORD: &str = "right-7c1f0a";
const WRONG_PASSWORD: &str = "wrong-93be4d";

#[test]
fn a_wrong_source_address_is_reported() {
    let target = start_broker();
    let new = Operator::at(target.address());
    let unused_address = stable_address();
    for verb in ["check", "create old"] {
        new.assert_output(
            &format!("mirror {verb} --from {unused_address}"),
            1,
            &format!("{unused_address} refuses the connection"),
        );
    }
    new.assert_output("mirror create old", 2, "name the source");
    new.assert_output("mirror status", 0, "there is no mirror");
}

#[test]
fn wrong_passwords_and_missing_permissions_are_reported_without_leaking_passwords() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let address = stable_address();
    let old = Operator::at(&address);
    old.run_ok(&format!("secure init {} --node {address}", dir.path().display()));
    let source = with_test_settings(Serve::at(&dir.path().join("data")))
        .args([file("node-1.properties").as_str()])
        .listen("")
        .start();
    let old = old.with("HIGHWATER_COMMAND_CONFIG", file("admin.properties"));
    assert_eq!(old.run("user add copier --password-stdin", PASSWORD).code, 0);
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    old.run_ok("acl allow --user copier --operation describe,describe-configs --topic orders --cluster");
    for (name, password) in [("right", PASSWORD), ("wrong", WRONG_PASSWORD)] {
        let settings = format!(
            "bootstrap.servers={address}\nsecurity.protocol=SASL_SSL\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.username=copier\nsasl.password={password}\n",
            file("ca.pem")
        );
        std::fs::write(file(name), settings).unwrap();
    }
    let target = with_test_settings(Serve::at(&dir.path().join("ours"))).start();
    // This variable applies only to the target cluster, which has no authentication.
    let new = Operator::at(target.address()).with("HIGHWATER_SASL_PASSWORD", PASSWORD);

    let mut output = String::new();
    for verb in ["check", "create old"] {
        let with = |name| format!("mirror {verb} --source-config {}", file(name));
        output += &new.assert_output(&with("wrong"), 1, "password");
        output += &new.assert_output(&with("right"), 1, "lacks the read permission on the topic orders");
    }
    old.run_ok("acl allow --user copier --operation read --topic orders");
    let right = format!("--source-config {}", file("right"));
    output += &new.assert_output(&format!("mirror check {right}"), 0, "passwords cannot be copied: copier");
    assert!(output.contains("The source has allow.everyone.if.no.acl.found=false"), "{output}");
    output += &new.assert_output(&format!("mirror create old {right} --wait"), 0, "has 1 topic");
    output += &new.assert_output(&format!("mirror verify old {right}"), 0, "no difference");
    // An unreadable group does not keep `verify` from naming a hidden topic.
    let grant = "--user copier --operation describe,describe-configs --group billing";
    old.run_ok(&format!("acl allow {grant}"));
    old.run_ok("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.run_ok(&format!("mirror verify old {right}"));
    old.run_ok(&format!("acl remove {grant}"));
    old.run_ok("topic create secret");
    let verify = format!("mirror verify old --from {address} --source-config {}", file("admin.properties"));
    assert!(new.assert_output(&verify, 1, "secret: not copied").contains("the group billing"));
    old.run_ok("topic delete secret");
    new.run_ok("mirror create old --exclude-groups billing");
    // Changing options needs no source config file, because the nodes retain the password.
    output += &new.assert_output("mirror create old --no-acls", 0, "has the new options");
    old.run_ok("acl remove --user copier --cluster");
    old.run_ok("group reset-offsets hidden --topic orders --to-offset 4 --execute");
    output += &new.assert_output(&format!("mirror verify old {right}"), 0, "hides the groups");
    let admin = format!("--source-config {}", file("admin.properties"));
    output += &new.assert_output(
        &format!("mirror verify old --from {address} {admin}"),
        1,
        "does not see these groups: hidden",
    );
    output += &new.assert_output("mirror promote old --fence", 1, "lacks the alter permission");
    assert_eq!(new.run_ok("consume orders"), numbers(0..5));

    output += &[new.run_ok("mirror status --json"), web_ui_status(&target), target.admin_get("/metrics").1]
        .concat();
    output += &[target.stop_cleanly(), source.stop_cleanly()].concat();
    output += &new.run_ok(&format!("log dump {} --records", file("ours/__cluster_metadata-0")));
    assert!(output.contains("[hidden]"), "the dump has the mirror's record");
    assert!(!output.contains(PASSWORD) && !output.contains(WRONG_PASSWORD), "{output}");
}

#[test]
fn check_infers_allow_everyone_if_no_acl_found_even_if_all_topics_have_acls() {
    let target = start_broker();
    let source = with_test_settings(Serve::ephemeral())
        .set("authorizer.class.name=StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found=true")
        .start();
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
    // This hides the setting, as Kafka always does.
    old.run_ok("acl allow --user ANONYMOUS --operation alter --cluster");
    new.assert_output(
        &format!("mirror check --from {} --no-acls", old.address),
        0,
        "So it has allow.everyone.if.no.acl.found=true",
    );
}

#[test]
fn check_names_hidden_topics_and_groups() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders secret team-a");
        old.run_ok("group reset-offsets billing --topic orders --to-earliest --execute");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
        old.run_ok("acl allow --user app --operation read --topic secret");
        old.run_ok("acl allow --user app --operation read --topic team- --prefix");
        let check = format!("mirror check --from {}", old.address);
        new.assert_output(&check, 0, "may not describe: secret, team-*.");
        assert!(!new.run_ok(&format!("{check} --topics orders")).contains("may not describe"));
        old.run_ok("acl allow --user app --operation read --group billing");
        new.assert_output(&check, 1, "the group billing");
    });
}

#[test]
fn a_topic_that_only_the_target_opens_needs_a_decision() {
    let target = start_with_acls();
    let source = with_test_settings(Serve::ephemeral())
        .set("authorizer.class.name=StandardAuthorizer")
        .set("super.users=User:ANONYMOUS")
        .start();
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    new.mirror(&old);
    new.assert_output("mirror promote old", 1, "everybody can use these topics without ACLs: orders");
    new.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    // So does a revoked permission to write, until the mirror is declared a standby.
    for verb in ["allow", "remove"] {
        old.run_ok(&format!("acl {verb} --user app --operation write --topic orders"));
        new.run_ok("mirror create old --wait");
    }
    new.assert_output("mirror create old --standby --dry-run", 0, "would remove ACLs");
    new.assert_output("mirror promote old", 1, "so that the producer can move");
    new.assert_output("mirror create old --standby", 0, "has the new options");
    old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
    new.run_ok("group alter trial --config consumer.session.timeout.ms=55000");
    old.run_ok("group alter trial --config consumer.session.timeout.ms=50000");
    new.run_ok("acl allow --user tester --operation read --topic orders");
    new.assert_output("mirror create old --wait", 1, "this standby differs");
    new.run_ok("acl remove --user tester --operation read --topic orders");
    new.assert_output("mirror verify old", 1, "1 difference found");
    new.run_ok("group alter trial --config consumer.session.timeout.ms=50000");
    new.run_ok("group alter trial --config share.delivery.count.limit=2");
    new.assert_output("mirror verify old", 1, "is 2 here, and not set at the source");
    old.run_ok("group alter trial --config share.delivery.count.limit=2");
    new.run_ok("mirror create old --wait");
    new.assert_output("mirror status old", 0, "has --standby");
    assert!(!new.run_ok("acl list").contains("app"));
    new.run_ok("mirror promote old");
    for command in ["mirror verify old", "mirror create old --wait"] {
        new.assert_output(command, 1, "orders: this standby is not copying it");
    }
    new.run_ok("mirror create old --exclude-topics orders --wait");
    new.assert_output("mirror verify old", 0, "orders: while it is writable here");
}

#[test]
fn offsets_that_only_the_target_has_and_late_records_are_reported() {
    let (source, target) = (start_with_acls(), start_with_acls());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments --partitions 1");
    old.produce("orders", 0..3);
    old.produce("payments", 0..3);
    new.mirror(&old);
    new.run_ok("consume orders --group trial");
    new.run_ok("consume payments --group trial");
    // A periodic round after the promotion would replace the findings before the command reads them.
    new.run_ok("mirror create old --interval 1h");
    new.assert_output("mirror promote old orders", 0, "orders: the group trial has offsets here");
    new.assert_output("mirror create old --standby --wait", 1, "group delete-offsets trial --topic payments");
    new.run_ok("group delete-offsets trial --topic payments");
    // Equal offsets do not follow the source either.
    new.run_ok("consume payments --group equal");
    old.run_ok("consume payments --group equal");
    new.assert_output("mirror verify old payments", 1, "mirror attach old equal --execute");
    new.run_ok("mirror attach old equal --execute");
    new.run_ok("mirror verify old payments");
    old.produce("orders", 3..4);
    new.assert_output("mirror promote old --dry-run", 1, "would be promoted and writable: payments");
    new.assert_output("mirror promote old", 1, "now promoted and writable: payments");
    new.run_ok("mirror promote old payments");
}

#[test]
fn a_second_attempt_names_the_groups_that_it_may_no_longer_list() {
    with_pair(start_with_acls, |old, new| {
        create_orders(old, 2);
        old.run_ok("group reset-offsets audit --topic orders --to-offset 3 --execute");
        new.mirror(old);
        commit(new, 6);
        new.run_ok("mirror delete old --delete-topics --execute");
        old.run_ok("acl allow --user app --operation read --group audit --group billing");
        old.run_ok("acl allow --user admin --operation all --cluster");
        new.run_ok(&format!("mirror create old --from {} --interval 100ms --no-acls", old.address));
        new.assert_output("mirror verify old", 1, "describe permission on the group audit, billing");
        new.run_ok("mirror create old --groups other");
        new.assert_output("mirror promote old", 1, "may not describe them at the source: audit, billing");
        new.run_ok("mirror create old --exclude-groups audit,billing --wait");
        new.run_ok("mirror promote old --accept offsets");
    });
}

#[test]
fn other_accounts_cannot_read_the_credentials_in_the_metadata_log() {
    use std::os::unix::fs::PermissionsExt;

    let dir = tempfile::tempdir().unwrap();
    let _broker = super::harness::with_test_settings(crate::broker::harness::Serve::at(dir.path())).start();
    let mode = std::fs::metadata(dir.path().join("__cluster_metadata-0")).unwrap().permissions().mode();
    assert_eq!(mode & 0o007, 0, "{mode:o}");
}
