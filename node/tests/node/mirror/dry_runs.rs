//! `--dry-run` makes a command's checks, and changes nothing.

use super::harness::{start_broker, with_pair, with_test_settings};
use super::waves::{commit, create_orders};
use crate::broker::harness::Serve;

#[test]
fn dry_runs_check_and_change_nothing() {
    with_pair(start_broker, |old, new| {
        let state = || new.json("mirror status")["mirrors"][0]["topics"][0]["state"].clone();
        create_orders(old, 2);
        new.assert_output(
            &format!("mirror create old --from {} --dry-run", old.address),
            0,
            "would create mirror old: orders",
        );
        assert!(state().is_null());
        new.mirror(old);
        for verb in ["pause", "promote", "promote --fence", "failover"] {
            new.assert_output(&format!("mirror {verb} old --dry-run"), 0, "mirror old: orders");
            assert_eq!(state(), "copying");
        }
        new.assert_output("mirror delete old --dry-run", 1, "still copies");
        commit(new, 1);
        new.until("mirror promote old --dry-run", "Nothing would be promoted");
        new.run_ok("mirror pause old");
        new.assert_output("mirror resume old --dry-run", 0, "would resume");
        new.assert_output("mirror promote old --dry-run", 1, "is paused");
        new.run_ok("mirror failover old");
        new.assert_output("mirror delete old --dry-run", 0, "would be deleted");
        assert_eq!(state(), "failed-over");
    });
}

#[test]
fn a_refused_fence_names_the_super_users_of_a_closed_source() {
    let start = || {
        let serve = with_test_settings(Serve::ephemeral()).set("authorizer.class.name=StandardAuthorizer");
        serve.set("super.users=User:ANONYMOUS").start()
    };
    with_pair(start, |old, new| {
        old.run_ok("topic create orders");
        new.mirror(old);
        new.assert_output("mirror promote old --fence --dry-run", 1, "no ACL stops them");
    });
}
