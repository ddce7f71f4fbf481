//! Migrations after a rehearsal with a clone of the source, which has the same cluster id and topic ids.

use super::harness::{Operator, numbers, start_broker, with_test_settings};
use crate::broker::harness::Serve;
use std::process::Command;

const DIFFERENCE: &str = "partition 0 has other records at the source";

/// Promotes `orders` and `clicks` from a clone, and calls `test` with the operators of the original and the target. Both
/// logs of `orders` end at offset 10, but differ from offset 5 on.
fn after_rehearsal(test: impl FnOnce(&Operator, &Operator)) {
    let dir = tempfile::tempdir().unwrap();
    let [original_dir, clone_dir] = ["original", "clone"].map(|name| dir.path().join(name));
    let serve = |dir| with_test_settings(Serve::at(dir)).start();
    let source = serve(&original_dir);
    let old = Operator::at(source.address());
    old.run_ok("topic create orders clicks --partitions 1");
    old.produce("orders", 0..5);
    old.produce("clicks", 0..5);
    source.stop_cleanly();
    assert!(Command::new("cp").arg("-R").args([&original_dir, &clone_dir]).status().unwrap().success());

    let (clone, target) = (serve(&clone_dir), start_broker());
    let (staging, new) = (Operator::at(clone.address()), Operator::at(target.address()));
    staging.produce("orders", 50..55);
    new.mirror(&staging);
    new.run_ok("mirror promote old");
    clone.stop_cleanly();

    let source = serve(&original_dir);
    let old = Operator::at(source.address());
    old.produce("orders", 5..10);
    old.run_ok("topic create payments --partitions 1");
    test(&old, &new);
}

#[test]
fn a_later_mirror_reports_the_records_of_a_clone_until_they_are_replaced() {
    after_rehearsal(|old, new| {
        new.run_ok("mirror delete old --force");
        new.assert_output(&format!("mirror create old --from {} --wait", old.address), 1, DIFFERENCE);
        let report = new.assert_output("mirror promote old", 1, DIFFERENCE);
        assert!(!report.contains("--exclude-topics clicks"), "{report}");
        new.run_ok("topic delete orders --force");
        new.mirror(old);
        new.run_ok("mirror promote old");
        assert_eq!(new.run_ok("consume orders"), numbers(0..10));
    });
}

#[test]
fn a_redirected_mirror_reports_the_records_of_a_clone_until_they_are_excluded() {
    after_rehearsal(|old, new| {
        new.run_ok(&format!("mirror create old --from {}", old.address));
        new.assert_output("mirror promote old", 1, DIFFERENCE);
        new.run_ok("mirror create old --exclude-topics orders");
        new.run_ok("mirror promote old");
    });
}
