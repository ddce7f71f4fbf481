//! Which records `consume` prints, and which offsets its group commits when the output fails.

use super::harness::{Broker, CommandOutput, run_to_exit};
use std::process::Command;

/// Starts a broker whose topic `t` contains the numbers `0..records`.
fn broker_with(records: u32) -> Broker {
    let broker =
        Broker::with(&["--listen", "127.0.0.1:0", "--set", "group.initial.rebalance.delay.ms=0"], &[]);
    broker.run("topic create t").ok();
    let lines: String = (0..records).map(|number| number.to_string() + "\n").collect();
    broker.run_with("produce t", lines.as_bytes()).ok();
    broker
}

fn shell(broker: &Broker, line: &str) -> CommandOutput {
    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", line]);
    shell.env("HW", env!("CARGO_BIN_EXE_highwater")).env("HIGHWATER_BOOTSTRAP", &broker.address);
    run_to_exit(shell, b"")
}

#[test]
fn records_that_did_not_reach_the_pipe_reader_are_redelivered() {
    let broker = broker_with(50_000);
    let headed = shell(&broker, "$HW consume t -g g | head -3");
    headed.assert_exit(0, &["gets the records since its last commit again", "--count"]);
    assert_eq!(broker.run("consume t -g g -n 1").ok(), "0\n");
    // These records fit into the pipe buffer, so no write fails.
    shell(&broker, "$HW consume t -g g -n 100 | read -r line").assert_exit(0, &["again"]);
    shell(&broker, "$HW consume t -g g -n 100 | sleep 3").ok();
    shell(&broker, "$HW consume t -g g 1</dev/null").assert_exit(1, &["standard output"]);
    assert_eq!(shell(&broker, "$HW consume t -g g -n 2 | head -2").ok(), "1\n2\n");
    assert_eq!(broker.run("consume t -g g --until 5").ok(), "3\n4\n");
    broker.run("consume t -g g --contains 7").assert_exit(2, &["not printed"]);
    assert_eq!(broker.run("consume t -g g -n 1").ok(), "5\n");
}

#[cfg(target_os = "linux")]
#[test]
fn a_full_output_disk_loses_no_record() {
    let broker = broker_with(2);
    shell(&broker, "$HW consume t -g g >/dev/full").assert_exit(1, &["No space left"]);
    assert_eq!(broker.run("consume t -g g").ok(), "0\n1\n");
    shell(&broker, "LC_ALL=C $HW work t -g w --from-beginning --reject --idle 10 -- cat >/dev/full")
        .assert_exit(1, &["No space left", "0 given up", "went back"]);
}

#[test]
fn a_closed_pipe_does_not_hide_that_records_were_not_delivered() {
    let broker = broker_with(0);
    broker.run("topic alter t --config max.message.bytes=100").ok();
    shell(&broker, "printf %0200d 1 | $HW produce t | true").assert_exit(1, &["not delivered"]);
}

#[test]
fn a_read_passes_deleted_records_only_with_skip_lost() {
    let broker = broker_with(10);
    broker.run("consume t -g g -n 2").ok();
    broker.run("topic trim t --before-offset 6 --execute").ok();
    for flags in ["-g g", "-g g --follow", "--from 2"] {
        let refused = broker.run(&format!("consume t -n 1 {flags}"));
        refused.assert_exit(1, &["offsets 2 to 5 of t-0", "--skip-lost"]);
        assert_eq!(refused.out, "", "{flags}");
    }
    assert_eq!(broker.run("consume t -n 1 --from 6").ok(), "6\n");
    let read = broker.run("consume t -g g --follow -n 1 --skip-lost");
    read.assert_exit(0, &["offsets 2 to 5 of t-0"]);
    assert_eq!(read.out, "6\n");
}

#[test]
fn consume_respects_its_range_and_filter() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 2 --config retention.ms=-1").ok();
    let line = |(day, partition): (i64, i32)| {
        let value = format!(r#"{{"day":{day}}}"#);
        serde_json::json!({ "partition": partition, "timestamp": (day - 1) * 86_400_000, "value": value })
            .to_string()
    };
    let lines = [(1, 0), (2, 0), (3, 0), (4, 0), (5, 1)].map(line).join("\n");
    broker.run_with("produce t --from-json", lines.as_bytes()).ok();
    for (flags, days) in [
        ("--until 1", "15"),
        ("--until 0", ""),
        ("--from 1970-01-02T00:00:00Z --until 1970-01-04T00:00:00Z", "23"),
        ("--tail 1 --until 3", "35"),
        ("--from 2", "34"),
        ("--where day>=3", "345"),
        ("--where day>1 -p 0 --count 2", "23"),
        ("--contains 5", "5"),
    ] {
        let read = broker.run(&format!("consume t {flags}"));
        let mut printed = Vec::from_iter(read.ok().chars().filter(char::is_ascii_digit));
        printed.sort_unstable();
        assert_eq!(String::from_iter(printed), days, "{flags}");
    }
    assert!(!broker.run("consume t --from 3 --until 1").err.contains("outside of the log"));
    broker.run_with("produce t --raw", b"\0\0\0\0\x07x").ok();
    broker.run("consume t --where day=1").assert_exit(1, &["1 record that could not be decoded"]);
    assert_eq!(broker.run("consume t --where day=1 --raw").ok(), "{\"day\":1}\n");
}

#[test]
fn trimming_or_recreating_a_topic_during_a_read_is_reported() {
    let broker = broker_with(0);
    // These records need several fetches. The full pipe blocks the command while it prints the first one.
    let fill = "seq -f %010000g 300 | $HW produce t";
    let during = |flags: &str, change: &str| {
        shell(&broker, &format!("{fill}; $HW consume t {flags} | (read -r line; {change}; wc -l)"))
    };
    during("", "$HW topic trim t --before-offset 250 --execute")
        .assert_exit(1, &["to 249 of t-0", "--skip-lost"]);
    during("-g g", &format!("$HW topic delete t; $HW topic create t; {fill}; {fill}"))
        .assert_exit(1, &["created anew"]);
    assert_eq!(broker.run("consume t -g g -n 1 --format %o").ok(), "0");
}

#[test]
fn a_closed_output_commits_no_record() {
    let broker = broker_with(3);
    shell(&broker, "$HW consume t -g g >&-").assert_exit(1, &["standard output"]);
    assert_eq!(broker.run("consume t -g g").ok(), "0\n1\n2\n");
}

#[test]
fn until_includes_earlier_timestamps_after_a_later_record() {
    let broker = broker_with(0);
    let now = highwater_broker::runtime::clock::Clock::wall().0;
    let record = |minutes: i64| format!("{{\"timestamp\":{},\"value\":{minutes}}}\n", now - minutes * 60_000);
    broker.run_with("produce t --from-json", [50, 5, 90, 45].map(record).concat().as_bytes()).ok();
    assert_eq!(broker.run("consume t --from -1h --until -30m").ok(), "50\n45\n");
    assert_eq!(broker.run("consume t --until -30m").ok(), "50\n90\n45\n");
    assert_eq!(broker.run("consume t -g g --until -30m").ok(), "50\n");
    assert_eq!(broker.run("consume t -g g").ok(), "5\n90\n45\n", "the group has skipped nothing");
    assert_eq!(broker.run("consume t --from -1h --until -30m --by-timestamp").ok(), "50\n45\n");
    broker.run(&format!("consume t --until {now}")).assert_exit(0, &["a time is @"]);
}

#[test]
fn follow_reads_new_partitions_from_their_start() {
    let broker = broker_with(1);
    let add_partition =
        |index: i32| format!("$HW topic alter t -p {} && echo new | $HW produce t -p {index}", index + 1);
    broker.run("consume t -g g").ok();
    shell(&broker, &add_partition(1)).ok();
    assert_eq!(shell(&broker, "timeout 60 $HW consume t -g g -f -n 1").ok(), "new\n");
    // The first line of the output proves that the consumer was running before the partition existed.
    for (index, flags) in [(2, "-g other"), (3, "")] {
        let consume = format!("timeout 60 $HW consume t {flags} --from earliest -f --format '%p\\n'");
        let script = format!("{consume} | (read -r line; ({}) >&2; grep -m1 {index})", add_partition(index));
        assert_eq!(shell(&broker, &script).ok(), format!("{index}\n"));
    }
}

#[test]
fn a_condition_fails_on_invalid_json_that_may_match() {
    let broker = broker_with(0);
    broker.run_with("produce t", b"{\"total\":5}\nplain\n{\"total\":7,\"tip\":NaN}\n{\"id\":1}").ok();
    for (flags, code) in [("total>1", 1), ("total>1 --raw", 1), ("total>1 --skip-lost", 0)] {
        let read = broker.run(&format!("consume t --where {flags}"));
        read.assert_exit(code, &["left out 1 record", "not valid JSON"]);
        assert_eq!(read.out, "{\"total\":5}\n");
    }
    assert_eq!(broker.run("consume t --where id=1").ok(), "{\"id\":1}\n");
}

#[test]
fn a_value_that_lacks_the_requested_format_fails_unless_json_marks_it() {
    let broker = broker_with(1);
    broker.run("consume t --value-format long").assert_exit(1, &["could not be decoded", "--raw"]);
    assert!(broker.run("consume t --value-format long --json").json()["value_undecoded"].is_string());
}
