//! A source with TLS, logins and ACLs, and what people get wrong about it.

use super::harness::{Operator, fresh, numbers, on_the_page, quick};
use crate::broker::harness::Serve;
use crate::ports::lasting_address;

const PASSWORD: &str = "right-7c1f0a";
const WRONG_PASSWORD: &str = "wrong-93be4d";

#[test]
fn a_wrong_address_is_named() {
    let target = fresh();
    let new = Operator::at(target.address());
    let nobody = lasting_address();
    for verb in ["check", "create old"] {
        new.says(&format!("mirror {verb} --from {nobody}"), 1, &format!("{nobody} refuses the connection"));
    }
    new.says("mirror create old", 2, "name the source");
    new.says("mirror status", 0, "there is no mirror");
}

#[test]
fn wrong_passwords_and_missing_rights_are_named_and_no_password_shows() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let address = lasting_address();
    let old = Operator::at(&address);
    old.done(&format!("secure init {} --node {address}", dir.path().display()));
    let source = quick(Serve::at(&dir.path().join("data")))
        .args([file("node-1.properties").as_str()])
        .listen("")
        .start();
    let old = old.with("HIGHWATER_COMMAND_CONFIG", file("admin.properties"));
    assert_eq!(old.run("user add copier --password-stdin", PASSWORD).code, 0);
    old.done("topic create orders");
    old.produce("orders", 0..5);
    old.done("acl allow --user copier --operation describe,describe-configs --topic orders --cluster");
    for (name, password) in [("right", PASSWORD), ("wrong", WRONG_PASSWORD)] {
        let settings = format!(
            "bootstrap.servers={address}\nsecurity.protocol=SASL_SSL\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.username=copier\nsasl.password={password}\n",
            file("ca.pem")
        );
        std::fs::write(file(name), settings).unwrap();
    }
    let target = quick(Serve::at(&dir.path().join("ours"))).start();
    // This variable is for our own cluster, which has no login.
    let new = Operator::at(target.address()).with("HIGHWATER_SASL_PASSWORD", PASSWORD);

    let mut said = String::new();
    for verb in ["check", "create old"] {
        let with = |name| format!("mirror {verb} --source-config {}", file(name));
        said += &new.says(&with("wrong"), 1, "password");
        said += &new.says(&with("right"), 1, "lacks the read permission on the topic orders");
    }
    old.done("acl allow --user copier --operation read --topic orders");
    let right = format!("--source-config {}", file("right"));
    said += &new.says(&format!("mirror check {right}"), 0, "passwords cannot be copied: copier");
    assert!(said.contains("The source has allow.everyone.if.no.acl.found=false"), "{said}");
    said += &new.says(&format!("mirror create old {right} --wait"), 0, "has 1 topic");
    said += &new.says(&format!("mirror verify old {right}"), 0, "no difference");
    // An unreadable group does not keep `verify` from naming a hidden topic.
    let grant = "--user copier --operation describe,describe-configs --group billing";
    old.done(&format!("acl allow {grant}"));
    old.done("group reset-offsets billing --topic orders --to-offset 2 --execute");
    new.done(&format!("mirror verify old {right}"));
    old.done(&format!("acl remove {grant}"));
    old.done("topic create secret");
    let verify = format!("mirror verify old --from {address} --source-config {}", file("admin.properties"));
    assert!(new.says(&verify, 1, "secret: not copied").contains("the group billing"));
    old.done("topic delete secret");
    new.done("mirror create old --exclude-groups billing");
    // Options change without the file, and the nodes keep the password.
    said += &new.says("mirror create old --no-acls", 0, "has the new options");
    old.done("acl remove --user copier --cluster");
    old.done("group reset-offsets hidden --topic orders --to-offset 4 --execute");
    said += &new.says(&format!("mirror verify old {right}"), 0, "hides the groups");
    let admin = format!("--source-config {}", file("admin.properties"));
    said += &new.says(
        &format!("mirror verify old --from {address} {admin}"),
        1,
        "does not see these groups: hidden",
    );
    said += &new.says("mirror promote old --fence", 1, "lacks the alter permission");
    assert_eq!(new.done("consume orders"), numbers(0..5));

    said += &[new.done("mirror status --json"), on_the_page(&target), target.page("/metrics").1].concat();
    said += &[target.stop_cleanly(), source.stop_cleanly()].concat();
    said += &new.done(&format!("log dump {} --records", file("ours/__cluster_metadata-0")));
    assert!(said.contains("[hidden]"), "the dump has the mirror's record");
    assert!(!said.contains(PASSWORD) && !said.contains(WRONG_PASSWORD), "{said}");
}

#[test]
fn check_tells_who_may_use_a_resource_without_an_acl_although_all_topics_have_one() {
    let target = fresh();
    let source = quick(Serve::ephemeral())
        .set("authorizer.class.name=StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found=true")
        .start();
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    old.done("acl allow --user ANONYMOUS --operation all --topic *");
    // This hides the setting, as Kafka always does.
    old.done("acl allow --user ANONYMOUS --operation alter --cluster");
    new.says(
        &format!("mirror check --from {} --no-acls", old.address),
        0,
        "So it has allow.everyone.if.no.acl.found=true",
    );
}
