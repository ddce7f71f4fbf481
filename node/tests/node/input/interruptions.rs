//! `produce` and `bench` report and clean up when a signal stops them.

use super::harness::{Broker, command};
use crate::broker::harness::TEST_TIMEOUT;
use crate::launcher::{Background, Server, signal};
use crate::retry::Retry;
use serde_json::Value;
use std::io::{Write, read_to_string};
use std::process::Stdio;

fn spawn(broker: &Broker, line: &str) -> Server {
    let mut command = command(&Vec::from_iter(line.split(' ')));
    Server::spawn(command.env("HIGHWATER_BOOTSTRAP", &broker.address), TEST_TIMEOUT)
}

fn wait_for_output(broker: &Broker, line: &str, part: &str) {
    Retry::within(TEST_TIMEOUT).until(part, || broker.run(line).out.contains(part));
}

#[test]
fn an_interrupted_produce_resumes_without_gaps_or_duplicates() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    let lines: String = (0..100_000).map(|number| format!("{number}\n")).collect();
    let produce = format!("produce t --file {}", broker.file("lines", lines.as_bytes()));
    let mut process = spawn(&broker, &format!("{produce} --rate 500 --json"));
    let stdout = process.take_stdout();
    wait_for_output(&broker, "consume t", "10\n");
    let (code, log) = process.stop();
    assert_eq!(code, None, "the signal must terminate the process: {log}");
    let summary: Value = serde_json::from_reader(stdout).unwrap();
    assert_eq!(summary["records"], summary["resume_after"]);
    let skip = format!("--skip {}", summary["resume_skip"].as_str().unwrap());
    assert!(log.contains(&skip), "{log}");
    broker.run(&format!("{produce} {skip}")).ok();
    assert_eq!(broker.run("consume t").ok(), lines);
}

#[test]
fn an_interrupted_produce_drops_an_incomplete_line() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    let mut produce = command(&["produce", "t", "--bootstrap", &broker.address]);
    let mut process =
        Background::spawn(produce.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut stdin = process.child.stdin.take().unwrap();
    stdin.write_all(b"whole\ninc").unwrap();
    wait_for_output(&broker, "consume t", "whole");
    stdin.write_all(b"ompl").unwrap();
    signal(process.child.id(), "-TERM");
    let printed = read_to_string(process.take_stdout()).unwrap();
    assert!(printed.starts_with("1 record "), "{printed}");
    assert_eq!(broker.run("consume t").ok(), "whole\n");
}

#[test]
fn an_interrupted_bench_deletes_its_topic() {
    let broker = Broker::start();
    for row in ["produce-1", "latency", "transactions"] {
        let process = spawn(&broker, &format!("bench --row {row} --seconds 3600"));
        wait_for_output(&broker, "topic list", "highwater-bench-");
        let (code, log) = process.stop();
        assert!(code.is_none() && log.contains("interrupted"), "{row}: {code:?} {log}");
        assert!(!broker.run("topic list").ok().contains("highwater-bench-"), "{row}");
    }
}

#[test]
fn an_interrupted_produce_sends_or_counts_the_lines_from_a_pipe() {
    let broker = Broker::start();
    broker.run("topic create t").ok();
    let mut produce = command(&["produce", "t", "--rate", "2", "--bootstrap", &broker.address]);
    let mut process =
        Background::spawn(produce.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()));
    let mut stdin = process.child.stdin.take().unwrap();
    stdin.write_all("x\n".repeat(200).as_bytes()).unwrap();
    wait_for_output(&broker, "consume t", "x");
    signal(process.child.id(), "-TERM");
    let log = read_to_string(process.child.stderr.take().unwrap()).unwrap();
    let unsent = 200 - broker.run("consume t").ok().lines().count();
    assert!(log.contains(&format!("{unsent} records were read from the input but not sent")), "{log}");
}
