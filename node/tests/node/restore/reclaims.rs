//! A restore to a point in time follows a cluster's uploads across a reclaim of its store.

use super::omissions::{PRODUCE, SAVE_TEN_ORDERS, assert_line, at_now};
use super::{Fixture, address, numbers};
use crate::directories::copy_directory;

const RECLAIM: &[&str] = &["backup reclaim --execute --force", "backup now"];

impl Fixture {
    /// Saves ten records of the cluster `real`, and then runs `commands` in a clone of its disks.
    fn run_in_clone(&self, commands: &[&str]) {
        let real = self.idle_broker("real");
        self.run_all(&address(&real), SAVE_TEN_ORDERS);
        real.stop_cleanly();
        copy_directory(&self.dir.path().join("real"), &self.dir.path().join("clone"));
        let clone = self.idle_broker("clone");
        self.run_all(&address(&clone), commands);
        clone.stop_cleanly();
    }

    /// Writes ten records before and after a time, reclaims the store, and returns the flag `--at` for that time.
    fn write_and_reclaim(&self, bootstrap: &str) -> String {
        self.run_ok(bootstrap, PRODUCE);
        let at = at_now();
        self.run_ok(bootstrap, PRODUCE);
        self.run_all(bootstrap, RECLAIM);
        at
    }
}

#[test]
fn a_clone_that_wrote_records_has_its_own_branch() {
    let fixture = Fixture::new();
    std::fs::write(fixture.dir.path().join("clone.txt"), "clone\n").unwrap();
    fixture.run_in_clone(&["produce orders --file clone.txt", "backup now"]);
    let real = fixture.idle_broker("real");
    let bootstrap = address(&real);
    let at = fixture.write_and_reclaim(&bootstrap);

    assert_line(&fixture.run_ok("", "backup list URL"), &["1 (current)", "branch 0, "]);
    let restore = format!("restore URL --topic orders {at}");
    assert_eq!(fixture.first_choice(&bootstrap, &format!("{restore} --as any")), "--branch 0");
    fixture.run_ok(&bootstrap, &format!("{restore} --as real --branch 1"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume real"), numbers(0..10).repeat(2));
    fixture.run_ok(&bootstrap, &format!("{restore} --as cloned --branch 0"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume cloned"), numbers(0..10) + "clone\n");
}

#[test]
fn an_idle_clone_hides_no_records() {
    let fixture = Fixture::new();
    fixture.run_in_clone(&["backup now"]);
    let real = fixture.idle_broker("real");
    let bootstrap = address(&real);
    let at = fixture.write_and_reclaim(&bootstrap);

    // The cluster starts a branch only if its first backup after the reclaim already has new uploads.
    let has_forked = fixture.run_ok("", "backup list URL").contains("1 (current)");
    let branch = if has_forked { " --branch 1" } else { "" };
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as copy {at}{branch}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume copy"), numbers(0..10).repeat(2));
}

#[test]
fn a_time_before_a_takeover_includes_the_uploads_after_the_reclaim() {
    let fixture = Fixture::new();
    let real = fixture.idle_broker("real");
    let bootstrap = address(&real);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, PRODUCE);
    let at = at_now();
    fixture.run_all(&bootstrap, &[PRODUCE, "topic create other", "backup now other"]);
    real.kill();
    let rival = fixture.idle_broker("rival");
    fixture.run_all(&address(&rival), &["restore URL --force", PRODUCE, "backup now"]);
    rival.stop_cleanly();

    let real = fixture.idle_broker("real");
    let bootstrap = address(&real);
    fixture.run_all(&bootstrap, RECLAIM);
    for (name, branch) in [("any", ""), ("own", " --branch 2")] {
        fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as {name} {at}{branch}"));
        assert_eq!(fixture.run_ok(&bootstrap, &format!("consume {name}")), numbers(0..10).repeat(2));
    }
}

#[test]
fn a_damaged_marker_is_reported_with_the_command_that_replaces_it() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").start();
    fixture.run_all(&address(&broker), super::omissions::SAVE_TEN_ORDERS);
    broker.kill();
    super::corrupt(fixture.dir.path().join("store/claims/0000"));

    let broker = fixture.broker("data").start();
    let bootstrap = address(&broker);
    let (code, _, stderr) = fixture.run(&bootstrap, "backup now --timeout 60s");
    assert!(code == 1 && stderr.contains("backup reclaim") && !stderr.contains("--timeout"), "{stderr}");
    fixture.assert_fails(&bootstrap, "backup status", "run `highwater backup reclaim`");
    assert!(fixture.run_ok(&bootstrap, "backup reclaim").contains("claims/0000 cannot be read"));
    fixture.run_all(&bootstrap, &["backup reclaim --execute --force", "backup now"]);
}
