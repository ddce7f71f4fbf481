//! The source's ACL changes must not open a copy whose original it has deleted.

use super::harness::{Operator, start_with_acls, with_pair};

fn start_standby(old: &Operator, new: &Operator) {
    new.run_ok(&format!("mirror create old --from {} --standby --interval 100ms --wait", old.address));
}

/// Has the mirror apply the source's current ACLs, and returns whether `user` may then read `topic` in the target.
fn can_read(new: &Operator, user: &str, topic: &str) -> bool {
    new.run("mirror verify old", "");
    let explanation =
        new.run(&format!("acl explain --user {user} --operation read --topic {topic}"), "").stdout;
    assert!(explanation.contains("the read permission"), "{explanation}");
    !explanation.contains("lacks")
}

#[test]
fn a_copy_keeps_its_denials_when_the_source_cleans_up_after_the_original() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create pay-old pay-new");
        old.run_ok("acl allow --user ANONYMOUS --user analyst --operation all --topic *");
        old.run_ok("acl deny --user analyst --operation read --topic pay- --prefix");
        start_standby(old, new);
        old.run_ok("topic delete pay-old");
        old.run_ok("acl remove --topic pay- --prefix");
        assert_eq!(["pay-old", "pay-new"].map(|topic| can_read(new, "analyst", topic)), [false, true]);
        new.run_ok("mirror failover old pay-old");
        assert!(!can_read(new, "analyst", "pay-old"));
    });
}

#[test]
fn new_grants_reach_a_recreated_topic_only_after_it_is_copied_again() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create salaries orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic *");
        start_standby(old, new);
        old.run_ok("topic delete salaries");
        old.run_ok("topic create salaries");
        old.run_ok("acl allow --user guest --operation read --topic *");
        assert_eq!(["salaries", "orders"].map(|topic| can_read(new, "guest", topic)), [false, true]);
        new.until("mirror status", "stopped");
        new.run_ok("mirror resume old salaries --truncate --execute");
        assert!(can_read(new, "guest", "salaries"));
    });
}

#[test]
fn a_copy_keeps_its_last_acl_when_the_source_removes_it_with_the_original() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create salaries orders");
        old.run_ok("acl allow --user ANONYMOUS --operation all --topic salaries");
        start_standby(old, new);
        old.run_ok("topic delete salaries");
        old.run_ok("acl remove --topic salaries");
        assert!(!can_read(new, "stranger", "salaries"));
    });
}
