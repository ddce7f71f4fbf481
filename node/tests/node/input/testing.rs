//! `highwater test` around shell commands.

use super::harness::{Ran, command, ran};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

/// The script has the program in `$0`.
fn test(dir: &Path, flags: &str, script: &str) -> Ran {
    let mut test = command(&["test"]);
    test.args(flags.split_whitespace())
        .args(["--", "sh", "-c", script, env!("CARGO_BIN_EXE_highwater")])
        .current_dir(dir);
    ran(test, b"")
}

#[test]
fn only_a_failed_run_leaves_something() {
    let dir = tempfile::tempdir().unwrap();
    let script = "$0 topic create orders; echo pizza | $0 produce orders 
                  $0 consume orders -b $SPRING_KAFKA_BOOTSTRAP_SERVERS";
    assert!(test(dir.path(), "", script).ok().contains("pizza"));
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    assert_eq!(test(dir.path(), "", &format!("{script}; exit 7")).code, Some(7));
    assert!(
        std::fs::read_to_string(dir.path().join("highwater-test/timeline.html")).unwrap().contains("pizza")
    );
    assert_eq!(test(dir.path(), "--timeout 100ms", "sleep 600").code, Some(124));
    assert!(test(dir.path(), "--seeds 0..5", "true").err.contains("seeds would test nothing"));
}

#[test]
fn a_failing_seed_shrinks_to_a_replay() {
    let dir = tempfile::tempdir().unwrap();
    let script = "$0 topic create orders; for n in 1 2 3 4; do echo $n | $0 produce orders --acks 1; done
                  [ $($0 consume orders | wc -l) = 4 ]";
    let found = test(dir.path(), "--json --seeds 0..30 --jobs 4", script);
    let verdict: Value = serde_json::from_str(&found.out).expect(&found.err);
    assert_eq!((found.code, verdict["troubles"].as_array().map(Vec::len)), (Some(1), Some(1)), "{verdict}");
    let replay = format!("--replay {}", verdict["replay"].as_str().unwrap());
    assert!(test(dir.path(), &replay, script).out.contains("is stored twice"));
    test(dir.path(), &replay, &script.replace("--acks 1", "")).ok();
}

#[test]
fn the_command_and_its_children_end_with_a_killed_runner() {
    let mut runner = command(&["test", "--", "sh", "-c", "(sleep 100; echo alive) & echo started; wait"]);
    let mut runner = runner.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(runner.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "started");
    runner.kill().and_then(|()| runner.wait()).unwrap();
    assert!(lines.next().is_none());
}
