//! `highwater test` around shell commands.

use super::harness::{CommandOutput, command, run_to_exit};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

/// Runs a shell script, which finds the program in `$0`.
pub(super) fn test(dir: &Path, flags: &str, script: &str) -> CommandOutput {
    let mut test = command(&["test"]);
    test.args(flags.split_whitespace())
        .args(["--", "sh", "-c", script, env!("CARGO_BIN_EXE_highwater")])
        .current_dir(dir);
    run_to_exit(test, b"")
}

#[test]
fn only_a_failed_run_leaves_files() {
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
    assert_eq!(verdict["verdict"]["cause"], "doubled");
    assert_eq!(verdict["fails_without_faults"], false);
    let replay = format!("--replay {}", verdict["replay"].as_str().unwrap());
    assert!(test(dir.path(), &replay, script).out.contains("Stored twice: 1 record of orders"));
    test(dir.path(), &replay, &script.replace("--acks 1", "")).ok();
}

#[test]
fn a_replay_warns_about_the_flags_that_it_ignores_but_not_about_defaults() {
    let dir = tempfile::tempdir().unwrap();
    let faults = "fault = [{request = 'Produce', effect = 'duplicate'}]";
    std::fs::write(dir.path().join("twice.toml"), faults).unwrap();
    std::fs::write(dir.path().join("highwater-test.toml"), "spare = ['client=bank']").unwrap();
    for (flag, value) in [("--spare", "client=shop"), ("--only", "client=shop"), ("--without", "delay")] {
        let flags = format!("--topic orders --replay twice.toml {flag} {value}");
        let output = test(dir.path(), &flags, "echo pizza | $0 produce orders");
        assert!(output.err.contains(&format!("--replay ignores {flag}")), "{}", output.err);
        assert_eq!((output.code, output.err.matches("--replay ignores").count()), (Some(0), 1));
    }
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

pub(super) fn verdict(output: &CommandOutput) -> Value {
    serde_json::from_str(&output.out).expect(&output.err)
}

#[test]
fn a_sweep_reports_its_coverage_and_counts_no_idle_seed() {
    let dir = tempfile::tempdir().unwrap();
    let flags =
        "--json --topic orders --seeds 0..3 --jobs 3 --without delay,refuse,kill-node --junit out/report.xml";
    let sweep = verdict(&test(dir.path(), flags, "echo pizza | $0 produce orders"));
    assert_eq!((&sweep["seeds_passed"], &sweep["tried"]["topics"]["all"]), (&3.into(), &1.into()), "{sweep}");
    assert!(
        sweep["tried"]["troubles"]
            .as_object()
            .is_some_and(|kinds| !kinds.is_empty() && !kinds.contains_key("delay"))
    );

    // Only the two runs without faults write.
    let idle =
        test(dir.path(), flags, "echo >>runs; [ $(wc -l <runs) -gt 2 ] || echo pizza | $0 produce orders");
    let sweep = verdict(&idle);
    assert_eq!((idle.code, &sweep["seeds_passed"]), (Some(1), &0.into()));
    assert_eq!(sweep["seeds_without_trouble"], serde_json::json!([0, 1, 2]));
    let report = std::fs::read_to_string(dir.path().join("out/report.xml")).unwrap();
    assert!(report.contains(r#"skipped="3""#) && report.contains(r#"failures="1""#), "{report}");
}

#[test]
fn every_failing_seed_is_saved_with_its_flags_and_its_time_limit() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--json --topic orders --env AT={port} --seeds 0..2 --keep-going --no-shrink --timeout 77s \
                 --junit report.xml --without delay,refuse,kill-node";
    let script = r"echo >>runs; echo pizza | $0 produce orders; printf '<\033>\n'; [ $(wc -l <runs) -le 2 ]";
    let sweep = verdict(&test(dir.path(), flags, script));
    assert_eq!((&sweep["seed"], &sweep["more_failures"][0]["seed"]), (&0.into(), &1.into()), "{sweep}");
    assert!(
        sweep["replay_command"]
            .as_str()
            .unwrap()
            .contains("seed-0.toml --topic orders:1 --env 'AT={port}' -- sh")
    );
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    assert!(read("highwater-test/seed-1.toml").contains("timeout-ms = 77000"));
    assert!(read("report.xml").contains(r#"failures="2""#) && read("report.xml").contains(r"&lt;\u{1b}&gt;"));

    std::fs::write(dir.path().join("short.toml"), read("highwater-test/seed-1.toml").replace("77000", "100"))
        .unwrap();
    assert_eq!(test(dir.path(), "--replay short.toml", "sleep 600").code, Some(124));
}

#[test]
fn the_file_of_the_project_gives_defaults_and_flags_win() {
    let dir = tempfile::tempdir().unwrap();
    let below = dir.path().join("tests");
    std::fs::create_dir(&below).unwrap();
    let [address] = crate::ports::stable_addresses();
    let port = address.rsplit(':').next().unwrap();
    let text = format!(
        "\u{feff}port = {port}\r\nfirst_node_id = 0\r\ntopic = ['orders:2', 'invoices:2']\r\n\
         env = 'URL=kafka://{{host}}:{{port}}'\r\n\
         [set]\r\nmessage.max.bytes = 5000\r\n"
    );
    std::fs::write(dir.path().join("highwater-test.toml"), text).unwrap();
    assert_eq!(test(&below, "", "echo $URL").ok().trim(), "", "a file outside of a repository is ignored");

    std::fs::create_dir(dir.path().join(".git")).unwrap();
    let script =
        "echo $URL; echo pizza | $0 produce orders --partition 4 && $0 topic describe invoices --json";
    let stdout = test(&below, "--topic orders:5", script).ok().to_owned();
    assert!(
        stdout.contains(&format!("kafka://{address}\n")) && stdout.replace(' ', "").contains(r#""leader":0"#),
        "{stdout}"
    );

    std::fs::write(dir.path().join("highwater-test.toml"), "credentials = 'ann:pizza-time'").unwrap();
    assert!(test(&below, "", "env").ok().contains("pizza-time"));
    std::fs::write(dir.path().join("highwater-test.toml"), "nodse = 3").unwrap();
    assert!(test(&below, "", "true").err.contains("highwater-test.toml: nodse: there is no such key"));
    assert!(test(&below, "--env URL={hots}", "true").err.contains("{hots} is unknown"));
}

#[test]
fn a_service_dies_between_two_writes_and_starts_again() {
    const WRITES: &str =
        "for step in one two; do echo $step | $HW produce steps >/dev/null; done; touch done";
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(
        dir.path().join("dies.toml"),
        "trouble = [{request = 'Produce', effect = 'kill-service', nth = 2}]",
    )
    .unwrap();
    let run = |service: &str| {
        let mut test =
            command(&["test", "--replay", "dies.toml", "--topic", "steps", "--service", service, "--"]);
        test.args(["sh", "-c", "until [ -e done ]; do sleep 0.05; done; $HW consume steps"]);
        test.env("HW", env!("CARGO_BIN_EXE_highwater")).current_dir(dir.path());
        run_to_exit(test, b"")
    };
    assert!(run("no-such-service").err.contains("cannot find or run the service"));
    let steps = run(WRITES).ok().to_owned();
    assert_eq!(steps.split_whitespace().collect::<Vec<_>>(), ["one", "one", "two"]);

    std::fs::remove_file(dir.path().join("done")).unwrap();
    std::fs::write(
        dir.path().join("dies.toml"),
        "trouble = [{request = 'Produce', effect = 'kill-service-after', nth = 2}]",
    )
    .unwrap();
    assert_eq!(run(WRITES).ok().split_whitespace().collect::<Vec<_>>(), ["one", "two", "one", "two"]);
}

#[test]
fn a_service_that_crashes_loses_its_members_and_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let crashes_once = "[ -e crashed ] && exec $HW consume orders --group billing --follow >second
                        $HW consume orders --group billing --follow >first &
                        until [ -s first ] && [ -s other ]; do sleep 0.05; done; touch crashed; exit 3";
    let survives = "$HW consume orders --group audit --follow >other";
    let mut test = command(&["test", "--topic", "orders", "--service", crashes_once, "--service", survives]);
    let script = "until [ -s second ]; do echo pizza | $HW produce orders; sleep 0.2; done; false";
    test.args(["--service", "true", "--", "sh", "-c", script]);
    test.env("HW", env!("CARGO_BIN_EXE_highwater")).current_dir(dir.path());
    let stdout = run_to_exit(test, b"").out;
    assert!(stdout.contains("crashed 1 time.") && stdout.contains("`true` exited with code 0"), "{stdout}");
    let timeline = std::fs::read_to_string(dir.path().join("highwater-test/timeline.html")).unwrap();
    assert_eq!(timeline.matches("was taken for dead").count(), 1);
}

#[test]
fn a_verdict_reports_that_the_service_is_not_on_the_cluster_of_a_fixture() {
    let dir = tempfile::tempdir().unwrap();
    let script = "$0 test --topic orders -- sh -c 'echo pizza | $0 produce orders' $0; false";
    let stdout = test(dir.path(), "--service true", script).out;
    assert!(stdout.contains("which --service does not reach"), "{stdout}");
}

#[test]
fn a_failure_with_more_partitions_names_that_fault() {
    let dir = tempfile::tempdir().unwrap();
    let replay = "trouble = [{request = 'Produce', effect = 'more-partitions'}]";
    std::fs::write(dir.path().join("more.toml"), replay).unwrap();
    let stdout = test(
        dir.path(),
        "--replay more.toml",
        "$0 topic create orders; echo pizza | $0 produce orders; ! echo pizza | $0 produce orders --partition 2",
    )
    .out;
    assert!(stdout.contains("Faults that fired in this run") && stdout.contains("partitions"), "{stdout}");
}

#[test]
fn a_sweep_hits_only_the_service_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let topics_hit = |flags: &str, more_defaults: &str| {
        let program = env!("CARGO_BIN_EXE_highwater");
        let defaults = format!(
            "service = 'echo due | {program} produce invoices; touch done'\ntopic = ['orders', 'invoices']\n\
             without = ['delay', 'refuse', 'kill-node']\n{more_defaults}"
        );
        std::fs::write(dir.path().join("highwater-test.toml"), defaults).unwrap();
        let script = "echo pizza | $0 produce orders; until rm done; do sleep 0.05; done";
        verdict(&test(dir.path(), &format!("--json --seeds 0 {flags}"), script))["tried"]["topics"]["all"]
            .clone()
    };
    assert_eq!(topics_hit("", ""), 1);
    assert_eq!(topics_hit("--only client=*", ""), 2);
    assert_eq!(topics_hit("", "only = 'request=Produce'\nspare = 'service'"), 1);
    let flags = "--seeds 0 --spare topic=odrers";
    let typo =
        test(dir.path(), flags, "echo pizza | $0 produce orders; until rm done; do sleep 0.05; done").err;
    assert!(typo.contains("topic=odrers matches no") && !typo.contains("service matches no"), "{typo}");
    let none = test(dir.path(), "--seeds 0 --only topic=odrers", "echo pizza | $0 produce orders");
    assert!(none.err.contains("leave no request"), "{}", none.err);
}

#[test]
fn an_interrupted_sweep_groups_the_seeds_that_it_has_finished() {
    let dir = tempfile::tempdir().unwrap();
    let flags =
        "--topic orders --seeds 0..9 --keep-going --junit report.xml --without delay,refuse,kill-node";
    let script = "echo >>runs; runs=$(wc -l <runs); [ $runs = 5 ] && kill $PPID && sleep 600
                  echo pizza | $0 produce orders; [ $runs -le 2 ]";
    let sweep = test(dir.path(), flags, script);
    assert_eq!(sweep.code, Some(143), "{}", sweep.err);
    let report = std::fs::read_to_string(dir.path().join("report.xml")).unwrap();
    assert!(report.contains(r#"<failure message="interrupted">"#), "{report}");
    for words in ["was interrupted", "2 seeds fail", "(seeds 0, 1)", "highwater-test/seed-0.log"] {
        assert!(sweep.out.contains(words), "{}", sweep.out);
    }
}

#[test]
fn a_sweep_notices_a_failure_that_needs_no_fault() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--topic orders --seeds 0 --without delay,refuse,kill-node";
    let sweep =
        test(dir.path(), flags, "echo >>runs; echo pizza | $0 produce orders; [ $(wc -l <runs) -le 2 ]");
    assert!(
        sweep.out.contains("fails 3 of 3 times without faults, so it is flaky or broken"),
        "{}",
        sweep.out
    );
}
