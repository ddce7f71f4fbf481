//! The source's ACLs must neither open the target's own topics nor block its own clients.

use super::harness::{Operator, start_with_acls, with_pair};
use super::leftovers::{complete_stage, start_stage};

#[test]
fn a_wildcard_grant_does_not_open_the_topics_of_another_source() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic orders");
        complete_stage(old, new, "orders");
        let second_source = start_with_acls();
        let second = Operator::at(second_source.address());
        second.run_ok("topic create logs");
        second.run_ok("acl allow --user ANONYMOUS --user eve --operation all --topic *");
        second.run_ok("acl allow --user ANONYMOUS --user eve --operation all --cluster");
        new.run_ok("acl allow --user ANONYMOUS --operation all --cluster");
        start_stage(&second, new, "logs");
        let refusal =
            new.assert_output("mirror promote old", 1, "open orders, which did not come from this source");
        assert!(refusal.contains("could then administer orders"), "{refusal}");
        assert!(!new.run_ok("acl list").contains("eve"));
    });
}

#[test]
fn a_denial_that_overrides_a_local_grant_needs_a_decision() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --group *");
        new.run_ok("acl allow --user shop --operation read --group cart");
        new.mirror(old);
        old.run_ok("acl deny --user shop --user eve --operation read --group *");
        new.assert_output("mirror promote old", 1, "not copied: deny read on every group for User:shop");
        assert!(new.run_ok("acl list --user eve").contains("deny"));
        assert!(!new.run_ok("acl list --user shop").contains("deny"));
    });
}

#[test]
fn a_denial_does_not_block_the_clients_of_a_forgotten_stage() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --user shop --operation all --group cart");
        complete_stage(old, new, "orders");
        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        new.run_ok(&format!("mirror forget {cluster_id} --execute"));
        old.run_ok("acl deny --user shop --operation read --group cart");
        start_stage(old, new, "refunds");
        new.assert_output("mirror promote old", 1, "would shut applications out here");
        assert!(!new.run_ok("acl list").contains("deny"));
    });
}

#[test]
fn a_standby_does_not_block_the_clients_of_a_rescued_topic() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic * --group *");
        old.run_ok("acl allow --user ann --operation read,write --topic orders --group billing");
        new.run_ok(&format!("mirror create old --from {} --standby --interval 100ms --wait", old.address));
        old.run_ok("topic delete orders");
        new.assert_output("mirror verify old", 1, "the source no longer has it");
        new.run_ok("mirror failover old orders");
        old.run_ok("acl deny --user ann --operation all --topic * --group *");
        new.assert_output("mirror verify old", 1, "not copied: deny all on every group for User:ann");
        for (resource, is_denied) in
            [("--topic refunds", true), ("--topic orders", false), ("--group billing", false)]
        {
            let explanation =
                new.run(&format!("acl explain --user ann --operation read {resource}"), "").combined;
            assert_eq!(explanation.contains("deny all"), is_denied, "{explanation}");
        }
    });
}

#[test]
fn a_second_mirror_does_not_block_the_clients_of_a_copy_without_acls() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create orders refunds");
        for cluster in [old, new] {
            cluster.run_ok("acl allow --user ANONYMOUS --user shop --operation all --topic * --group cart");
        }
        start_stage(old, new, "orders --no-acls");
        old.run_ok("acl deny --user shop --operation read --topic orders --topic * --group cart");
        new.run_ok(&format!("mirror create second --from {} --topics refunds --wait", old.address));
        let acls = new.run_ok("acl list");
        let denials = Vec::from_iter(acls.lines().filter(|line| line.contains("deny")));
        assert!(denials.len() == 1 && denials[0].contains("refunds"), "{acls}");
    });
}
